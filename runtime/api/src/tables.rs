//! Routes for the results of a job over a table.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::job::rows::BatchResults;
use anthill_contracts::job::table::TableFormat;
use anthill_contracts::ports::identity::CallerRole;
use axum::Json;
use axum::http::header::X_CONTENT_TYPE_OPTIONS;
use axum::response::{IntoResponse as _, Response};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::extract::{CallerSession, InPath, InQuery};
use crate::problem::Problem;
use crate::redaction;
use crate::route::Route;
use crate::wire::{JobPath, OCTET_STREAM, TaskPath};

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct BatchQuery {
    /// The number of the batch, from 0.
    batch: usize,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct TableQuery {
    /// The file's format. Default: that of the job's output.
    format: Option<TableFormat>,
}

/// A person's correction of a task.
#[derive(Serialize, JsonSchema)]
struct TaskCorrection {
    /// The right answer, followed by any comment in parentheses; null if there is none.
    answer: Option<String>,
    /// The text that the answer gives to each output field. Empty if the answer is prose.
    fields: BTreeMap<String, String>,
}

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/jobs/{job_id}/rows",
            CallerRole::Viewer,
            "Read up to 1,000 rows of a job's table, with their results and tasks",
            batch,
        )
        .query::<BatchQuery>()
        .returns::<BatchResults>(),
        Route::get(
            "/v1/jobs/{job_id}/table",
            CallerRole::Viewer,
            "Download a job's table with its results so far",
            table,
        )
        .query::<TableQuery>()
        .returns_bytes(OCTET_STREAM),
        Route::get(
            "/v1/jobs/{job_id}/tasks/{task_id}/correction",
            CallerRole::Viewer,
            "Read the answer that a person gave in a verdict on a task",
            correction,
        )
        .returns::<TaskCorrection>(),
    ]
}

async fn batch(
    session: CallerSession,
    InPath(at): InPath<JobPath>,
    InQuery(query): InQuery<BatchQuery>,
) -> Result<Json<BatchResults>, Problem> {
    Ok(Json(session.services.jobs.batch(at.job_id, query.batch).await?))
}

async fn correction(
    session: CallerSession,
    InPath(at): InPath<TaskPath>,
) -> Result<Json<TaskCorrection>, Problem> {
    let jobs = &session.services.jobs;
    let answer = jobs.correction(at.job_id, at.task_id).await?;
    let fields = match answer.clone() {
        Some(answer) => jobs.corrected_fields(at.job_id, at.task_id, answer).await?,
        None => BTreeMap::new(),
    };
    Ok(Json(TaskCorrection { answer, fields }))
}

async fn table(
    session: CallerSession,
    InPath(at): InPath<JobPath>,
    InQuery(query): InQuery<TableQuery>,
) -> Result<Response, Problem> {
    let paths = if session.caller.is_owner {
        Arc::default()
    } else {
        session.services.private_paths
    };
    let filter = move |batch: &mut BatchResults| redaction::redact_batch(batch, &paths);
    let file = session
        .services
        .jobs
        .table(at.job_id, query.format, &filter)
        .await?;
    Ok(([(X_CONTENT_TYPE_OPTIONS, "nosniff")], file).into_response())
}
