//! Results of a table job: joins one batch of rows with the tasks that processed them.

use std::collections::HashMap;

use anthill_contracts::codes;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::rows::{
    BatchResults, OutputField, RowLayout, RowPlacement, RowResult, StoredTable,
};
use anthill_contracts::job::table::{TableCell, TableRow, invalid_table};
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::ports::store::{ALL_ROWS, TaskRow};
use anthill_text::long_integer;
use serde_json::Value;

use super::tenant_scope::{TenantScope, VisibleJob};

pub(super) async fn results(
    scope: &TenantScope,
    job_id: JobId,
    batch: usize,
) -> Result<BatchResults, UserError> {
    let job = scope.authorize(job_id).await?;
    let spec = job.spec().await?.filter(|_| !job_id.is_child());
    let (rows, table) = spec
        .as_ref()
        .and_then(|spec| spec.rows.as_ref().zip(spec.table()))
        .ok_or_else(|| invalid_table(format!("{job_id} was not submitted with `rows`")))?;
    let (body, _) = table
        .batches
        .get(batch)
        .ok_or_else(|| invalid_table(format!("{job_id} has no batch {batch}")))?;
    let layout = table.layout.clone();
    let is_cancelled = job.row().await?.status.is_terminal();
    let mut tasks = HashMap::new();
    let mut outputs: HashMap<Digest, Vec<TableCell>> = HashMap::new();
    for (job_id, task) in batch_tasks(scope, &job, table, batch).await? {
        if let Some(digest) = task.output.filter(|digest| !outputs.contains_key(digest)) {
            outputs.insert(
                digest,
                output_cells(&job.blob_unchecked(digest).await?, &layout.fields),
            );
        }
        tasks.insert(task.label.clone(), (job_id, task));
    }
    let results = TableRow::all_in(&job.blob_unchecked(*body).await?)?
        .into_iter()
        .map(|row| {
            let task = tasks.get(&Some(layout.label(&row)));
            row_result(
                &layout,
                row,
                task,
                task.and_then(|(_, task)| outputs.get(&task.output?).cloned()),
            )
        });
    Ok(BatchResults {
        rows: results
            .map(|row| match row.status {
                TaskStatus::Pending if is_cancelled => RowResult {
                    status: TaskStatus::Cancelled,
                    ..row
                },
                _ => row,
            })
            .collect(),
        format: rows.format.unwrap_or(layout.header.format),
        next: Some(batch + 1).filter(|next| *next < table.batches.len()),
        layout,
    })
}

/// Returns the tasks for a batch of table rows, each with its job's ID. If a row has several tasks, the latest comes last.
async fn batch_tasks(
    scope: &TenantScope,
    job: &VisibleJob,
    table: &StoredTable,
    batch: usize,
) -> Result<Vec<(JobId, TaskRow)>, UserError> {
    if table.placement == RowPlacement::Own {
        let start: u64 = table.batches[..batch].iter().map(|(_, rows)| rows).sum();
        let tasks = job.tasks_at(start..start + table.batches[batch].1).await?;
        return Ok(tasks.into_iter().map(|task| (job.id(), task)).collect());
    }
    let mut tasks = Vec::new();
    let Some(TaskRow {
        task_id,
        child: Some(last),
        attempt,
        ..
    }) = job.tasks_at(batch as u64..batch as u64 + 1).await?.pop()
    else {
        return Ok(tasks);
    };
    for child in (0..=attempt).map(|times| JobId::child(task_id, times)) {
        match scope.authorize(child).await {
            Ok(job) => tasks.extend(
                job.tasks_at(ALL_ROWS)
                    .await?
                    .into_iter()
                    .map(|task| (child, task)),
            ),
            // The child job has not been created yet.
            Err(problem) if problem.code == &codes::JOB_NOT_FOUND => {}
            Err(problem) => return Err(problem),
        }
        if child == last.job_id {
            break;
        }
    }
    Ok(tasks)
}

fn output_cells(output: &Blob, fields: &[OutputField]) -> Vec<TableCell> {
    let text = String::from_utf8_lossy(output.bytes());
    let value = long_integer::parse(text.as_bytes()).unwrap_or_default();
    fields
        .iter()
        .map(|field| match &field.key {
            Some(key) => value[key].clone().into(),
            None if value.is_object() || value.is_array() => TableCell::Json {
                json: text.trim().to_owned(),
            },
            None => TableCell::Text(text.trim().to_owned()),
        })
        .collect()
}

fn row_result(
    layout: &RowLayout,
    mut row: TableRow,
    task: Option<&(JobId, TaskRow)>,
    output: Option<Vec<TableCell>>,
) -> RowResult {
    let status = task
        .map(|(_, task)| task.status)
        .filter(|status| status.is_terminal())
        .unwrap_or(TaskStatus::Pending);
    let output = output.unwrap_or_else(|| vec![Value::Null.into(); layout.fields.len()]);
    let expected = layout.expected.filter(|(_, column)| {
        matches!(status, TaskStatus::Succeeded | TaskStatus::Failed)
            && !row.cell(*column).text().trim().is_empty()
    });
    row.1.resize(layout.header.columns.len(), TableCell::Missing);
    RowResult {
        label: layout.label(&row),
        correct: expected.map(|(field, column)| output[field].agrees_with(row.cell(column))),
        error: task
            .filter(|_| matches!(status, TaskStatus::Failed | TaskStatus::Succeeded))
            .and_then(|(_, task)| task.detail.clone().or_else(|| Some(task.reason?.to_string()))),
        task: task
            .filter(|_| status != TaskStatus::Skipped)
            .map(|(job_id, task)| {
                task.reused
                    .as_ref()
                    .map_or((*job_id, task.task_id), |reuse| (reuse.job_id, reuse.task_id))
            }),
        cells: row.1,
        output,
        status,
    }
}
