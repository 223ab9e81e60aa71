//! Sentence detection, and scoring of sentences as standalone claims.

use anthill_text::{fold, script, sentence, word};
use unicode_segmentation::UnicodeSegmentation as _;

use super::words::Language;

pub(super) use anthill_text::sentence::split;

const CHARS_MIN: usize = 25;
/// Weight, toward a sentence's minimum length, of a character in a script without spaces. Such a character carries as
/// much meaning as several letters.
const UNSPACED_WEIGHT: usize = 3;
/// Weight of a Korean syllable, which is one character made of two or three letters.
const SYLLABLE_WEIGHT: usize = 2;
/// Maximum length of a sentence that can be a claim, in characters.
pub(super) const CHARS_MAX: usize = 500;
const WORDS_MIN: usize = 5;
/// Minimum number of words for a line without a full stop, such as a list item, to count as a sentence.
const WORDS_MIN_UNFINISHED: usize = 8;

/// Scores how well a text works as a claim on its own, or returns `None` if it is not a sentence.
pub(super) fn standalone_score(text: &str, language: &Language) -> Option<f64> {
    let chars = text.chars().count();
    let unspaced = text.chars().filter(|letter| script::is_unspaced(*letter)).count();
    let syllables = text.chars().filter(|letter| is_korean(*letter)).count();
    let weight = chars + unspaced * (UNSPACED_WEIGHT - 1) + syllables * (SYLLABLE_WEIGHT - 1);
    if weight < CHARS_MIN || chars > CHARS_MAX || !is_prose(text, chars) {
        return None;
    }
    let words: Vec<String> = text.unicode_words().map(str::to_lowercase).collect();
    let count = word::count(text);
    let finished = sentence::has_terminator(text) || text.ends_with([':', '\u{ff1a}']);
    let words_min = if finished { WORDS_MIN } else { WORDS_MIN_UNFINISHED };
    if count < words_min || is_title(text, words.len()) {
        return None;
    }
    let joined = format!(" {} ", words.join(" "));
    let mut function_words = words.iter().filter(|word| language.is_stop_word(word)).count();
    if unspaced * 2 > chars {
        // In these scripts, particles are not separate words.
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
    let is_pointer = has_any(&joined, &NAVIGATION_PHRASES)
        || words
            .first()
            .is_some_and(|word| matches!(word.as_str(), "see" | "refer"));
    shape *= if is_pointer { 0.7 } else { 1.0 };
    Some(shape)
}

const fn is_korean(letter: char) -> bool {
    matches!(letter, '\u{ac00}'..='\u{d7a3}')
}

/// Boilerplate phrases from licences, web pages and forms.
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

/// Phrases that refer to other parts of the text, or guide the reader through it.
const NAVIGATION_PHRASES: [&str; 24] = [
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

/// Whether a text is mostly letters and spaces, with few characters typical of code and tables.
fn is_prose(text: &str, chars: usize) -> bool {
    // Vowel signs and tone marks count as letters.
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

/// Whether most words are capitalized, as in titles and menus.
fn is_title(text: &str, words: usize) -> bool {
    let capitals = text
        .unicode_words()
        .filter(|word| word.chars().next().is_some_and(char::is_uppercase))
        .count();
    capitals * 10 >= words * 6
}

/// Turns a sentence into a claim: strips list markers and trailing punctuation, and ends it with a full stop.
pub(super) fn to_claim_text(quote: &str) -> String {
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
    if sentence::has_terminator(text) {
        text.to_owned()
    } else {
        format!("{text}{}", sentence::full_stop(text))
    }
}

#[cfg(test)]
mod tests;
