//! Jobs that run a role on each row of a table.
//!
//! The table is stored with the job. The job's plan is a single map with one item per row. For a large table, each item is
//! instead a batch of rows, which runs as a child job. The output is not stored, but is assembled on demand from the table
//! and the tasks.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use crate::digest::Digest;
use crate::id::{JobId, TaskId};
use crate::job::budget::Amount;
use crate::job::failures::FailedTask;
use crate::job::table::{TableCell, TableFormat, TableHeader, TableRow};
use crate::job::task::TaskStatus;

/// The id of the plan's only node.
pub const ROWS_NODE: &str = "rows";

/// A table whose rows are the job's work.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RowsSpec {
    /// A CSV, TSV, XLSX, JSON Lines or JSON file, or an upload with one.
    pub path: PathBuf,
    /// The role to run. Defaults to a team's top role if every role with `fields` is in that team. Otherwise defaults to the
    /// only role with `fields`, or to the only role that can work on rows.
    pub role: Option<String>,
    /// The column that identifies a row. Required if the role calls a tool that writes.
    pub key: Option<String>,
    /// The column of expected values, as `COLUMN` or `FIELD=COLUMN`. It is hidden from the agent and used to score the job.
    pub expected: Option<String>,
    /// The sheet of a workbook. Default: the one with the role's columns.
    pub sheet: Option<String>,
    /// The header's row, such as `"3"`, or its two rows, such as `"1-2"`, or `"none"`. Empty rows do not count. Default: detected.
    #[serde(deserialize_with = "text_or_number")]
    #[schemars(with = "Option<String>")]
    pub header: Option<String>,
    /// The encoding of a text file, such as `windows-1250`. Default: detected.
    pub encoding: Option<String>,
    /// Run only this many rows, spread evenly over the table.
    pub sample: Option<u64>,
    /// The format of the output. Default: the input's.
    pub format: Option<TableFormat>,
    /// Whether to rerun rows for which an earlier job already has a result.
    pub fresh: bool,
    /// The table as read at submission. Any value in a job file is ignored.
    #[schemars(skip)]
    pub table: Option<Arc<StoredTable>>,
}

impl RowsSpec {
    /// The error message for a role that runs on rows but has no `fields` in its front matter.
    pub const NEEDS_FIELDS: &str = "the role of a table needs `fields` under `anthill` in its front matter: write `anthill: {fields: {answer: string}}` between two `---` lines";

    /// Returns the error message for a table without a key column whose role calls a tool that writes.
    pub fn needs_key(tool: &str) -> String {
        format!(
            "`{tool}` writes, so a second run must recognize each row: name the column that identifies it with `--key COLUMN`, or `rows.key` in the job"
        )
    }
}

fn text_or_number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let value = Option::<serde_json::Value>::deserialize(deserializer)?;
    Ok(value.map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned)))
}

/// The path of a table, or a table with its settings.
#[derive(JsonSchema)]
#[serde(untagged)]
#[expect(dead_code, reason = "only its schema is used")]
pub(super) enum RowsForm {
    Path(PathBuf),
    Settings(RowsSpec),
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Box<RowsSpec>>, D::Error> {
    struct RowsVisitor;
    impl<'de> Visitor<'de> for RowsVisitor {
        type Value = Option<Box<RowsSpec>>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a path, or a table such as `{path = \"tickets.csv\"}`")
        }

        fn visit_unit<E>(self) -> Result<Self::Value, E> {
            Ok(None)
        }

        fn visit_str<E>(self, path: &str) -> Result<Self::Value, E> {
            Ok(Some(Box::new(RowsSpec {
                path: path.into(),
                ..RowsSpec::default()
            })))
        }

        fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
            Box::deserialize(MapAccessDeserializer::new(map)).map(Some)
        }

        fn visit_seq<A: SeqAccess<'de>>(self, fields: A) -> Result<Self::Value, A::Error> {
            Box::deserialize(SeqAccessDeserializer::new(fields)).map(Some)
        }
    }
    deserializer.deserialize_any(RowsVisitor)
}

/// A job's table, stored in batches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredTable {
    pub layout: RowLayout,
    /// The blob digest and row count of each batch.
    pub batches: Vec<(Digest, u64)>,
    /// The number of rows in the file. A sample has fewer.
    pub rows_in_file: u64,
    /// Total size of the cells that are shown to agents.
    pub shown_bytes: u64,
    /// A hash of everything that a row's result depends on, other than the row and the model; `None` if
    /// results are not reused.
    pub context: Option<Digest>,
    pub placement: RowPlacement,
}

impl StoredTable {
    /// Returns the total number of rows in all batches.
    pub fn rows(&self) -> u64 {
        self.batches.iter().map(|(_, rows)| rows).sum()
    }
}

/// The job or jobs in which a table's rows run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RowPlacement {
    /// In the job itself.
    Own,
    /// In one child job per batch.
    Children,
    /// In the job itself, which is the child job for one batch.
    Batch {
        /// Earlier child jobs for this batch. This job runs only the rows that succeeded in none of them.
        earlier: Vec<JobId>,
        /// The job pauses if this many of its first rows fail. Set to 0 (no limit) if rows have already succeeded in another
        /// job.
        failures_max: usize,
    },
}

