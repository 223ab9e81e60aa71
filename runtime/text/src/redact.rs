//! Takes secrets out of texts, in every form in which a program or a server usually repeats one: as it is, in base64, in
//! hexadecimal digits, each also where its letters are written as others, as in JSON and addresses. What is heard line by
//! line may hold one line of a secret that has several, or of a form that was wrapped, so each of these is hidden as well.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use aho_corasick::{AhoCorasick, AhoCorasickKind};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use serde_json::Value;

mod written;

/// Shorter values are no secrets, and would be found everywhere.
const BYTES_MIN: usize = 4;

/// Shorter lines of a value say little of it, and are found in other texts.
const LINE_BYTES_MIN: usize = 8;

/// Shorter values can be found among the letters and digits of any text, once nothing else is read of it.
const BARE_BYTES_MIN: usize = 12;

/// How often signs are read that stand for signs, such as those of JSON in a text of JSON in an address.
const LAYERS: usize = 3;

/// Most bytes that are written for one byte of a secret: `\u0073`.
const BYTES_FOR_ONE: usize = 6;

/// Letters in a line of base64: as the program of this name wraps it, and as it stands in files of keys.
const BASE64_COLUMNS: [usize; 2] = [76, 64];

/// Bytes in a line of hexadecimal digits, as `xxd` wraps them.
const BYTES_IN_HEX_LINE: usize = 30;

/// Values of switches. They are no secrets, and JSON in which they were replaced could not be read.
const SWITCHES: [&str; 3] = ["true", "false", "null"];

/// Parts of the names of settings that are secrets.
const SECRET_NAMES: [&str; 7] = ["KEY", "TOKEN", "SECRET", "PASS", "CREDENTIAL", "AUTH", "COOKIE"];

/// Whether a setting is a secret: by its name, such as `API_KEY`, or as an address with a login, such as that of a database.
pub fn is_secret(name: &str, value: &str) -> bool {
    let name = name.to_uppercase();
    let has_login = value
        .split_once("://")
        .is_some_and(|(_, rest)| rest.contains('@'));
    has_login || SECRET_NAMES.iter().any(|part| name.contains(part))
}

/// Knows some secrets by their names.
#[derive(Debug, Clone, Default)]
pub struct Redactor {
    /// `None` where there is nothing to hide.
    forms: Option<AhoCorasick>,
    /// What stands in the place of each form, such as `[API_KEY]`.
    names: Vec<String>,
    longest: usize,
}

/// A secret in a text.
#[derive(Debug)]
struct Found {
    place: Range<usize>,
    /// The number of the form by which it is known.
    form: usize,
}

/// Where in a text something stands that was found in what it says.
type Whence<'a> = dyn Fn(&Range<usize>) -> Range<usize> + 'a;

