//! Read-only routes for the caller's identity, the daemon's activity, and views assembled from the rows of jobs.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::sync::Arc;

use anthill_contracts::id::{JobId, TaskId, TenantId};
use anthill_contracts::knowledge::report::RevocationImpact;
use anthill_contracts::ports::identity::CallerRole;
use anthill_contracts::ports::inspection::{CitedSource, DaemonActivity, SpendingReport};
use anthill_contracts::ports::services::ServiceProvider;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::eval::RecordedJob;
use crate::extract::{CallerSession, InPath, InQuery};
use crate::problem::Problem;
use crate::route::Route;
use crate::team::TeamMember;
use crate::timeline::{self, Timeline};
use crate::transcript::{self, Transcript, TranscriptQuery};
use crate::tree::{JobTaskTree, TreeQuery};
use crate::trend::{self, Trend};
use crate::wire::{JobPath, SignalPath, TaskPath};

type InspectionProvider = Extension<Arc<dyn ServiceProvider>>;

type InspectionResponse<T> = Result<Json<T>, Problem>;

/// The caller of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Identity {
    /// The name that the audit log records.
    pub name: String,
    /// The caller's role.
    pub role: CallerRole,
    /// The caller's tenant; null for access to all tenants.
    pub tenant: Option<TenantId>,
    /// Whether the caller may approve tool calls.
    pub approver: bool,
    /// Whether an approver may approve the calls of their own jobs.
    #[serde(default)]
    pub self_approval: bool,
}

#[derive(Deserialize)]
struct CitationPath {
    job_id: JobId,
    number: u32,
}

/// Selects the period of a report.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct SpendingQuery {
    /// Number of days up to and including today; defaults to 30.
    days: Option<NonZeroU16>,
}

const TOML: &str = "application/toml";

pub(crate) fn routes() -> Vec<Route> {
    let viewer = CallerRole::Viewer;
    vec![
        Route::get("/v1/me", viewer, "Show the caller's name, role and tenant", me).returns::<Identity>(),
        Route::get(
            "/v1/activity",
            viewer,
            "Show leases, workers, providers, triggers and webhooks",
            activity,
        )
        .returns::<DaemonActivity>(),
        Route::get(
            "/v1/spending",
            viewer,
            "Sum up the spending of stored jobs by day, model and bundle",
            spending,
        )
        .query::<SpendingQuery>()
        .returns::<SpendingReport>(),
        Route::get(
            "/v1/jobs/{job_id}/eval",
            viewer,
            "Turn a finished job without documents into an eval's file",
            eval,
        )
        .returns_bytes(TOML),
        Route::get(
            "/v1/jobs/{job_id}/tree",
            viewer,
            "Sum up a job's tasks by plan node, and list those that match a filter",
            tree,
        )
        .query::<TreeQuery>()
        .returns::<JobTaskTree>(),
        Route::get(
            "/v1/jobs/{job_id}/team",
            viewer,
            "List a job's first 2,000 tasks by who delegated to whom, with those of its first 200 child jobs",
            team,
        )
        .returns::<Vec<TeamMember>>(),
        Route::get(
            "/v1/jobs/{job_id}/timeline",
            viewer,
            "List when each step started and ended",
            timeline,
        )
        .returns::<Timeline>(),
        Route::get(
            "/v1/jobs/{job_id}/tasks/{task_id}/transcript",
            viewer,
            "Show a task's prompts, responses, tool calls, lessons and restarts",
            transcript,
        )
        .query::<TranscriptQuery>()
        .returns::<Transcript>(),
        Route::get(
            "/v1/jobs/{job_id}/citations/{number}",
            viewer,
            "Show a citation of a brief in its source document",
            citation,
        )
        .returns::<CitedSource>(),
        Route::get(
            "/v1/knowledge/trend",
            viewer,
            "Show the scores and costs of recent tasks over time, beside the control group",
            trend,
        )
        .returns::<Trend>(),
        Route::get(
            "/v1/knowledge/signals/{signal}/reach",
            CallerRole::Operator,
            "Preview the impact of revoking a signal",
            revocation_impact,
        )
        .returns::<RevocationImpact>(),
    ]
}

