//! Detection of searches that find nothing new. After several in a row, the agent is instructed to answer.
//!
//! A search is a call to a read-only tool. It finds something new if it returns a passage that no earlier search
//! returned or, if it returns no passages, a new text. Failed searches are ignored.

use std::collections::BTreeSet;

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::tool::ToolOutput;

/// The number of consecutive fruitless searches after which the agent is instructed, once, to answer.
pub const FRUITLESS_SEARCHES_MAX: u32 = 3;

/// Tracks the results of an agent's searches.
#[derive(Debug, Default)]
pub(super) struct SearchTracker {
    seen: BTreeSet<Digest>,
    /// The number of consecutive searches that found nothing new.
    fruitless: u32,
    answer_demanded: bool,
}

impl SearchTracker {
    /// Records the result of a search.
    pub(super) fn record(&mut self, output: &ToolOutput) {
        if !output.ok {
            return;
        }
        let passages = output.passages.iter().map(|passage| {
            let place = [passage.start, passage.end].map(u64::to_le_bytes).concat();
            Digest::of_parts([passage.path.as_bytes(), &place, passage.text.as_bytes()])
        });
        let mut found: Vec<Digest> = passages.collect();
        if found.is_empty() {
            found.push(Digest::of(output.text.as_bytes()));
        }
        let known = self.seen.len();
        self.seen.extend(found);
        self.fruitless = if self.seen.len() > known {
            0
        } else {
            self.fruitless + 1
        };
    }

    /// Resets the count of fruitless searches.
    pub(super) const fn reset_streak(&mut self) {
        self.fruitless = 0;
    }

    /// Whether the agent must now be instructed to answer.
    pub(super) const fn is_answer_due(&self) -> bool {
        self.fruitless >= FRUITLESS_SEARCHES_MAX && !self.answer_demanded
    }

    /// Returns `true` if the caller must now instruct the agent to answer, which happens at most once.
    pub(super) const fn take_answer_due(&mut self) -> bool {
        let are_over = self.is_answer_due();
        self.answer_demanded |= are_over;
        are_over
    }
}

#[cfg(test)]
mod tests;
