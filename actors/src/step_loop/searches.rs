//! Detection of searches that find nothing new. After several in a row, the agent is instructed to answer.
//!
//! A search is a call to a read-only tool. It finds something new if it returns a passage that no earlier search
//! returned or, if it returns no passages, a new text. Failed searches are ignored.

use std::collections::BTreeSet;

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::tool::ToolOutput;

/// The number of consecutive fruitless searches after which the agent is instructed, once, to answer.
pub const BARREN_SEARCHES_MAX: u32 = 3;

/// Tracks the results of an agent's searches.
#[derive(Debug, Default)]
pub(super) struct Searches {
    seen: BTreeSet<Digest>,
    /// The number of consecutive searches that found nothing new.
    barren: u32,
    is_told: bool,
}

impl Searches {
    /// Records the result of a search.
    pub(super) fn take(&mut self, output: &ToolOutput) {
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
        self.barren = if self.seen.len() > known {
            0
        } else {
            self.barren + 1
        };
    }

    /// Resets the count of fruitless searches.
    pub(super) const fn interrupt(&mut self) {
        self.barren = 0;
    }

    /// Whether the agent must now be instructed to answer.
    pub(super) const fn are_over(&self) -> bool {
        self.barren >= BARREN_SEARCHES_MAX && !self.is_told
    }

    /// Returns `true` if the caller must now instruct the agent to answer, which happens at most once.
    pub(super) const fn end(&mut self) -> bool {
        let are_over = self.are_over();
        self.is_told |= are_over;
        are_over
    }
}

#[cfg(test)]
mod tests;
