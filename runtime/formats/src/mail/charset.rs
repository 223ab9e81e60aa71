//! Decodes the text of a message, whose declared charset may be missing or wrong.

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::Encoding;
use mail_parser::decoders::charsets::charset_decoder;

/// Size of the sample for charset detection.
const SAMPLE_BYTES: usize = 64 * 1024;

pub(super) fn decode(bytes: &[u8], label: Option<&str>) -> String {
    let label = label.unwrap_or("").trim().to_ascii_lowercase();
    let utf8 = std::str::from_utf8(bytes).ok();
    let declared = Encoding::for_label_no_replacement(label.as_bytes());
    match (label.as_str(), declared, utf8) {
        ("iso-2022-kr", ..) => decode_shifted(
            &bytes_without(bytes, b"\x1B$)C"),
            [b"\x0E", b"\x0F"],
            encoding_rs::EUC_KR,
        ),
        ("hz-gb-2312", ..) => decode_shifted(bytes, [b"~{", b"~}"], encoding_rs::GBK),
        // Text in another charset is almost never valid UTF-8 by accident.
        (_, declared, Some(text)) if !text.is_ascii() && declared.is_none_or(Encoding::is_single_byte) => {
            text.to_owned()
        }
        ("" | "us-ascii" | "ascii", ..) => decode_detected(bytes),
        (_, Some(encoding), _) => {
            let (text, _, has_errors) = encoding.decode(bytes);
            let is_wrong = has_errors
                && text
                    .chars()
                    .all(|letter| letter.is_ascii() || letter == '\u{FFFD}');
            if is_wrong {
                decode_detected(bytes)
            } else {
                text.into_owned()
            }
        }
        (_, None, _) => match (charset_decoder(label.as_bytes()), label.strip_prefix("cp")) {
            (Some(decoder), _) => decoder(bytes),
            (None, Some(number)) => decode(bytes, Some(&format!("windows-{number}"))),
            (None, None) => decode_detected(bytes),
        },
    }
}

/// Returns the charset that an HTML page declares.
pub(super) fn declared_in_html(bytes: &[u8]) -> Option<&str> {
    let at = memchr::memmem::find(&bytes[..bytes.len().min(4096)], b"charset=")? + "charset=".len();
    let mut words = bytes[at..].split(|byte| b"\"' ;/>".contains(byte));
    std::str::from_utf8(words.find(|word| !word.is_empty())?).ok()
}

fn decode_detected(bytes: &[u8]) -> String {
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Allow);
    if bytes.is_ascii() && !bytes.contains(&0x1B) {
        return String::from_utf8_lossy(bytes).into_owned();
    }
    let first = bytes
        .iter()
        .position(|&byte| byte == 0x1B || !byte.is_ascii())
        .unwrap_or(0);
    let sample = &bytes[..bytes.len().min(first + SAMPLE_BYTES)];
    detector.feed(sample, sample.len() == bytes.len());
    detector
        .guess(None, Utf8Detection::Allow)
        .decode(bytes)
        .0
        .into_owned()
}

fn bytes_without(bytes: &[u8], marker: &[u8]) -> Vec<u8> {
    match memchr::memmem::find(bytes, marker) {
        Some(at) => [&bytes[..at], &bytes[at + marker.len()..]].concat(),
        None => bytes.to_vec(),
    }
}

/// Decodes a 7-bit form of a double-byte encoding, in which markers replace the high bit. Browser encoding libraries
/// omit these.
fn decode_shifted(mut rest: &[u8], [enter, leave]: [&[u8]; 2], encoding: &'static Encoding) -> String {
    let mut bytes = Vec::new();
    let mut is_shifted = false;
    while let [first, tail @ ..] = rest {
        if let Some(after) = rest.strip_prefix(if is_shifted { leave } else { enter }) {
            is_shifted = !is_shifted;
            rest = after;
        } else if let (true, 0x21..=0x7E, [second, after @ ..]) = (is_shifted, first, tail) {
            bytes.extend([first | 0x80, second | 0x80]);
            rest = after;
        } else {
            bytes.push(*first);
            rest = tail;
        }
    }
    encoding.decode(&bytes).0.into_owned()
}
