//! Where a quotation may begin and end: between words and numbers, never inside of one.
//!
//! "Safe for ants" is not said by "unsafe for ants", nor "5 kg" by "0.5 kg". What joins the parts of a word or a number is
//! judged by what stands on both of its sides: the full stop in `1.5` is a part of the number, the one that ends a
//! sentence is not. One rule serves both ends, so that what is a whole here is a whole for the critic too.

use crate::fold::{BROKEN, Sign, is_part_of_letter, is_part_of_word};
use crate::script;

/// Whether a cut before the sign of this number would part a letter, a word or a number.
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

/// What stands on both sides of a sign.
fn around(signs: &[Sign], at: usize) -> Option<(char, char)> {
    let before = signs.get(at.checked_sub(1)?)?;
    Some((before.letter, signs.get(at + 1)?.letter))
}

/// Whether this sign makes one word or number of what stands on its sides.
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

/// Whether this sign belongs to what stands before it alone: "20" is not said by "20%", nor "can" by "can't". What
/// follows an apostrophe may be a word, as in French.
fn ends(signs: &[Sign], at: usize) -> bool {
    let before = at.checked_sub(1).map_or(' ', |last| signs[last].letter);
    match signs[at].letter {
        '%' | '\u{2030}' => before.is_numeric(),
        '\'' => around(signs, at).is_some_and(|(_, after)| before.is_alphabetic() && after.is_alphabetic()),
        _ => false,
    }
}

/// Whether this sign belongs to the number behind it alone: a minus, or the point of `.5`.
fn leads(signs: &[Sign], at: usize) -> bool {
    let sign = signs[at];
    let before = at.checked_sub(1).map_or(' ', |last| signs[last].letter);
    let is_mark = sign.letter == '-' && !sign.is_dash || sign.letter == '.' && before != '.';
    let is_number = signs.get(at + 1).is_some_and(|next| next.letter.is_numeric());
    is_mark && is_number && !is_part_of_word(before)
}
