//! Decodes a range of a file, and maps text offsets back to file offsets.

use anthill_contracts::job::document::Encoding;
use anthill_text::encoding;

/// The decoded text of a range of a file.
pub(super) struct DecodedRange {
    inner: encoding::DecodedText,
    base: u64,
}

impl DecodedRange {
    /// Decodes `bytes`, which start at file offset `base`. Returns `None` if they are not valid in `encoding`. A byte
    /// order mark at the start of the file is omitted from the text but counts towards file offsets.
    pub(super) fn new(mut bytes: Vec<u8>, mut base: u64, encoding: Encoding) -> Option<Self> {
        let mark = byte_order_mark(encoding);
        if base == 0 && !mark.is_empty() && bytes.starts_with(mark) {
            bytes.drain(..mark.len());
            base = mark.len() as u64;
        }
        Some(Self {
            inner: encoding::DecodedText::new(bytes, encoding)?,
            base,
        })
    }

    pub(super) fn text(&self) -> &str {
        self.inner.text()
    }

    /// Returns the file offset of the character that starts at text offset `at`.
    pub(super) fn file_start(&self, at: usize) -> u64 {
        self.base + self.inner.source_start(at) as u64
    }

    /// Returns the file offset just past the character that ends at text offset `at`.
    pub(super) fn file_end(&self, at: usize) -> u64 {
        self.base + self.inner.source_end(at) as u64
    }
}

/// Returns the encoding's byte order mark, or an empty slice if it has none.
pub(super) const fn byte_order_mark(encoding: Encoding) -> &'static [u8] {
    match encoding {
        Encoding::Utf8 => b"\xef\xbb\xbf",
        Encoding::Utf16Le => b"\xff\xfe",
        Encoding::Utf16Be => b"\xfe\xff",
        Encoding::Gb18030 => b"\x84\x31\x95\x33",
        _ => b"",
    }
}

#[cfg(test)]
mod tests;
