//! Routes that explain jobs: why one is blocked, and how two differ.

use anthill_contracts::job::comparison::Comparison;
use anthill_contracts::job::why::Why;
use anthill_contracts::ports::identity::Role;
use axum::Json;

use crate::extract::{InPath, InQuery, Session};
use crate::problem::Problem;
use crate::route::Route;
use crate::wire::{ComparisonQuery, JobPath};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/jobs/{job_id}/why",
            Role::Viewer,
            "Explain why a job is not progressing and what would unblock it",
            why,
        )
        .answers::<Why>(),
        Route::get(
            "/v1/jobs/{job_id}/diff",
            Role::Viewer,
            "Compare a job with another job of the same tenant",
            diff,
        )
        .query::<ComparisonQuery>()
        .answers::<Comparison>(),
    ]
}

async fn why(session: Session, InPath(at): InPath<JobPath>) -> Result<Json<Why>, Problem> {
    Ok(Json(session.colony.jobs.why(at.job_id).await?))
}

async fn diff(
    session: Session,
    InPath(at): InPath<JobPath>,
    InQuery(query): InQuery<ComparisonQuery>,
) -> Result<Json<Comparison>, Problem> {
    let jobs = [query.from, at.job_id];
    Ok(Json(session.colony.jobs.compare(jobs).await?))
}