/// The columns that a job reads and adds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RowLayout {
    /// The input's columns.
    pub header: TableHeader,
    /// The columns shown to the agent, each as the name that the agent sees and the column's position.
    pub shown: Vec<(String, usize)>,
    /// The position of the key column.
    pub key: Option<usize>,
    /// The index of the scored field in `fields`, and the position of the column that holds its expected values.
    pub expected: Option<(usize, usize)>,
    /// The fields of an answer.
    pub fields: Vec<OutputField>,
}

/// A part of an answer that becomes a column.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OutputField {
    /// The field's key in the answer; null for the whole answer.
    pub key: Option<String>,
    /// The allowed values, if they are listed.
    pub choices: Vec<String>,
}

impl OutputField {
    /// Returns the column name: the field's key, or `output` for the whole answer.
    pub fn name(&self) -> &str {
        self.key.as_deref().unwrap_or("output")
    }
}

impl RowLayout {
    /// Returns the name of the key column.
    pub fn key_name(&self) -> Option<&str> {
        Some(&self.header.columns.get(self.key?)?.name)
    }

    /// Returns the label of a row's task: its key, or its number.
    pub fn label(&self, row: &TableRow) -> String {
        self.key.map_or_else(
            || format!("row {}", row.0),
            |key| row.cell(key).text().trim().to_owned(),
        )
    }

    /// Returns the output's column names. An added column whose name is already taken is prefixed with `anthill_`.
    pub fn names(&self) -> Vec<String> {
        let mut names: Vec<String> = self
            .header
            .columns
            .iter()
            .map(|column| column.name.clone())
            .collect();
        for name in self
            .fields
            .iter()
            .map(OutputField::name)
            .chain(self.expected.map(|_| "correct"))
            .chain(["status", "error"])
        {
            let mut name = name.to_owned();
            while names.iter().any(|taken| taken.eq_ignore_ascii_case(&name)) {
                name.insert_str(0, "anthill_");
            }
            names.push(name);
        }
        names
    }

    /// Returns a hash that rows have in common if a later run may give them the result of any one of them, so that they
    /// must be corrected together. Rows with a key have none.
    pub fn duplicate_group(&self, row: &RowResult) -> Option<Digest> {
        let cells = self
            .shown
            .iter()
            .filter_map(|(_, column)| row.cells.get(*column))
            .chain(&row.output);
        (self.key.is_none() && row.status == TaskStatus::Succeeded)
            .then(|| Digest::of_parts(cells.map(|cell| cell.text().as_bytes())))
    }

    /// Returns the cells of a result, in the order of [`Self::names`].
    pub fn cells(&self, row: RowResult) -> Vec<TableCell> {
        let correct = self.expected.map(|_| serde_json::Value::from(row.correct).into());
        let end = [
            TableCell::Text(if row.is_incomplete() {
                "incomplete".to_owned()
            } else {
                row.status.to_string()
            }),
            serde_json::Value::from(row.error).into(),
        ];
        row.cells
            .into_iter()
            .chain(row.output)
            .chain(correct)
            .chain(end)
            .collect()
    }
}

/// The results of one batch.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct BatchResults {
    /// The columns.
    pub layout: RowLayout,
    /// The format of the job's output.
    pub format: TableFormat,
    /// The rows, in order.
    pub rows: Vec<RowResult>,
    /// The number of the next batch, if there is one.
    pub next: Option<usize>,
}

/// A row with its result so far.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RowResult {
    /// The row's key, or `row N`.
    pub label: String,
    /// A cell for each input column.
    pub cells: Vec<TableCell>,
    /// A cell for each field.
    pub output: Vec<TableCell>,
    /// The status of the row's task.
    pub status: TaskStatus,
    /// The cause of the row's failure, or the reason it is incomplete although its task succeeded.
    pub error: Option<String>,
    /// Whether the result matches the expected value; null if the row has not finished or has no expected value.
    pub correct: Option<bool>,
    /// The job and task that did the work. The job may be a child job, or an earlier job whose work was reused.
    pub task: Option<(JobId, TaskId)>,
}

impl RowResult {
    /// Whether the row has an answer even though part of its work failed or was not done.
    pub fn is_incomplete(&self) -> bool {
        self.status == TaskStatus::Succeeded && self.error.is_some()
    }
}

/// The progress of a child job's rows, as its parent records it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BatchProgress {
    /// Row counts by state.
    pub counts: RowCounts,
    /// The cost that reuse has saved.
    pub saved: Amount,
    /// The `(count, sum)` of scores for three groups: tasks with lessons, the control group, and tasks without knowledge.
    pub scores: [(u64, u64); 3],
    /// The first rows that failed.
    pub failures: Vec<FailedTask>,
}

/// Counts of finished rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RowCounts {
    /// Rows that succeeded.
    pub succeeded: u64,
    /// Successful rows whose result was reused.
    pub reused: u64,
    /// Rows that failed.
    pub failed: u64,
}
