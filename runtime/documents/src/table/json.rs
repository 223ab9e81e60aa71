//! Reads rows from a JSON array or JSON Lines. Columns are ordered by first occurrence.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use anthill_contracts::fault::UserError;
use anthill_contracts::job::table::{
    BatchBuilder, Column, TableCell, TableFormat, TableHeader, TableRow, invalid_table,
};
use anthill_contracts::job::table_source::LoadedTable;
use serde::Deserializer as _;
use serde::de::{self, MapAccess, SeqAccess, Visitor};
use serde_json::Deserializer;
use serde_json::value::RawValue;

use super::{COLUMNS_MAX, TableResult, too_wide_error};

pub(super) fn read(name: &str, text: &str) -> TableResult {
    let malformed = |error| invalid_table(format!("invalid JSON: {error}"));
    let masked = mask_non_finite(text);
    let mut values = Deserializer::from_str(&masked).into_iter::<&RawValue>();
    let first: Vec<_> = values
        .by_ref()
        .take(2)
        .collect::<Result<_, _>>()
        .map_err(malformed)?;
    let mut reader = JsonRowReader {
        source: text,
        masked: &masked,
        ..JsonRowReader::default()
    };
    match first[..] {
        [only] if only.get().starts_with('[') => {
            let read = Deserializer::from_str(only.get()).deserialize_seq(&mut reader);
            read.map_err(|error| reader.error.take().unwrap_or_else(|| malformed(error)))?;
        }
        [_] if name.to_lowercase().rsplit('.').next() == Some("json") => {
            return Err(invalid_table(
                "it is one JSON object: expected an array of objects, as pandas writes with `orient=\"records\"`, or one object on each line",
            ));
        }
        _ => {
            for row in first.into_iter().map(Ok).chain(values) {
                reader.add(row.map_err(malformed)?)?;
            }
        }
    }
    let mut table = LoadedTable::default();
    table.settings.push("JSON".to_owned());
    table.batches = reader.batches;
    table.header = TableHeader {
        format: TableFormat::Jsonl,
        columns: reader.columns,
        ..TableHeader::default()
    };
    Ok(table)
}

/// Replaces `NaN` and `Infinity`, which Python writes although JSON lacks them, with numbers of the same length.
fn mask_non_finite(text: &str) -> Cow<'_, str> {
    let mut masked = Cow::Borrowed(text);
    let mut is_quoted = false;
    let mut bytes = text.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => is_quoted = !is_quoted,
            b'\\' => drop(bytes.next()),
            b'N' | b'I' if !is_quoted => {
                if let Some(word) = ["NaN", "Infinity"]
                    .into_iter()
                    .find(|word| text[at..].starts_with(word))
                {
                    masked
                        .to_mut()
                        .replace_range(at..at + word.len(), &"1".repeat(word.len()));
                }
            }
            _ => {}
        }
    }
    masked
}

/// Reads one cell at a time, so that limits apply before memory is allocated.
#[derive(Default)]
struct JsonRowReader<'a> {
    source: &'a str,
    /// The text that is parsed. Its values are at the same offsets as in `source`.
    masked: &'a str,
    columns: Vec<Column>,
    positions: BTreeMap<String, usize>,
    cells: Vec<TableCell>,
    batches: BatchBuilder,
    /// The error that aborted deserialization.
    error: Option<UserError>,
}

impl JsonRowReader<'_> {
    fn add(&mut self, row: &RawValue) -> Result<(), UserError> {
        let number = self.batches.rows + 1;
        let read = Deserializer::from_str(row.get()).deserialize_map(&mut *self);
        read.map_err(|_| {
            self.error
                .take()
                .unwrap_or_else(|| invalid_table(format!("row {number} is not a JSON object")))
        })?;
        self.batches
            .push(&TableRow(number, std::mem::take(&mut self.cells)))
    }

    fn stop<E: de::Error>(&mut self, error: UserError) -> E {
        E::custom(self.error.insert(error))
    }
}

impl<'de> Visitor<'de> for &mut JsonRowReader<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("rows")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut rows: A) -> Result<(), A::Error> {
        while let Some(row) = rows.next_element()? {
            self.add(row).map_err(|error| self.stop(error))?;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        while let Some((key, value)) = fields.next_entry::<String, &RawValue>()? {
            let position = *self.positions.entry(key).or_insert_with_key(|key| {
                self.columns.push(Column {
                    name: key.clone(),
                    heading: key.clone(),
                });
                self.columns.len() - 1
            });
            if position == COLUMNS_MAX {
                return Err(self.stop(too_wide_error()));
            }
            self.cells
                .resize(self.cells.len().max(position + 1), TableCell::Missing);
            let start = value.get().as_ptr().addr() - self.masked.as_ptr().addr();
            let json = &self.source[start..start + value.get().len()];
            self.cells[position] = serde_json::from_str(json).map_or_else(
                |_| TableCell::Json {
                    json: json.to_owned(),
                },
                TableCell::Text,
            );
        }
        Ok(())
    }
}
