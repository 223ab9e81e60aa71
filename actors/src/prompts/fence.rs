//! Encloses text from files in fences, so that a model can distinguish data from instructions.
//!
//! A fence's name is a hash of the enclosed text. A document's author cannot close the fence from inside, because the
//! text would have to contain its own hash. If it does so by chance, another name is derived.

use anthill_contracts::digest::Digest;
use serde_json::{Map, Value};

/// Returns a fence name that does not occur in `text`. The first candidate works unless the text contains 64 bits of
/// its own hash. The search ends, because a text cannot contain more names than it has bytes.
pub(super) fn name(text: &str) -> String {
    (0..=u64::MAX)
        .map(|draw| candidate_name(text, draw))
        .find(|name| !text.contains(name.as_str()))
        .unwrap_or_default()
}

/// Returns the shortest prefix of [`name`], of at least four characters, that does not occur in `text`.
pub(super) fn short_name(text: &str) -> String {
    let mut name = name(text);
    let length = (4..name.len()).find(|length| !text.contains(&name[..*length]));
    name.truncate(length.unwrap_or(name.len()));
    name
}

fn candidate_name(text: &str, draw: u64) -> String {
    let digest = Digest::of_parts([text.as_bytes(), draw.to_le_bytes().as_slice()]);
    let first = u64::from_be_bytes(std::array::from_fn(|index| digest.as_bytes()[index]));
    format!("{first:016x}")
}

/// Encloses `text` in a data fence.
pub fn wrap(text: &str) -> String {
    wrap_in(&name(text), text)
}

/// Encloses `text` in a fence labeled `kind` instead of `data`.
pub(super) fn wrap_as(kind: &str, text: &str) -> String {
    let name = name(text);
    format!("<<<{kind} {name}>>>\n{text}\n<<<end {name}>>>")
}

/// Encloses `text` in a data fence with this name.
pub(super) fn wrap_in(name: &str, text: &str) -> String {
    format!("<<<data {name}>>>\n{text}\n<<<end {name}>>>")
}

/// Renders a row's cells verbatim, each after a delimiter line with its column name. No cell contains the delimiter.
pub(super) fn render_cells(row: &Map<String, Value>) -> String {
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
