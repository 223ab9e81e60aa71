//! Repairs front matter that coding assistants accept although it is not valid YAML, such as an unquoted description that
//! contains `: `.
//!
//! A value that does not parse becomes a string. Line numbers are preserved, and a key that controls access is never
//! absorbed into another value.

use serde_json::{Map, Value};

use super::keys;
use crate::parse_file;

/// The labels, in lower case, of the example dialogues that descriptions often contain. They look like YAML
/// keys.
const DIALOGUE_LABELS: [&str; 5] = ["context", "user", "assistant", "example", "examples"];

/// A top-level key with its lines.
struct RawYamlEntry<'a> {
    /// Empty for the lines above the first key.
    key: &'a str,
    text: String,
    /// Whether the value continues on a line without indentation.
    is_prose: bool,
}

/// Returns the front matter with each invalid value quoted.
pub(super) fn repair(head: &str) -> String {
    let entries = split_entries(head).into_iter();
    entries
        .map(|entry| entry.quoted().unwrap_or(entry.text))
        .collect()
}

fn split_entries(head: &str) -> Vec<RawYamlEntry<'_>> {
    let start = |key, line: &str| RawYamlEntry {
        key,
        text: line.to_owned(),
        is_prose: false,
    };
    let mut entries = Vec::new();
    let mut current = start("", "");
    for line in head.split_inclusive('\n') {
        let continues_description = |key: &str| {
            let is_dialogue = DIALOGUE_LABELS.contains(&key.to_lowercase().as_str());
            current.key == "description" && !keys::is_known(key) && (current.is_prose || is_dialogue)
        };
        if let Some(key) = top_level_key(line).filter(|key| !continues_description(key)) {
            entries.push(std::mem::replace(&mut current, start(key, line)));
        } else {
            current.is_prose |= !line.starts_with(|letter: char| letter.is_whitespace() || letter == '#');
            current.text.push_str(line);
        }
    }
    entries.push(current);
    entries
}

fn top_level_key(line: &str) -> Option<&str> {
    let (key, rest) = line.split_once(':')?;
    let key = key.trim_end();
    let is_word = key.starts_with(char::is_alphabetic)
        && key
            .chars()
            .all(|letter| letter.is_alphanumeric() || matches!(letter, '-' | '_'));
    (is_word && (rest.starts_with(char::is_whitespace) || keys::is_known(key))).then_some(key)
}

impl RawYamlEntry<'_> {
    /// Returns the entry with its value quoted, if that is both necessary and safe.
    fn quoted(&self) -> Option<String> {
        if matches!(self.key, "" | "anthill") || self.is_valid() {
            return None;
        }
        let value = self.text.split_once(':')?.1.trim();
        let has_structure = value.contains('\n') || value.starts_with(['[', '{', '-']);
        let hides_access = self.text.lines().skip(1).any(|line| {
            let name = line.split([':', '=']).next().unwrap_or_default();
            keys::controls_access(name.trim_matches(|letter: char| !letter.is_ascii_alphabetic()))
        });
        let hides_key = self.is_prose && self.key != "description";
        if hides_access || hides_key || (keys::controls_access(self.key) && has_structure) {
            return None;
        }
        let unquoted = ['"', '\'']
            .iter()
            .find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote));
        let lines = unquoted.unwrap_or(value).lines().map(str::trim);
        let lines: Vec<&str> = lines
            .skip_while(|line| ["|", "|-", ">", ">-"].contains(line))
            .collect();
        let line_ends = "\n".repeat(self.text.lines().count());
        Some(format!(
            "{}: {}{line_ends}",
            self.key,
            Value::from(lines.join("\n"))
        ))
    }

    fn is_valid(&self) -> bool {
        let parsed = parse_file::parse_yaml::<Map<String, Value>>(&self.text).ok();
        let value = parsed
            .as_ref()
            .filter(|keys| keys.len() == 1)
            .and_then(|keys| keys.get(self.key));
        let is_text = matches!(self.key, "name" | "description");
        value.is_some_and(|value| !is_text || value.is_string() || value.is_null())
    }
}
