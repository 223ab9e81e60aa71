//! Recovery from content filter rejections in a conversation.
//!
//! A rejected message is removed from later prompts. If rejections continue, the cause is either each new message or
//! something earlier. Earlier turns are therefore only hidden, more of them each time, until a turn passes. The next
//! turn shows them again, and they are hidden permanently only if that turn is rejected too.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::digest::Digest;
use anthill_contracts::job::conversation::{PastTurn, Reminder, TurnContext};
use serde::{Deserialize, Serialize};

const REMOVED: &str = "[A message was removed here after the model's provider rejected a request.]";
const HIDDEN: &str = "[A message is hidden here, because the model's provider may reject it.]";

/// Number of consecutive rejections after which prompts omit the call arguments of the rejected turns. After
/// `HIDE_TURNS_AFTER` they also omit answered turns, and after `HIDE_RECORDS_AFTER` the notes, reminder texts and summary.
const HIDE_ARGUMENTS_AFTER: usize = 2;
const HIDE_TURNS_AFTER: usize = 3;
const HIDE_RECORDS_AFTER: usize = 4;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FilterState {
    /// The number of consecutive rejected turns at the end of the history.
    rejections: usize,
    /// If the latest turn passed the filter while content was hidden, the number of rejections before that turn.
    passed_after: Option<usize>,
    /// Hashes of the notes and reminders that stay hidden. These belong to the user, so they are not deleted.
    #[serde(default)]
    suspects: BTreeSet<Digest>,
}

impl FilterState {
    pub(super) fn is_clear(&self) -> bool {
        *self == Self::default()
    }

    /// Hides suspect content in a job's context. A summary job still sees all turns, because its summary
    /// replaces them.
    pub(super) fn apply(&self, context: &mut TurnContext, is_turn: bool) {
        let hides_all = is_turn && self.rejections >= HIDE_RECORDS_AFTER;
        let is_suspect = |text: &str| hides_all || self.suspects.contains(&Digest::of(text.as_bytes()));
        if context.notes.extract_if(.., |_, text| is_suspect(text)).count() > 0 {
            context.notes.insert("hidden".to_owned(), HIDDEN.to_owned());
        }
        for reminder in context
            .reminders
            .values_mut()
            .filter(|reminder| is_suspect(&reminder.text))
        {
            HIDDEN.clone_into(&mut reminder.text);
        }
        if is_turn && self.rejections >= HIDE_ARGUMENTS_AFTER {
            hide_history(context, self.rejections, 0);
        }
    }

    pub(super) fn record_success(&mut self) {
        let rejections = std::mem::take(&mut self.rejections);
        self.passed_after = (rejections >= HIDE_ARGUMENTS_AFTER).then_some(rejections);
    }

    /// Records that the last turn in the history was rejected. `shown` is the context that it ran with.
    pub(super) fn record_rejection(&mut self, context: &mut TurnContext, shown: Option<&TurnContext>) {
        if let Some(rejections) = self.passed_after.take() {
            hide_history(context, rejections, 2);
            let records = shown
                .filter(|_| rejections >= HIDE_RECORDS_AFTER)
                .into_iter()
                .flat_map(note_and_reminder_texts);
            self.suspects
                .extend(records.map(|text| Digest::of(text.as_bytes())));
        }
        self.rejections += 1;
        if let Some(last) = context.history.last_mut() {
            redact_turn(last, REMOVED);
        }
    }
}

/// Restores the original text of each reminder in `after` whose text was hidden during the turn.
pub(super) fn restore_reminders(
    mut after: BTreeMap<String, Reminder>,
    before: &TurnContext,
) -> BTreeMap<String, Reminder> {
    for (name, stored) in &before.reminders {
        if let Some(reminder) = after.get_mut(name).filter(|reminder| reminder.text == HIDDEN) {
            reminder.text.clone_from(&stored.text);
        }
    }
    after
}

/// Whether any answered turns, notes or reminders are hidden in `context`.
pub fn hides_turns(context: &TurnContext) -> bool {
    context.history.iter().any(|turn| turn.message == HIDDEN)
        || note_and_reminder_texts(context).any(|text| text == HIDDEN)
}

fn note_and_reminder_texts(context: &TurnContext) -> impl Iterator<Item = &String> {
    context
        .notes
        .values()
        .chain(context.reminders.values().map(|reminder| &reminder.text))
}

/// Hides the content that is suspect after `rejections` rejections, except in the `kept` latest turns.
fn hide_history(context: &mut TurnContext, rejections: usize, kept: usize) {
    let answered = rejections
        .checked_sub(HIDE_TURNS_AFTER)
        .map_or(0, |doublings| 1 << doublings.min(16));
    for turn in context
        .history
        .iter_mut()
        .rev()
        .skip(kept)
        .take(rejections + answered)
    {
        if turn.message != REMOVED {
            redact_turn(turn, HIDDEN);
        }
        turn.calls.iter_mut().for_each(|call| call.arguments.clear());
    }
    if rejections >= HIDE_RECORDS_AFTER {
        context.summary.clear();
    }
}

/// Replaces a turn's message with `note` and clears its reply and results. Its calls stay, so that the agent does not
/// repeat a write.
fn redact_turn(turn: &mut PastTurn, note: &str) {
    note.clone_into(&mut turn.message);
    "[Omitted]".clone_into(&mut turn.reply);
    turn.calls.iter_mut().for_each(|call| call.result.clear());
}
