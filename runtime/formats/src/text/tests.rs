//! Tests of the text form.

use super::*;

/// Returns the text with `<PART>` at each location.
pub(crate) fn shown(extracted: &ExtractedText) -> String {
    let mut text = extracted.text.clone();
    assert!(
        extracted
            .locations
            .is_sorted_by(|one, next| one.start < next.start)
    );
    for location in extracted.locations.iter().rev() {
        let name = match &location.part {
            DocumentPart::Page(page) => format!("<page {page}>"),
            DocumentPart::Slide(slide) => format!("<slide {slide}>"),
            DocumentPart::Rows { sheet, row, column } => format!("<{sheet} R{row}C{column}>"),
            DocumentPart::Named(name) => format!("<{name}>"),
        };
        text.insert_str(location.start.try_into().expect("an offset"), &name);
    }
    text
}

/// Extracts a file and shows its locations.
pub(crate) fn read(path: &str, bytes: &[u8]) -> Result<String> {
    crate::document::extract(path, bytes).map(|extracted| shown(&extracted))
}

#[test]
fn content_never_becomes_markup() {
    let mut text = TextBuilder::default();
    let blocks = [
        TextBlock::Heading(9, "Two\nlines".to_owned()),
        TextBlock::Paragraph("# 1 choice\n \n| pipe\u{1B}\nof\u{FB01}ce".to_owned()),
        TextBlock::Table(vec![vec!["a|b".to_owned(), String::new(), "c\nd".to_owned()]]),
    ];
    text.write_blocks(&blocks).expect("within the limit");
    assert_eq!(
        text.finish(SkipReason::Empty).expect("text").text,
        "###### Two lines\n\n # 1 choice\n\n | pipe\noffice\n\n| a¦b |  | c d |"
    );
}

#[test]
fn text_past_the_limit_is_rejected() {
    let mut text = TextBuilder::default();
    let piece = ExtractedText {
        text: "x".repeat(TEXT_BYTES_MAX / 2),
        locations: Vec::new(),
    };
    assert_eq!(text.embed("one", &piece), Ok(()));
    assert_eq!(text.embed("two", &piece), Err(SkipReason::UnpacksTooLarge));
}
