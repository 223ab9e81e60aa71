//! The summary of a job over a table.

use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::rows::{RowResult, StoredTable};
use anthill_contracts::job::table_source::TableSource;
use anthill_contracts::job::task::TaskStatus;
use serde::Serialize;

use crate::display::{self, count, count_with_noun};

/// The row counts of a job over a table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct RowsSummary {
    in_file: u64,
    rows: u64,
    succeeded: u64,
    incomplete: u64,
    failed: u64,
    skipped: u64,
    /// The number of cells that got an apostrophe, because a spreadsheet would run them as formulas.
    pub(crate) escaped_cells: u64,
    /// A description of how the file was read.
    pub(crate) read: Option<String>,
    /// The number of rows with an expected value. `correct` counts the ones that match it.
    scored: u64,
    correct: u64,
    /// The cost of the whole file, extrapolated from a sample.
    projected: Option<Amount>,
}

impl RowsSummary {
    pub(crate) fn new(table: &StoredTable) -> Self {
        Self {
            in_file: table.rows_in_file,
            ..Self::default()
        }
    }

    pub(crate) fn add_rows(&mut self, rows: &[RowResult]) {
        for row in rows {
            self.rows += 1;
            self.succeeded += u64::from(row.status == TaskStatus::Succeeded && !row.is_incomplete());
            self.incomplete += u64::from(row.is_incomplete());
            self.failed += u64::from(row.status == TaskStatus::Failed);
            self.skipped += u64::from(row.status == TaskStatus::Skipped);
            self.scored += u64::from(row.correct.is_some());
            self.correct += u64::from(row.correct == Some(true));
        }
    }

    /// Extrapolates the cost of the whole file from the rows that have ended, if the job ran on a sample.
    pub(crate) fn extrapolate_cost(&mut self, cost: Amount) {
        let ended = self.succeeded + self.failed + self.incomplete + self.skipped;
        self.projected = (self.rows < self.in_file && ended > 0).then(|| {
            Amount::from_fn(|dimension| {
                cost.model_usage().get(dimension).saturating_mul(self.in_file) / ended
            })
        });
    }

    pub(super) fn outcome(&self) -> String {
        let states = [
            (self.succeeded, "succeeded"),
            (self.incomplete, "incomplete"),
            (self.failed, "failed"),
            (self.skipped, "skipped as empty"),
            (
                self.rows - self.succeeded - self.incomplete - self.failed - self.skipped,
                "not run",
            ),
        ];
        let states: Vec<_> = states
            .into_iter()
            .filter(|(rows, _)| *rows > 0)
            .map(|(rows, state)| format!("{} {state}", count(rows)))
            .collect();
        format!("{}: {}", count_with_noun(self.rows, "row"), states.join(", "))
    }

    /// Returns the output lines that report what was read and escaped, the share of correct rows and the extrapolated cost.
    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        let score = (self.correct * 1000).checked_div(self.scored).map(|milli| {
            format!(
                "correct  {} of {} ({}.{}%)",
                count(self.correct),
                count_with_noun(self.scored, "row"),
                milli / 10,
                milli % 10
            )
        });
        let projected = self.projected.map(|cost| {
            format!(
                "sample   all {} would cost about {}",
                count_with_noun(self.in_file, "row"),
                display::cost(&cost)
            )
        });
        let read = self
            .read
            .as_ref()
            .map(|read| format!("read     {}", display::sanitize_line(read)));
        let escaped = describe_escapes(self.escaped_cells).map(|text| format!("escaped  {text}"));
        [read, escaped, score, projected].into_iter().flatten()
    }
}

/// Reports the cells that were escaped as formulas, if there are any.
pub(crate) fn describe_escapes(cells: u64) -> Option<String> {
    (cells > 0).then(|| {
        format!(
            "{} that a spreadsheet would run as a formula, with `'`; `--format xlsx` or `jsonl` changes none",
            count_with_noun(cells, "cell")
        )
    })
}

/// Describes how a table was parsed, so that the user can spot a wrongly guessed format or header.
pub(crate) fn describe_table(table: &StoredTable, source: Option<&TableSource>) -> Vec<String> {
    let names: Vec<_> = table
        .layout
        .shown
        .iter()
        .map(|(name, _)| display::sanitize_line(name))
        .collect();
    let warnings = table
        .layout
        .header
        .warnings
        .iter()
        .map(|warning| format!("warning: {}", display::sanitize_line(warning)));
    let read = format!(
        "{}; the agent gets {}",
        source.map_or_else(
            || count_with_noun(table.rows_in_file, "row"),
            |source| display::sanitize_line(&source.description).into_owned()
        ),
        display::shorten(&names.join(", "), 200),
    );
    [read].into_iter().chain(warnings).collect()
}
