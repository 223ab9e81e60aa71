//! Turns the named values of data and settings files into passages.
//!
//! A value of several words is prose, and becomes a passage with its name as the heading. Short values are meaningless
//! without their names, so a record's short values share a passage, each prefixed with its name.

use std::sync::Arc;

use anthill_text::word;

use super::PassageWriter;
use super::lines::{LineReader, LineStyle};
use crate::render::TextRange;

/// Minimum number of words for a value to become its own passage.
const PROSE_WORDS: usize = 4;

/// Base64 of at least this length is binary data, such as an image or file. Signed URLs and tokens are shorter.
const BLOB_CHARS: usize = 4000;

/// Like `BLOB_CHARS`, but for a Base64 fragment that is alone in its chunk.
const BLOB_FRAGMENT_CHARS: usize = 256;

/// A name that is used as a heading is truncated to this length.
const NAME_CHARS_MAX: usize = 80;

/// Characters with their source ranges.
pub(super) type SpannedChars = Vec<(char, TextRange)>;

/// Pairs each character of `text`, which starts at offset `start`, with its source range.
pub(super) fn spanned_chars(text: &str, start: usize) -> SpannedChars {
    text.char_indices()
        .map(|(at, letter)| (letter, (start + at, start + at + letter.len_utf8())))
        .collect()
}

fn collect_text(letters: &[(char, TextRange)]) -> String {
    letters.iter().map(|(letter, _)| *letter).collect()
}

/// Writes named values as passages.
#[derive(Default)]
pub(super) struct FieldWriter {
    name: Option<SpannedChars>,
}

impl FieldWriter {
    pub(super) fn set_name(&mut self, name: SpannedChars) {
        self.name = Some(name);
    }

    /// Writes the pending name by itself. Used if the name has no value, or if its nested values have their own names.
    pub(super) fn flush_name(&mut self, page: &mut PassageWriter) {
        let Some(name) = self.name.take() else {
            return;
        };
        let text = collect_text(&name);
        if is_prose(&text) {
            self.write_prose(&name, page);
        } else if !is_blob(&text) {
            self.name = Some(name);
            self.write_short(&[], page);
        }
    }

    /// Discards the pending name, once it has been used as a heading.
    pub(super) fn clear_name(&mut self) {
        self.name = None;
    }

    /// Returns the pending name as a heading.
    pub(super) fn heading(&self) -> Option<Arc<str>> {
        let name = self.name.as_ref()?;
        let text: String = name
            .iter()
            .take(NAME_CHARS_MAX)
            .map(|(letter, _)| *letter)
            .collect();
        let text = text.trim();
        text.contains(char::is_alphanumeric).then(|| Arc::from(text))
    }

    /// Writes a value as prose, as a short field, or as a placeholder if it is encoded data.
    pub(super) fn write_value(&mut self, value: &[(char, TextRange)], page: &mut PassageWriter) {
        page.work += value.len() as u64;
        let text = collect_text(value);
        if is_blob(&text) {
            self.write_short(&blob_placeholder(&text, value[0].1.0), page);
        } else if is_prose(&text) {
            self.write_prose(value, page);
        } else {
            self.write_short(value, page);
        }
    }

    /// Writes a value as its own passage.
    pub(super) fn write_prose(&mut self, value: &[(char, TextRange)], page: &mut PassageWriter) {
        page.end_block();
        let heading = self.heading();
        self.name = None;
        let above = page.heading.clone();
        if heading.is_some() {
            page.heading = heading;
        }
        let mut lines = LineReader::new(LineStyle::Prose);
        for (letter, place) in value {
            lines.push(*letter, *place, page);
        }
        lines.finish(page);
        page.end_block();
        page.heading = above;
    }

    fn write_short(&mut self, value: &[(char, TextRange)], page: &mut PassageWriter) {
        let name = self.name.take();
        let first = name.as_deref().unwrap_or(value).first().copied();
        let Some((_, (start, _))) = first else {
            return;
        };
        if page.current.has_text() && name.is_some() {
            page.current.push_break((start, start));
        }
        for (letter, place) in name.iter().flatten() {
            page.current.push(*letter, *place);
        }
        if let Some((_, (_, end))) = name.as_ref().and_then(|name| name.last()) {
            page.current.push(':', (*end, *end));
            page.current.push(' ', (*end, *end));
        }
        for (letter, place) in value {
            page.current
                .push(if *letter == '\n' { ' ' } else { *letter }, *place);
        }
    }
}

/// Whether a text has several words.
pub(super) fn is_prose(text: &str) -> bool {
    word::count(text) >= PROSE_WORDS
}

/// Whether a text is a long run of encoded data.
pub(super) fn is_blob(text: &str) -> bool {
    let data = text
        .split_once(";base64,")
        .filter(|(kind, _)| kind.starts_with("data:"))
        .map_or(text, |(_, data)| data);
    data.len() >= BLOB_CHARS
        && data
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+/=-_\\".contains(&byte))
}

/// Returns the placeholder for encoded data at `start`.
pub(super) fn blob_placeholder(data: &str, start: usize) -> SpannedChars {
    format!("[{} characters omitted]", data.len())
        .chars()
        .map(|letter| (letter, (start, start)))
        .collect()
}

/// Whether a passage holds only encoded data. That is either a placeholder for the data, possibly after a name,
/// or one piece of a Base64 value that was split across several small chunks.
pub(crate) fn is_only_data(passage: &str, is_json: bool) -> bool {
    let start = passage
        .strip_suffix(" characters omitted]")
        .and_then(|rest| rest.rsplit_once('['));
    let is_piece = is_json
        && passage.len() >= BLOB_FRAGMENT_CHARS
        && passage
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte));
    is_piece || start.is_some_and(|(name, _)| !name.trim_end().contains(char::is_whitespace))
}

/// Decodes a JSON, YAML or TOML escape sequence. Returns the character and the sequence's length in bytes.
pub(super) fn unescape(escape: &str) -> Option<(char, usize)> {
    let kind = escape.chars().nth(1)?;
    let plain = match kind {
        'n' | 'N' => '\n',
        't' | 'r' | 'b' | 'f' => ' ',
        '"' | '\\' | '/' | '\'' => kind,
        'u' => return unescape_unicode(escape, 4),
        'U' => return unescape_unicode(escape, 8),
        'x' => return unescape_unicode(escape, 2),
        _ => return None,
    };
    Some((plain, 1 + kind.len_utf8()))
}

fn unescape_unicode(escape: &str, digits: usize) -> Option<(char, usize)> {
    let unit = |text: &str| u32::from_str_radix(text.get(2..2 + digits)?, 16).ok();
    let first = unit(escape)?;
    if let Some(letter) = char::from_u32(first) {
        return Some((letter, 2 + digits));
    }
    // A UTF-16 surrogate pair.
    let second = escape
        .get(6..)
        .filter(|rest| rest.starts_with("\\u"))
        .and_then(unit)?;
    let letter = char::decode_utf16([first, second].map(|unit| u16::try_from(unit).unwrap_or(0))).next()?;
    letter.ok().map(|letter| (letter, 12))
}

#[cfg(test)]
mod tests;
