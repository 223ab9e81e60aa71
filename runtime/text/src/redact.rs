//! Redaction of secrets from text.
//!
//! A secret is recognized in the forms in which programs and servers commonly echo one: verbatim, in base64 and in
//! hexadecimal, each also with escapes as in JSON and URLs. Output that is processed line by line may contain just one
//! line of a multi-line secret or of a wrapped encoding, so each such line is redacted too.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use aho_corasick::{AhoCorasick, AhoCorasickKind};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use serde_json::Value;

use crate::long_integer;

mod unescape;

/// Shorter values are not treated as secrets, because they would match everywhere.
const BYTES_MIN: usize = 4;

/// Minimum length of a line of a secret. Shorter lines reveal little, and would match unrelated text.
const LINE_BYTES_MIN: usize = 8;

/// Secrets of at least this length are also matched with punctuation and white space ignored. Shorter ones
/// would then match unrelated text.
const STRIPPED_BYTES_MIN: usize = 12;

/// Maximum depth of nested escapes that are decoded, such as JSON within a JSON string within a URL.
const ESCAPE_DEPTH_MAX: usize = 3;

/// Maximum length of the escape for one byte of a secret: `\u0073`.
const ESCAPE_BYTES_MAX: usize = 6;

/// Line widths of base64, as wrapped by the `base64` command and in PEM key files.
const BASE64_COLUMNS: [usize; 2] = [76, 64];

/// Bytes per line of hexadecimal output, as wrapped by `xxd`.
const BYTES_IN_HEX_LINE: usize = 30;

/// JSON literals, as used for flags. They are not secrets, and replacing them would make JSON invalid.
const JSON_LITERALS: [&str; 3] = ["true", "false", "null"];

/// Substrings that mark a setting's name as that of a secret.
const SECRET_NAMES: [&str; 7] = ["KEY", "TOKEN", "SECRET", "PASS", "CREDENTIAL", "AUTH", "COOKIE"];

/// Whether a setting is a secret, judging by a name such as `API_KEY` or by a URL with credentials, such as a
/// database's.
pub fn is_secret(name: &str, value: &str) -> bool {
    let name = name.to_uppercase();
    let has_login = value
        .split_once("://")
        .is_some_and(|(_, rest)| rest.contains('@'));
    has_login || SECRET_NAMES.iter().any(|part| name.contains(part))
}

/// Replaces known secrets with their names.
#[derive(Debug, Clone, Default)]
pub struct Redactor {
    /// A matcher for all forms of the secrets. `None` if there are no secrets.
    forms: Option<AhoCorasick>,
    /// The replacement for each form, such as `[API_KEY]`.
    names: Vec<String>,
    match_bytes_max: usize,
}

/// An occurrence of a secret in a text.
#[derive(Debug)]
struct SecretMatch {
    range: Range<usize>,
    /// The index of the form that matched.
    form: usize,
}

/// Maps a range in decoded text to its range in the original text.
type RangeMapper<'a> = dyn Fn(&Range<usize>) -> Range<usize> + 'a;

