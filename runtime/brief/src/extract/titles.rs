//! Readable section titles, derived from headings and file names.

use std::collections::BTreeSet;

use anthill_text::script;

const TITLE_CHARS_MAX: usize = 80;
/// Headings that are meaningless without their document.
const GENERIC_HEADINGS: [&str; 20] = [
    "introduction",
    "overview",
    "summary",
    "examples",
    "example",
    "notes",
    "note",
    "see also",
    "description",
    "synopsis",
    "readme",
    "contents",
    "index",
    "details",
    "background",
    "conclusion",
    "getting started",
    "usage",
    "faq",
    "abstract",
];
/// File names that are meaningless without their folder.
const GENERIC_FILES: [&str; 5] = ["index", "readme", "mod", "lib", "main"];

/// Turns a heading into a title, unless it is generic, too short or too long.
pub(super) fn from_heading(heading: &str) -> Option<String> {
    let text = heading.split_whitespace().collect::<Vec<_>>().join(" ");
    let text = text
        .trim_start_matches(|c: char| c.is_ascii_digit() || matches!(c, '.' | '#' | '*' | ' ' | ')' | '-'))
        .trim_end_matches(['\u{b6}', '#', ':', '.', '*', ' '])
        .replace('`', "");
    let generic = GENERIC_HEADINGS.contains(&text.to_lowercase().as_str());
    let chars = text.chars().count();
    let chars_min = if text.contains(script::is_unspaced) { 2 } else { 3 };
    (!generic && (chars_min..=TITLE_CHARS_MAX).contains(&chars)).then(|| capitalised(&text))
}

/// Turns a path into a title, using the file's name, or its folder's if the name is generic.
pub(super) fn from_path(path: &str) -> String {
    let mut parts = path.rsplit('/').filter(|part| !part.is_empty());
    let file = parts.next().unwrap_or(path);
    let stem = file.rsplit_once('.').map_or(file, |(stem, _)| stem);
    let name = if GENERIC_FILES.contains(&stem.to_lowercase().as_str()) {
        parts.next().unwrap_or(stem)
    } else {
        stem
    };
    let words = name.replace(['-', '_', '.'], " ");
    let meaningful: Vec<&str> = words
        .split_whitespace()
        .filter(|word| !is_chapter_number(word))
        .collect();
    let text = if meaningful.is_empty() {
        words.trim().to_owned()
    } else {
        meaningful.join(" ")
    };
    let short: String = text.chars().take(TITLE_CHARS_MAX).collect();
    if short.is_empty() {
        "Findings".to_owned()
    } else {
        capitalised(&short)
    }
}

/// Whether a word is a chapter number, such as `04` or `ch04`.
fn is_chapter_number(word: &str) -> bool {
    let digits = word.trim_start_matches("chapter").trim_start_matches("ch");
    !digits.is_empty() && digits.chars().all(|c| c.is_ascii_digit())
}

fn capitalised(text: &str) -> String {
    let mut chars = text.chars();
    match chars.next() {
        Some(first) => first.to_uppercase().chain(chars).collect(),
        None => String::new(),
    }
}

/// Returns the first candidate that is not in `taken`, and adds it there. If all are taken, numbers the first candidate.
pub(super) fn reserve_unique(candidates: &[String], taken: &mut BTreeSet<String>) -> String {
    let first = candidates
        .first()
        .cloned()
        .unwrap_or_else(|| "Findings".to_owned());
    let numbered = (2..).map(|number| format!("{first} ({number})"));
    let title = candidates
        .iter()
        .cloned()
        .chain(numbered)
        .find(|title| !taken.contains(&title.to_lowercase()))
        .unwrap_or(first);
    taken.insert(title.to_lowercase());
    title
}

#[cfg(test)]
mod tests;
