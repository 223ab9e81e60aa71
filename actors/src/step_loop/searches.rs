//! Counts searches that find nothing new: after a few in a row the agent is told to answer.
//!
//! A search is a call of a tool that only reads. It has found something where it returns a passage that no earlier
//! search has returned or, where it returns no passages, another text. A search that failed counts neither way.

use std::collections::BTreeSet;

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::tool::ToolOutput;

/// Most searches in a row that may find nothing new. Then the agent is told to answer, once.
pub const BARREN_SEARCHES_MAX: u32 = 3;

/// What the searches of an agent have found.
#[derive(Debug, Default)]
pub(super) struct Searches {
    seen: BTreeSet<Digest>,
    /// How many in a row have found nothing new.
    barren: u32,
    is_told: bool,
}

impl Searches {
    /// Takes in what a search has found.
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

    /// Ends a row of searches that found nothing new.
    pub(super) const fn interrupt(&mut self) {
        self.barren = 0;
    }

    /// Whether the agent has to be told to answer.
    pub(super) const fn are_over(&self) -> bool {
        self.barren >= BARREN_SEARCHES_MAX && !self.is_told
    }

    /// The same; the caller tells the agent now.
    pub(super) const fn end(&mut self) -> bool {
        let are_over = self.are_over();
        self.is_told |= are_over;
        are_over
    }
}

#[cfg(test)]
mod tests;
