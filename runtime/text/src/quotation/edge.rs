//! Boundaries of quotations, which may start and end between words and numbers but never inside one.
//!
//! "Safe for ants" must not match within "unsafe for ants", nor "5 kg" within "0.5 kg". Whether punctuation joins two
//! parts depends on both of its neighbors: the period in `1.5` is part of the number, while one that ends a sentence is
//! not. The same rule applies at both ends, so the search and the critic agree on the boundaries.

use crate::fold::{BROKEN, Sign, is_part_of_letter, is_part_of_word};
use crate::script;

/// Whether a boundary before index `at` would split a letter, word or number.
pub(super) fn parts(signs: &[Sign], at: usize) -> bool {
    let Some((before, after)) = at
        .checked_sub(1)
        .and_then(|last| signs.get(last))
        .zip(signs.get(at))
    else {
        return false;
    };
    let is_same_letter = before.first == after.first && before.last == after.last;
    if is_same_letter || is_part_of_letter(after.letter) {
        return true;
    }
    if before.letter == BROKEN || after.letter == BROKEN {
        return true;
    }
    is_spaced_word(before.letter) && is_spaced_word(after.letter)
        || joins(signs, at)
        || joins(signs, at - 1)
        || ends(signs, at)
        || leads(signs, at - 1)
}

fn is_spaced_word(letter: char) -> bool {
    is_part_of_word(letter) && !script::is_unspaced(letter)
}

/// Returns the characters before and after index `at`.
fn around(signs: &[Sign], at: usize) -> Option<(char, char)> {
    let before = signs.get(at.checked_sub(1)?)?;
    Some((before.letter, signs.get(at + 1)?.letter))
}

/// Whether the character at `at` joins its neighbors into one word or number.
fn joins(signs: &[Sign], at: usize) -> bool {
    let Some((before, after)) = around(signs, at) else {
        return false;
    };
    match signs[at].letter {
        '-' => !signs[at].is_dash && is_spaced_word(before) && is_spaced_word(after),
        '_' => is_spaced_word(before) && is_spaced_word(after),
        '.' | ',' | '/' | ':' | '^' | '\'' => before.is_numeric() && after.is_numeric(),
        _ => false,
    }
}

/// Whether the character at `at` attaches only to the preceding text: "20" must not match within "20%", nor "can"
/// within "can't". The text after an apostrophe may be a separate word, as in French.
fn ends(signs: &[Sign], at: usize) -> bool {
    let before = at.checked_sub(1).map_or(' ', |last| signs[last].letter);
    match signs[at].letter {
        '%' | '\u{2030}' => before.is_numeric(),
        '\'' => around(signs, at).is_some_and(|(_, after)| before.is_alphabetic() && after.is_alphabetic()),
        _ => false,
    }
}

/// Whether the character at `at` attaches only to the following number: a minus sign, or the point of `.5`.
fn leads(signs: &[Sign], at: usize) -> bool {
    let sign = signs[at];
    let before = at.checked_sub(1).map_or(' ', |last| signs[last].letter);
    let is_mark = sign.letter == '-' && !sign.is_dash || sign.letter == '.' && before != '.';
    let is_number = signs.get(at + 1).is_some_and(|next| next.letter.is_numeric());
    is_mark && is_number && !is_part_of_word(before)
}
