//! `anthill job why` and `anthill job diff`: why a job is blocked, and how two jobs differ.

use anthill_contracts::job::comparison::{ComparisonAspect, JobComparison};
use anthill_contracts::job::explanation::{JobExplanation, Reason, ReasonKind};
use anthill_contracts::ports::clock::Timestamp;

use crate::console::{CommandFailure, Console};
use crate::invocation::CliInvocation;
use crate::view::failures;
use crate::{boot, display, tables};

/// The maximum length of a value in the table of differences.
const VALUE_CHARS_MAX: usize = 60;

/// Prints why a job is blocked. Suggested commands use the invocation `call`.
pub(super) fn print_reasons(
    explanation: &JobExplanation,
    labels: &failures::TaskLabels,
    call: &CliInvocation,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    if console.is_json() {
        console.document(explanation)?;
        return Ok(0);
    }
    console.line(format!("{} {}", explanation.job_id, progress_label(explanation)))?;
    let now = boot::clock().now();
    for reason in &explanation.reasons {
        let mut heads = std::iter::once(reason.kind.as_str()).chain(std::iter::repeat(""));
        let lines = [Some(reason.text.clone()), format_times(reason, now)];
        let remedy = reason.remedy.as_ref().map(|remedy| call.text(remedy));
        for line in lines.into_iter().chain([remedy]).flatten() {
            let head = heads.next().unwrap_or_default().replace('_', " ");
            console.line(format!("  {head:<13}  {line}"))?;
        }
    }
    failures::print(explanation.trouble.as_deref(), labels, 14, console)?;
    Ok(0)
}

/// Returns a short phrase for whether the job has finished, is making progress or is blocked.
fn progress_label(explanation: &JobExplanation) -> &'static str {
    let is_over = explanation
        .reasons
        .iter()
        .any(|reason| reason.kind == ReasonKind::Ended);
    match (is_over, explanation.moves) {
        (true, _) => "has finished",
        (false, true) => "is making progress",
        (false, false) => "is blocked",
    }
}

/// Formats the start and end times of a reason, if known.
fn format_times(reason: &Reason, now: Timestamp) -> Option<String> {
    let since = reason.since.map(|since| {
        let passed = display::duration(now.0.saturating_sub(since.0));
        format!("since {}, for {passed}", display::timestamp(since))
    });
    let until = reason
        .until
        .map(|until| format!("until {}", display::timestamp(until)));
    let known: Vec<String> = since.into_iter().chain(until).collect();
    (!known.is_empty()).then(|| known.join("; "))
}

/// Prints how two jobs differ.
pub(super) fn print_differences(
    comparison: &JobComparison,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    if console.is_json() {
        console.document(comparison)?;
        return Ok(0);
    }
    let [first, second] = &comparison.jobs;
    for (head, job) in [("first", first), ("second", second)] {
        console.line(format!("{head:<8} {} `{}`", job.job_id, job.name))?;
    }
    let equal: Vec<&str> = comparison
        .equal
        .iter()
        .copied()
        .map(ComparisonAspect::as_str)
        .collect();
    if !equal.is_empty() {
        console.line(format!("{:<8} {}", "equal", equal.join(", ")))?;
    }
    if comparison.different.is_empty() {
        return Ok(0);
    }
    let mut table = tables::table(["DIFFERS", "PART", "FIRST", "SECOND"]);
    for difference in &comparison.different {
        let [first, second] = difference.values.each_ref().map(|value| match value.as_deref() {
            None => "-".to_owned(),
            Some("") => "nothing else".to_owned(),
            Some(value) => display::shorten(value, VALUE_CHARS_MAX),
        });
        let part = difference.part.clone().unwrap_or_default();
        table.add_row([difference.subject.as_str().to_owned(), part, first, second]);
    }
    console.line("")?;
    console.line(tables::render(&table))?;
    if comparison.more > 0 {
        console.line(format!("and {} more", display::count(comparison.more)))?;
    }
    Ok(0)
}
