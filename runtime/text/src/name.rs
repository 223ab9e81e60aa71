//! Lenient matching of file names.
//!
//! Models often alter a file name: they compose characters that are decomposed on disk, add `./` or quotation marks, use the
//! other slash, or change the case. Comparisons are tried from strictest to loosest, and the first one that finds a match is
//! used. If that comparison matches several known names, the given name is ambiguous and is not resolved.

use std::borrow::Cow;
use std::fmt::Write as _;

use icu_normalizer::ComposingNormalizerBorrowed;

use crate::fold::FoldedText;

/// Maximum length of a name that is matched leniently, in bytes.
const NAME_BYTES_MAX: usize = 4096;

/// Returns the name in `known` that `given` refers to, if it is unambiguous.
pub fn resolve<'a>(known: &[&'a str], given: &str) -> Option<&'a str> {
    if let Some(exact) = known.iter().find(|name| **name == given) {
        return Some(exact);
    }
    if given.len() > NAME_BYTES_MAX {
        return None;
    }
    let readings = candidate_names(given);
    let forms: [fn(&str) -> String; 3] = [str::to_owned, to_nfc, normalize_loosely];
    for form in forms {
        let forms_known: Vec<String> = known.iter().map(|name| form(name)).collect();
        for wanted in readings.iter().map(|reading| form(reading)) {
            let mut fitting = forms_known.iter().zip(known).filter(|(name, _)| **name == wanted);
            if let Some((_, first)) = fitting.next() {
                return fitting.next().is_none().then_some(first);
            }
        }
    }
    None
}

fn to_nfc(name: &str) -> String {
    ComposingNormalizerBorrowed::new_nfc()
        .normalize(name)
        .into_owned()
}

/// Normalizes case, compatibility forms, invisible characters and repeated white space.
fn normalize_loosely(name: &str) -> String {
    to_nfc(&FoldedText::new(name).text()).to_lowercase()
}

/// Returns the possible names that remain after removing quotation marks, escapes, padding and path prefixes.
fn candidate_names(given: &str) -> Vec<String> {
    let mut readings = vec![given.to_owned()];
    let mut add = |reading: String| {
        if !reading.is_empty() && !readings.contains(&reading) {
            readings.push(reading);
        }
    };
    let trimmed = given.trim();
    let bare = trimmed
        .trim_start_matches(['"', '\'', '`', '<', '\u{201c}', '\u{201e}', '\u{2018}', '\u{ab}'])
        .trim_end_matches(['"', '\'', '`', '>', '\u{201d}', '\u{201c}', '\u{2019}', '\u{bb}']);
    for name in [given, trimmed, bare] {
        for plain in [
            Cow::Borrowed(name),
            Cow::Owned(unescape(name)),
            Cow::Owned(name.replace('\\', "/")),
        ] {
            add(strip_root_prefix(&plain).to_owned());
            add(strip_root_prefix(plain.trim()).to_owned());
        }
    }
    readings
}

fn strip_root_prefix(name: &str) -> &str {
    let mut name = name;
    while let Some(rest) = name.strip_prefix("./").or_else(|| name.strip_prefix('/')) {
        name = rest;
    }
    name
}

fn unescape(name: &str) -> String {
    let mut plain = String::with_capacity(name.len());
    let mut letters = name.chars();
    while let Some(letter) = letters.next() {
        let escaped = (letter == '\\').then(|| letters.clone().next()).flatten();
        let meant = match escaped {
            Some('n') => '\n',
            Some('r') => '\r',
            Some('t') => '\t',
            Some(sign @ ('\\' | '"' | '\'')) => sign,
            _ => {
                plain.push(letter);
                continue;
            }
        };
        letters.next();
        plain.push(meant);
    }
    plain
}

/// Formats a name for display on its own line. It is quoted if it contains control characters or starts or ends with
/// white space, which would be invisible.
pub fn for_display(name: &str) -> Cow<'_, str> {
    let is_plain = !name.contains(|letter: char| letter.is_control()) && name.trim() == name;
    if is_plain {
        return Cow::Borrowed(name);
    }
    let mut shown = String::with_capacity(name.len() + 2);
    // Writing to a string cannot fail.
    let _ = write!(shown, "{name:?}");
    Cow::Owned(shown)
}

#[cfg(test)]
mod tests;
