//! Keeps a conversation going when a content filter rejects its turns.
//!
//! A rejected message is removed from later prompts. If the rejections go on, either each new message is at fault or something
//! earlier is. So earlier turns are only hidden, more of them each time, until a turn passes. The next turn shows them again, and they
//! are removed for good only if that one is rejected too.

use anthill_contracts::job::conversation::{PastTurn, TurnContext};
use anthill_contracts::job::status::JobStatus;
use serde::{Deserialize, Serialize};

const REMOVED: &str = "[A message was removed here after the model's provider rejected a request.]";
const HIDDEN: &str = "[A message is hidden here, because the model's provider may reject it.]";

/// After this many rejections in a row, prompts lack the arguments of the rejected turns' calls; an answered turn; the notes and the
/// summary.
const HIDES_ARGUMENTS: usize = 2;
const HIDES_TURNS: usize = 3;
const HIDES_RECORDS: usize = 4;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FilterState {
    /// The number of the latest turns that were rejected.
    rejections: usize,
    /// The number of rejections before the latest turn, if that passed with something hidden.
    passed_after: Option<usize>,
    /// Whether the notes have turned out to be a cause. They belong to the user, so they stay stored.
    hides_notes: bool,
}

impl FilterState {
    pub(super) fn is_clear(&self) -> bool {
        *self == Self::default()
    }

    /// Leaves out of a job's context what is suspected. A summary replaces its turns, so none is hidden from it.
    pub(super) fn apply(&self, context: &mut TurnContext, is_turn: bool) {
        if self.hides_notes {
            context.notes.clear();
        }
        if is_turn && self.rejections >= HIDES_ARGUMENTS {
            leave_out(context, self.rejections, 0, HIDDEN);
        }
    }

    /// Records the end of the last turn of the history.
    pub(super) fn record(&mut self, context: &mut TurnContext, status: JobStatus, is_filtered: bool) {
        let passed_after = self.passed_after.take();
        if !is_filtered {
            let rejections = std::mem::take(&mut self.rejections);
            let has_passed = status == JobStatus::Succeeded && rejections >= HIDES_ARGUMENTS;
            self.passed_after = has_passed.then_some(rejections);
            return;
        }
        if let Some(rejections) = passed_after {
            leave_out(context, rejections, 2, REMOVED);
            self.hides_notes |= rejections >= HIDES_RECORDS;
        }
        self.rejections += 1;
        if let Some(last) = context.history.last_mut() {
            replace(last, REMOVED);
        }
    }
}

/// Whether a turn runs without some of the answered turns before it.
pub fn hides_turns(context: &TurnContext) -> bool {
    context.history.iter().any(|turn| turn.message == HIDDEN)
}

/// Leaves out what this many rejections make suspect, which ends before the `kept` latest turns.
fn leave_out(context: &mut TurnContext, rejections: usize, kept: usize, note: &str) {
    let answered = rejections
        .checked_sub(HIDES_TURNS)
        .map_or(0, |doublings| 1 << doublings.min(16));
    for turn in context
        .history
        .iter_mut()
        .rev()
        .skip(kept)
        .take(rejections + answered)
    {
        if turn.message != REMOVED {
            replace(turn, note);
        }
        turn.calls.iter_mut().for_each(|call| call.arguments.clear());
    }
    if rejections >= HIDES_RECORDS {
        context.notes.clear();
        context.summary.clear();
    }
}

/// The turn's calls stay, so that the agent repeats no write.
fn replace(turn: &mut PastTurn, note: &str) {
    note.clone_into(&mut turn.message);
    "[No reply]".clone_into(&mut turn.reply);
    turn.calls.iter_mut().for_each(|call| call.result.clear());
}
