//! The rows of a JSON array or of JSON Lines. Columns are in the order in which they first occur.

use std::collections::BTreeMap;

use anthill_contracts::job::table::{Batches, Cell, Column, TableFormat, TableHeader, TableRow, invalid};
use serde_json::value::RawValue;

use super::{COLUMNS_MAX, Table, too_wide};

pub(super) fn read(name: &str, text: &str) -> Table {
    let malformed = |error| invalid(format!("invalid JSON: {error}"));
    let mut rows: Vec<&RawValue> = serde_json::Deserializer::from_str(text)
        .into_iter()
        .collect::<Result<_, _>>()
        .map_err(malformed)?;
    match rows[..] {
        [only] if only.get().starts_with('[') => {
            rows = serde_json::from_str(only.get()).map_err(malformed)?;
        }
        [_] if name.to_lowercase().rsplit('.').next() == Some("json") => {
            return Err(invalid(
                "it is one JSON object: expected an array of objects, as pandas writes with `orient=\"records\"`, or one object on each line",
            ));
        }
        _ => {}
    }
    let mut header = TableHeader {
        format: TableFormat::Jsonl,
        ..TableHeader::default()
    };
    let mut positions = BTreeMap::new();
    let mut batches = Batches::default();
    for (number, row) in (1..).zip(rows) {
        let fields: BTreeMap<String, &RawValue> = serde_json::from_str(row.get())
            .map_err(|_| invalid(format!("row {number} is not a JSON object")))?;
        let mut fields = Vec::from_iter(fields);
        // Each value is a part of the text.
        fields.sort_by_key(|(_, value)| value.get().as_ptr());
        let mut cells = Vec::new();
        for (key, value) in fields {
            let position = *positions.entry(key).or_insert_with_key(|key| {
                header.columns.push(Column {
                    name: key.clone(),
                    heading: key.clone(),
                });
                header.columns.len() - 1
            });
            if position == COLUMNS_MAX {
                return Err(too_wide());
            }
            cells.resize(cells.len().max(position + 1), Cell::Missing);
            cells[position] = serde_json::from_str(value.get()).map_or_else(
                |_| Cell::Json {
                    json: value.get().to_owned(),
                },
                Cell::Text,
            );
        }
        batches.push(&TableRow(number, cells))?;
    }
    Ok((header, batches))
}
