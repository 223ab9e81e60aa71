//! The parsers as pure functions from text to passages, with their offsets and the cost of parsing.
//!
//! Use [`super::FolderSources`] to read files. This module is for text that is already in memory, such as in tests that
//! generate millions of inputs.

use anthill_text::quotation::Quotation;

use super::format::InputFormat;
use super::parse::{self, ParseContext};
use super::quote::QuoteSearcher;

/// A passage of an in-memory text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TextPassage {
    /// The rendered text, without markup.
    pub text: String,
    /// Start offset in the input, in bytes.
    pub start: usize,
    /// End offset in the input, exclusive.
    pub end: usize,
}

/// A result with the cost of computing it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WithCost<T> {
    pub value: T,
    /// The cost, counted in characters, tokens and steps.
    pub work: u64,
}

/// Parses `text` into passages, as if it were a file called `name`.
pub fn passages(name: &str, text: &str) -> WithCost<Vec<TextPassage>> {
    let parsed = parse::parse(detect_format(name, text), text, &ParseContext::default());
    let pieces = parsed
        .renderings
        .iter()
        .flat_map(super::render::RenderedBlock::split_passages);
    let stretches = pieces.map(|(words, (start, end))| TextPassage {
        text: words.to_owned(),
        start,
        end,
    });
    WithCost {
        value: stretches.collect(),
        work: parsed.work,
    }
}

/// Finds the byte range of `quote` in `text`, which is parsed as if it were a file called `name`. The value is `None`
/// if there is no match, or if the quotation is too short or too long.
pub fn locate(name: &str, text: &str, quote: &str) -> WithCost<Option<(usize, usize)>> {
    let Some(wanted) = Quotation::new(quote) else {
        return WithCost { value: None, work: 0 };
    };
    let parsed = parse::parse(detect_format(name, text), text, &ParseContext::default());
    let (value, work) = QuoteSearcher::new(text, parsed.renderings).find(&wanted, (0, text.len()));
    WithCost {
        value,
        work: parsed.work + work,
    }
}

fn detect_format(name: &str, text: &str) -> InputFormat {
    InputFormat::detect(name, text.as_bytes())
}

#[cfg(test)]
mod tests;
