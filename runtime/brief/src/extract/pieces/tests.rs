//! Pieces cover their passage within their limits.

use anthill_contracts::job::document::{Passage, Structure};

use super::{MatchedText, PIECES_MAX, labelled_row, split_into_windows};
use crate::extract::question::ParsedQuestion;
use crate::extract::words::Language;

#[test]
fn a_row_names_the_column_of_each_cell() {
    assert_eq!(
        labelled_row("Vendor | City | Notice", "Acme |  | one month"),
        "Vendor: Acme; Notice: one month"
    );
    assert_eq!(labelled_row("| Fee", "Acme | 80 | net"), "Acme; Fee: 80; net");
    assert_eq!(labelled_row("Vendor | City | Fee", "|  | 80"), "Fee: 80");
}

#[test]
fn long_text_splits_at_lines_then_spaces_then_anywhere() {
    let cut = |text: &'static str| {
        split_into_windows(text, 0, 8)
            .into_iter()
            .map(|range| &text[range])
            .collect::<Vec<_>>()
    };
    assert_eq!(cut("ab cd\nef gh ij kl"), ["ab cd", "ef gh", "ij kl"]);
    assert_eq!(cut("  ééééééééé "), ["éééééééé", "é"]);
}

#[test]
fn the_number_of_pieces_is_limited() {
    let passage = Passage {
        path: "a.md".to_owned(),
        start: 0,
        end: 0,
        text: "Ants dig. ".repeat(PIECES_MAX / 2 + 1),
        heading: None,
        structure: Structure::default(),
    };
    let language = Language::english();
    let passages = [passage.clone(), passage];
    let text = MatchedText::new(&passages, &ParsedQuestion::new("ants", language), language);
    assert_eq!(text.pieces.len(), PIECES_MAX);
}
