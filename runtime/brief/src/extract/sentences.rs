//! Whether a text is a sentence, and how well it reads on its own.

use anthill_text::{fold, script, sentence, word};
use unicode_segmentation::UnicodeSegmentation as _;

use super::words::Language;

pub(super) use anthill_text::sentence::split;

const CHARS_MIN: usize = 25;
/// What a character of a script without spaces counts against the least length: it says as much as several letters.
const UNSPACED_WEIGHT: usize = 3;
/// A syllable of Korean is one character of two or three letters.
const SYLLABLE_WEIGHT: usize = 2;
/// Longest sentence that can stand as a claim, in characters.
pub(super) const CHARS_MAX: usize = 500;
const WORDS_MIN: usize = 5;
/// Words of a line without a full stop that still may be a sentence, such as an item of a list.
const WORDS_MIN_UNFINISHED: usize = 8;

/// How well a text stands alone as a claim, or nothing if it is no sentence.
pub(super) fn shape(text: &str, language: &Language) -> Option<f64> {
    let chars = text.chars().count();
    let unspaced = text.chars().filter(|letter| script::is_unspaced(*letter)).count();
    let syllables = text.chars().filter(|letter| is_korean(*letter)).count();
    let weight = chars + unspaced * (UNSPACED_WEIGHT - 1) + syllables * (SYLLABLE_WEIGHT - 1);
    if weight < CHARS_MIN || chars > CHARS_MAX || !is_prose(text, chars) {
        return None;
    }
    let words: Vec<String> = text.unicode_words().map(str::to_lowercase).collect();
    let count = word::count(text);
    let finished = sentence::is_ended(text) || text.ends_with([':', '\u{ff1a}']);
    let words_min = if finished { WORDS_MIN } else { WORDS_MIN_UNFINISHED };
    if count < words_min || is_title(text, words.len()) {
        return None;
    }
    let joined = format!(" {} ", words.join(" "));
    let mut function_words = words.iter().filter(|word| language.is_stop(word)).count();
    if unspaced * 2 > chars {
        // Their particles are no words of their own.
        function_words += 1;
    }
    let mut shape = 1.0;
    shape *= if finished { 1.0 } else { 0.75 };
    shape *= if function_words == 0 { 0.75 } else { 1.0 };
    shape *= if refers_back(text) || text.starts_with(['(', ')', ']', ',', ';']) {
        0.9
    } else {
        1.0
    };
    shape *= if is_question(text) { 0.4 } else { 1.0 };
    shape *= if has_any(&joined, &BOILERPLATE) { 0.4 } else { 1.0 };
    let is_pointer = has_any(&joined, &SIGNPOSTS)
        || words
            .first()
            .is_some_and(|word| matches!(word.as_str(), "see" | "refer"));
    shape *= if is_pointer { 0.7 } else { 1.0 };
    Some(shape)
}

const fn is_korean(letter: char) -> bool {
    matches!(letter, '\u{ac00}'..='\u{d7a3}')
}

/// Phrases of licences, pages and forms.
const BOILERPLATE: [&str; 8] = [
    " copyright ",
    " all rights reserved ",
    " click here ",
    " table of contents ",
    " enable javascript ",
    " we use cookies ",
    " subscribe to our ",
    " edit this page ",
];

/// Phrases that point to some other place of the text, or to the reader's way through it.
const SIGNPOSTS: [&str; 24] = [
    " chapter ",
    " chapters ",
    " section ",
    " sections ",
    " tutorial ",
    " listing ",
    " figure ",
    " we'll ",
    " we\u{2019}ll ",
    " let's ",
    " let\u{2019}s ",
    " we're ",
    " we\u{2019}re ",
    " we've ",
    " we\u{2019}ve ",
    " we saw ",
    " for now ",
    " so far ",
    " more information ",
    " more details ",
    " for details ",
    " learn more ",
    " our code ",
    " our program ",
];

fn has_any(text: &str, phrases: &[&str]) -> bool {
    phrases.iter().any(|phrase| text.contains(phrase))
}

pub(super) fn is_question(text: &str) -> bool {
    text.trim_end_matches(['"', '\''])
        .ends_with(['?', '\u{ff1f}', '\u{61f}'])
}

/// Whether a sentence depends on the one before it.
pub(super) fn refers_back(text: &str) -> bool {
    const OPENINGS: &str = "it they these those this that he she such here but and or so however also instead therefore \
        then otherwise thus hence moreover furthermore nevertheless similarly finally yes no";
    let first = text.unicode_words().next().unwrap_or_default();
    text.starts_with("For example") || OPENINGS.split(' ').any(|word| word.eq_ignore_ascii_case(first))
}

/// Mostly letters and spaces, and few of the characters that code and tables are made of.
fn is_prose(text: &str, chars: usize) -> bool {
    // Signs of vowels and tones are parts of letters.
    let letters = text
        .chars()
        .filter(|c| c.is_alphabetic() || script::is_unspaced(*c) || fold::is_part_of_letter(*c))
        .count();
    let spaces = text.chars().filter(|c| c.is_whitespace()).count();
    let code = text
        .chars()
        .filter(|c| {
            matches!(
                c,
                '{' | '}' | ';' | '=' | '<' | '>' | '|' | '\\' | '$' | '@' | '~' | '^' | '%'
            )
        })
        .count();
    let bars = text.chars().filter(|c| *c == '|').count();
    let code_like = text.contains("::<") || text.contains("=> ") || text.contains("();");
    (letters + spaces) * 10 >= chars * 8
        && code * 25 <= chars
        && bars < 2
        && !code_like
        && !text.contains("...  ")
}

/// Titles and menus begin nearly every word with a capital.
fn is_title(text: &str, words: usize) -> bool {
    let capitals = text
        .unicode_words()
        .filter(|word| word.chars().next().is_some_and(char::is_uppercase))
        .count();
    capitals * 10 >= words * 6
}

/// A sentence as a claim: without the marks of lists and footnotes around it, and ended.
pub(super) fn as_claim(quote: &str) -> String {
    let joined = quote.split_whitespace().collect::<Vec<_>>().join(" ");
    let bullet = joined.strip_prefix(['-', '*', '+', '\u{2022}', '\u{2013}', '\u{2014}', '#', '>']);
    let mut text = bullet.and_then(|rest| rest.strip_prefix(' ')).unwrap_or(&joined);
    let digits = text.chars().take_while(char::is_ascii_digit).count();
    let after = &text[digits..];
    let numbered = after.strip_prefix(". ").or_else(|| after.strip_prefix(") "));
    if let (1..=2, Some(rest)) = (digits, numbered) {
        text = rest;
    }
    let text = text.trim_end_matches([
        ':', ';', ',', ' ', '\u{b6}', '\u{ff1a}', '\u{ff1b}', '\u{ff0c}', '\u{3001}',
    ]);
    if sentence::is_ended(text) {
        text.to_owned()
    } else {
        format!("{text}{}", sentence::full_stop(text))
    }
}

#[cfg(test)]
mod tests;