impl Redactor {
    /// Creates a redactor from pairs of name and value.
    pub fn new<'a>(secrets: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let mut forms: BTreeMap<Vec<u8>, &str> = BTreeMap::new();
        let mut longest = 0;
        for (name, value) in secrets {
            for value in with_nested_secrets(value) {
                if value.len() >= BYTES_MIN && !JSON_LITERALS.contains(&value.as_str()) {
                    let found = encoded_forms(&value).into_iter().chain(line_forms(&value));
                    forms.extend(found.flat_map(with_decoded_variants).map(|form| (form, name)));
                    longest = longest.max(value.len());
                }
            }
        }
        if forms.is_empty() {
            return Self::default();
        }
        let names = forms.values().map(|name| format!("[{name}]")).collect();
        // Use the NFA: a redactor is built for every program that starts, and building the faster DFA takes
        // longer than most programs run.
        let kind = Some(AhoCorasickKind::ContiguousNFA);
        let forms = AhoCorasick::builder().kind(kind).build(forms.keys());
        Self {
            forms: Some(forms.expect("secrets are few and short")),
            names,
            match_bytes_max: longest * ESCAPE_BYTES_MAX,
        }
    }

    /// Returns the maximum length of an encoded secret, in bytes. A text whose start was cut off may begin with
    /// part of a secret, and that part is shorter than this length.
    pub const fn match_bytes_max(&self) -> usize {
        self.match_bytes_max
    }

    /// Redacts `text`. JSON or JSON Lines that contained a secret is serialized again, so that it remains valid.
    pub fn redact<'a>(&self, text: &'a str) -> Cow<'a, str> {
        self.try_redact(text).map_or(Cow::Borrowed(text), Cow::Owned)
    }

    /// Like [`Self::redact`], but for bytes that need not be UTF-8.
    pub fn redact_bytes<'a>(&self, bytes: &'a [u8]) -> Cow<'a, [u8]> {
        if let Ok(text) = str::from_utf8(bytes) {
            return match self.try_redact(text) {
                Some(cleaned) => cleaned.into_bytes().into(),
                None => bytes.into(),
            };
        }
        match self.find_all(bytes) {
            found if found.is_empty() => bytes.into(),
            found => self.replace_matches(&found, bytes, "").into(),
        }
    }

    /// Returns the occurrences of secrets in `text`, in order and without overlaps.
    fn find_all(&self, text: &[u8]) -> Vec<SecretMatch> {
        let mut found = Vec::new();
        if let Some(forms) = &self.forms {
            search(forms, text, &Range::<usize>::clone, ESCAPE_DEPTH_MAX, &mut found);
        }
        found.sort_by_key(|found| found.range.end);
        let mut apart = Vec::new();
        for found in found {
            push_merged(&mut apart, found);
        }
        apart
    }

    /// Replaces each occurrence in `text` with the secret's name, enclosed in `mark`.
    fn replace_matches<'a>(
        &self,
        found: impl IntoIterator<Item = &'a SecretMatch>,
        text: &[u8],
        mark: &str,
    ) -> Vec<u8> {
        let mut clean = Vec::with_capacity(text.len());
        let mut end = 0;
        for SecretMatch { range, form } in found {
            clean.extend_from_slice(&text[end..range.start]);
            clean.extend([mark, &self.names[*form], mark].concat().bytes());
            end = range.end;
        }
        clean.extend_from_slice(&text[end..]);
        clean
    }

    /// Redacts `text`, or returns `None` if it contains no secret.
    fn try_redact(&self, text: &str) -> Option<String> {
        let found = self.find_all(text.as_bytes());
        if found.is_empty() {
            return None;
        }
        let by_parts = self.redact_json(text, &found);
        let clean = match by_parts.or_else(|| self.redact_lines(text, &found)) {
            // Search again, because serializing may have made further secrets recognizable.
            Some(text) => self.replace_matches(&self.find_all(text.as_bytes()), text.as_bytes(), ""),
            None => self.replace_matches(&found, text.as_bytes(), ""),
        };
        Some(String::from_utf8_lossy(&clean).into_owned())
    }

    /// Redacts each line separately, since any of them may be JSON. Returns `None` if there is only one line, or a
    /// secret spans lines.
    fn redact_lines(&self, text: &str, found: &[SecretMatch]) -> Option<String> {
        let mut secrets = found.iter().map(|found| &text.as_bytes()[found.range.clone()]);
        if !text.contains('\n') || secrets.any(|secret| secret.contains(&b'\n')) {
            return None;
        }
        let lines: Vec<Cow<'_, str>> = text.split('\n').map(|line| self.redact(line)).collect();
        Some(lines.join("\n"))
    }

    /// Redacts the strings and numbers of a JSON text individually, so that it remains valid.
    fn redact_json(&self, text: &str, found: &[SecretMatch]) -> Option<String> {
        let mut value = long_integer::parse(text.as_bytes()).ok()?;
        if value.is_number() || long_integer::would_be_rounded(text.trim()) {
            // Treat a bare number as plain text.
            return None;
        }
        // A secret that is itself JSON spans several strings, so first replace all of it with one JSON
        // string.
        let text = text.as_bytes();
        let is_more = |found: &&SecretMatch| has_unescaped_quote(&text[found.range.clone()]);
        let is_changed = found.iter().any(|found| is_more(&found));
        if is_changed {
            let changed = self.replace_matches(found.iter().filter(is_more), text, "\"");
            value = long_integer::parse(&changed).ok()?;
        }
        (self.redact_value(&mut value) || is_changed).then(|| value.to_string())
    }

    /// Redacts all keys, strings and numbers in `value`, and returns whether any contained a secret.
    fn redact_value(&self, value: &mut Value) -> bool {
        let mut found = false;
        match value {
            Value::Null | Value::Bool(_) => {}
            Value::Number(number) => {
                if let Some(cleaned) = self.try_redact(&number.to_string()) {
                    *value = Value::String(cleaned);
                    found = true;
                }
            }
            // The string may itself be JSON, if a program passes on another one's output.
            Value::String(text) => {
                if let Some(cleaned) = self.try_redact(text) {
                    *text = cleaned;
                    found = true;
                }
            }
            Value::Array(items) => {
                for item in items {
                    found |= self.redact_value(item);
                }
            }
            Value::Object(members) => {
                for (name, mut member) in std::mem::take(members) {
                    found |= self.redact_value(&mut member);
                    let cleaned = self.try_redact(&name);
                    found |= cleaned.is_some();
                    members.insert(cleaned.unwrap_or(name), member);
                }
            }
        }
        found
    }
}

