//! Routes for tool calls: approvals, the effect ledger, compensation and the audit of calls.
//!
//! Approving and resolving need a permission that is separate from the roles, so these routes require only
//! `viewer` and the service checks the permission.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::call::{ApprovalVerdict, CallState, Resolution};
use anthill_contracts::ports::calls::{CallAudit, CallAuditQuery, CallCursor, CallFilter, CallView};
use anthill_contracts::ports::identity::CallerRole;
use axum::Json;
use http::StatusCode;
use serde_json::Value;

use crate::extract::{CallerSession, InBody, InPath, InQuery};
use crate::pages::page_size;
use crate::problem::Problem;
use crate::route::Route;
use crate::wire::{ApprovalPath, ApproveBody, CallPath, CallsQuery, Denial, JobPath, Page};

/// Default number of calls on a page.
const CALLS_DEFAULT: usize = 100;

/// The permission needed to answer an approval request.
const APPROVER: &str = "the permission `approver` or the role `admin`";

pub(crate) fn routes() -> Vec<Route> {
    approval_routes().into_iter().chain(effect_routes()).collect()
}

fn approval_routes() -> [Route; 4] {
    let viewer = CallerRole::Viewer;
    [
        Route::get(
            "/v1/approvals",
            viewer,
            "List calls that need approval, oldest job first; without `state`, those that are waiting",
            list_approvals,
        )
        .query::<CallsQuery>()
        .returns::<Page<CallView>>(),
        Route::get(
            "/v1/approvals/{approval_id}",
            viewer,
            "Show the call that an approval covers",
            show_approval,
        )
        .returns::<CallView>(),
        Route::post(
            "/v1/approvals/{approval_id}/approve",
            viewer,
            "Approve a call, optionally with edited arguments",
            approve,
        )
        .requires(APPROVER)
        .takes::<ApproveBody>()
        .returns::<CallView>(),
        Route::post(
            "/v1/approvals/{approval_id}/deny",
            viewer,
            "Deny a call, with a reason that the agent reads",
            deny,
        )
        .requires(APPROVER)
        .takes::<Denial>()
        .returns::<CallView>(),
    ]
}

fn effect_routes() -> [Route; 5] {
    let viewer = CallerRole::Viewer;
    [
        Route::get(
            "/v1/effects",
            viewer,
            "List the effect ledger, oldest job first: every write, and every other call that a rule applied to",
            list_effects,
        )
        .query::<CallsQuery>()
        .returns::<Page<CallView>>(),
        Route::get(
            "/v1/effects/{call_id}",
            viewer,
            "Show one call with its complete result",
            show_effect,
        )
        .returns::<CallView>(),
        Route::post(
            "/v1/effects/{call_id}/resolve",
            viewer,
            "Record whether a write in doubt took effect",
            resolve,
        )
        .requires("the permission `approver`, or the role `operator` or higher")
        .takes::<Resolution>()
        .returns::<CallView>(),
        Route::post(
            "/v1/jobs/{job_id}/compensate",
            CallerRole::Developer,
            "Start undoing the writes of a job that has ended, latest first",
            compensate,
        ),
        Route::get(
            "/v1/audit/calls",
            CallerRole::Operator,
            "List every tool call with its decision, approvers, key and outcome",
            audit,
        )
        .query::<CallAuditQuery>()
        .returns::<CallAudit>(),
    ]
}

async fn list_approvals(
    session: CallerSession,
    InQuery(mut query): InQuery<CallsQuery>,
) -> Result<Json<Page<CallView>>, Problem> {
    query.state.get_or_insert(CallState::Waiting);
    let Json(mut page) = list_effects(session, InQuery(query)).await?;
    page.rows.retain(|call| call.row.approval.is_some());
    Ok(Json(page))
}

async fn list_effects(
    session: CallerSession,
    InQuery(query): InQuery<CallsQuery>,
) -> Result<Json<Page<CallView>>, Problem> {
    let after = query.after.as_deref().map(str::parse).transpose();
    let filter = CallFilter {
        tenant: None,
        job_id: query.job_id,
        state: query.state,
        id_prefix: query.id,
        after: after.map_err(|error: String| Problem::rejected(StatusCode::BAD_REQUEST, &error))?,
        rows_max: page_size(query.limit, CALLS_DEFAULT)?,
    };
    let jobs = session.services.jobs;
    let rows = jobs.calls(filter.clone()).await?;
    let Some(last) = rows.last() else {
        return Ok(Json(Page { rows, next: None }));
    };
    let cursor = CallCursor {
        job_id: last.row.job_id,
        position: last.row.position,
    };
    // A page is also limited in bytes, so a short one need not be the last.
    let following = jobs.calls(CallFilter {
        after: Some(cursor),
        rows_max: 1,
        ..filter
    });
    let next = (!following.await?.is_empty()).then(|| cursor.to_string());
    Ok(Json(Page { rows, next }))
}

async fn show_approval(
    session: CallerSession,
    InPath(at): InPath<ApprovalPath>,
) -> Result<Json<CallView>, Problem> {
    show_call(&session, "approval", at.approval_id.to_string()).await
}

async fn show_effect(
    session: CallerSession,
    InPath(at): InPath<CallPath>,
) -> Result<Json<CallView>, Problem> {
    show_call(&session, "effect", at.call_id.to_string()).await
}

async fn show_call(session: &CallerSession, noun: &str, id: String) -> Result<Json<CallView>, Problem> {
    let missing = UserError::new(&codes::CALL_NOT_FOUND, format!("no such {noun} {id}"));
    let filter = CallFilter {
        id_prefix: Some(id),
        rows_max: 1,
        ..CallFilter::default()
    };
    let found = session.services.jobs.calls(filter).await?.pop();
    Ok(Json(found.ok_or(missing)?))
}

async fn approve(
    session: CallerSession,
    InPath(at): InPath<ApprovalPath>,
    InBody(body): InBody<ApproveBody>,
) -> Result<Json<CallView>, Problem> {
    let edited = body.arguments.map(|fields| Arc::new(Value::Object(fields)));
    let verdict = edited.map_or(ApprovalVerdict::Approve, ApprovalVerdict::Edit);
    Ok(Json(
        session.services.control.approve(at.approval_id, verdict).await?,
    ))
}

async fn deny(
    session: CallerSession,
    InPath(at): InPath<ApprovalPath>,
    InBody(body): InBody<Denial>,
) -> Result<Json<CallView>, Problem> {
    let verdict = ApprovalVerdict::Deny(body.because);
    Ok(Json(
        session.services.control.approve(at.approval_id, verdict).await?,
    ))
}

async fn resolve(
    session: CallerSession,
    InPath(at): InPath<CallPath>,
    InBody(resolution): InBody<Resolution>,
) -> Result<Json<CallView>, Problem> {
    Ok(Json(
        session.services.control.resolve(at.call_id, resolution).await?,
    ))
}

async fn compensate(session: CallerSession, InPath(at): InPath<JobPath>) -> Result<(), Problem> {
    Ok(session.services.control.compensate(at.job_id).await?)
}

async fn audit(
    session: CallerSession,
    InQuery(query): InQuery<CallAuditQuery>,
) -> Result<Json<CallAudit>, Problem> {
    Ok(Json(session.services.jobs.audit_calls(query).await?))
}

#[cfg(test)]
mod tests;
