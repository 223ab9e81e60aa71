//! What a text says where its letters are written as others: in JSON, in addresses, in pages, in the words of a shell, and
//! in lines that were wrapped.
//!
//! A list of everything that encoders make of a value has no end: each chooses by itself which letters it changes. So the
//! text is read, and not the value written. [`Reading`] knows where in the text each of its letters stands.

use std::ops::Range;

/// Longest name of a letter in a page, such as `&#x1F600;`.
const ENTITY_BYTES: usize = 10;

/// A text as it is read.
#[derive(Debug, Default)]
pub(super) struct Reading {
    /// What it says.
    pub(super) letters: Vec<u8>,
    /// What stands otherwise in the text, in order.
    signs: Vec<Sign>,
}

/// Some letters that are written as others.
#[derive(Debug)]
struct Sign {
    /// Where they stand in what is read; empty where nothing is read.
    read: Range<usize>,
    /// Where they stand in the text.
    written: Range<usize>,
}

impl Reading {
    /// Reads a text; nothing where all letters stand for themselves. `sign` takes in what the beginning of a text stands
    /// for, and answers with its length there.
    fn new(text: &[u8], sign: impl Fn(&[u8], &mut Vec<u8>) -> Option<usize>) -> Option<Self> {
        let mut reading = Self::default();
        let mut at = 0;
        while let Some(letter) = text.get(at) {
            let begin = reading.letters.len();
            let Some(length) = sign(&text[at..], &mut reading.letters) else {
                reading.letters.push(*letter);
                at += 1;
                continue;
            };
            reading.signs.push(Sign {
                read: begin..reading.letters.len(),
                written: at..at + length,
            });
            at += length;
        }
        (!reading.signs.is_empty()).then_some(reading)
    }

    /// Where in the text some letters stand that were read, of which there is at least one.
    pub(super) fn place(&self, read: &Range<usize>) -> Range<usize> {
        self.place_of(read.start).start..self.place_of(read.end - 1).end
    }

    fn place_of(&self, letter: usize) -> Range<usize> {
        let itself = |start: usize| Range {
            start,
            end: start + 1,
        };
        let signs = self.signs.partition_point(|sign| sign.read.start <= letter);
        match self.signs[..signs].last() {
            None => itself(letter),
            Some(sign) if sign.read.contains(&letter) => sign.written.clone(),
            Some(sign) => itself(sign.written.end + (letter - sign.read.end)),
        }
    }
}

/// Reads signs for letters: `\n`, `\"`, `\u00f6`, `\xf6` and `\366` as in JSON and most languages, `%F6` as in addresses,
/// `&quot;` and `&#34;` as in pages. What they stand for may hold signs again.
pub(super) fn signs(text: &[u8]) -> Option<Reading> {
    memchr::memchr3(b'\\', b'%', b'&', text)?;
    Reading::new(text, sign)
}

/// Reads letters and digits alone. Whatever wraps a text, puts it into groups or quotation marks or doubles these marks, adds
/// nothing but other signs.
pub(super) fn bare(text: &[u8]) -> Option<Reading> {
    let is_other = |sign: &&u8| sign.is_ascii() && !sign.is_ascii_alphanumeric();
    Reading::new(text, |rest, _| {
        let others = rest.iter().take_while(is_other).count();
        (others > 0).then_some(others)
    })
}

fn sign(text: &[u8], letters: &mut Vec<u8>) -> Option<usize> {
    match text {
        [b'%', digits @ ..] => {
            letters.push(byte(digits.get(..2)?, 16)?);
            Some(3)
        }
        [b'\\', b'x', digits @ ..] => {
            letters.push(byte(digits.get(..2)?, 16)?);
            Some(4)
        }
        [b'\\', b'0'..=b'3', b'0'..=b'7', b'0'..=b'7', ..] => {
            letters.push(byte(&text[1..4], 8)?);
            Some(4)
        }
        [b'\\', b'u', ..] => {
            let letter = unicode(text)?;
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
        [b'&', ..] => entity(text, letters),
        _ => None,
    }
}

/// The letter that `\u` with four digits stands for. Letters beyond the first 65536 are written as two such signs.
fn unicode(text: &[u8]) -> Option<char> {
    let unit = |sign: &[u8]| match sign {
        [b'\\', b'u', digits @ ..] => u16::try_from(number(digits.get(..4)?, 16)?).ok(),
        _ => None,
    };
    let first = unit(text)?;
    let second = text.get(6..).and_then(unit);
    char::decode_utf16(std::iter::once(first).chain(second))
        .next()?
        .ok()
}

fn entity(text: &[u8], letters: &mut Vec<u8>) -> Option<usize> {
    let end = text.iter().take(ENTITY_BYTES).position(|sign| *sign == b';')?;
    let letter = match &text[1..end] {
        b"amp" => '&',
        b"apos" => '\'',
        b"gt" => '>',
        b"lt" => '<',
        b"quot" => '"',
        [b'#', b'x' | b'X', digits @ ..] => char::from_u32(number(digits, 16)?)?,
        [b'#', digits @ ..] => char::from_u32(number(digits, 10)?)?,
        _ => return None,
    };
    letters.extend(letter.encode_utf8(&mut [0; 4]).bytes());
    Some(end + 1)
}

fn byte(digits: &[u8], base: u32) -> Option<u8> {
    u8::try_from(number(digits, base)?).ok()
}

fn number(digits: &[u8], base: u32) -> Option<u32> {
    digits.iter().try_fold(0_u32, |number, digit| {
        let digit = char::from(*digit).to_digit(base)?;
        number.checked_mul(base)?.checked_add(digit)
    })
}

#[cfg(test)]
mod tests;
