//! Tool calls and writes: policy decisions, approvals, delivery, deduplication and compensation.

use std::collections::BTreeMap;

use anthill_actors::agent::AgentKey;
use anthill_contracts::id::{TaskId, ToolCallId};

use self::dispatch::AfterStop;
use self::write_delivery::WriteDelivery;

pub(super) mod approvals;
pub(super) mod call_answer;
pub(super) mod compensation;
pub(super) mod dispatch;
pub(super) mod history;
pub(super) mod inheritance;
pub(super) mod interrupts;
pub(super) mod row_history;
pub(super) mod tree_history;
pub(super) mod turn_history;
pub(super) mod write_dedup;
pub(super) mod write_delivery;

/// The progress of the job's writes. The effect ledger itself is in the journal.
#[derive(Debug, Clone, Default)]
pub(super) struct EffectState {
    /// The current write of each task that has one.
    pub(super) deliveries: BTreeMap<TaskId, WriteDelivery>,
    /// What to do once each agent has obeyed an order to stop. If an agent has no entry, its task is parked, which means that
    /// it waits without an agent.
    pub(super) after_stops: BTreeMap<AgentKey, AfterStop>,
    /// The current compensation task, and the write that it undoes.
    pub(super) undoing: Option<(TaskId, ToolCallId)>,
}
