//! Routes that explain jobs: why one is blocked, and how two differ.

use anthill_contracts::job::comparison::JobComparison;
use anthill_contracts::job::explanation::JobExplanation;
use anthill_contracts::ports::identity::CallerRole;
use axum::Json;

use crate::extract::{CallerSession, InPath, InQuery};
use crate::problem::Problem;
use crate::route::Route;
use crate::wire::{ComparisonQuery, JobPath};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/jobs/{job_id}/why",
            CallerRole::Viewer,
            "Explain why a job is not progressing and what would unblock it",
            why,
        )
        .returns::<JobExplanation>(),
        Route::get(
            "/v1/jobs/{job_id}/diff",
            CallerRole::Viewer,
            "Compare a job with another job of the same tenant",
            diff,
        )
        .query::<ComparisonQuery>()
        .returns::<JobComparison>(),
    ]
}

async fn why(session: CallerSession, InPath(at): InPath<JobPath>) -> Result<Json<JobExplanation>, Problem> {
    Ok(Json(session.services.jobs.why(at.job_id).await?))
}

async fn diff(
    session: CallerSession,
    InPath(at): InPath<JobPath>,
    InQuery(query): InQuery<ComparisonQuery>,
) -> Result<Json<JobComparison>, Problem> {
    let jobs = [query.from, at.job_id];
    Ok(Json(session.services.jobs.compare(jobs).await?))
}
