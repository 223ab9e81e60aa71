//! The writes that the turns of a conversation share: those with `once`, those in doubt, and those of an interrupted turn.
//!
//! Any other write is new in the next turn, because its user may well ask for the same thing again.

use anthill_contracts::id::{JobId, TaskId, ToolCallId};
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::state::{JobState, LedgerEntry};
use anthill_contracts::ports::store::JobRow;
use serde::{Deserialize, Serialize};

use super::parts::is_unsettled;

/// The shared writes of a turn. Its conversation stores them, so they outlive the turn's job.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TurnWrites {
    pub(crate) job_id: JobId,
    /// The last frame of that job when it was read.
    pub(crate) seq: u64,
    /// Whether neither this turn nor a later one has completed.
    pub is_interrupted: bool,
    /// The writes, oldest first.
    pub writes: Vec<LedgerEntry>,
}

impl TurnWrites {
    pub(crate) fn of(row: &JobRow, job: &JobState, is_interrupted: bool) -> Self {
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

    /// Drops what went with the turn's job, whose doubts were resolved by then. A write with `once` may have been resolved either way, or
    /// undone, so it is neither replayed nor sent again.
    pub(crate) fn forget_job(&mut self) {
        self.writes
            .retain(|write| write.once.is_some() || write.is_in_effect());
        for write in &mut self.writes {
            if write.once.is_some() {
                write.state = CallState::InDoubt;
            }
            write.result = None;
            // Nothing may list it as a later write of its task, which would load its arguments.
            write.task_id = TaskId::from_bytes(*write.call_id.as_bytes());
        }
    }
}

fn is_shared(entry: &LedgerEntry, is_interrupted: bool) -> bool {
    is_unsettled(entry)
        || entry.is_in_effect() && entry.undoes.is_none() && (is_interrupted || entry.once.is_some())
}

/// The shared writes that a new one could repeat in other words.
#[derive(Debug, Default)]
pub(super) struct TurnHistory {
    in_doubt: Vec<LedgerEntry>,
    /// The tool and the ID of each that has no identity under `once`.
    unidentified: Vec<(String, ToolCallId)>,
}

impl TurnHistory {
    /// Adds a write, and returns whether it is shared.
    pub(super) fn add(&mut self, entry: &LedgerEntry, is_interrupted: bool) -> bool {
        let is_shared = is_shared(entry, is_interrupted);
        self.in_doubt
            .extend((is_unsettled(entry) && entry.once.is_none()).then(|| entry.clone()));
        self.unidentified
            .extend((is_shared && entry.once.is_none()).then(|| (entry.tool.clone(), entry.call_id)));
        is_shared
    }

    pub(super) fn in_doubt(&self) -> &[LedgerEntry] {
        &self.in_doubt
    }

    /// Returns the reason why a new call of a tool needs a person.
    pub(super) fn doubt(&self, job: &JobState, tool: &str) -> Option<&'static str> {
        let is_open = |call_id| job.calls.entries().iter().all(|own| own.replays != Some(call_id));
        self.unidentified
            .iter()
            .any(|(name, call_id)| name == tool && is_open(*call_id))
            .then_some(
                "an interrupted turn of this conversation has called this tool, perhaps for the same purpose",
            )
    }
}
