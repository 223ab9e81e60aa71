//! Interrupted conversation turns, which finish their writes in flight but start no new ones.

use anthill_actors::dispatch::CallOrder;
use anthill_contracts::job::call::CallState;

use super::dispatch::PendingCall;
use crate::lead::machine::lifecycle::StopMode;
use crate::lead::machine::{Lead, MutantConfig};

/// The delay before an interrupted agent requests its write again.
const CANCEL_WAIT_MS: u64 = 250;

impl<B: MutantConfig> Lead<B> {
    /// Orders the agent to wait if the call is a new write of an interrupted turn, or of a team that is about to
    /// restart. Returns whether it did.
    pub(crate) fn delay_write_if_stopping(&mut self, call: &PendingCall<'_>) -> bool {
        let task_id = call.from.task_id;
        let is_stopping = self.is_interrupted || self.awaits_restart(task_id);
        let waits = is_stopping && call.effect().writes() && !self.has_open_write(task_id);
        if waits {
            self.send_order(call.from, CallOrder::Wait(CANCEL_WAIT_MS));
        }
        waits
    }

    /// Cancels an interrupted turn once its last write has ended, before it pays for another model call.
    pub(crate) fn cancel_if_interrupted(&mut self) {
        if self.is_interrupted
            && self
                .journal
                .job
                .calls
                .entries()
                .iter()
                .all(|entry| entry.state != CallState::Prepared)
        {
            self.close(StopMode::Cancel);
        }
    }
}
