//! Detects whether a file is text, and its encoding.
//!
//! UTF-16 is recognized first, then valid UTF-8, which other encodings rarely produce by chance, then a declaration in
//! markup or in an editor's mode line. Other files go to a statistical detector, which is trusted only if it saw enough
//! text and the result has no control characters. A file whose encoding remains unknown is reported and not read,
//! because a wrong guess would put wrong quotations into a brief that claims to be checked.

use anthill_contracts::job::document::{Encoding, SkipReason};
use anthill_text::encoding::{self, from_label, from_whatwg};
use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};

use super::decode::byte_order_mark;

/// Number of leading bytes that are checked for the signature of a binary format.
pub(super) const HEAD_BYTES: usize = 8 * 1024;

/// Minimum number of symbols inside words that counts as evidence against Windows-1252.
const SYMBOLS_IN_WORDS_MIN: usize = 2;

/// Number of leading bytes that are searched for an encoding declaration.
const DECLARATION_BYTES: usize = 2 * 1024;

/// One stray control byte per this many bytes is tolerated, because old logs and manual pages contain some.
const BYTES_PER_CONTROL_MIN: usize = 512;

/// Minimum number of non-ASCII bytes for the detector's guess to be trusted, unless it is Windows-1252.
const NON_ASCII_BYTES_MIN: usize = 8;

/// Number of leading bytes that are passed to the detector.
const DETECTOR_INPUT_BYTES: usize = 1024 * 1024;

/// Detects the encoding of a whole file, or returns the reason to skip it.
pub(crate) fn sniff(bytes: &[u8]) -> Result<Encoding, SkipReason> {
    let text = bytes
        .strip_prefix(byte_order_mark(Encoding::Utf8))
        .unwrap_or(bytes);
    if text.iter().all(u8::is_ascii_whitespace) {
        return Err(SkipReason::Empty);
    }
    if bytes.starts_with(b"\xff\xfe\0\0") || bytes.starts_with(b"\0\0\xfe\xff") {
        return Err(SkipReason::UnknownEncoding);
    }
    if let Some(wide) = detect_utf16(bytes) {
        return validate_utf16(bytes, wide);
    }
    if memchr::memchr(0, bytes).is_some() {
        return Err(SkipReason::Binary);
    }
    let controls = bytes.iter().filter(|byte| is_control(**byte)).count();
    let encoding = detect_byte_encoding(bytes);
    match signature(bytes) {
        FileSignature::Binary if controls > 0 || encoding.is_none() => return Err(SkipReason::Binary),
        FileSignature::TextEncoded => return Err(SkipReason::Binary),
        FileSignature::Binary | FileSignature::None => {}
    }
    if controls * BYTES_PER_CONTROL_MIN > bytes.len() {
        return Err(SkipReason::Binary);
    }
    encoding.ok_or(SkipReason::UnknownEncoding)
}

/// Like `sniff`, but for delimiter-separated values, whose cells some programs pad with zero bytes.
pub(super) fn sniff_padded(bytes: &[u8]) -> Result<Encoding, SkipReason> {
    sniff(bytes).or_else(|reason| {
        let unpadded: Vec<u8> = bytes.iter().copied().filter(|byte| *byte != 0).collect();
        let is_text = sniff(&unpadded) == Ok(Encoding::Utf8) && str::from_utf8(bytes).is_ok();
        if is_text { Ok(Encoding::Utf8) } else { Err(reason) }
    })
}

/// Detects UTF-16 by its byte order mark, or by the zero in every other byte of Latin text.
fn detect_utf16(bytes: &[u8]) -> Option<Encoding> {
    let by_mark = [Encoding::Utf16Le, Encoding::Utf16Be]
        .into_iter()
        .find(|encoding| bytes.starts_with(byte_order_mark(*encoding)));
    if by_mark.is_some() {
        return by_mark;
    }
    let head = &bytes[..bytes.len().min(HEAD_BYTES)];
    let zeros = |parity: usize| {
        head.iter()
            .skip(parity)
            .step_by(2)
            .filter(|byte| **byte == 0)
            .count()
    };
    let high = zeros(0);
    let low = zeros(1);
    let pairs = head.len() / 2;
    let is_mostly = |zeros: usize, others: usize| pairs >= 4 && zeros * 10 >= pairs * 7 && others == 0;
    if !bytes.len().is_multiple_of(2) {
        None
    } else if is_mostly(low, high) {
        Some(Encoding::Utf16Le)
    } else if is_mostly(high, low) {
        Some(Encoding::Utf16Be)
    } else {
        None
    }
}

fn validate_utf16(bytes: &[u8], wide: Encoding) -> Result<Encoding, SkipReason> {
    let text = encoding::decode(bytes, wide).ok_or(SkipReason::UnknownEncoding)?;
    let text = text.trim_start_matches('\u{feff}');
    if text.trim().is_empty() {
        return Err(SkipReason::Empty);
    }
    let controls = text
        .chars()
        .filter(|letter| letter.is_control() && !letter.is_whitespace())
        .count();
    if controls * BYTES_PER_CONTROL_MIN > text.len() {
        return Err(SkipReason::Binary);
    }
    Ok(wide)
}

enum FileSignature {
    None,
    /// A binary format. Some signatures are just two letters (`BM`, `MZ`), so further evidence is required.
    Binary,
    /// A machine format that is encoded as text: PDF, RTF, PostScript or PEM.
    TextEncoded,
}

