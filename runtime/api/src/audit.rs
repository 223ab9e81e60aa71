//! Routes for the audit log and for verifying journals.
//!
//! Verification can take longer than a request may. The response then starts with whitespace, which JSON allows, and
//! ends with the report. Clients need no special handling, and proxies do not mistake the silence for a broken
//! connection. This avoids storing reports and having clients poll for them.
//!
//! The store runs audits one at a time. Each tenant is therefore limited to one, so that it delays other tenants by at
//! most that one.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::colony::PAGE_ROWS_MAX;
use anthill_contracts::ports::identity::Role;
use anthill_contracts::ports::operations::AuditEntry;
use anthill_contracts::ports::store::AuditReport;
use axum::Json;
use axum::body::{Body, Bytes};
use axum::response::{IntoResponse, Response};
use futures::stream;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use tokio::time;

use crate::extract::{InQuery, Session};
use crate::pages;
use crate::problem::Problem;
use crate::route::Route;
use crate::shares::Shares;
use crate::wire::{AuditQuery, Page, WalkQuery};

/// The time to wait for a report before starting a streamed response. Until then, an error still gets its own status
/// code.
const AT_ONCE: Duration = Duration::from_secs(10);

/// The interval between the spaces that keep a streamed response alive.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// The maximum number of queued or running audits per tenant.
const AUDITS_OF_TENANT_MAX: usize = 1;

pub(crate) fn routes() -> Vec<Route> {
    let under_way = Arc::new(Shares::new(AUDITS_OF_TENANT_MAX));
    vec![
        Route::get(
            "/v1/audit",
            Role::Operator,
            "List the daemon's audit log, newest first; single-tenant callers see only their tenant's entries",
            trail,
        )
        .query::<AuditQuery>()
        .answers::<Page<AuditEntry>>(),
        Route::get(
            "/v1/audit/journals",
            Role::Operator,
            "Verify journal hash chains and the bodies they reference; for all-tenant callers, also the chain over all journals",
            move |session: Session, query: InQuery<WalkQuery>| verify(Arc::clone(&under_way), session, query),
        )
        .query::<WalkQuery>()
        .answers::<AuditReport>(),
    ]
}

async fn trail(
    session: Session,
    InQuery(query): InQuery<AuditQuery>,
) -> Result<Json<Page<AuditEntry>>, Problem> {
    let rows_max = pages::length(query.limit, PAGE_ROWS_MAX)?;
    let rows = session.colony.upkeep.audit(query.before, rows_max).await?;
    let last = rows.last().filter(|_| rows.len() >= rows_max);
    let next = last.map(|entry| entry.number.to_string());
    Ok(Json(Page { rows, next }))
}

async fn verify(
    under_way: Arc<Shares>,
    session: Session,
    InQuery(query): InQuery<WalkQuery>,
) -> Result<Response, Problem> {
    let room = under_way.of(session.caller.tenant.as_ref());
    let Ok(permit) = room.try_acquire_owned() else {
        let message = "you already have an audit in progress; retry when it has finished";
        let busy = Problem(UserError::new(&codes::SERVER_BUSY, message));
        return Ok(busy.with_status(StatusCode::TOO_MANY_REQUESTS));
    };
    let jobs = session.colony.jobs;
    let mut walking = Box::pin(async move {
        let _permit = permit;
        jobs.verify(query.job_id).await
    });
    if let Ok(report) = time::timeout(AT_ONCE, &mut walking).await {
        return Ok(Json(report?).into_response());
    }
    let pieces = stream::unfold(Some(walking), |walking| async move {
        let mut walking = walking?;
        Some(match time::timeout(SILENCE_MAX, &mut walking).await {
            Ok(report) => (written(report), None),
            Err(_) => (Ok(Bytes::from_static(b" ")), Some(walking)),
        })
    });
    let kind = [(CONTENT_TYPE, "application/json")];
    Ok((kind, Body::from_stream(pieces)).into_response())
}

/// Encodes the report that ends a streamed response. The status has already been sent, so an error aborts the
/// connection.
fn written(report: Result<AuditReport, UserError>) -> Result<Bytes, axum::Error> {
    let json = serde_json::to_vec(&report.map_err(axum::Error::new)?);
    json.map(Bytes::from).map_err(axum::Error::new)
}

#[cfg(test)]
mod tests;
