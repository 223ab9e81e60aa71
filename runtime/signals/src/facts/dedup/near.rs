//! Near-duplicate detection: two lessons are near duplicates if one only adds a few neutral words to the other.
//!
//! A replaced word, a different case or different punctuation may be a correction (`billing` for `legal`, `-D` for
//! `-d`), so such lessons are never duplicates. Nor are they if an added word is a negation, a direction, a number or a
//! name.

use anthill_contracts::knowledge::signal::Signal;

const ARTICLES: [&str; 3] = ["a", "an", "the"];

const NEGATIONS: &[&str] = &[
    "not", "no", "never", "none", "nothing", "nobody", "nor", "neither", "without", "avoid", "cannot",
    "cant", "dont", "doesnt", "didnt", "isnt", "arent", "wasnt", "wont", "shouldnt", "mustnt", "couldnt",
    "wouldnt", "unless", "except", "skip", "stop", "refuse", "forbid", "lacks", "nicht", "kein", "keine",
    "nie", "ohne",
];

/// Words that express a direction or an opposite. Texts that differ in one of them have different meanings.
const DIRECTIONS: &[&str] = &[
    "before",
    "after",
    "first",
    "last",
    "more",
    "less",
    "most",
    "least",
    "fewer",
    "increase",
    "decrease",
    "raise",
    "lower",
    "higher",
    "high",
    "low",
    "always",
    "only",
    "up",
    "down",
    "above",
    "below",
    "over",
    "under",
    "include",
    "exclude",
    "enable",
    "disable",
    "on",
    "off",
    "start",
    "begin",
    "end",
    "top",
    "bottom",
    "left",
    "right",
    "min",
    "max",
    "minimum",
    "maximum",
    "ascending",
    "descending",
    "allow",
    "deny",
    "add",
    "remove",
    "keep",
    "drop",
    "all",
    "any",
    "some",
    "short",
    "long",
    "shorter",
    "longer",
    "small",
    "large",
    "smaller",
    "larger",
    "faster",
    "slower",
    "true",
    "false",
    "success",
    "failure",
    "open",
    "close",
    "read",
    "write",
    "input",
    "output",
];

/// Returns whether two lessons are near duplicates.
pub fn is_near_duplicate(a: &Signal, b: &Signal) -> bool {
    let mut texts = [a, b].map(|signal| words(signal.body.text().unwrap_or_default()));
    texts.sort_by_key(Vec::len);
    let [shorter, longer] = texts;
    let mut expected = shorter.iter().peekable();
    (&a.scope, a.polarity, &a.trigger.require) == (&b.scope, b.polarity, &b.trigger.require)
        && !shorter.is_empty()
        && 3 * shorter.len() >= 2 * longer.len()
        && longer
            .iter()
            .all(|word| expected.next_if_eq(&word).is_some() || is_neutral(word))
        && expected.next().is_none()
}

fn words(text: &str) -> Vec<&str> {
    let words = text.strip_suffix('.').unwrap_or(text).split(' ');
    words.filter(|word| !ARTICLES.contains(word)).collect()
}

fn is_neutral(word: &str) -> bool {
    !word.is_empty()
        && word.chars().all(char::is_lowercase)
        && !NEGATIONS.contains(&word)
        && !DIRECTIONS.contains(&word)
}

#[cfg(test)]
mod tests;
