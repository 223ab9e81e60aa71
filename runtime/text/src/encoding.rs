//! Decoding and encoding of documents, with a mapping from offsets in the decoded text back to offsets in the source
//! bytes.
//!
//! UTF-8 needs no mapping table. For other encodings the table stores runs of characters of equal width, so a page of
//! plain letters takes one entry however long it is.

use std::borrow::Cow;

use anthill_contracts::job::document::Encoding;

use encoding_rs as whatwg;

/// Returns the corresponding `encoding_rs` encoding. UTF-8 and Latin-1 are handled without it.
fn to_whatwg(encoding: Encoding) -> &'static whatwg::Encoding {
    match encoding {
        Encoding::Utf8 => whatwg::UTF_8,
        Encoding::Latin1 | Encoding::Windows1252 => whatwg::WINDOWS_1252,
        Encoding::Utf16Le => whatwg::UTF_16LE,
        Encoding::Utf16Be => whatwg::UTF_16BE,
        Encoding::Windows1250 => whatwg::WINDOWS_1250,
        Encoding::Windows1251 => whatwg::WINDOWS_1251,
        Encoding::Windows1253 => whatwg::WINDOWS_1253,
        Encoding::Windows1254 => whatwg::WINDOWS_1254,
        Encoding::Windows1255 => whatwg::WINDOWS_1255,
        Encoding::Windows1256 => whatwg::WINDOWS_1256,
        Encoding::Windows1257 => whatwg::WINDOWS_1257,
        Encoding::Windows1258 => whatwg::WINDOWS_1258,
        Encoding::Windows874 => whatwg::WINDOWS_874,
        Encoding::Iso8859_2 => whatwg::ISO_8859_2,
        Encoding::Iso8859_4 => whatwg::ISO_8859_4,
        Encoding::Iso8859_5 => whatwg::ISO_8859_5,
        Encoding::Iso8859_6 => whatwg::ISO_8859_6,
        Encoding::Iso8859_7 => whatwg::ISO_8859_7,
        Encoding::Iso8859_8 => whatwg::ISO_8859_8,
        Encoding::Iso8859_13 => whatwg::ISO_8859_13,
        Encoding::Iso8859_15 => whatwg::ISO_8859_15,
        Encoding::Koi8R => whatwg::KOI8_R,
        Encoding::Koi8U => whatwg::KOI8_U,
        Encoding::Ibm866 => whatwg::IBM866,
        Encoding::Macintosh => whatwg::MACINTOSH,
        Encoding::ShiftJis => whatwg::SHIFT_JIS,
        Encoding::EucJp => whatwg::EUC_JP,
        Encoding::Gb18030 => whatwg::GB18030,
        Encoding::Big5 => whatwg::BIG5,
        Encoding::EucKr => whatwg::EUC_KR,
    }
}

/// Returns the supported encoding that has this WHATWG label, if any.
pub fn from_label(label: &str) -> Option<Encoding> {
    let found = whatwg::Encoding::for_label_no_replacement(label.trim().as_bytes())?;
    from_whatwg(found)
}

/// Returns the supported encoding that corresponds to an `encoding_rs` encoding, if any.
pub fn from_whatwg(found: &'static whatwg::Encoding) -> Option<Encoding> {
    if found == whatwg::GBK {
        return Some(Encoding::Gb18030);
    }
    if found == whatwg::ISO_8859_8_I {
        return Some(Encoding::Iso8859_8);
    }
    Encoding::ALL
        .iter()
        .copied()
        .find(|encoding| *encoding != Encoding::Latin1 && to_whatwg(*encoding) == found)
}

/// Decodes `bytes`, or returns `None` if they are invalid in this encoding. A byte order mark is preserved as a
/// character.
pub fn decode(bytes: &[u8], encoding: Encoding) -> Option<String> {
    match encoding {
        Encoding::Utf8 => std::str::from_utf8(bytes).ok().map(str::to_owned),
        Encoding::Latin1 => Some(whatwg::mem::decode_latin1(bytes).into_owned()),
        _ => to_whatwg(encoding)
            .decode_without_bom_handling_and_without_replacement(bytes)
            .map(Cow::into_owned),
    }
}

/// Encodes `text`, or returns `None` if this encoding cannot represent it.
pub fn encode(text: &str, encoding: Encoding) -> Option<Vec<u8>> {
    match encoding {
        Encoding::Utf8 => Some(text.as_bytes().to_vec()),
        Encoding::Latin1 => {
            whatwg::mem::is_str_latin1(text).then(|| whatwg::mem::encode_latin1_lossy(text).into_owned())
        }
        Encoding::Utf16Le => Some(text.encode_utf16().flat_map(u16::to_le_bytes).collect()),
        Encoding::Utf16Be => Some(text.encode_utf16().flat_map(u16::to_be_bytes).collect()),
        _ => {
            let (bytes, _, unmappable) = to_whatwg(encoding).encode(text);
            (!unmappable).then(|| bytes.into_owned())
        }
    }
}

