//! Case variants of a quotation's first letter.

use crate::fold::Sign;

/// The combining dot of a folded Turkish capital I.
const DOT_ABOVE: char = '\u{307}';

/// Returns the spellings of a quotation whose first letter has the other case. Opening quotes and brackets are skipped.
/// A quotation that starts with a number has none, because `5 mW` is not `5 MW`.
pub(super) fn recased(signs: &[Sign]) -> Vec<Vec<Sign>> {
    let Some(at) = signs.iter().position(|sign| sign.letter.is_alphanumeric()) else {
        return Vec::new();
    };
    let first = signs[at];
    let other: String = if first.letter.is_lowercase() {
        first.letter.to_uppercase().collect()
    } else {
        first.letter.to_lowercase().collect()
    };
    let replaced = |count: usize, letters: &str| -> Vec<Sign> {
        let new = letters.chars().map(|letter| Sign { letter, ..first });
        let rest = signs[at + count..].iter().copied();
        signs[..at].iter().copied().chain(new).chain(rest).collect()
    };
    let mut spellings = Vec::new();
    if !other.chars().eq([first.letter]) {
        spellings.push(replaced(1, &other));
    }
    // Turkish and Azeri pair the dotted letters with each other, and likewise the dotless ones.
    match (first.letter, signs.get(at + 1).map(|sign| sign.letter)) {
        ('I', Some(DOT_ABOVE)) => spellings.push(replaced(2, "i")),
        ('I', _) => spellings.push(replaced(1, "\u{131}")),
        ('i', _) => spellings.push(replaced(1, "I\u{307}")),
        _ => {}
    }
    spellings
}
