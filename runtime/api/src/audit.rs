//! Routes for the audit log and for verifying journals.
//!
//! Verification can take longer than the request timeout. The response then starts with whitespace, which JSON allows, and
//! ends with the report. Clients need no special handling, and proxies do not mistake the silence for a broken connection.
//! This avoids storing reports and having clients poll for them.
//!
//! The store runs one verification at a time. A tenant may therefore have only one queued or running, so that it delays
//! other tenants by at most one verification.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::identity::CallerRole;
use anthill_contracts::ports::operations::AuditEntry;
use anthill_contracts::ports::services::PAGE_ROWS_MAX;
use anthill_contracts::ports::store::AuditReport;
use axum::Json;
use axum::body::{Body, Bytes};
use axum::response::{IntoResponse, Response};
use futures::stream;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use tokio::time;

use crate::extract::{CallerSession, InQuery};
use crate::pages;
use crate::problem::Problem;
use crate::route::Route;
use crate::tenant_limits::TenantSemaphores;
use crate::wire::{AuditQuery, Page, VerifyJournalsQuery};

/// The time to wait for a report before starting a streamed response. Until then, an error still gets its own status
/// code.
const STREAM_AFTER: Duration = Duration::from_secs(10);

/// The interval between the spaces that keep a streamed response alive.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// The maximum number of queued or running audits per tenant.
const AUDITS_PER_TENANT_MAX: usize = 1;

pub(crate) fn routes() -> Vec<Route> {
    let in_flight = Arc::new(TenantSemaphores::new(AUDITS_PER_TENANT_MAX));
    vec![
        Route::get(
            "/v1/audit",
            CallerRole::Operator,
            "List the daemon's audit log, newest first; single-tenant callers see only their tenant's entries",
            audit_log,
        )
        .query::<AuditQuery>()
        .returns::<Page<AuditEntry>>(),
        Route::get(
            "/v1/audit/journals",
            CallerRole::Operator,
            "Verify journal hash chains and the bodies they reference; for all-tenant callers, also the chain over all journals",
            move |session: CallerSession, query: InQuery<VerifyJournalsQuery>| verify(Arc::clone(&in_flight), session, query),
        )
        .query::<VerifyJournalsQuery>()
        .returns::<AuditReport>(),
    ]
}

async fn audit_log(
    session: CallerSession,
    InQuery(query): InQuery<AuditQuery>,
) -> Result<Json<Page<AuditEntry>>, Problem> {
    let rows_max = pages::page_size(query.limit, PAGE_ROWS_MAX)?;
    let rows = session.services.upkeep.audit(query.before, rows_max).await?;
    let last = rows.last().filter(|_| rows.len() >= rows_max);
    let next = last.map(|entry| entry.number.to_string());
    Ok(Json(Page { rows, next }))
}

async fn verify(
    in_flight: Arc<TenantSemaphores>,
    session: CallerSession,
    InQuery(query): InQuery<VerifyJournalsQuery>,
) -> Result<Response, Problem> {
    let room = in_flight.semaphore(session.caller.tenant.as_ref());
    let Ok(permit) = room.try_acquire_owned() else {
        let message = "you already have an audit in progress; retry when it has finished";
        let busy = Problem(UserError::new(&codes::SERVER_BUSY, message));
        return Ok(busy.with_status(StatusCode::TOO_MANY_REQUESTS));
    };
    let jobs = session.services.jobs;
    let mut walking = Box::pin(async move {
        let _permit = permit;
        jobs.verify(query.job_id).await
    });
    if let Ok(report) = time::timeout(STREAM_AFTER, &mut walking).await {
        return Ok(Json(report?).into_response());
    }
    let pieces = stream::unfold(Some(walking), |walking| async move {
        let mut walking = walking?;
        Some(match time::timeout(KEEP_ALIVE_INTERVAL, &mut walking).await {
            Ok(report) => (encode_report(report), None),
            Err(_) => (Ok(Bytes::from_static(b" ")), Some(walking)),
        })
    });
    let kind = [(CONTENT_TYPE, "application/json")];
    Ok((kind, Body::from_stream(pieces)).into_response())
}

/// Encodes the report that ends a streamed response. The status has already been sent, so an error aborts the
/// connection.
fn encode_report(report: Result<AuditReport, UserError>) -> Result<Bytes, axum::Error> {
    let json = serde_json::to_vec(&report.map_err(axum::Error::new)?);
    json.map(Bytes::from).map_err(axum::Error::new)
}

#[cfg(test)]
mod tests;