/// Whether a JSON fragment has an unescaped quotation mark, and so extends beyond one string.
fn has_unescaped_quote(part: &[u8]) -> bool {
    let is_escaped = |at: usize| at > 0 && part[at - 1] == b'\\';
    (0..part.len()).any(|at| part[at] == b'"' && !is_escaped(at))
}

/// Searches `text` for secrets: verbatim, with punctuation removed, and after decoding up to `layers` levels of
/// escapes.
fn search(
    forms: &AhoCorasick,
    text: &[u8],
    whence: &RangeMapper<'_>,
    layers: usize,
    found: &mut Vec<SecretMatch>,
) {
    found.extend(find_forms(forms, text, whence, BYTES_MIN));
    if let Some(bare) = unescape::strip_punctuation(text) {
        let in_text = |place: &Range<usize>| whence(&bare.source_range(place));
        found.extend(find_forms(forms, &bare.bytes, &in_text, STRIPPED_BYTES_MIN));
    }
    if layers > 0
        && let Some(read) = unescape::decode_escapes(text)
    {
        let in_text = |place: &Range<usize>| whence(&read.source_range(place));
        search(forms, &read.bytes, &in_text, layers - 1, found);
    }
}

/// Returns the matches of at least `bytes_min` bytes, with their ranges mapped to the original text.
fn find_forms(
    forms: &AhoCorasick,
    text: &[u8],
    whence: &RangeMapper<'_>,
    bytes_min: usize,
) -> Vec<SecretMatch> {
    let mut apart = Vec::new();
    for form in forms.find_overlapping_iter(text) {
        if form.range().len() >= bytes_min {
            let range = form.range();
            let form = form.pattern().as_usize();
            push_merged(&mut apart, SecretMatch { range, form });
        }
    }
    for found in &mut apart {
        found.range = whence(&found.range);
    }
    apart
}

/// Appends `new` to a list of matches, none of which may end after `new`. Overlapping matches are merged under
/// the name of the longest, so that no part of either secret stays visible.
fn push_merged(apart: &mut Vec<SecretMatch>, mut new: SecretMatch) {
    while let Some(last) = apart.pop_if(|last| last.range.end > new.range.start) {
        if last.range.len() > new.range.len() {
            new.form = last.form;
        }
        new.range = last.range.start.min(new.range.start)..last.range.end.max(new.range.end);
    }
    apart.push(new);
}

