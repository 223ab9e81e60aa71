//! `anthill job why` and `anthill job diff`: why a job is blocked, and how two jobs differ.

use anthill_contracts::job::comparison::{Comparison, Subject};
use anthill_contracts::job::why::{Kind, Reason, Why};
use anthill_contracts::ports::clock::Timestamp;

use crate::call::Call;
use crate::console::{Console, Failure};
use crate::view::trouble;
use crate::{boot, tables, words};

/// The maximum length of a value in the table of differences.
const VALUE_CHARS: usize = 60;

/// Prints why a job is blocked. Suggested commands use the invocation `call`.
pub(super) fn tell(
    why: &Why,
    labels: &trouble::TaskLabels,
    call: &Call,
    console: &mut Console,
) -> Result<u8, Failure> {
    if console.is_json() {
        console.document(why)?;
        return Ok(0);
    }
    console.line(format!("{} {}", why.job_id, standing(why)))?;
    let now = boot::clock().now();
    for reason in &why.reasons {
        let mut heads = std::iter::once(reason.kind.as_str()).chain(std::iter::repeat(""));
        let lines = [Some(reason.text.clone()), times(reason, now)];
        let remedy = reason.remedy.as_ref().map(|remedy| call.text(remedy));
        for line in lines.into_iter().chain([remedy]).flatten() {
            let head = heads.next().unwrap_or_default().replace('_', " ");
            console.line(format!("  {head:<13}  {line}"))?;
        }
    }
    trouble::print(why.trouble.as_deref(), labels, 14, console)?;
    Ok(0)
}

/// Returns a short phrase for whether the job has finished, is making progress or is blocked.
fn standing(why: &Why) -> &'static str {
    let is_over = why.reasons.iter().any(|reason| reason.kind == Kind::Ended);
    match (is_over, why.moves) {
        (true, _) => "has finished",
        (false, true) => "is making progress",
        (false, false) => "is blocked",
    }
}

/// Formats the start and end times of a reason, if known.
fn times(reason: &Reason, now: Timestamp) -> Option<String> {
    let since = reason.since.map(|since| {
        let passed = words::time(now.0.saturating_sub(since.0));
        format!("since {}, for {passed}", words::moment(since))
    });
    let until = reason
        .until
        .map(|until| format!("until {}", words::moment(until)));
    let known: Vec<String> = since.into_iter().chain(until).collect();
    (!known.is_empty()).then(|| known.join("; "))
}

/// Prints how two jobs differ.
pub(super) fn tell_differences(comparison: &Comparison, console: &mut Console) -> Result<u8, Failure> {
    if console.is_json() {
        console.document(comparison)?;
        return Ok(0);
    }
    let [first, second] = &comparison.jobs;
    for (head, job) in [("first", first), ("second", second)] {
        console.line(format!("{head:<8} {} `{}`", job.job_id, job.name))?;
    }
    let equal: Vec<&str> = comparison.equal.iter().copied().map(Subject::as_str).collect();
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
            Some(value) => words::shortened(value, VALUE_CHARS),
        });
        let part = difference.part.clone().unwrap_or_default();
        table.add_row([difference.subject.as_str().to_owned(), part, first, second]);
    }
    console.line("")?;
    console.line(tables::rows(&table))?;
    if comparison.more > 0 {
        console.line(format!("and {} more", words::count(comparison.more)))?;
    }
    Ok(0)
}
