//! Case variants of a quotation's first letter.

use crate::fold::FoldedChar;

/// The combining dot of a folded Turkish capital I.
const DOT_ABOVE: char = '\u{307}';

/// Returns variants of a quotation with the case of its first letter flipped. Opening quotes and brackets are
/// skipped. A quotation that starts with a number has no variants, because `5 mW` is not `5 MW`.
pub(super) fn case_variants(signs: &[FoldedChar]) -> Vec<Vec<FoldedChar>> {
    let Some(at) = signs.iter().position(|sign| sign.character.is_alphanumeric()) else {
        return Vec::new();
    };
    let first = signs[at];
    let other: String = if first.character.is_lowercase() {
        first.character.to_uppercase().collect()
    } else {
        first.character.to_lowercase().collect()
    };
    let replaced = |count: usize, letters: &str| -> Vec<FoldedChar> {
        let new = letters.chars().map(|character| FoldedChar { character, ..first });
        let rest = signs[at + count..].iter().copied();
        signs[..at].iter().copied().chain(new).chain(rest).collect()
    };
    let mut spellings = Vec::new();
    if !other.chars().eq([first.character]) {
        spellings.push(replaced(1, &other));
    }
    // Turkish and Azeri pair the dotted letters with each other, and likewise the dotless ones.
    match (first.character, signs.get(at + 1).map(|sign| sign.character)) {
        ('I', Some(DOT_ABOVE)) => spellings.push(replaced(2, "i")),
        ('I', _) => spellings.push(replaced(1, "\u{131}")),
        ('i', _) => spellings.push(replaced(1, "I\u{307}")),
        _ => {}
    }
    spellings
}