impl Redactor {
    /// Hides these values, each behind its name.
    pub fn new<'a>(secrets: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let mut forms: BTreeMap<Vec<u8>, &str> = BTreeMap::new();
        let mut longest = 0;
        for (name, value) in secrets {
            for value in with_inner(value) {
                if value.len() >= BYTES_MIN && !SWITCHES.contains(&value.as_str()) {
                    let found = forms_of(&value).into_iter().chain(lines_of(&value));
                    forms.extend(found.flat_map(as_read).map(|form| (form, name)));
                    longest = longest.max(value.len());
                }
            }
        }
        if forms.is_empty() {
            return Self::default();
        }
        let names = forms.values().map(|name| format!("[{name}]")).collect();
        // It is made for every program that starts, and the faster kind takes longer to make than most of them run.
        let kind = Some(AhoCorasickKind::ContiguousNFA);
        let forms = AhoCorasick::builder().kind(kind).build(forms.keys());
        Self {
            forms: Some(forms.expect("secrets are few and short")),
            names,
            longest: longest * BYTES_FOR_ONE,
        }
    }

    /// Most bytes that a secret takes: what is left of a text that was cut may begin with as many bytes less one of it.
    pub const fn longest(&self) -> usize {
        self.longest
    }

    /// The text without the secrets. Where it is JSON, or lines of JSON, and has held one, it is written anew and is JSON
    /// still.
    pub fn text<'a>(&self, text: &'a str) -> Cow<'a, str> {
        self.cleaned(text).map_or(Cow::Borrowed(text), Cow::Owned)
    }

    /// The same for bytes that need not be text.
    pub fn bytes<'a>(&self, bytes: &'a [u8]) -> Cow<'a, [u8]> {
        if let Ok(text) = str::from_utf8(bytes) {
            return match self.cleaned(text) {
                Some(cleaned) => cleaned.into_bytes().into(),
                None => bytes.into(),
            };
        }
        match self.found(bytes) {
            found if found.is_empty() => bytes.into(),
            found => self.without(&found, bytes, "").into(),
        }
    }

    /// The secrets in a text, in order and apart from each other.
    fn found(&self, text: &[u8]) -> Vec<Found> {
        let mut found = Vec::new();
        if let Some(forms) = &self.forms {
            look(forms, text, &Range::<usize>::clone, LAYERS, &mut found);
        }
        found.sort_by_key(|found| found.place.end);
        let mut apart = Vec::new();
        for found in found {
            add(&mut apart, found);
        }
        apart
    }

    /// A text with names in the place of these secrets, each between these marks.
    fn without<'a>(&self, found: impl IntoIterator<Item = &'a Found>, text: &[u8], mark: &str) -> Vec<u8> {
        let mut clean = Vec::with_capacity(text.len());
        let mut end = 0;
        for Found { place, form } in found {
            clean.extend_from_slice(&text[end..place.start]);
            clean.extend([mark, &self.names[*form], mark].concat().bytes());
            end = place.end;
        }
        clean.extend_from_slice(&text[end..]);
        clean
    }

    /// A text without the secrets that it holds; `None` where it holds none.
    fn cleaned(&self, text: &str) -> Option<String> {
        let found = self.found(text.as_bytes());
        if found.is_empty() {
            return None;
        }
        let by_parts = self.cleaned_json(text, &found);
        let clean = match by_parts.or_else(|| self.cleaned_lines(text, &found)) {
            // What was written in another way may only now be known.
            Some(text) => self.without(&self.found(text.as_bytes()), text.as_bytes(), ""),
            None => self.without(&found, text.as_bytes(), ""),
        };
        Some(String::from_utf8_lossy(&clean).into_owned())
    }

    /// The lines of a text, each by itself: any of them may be JSON. Nothing where a secret stands in several.
    fn cleaned_lines(&self, text: &str, found: &[Found]) -> Option<String> {
        let mut secrets = found.iter().map(|found| &text.as_bytes()[found.place.clone()]);
        if !text.contains('\n') || secrets.any(|secret| secret.contains(&b'\n')) {
            return None;
        }
        let lines: Vec<Cow<'_, str>> = text.split('\n').map(|line| self.text(line)).collect();
        Some(lines.join("\n"))
    }

    /// JSON with its texts and numbers cleaned one by one, so that it stays JSON.
    fn cleaned_json(&self, text: &str, found: &[Found]) -> Option<String> {
        let mut value = serde_json::from_str::<Value>(text).ok()?;
        if value.is_number() {
            // Digits alone are a text like any other.
            return None;
        }
        // A secret that is JSON itself is more than one text, and becomes one.
        let text = text.as_bytes();
        let is_more = |found: &&Found| holds_quotation_mark(&text[found.place.clone()]);
        let is_changed = found.iter().any(|found| is_more(&found));
        if is_changed {
            let changed = self.without(found.iter().filter(is_more), text, "\"");
            value = serde_json::from_slice(&changed).ok()?;
        }
        (self.clean(&mut value) || is_changed).then(|| value.to_string())
    }

    /// Takes the secrets out of all texts of a value, and says whether there were any.
    fn clean(&self, value: &mut Value) -> bool {
        let mut found = false;
        match value {
            Value::Null | Value::Bool(_) => {}
            Value::Number(number) => {
                if let Some(cleaned) = self.cleaned(&number.to_string()) {
                    *value = Value::String(cleaned);
                    found = true;
                }
            }
            // It may be JSON itself, where a program hands on what another one has said.
            Value::String(text) => {
                if let Some(cleaned) = self.cleaned(text) {
                    *text = cleaned;
                    found = true;
                }
            }
            Value::Array(items) => {
                for item in items {
                    found |= self.clean(item);
                }
            }
            Value::Object(members) => {
                for (name, mut member) in std::mem::take(members) {
                    found |= self.clean(&mut member);
                    let cleaned = self.cleaned(&name);
                    found |= cleaned.is_some();
                    members.insert(cleaned.unwrap_or(name), member);
                }
            }
        }
        found
    }
}

/// Whether a part of JSON reaches beyond one of its texts.
fn holds_quotation_mark(part: &[u8]) -> bool {
    let is_escaped = |at: usize| at > 0 && part[at - 1] == b'\\';
    (0..part.len()).any(|at| part[at] == b'"' && !is_escaped(at))
}

