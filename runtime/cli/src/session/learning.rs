//! The lessons that a job learned and used, and the verdicts that `--teach` derives from a table's expected values.

use std::collections::BTreeMap;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::rows::{RowLayout, RowResult};
use anthill_contracts::knowledge::report::Rating;
use anthill_contracts::knowledge::usage::JobLessons;
use anthill_contracts::knowledge::verdict::{JobVerdict, lesson_text};
use futures::{StreamExt as _, stream};

use crate::connect::JobBackend;
use crate::{display, notices};

/// The number of verdicts submitted concurrently, so that they share a disk write.
const CONCURRENT_VERDICTS: usize = 16;

/// Returns a job's lessons and a summary line, or `None` if it has none. An error is printed as a warning unless it is
/// expected. It is expected if the daemon is too old to have the route, or if the job did not succeed, because its node
/// may then have stopped already.
pub(super) async fn fetch_lessons(
    place: &JobBackend,
    job_id: JobId,
    has_succeeded: bool,
) -> Option<(JobLessons, String)> {
    let warn = |problem: &UserError| {
        if has_succeeded && problem.code != &codes::REQUEST_INVALID {
            notices::notice(&format!(
                "warning: cannot list the job's lessons: {}",
                problem.message
            ));
        }
    };
    let lessons = place.jobs.lessons(job_id).await.inspect_err(warn).ok()?;
    if lessons.learned.is_empty() && lessons.used.is_empty() {
        return None;
    }
    let mut by_node = BTreeMap::<&str, u64>::new();
    for node in lessons.used.iter().filter_map(|lesson| lesson.node.as_deref()) {
        *by_node.entry(node).or_default() += 1;
    }
    let nodes = match place.fleet.as_ref().filter(|_| !by_node.is_empty()) {
        Some(fleet) => fleet.nodes().await.unwrap_or_default(),
        None => Vec::new(),
    };
    let origins = by_node.into_iter().map(|(number, count)| {
        let known = nodes.iter().find(|node| node.node == number);
        format!(
            ", {count} from node {}",
            display::sanitize_line(known.map_or(number, |node| &node.name))
        )
    });
    let [learned, used] =
        [lessons.learned.len(), lessons.used.len()].map(|count| display::count(count as u64));
    let at_least = if lessons.partial { "at least " } else { "" };
    let line = format!(
        "{at_least}{learned} learned; {at_least}{used} used{}",
        origins.collect::<String>()
    );
    Some((lessons, line))
}

/// Submits a verdict for each scored table row, and returns a summary line. The verdict on a wrong row includes the
/// expected value as the correct answer.
pub(super) async fn teach(place: &JobBackend, job_id: JobId) -> Result<String, UserError> {
    let mut rated = 0;
    let mut answers = 0;
    let mut problems = Vec::new();
    let mut next = Some(0);
    while let Some(number) = next {
        let batch = place.jobs.batch(job_id, number).await?;
        next = batch.next;
        let verdicts = batch
            .rows
            .iter()
            .filter_map(|row| Some((&row.label, row_verdict(&batch.layout, row)?)));
        let judging = verdicts.map(|(label, (job_id, verdict))| async move {
            (label, place.control.judge(job_id, verdict).await)
        });
        let judged: Vec<_> = stream::iter(judging)
            .buffered(CONCURRENT_VERDICTS)
            .collect()
            .await;
        for (label, outcome) in judged {
            match outcome {
                Ok(response) => {
                    rated += 1;
                    answers += u64::from(response.lessons.iter().any(|lesson| !lesson.revoked));
                }
                Err(problem) => problems.push((label.clone(), problem)),
            }
        }
    }
    if let Some((label, first)) = problems.first() {
        let rows = display::count_with_noun(problems.len() as u64, "row");
        let message = format!(
            "`--teach` failed for {rows}; the first, `{label}`: {}",
            first.message
        );
        return Err(UserError::new(first.code, message));
    }
    Ok(format!(
        "`--teach` rated {} and taught {}; measure the gain on other rows, since these can reuse them",
        display::count_with_noun(rated, "row"),
        display::count_with_noun(answers, "right answer")
    ))
}

fn row_verdict(layout: &RowLayout, row: &RowResult) -> Option<(JobId, JobVerdict)> {
    let (job_id, task_id) = row.task?;
    if row.correct? {
        return Some((job_id, JobVerdict::on_task(task_id, Rating::Good)));
    }
    let (field, column) = layout.expected?;
    let field = &layout.fields[field];
    let expected = row.cells[column].text().trim();
    let choice = field
        .choices
        .iter()
        .find(|choice| choice.eq_ignore_ascii_case(expected));
    let answer = format!(
        "{} = {}",
        field.name(),
        serde_json::json!(choice.map_or(expected, String::as_str))
    );
    let verdict = JobVerdict {
        answer: Some(answer).filter(|answer| lesson_text(None, Some(answer)).is_ok()),
        ..JobVerdict::on_task(task_id, Rating::Bad)
    };
    Some((job_id, verdict))
}
