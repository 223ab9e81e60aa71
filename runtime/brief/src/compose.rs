//! Converts model responses into findings and briefs, and renders briefs as Markdown.

use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::coverage::Coverage;
use anthill_contracts::job::task::ReasonCode;

mod findings;
mod markdown;
mod outline;
mod provenance;

pub use findings::{
    claims_with_quotes, drop_quarantined, locate_findings, named_paths, quoted_paths, select_findings,
    without_quotes_from,
};
pub use markdown::render_markdown;
pub use outline::{brief_from_findings, brief_from_outline, partial_brief};
pub use provenance::with_provenance;

pub(crate) use findings::QUOTE_BYTES_MAX;
pub(crate) use outline::{TITLE_CHARS_MAX, missing_quote_message};

pub fn word_count(text: &str) -> usize {
    text.split_whitespace().count()
}

/// Truncates a text to `words_max` words, and marks the truncation with `…`.
pub(crate) fn truncate_words(text: &str, words_max: usize) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    if words.len() <= words_max {
        return text.to_owned();
    }
    format!(
        "{}…",
        words[..words_max]
            .join(" ")
            .trim_end_matches(['.', ',', ';', ':'])
    )
}

/// Trims a text and collapses each run of whitespace into one space.
fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn violation(reason: ReasonCode, detail: impl Into<String>) -> Violation {
    Violation {
        reason,
        detail: detail.into(),
    }
}

#[cfg(test)]
pub(crate) mod tests;
