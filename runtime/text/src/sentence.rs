//! Multilingual sentence segmentation.
//!
//! It uses Unicode's sentence boundaries, which cover the full stops of all scripts, but does not split after an
//! abbreviation or before a lowercase letter. Thai and related scripts end a sentence with at most a space, so in them
//! a space ends a sentence that is long enough.

use unicode_segmentation::UnicodeSegmentation as _;

use crate::script;

/// Minimum number of characters after which a space ends a sentence in a script without full stops.
const SPACED_CHARS_MIN: usize = 60;

/// Maximum length of a run of non-alphanumeric characters that is passed to the segmenter in one piece.
/// Longer runs are split.
const SYMBOL_RUN_MAX: usize = 32;

/// Maximum length of a known abbreviation in bytes, including any leading punctuation.
const ABBREVIATION_BYTES_MAX: usize = 32;

/// Maximum number of closing quotation marks and brackets after the full stop of a sentence.
const CLOSING_MAX: usize = 16;

/// Splits `text` into trimmed sentences, each with its byte offset.
pub fn split(text: &str) -> Vec<(usize, &str)> {
    let mut sentences = Vec::new();
    let mut start = 0;
    for end in unicode_boundaries(text) {
        let so_far = &text[start..end];
        let continues = ends_in_abbreviation(so_far) || starts_lowercase(&text[end..]);
        if end < text.len() && continues && !so_far.ends_with('\n') {
            continue;
        }
        push_split_at_spaces(&mut sentences, text, start..end);
        start = end;
    }
    push_split_at_spaces(&mut sentences, text, start..text.len());
    sentences
}

/// Returns the candidate sentence ends according to Unicode's rules.
///
/// The segmenter looks ahead to the next letter from every symbol after a full stop, which takes quadratic time. The
/// text is therefore passed to it in parts, split within long runs of symbols.
fn unicode_boundaries(text: &str) -> Vec<usize> {
    let mut parts = Vec::new();
    let mut signs = 0;
    for (at, letter) in text.char_indices() {
        signs = if letter.is_alphanumeric() { 0 } else { signs + 1 };
        if signs > SYMBOL_RUN_MAX {
            parts.push(at);
            signs = 1;
        }
    }
    parts.push(text.len());
    let mut bounds = Vec::new();
    let mut from = 0;
    for until in parts {
        let pieces = text[from..until].split_sentence_bound_indices();
        let ends = pieces.map(|(at, piece)| from + at + piece.len());
        // The end of a part is not necessarily the end of a sentence.
        bounds.extend(ends.filter(|end| *end < until || until == text.len()));
        from = until;
    }
    bounds
}

/// Adds a sentence, splitting it at spaces if its script has no full stops.
fn push_split_at_spaces<'a>(out: &mut Vec<(usize, &'a str)>, text: &'a str, range: std::ops::Range<usize>) {
    let mut start = range.start;
    let mut chars = 0_usize;
    let mut syllabic = 0_usize;
    for (at, letter) in text[range.clone()].char_indices() {
        if letter == ' ' && chars >= SPACED_CHARS_MIN && syllabic * 2 > chars {
            let end = range.start + at;
            push_trimmed(out, text, start..end);
            start = end;
            chars = 0;
            syllabic = 0;
        }
        chars += 1;
        syllabic += usize::from(script::is_syllabic(letter));
    }
    push_trimmed(out, text, start..range.end);
}

fn push_trimmed<'a>(out: &mut Vec<(usize, &'a str)>, text: &'a str, range: std::ops::Range<usize>) {
    let piece = &text[range.clone()];
    let trimmed = piece.trim();
    if !trimmed.is_empty() {
        let lead = piece.len() - piece.trim_start().len();
        out.push((range.start + lead, trimmed));
    }
}

fn starts_lowercase(rest: &str) -> bool {
    rest.chars().next().is_some_and(char::is_lowercase)
}

