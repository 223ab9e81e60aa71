//! Parser for plain text without markup.

use super::PassageWriter;
use super::lines::{LineReader, LineStyle};

pub(super) fn parse(text: &str, style: LineStyle, page: &mut PassageWriter) {
    let mut lines = LineReader::new(style);
    lines.push_str(text, 0, page);
    lines.finish(page);
}