/// Whether a byte match at any offset is also a character match. True if no character's bytes can occur inside another's.
pub const fn is_self_synchronizing(encoding: Encoding) -> bool {
    !matches!(
        encoding,
        Encoding::Utf16Le
            | Encoding::Utf16Be
            | Encoding::ShiftJis
            | Encoding::EucJp
            | Encoding::Gb18030
            | Encoding::Big5
            | Encoding::EucKr
    )
}

/// Whether `bytes` decode to `text` in any of these encodings. The quotation check uses this to compare a
/// quotation with the file's bytes.
pub fn decodes_to(bytes: &[u8], text: &str, encodings: &[Encoding]) -> bool {
    encodings
        .iter()
        .any(|encoding| decode(bytes, *encoding).as_deref() == Some(text))
}

/// A run of characters that all have the same `text_width` and the same `source_width`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct WidthRun {
    text_offset: usize,
    source_offset: usize,
    /// Bytes per character in the decoded text.
    text_width: usize,
    /// Bytes per character in the source.
    source_width: usize,
}

/// Decoded text that can map its offsets back to the source bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DecodedText {
    text: String,
    /// Empty for UTF-8, whose offsets need no mapping.
    runs: Vec<WidthRun>,
}

impl DecodedText {
    /// Decodes `bytes`, or returns `None` if they are invalid in this encoding.
    pub fn new(bytes: Vec<u8>, encoding: Encoding) -> Option<Self> {
        if encoding == Encoding::Utf8 {
            return Some(Self {
                text: String::from_utf8(bytes).ok()?,
                runs: Vec::new(),
            });
        }
        let text = decode(&bytes, encoding)?;
        let mut table = OffsetTableBuilder::default();
        match encoding {
            Encoding::Utf16Le | Encoding::Utf16Be => {
                text.chars()
                    .for_each(|letter| table.add(letter.len_utf8(), 2 * letter.len_utf16()));
            }
            _ if is_self_synchronizing(encoding) => {
                text.chars().for_each(|letter| table.add(letter.len_utf8(), 1));
            }
            _ => table.add_multibyte(&bytes, encoding),
        }
        Some(Self {
            text,
            runs: table.runs,
        })
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the source offset of the character that starts at text offset `at`.
    pub fn source_start(&self, at: usize) -> usize {
        self.run_at(at).map_or(at, |stretch| {
            stretch.source_offset + (at - stretch.text_offset) / stretch.text_width * stretch.source_width
        })
    }

    /// Returns the source end offset of the character that ends at text offset `at`.
    pub fn source_end(&self, at: usize) -> usize {
        let before = at.saturating_sub(1);
        self.run_at(before).map_or(at, |stretch| {
            let units = (at - stretch.text_offset).div_ceil(stretch.text_width);
            stretch.source_offset + units * stretch.source_width
        })
    }

    fn run_at(&self, at: usize) -> Option<&WidthRun> {
        let after = self.runs.partition_point(|stretch| stretch.text_offset <= at);
        self.runs.get(after.checked_sub(1)?)
    }
}

#[derive(Default)]
struct OffsetTableBuilder {
    runs: Vec<WidthRun>,
    text: usize,
    bytes: usize,
}

impl OffsetTableBuilder {
    fn add(&mut self, text_width: usize, source_width: usize) {
        let continues = self
            .runs
            .last()
            .is_some_and(|last| last.text_width == text_width && last.source_width == source_width);
        if !continues {
            self.runs.push(WidthRun {
                text_offset: self.text,
                source_offset: self.bytes,
                text_width,
                source_width,
            });
        }
        self.text += text_width;
        self.bytes += source_width;
    }

    /// Finds the widths of multi-byte characters by feeding the decoder one byte at a time until it produces output.
    fn add_multibyte(&mut self, bytes: &[u8], encoding: Encoding) {
        let mut decoder = to_whatwg(encoding).new_decoder_without_bom_handling();
        let mut given = [0; 16];
        let mut taken = 0;
        for (position, byte) in bytes.iter().enumerate() {
            let is_last = position + 1 == bytes.len();
            let (_, _, written) = decoder.decode_to_utf8_without_replacement(&[*byte], &mut given, is_last);
            taken += 1;
            if written > 0 {
                self.add(written, taken);
                taken = 0;
            }
        }
    }
}

#[cfg(test)]
mod tests;
