//! A quotation's location names the parts that contain its first and last byte.

use super::*;

/// Names the place of `quote` in `text`, whose parts start at the given words.
fn named(text: &str, parts: &[(&str, DocumentPart)], quote: &str) -> Option<String> {
    let offset = |words: &str| text.find(words).expect("the words are in the text") as u64;
    let locations = parts.iter().map(|(words, part)| Location {
        start: offset(words),
        part: part.clone(),
    });
    let start = offset(quote);
    let end = offset(quote) + quote.len() as u64;
    let from = |start: u64| &text.as_bytes()[usize::try_from(start).expect("a short text")..];
    describe(&locations.collect::<Vec<_>>(), SourceRange { start, end }, from).expect("memory can be read")
}

fn rows(sheet: &str, row: u32, column: u32) -> DocumentPart {
    let sheet = sheet.to_owned();
    DocumentPart::Rows { sheet, row, column }
}

#[test]
fn pages_slides_and_named_parts() {
    let text = "Cover. One. Two. Three. Four. Five. Six.";
    let parts = [
        ("One", DocumentPart::Page(3)),
        ("Two", DocumentPart::Page(4)),
        ("Three", DocumentPart::Slide(1)),
        ("Four", DocumentPart::Slide(2)),
        ("Five", DocumentPart::Named("message 2".to_owned())),
        ("Six", DocumentPart::Named(String::new())),
    ];
    for (quote, expected) in [
        ("Cover", None),
        ("Cover. One", Some("page 3")),
        ("One. ", Some("page 3")),
        ("One. T", Some("pages 3-4")),
        ("Four", Some("slide 2")),
        ("Three. Four", Some("slides 1-2")),
        ("Four. Five", Some("slide 2 to message 2")),
        ("Five. Six", Some("message 2")),
        ("Six", None),
    ] {
        assert_eq!(named(text, &parts, quote).as_deref(), expected, "{quote}");
    }
}

#[test]
fn cells_are_counted_from_the_first_row_and_column_of_their_part() {
    let text = "| Item | Unit | Price |\n| Rope | m | 4 |\n| Tar |  | 9 |\n\n| Pitch | dry |\n| Oak | wet |";
    let parts = [
        ("| Item", rows("Prices", 2, 2)),
        ("| Tar", rows("Prices", 40, 2)),
        ("| Pitch", rows("Bo's 2024", 1, 26)),
    ];
    for (quote, expected) in [
        ("Rope | m | 4", "Prices!B3:D3"),
        ("| Rope | m | 4 |\n", "Prices!B3:D3"),
        ("Unit", "Prices!C2"),
        ("Unit | ", "Prices!C2"),
        ("9", "Prices!D40"),
        ("m | 4 |\n| Tar |  | 9", "Prices!C3:D40"),
        ("Oak | wet", "'Bo''s 2024'!Z2:AA2"),
        ("9 |\n\n| Pitch", "Prices!D40 to 'Bo''s 2024'!Z1"),
    ] {
        assert_eq!(named(text, &parts, quote).as_deref(), Some(expected), "{quote}");
    }
}
