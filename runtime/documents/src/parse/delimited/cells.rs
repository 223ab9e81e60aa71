//! Splits delimiter-separated values into cells. A quotation mark that is not closed at the end of a cell is ordinary
//! text.

use crate::render::TextRange;

/// Maximum number of unescaped quotation marks inside a quoted cell. The limit keeps parsing linear.
const STRAY_QUOTES_MAX: usize = 16;

/// The offsets of one cell in the text.
#[derive(Debug)]
pub(crate) struct CsvCell {
    /// The position after the previous delimiter or line break.
    pub(crate) start: usize,
    /// The position after this cell's delimiter or line break.
    pub(crate) end: usize,
    /// The range without enclosing quotation marks.
    pub(crate) content: TextRange,
    /// The range including enclosing quotation marks.
    pub(super) raw: TextRange,
    pub(crate) is_quoted: bool,
    pub(crate) ends_row: bool,
}

/// Whether a segment starts or ends inside a quoted cell.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct QuotedEdges {
    pub(crate) starts_quoted: bool,
    pub(crate) ends_quoted: bool,
}

/// An iterator over the cells of a text, row by row.
pub(crate) struct CsvCells<'a> {
    bytes: &'a [u8],
    next_start: Option<usize>,
    delimiter: u8,
    edges: QuotedEdges,
}

impl<'a> CsvCells<'a> {
    /// Reads the cells from `start` on. The delimiter must be ASCII.
    pub(crate) fn new(text: &'a str, start: usize, delimiter: u8, edges: QuotedEdges) -> Self {
        Self {
            bytes: text.as_bytes(),
            next_start: (start < text.len()).then_some(start),
            delimiter,
            edges,
        }
    }

    fn after_padding(&self, from: usize) -> usize {
        let is_padding = |byte: &&u8| matches!(byte, b' ' | b'\t' | b'\r') && **byte != self.delimiter;
        from + self.bytes[from..].iter().take_while(is_padding).count()
    }

    fn ends_cell(&self, at: usize) -> bool {
        let next = self.bytes.get(self.after_padding(at));
        next.is_none_or(|byte| *byte == self.delimiter || *byte == b'\n')
    }

    fn is_quote(&self, at: usize) -> bool {
        self.bytes.get(at) == Some(&b'"')
    }

    /// Whether a backslash escapes this quotation mark. It does not if the mark is doubled or ends the cell.
    fn is_escaped(&self, at: usize) -> bool {
        if self.is_quote(at + 1) {
            self.ends_cell(at + 2)
        } else {
            !self.ends_cell(at + 1)
        }
    }

    /// Returns the position of the quotation mark that closes a cell whose content starts at `from`.
    fn closing_quote(&self, from: usize) -> Option<usize> {
        let mut at = from;
        let mut strays = 0_usize;
        while let Some(byte) = self.bytes.get(at) {
            match byte {
                b'\\' if self.is_quote(at + 1) && self.is_escaped(at + 1) => at += 1,
                b'"' if self.is_quote(at + 1) => at += 1,
                b'"' if self.ends_cell(at + 1) => return Some(at),
                b'"' if strays == STRAY_QUOTES_MAX => return None,
                b'"' => strays += 1,
                b'\n' if strays > 0 => return None,
                _ if *byte == self.delimiter && !strays.is_multiple_of(2) => return None,
                _ => {}
            }
            at += 1;
        }
        self.edges.ends_quoted.then_some(self.bytes.len())
    }
}

impl Iterator for CsvCells<'_> {
    type Item = CsvCell;

    fn next(&mut self) -> Option<CsvCell> {
        let start = self.next_start.take()?;
        let length = self.bytes.len();
        let first = self.after_padding(start);
        let opened = if std::mem::take(&mut self.edges.starts_quoted) {
            Some(start)
        } else {
            self.is_quote(first).then_some(first + 1)
        };
        let quoted = opened.and_then(|from| Some((from, self.closing_quote(from)?)));
        let behind = quoted.map_or(start, |(_, until)| length.min(until + 1));
        let end =
            memchr::memchr2(self.delimiter, b'\n', &self.bytes[behind..]).map_or(length, |at| behind + at);
        let ends_row = self.bytes.get(end) != Some(&self.delimiter);
        self.next_start = (!ends_row || end + 1 < length).then_some(end + 1);
        Some(CsvCell {
            start,
            end: length.min(end + 1),
            content: quoted.unwrap_or((start, end)),
            raw: (first, behind),
            is_quoted: quoted.is_some(),
            ends_row,
        })
    }
}
