//! The writes that a conversation's turns share: writes with `once`, writes in doubt, and the writes of an interrupted
//! turn.
//!
//! Any other write counts as new in the next turn, because the user may well ask for the same thing again.

use anthill_contracts::id::{JobId, TaskId, ToolCallId};
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::state::{JobState, LedgerEntry};
use anthill_contracts::ports::store::JobRow;
use serde::{Deserialize, Serialize};

use crate::lead::machine::plan::parts::is_unsettled;

/// The writes that a turn shares with later turns. The conversation stores them, so they outlive the turn's job.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TurnWrites {
    pub(crate) job_id: JobId,
    /// The job's last frame at the time it was read.
    pub(crate) seq: u64,
    /// True if this turn did not complete, and no later turn has completed either.
    pub is_interrupted: bool,
    /// Oldest first.
    pub writes: Vec<LedgerEntry>,
}

impl TurnWrites {
    pub(crate) fn new(row: &JobRow, job: &JobState, is_interrupted: bool) -> Self {
        let shared = job
            .calls
            .entries()
            .iter()
            .filter(|entry| is_shared(entry, is_interrupted));
        Self {
            job_id: row.job_id,
            seq: row.seq,
            is_interrupted,
            writes: shared.cloned().collect(),
        }
    }

    /// Updates the writes after the turn's job was deleted, dropping the data that was deleted with it. A job can be deleted
    /// only after its writes in doubt are resolved, but the resolutions are deleted too. A write with `once` may thus have
    /// been confirmed, denied or undone, so it is marked as in doubt and is neither replayed nor resent.
    pub(crate) fn mark_job_deleted(&mut self) {
        self.writes
            .retain(|write| write.once.is_some() || write.is_in_effect());
        for write in &mut self.writes {
            if write.once.is_some() {
                write.state = CallState::InDoubt;
            }
            write.result = None;
            // Detach the write from its task. Listing it as one of the task's later writes would load its deleted
            // arguments.
            write.task_id = TaskId::from_bytes(*write.call_id.as_bytes());
        }
    }
}

fn is_shared(entry: &LedgerEntry, is_interrupted: bool) -> bool {
    is_unsettled(entry)
        || entry.is_in_effect() && entry.undoes.is_none() && (is_interrupted || entry.once.is_some())
}

/// Writes from the conversation's other turns, tracked to detect a new write that may repeat one with different arguments.
#[derive(Debug, Default)]
pub(crate) struct TurnHistory {
    in_doubt: Vec<LedgerEntry>,
    /// The tool and call ID of each shared write that has no `once` identity.
    unidentified: Vec<(String, ToolCallId)>,
}

impl TurnHistory {
    /// Adds a write, and returns whether it is shared.
    pub(crate) fn add(&mut self, entry: &LedgerEntry, is_interrupted: bool) -> bool {
        let is_shared = is_shared(entry, is_interrupted);
        self.in_doubt
            .extend((is_unsettled(entry) && entry.once.is_none()).then(|| entry.clone()));
        self.unidentified
            .extend((is_shared && entry.once.is_none()).then(|| (entry.tool.clone(), entry.call_id)));
        is_shared
    }

    pub(crate) fn in_doubt(&self) -> &[LedgerEntry] {
        &self.in_doubt
    }

    /// Returns a warning if a new call of `tool` needs a person's approval.
    pub(crate) fn duplicate_warning(&self, job: &JobState, tool: &str) -> Option<&'static str> {
        let is_open = |call_id| job.calls.entries().iter().all(|own| own.replays != Some(call_id));
        self.unidentified
            .iter()
            .any(|(name, call_id)| name == tool && is_open(*call_id))
            .then_some(
                "an interrupted turn of this conversation has called this tool, perhaps for the same purpose",
            )
    }
}
