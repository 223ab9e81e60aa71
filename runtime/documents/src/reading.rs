//! The parsers as pure functions from text to passages, with their offsets and the cost of parsing.
//!
//! Use [`super::FolderSources`] to read files. This module is for text that is already in memory, such as in tests that
//! generate millions of inputs.

use anthill_text::quotation::Quotation;

use super::format::Format;
use super::parse::{self, Context};
use super::quote::Searched;

/// A passage of an in-memory text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stretch {
    /// The rendered text, without markup.
    pub text: String,
    /// Start offset in the input, in bytes.
    pub start: usize,
    /// End offset in the input, exclusive.
    pub end: usize,
}

/// A result with the cost of computing it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counted<T> {
    pub value: T,
    /// The cost, counted in characters, tokens and steps.
    pub work: u64,
}

/// Parses `text` into passages, as if it were a file called `name`.
pub fn passages(name: &str, text: &str) -> Counted<Vec<Stretch>> {
    let parsed = parse::parse(format(name, text), text, &Context::default());
    let pieces = parsed
        .renderings
        .iter()
        .flat_map(super::render::Rendering::pieces);
    let stretches = pieces.map(|(words, (start, end))| Stretch {
        text: words.to_owned(),
        start,
        end,
    });
    Counted {
        value: stretches.collect(),
        work: parsed.work,
    }
}

/// Finds the byte range of `quote` in `text`, which is parsed as if it were a file called `name`. The value is `None`
/// if there is no match, or if the quotation is too short or too long.
pub fn locate(name: &str, text: &str, quote: &str) -> Counted<Option<(usize, usize)>> {
    let Some(wanted) = Quotation::new(quote) else {
        return Counted { value: None, work: 0 };
    };
    let parsed = parse::parse(format(name, text), text, &Context::default());
    let (value, work) = Searched::new(text, parsed.renderings).find(&wanted, (0, text.len()));
    Counted {
        value,
        work: parsed.work + work,
    }
}

fn format(name: &str, text: &str) -> Format {
    Format::of(name, text.as_bytes())
}

#[cfg(test)]
mod tests;
