//! Pieces cover their passage within their limits.

use anthill_contracts::job::document::{Passage, Structure};

use super::{PIECES_MAX, Text, row, windows};
use crate::extract::question::Question;
use crate::extract::words::Language;

#[test]
fn a_row_names_the_column_of_each_cell() {
    assert_eq!(
        row("Vendor | City | Notice", "Acme |  | one month"),
        "Vendor: Acme; Notice: one month"
    );
    assert_eq!(row("| Fee", "Acme | 80 | net"), "Acme; Fee: 80; net");
    assert_eq!(row("Vendor | City | Fee", "|  | 80"), "Fee: 80");
}

#[test]
fn long_text_is_cut_at_lines_then_spaces_then_anywhere() {
    let cut = |text: &'static str| {
        windows(text, 0, 8)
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
    let text = Text::new(&passages, &Question::new("ants", language), language);
    assert_eq!(text.pieces.len(), PIECES_MAX);
}