/// Returns `value` and the secrets nested in it. Services issue keys in JSON files, from which programs extract them.
fn with_nested_secrets(value: &str) -> Vec<String> {
    let mut values = vec![value.to_owned()];
    if let Ok(parsed) = serde_json::from_str::<Value>(value) {
        gather_secrets(&parsed, &mut values);
    }
    values
}

fn gather_secrets(value: &Value, found: &mut Vec<String>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| gather_secrets(item, found)),
        Value::Object(members) => {
            for (name, member) in members {
                match member {
                    Value::String(text) if is_secret(name, text) => found.push(text.clone()),
                    _ => gather_secrets(member, found),
                }
            }
        }
        _ => {}
    }
}

/// Returns the encodings in which a value is commonly echoed.
fn encoded_forms(value: &str) -> Vec<Vec<u8>> {
    let bytes = value.as_bytes();
    let mut forms = vec![value.to_owned(), hex(bytes, lower_hex), hex(bytes, upper_hex)];
    if value.len() >= LINE_BYTES_MIN {
        // A secret that is used in a host name is echoed in lower case, so match that form too.
        forms.push(value.to_ascii_lowercase());
    }
    // In a longer base64 text, a value may start at any of the three offsets in a group. Its first and last characters
    // also depend on the adjacent bytes.
    for before in 0..3 {
        let padded = [&vec![0; before], bytes].concat();
        let first = [0, 2, 3][before];
        for engine in [STANDARD_NO_PAD, URL_SAFE_NO_PAD] {
            let encoded = engine.encode(&padded);
            let last = encoded.len() - usize::from(padded.len() % 3 != 0);
            forms.extend(encoded.get(first..last).map(str::to_owned));
        }
    }
    forms.into_iter().map(String::into_bytes).collect()
}

/// Returns one encoding of a secret together with its decoded variants. They are needed because the search
/// decodes anything that looks like an escape, such as `%41`, even inside a secret.
fn with_decoded_variants(form: Vec<u8>) -> Vec<Vec<u8>> {
    let read = |form: &Vec<u8>| unescape::decode_escapes(form).map(|read| read.bytes);
    let mut forms: Vec<Vec<u8>> = std::iter::successors(Some(form), read)
        .take(1 + ESCAPE_DEPTH_MAX)
        .collect();
    let bare = forms.iter().filter_map(|form| unescape::strip_punctuation(form));
    let bare: Vec<Vec<u8>> = bare.map(|bare| bare.bytes).collect();
    forms.retain(|form| form.len() >= BYTES_MIN);
    forms.extend(bare.into_iter().filter(|form| form.len() >= STRIPPED_BYTES_MIN));
    forms
}

/// Returns the individual lines that a value can be printed as: its own lines, and the lines of its wrapped encodings.
fn line_forms(value: &str) -> Vec<Vec<u8>> {
    // PEM delimiters are the same for all keys.
    let own = value
        .lines()
        .map(str::trim)
        .filter(|line| !line.starts_with("-----"));
    let mut lines: Vec<Vec<u8>> = own.map(|line| line.as_bytes().to_owned()).collect();
    let encoded = STANDARD_NO_PAD.encode(value).into_bytes();
    // The last character also depends on the bytes after the value, such as a newline.
    let last = encoded.len() - usize::from(!value.len().is_multiple_of(3));
    for columns in BASE64_COLUMNS {
        lines.extend(encoded[..last].chunks(columns).map(<[u8]>::to_vec));
    }
    let digits = value.as_bytes().chunks(BYTES_IN_HEX_LINE);
    lines.extend(digits.map(|bytes| hex(bytes, lower_hex).into_bytes()));
    lines.retain(|line| line.len() >= LINE_BYTES_MIN);
    lines
}

fn hex(bytes: &[u8], digits: fn(u8) -> String) -> String {
    bytes.iter().map(|byte| digits(*byte)).collect()
}

fn lower_hex(byte: u8) -> String {
    format!("{byte:02x}")
}

fn upper_hex(byte: u8) -> String {
    format!("{byte:02X}")
}

#[cfg(test)]
mod tests;
