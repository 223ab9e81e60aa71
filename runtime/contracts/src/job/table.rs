//! A table as it was read from a file: its columns, and its rows in batches.

use std::path::Path;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::codes;
use crate::digest::Blob;
use crate::fault::UserError;

/// Maximum rows of a batch, and the size at which it ends earlier.
pub const BATCH_ROWS: u64 = 1000;
const BATCH_BYTES: usize = 2 * 1024 * 1024;

/// Maximum size of a row, and of all rows.
const ROW_BYTES_MAX: usize = 1024 * 1024;
const BYTES_MAX: usize = 512 * 1024 * 1024;

/// Returns the error for a table that cannot be used.
pub fn invalid(message: impl std::fmt::Display) -> UserError {
    UserError::new(&codes::TABLE_INVALID, message)
}

/// Returns the warning for a job that reads this input as a document, if it is a table.
pub fn chunk_warning(path: &str) -> Option<String> {
    TableFormat::of(path).map(|_| format!("the table `{path}` is read in chunks, with one answer for each; for one answer for each row, use `--rows`, or `rows` in the job"))
}

/// The file format of a table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TableFormat {
    /// Separated values.
    #[default]
    Csv,
    /// Tab-separated values.
    Tsv,
    /// An Excel workbook.
    Xlsx,
    /// JSON Lines.
    Jsonl,
}

impl TableFormat {
    /// All formats.
    pub const ALL: [Self; 4] = [Self::Csv, Self::Tsv, Self::Xlsx, Self::Jsonl];

    /// Returns its file extension.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Csv => "csv",
            Self::Tsv => "tsv",
            Self::Xlsx => "xlsx",
            Self::Jsonl => "jsonl",
        }
    }

    /// Returns the format that a file's extension names.
    pub fn of(path: impl AsRef<Path>) -> Option<Self> {
        path.as_ref().extension()?.to_str()?.parse().ok()
    }
}

impl FromStr for TableFormat {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL
            .into_iter()
            .find(|format| text.eq_ignore_ascii_case(format.as_str()))
            .ok_or("expected csv, tsv, xlsx or jsonl")
    }
}

/// A cell, with all that is needed to write it back unchanged.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum Cell {
    /// Text.
    Text(String),
    /// A JSON value other than a string.
    Json {
        /// The value as it was written.
        json: String,
    },
    /// A number or date of a workbook.
    Number {
        /// Its displayed text.
        text: String,
        /// Its value in decimal, since JSON parsers may round.
        number: String,
        /// Its number format.
        format: String,
    },
    /// A key that a JSON object lacks.
    #[default]
    Missing,
}

impl Cell {
    /// Returns its text. A null has none.
    pub fn text(&self) -> &str {
        match self {
            Self::Json { json } if json == "null" => "",
            Self::Text(text) | Self::Json { json: text } | Self::Number { text, .. } => text,
            Self::Missing => "",
        }
    }

    /// Returns the value that an agent gets. JSON with a number that parsing would round stays text.
    pub fn value(&self) -> Value {
        let is_exact = |json: &str| {
            json.split(|letter: char| !letter.is_ascii_digit())
                .all(|digits| digits.len() < 19 || digits.parse::<i64>().is_ok())
        };
        match self {
            Self::Missing => Value::Null,
            Self::Json { json } if is_exact(json) => {
                serde_json::from_str(json).unwrap_or_else(|_| json.as_str().into())
            }
            _ => self.text().into(),
        }
    }

    /// Whether a cell that a person or a spreadsheet wrote has this one's value. Case and surrounding spaces do not count, nor does the form of a JSON value.
    pub fn agrees_with(&self, other: &Self) -> bool {
        let [own, theirs] = [self, other].map(|cell| cell.text().trim().to_lowercase());
        if let Self::Number { number, .. } = other
            && own.parse::<f64>() == number.parse()
        {
            return true;
        }
        let json = |text: &str| serde_json::from_str::<Value>(text).ok();
        own == theirs
            || matches!(self, Self::Json { .. })
                && match json(&own) {
                    Some(Value::Bool(truth)) => {
                        if truth { ["yes", "1"] } else { ["no", "0"] }.contains(&theirs.as_str())
                    }
                    Some(Value::Number(number)) => number.as_f64() == theirs.replace(',', ".").parse().ok(),
                    value => value.is_some() && value == json(&theirs),
                }
    }
}

