//! Routes for operators: holds, degradation levels, tenants, health and maintenance.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::erasure::{ErasureReport, ErasureRequest};
use anthill_contracts::ports::identity::CallerRole;
use anthill_contracts::ports::operations::{
    Collection, CollectionRequest, DaemonHealth, Degradation, DegradeRequest, FinalizeOutcome, Hold,
    HoldRequest, ReloadOutcome, TenantRow, WorkScope,
};
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use http::header::CONTENT_TYPE;

use crate::extract::{CallerSession, InBody, InPath, InQuery};
use crate::metrics::MetricsRenderer;
use crate::pages::paginate_by_key;
use crate::problem::Problem;
use crate::route::Route;
use crate::wire::{JobPath, KeepJobBody, ListQuery, Page, ScopeQuery};

/// The content type of the Prometheus text format.
const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

type OperatorResponse<T> = Result<Json<T>, Problem>;

/// Returns the routes that monitor and control a daemon.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/holds", CallerRole::Viewer, "List holds", holds)
            .query::<ListQuery>()
            .returns::<Page<Hold>>(),
        Route::post(
            "/v1/holds",
            CallerRole::Developer,
            "Place a hold, so that no new work starts in its scope. Developers can pause single jobs, operators any scope",
            hold,
        )
        .takes::<HoldRequest>()
        .returns::<Hold>(),
        Route::delete(
            "/v1/holds",
            CallerRole::Developer,
            "Lift a hold. Developers can lift only their own pauses",
            lift_hold,
        )
        .query::<ScopeQuery>(),
        Route::get("/v1/levels", CallerRole::Viewer, "List degradation levels", levels)
            .query::<ListQuery>()
            .returns::<Page<Degradation>>(),
        Route::post(
            "/v1/levels",
            CallerRole::Operator,
            "Set or clear a degradation level",
            degrade,
        )
        .takes::<DegradeRequest>()
        .returns::<Degradation>(),
        Route::get(
            "/v1/tenants",
            CallerRole::Viewer,
            "List tenants with their activity, spending and budgets",
            tenants,
        )
        .query::<ListQuery>()
        .returns::<Page<TenantRow>>(),
        Route::get("/v1/health", CallerRole::Viewer, "Report the daemon's health", health).returns::<DaemonHealth>(),
        Route::get(
            "/v1/metrics",
            CallerRole::Metrics,
            "Return the daemon's metrics in Prometheus format; requires access to all tenants",
            metrics,
        )
        .returns_bytes("text/plain"),
        Route::post(
            "/v1/reload",
            CallerRole::Admin,
            "Reload the configuration; requires access to all tenants",
            reload,
        )
        .returns::<ReloadOutcome>(),
    ]
}

/// Returns the routes that remove or retain data, and finalize its format.
pub(crate) fn data_routes() -> Vec<Route> {
    vec![
        Route::post(
            "/v1/collect",
            CallerRole::Admin,
            "Run garbage collection; requires access to all tenants",
            collect,
        )
        .takes::<CollectionRequest>()
        .returns::<Collection>(),
        Route::post(
            "/v1/erasures",
            CallerRole::Admin,
            "Erase a job, a conversation, an upload, an end user or a tenant with all copies; a dry run unless confirmed",
            erase,
        )
        .takes::<ErasureRequest>()
        .returns::<ErasureReport>(),
        Route::post(
            "/v1/nodes/finalize",
            CallerRole::Admin,
            "Finalize a cluster's upgrade, after which the previous version cannot join; requires access to all tenants",
            finalize,
        )
        .returns::<FinalizeOutcome>(),
        Route::post(
            "/v1/jobs/{job_id}/keep",
            CallerRole::Operator,
            "Exempt an ended job from retention limits, or remove the exemption",
            keep_job,
        )
        .takes::<KeepJobBody>(),
    ]
}

async fn holds(session: CallerSession, InQuery(query): InQuery<ListQuery>) -> OperatorResponse<Page<Hold>> {
    let rows = session.services.holds.list().await?;
    paginate_by_key(rows, &query, |hold| {
        sort_key(hold.since, hold.tenant.as_ref(), &hold.scope, &hold.by)
    })
}

/// Returns the sort key of a hold or a degradation level, which puts the oldest first.
fn sort_key(since: Timestamp, tenant: Option<&TenantId>, scope: &WorkScope, by: &str) -> String {
    let tenant = tenant.map_or("", TenantId::as_str);
    format!("{:016x},{tenant},{scope},{by}", since.0)
}

async fn hold(session: CallerSession, InBody(request): InBody<HoldRequest>) -> OperatorResponse<Hold> {
    Ok(Json(session.services.holds.hold(request).await?))
}

async fn lift_hold(session: CallerSession, InQuery(query): InQuery<ScopeQuery>) -> Result<(), Problem> {
    Ok(session.services.holds.lift(query.scope).await?)
}

async fn levels(
    session: CallerSession,
    InQuery(query): InQuery<ListQuery>,
) -> OperatorResponse<Page<Degradation>> {
    let rows = session.services.holds.degraded().await?;
    paginate_by_key(rows, &query, |known| {
        sort_key(known.since, known.tenant.as_ref(), &known.scope, &known.by)
    })
}

async fn degrade(
    session: CallerSession,
    InBody(request): InBody<DegradeRequest>,
) -> OperatorResponse<Degradation> {
    Ok(Json(session.services.holds.degrade(request).await?))
}

async fn tenants(
    session: CallerSession,
    InQuery(query): InQuery<ListQuery>,
) -> OperatorResponse<Page<TenantRow>> {
    let rows = session.services.tenants.tenants().await?;
    paginate_by_key(rows, &query, |row| row.tenant.to_string())
}

async fn health(session: CallerSession) -> OperatorResponse<DaemonHealth> {
    Ok(Json(session.services.upkeep.health().await?))
}

async fn metrics(
    session: CallerSession,
    Extension(page): Extension<MetricsRenderer>,
) -> Result<Response, Problem> {
    if session.caller.tenant.is_some() {
        let name = session.caller.name;
        let message = format!("{name} is limited to one tenant, but metrics cover all tenants");
        return Err(UserError::new(&codes::CALLER_REFUSED, message).into());
    }
    Ok(([(CONTENT_TYPE, PROMETHEUS_TEXT)], page()).into_response())
}

async fn reload(session: CallerSession) -> OperatorResponse<ReloadOutcome> {
    Ok(Json(session.services.upkeep.reload().await?))
}

async fn collect(
    session: CallerSession,
    InBody(request): InBody<CollectionRequest>,
) -> OperatorResponse<Collection> {
    Ok(Json(session.services.upkeep.collect(request).await?))
}

async fn erase(
    session: CallerSession,
    InBody(request): InBody<ErasureRequest>,
) -> OperatorResponse<ErasureReport> {
    Ok(Json(session.services.upkeep.erase_with_report(request).await?))
}

async fn finalize(session: CallerSession) -> OperatorResponse<FinalizeOutcome> {
    Ok(Json(session.services.upkeep.finalize().await?))
}

async fn keep_job(
    session: CallerSession,
    InPath(at): InPath<JobPath>,
    InBody(keeping): InBody<KeepJobBody>,
) -> Result<(), Problem> {
    Ok(session.services.upkeep.keep(at.job_id, keeping.is_kept).await?)
}