fn ends_in_abbreviation(text: &str) -> bool {
    const ABBREVIATIONS: &[&str] = &[
        "e.g.", "i.e.", "etc.", "vs.", "cf.", "mr.", "mrs.", "ms.", "dr.", "prof.", "st.", "fig.", "figs.",
        "no.", "nos.", "sec.", "ch.", "approx.", "ca.", "al.", "ed.", "eds.", "vol.", "pp.", "z.b.", "d.h.",
        "u.a.", "bzw.", "usw.", "vgl.", "abb.", "nr.", "bspw.", "sog.", "evtl.", "inkl.", "mme.", "mlle.",
        "p.ex.", "ej.", "sr.", "sra.", "dra.", "p.ej.", "pág.", "núm.", "sig.", "ecc.", "pag.", "art.",
        "bijv.", "blz.", "т.е.", "т.д.", "т.п.", "др.", "см.", "рис.", "гл.", "стр.",
    ];
    let text = text.trim_end();
    let from = text.ceil_char_boundary(text.len().saturating_sub(ABBREVIATION_BYTES_MAX + 1));
    let last = text[from..]
        .rsplit(char::is_whitespace)
        .next()
        .unwrap_or_default();
    if last.len() > ABBREVIATION_BYTES_MAX {
        return false;
    }
    let last = last
        .trim_start_matches(['(', '[', '"', '\u{201c}'])
        .to_lowercase();
    let initial = {
        let mut chars = last.chars();
        chars.next().is_some_and(char::is_alphabetic) && chars.next() == Some('.') && chars.next().is_none()
    };
    initial || ABBREVIATIONS.contains(&last.as_str())
}

/// Whether `text` ends with sentence-final punctuation of any script, ignoring closing quotation marks and brackets.
pub fn has_terminator(text: &str) -> bool {
    let mut end = text.chars().rev().take(CLOSING_MAX + 1);
    end.find(|letter| !is_closing(*letter)).is_some_and(ends_sentence)
}

const fn is_closing(letter: char) -> bool {
    matches!(
        letter,
        '"' | '\''
            | ')'
            | ']'
            | '*'
            | '_'
            | '`'
            | '\u{201d}'
            | '\u{2019}'
            | '\u{bb}'
            | '\u{203a}'
            | '\u{300d}'
            | '\u{300f}'
            | '\u{300b}'
            | '\u{3009}'
            | '\u{3011}'
            | '\u{ff09}'
            | '\u{fe42}'
            | '\u{fe44}'
    )
}

/// Whether this is a full stop, question mark or exclamation mark in any script.
const fn ends_sentence(letter: char) -> bool {
    matches!(
        letter,
        '.' | '!'
            | '?'
            | '\u{2026}'
            | '\u{3002}'
            | '\u{ff61}'
            | '\u{ff01}'
            | '\u{ff0e}'
            | '\u{ff1f}'
            | '\u{589}'
            | '\u{61f}'
            | '\u{6d4}'
            | '\u{964}'
            | '\u{965}'
            | '\u{104a}'
            | '\u{104b}'
            | '\u{1362}'
            | '\u{1367}'
            | '\u{17d4}'
            | '\u{17d5}'
            | '\u{203c}'
            | '\u{203d}'
            | '\u{2047}'..='\u{2049}' | '\u{fe12}' | '\u{fe52}'
    )
}

/// Returns the full stop of the text's script, for ending a text that has none.
pub fn full_stop(text: &str) -> char {
    match text.chars().rev().find(|letter| letter.is_alphabetic()) {
        Some(letter) if script::is_ideographic(letter) => '\u{3002}',
        Some('\u{900}'..='\u{9ff}') => '\u{964}',
        Some('\u{600}'..='\u{6ff}') if text.contains('\u{6d4}') => '\u{6d4}',
        _ => '.',
    }
}

#[cfg(test)]
mod tests;