impl From<Value> for Cell {
    fn from(value: Value) -> Self {
        match value {
            Value::String(text) => Self::Text(text),
            value => Self::Json {
                json: value.to_string(),
            },
        }
    }
}

/// A row's number among the rows with data, from 1, and its cells.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TableRow(pub u64, pub Vec<Cell>);

impl TableRow {
    /// Returns the rows of a batch.
    pub fn all_in(batch: &Blob) -> Result<Vec<Self>, UserError> {
        let rows = serde_json::Deserializer::from_slice(batch.bytes()).into_iter();
        rows.collect::<Result<_, _>>()
            .map_err(|error| UserError::new(&codes::DATA_CORRUPT, error))
    }

    /// Returns its cell in a column.
    pub fn cell(&self, column: usize) -> &Cell {
        self.1.get(column).unwrap_or(&Cell::Missing)
    }
}

/// A column of a table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Column {
    /// Its name, which no other column has.
    pub name: String,
    /// The text of its header. Two header rows are joined by a space.
    pub heading: String,
}

/// The columns of a table, and the form of its file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TableHeader {
    /// The columns.
    pub columns: Vec<Column>,
    /// The guesses that were needed to read it.
    pub warnings: Vec<String>,
    /// The format.
    pub format: TableFormat,
    /// The separator, if it is a CSV file.
    pub separator: Option<u8>,
    /// Whether a CSV file for the same reader needs a byte order mark.
    pub needs_mark: bool,
}

impl TableHeader {
    /// Returns the position of the one column with this name. Case, spaces and underscores count only if it has an exact match.
    pub fn column(&self, name: &str) -> Result<usize, UserError> {
        let forms: [fn(&str) -> String; 2] = [str::to_owned, |text| {
            text.to_lowercase()
                .replace(|letter: char| letter.is_whitespace() || letter == '_', "")
        }];
        for form in forms {
            let mut found = self
                .columns
                .iter()
                .enumerate()
                .filter(|(_, column)| [form(&column.name), form(&column.heading)].contains(&form(name)));
            match (found.next(), found.next()) {
                (Some((position, _)), None) => return Ok(position),
                (Some(_), Some(_)) => {
                    return Err(invalid(format!(
                        "several columns are named `{name}`: rename all but one"
                    )));
                }
                _ => {}
            }
        }
        let names: Vec<_> = self
            .columns
            .iter()
            .map(|column| format!("`{:.40}`", column.name))
            .collect();
        Err(invalid(format!(
            "the table has no column `{name}`; its columns are {:.1000}",
            names.join(", ")
        )))
    }
}

/// The table to look for in a file.
#[derive(Debug, Clone, Default)]
pub struct TableRequest {
    /// The columns that it must have.
    pub columns: Vec<String>,
    /// Its sheet, in a workbook.
    pub sheet: Option<String>,
    /// The rows of its header, as `N` or `N-M`.
    pub header: Option<String>,
    /// The label of its encoding.
    pub encoding: Option<String>,
    /// Whether the agent gets the other columns too.
    pub shows_all: bool,
}

/// Collects rows in batches, each a body with one line of JSON for a row.
#[derive(Debug, Default)]
pub struct Batches {
    full: Vec<Blob>,
    open: Vec<u8>,
    bytes: usize,
    /// The number of rows.
    pub rows: u64,
}

impl Batches {
    /// Adds a row.
    pub fn push(&mut self, row: &TableRow) -> Result<(), UserError> {
        let before = self.open.len();
        serde_json::to_writer(&mut self.open, row).map_err(invalid)?;
        self.open.push(b'\n');
        self.rows += 1;
        self.bytes += self.open.len() - before;
        if self.open.len() - before > ROW_BYTES_MAX {
            return Err(invalid(format!(
                "row {} exceeds {ROW_BYTES_MAX} bytes: shorten it",
                row.0
            )));
        }
        if self.bytes > BYTES_MAX {
            return Err(invalid(format!(
                "the rows exceed {BYTES_MAX} bytes: split the table"
            )));
        }
        if self.rows.is_multiple_of(BATCH_ROWS) || self.open.len() >= BATCH_BYTES {
            self.full.push(Blob::new(self.open.clone()));
            self.open.clear();
        }
        Ok(())
    }

    /// Returns the batches.
    pub fn finish(mut self) -> Vec<Blob> {
        self.full
            .extend((!self.open.is_empty()).then(|| Blob::new(self.open)));
        self.full
    }
}
