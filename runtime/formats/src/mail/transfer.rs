//! Removes the wrappers around a message's bytes: mailbox framing, transfer encodings and S/MIME signatures.
//!
//! The decoders accept malformed input, as mail clients do. The parser's built-in decoders would return such a part
//! still encoded.

use anthill_contracts::job::document::SkipReason;
use memchr::memmem;

use crate::kind;
use crate::limits::Result;

/// The encoded object identifier of PKCS #7 content types, without its last number.
const CONTENT_TYPE: &[u8] = b"\x06\x09\x2A\x86\x48\x86\xF7\x0D\x01\x07";
const DATA: u8 = 1;
const SIGNED_DATA: u8 = 2;

/// Splits a mailbox at each `From ` line that is followed by a header, because not all writers quote such lines in
/// bodies.
pub(super) fn split_mailbox(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let is_separator = |&at: &usize| {
        lines(&bytes[at + 1..])
            .nth(1)
            .and_then(kind::header_name)
            .is_some()
    };
    let mut start = 0;
    let ends = memmem::find_iter(bytes, b"\nFrom ")
        .filter(is_separator)
        .map(|at| at + 1);
    ends.chain([bytes.len()]).map(move |end| {
        let mut message = Vec::with_capacity(end - start);
        for line in lines(&bytes[start..end]).skip(1) {
            let quotes = line.iter().take_while(|&&byte| byte == b'>').count();
            message
                .extend_from_slice(&line[usize::from(quotes > 0 && line[quotes..].starts_with(b"From "))..]);
        }
        start = end;
        message
    })
}

pub(super) fn decode(raw: &[u8], encoding: &str) -> Vec<u8> {
    let encoding = encoding.to_ascii_lowercase();
    if encoding.contains("base64") {
        decode_base64(raw)
    } else if encoding.contains("quoted-printable") {
        decode_quoted_printable(raw)
    } else if encoding.contains("uue") {
        decode_uuencoded(raw)
    } else {
        raw.to_vec()
    }
}

/// Returns the message inside an S/MIME signature, which is not verified. Any other S/MIME content is encrypted.
pub(super) fn signed_content(bytes: &[u8]) -> Result<Vec<u8>> {
    let after = |number: u8| {
        let identifier = [CONTENT_TYPE, &[number]].concat();
        let at = memmem::find(&bytes[..bytes.len().min(256)], &identifier);
        at.map(|at| &bytes[at + identifier.len()..])
    };
    let mut rest = after(SIGNED_DATA).and(after(DATA)).ok_or(SkipReason::Encrypted)?;
    let mut content = Vec::new();
    // One octet string, or several inside a constructed one.
    while let [tag @ (0xA0 | 0x24 | 0x04), first, tail @ ..] = rest
        && (*tag == 0x04 || content.is_empty())
    {
        let count = usize::from(first.saturating_sub(0x80));
        let (digits, tail) = tail.split_at_checked(count).ok_or(SkipReason::Damaged)?;
        let long = digits
            .iter()
            .fold(0, |length: usize, &digit| (length << 8) | usize::from(digit));
        let length = if *first < 0x80 { usize::from(*first) } else { long };
        let (value, tail) = tail
            .split_at_checked(if *tag == 0x04 { length } else { 0 })
            .ok_or(SkipReason::Damaged)?;
        content.extend_from_slice(value);
        rest = tail;
    }
    Ok(content)
}

fn lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes.split_inclusive(|&byte| byte == b'\n')
}

/// Collects groups of six bits into bytes.
#[derive(Default)]
struct Sextets {
    bytes: Vec<u8>,
    buffer: u16,
    bits: u8,
}

impl Sextets {
    fn push(&mut self, sextet: u8) {
        self.buffer = (self.buffer << 6) | u16::from(sextet);
        self.bits += 6;
        if self.bits >= 8 {
            self.bits -= 8;
            self.bytes.push((self.buffer >> self.bits).to_le_bytes()[0]);
        }
    }
}

fn decode_base64(raw: &[u8]) -> Vec<u8> {
    let mut sextets = Sextets::default();
    // Mailing lists append a plain footer, which starts with a line of dashes or underscores.
    for line in lines(raw).take_while(|line| !line.starts_with(b"--") && !line.starts_with(b"__")) {
        for &byte in line {
            match byte {
                b'A'..=b'Z' => sextets.push(byte - b'A'),
                b'a'..=b'z' => sextets.push(byte - b'a' + 26),
                b'0'..=b'9' => sextets.push(byte - b'0' + 52),
                b'+' => sextets.push(62),
                b'/' => sextets.push(63),
                b'=' => sextets.bits = 0,
                _ => {}
            }
        }
    }
    sextets.bytes
}

fn decode_uuencoded(raw: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let data = lines(raw)
        .map(<[u8]>::trim_ascii_end)
        .skip_while(|line| !line.starts_with(b"begin "))
        .skip(1);
    for line in data.take_while(|line| line != b"end") {
        let mut values = line.iter().map(|byte| byte.wrapping_sub(b' ') & 63);
        let length = usize::from(values.next().unwrap_or(0));
        let mut sextets = Sextets::default();
        values.chain([0; 2]).for_each(|value| sextets.push(value));
        sextets.bytes.resize(length, 0);
        bytes.append(&mut sextets.bytes);
    }
    bytes
}

fn hex_byte(high: u8, low: u8) -> Option<u8> {
    let digit = |byte| char::from(byte).to_digit(16);
    u8::try_from(digit(high)? * 16 + digit(low)?).ok()
}

fn decode_quoted_printable(raw: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(raw.len());
    for line in lines(raw) {
        let mut rest = line.trim_ascii_end().strip_suffix(b"=").unwrap_or(line);
        while let [first, tail @ ..] = rest {
            let escaped = match (first, tail) {
                (b'=', [high, low, ..]) => hex_byte(*high, *low),
                _ => None,
            };
            bytes.push(escaped.unwrap_or(*first));
            rest = &tail[if escaped.is_some() { 2 } else { 0 }..];
        }
    }
    bytes
}
