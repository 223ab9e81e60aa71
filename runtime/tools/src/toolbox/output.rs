//! Size-limited tool output, with a marker if it is truncated.

use std::fmt::Write as _;

use anthill_contracts::job::document::Passage;
use anthill_contracts::ports::tool::ToolOutput;

/// Maximum size of one output's text, excluding the truncation marker.
pub const OUTPUT_BYTES_MAX: usize = 24 * 1024;

/// Whether a part fit into the output.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PushOutcome {
    Included,
    /// The part was dropped, and all later parts will be too.
    Full,
}

/// Builds a size-limited output. Each part is included whole or not at all. After one part does not fit, all later ones
/// are dropped, so only the end is ever missing.
#[derive(Default)]
pub(super) struct CappedToolOutput {
    text: String,
    passages: Vec<Passage>,
    omitted_bytes: usize,
}

impl CappedToolOutput {
    pub(super) fn push(&mut self, part: &str) -> PushOutcome {
        if self.omitted_bytes > 0 || self.text.len() + part.len() > OUTPUT_BYTES_MAX {
            self.omitted_bytes += part.len();
            return PushOutcome::Full;
        }
        self.text.push_str(part);
        PushOutcome::Included
    }

    /// Attaches a passage as structured data. Call this only if its text was included.
    pub(super) fn push_passage(&mut self, passage: Passage) {
        self.passages.push(passage);
    }

    /// Finishes the output. If it is truncated, the marker includes `hint`, which explains how to get the rest.
    pub(super) fn finish(mut self, hint: &str) -> ToolOutput {
        let truncated = self.omitted_bytes > 0;
        if truncated {
            let shown = self.text.len();
            let all = shown + self.omitted_bytes;
            // Writing to a string cannot fail.
            let _ = writeln!(self.text, "[cut: {shown} of {all} bytes shown; {hint}]");
        }
        ToolOutput {
            ok: true,
            text: self.text,
            truncated,
            passages: self.passages,
            is_unknown: false,
            hindrance: None,
            question: None,
            edit: None,
            has_edited: false,
            is_repeat: false,
            note: None,
        }
    }
}

#[cfg(test)]
mod tests;
