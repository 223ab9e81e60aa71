//! Selects a run's standing notes: lessons about frequent mistakes, which are shown whether or not they resemble the task.
//! Withholding a note changes the cached prompt, so notes are withheld less often than other lessons, unless they seem
//! harmful.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use anthill_contracts::knowledge::recall::SIGNALS_SHOWN_MAX;
use anthill_contracts::knowledge::report::SelectionDecision;
use anthill_contracts::knowledge::signal::Signal;

use super::{LessonCandidate, LessonSelector, Priority, PromptCapacity};
use crate::base::recurrence;
use crate::beliefs::contrast::{Contrast, LessonRole};
use crate::beliefs::pins;
use crate::facts::fact::ScopeId;

/// Minimum weight of recent runs before a standing note can be suspected of harm. It equals three runs after decay.
const RECENT_RUNS_MIN: f64 = 2.4;

/// A note is suspect if its recent success rate is below this, or more than `SUSPICIOUS_MARGIN` below the
/// rate for its kind of task.
const SUCCESS_MIN: f64 = 0.1;
const SUSPICIOUS_MARGIN: f64 = 0.4;

/// Standing notes are withheld for audits this many times less often than other signals, since withholding
/// one changes the cached prompt.
const NOTE_AUDIT_DIVISOR: f64 = 12.0;

impl LessonSelector<'_> {
    /// Selects and returns the standing notes that fit. In a job, notes are part of the cached prompt and
    /// have a separate capacity. An external agent's limit covers its whole prompt, so its notes share the
    /// capacity with other lessons.
    pub(super) fn select_standing_notes(
        &mut self,
        shares_room: bool,
        taken: &mut BTreeMap<usize, LessonRole>,
    ) -> Vec<LessonCandidate> {
        let PromptCapacity { tokens, slots } = self.capacity;
        let room = if shares_room {
            self.capacity = PromptCapacity {
                tokens: tokens.div_ceil(2),
                slots: slots.div_ceil(2),
            };
            PromptCapacity {
                tokens: tokens / 2,
                slots: slots / 2,
            }
        } else {
            PromptCapacity {
                tokens,
                slots: (slots * 3 / 2).min(SIGNALS_SHOWN_MAX.saturating_sub(slots)),
            }
        };
        let mut rest = std::mem::replace(&mut self.capacity, room);
        let view = self.reader.context.view;
        let mut notes = Vec::new();
        for lesson in recurrence::standing_notes(self.store, view, self.query) {
            if !self.capacity.fits(lesson.tokens)
                || pins::is_pinned(&self.store.replica, view.origin().tenant, lesson.id)
            {
                continue;
            }
            self.notes.push((lesson.id, tool_error_pattern(lesson)));
            let candidate = self.consider(lesson, 0.0, LessonRole::Convention);
            if let Some(note) = candidate.and_then(|candidate| self.score_note(candidate)) {
                self.try_select(note, taken);
                notes.push(note);
            }
        }
        if shares_room {
            rest.tokens += self.capacity.tokens;
            rest.slots += self.capacity.slots;
        }
        self.capacity = rest;
        // Newest first, which is a stable order. A small model follows the last notes best, and the earliest
        // mistakes are the most common.
        notes.sort_by_key(|note| {
            let lesson = &self.choice.signals[note.index];
            Reverse((lesson.created, lesson.id))
        });
        notes
    }

    /// Returns whether a lesson was considered as a standing note, or concerns the same tool error as such a note.
    pub(super) fn is_among_notes(&self, lesson: &Signal) -> bool {
        let error = tool_error_pattern(lesson);
        self.notes
            .iter()
            .any(|note| note.0 == lesson.id || error.is_some() && note.1 == error)
    }

    fn score_note(&mut self, note: LessonCandidate) -> Option<LessonCandidate> {
        let params = &self.store.params;
        let contrast = Contrast::read(
            &self.reader,
            self.choice.signals[note.index].id,
            LessonRole::Convention,
        );
        if contrast.harms(params) {
            self.choice.considered[note.index].verdict = SelectionDecision::BelowZero;
            return None;
        }
        let default = 1.0 - self.failure_rate(ScopeId::from_path(self.query.scope));
        let least = SUCCESS_MIN.max(default - SUSPICIOUS_MARGIN);
        let is_suspect = contrast.recent.n >= RECENT_RUNS_MIN && contrast.recent.mean() < Some(least);
        let withheld = contrast.withheld_share(f64::from(is_suspect), 0.0, params);
        Some(LessonCandidate {
            propensity: 1.0 - withheld.max(params.audit_share / NOTE_AUDIT_DIVISOR),
            priority: Priority::Likely,
            ..note
        })
    }
}

fn tool_error_pattern(lesson: &Signal) -> Option<u32> {
    (!lesson.trigger.require.is_empty()).then(|| recurrence::mistake_pattern(lesson, ""))?
}
