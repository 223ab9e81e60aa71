//! Undoes JSON, URL, HTML and shell escapes and line wrapping, so that secrets can be found in encoded text.
//!
//! The encodings of a secret cannot be enumerated, because each encoder chooses which characters to escape. So the text
//! is decoded instead. [`UnescapedText`] maps each decoded byte back to its range in the text.

use std::ops::Range;

/// Maximum length of an HTML entity, such as `&#x1F600;`.
const ENTITY_BYTES: usize = 10;

/// A text with its escapes decoded, and a mapping back to the original.
#[derive(Debug, Default)]
pub(super) struct UnescapedText {
    pub(super) bytes: Vec<u8>,
    /// The decoded escapes, in order.
    escapes: Vec<EscapeSpan>,
}

/// One escape sequence, or a run of removed characters.
#[derive(Debug)]
struct EscapeSpan {
    /// The range in the decoded bytes. Empty for removed characters.
    decoded: Range<usize>,
    source: Range<usize>,
}

impl UnescapedText {
    /// Decodes `text`, or returns `None` if it has no escapes. `sign` is called with the text at each offset.
    /// If an escape starts there, it appends the decoded bytes and returns the escape's length.
    fn new(text: &[u8], sign: impl Fn(&[u8], &mut Vec<u8>) -> Option<usize>) -> Option<Self> {
        let mut reading = Self::default();
        let mut at = 0;
        while let Some(letter) = text.get(at) {
            let begin = reading.bytes.len();
            let Some(length) = sign(&text[at..], &mut reading.bytes) else {
                reading.bytes.push(*letter);
                at += 1;
                continue;
            };
            reading.escapes.push(EscapeSpan {
                decoded: begin..reading.bytes.len(),
                source: at..at + length,
            });
            at += length;
        }
        (!reading.escapes.is_empty()).then_some(reading)
    }

    /// Maps a non-empty range of decoded bytes to its range in the original text.
    pub(super) fn source_range(&self, read: &Range<usize>) -> Range<usize> {
        self.source_range_of_byte(read.start).start..self.source_range_of_byte(read.end - 1).end
    }

    fn source_range_of_byte(&self, letter: usize) -> Range<usize> {
        let itself = |start: usize| Range {
            start,
            end: start + 1,
        };
        let signs = self.escapes.partition_point(|sign| sign.decoded.start <= letter);
        match self.escapes[..signs].last() {
            None => itself(letter),
            Some(sign) if sign.decoded.contains(&letter) => sign.source.clone(),
            Some(sign) => itself(sign.source.end + (letter - sign.decoded.end)),
        }
    }
}

/// Decodes one level of escapes: `\n`, `\"`, `\u00f6`, `\xf6` and `\366` as in JSON and most languages, `%F6` as in
/// URLs, and `&quot;` and `&#34;` as in HTML. The result may contain further escapes.
pub(super) fn decode_escapes(text: &[u8]) -> Option<UnescapedText> {
    memchr::memchr3(b'\\', b'%', b'&', text)?;
    UnescapedText::new(text, decode_escape)
}

/// Removes all ASCII characters other than letters and digits. This undoes line wrapping, grouping, quoting and doubled
/// quotation marks, which add only such characters.
pub(super) fn strip_punctuation(text: &[u8]) -> Option<UnescapedText> {
    let is_other = |sign: &&u8| sign.is_ascii() && !sign.is_ascii_alphanumeric();
    UnescapedText::new(text, |rest, _| {
        let others = rest.iter().take_while(is_other).count();
        (others > 0).then_some(others)
    })
}

fn decode_escape(text: &[u8], letters: &mut Vec<u8>) -> Option<usize> {
    match text {
        [b'%', digits @ ..] => {
            letters.push(parse_byte(digits.get(..2)?, 16)?);
            Some(3)
        }
        [b'\\', b'x', digits @ ..] => {
            letters.push(parse_byte(digits.get(..2)?, 16)?);
            Some(4)
        }
        [b'\\', b'0'..=b'3', b'0'..=b'7', b'0'..=b'7', ..] => {
            letters.push(parse_byte(&text[1..4], 8)?);
            Some(4)
        }
        [b'\\', b'u', ..] => {
            let letter = decode_unicode(text)?;
            letters.extend(letter.encode_utf8(&mut [0; 4]).bytes());
            Some(6 * letter.len_utf16())
        }
        [b'\\', name, ..] => {
            letters.push(match name {
                b'b' => 0x08,
                b'f' => 0x0c,
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                itself => *itself,
            });
            Some(2)
        }
        [b'&', ..] => decode_entity(text, letters),
        _ => None,
    }
}

/// Decodes a `\u` escape with four digits, or a surrogate pair of two such escapes.
fn decode_unicode(text: &[u8]) -> Option<char> {
    let unit = |sign: &[u8]| match sign {
        [b'\\', b'u', digits @ ..] => u16::try_from(parse_number(digits.get(..4)?, 16)?).ok(),
        _ => None,
    };
    let first = unit(text)?;
    let second = text.get(6..).and_then(unit);
    char::decode_utf16(std::iter::once(first).chain(second))
        .next()?
        .ok()
}

fn decode_entity(text: &[u8], letters: &mut Vec<u8>) -> Option<usize> {
    let end = text.iter().take(ENTITY_BYTES).position(|sign| *sign == b';')?;
    let letter = match &text[1..end] {
        b"amp" => '&',
        b"apos" => '\'',
        b"gt" => '>',
        b"lt" => '<',
        b"quot" => '"',
        [b'#', b'x' | b'X', digits @ ..] => char::from_u32(parse_number(digits, 16)?)?,
        [b'#', digits @ ..] => char::from_u32(parse_number(digits, 10)?)?,
        _ => return None,
    };
    letters.extend(letter.encode_utf8(&mut [0; 4]).bytes());
    Some(end + 1)
}

fn parse_byte(digits: &[u8], base: u32) -> Option<u8> {
    u8::try_from(parse_number(digits, base)?).ok()
}

fn parse_number(digits: &[u8], base: u32) -> Option<u32> {
    digits.iter().try_fold(0_u32, |number, digit| {
        let digit = char::from(*digit).to_digit(base)?;
        number.checked_mul(base)?.checked_add(digit)
    })
}

#[cfg(test)]
mod tests;
