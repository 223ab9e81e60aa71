//! Prints the gain over the control group, by kind of task and over time.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::ScopePath;
use anthill_contracts::knowledge::benefit::{Benefit, GroupComparison, GroupScore, PeriodBenefit};
use anthill_contracts::knowledge::usage::{KindCost, WorkCost};

use crate::console::{CommandFailure, Console};
use crate::{display, tables};

/// Maximum number of kinds in a table.
const KINDS_MAX: usize = 20;

pub(super) fn show(benefit: &Benefit, console: &mut Console) -> Result<(), CommandFailure> {
    console.line(&benefit.advice)?;
    if benefit.kinds.is_empty() {
        return Ok(());
    }
    let kinds = benefit
        .kinds
        .iter()
        .take(KINDS_MAX)
        .map(|kind| comparison_row(kind.kind.to_string(), &kind.total));
    let total = comparison_row("all kinds".to_owned(), &benefit.total);
    console.line("")?;
    console.line(table("LAST 30 DAYS", [total].into_iter().chain(kinds)))?;
    if benefit.kinds.len() > KINDS_MAX {
        console.line(format!(
            "and {} more; use `--kind` or `--json`",
            benefit.kinds.len() - KINDS_MAX
        ))?;
    }
    show_periods(&benefit.periods, console)
}

pub(super) fn show_costs(costs: &[KindCost], console: &mut Console) -> Result<(), CommandFailure> {
    if costs.is_empty() {
        return Ok(());
    }
    let per_result = |cost: WorkCost| match cost.accepted as f64 {
        0.0 => "none accepted".to_owned(),
        accepted => format!(
            "{:.1} calls, {:.0} tokens",
            cost.calls as f64 / accepted,
            cost.tokens as f64 / accepted
        ),
    };
    let mut table = tables::table(["PER ACCEPTED RESULT", "WITH LESSONS", "CONTROL"]);
    for cost in costs.iter().take(KINDS_MAX) {
        table.add_row([
            cost.kind.to_string(),
            per_result(cost.treated),
            per_result(cost.control),
        ]);
    }
    console.line("")?;
    console.line(tables::render(&table))
}

pub(super) fn show_kind(
    benefit: &Benefit,
    kind: &ScopePath,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let found = benefit
        .kinds
        .iter()
        .find(|known| known.kind == *kind)
        .ok_or_else(|| {
            let message = format!(
                "no scored runs of kind `{kind}` in the last 30 days; omit `--kind` to list the kinds"
            );
            UserError::new(&codes::REQUEST_INVALID, message)
        })?;
    if console.is_json() {
        console.document(&serde_json::json!(found))?;
    } else {
        console.line(table(
            "LAST 30 DAYS",
            [comparison_row(kind.to_string(), &found.total)],
        ))?;
        show_periods(&found.periods, console)?;
    }
    Ok(0)
}

fn show_periods(periods: &[PeriodBenefit], console: &mut Console) -> Result<(), CommandFailure> {
    if periods.len() > 1 {
        console.line("")?;
        console.line(table(
            "FROM",
            periods
                .iter()
                .map(|period| comparison_row(period.from.to_minute(), &period.total)),
        ))?;
    }
    Ok(())
}

fn table(subject: &str, rows: impl IntoIterator<Item = [String; 5]>) -> String {
    let mut table = tables::table([
        subject,
        "WITH LESSONS",
        "CONTROL",
        "GAIN IN POINTS (95% CI)",
        "ADDED TOKENS/RUN",
    ]);
    table.add_rows(rows);
    tables::render(&table)
}

fn comparison_row(subject: String, comparison: &GroupComparison) -> [String; 5] {
    let group = |group: GroupScore| match group.score {
        Some(score) => format!(
            "{:.0}% in {}",
            score * 100.0,
            display::count_with_noun(group.runs, "run")
        ),
        None => "no runs".to_owned(),
    };
    let gain = match comparison.gain {
        Some(gain) => format!(
            "{:+.1} ({:+.1} to {:+.1})",
            gain.mean * 100.0,
            gain.low * 100.0,
            gain.high * 100.0
        ),
        None => "too little data".to_owned(),
    };
    let tokens = comparison
        .added_tokens
        .map_or_else(|| "-".to_owned(), |tokens| format!("{tokens:.0}"));
    [
        subject,
        group(comparison.treated),
        group(comparison.control),
        gain,
        tokens,
    ]
}
