//! Decoding of user-written text files, which editors may save with a byte order mark or as UTF-16.
//!
//! This applies only to files written for anthill (jobs, configurations, scripts). Documents are read by the tools,
//! which also support legacy encodings. The encoding is never guessed here, because a wrong guess could silently change
//! a limit.

/// The reason why bytes could not be decoded as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// The bytes are not valid UTF-8, and have no byte order mark of another encoding.
    #[error("it is not valid UTF-8")]
    Utf8,
    /// The bytes have a UTF-16 byte order mark, but are not valid UTF-16.
    #[error("it has a UTF-16 byte order mark but is not valid UTF-16")]
    Utf16,
}

/// Decodes the contents of a file, and strips its byte order mark.
pub fn decode(bytes: Vec<u8>) -> Result<String, NotText> {
    match bytes.as_slice() {
        [0xef, 0xbb, 0xbf, rest @ ..] => String::from_utf8(rest.to_vec()).map_err(|_| NotText::Utf8),
        // The UTF-32LE mark starts with the same two bytes. Such a file is rejected, because its first
        // character decodes as NUL.
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8(bytes).map_err(|_| NotText::Utf8),
    }
}

/// Strips a leading byte order mark, which text passed as `$(cat FILE)` may still have.
pub fn strip_bom(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}

fn decode_utf16(bytes: &[u8], unit: impl Fn([u8; 2]) -> u16) -> Result<String, NotText> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    if !rest.is_empty() {
        return Err(NotText::Utf16);
    }
    let units = pairs.iter().map(|pair| unit(*pair));
    char::decode_utf16(units)
        .map(|letter| letter.ok().filter(|letter| *letter != '\0'))
        .collect::<Option<String>>()
        .ok_or(NotText::Utf16)
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::strip_bom as without_mark;

#[cfg(test)]
mod tests;
