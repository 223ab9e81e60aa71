//! Resolves ID prefixes and names, since a full ID of 26 characters is too long to type.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ApprovalId, JobId, TaskId, ToolCallId};
use anthill_contracts::job::artifact::ArtifactVersion;
use anthill_contracts::ports::calls::{CallFilter, CallView};
use anthill_contracts::ports::services::JobReads;
use anthill_contracts::ports::store::{ArtifactRow, JobFilter, TaskRow};

use crate::console::CommandFailure;

/// The page size when searching for a job.
const PAGE_ROWS: usize = 1000;

/// Resolves a unique job ID prefix, with or without `job_`. Falls back to the newest job with that name.
pub(super) async fn resolve_job(jobs: &dyn JobReads, beginning: &str) -> Result<JobId, CommandFailure> {
    if let Ok(id) = beginning.parse::<JobId>() {
        return match jobs.show(id).await {
            Ok(_) => Ok(id),
            Err(problem) if problem.code == &codes::JOB_NOT_FOUND => Err(not_found_error(beginning)),
            Err(problem) => Err(problem.into()),
        };
    }
    let wanted = normalize_id(beginning, JobId::PREFIX);
    let mut found: Option<JobId> = None;
    let mut named: Option<JobId> = None;
    let mut filter = JobFilter {
        rows_max: PAGE_ROWS,
        ..JobFilter::default()
    };
    loop {
        let page = jobs.list(filter.clone()).await?;
        for row in page.iter().map(|job| &job.row) {
            if row.name == beginning {
                named = named.or(Some(row.job_id));
            }
            if !row.job_id.to_string().starts_with(&wanted) {
                continue;
            }
            if let Some(other) = found {
                return Err(ambiguous_error(
                    beginning,
                    &[other.to_string(), row.job_id.to_string()],
                ));
            }
            found = Some(row.job_id);
        }
        match page.last() {
            Some(last) if page.len() == PAGE_ROWS => filter.before = Some(last.row.job_id),
            _ => return found.or(named).ok_or_else(|| not_found_error(beginning)),
        }
    }
}

/// Resolves an artifact by its name or a unique ID prefix, and returns its versions, oldest first.
pub(super) fn resolve_artifact<'a>(
    rows: &'a [ArtifactRow],
    text: &str,
) -> Result<Vec<&'a ArtifactRow>, CommandFailure> {
    let wanted = normalize_id(text, "artifact");
    let is_name = rows.iter().any(|row| row.version.name == text);
    let fits = |version: &ArtifactVersion| {
        version.name == text || !is_name && version.artifact_id.to_string().starts_with(&wanted)
    };
    let versions: Vec<&ArtifactRow> = rows.iter().filter(|row| fits(&row.version)).collect();
    let Some(first) = versions.first() else {
        return Err(
            UserError::new(&codes::ARTIFACT_NOT_FOUND, format!("artifact `{text}` not found")).into(),
        );
    };
    match versions
        .iter()
        .find(|row| row.version.artifact_id != first.version.artifact_id)
    {
        Some(other) => {
            let ids = [
                first.version.artifact_id.to_string(),
                other.version.artifact_id.to_string(),
            ];
            Err(ambiguous_error(text, &ids))
        }
        None => Ok(versions),
    }
}

/// Returns the job and task that processed the table row with this label, if the job has such a row.
pub(super) async fn find_row_task(
    jobs: &dyn JobReads,
    job_id: JobId,
    label: &str,
) -> Result<Option<(JobId, TaskId)>, UserError> {
    let spec = jobs.spec(job_id).await?;
    let table = spec
        .as_ref()
        .and_then(|spec| spec.table())
        .filter(|_| !job_id.is_child());
    for batch in 0..table.map_or(0, |table| table.batches.len()) {
        if let Some(row) = jobs
            .batch(job_id, batch)
            .await?
            .rows
            .iter()
            .find(|row| row.label == label)
        {
            return Ok(row.task);
        }
    }
    Ok(None)
}

