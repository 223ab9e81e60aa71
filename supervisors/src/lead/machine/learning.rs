//! The job's use of knowledge: recalls before a task, and outcomes and lessons after it.

use self::outcomes::SnapshotPinState;

pub(super) mod choices;
pub(super) mod lessons;
pub(super) mod objections;
pub(super) mod outcomes;
pub(super) mod recall_request;
pub(super) mod recalls;

/// The progress of the job's exchange with the knowledge actor.
#[derive(Debug, Clone, Default)]
pub(super) struct LearningState {
    pub(super) snapshot_pin: SnapshotPinState,
    /// The number of times that a recall found the job's knowledge snapshot missing.
    pub(super) snapshot_losses: u32,
    /// Whether the outcomes that are known only at the job's end have been reported.
    pub(super) has_reported_end: bool,
}
