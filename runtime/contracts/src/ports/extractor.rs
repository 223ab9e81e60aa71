//! Text extraction from files that are not plain text: PDF, Office and email.

use serde::{Deserialize, Serialize};

use crate::job::document::SkipReason;
use crate::job::image_files::PreparedAttachment;
use crate::job::table_source::SheetLayout;

/// Extracts the text of documents. The methods may block, and must always return the same text for the same file.
pub trait Extractor: Send + Sync {
    /// Whether a file with this path and content needs extraction.
    fn recognizes(&self, path: &str, bytes: &[u8]) -> bool;

    /// Extracts the text of a recognized file, or returns why it cannot be read.
    fn extract(&self, path: &str, bytes: &[u8]) -> Result<ExtractedText, SkipReason>;

    /// Returns the sheets of an XLSX file, each with a text that has a line for each row with a value. A line is a JSON list
    /// of cells. A formula without a stored value becomes a missing cell.
    fn sheets(&self, bytes: &[u8]) -> Result<Vec<(SheetLayout, String)>, SkipReason> {
        let _ = bytes;
        Err(SkipReason::Binary)
    }

    /// Returns the lines of [`Self::sheets`] as one text, in which each visible sheet is a named part.
    fn cells(&self, bytes: &[u8]) -> Result<ExtractedText, SkipReason> {
        let mut extracted = ExtractedText::default();
        for (layout, lines) in self
            .sheets(bytes)?
            .into_iter()
            .filter(|(layout, _)| !layout.is_hidden)
        {
            extracted.locations.push(Location {
                start: extracted.text.len() as u64,
                part: DocumentPart::Named(layout.name),
            });
            extracted.text.push_str(&lines);
        }
        Ok(extracted)
    }

    /// Converts an image or a PDF to a form that model providers accept.
    fn attachment(&self, bytes: &[u8]) -> Result<PreparedAttachment, SkipReason> {
        let _ = bytes;
        Err(SkipReason::Binary)
    }
}

/// The text of a document, and where its parts are in the original.
///
/// Blocks are separated by one empty line, and a block's first line gives its form:
/// - `#` to `######` and a space start a heading.
/// - `| ` starts a table. Each line is a row, `| one | two |`, and the first row is the header.
/// - Anything else is a paragraph.
///
/// Nothing else is markup. A paragraph that starts with `#` or `|` is indented by one space, and `|` in a cell becomes `¦`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ExtractedText {
    pub text: String,
    /// Locations in ascending order. Each covers the text up to the next one.
    pub locations: Vec<Location>,
}

/// The offset in the extracted text at which a part of the original document, such as a page, starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// Offset in the extracted text, in bytes.
    pub start: u64,
    pub part: DocumentPart,
}

/// A part of a document that a reader can find in the original.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DocumentPart {
    /// A page, from 1.
    Page(u32),
    /// A slide, from 1.
    Slide(u32),
    /// Rows of a sheet. The first line is the given row, and each further line is the next row.
    Rows {
        /// Name of the sheet.
        sheet: String,
        /// Row of the first line, from 1.
        row: u32,
        /// Column of each line's first cell, from 1.
        column: u32,
    },
    /// Any other part, such as `message 2` or `terms.pdf, page 3`. An empty name ends the previous part.
    Named(String),
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{DocumentPart as Part, ExtractedText as Extracted};
