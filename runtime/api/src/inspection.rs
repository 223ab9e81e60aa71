//! Read-only routes for the caller's identity, the daemon's activity, and views assembled from the rows of jobs.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::sync::Arc;

use anthill_contracts::id::{JobId, TaskId, TenantId};
use anthill_contracts::knowledge::report::Reach;
use anthill_contracts::ports::colony::ColonyGate;
use anthill_contracts::ports::identity::Role;
use anthill_contracts::ports::inspection::{Activity, CitedSource, Spending};
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::eval::RecordedJob;
use crate::extract::{InPath, InQuery, Session};
use crate::problem::Problem;
use crate::route::Route;
use crate::team::TeamMember;
use crate::transcript::{self, Transcript, TranscriptQuery};
use crate::tree::{Tree, TreeQuery};
use crate::trend::{self, Trend};
use crate::wire::{JobPath, SignalPath, TaskPath};

type Gate = Extension<Arc<dyn ColonyGate>>;

type Answer<T> = Result<Json<T>, Problem>;

/// The caller of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Identity {
    /// The name that the audit log records.
    pub name: String,
    /// The caller's role.
    pub role: Role,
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
    let viewer = Role::Viewer;
    vec![
        Route::get("/v1/me", viewer, "Show the caller's name, role and tenant", me).answers::<Identity>(),
        Route::get(
            "/v1/activity",
            viewer,
            "Show leases, workers, providers, triggers and webhooks",
            activity,
        )
        .answers::<Activity>(),
        Route::get(
            "/v1/spending",
            viewer,
            "Sum up the spending of stored jobs by day, model and bundle",
            spending,
        )
        .query::<SpendingQuery>()
        .answers::<Spending>(),
        Route::get(
            "/v1/jobs/{job_id}/eval",
            viewer,
            "Turn a finished job without documents into an eval's file",
            eval,
        )
        .answers_bytes(TOML),
        Route::get(
            "/v1/jobs/{job_id}/tree",
            viewer,
            "Sum up a job's tasks by plan node, and list those that match a filter",
            tree,
        )
        .query::<TreeQuery>()
        .answers::<Tree>(),
        Route::get(
            "/v1/jobs/{job_id}/team",
            viewer,
            "List a job's first 2,000 tasks by who delegated to whom, with those of its first 200 child jobs",
            team,
        )
        .answers::<Vec<TeamMember>>(),
        Route::get(
            "/v1/jobs/{job_id}/tasks/{task_id}/transcript",
            viewer,
            "Show a task's prompts, responses, tool calls, lessons and restarts",
            transcript,
        )
        .query::<TranscriptQuery>()
        .answers::<Transcript>(),
        Route::get(
            "/v1/jobs/{job_id}/citations/{number}",
            viewer,
            "Show a citation of a brief in its source document",
            citation,
        )
        .answers::<CitedSource>(),
        Route::get(
            "/v1/knowledge/trend",
            viewer,
            "Show the scores and costs of recent tasks over time, beside the control group",
            trend,
        )
        .answers::<Trend>(),
        Route::get(
            "/v1/knowledge/signals/{signal}/reach",
            Role::Operator,
            "Preview the impact of revoking a signal",
            reach,
        )
        .answers::<Reach>(),
    ]
}

async fn me(Session { caller, colony }: Session) -> Json<Identity> {
    Json(Identity {
        self_approval: colony.control.allows_self_approval() == Some(true),
        approver: caller.may_approve(),
        name: caller.name,
        role: caller.role,
        tenant: caller.tenant,
    })
}

async fn activity(session: Session, gate: Gate) -> Answer<Activity> {
    Ok(Json(gate.inspection(&session.caller)?.activity().await?))
}

async fn spending(session: Session, gate: Gate, InQuery(query): InQuery<SpendingQuery>) -> Answer<Spending> {
    let days = query.days.map_or(30, NonZeroU16::get);
    Ok(Json(gate.inspection(&session.caller)?.spending(days).await?))
}

async fn eval(session: Session, InPath(at): InPath<JobPath>) -> Result<impl IntoResponse, Problem> {
    let job = RecordedJob::read(&*session.colony.jobs, at.job_id).await?;
    Ok(([(CONTENT_TYPE, TOML)], job.into_lone_file()?))
}

async fn tree(
    session: Session,
    InPath(at): InPath<JobPath>,
    InQuery(query): InQuery<TreeQuery>,
) -> Answer<Tree> {
    Ok(Json(Tree::read(&*session.colony.jobs, at.job_id, &query).await?))
}

async fn team(session: Session, InPath(at): InPath<JobPath>) -> Answer<Vec<TeamMember>> {
    const TASKS_MAX: u64 = 2000;
    let jobs = &*session.colony.jobs;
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
    Ok(Json(TeamMember::all(jobs, at.job_id, tasks).await?))
}

async fn transcript(
    session: Session,
    InPath(at): InPath<TaskPath>,
    InQuery(query): InQuery<TranscriptQuery>,
) -> Answer<Transcript> {
    Ok(Json(
        transcript::read(&*session.colony.jobs, at.job_id, at.task_id, query.from).await?,
    ))
}

async fn citation(session: Session, gate: Gate, InPath(at): InPath<CitationPath>) -> Answer<CitedSource> {
    Ok(Json(
        gate.inspection(&session.caller)?
            .citation(at.job_id, at.number)
            .await?,
    ))
}

async fn trend(session: Session) -> Answer<Trend> {
    Ok(Json(Trend {
        periods: trend::read(&*session.colony.jobs).await?,
        benefit: session.colony.knowledge.benefit().await?.periods,
    }))
}

async fn reach(session: Session, gate: Gate, InPath(at): InPath<SignalPath>) -> Answer<Reach> {
    Ok(Json(gate.inspection(&session.caller)?.reach(at.signal).await?))
}
