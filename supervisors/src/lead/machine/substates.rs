//! The lead's in-memory state, by subject.

use std::collections::{BTreeMap, BTreeSet};

use anthill_actors::agent::AgentKey;
use anthill_contracts::digest::Blob;
use anthill_contracts::id::{TaskId, ToolCallId};

use super::dispatch::AfterStop;
use super::learning::SnapshotPinState;
use super::listing::InputListing;
use super::node_inputs::InputQueryState;
use super::plans::PlanRepair;
use super::workspace::InterimPatch;
use super::write_delivery::WriteDelivery;

/// The progress of making or repairing the job's plan.
#[derive(Debug, Clone, Default)]
pub(super) struct PlanningState {
    /// The number of proposed plans that failed validation.
    pub(super) rejected_plans: u32,
    /// The error of the last planning task, if it failed.
    pub(super) failure: Option<String>,
    pub(super) repair: PlanRepair,
}

/// The progress of listing and reading the job's inputs.
#[derive(Debug, Clone, Default)]
pub(super) struct InputState {
    pub(super) listing: Option<InputListing>,
    /// A listing whose extracted texts are still being stored.
    pub(super) pending_listing: Option<InputListing>,
    /// `None` until this lead has listed the inputs.
    pub(super) document_count: Option<usize>,
    pub(super) is_listing_requested: bool,
    /// Whether unreadable documents are retried after the next listing.
    pub(super) retries_unread: bool,
    /// The input queries that plan nodes wait for before they start, by node index.
    pub(super) queries: BTreeMap<usize, InputQueryState>,
}

/// The progress of the job's writes. The effect ledger itself is in the journal.
#[derive(Debug, Clone, Default)]
pub(super) struct EffectState {
    /// The current write of each task that has one.
    pub(super) deliveries: BTreeMap<TaskId, WriteDelivery>,
    /// The follow-up for each agent that was ordered to stop, unless its task is simply parked.
    pub(super) after_stops: BTreeMap<AgentKey, AfterStop>,
    /// The current compensation task, and the write that it undoes.
    pub(super) undoing: Option<(TaskId, ToolCallId)>,
}

/// The progress of merging tasks' changes into the job's workspace.
#[derive(Debug, Clone, Default)]
pub(super) struct WorkspaceProgress {
    /// The changes that belong to the review being handled.
    pub(super) changes_to_merge: Option<Blob>,
    pub(super) is_patch_requested: bool,
    pub(super) interim_patch: InterimPatch,
    /// The tasks whose copy of the workspace a subtask has changed since their agent opened it.
    pub(super) stale_copies: BTreeSet<TaskId>,
}

/// The progress of the job's exchange with the knowledge actor.
#[derive(Debug, Clone, Default)]
pub(super) struct LearningState {
    pub(super) snapshot_pin: SnapshotPinState,
    /// The number of times that a recall found the job's knowledge snapshot missing.
    pub(super) snapshot_losses: u32,
    /// Whether the outcomes that are known only at the job's end have been reported.
    pub(super) has_reported_end: bool,
}