fn signature(bytes: &[u8]) -> FileSignature {
    let head = &bytes[..bytes.len().min(HEAD_BYTES)];
    match infer::get(head) {
        None => FileSignature::None,
        Some(kind) if kind.matcher_type() == infer::MatcherType::Text => FileSignature::None,
        Some(kind) if matches!(kind.extension(), "pdf" | "rtf" | "ps" | "pem") => FileSignature::TextEncoded,
        Some(_) => FileSignature::Binary,
    }
}

/// Excludes tab, line feed, vertical tab, form feed, carriage return, backspace and escape, which occur in text files.
fn is_control(byte: u8) -> bool {
    matches!(byte, 0x01..=0x07 | 0x0e..=0x1a | 0x1c..=0x1f | 0x7f)
}

/// Detects the encoding of text without zero bytes.
fn detect_byte_encoding(bytes: &[u8]) -> Option<Encoding> {
    if is_iso_2022_jp(bytes) {
        return None;
    }
    if std::str::from_utf8(bytes).is_ok() {
        return Some(Encoding::Utf8);
    }
    let declared = declared_encoding(bytes).filter(|declared| decodes_cleanly(bytes, *declared));
    if declared.is_some() {
        return declared.map(|declared| narrow_to_latin1(bytes, declared));
    }
    if is_damaged_utf8(bytes) {
        return None;
    }
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    detector.feed(&bytes[..bytes.len().min(DETECTOR_INPUT_BYTES)], true);
    let guess = from_whatwg(detector.guess(None, Utf8Detection::Deny))?;
    let letters = bytes.iter().filter(|byte| !byte.is_ascii()).count();
    let is_western = guess == Encoding::Windows1252;
    if is_western && has_symbols_in_words(bytes) {
        return None;
    }
    if (is_western || letters >= NON_ASCII_BYTES_MIN) && decodes_cleanly(bytes, guess) {
        return Some(narrow_to_latin1(bytes, guess));
    }
    (narrow_to_latin1(bytes, Encoding::Windows1252) == Encoding::Latin1).then_some(Encoding::Latin1)
}

/// Narrows Windows-1252 to Latin-1 if the text has no bytes in `0x80..=0x9f`, the only range in which the two differ.
fn narrow_to_latin1(bytes: &[u8], encoding: Encoding) -> Encoding {
    let has_c1 = bytes.iter().any(|byte| (0x80..=0x9f).contains(byte));
    if encoding == Encoding::Windows1252 && !has_c1 {
        Encoding::Latin1
    } else {
        encoding
    }
}

/// Whether decoding as Windows-1252 would put symbols or capitals inside lowercase words. In old Macintosh and DOS
/// encodings, those bytes are accented letters.
fn has_symbols_in_words(bytes: &[u8]) -> bool {
    let is_odd = |byte: u8| matches!(byte, 0x80 | 0x82..=0x84 | 0x87..=0x8c | 0x8e | 0x91 | 0x93..=0x95 | 0x98 | 0x99 | 0x9b | 0x9f);
    let is_in_word = |around: &&[u8]| {
        around[0].is_ascii_lowercase() && is_odd(around[1]) && around[2].is_ascii_lowercase()
    };
    bytes
        .windows(3)
        .filter(is_in_word)
        .take(SYMBOLS_IN_WORDS_MIN)
        .count()
        == SYMBOLS_IN_WORDS_MIN
}

/// Whether the bytes decode without errors or C1 control characters.
fn decodes_cleanly(bytes: &[u8], encoding: Encoding) -> bool {
    encoding::decode(bytes, encoding)
        .is_some_and(|text| !text.contains(|letter: char| matches!(letter, '\u{80}'..='\u{9f}' | '\u{fffd}')))
}

/// Whether the bytes are probably damaged UTF-8: they contain valid multi-byte characters, and no more
/// invalid sequences than such characters.
fn is_damaged_utf8(bytes: &[u8]) -> bool {
    let mut letters = 0_usize;
    let mut strays = 0_usize;
    for chunk in bytes.utf8_chunks() {
        letters += chunk.valid().chars().filter(|letter| !letter.is_ascii()).count();
        strays += usize::from(!chunk.invalid().is_empty());
    }
    letters > 0 && letters >= strays
}

/// Detects ISO-2022-JP, which switches character sets with escape sequences and otherwise looks like ASCII.
fn is_iso_2022_jp(bytes: &[u8]) -> bool {
    [b"\x1b$B", b"\x1b$@", b"\x1b(J"]
        .iter()
        .any(|escape| memchr::memmem::find(bytes, *escape).is_some())
}

/// Returns the encoding that an HTML, XML or source file declares near its start.
fn declared_encoding(bytes: &[u8]) -> Option<Encoding> {
    let head = &bytes[..bytes.len().min(DECLARATION_BYTES)];
    let head: String = head
        .iter()
        .map(|byte| char::from(*byte).to_ascii_lowercase())
        .collect();
    let is_markup = head.trim_start().starts_with('<');
    let (markers, head): (&[&str], &str) = if is_markup {
        (&["charset=", "encoding="], &head)
    } else {
        let end = head.match_indices('\n').nth(1).map_or(head.len(), |(at, _)| at);
        (&["coding:", "coding=", "fileencoding=", "charset="], &head[..end])
    };
    let label = markers
        .iter()
        .filter_map(|marker| head.find(marker).map(|at| &head[at + marker.len()..]))
        .map(|rest| rest.trim_start_matches([' ', '"', '\'']))
        .map(|rest| {
            rest.split(|sign: char| !sign.is_ascii_alphanumeric() && !"-_:.".contains(sign))
                .next()
        })
        .next()??;
    from_label(label)
}

#[cfg(test)]
mod tests;
