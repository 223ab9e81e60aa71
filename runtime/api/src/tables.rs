//! Routes for the results of a job over a table.

use anthill_contracts::job::rows::BatchResults;
use anthill_contracts::job::table::TableFormat;
use anthill_contracts::ports::identity::Role;
use axum::Json;
use axum::http::header::X_CONTENT_TYPE_OPTIONS;
use axum::response::{IntoResponse as _, Response};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::extract::{InPath, InQuery, Session};
use crate::problem::Problem;
use crate::redaction;
use crate::route::Route;
use crate::wire::{JobPath, OCTETS};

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

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/jobs/{job_id}/rows",
            Role::Viewer,
            "Read up to 1,000 rows of a job's table, with their results and tasks",
            batch,
        )
        .query::<BatchQuery>()
        .answers::<BatchResults>(),
        Route::get(
            "/v1/jobs/{job_id}/table",
            Role::Viewer,
            "Download a job's table with its results so far",
            table,
        )
        .query::<TableQuery>()
        .answers_bytes(OCTETS),
    ]
}

async fn batch(
    session: Session,
    InPath(at): InPath<JobPath>,
    InQuery(query): InQuery<BatchQuery>,
) -> Result<Json<BatchResults>, Problem> {
    Ok(Json(session.colony.jobs.batch(at.job_id, query.batch).await?))
}

async fn table(
    session: Session,
    InPath(at): InPath<JobPath>,
    InQuery(query): InQuery<TableQuery>,
) -> Result<Response, Problem> {
    let paths = Some(session.colony.private_paths)
        .filter(|_| !session.caller.is_owner)
        .unwrap_or_default();
    let filter = move |batch: &mut BatchResults| redaction::in_batch(batch, &paths);
    let file = session
        .colony
        .jobs
        .table(at.job_id, query.format, &filter)
        .await?;
    Ok(([(X_CONTENT_TYPE_OPTIONS, "nosniff")], file).into_response())
}
