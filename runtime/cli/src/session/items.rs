//! `NAME.items.json`: each item of a job's `map` nodes, with its output or its error. The result itself does not show
//! which items failed.

use anthill_brief::brief::Brief;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::document::{SkipReason, SkippedFile};
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::ports::services::JobReads;
use anthill_contracts::ports::store::{JobRow, TaskRow};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};

use crate::results::{self, ResultFile};

/// The maximum number of outputs read concurrently.
const READS_MAX: usize = 8;

/// Whether a skipped file may have content that the job should have read.
pub(super) const fn is_unread(file: &SkippedFile) -> bool {
    !matches!(
        file.reason,
        SkipReason::Empty | SkipReason::SymbolicLink | SkipReason::NotAFile | SkipReason::OwnOutput
    )
}

/// Builds the items file. Returns `None` if the job has no items, or if its result is a brief (which cites its documents).
pub(super) async fn build_file(
    jobs: &dyn JobReads,
    row: &JobRow,
    result: &[u8],
    skipped: &[SkippedFile],
) -> Result<Option<ResultFile>, UserError> {
    if serde_json::from_slice::<Brief>(result).is_ok() {
        return Ok(None);
    }
    let mut tasks = jobs.tasks(row.job_id).await?;
    let plan = jobs.plan(row.job_id).await?;
    let is_of_map = |task: &TaskRow| plan.node(&task.node).is_some_and(|node| node.part.is_none());
    tasks.retain(|task| task.label.is_some() && task.status != TaskStatus::Skipped && is_of_map(task));
    if tasks.is_empty() {
        return Ok(None);
    }
    let lines = stream::iter(tasks)
        .map(|task| item_line(jobs, row, task))
        .buffered(READS_MAX);
    let mut lines: Vec<String> = lines.try_collect().await?;
    lines.extend(skipped.iter().filter(|file| is_unread(file)).map(|file| {
        json!({ "node": null, "item": file.path, "status": "skipped", "output": null, "error": file.reason.description() }).to_string()
    }));
    let text = format!("[\n{}\n]\n", lines.join(",\n"));
    Ok(Some((results::items_name(&row.name), text.into_bytes())))
}

async fn item_line(jobs: &dyn JobReads, row: &JobRow, task: TaskRow) -> Result<String, UserError> {
    let output = match task.output {
        Some(digest) => {
            let body = jobs.body(row.job_id, digest).await?;
            serde_json::from_slice(body.bytes())
                .unwrap_or_else(|_| String::from_utf8_lossy(body.bytes()).into())
        }
        None => Value::Null,
    };
    let error = task.detail.filter(|_| task.status != TaskStatus::Succeeded);
    let line = json!({ "node": task.node, "item": task.label, "status": task.status, "output": output, "error": error });
    Ok(line.to_string())
}
