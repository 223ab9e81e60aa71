//! The file that a table was read from: which part of it was read, and where the answers go in a workbook.

use std::ops::RangeInclusive;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::{Blob, Digest};
use crate::fault::UserError;
use crate::job::table::{BatchBuilder, TableHeader, invalid_table};

/// The job label that lists the rows to leave out, as a [`RowFilter`].
pub const SKIP_ROWS_LABEL: &str = "anthill-skip-rows";

/// The rows to leave out of a table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RowFilter {
    numbers: Vec<RangeInclusive<u64>>,
    skips_hidden: bool,
    skips_last: bool,
}

impl RowFilter {
    /// Whether the row with this number is left out.
    pub fn skips(&self, number: u64, is_hidden: bool, is_last: bool) -> bool {
        self.skips_hidden && is_hidden
            || self.skips_last && is_last
            || self.numbers.iter().any(|range| range.contains(&number))
    }

    /// Returns the highest number at which a listed range starts.
    pub fn last_start(&self) -> Option<u64> {
        self.numbers.iter().map(|range| *range.start()).max()
    }
}

impl FromStr for RowFilter {
    type Err = UserError;

    fn from_str(text: &str) -> Result<Self, UserError> {
        let mut filter = Self::default();
        for part in text.split(',').map(str::trim) {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            match (part, first.parse(), last.parse()) {
                ("hidden", ..) => filter.skips_hidden = true,
                ("last", ..) => filter.skips_last = true,
                (_, Ok(first @ 1..), Ok(last)) if first <= last => filter.numbers.push(first..=last),
                _ => {
                    return Err(invalid_table(format!(
                        "invalid `--skip-rows` `{part}`: expected a list such as `1,8-9,last,hidden`"
                    )));
                }
            }
        }
        Ok(filter)
    }
}

/// A table that was read from a file.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct LoadedTable {
    pub header: TableHeader,
    pub batches: BatchBuilder,
    /// How the file was read, such as its sheet or encoding.
    pub settings: Vec<String>,
    /// The parts of the file that are not in the table.
    pub left_out: Vec<String>,
    /// The file, if it is a workbook to which columns can be added.
    pub workbook: Option<(Blob, AnswerPlacement)>,
}

/// The cells of a workbook that get a job's answers. Rows and columns count from 0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AnswerPlacement {
    pub sheet: String,
    pub header_row: u32,
    /// The first new column.
    pub column: u32,
    /// The sheet's row for each row of the table.
    pub rows: Vec<u32>,
}

/// A job's record of the file that its table was read from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TableSource {
    /// What was read and what was left out, for people.
    pub description: String,
    /// The digests of the input workbook and of the placement of the answers, if the output is a copy of that workbook.
    pub workbook: Option<(Digest, Digest)>,
}

/// A sheet of a workbook, apart from its cells. Rows and columns count from 0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SheetLayout {
    pub name: String,
    /// Whether the sheet is hidden. Its cells are then not read.
    pub is_hidden: bool,
    /// The rows that have a value, in order.
    pub rows: Vec<u32>,
    /// The hidden or filtered rows, in order.
    pub hidden_rows: Vec<u32>,
    /// The first column after all values.
    pub width: u32,
    /// The last row and last column of each merged range, table and array formula that extends beyond the values.
    pub overhangs: Vec<(u32, u32)>,
    /// The header row, last row and last column of each range that is formatted as a table. The header row is missing if the
    /// table cannot get more columns.
    pub tables: Vec<(Option<u32>, u32, u32)>,
    /// The reason why no column can be added, if there is one.
    pub obstacle: Option<String>,
}
