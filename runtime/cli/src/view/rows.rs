//! The summary of a job over a table.

use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::rows::{RowResult, StoredTable};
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
            self.scored += u64::from(row.correct.is_some());
            self.correct += u64::from(row.correct == Some(true));
        }
    }

    /// Extrapolates the cost of the whole file from the rows that have ended, if the job ran on a sample.
    pub(crate) fn extrapolate_cost(&mut self, cost: Amount) {
        let ended = self.succeeded + self.failed + self.incomplete;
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
            (
                self.rows - self.succeeded - self.incomplete - self.failed,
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

    /// Returns the output lines that report the share of correct rows and the extrapolated cost.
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
        score.into_iter().chain(projected)
    }
}

/// Describes how a table was parsed, so that the user can spot a wrongly guessed format or header.
pub(super) fn describe_table(table: &StoredTable) -> String {
    let names: Vec<_> = table
        .layout
        .shown
        .iter()
        .map(|(name, _)| display::sanitize_line(name))
        .collect();
    let warnings: String = table
        .layout
        .header
        .warnings
        .iter()
        .flat_map(|warning| ["; ", warning])
        .collect();
    format!(
        "{}; the agent gets {}{}",
        count_with_noun(table.rows_in_file, "row"),
        display::shorten(&names.join(", "), 200),
        display::sanitize_line(&warnings)
    )
}