/// Resolves the name or ID of an artifact or task to the task that did the work.
pub(super) async fn resolve_work(
    jobs: &dyn JobReads,
    job_id: JobId,
    text: &str,
) -> Result<TaskId, CommandFailure> {
    let rows = jobs.artifacts(job_id).await?;
    let tasks = jobs.tasks(job_id).await?;
    // Match row labels first, because a label such as `1` may also be an ID prefix.
    if tasks.iter().any(|task| task.label.as_deref() == Some(text))
        && rows.iter().all(|row| row.version.name != text)
    {
        return Ok(resolve_task(&tasks, text)?.task_id);
    }
    if find_row_task(jobs, job_id, text)
        .await?
        .is_some_and(|(owner, _)| owner != job_id)
    {
        let message = format!(
            "the row `{text}` ran in a batch, and has no task in this job: use `anthill job correct`, or run the table again"
        );
        return Err(UserError::new(&codes::TASK_NOT_FOUND, message).into());
    }
    match resolve_artifact(&rows, text) {
        Ok(versions) => Ok(versions[0].version.owner),
        Err(unknown) => {
            let found = resolve_task(&tasks, text).map_err(CommandFailure::into_problem);
            found.map(|task| task.task_id).map_err(|problem| {
                let unknown = unknown.into_problem();
                if problem.code.id != codes::TASK_NOT_FOUND.id {
                    problem.into()
                } else if unknown.code.id == codes::ARTIFACT_NOT_FOUND.id {
                    UserError::new(unknown.code, format!("task or artifact `{text}` not found")).into()
                } else {
                    unknown.into()
                }
            })
        }
    }
}

/// Finds a task by its name. If no task has that name, tries `text` as a unique ID prefix.
pub(super) fn resolve_task<'a>(tasks: &'a [TaskRow], text: &str) -> Result<&'a TaskRow, CommandFailure> {
    let wanted = normalize_id(text, TaskId::PREFIX);
    let is_named = |task: &&TaskRow| match &task.label {
        Some(label) => label == text || text.strip_prefix(&task.node) == Some(&format!(" {label}")),
        None => task.node == text,
    };
    let mut found: Vec<&TaskRow> = tasks.iter().filter(is_named).collect();
    if found.is_empty() {
        found.extend(
            tasks
                .iter()
                .filter(|task| task.task_id.to_string().starts_with(&wanted)),
        );
    }
    if found.is_empty() {
        // A map node's name matches all its tasks, and is ambiguous if there are several.
        found = tasks.iter().filter(|task| task.node == text).collect();
    }
    match found.as_slice() {
        [task] => Ok(task),
        [] => Err(UserError::new(&codes::TASK_NOT_FOUND, format!("task `{text}` not found")).into()),
        several => {
            let ids: Vec<String> = several
                .iter()
                .take(3)
                .map(|task| task.task_id.to_string())
                .collect();
            Err(ambiguous_error(text, &ids))
        }
    }
}

/// Returns the only call whose call ID or approval ID starts with `text`. `kind` is the type prefix to assume
/// if `text` has none.
pub(super) async fn resolve_call(
    jobs: &dyn JobReads,
    text: &str,
    kind: &str,
) -> Result<CallView, CommandFailure> {
    let named = text.split_once('_').map(|(kind, _)| kind);
    let named = named.filter(|kind| [ApprovalId::PREFIX, ToolCallId::PREFIX].contains(kind));
    let kind = named.unwrap_or(kind);
    let filter = CallFilter {
        id_prefix: Some(normalize_id(text, kind)),
        rows_max: 2,
        ..CallFilter::default()
    };
    let id = |view: &CallView| match &view.row.approval {
        Some(approval) if kind == ApprovalId::PREFIX => approval.approval_id.to_string(),
        _ => view.row.call_id.to_string(),
    };
    match <[CallView; 1]>::try_from(jobs.calls(filter).await?) {
        Ok([view]) => Ok(view),
        Err(found) if found.is_empty() => {
            Err(UserError::new(&codes::CALL_NOT_FOUND, format!("{kind} `{text}` not found")).into())
        }
        Err(found) => Err(ambiguous_error(text, &found.iter().map(id).collect::<Vec<_>>())),
    }
}

fn normalize_id(text: &str, prefix: &str) -> String {
    let body = text
        .strip_prefix(prefix)
        .and_then(|rest| rest.strip_prefix('_'))
        .unwrap_or(text);
    format!("{prefix}_{}", body.to_ascii_uppercase())
}

fn not_found_error(beginning: &str) -> CommandFailure {
    UserError::new(&codes::JOB_NOT_FOUND, format!("job `{beginning}` not found")).into()
}

fn ambiguous_error(beginning: &str, ids: &[String]) -> CommandFailure {
    let message = format!("`{beginning}` is ambiguous: it matches {}", ids.join(", "));
    UserError::new(&codes::ID_AMBIGUOUS, message).into()
}
