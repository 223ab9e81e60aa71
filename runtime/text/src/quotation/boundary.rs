//! Boundaries of quotations, which may start and end between words and numbers but never inside one.
//!
//! "Safe for ants" must not match within "unsafe for ants", nor "5 kg" within "0.5 kg". Whether punctuation joins two
//! parts depends on both of its neighbors: the period in `1.5` is part of the number, while one that ends a sentence is
//! not. The same rule applies at both ends, so the search and the critic agree on the boundaries.

use crate::fold::{FoldedChar, LINE_END_HYPHEN, is_part_of_letter, is_part_of_word};
use crate::script;

/// Whether a boundary before index `at` would split a letter, word or number.
pub(super) fn splits_token(signs: &[FoldedChar], at: usize) -> bool {
    let Some((before, after)) = at
        .checked_sub(1)
        .and_then(|last| signs.get(last))
        .zip(signs.get(at))
    else {
        return false;
    };
    let is_same_letter = before.first == after.first && before.last == after.last;
    if is_same_letter || is_part_of_letter(after.character) {
        return true;
    }
    if before.character == LINE_END_HYPHEN || after.character == LINE_END_HYPHEN {
        return true;
    }
    is_spaced_word(before.character) && is_spaced_word(after.character)
        || joins_neighbors(signs, at)
        || joins_neighbors(signs, at - 1)
        || is_suffix(signs, at)
        || is_number_prefix(signs, at - 1)
}

fn is_spaced_word(letter: char) -> bool {
    is_part_of_word(letter) && !script::is_unspaced(letter)
}

/// Returns the characters before and after index `at`.
fn neighbors(signs: &[FoldedChar], at: usize) -> Option<(char, char)> {
    let before = signs.get(at.checked_sub(1)?)?;
    Some((before.character, signs.get(at + 1)?.character))
}

/// Whether the character at `at` joins its neighbors into one word or number.
fn joins_neighbors(signs: &[FoldedChar], at: usize) -> bool {
    let Some((before, after)) = neighbors(signs, at) else {
        return false;
    };
    match signs[at].character {
        '-' => !signs[at].is_dash && is_spaced_word(before) && is_spaced_word(after),
        '_' => is_spaced_word(before) && is_spaced_word(after),
        '.' | ',' | '/' | ':' | '^' | '\'' => before.is_numeric() && after.is_numeric(),
        _ => false,
    }
}

/// Whether the character at `at` attaches only to the preceding text: "20" must not match within "20%", nor "can"
/// within "can't". The text after an apostrophe may be a separate word, as in French.
fn is_suffix(signs: &[FoldedChar], at: usize) -> bool {
    let before = at.checked_sub(1).map_or(' ', |last| signs[last].character);
    match signs[at].character {
        '%' | '\u{2030}' => before.is_numeric(),
        '\'' => {
            neighbors(signs, at).is_some_and(|(_, after)| before.is_alphabetic() && after.is_alphabetic())
        }
        _ => false,
    }
}

/// Whether the character at `at` attaches only to the following number: a minus sign, or the point of `.5`.
fn is_number_prefix(signs: &[FoldedChar], at: usize) -> bool {
    let sign = signs[at];
    let before = at.checked_sub(1).map_or(' ', |last| signs[last].character);
    let is_mark = sign.character == '-' && !sign.is_dash || sign.character == '.' && before != '.';
    let is_number = signs.get(at + 1).is_some_and(|next| next.character.is_numeric());
    is_mark && is_number && !is_part_of_word(before)
}