async fn me(CallerSession { caller, services }: CallerSession) -> Json<Identity> {
    Json(Identity {
        self_approval: services.control.allows_self_approval() == Some(true),
        approver: caller.may_approve(),
        name: caller.name,
        role: caller.role,
        tenant: caller.tenant,
    })
}

async fn activity(session: CallerSession, gate: InspectionProvider) -> InspectionResponse<DaemonActivity> {
    Ok(Json(gate.inspection(&session.caller)?.activity().await?))
}

async fn spending(
    session: CallerSession,
    gate: InspectionProvider,
    InQuery(query): InQuery<SpendingQuery>,
) -> InspectionResponse<SpendingReport> {
    let days = query.days.map_or(30, NonZeroU16::get);
    Ok(Json(gate.inspection(&session.caller)?.spending(days).await?))
}

async fn eval(session: CallerSession, InPath(at): InPath<JobPath>) -> Result<impl IntoResponse, Problem> {
    let job = RecordedJob::read(&*session.services.jobs, at.job_id).await?;
    Ok(([(CONTENT_TYPE, TOML)], job.into_standalone_file()?))
}

async fn tree(
    session: CallerSession,
    InPath(at): InPath<JobPath>,
    InQuery(query): InQuery<TreeQuery>,
) -> InspectionResponse<JobTaskTree> {
    Ok(Json(
        JobTaskTree::read(&*session.services.jobs, at.job_id, &query).await?,
    ))
}

async fn team(session: CallerSession, InPath(at): InPath<JobPath>) -> InspectionResponse<Vec<TeamMember>> {
    const TASKS_MAX: u64 = 2000;
    let jobs = &*session.services.jobs;
    let mut tasks = jobs.tasks_at(at.job_id, 0..TASKS_MAX).await?;
    // Sort by plan order, because the tasks of a `map` node are created after the tasks of later nodes.
    let plan = jobs.plan(at.job_id).await?;
    let positions: BTreeMap<&String, usize> = plan.iter().map(|node| &node.id).zip(1..).collect();
    let unplanned = |task_id| {
        if task_id == TaskId::planning(at.job_id) {
            0
        } else {
            usize::MAX
        }
    };
    tasks.sort_by_cached_key(|task| {
        positions
            .get(&task.node)
            .copied()
            .unwrap_or_else(|| unplanned(task.task_id))
    });
    Ok(Json(TeamMember::load_team(jobs, at.job_id, tasks).await?))
}

async fn timeline(session: CallerSession, InPath(at): InPath<JobPath>) -> InspectionResponse<Timeline> {
    Ok(Json(timeline::read(&*session.services.jobs, at.job_id).await?))
}

async fn transcript(
    session: CallerSession,
    InPath(at): InPath<TaskPath>,
    InQuery(query): InQuery<TranscriptQuery>,
) -> InspectionResponse<Transcript> {
    Ok(Json(
        transcript::read(&*session.services.jobs, at.job_id, at.task_id, query.from).await?,
    ))
}

async fn citation(
    session: CallerSession,
    gate: InspectionProvider,
    InPath(at): InPath<CitationPath>,
) -> InspectionResponse<CitedSource> {
    Ok(Json(
        gate.inspection(&session.caller)?
            .citation(at.job_id, at.number)
            .await?,
    ))
}

async fn trend(session: CallerSession) -> InspectionResponse<Trend> {
    Ok(Json(Trend {
        periods: trend::read(&*session.services.jobs).await?,
        benefit: session.services.knowledge.benefit().await?.periods,
    }))
}

async fn revocation_impact(
    session: CallerSession,
    gate: InspectionProvider,
    InPath(at): InPath<SignalPath>,
) -> InspectionResponse<RevocationImpact> {
    Ok(Json(gate.inspection(&session.caller)?.reach(at.signal).await?))
}
