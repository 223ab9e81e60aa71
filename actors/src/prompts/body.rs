//! Renders a prompt's material as text, with pieces under their headings and table rows under their header.

use std::borrow::Cow;

use anthill_contracts::ports::native::{PieceRanking, PromptMaterial, PromptPiece};

/// Renders these pieces. A table's header precedes the first row shown, even if that is not the table's first row.
pub(super) fn render(pieces: &[PromptPiece], ranking: PieceRanking) -> String {
    // Only passages have headers. The data of other pieces may have arbitrary fields.
    let header_of = |piece| header(piece).filter(|_| ranking == PieceRanking::ByQuestion);
    let mut lines = Vec::new();
    let mut heading = None;
    let mut shown = None;
    for (number, piece) in pieces.iter().enumerate() {
        if piece.heading.as_ref() != heading {
            heading = piece.heading.as_ref();
            shown = None;
            lines.extend(heading.map(|heading| format!("[under the heading: {heading}]")));
        }
        // A short row may carry only a prefix of the header that was already shown.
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

/// Returns the table header to show first, if the material is a document chunk that starts inside a table.
pub(crate) fn leading_header(material: &PromptMaterial) -> Option<&str> {
    header(material.pieces.first()?).filter(|_| material.ranking == PieceRanking::ByQuestion)
}

/// Returns the text of a passage, with its header if it is a table row.
pub(super) fn text_with_header(piece: &PromptPiece) -> Cow<'_, str> {
    header(piece).map_or(Cow::Borrowed(&piece.text), |header| {
        Cow::Owned(format!("{header}\n{}", piece.text))
    })
}

fn header(piece: &PromptPiece) -> Option<&str> {
    piece.data.get("structure")?.get("header")?.as_str()
}