/// Looks for forms of secrets in a text, and in what it says where this many layers of signs stand for others.
fn look(forms: &AhoCorasick, text: &[u8], whence: &Whence<'_>, layers: usize, found: &mut Vec<Found>) {
    found.extend(within(forms, text, whence, BYTES_MIN));
    if let Some(bare) = written::bare(text) {
        let in_text = |place: &Range<usize>| whence(&bare.place(place));
        found.extend(within(forms, &bare.letters, &in_text, BARE_BYTES_MIN));
    }
    if layers > 0
        && let Some(read) = written::signs(text)
    {
        let in_text = |place: &Range<usize>| whence(&read.place(place));
        look(forms, &read.letters, &in_text, layers - 1, found);
    }
}

/// The forms of at least this length that stand in a text.
fn within(forms: &AhoCorasick, text: &[u8], whence: &Whence<'_>, bytes_min: usize) -> Vec<Found> {
    let mut apart = Vec::new();
    for form in forms.find_overlapping_iter(text) {
        if form.range().len() >= bytes_min {
            let place = form.range();
            let form = form.pattern().as_usize();
            add(&mut apart, Found { place, form });
        }
    }
    for found in &mut apart {
        found.place = whence(&found.place);
    }
    apart
}

/// Adds a secret to others that end no later. Those that share letters become one, under the name of the longest: what was
/// left of one would tell the rest.
fn add(apart: &mut Vec<Found>, mut new: Found) {
    while let Some(last) = apart.pop_if(|last| last.place.end > new.place.start) {
        if last.place.len() > new.place.len() {
            new.form = last.form;
        }
        new.place = last.place.start.min(new.place.start)..last.place.end.max(new.place.end);
    }
    apart.push(new);
}

/// A value and the secrets within it: services hand out their keys in files of JSON, and programs take them out of
/// these.
fn with_inner(value: &str) -> Vec<String> {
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

/// The forms in which a value is usually repeated.
fn forms_of(value: &str) -> Vec<Vec<u8>> {
    let bytes = value.as_bytes();
    let mut forms = vec![value.to_owned(), hex(bytes, lower), hex(bytes, upper)];
    if value.len() >= LINE_BYTES_MIN {
        // Names of hosts are told like this.
        forms.push(value.to_ascii_lowercase());
    }
    // Within a longer text a value may begin at any of three places of a group, and shares its first and last letter
    // with what stands beside it.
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

/// A form as it is known in what a text says: a value may hold signs that look as if they stood for others, such as `%41`.
fn as_read(form: Vec<u8>) -> Vec<Vec<u8>> {
    let read = |form: &Vec<u8>| written::signs(form).map(|read| read.letters);
    let mut forms: Vec<Vec<u8>> = std::iter::successors(Some(form), read).take(1 + LAYERS).collect();
    let bare = forms.iter().filter_map(|form| written::bare(form));
    let bare: Vec<Vec<u8>> = bare.map(|bare| bare.letters).collect();
    forms.retain(|form| form.len() >= BYTES_MIN);
    forms.extend(bare.into_iter().filter(|form| form.len() >= BARE_BYTES_MIN));
    forms
}

/// What stands alone in a line where a value is told in several: its own lines, and those of wrapped forms.
fn lines_of(value: &str) -> Vec<Vec<u8>> {
    // The frame around a key is the same for all.
    let own = value
        .lines()
        .map(str::trim)
        .filter(|line| !line.starts_with("-----"));
    let mut lines: Vec<Vec<u8>> = own.map(|line| line.as_bytes().to_owned()).collect();
    let encoded = STANDARD_NO_PAD.encode(value).into_bytes();
    // What follows the value, such as the end of its line, has a part in its last letter.
    let last = encoded.len() - usize::from(!value.len().is_multiple_of(3));
    for columns in BASE64_COLUMNS {
        lines.extend(encoded[..last].chunks(columns).map(<[u8]>::to_vec));
    }
    let digits = value.as_bytes().chunks(BYTES_IN_HEX_LINE);
    lines.extend(digits.map(|bytes| hex(bytes, lower).into_bytes()));
    lines.retain(|line| line.len() >= LINE_BYTES_MIN);
    lines
}

fn hex(bytes: &[u8], digits: fn(u8) -> String) -> String {
    bytes.iter().map(|byte| digits(*byte)).collect()
}

fn lower(byte: u8) -> String {
    format!("{byte:02x}")
}

fn upper(byte: u8) -> String {
    format!("{byte:02X}")
}

#[cfg(test)]
mod tests;
