//! Fences around text from files, so that a model can tell data from what it is told.
//!
//! The name of a fence is a hash of the text inside. The author of a document cannot close the fence from within:
//! the closing line would have to hold the hash of the text that contains it. Should it ever do so by chance, the
//! name is drawn again.

use anthill_contracts::digest::Digest;
use serde_json::{Map, Value};

/// A name for the fence around this text, which does not occur in it. One draw is enough unless a text holds 64 bits of its
/// own hash; and no text holds more names than it has bytes, so the draws come to an end.
pub(super) fn name(text: &str) -> String {
    (0..=u64::MAX)
        .map(|draw| candidate(text, draw))
        .find(|name| !text.contains(name.as_str()))
        .unwrap_or_default()
}

/// Returns the shortest start of [`name`], of at least four characters, that the text does not contain.
pub(super) fn short_name(text: &str) -> String {
    let mut name = name(text);
    let length = (4..name.len()).find(|length| !text.contains(&name[..*length]));
    name.truncate(length.unwrap_or(name.len()));
    name
}

fn candidate(text: &str, draw: u64) -> String {
    let digest = Digest::of_parts([text.as_bytes(), draw.to_le_bytes().as_slice()]);
    let first = u64::from_be_bytes(std::array::from_fn(|index| digest.as_bytes()[index]));
    format!("{first:016x}")
}

/// The text between its fences.
pub fn wrap(text: &str) -> String {
    wrap_in(&name(text), text)
}

/// Returns the text between fences that call it something other than data.
pub(super) fn wrap_as(kind: &str, text: &str) -> String {
    let name = name(text);
    format!("<<<{kind} {name}>>>\n{text}\n<<<end {name}>>>")
}

/// The text between fences of this name.
pub(super) fn wrap_in(name: &str, text: &str) -> String {
    format!("<<<data {name}>>>\n{text}\n<<<end {name}>>>")
}

/// Returns the cells of a row as they are, each below a line with its column. The mark of these lines is in no cell.
pub(super) fn cells(row: &Map<String, Value>) -> String {
    let cells: Vec<[String; 2]> = row
        .iter()
        .map(|(column, value)| {
            [
                column.clone(),
                value.as_str().map_or_else(|| value.to_string(), str::to_owned),
            ]
        })
        .collect();
    let mark = &short_name(&cells.as_flattened().concat());
    let lines = cells
        .iter()
        .flat_map(|[column, text]| ["<<<", mark, " ", column, ">>>\n", text, "\n"]);
    lines.chain(["<<<", mark, ">>>"]).collect()
}
