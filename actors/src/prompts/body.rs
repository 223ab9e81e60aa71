//! The material of a prompt as text: pieces below their headings, and table rows below their header.

use std::borrow::Cow;

use anthill_contracts::ports::native::{Material, Piece, Ranking};

/// Returns the text of these pieces. A header precedes the first row that is shown, wherever that is in its table.
pub(super) fn of(pieces: &[Piece], ranking: Ranking) -> String {
    // Other pieces are not passages, and their data may have any fields.
    let header_of = |piece| header(piece).filter(|_| ranking == Ranking::ByQuestion);
    let mut lines = Vec::new();
    let mut heading = None;
    let mut shown = None;
    for (number, piece) in pieces.iter().enumerate() {
        if piece.heading.as_ref() != heading {
            heading = piece.heading.as_ref();
            shown = None;
            lines.extend(heading.map(|heading| format!("[under the heading: {heading}]")));
        }
        // The header of a short row may be shortened.
        let is_shown = |header: &str| shown.is_some_and(|shown: &str| shown.starts_with(header));
        let header = header_of(piece);
        if !header.is_some_and(is_shown) {
            shown = header;
            lines.extend(header.map(|header| format!("[table header: {header}]")));
        }
        let is_next_header = pieces.get(number + 1).and_then(header_of) == Some(piece.text.as_str());
        if !is_next_header || header.is_some() {
            lines.push(piece.text.clone());
        }
    }
    lines.join("\n")
}

/// Returns the header of the table in which a chunk starts.
pub(crate) fn leading_header(material: &Material) -> Option<&str> {
    header(material.pieces.first()?).filter(|_| material.ranking == Ranking::ByQuestion)
}

/// Returns the text of a passage, with its header if it is a table row.
pub(super) fn with_header(piece: &Piece) -> Cow<'_, str> {
    header(piece).map_or(Cow::Borrowed(&piece.text), |header| {
        Cow::Owned(format!("{header}\n{}", piece.text))
    })
}

fn header(piece: &Piece) -> Option<&str> {
    piece.data.get("structure")?.get("header")?.as_str()
}
