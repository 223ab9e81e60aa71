//! Routes for operators: holds, degradation levels, tenants, health and maintenance.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::erasure::{ErasureReport, ErasureRequest};
use anthill_contracts::ports::identity::Role;
use anthill_contracts::ports::operations::{
    Collection, CollectionRequest, Degradation, DegradeRequest, Finalized, Health, Hold, HoldRequest,
    Reloaded, Scope, TenantRow,
};
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use http::header::CONTENT_TYPE;

use crate::extract::{InBody, InPath, InQuery, Session};
use crate::metrics::MetricsPage;
use crate::pages::part_of;
use crate::problem::Problem;
use crate::route::Route;
use crate::wire::{JobPath, Keeping, ListQuery, Page, ScopeQuery};

/// The content type of the Prometheus text format.
const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

type Answer<T> = Result<Json<T>, Problem>;

/// Returns the routes that monitor and control a daemon.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/holds", Role::Viewer, "List holds", holds)
            .query::<ListQuery>()
            .answers::<Page<Hold>>(),
        Route::post(
            "/v1/holds",
            Role::Developer,
            "Place a hold, so that no new work starts in its scope. Developers can pause single jobs, operators any scope",
            hold,
        )
        .takes::<HoldRequest>()
        .answers::<Hold>(),
        Route::delete(
            "/v1/holds",
            Role::Developer,
            "Lift a hold. Developers can lift only their own pauses",
            lift,
        )
        .query::<ScopeQuery>(),
        Route::get("/v1/levels", Role::Viewer, "List degradation levels", levels)
            .query::<ListQuery>()
            .answers::<Page<Degradation>>(),
        Route::post(
            "/v1/levels",
            Role::Operator,
            "Set or clear a degradation level",
            degrade,
        )
        .takes::<DegradeRequest>()
        .answers::<Degradation>(),
        Route::get(
            "/v1/tenants",
            Role::Viewer,
            "List tenants with their activity, spending and budgets",
            tenants,
        )
        .query::<ListQuery>()
        .answers::<Page<TenantRow>>(),
        Route::get("/v1/health", Role::Viewer, "Report the daemon's health", health).answers::<Health>(),
        Route::get(
            "/v1/metrics",
            Role::Metrics,
            "Return the daemon's metrics in Prometheus format; requires access to all tenants",
            metrics,
        )
        .answers_bytes("text/plain"),
        Route::post(
            "/v1/reload",
            Role::Admin,
            "Reload the configuration; requires access to all tenants",
            reload,
        )
        .answers::<Reloaded>(),
    ]
}

/// Returns the routes that remove or retain data, and finalize its format.
pub(crate) fn data_routes() -> Vec<Route> {
    vec![
        Route::post(
            "/v1/collect",
            Role::Admin,
            "Run garbage collection; requires access to all tenants",
            collect,
        )
        .takes::<CollectionRequest>()
        .answers::<Collection>(),
        Route::post(
            "/v1/erasures",
            Role::Admin,
            "Erase a job, a conversation, an upload, an end user or a tenant with all copies; a dry run unless confirmed",
            erase,
        )
        .takes::<ErasureRequest>()
        .answers::<ErasureReport>(),
        Route::post(
            "/v1/nodes/finalize",
            Role::Admin,
            "Finalize a cluster's upgrade, after which the previous version cannot join; requires access to all tenants",
            finalize,
        )
        .answers::<Finalized>(),
        Route::post(
            "/v1/jobs/{job_id}/keep",
            Role::Operator,
            "Exempt an ended job from retention limits, or remove the exemption",
            keep,
        )
        .takes::<Keeping>(),
    ]
}

async fn holds(session: Session, InQuery(query): InQuery<ListQuery>) -> Answer<Page<Hold>> {
    let rows = session.colony.holds.list().await?;
    part_of(rows, &query, |hold| {
        place_of(hold.since, hold.tenant.as_ref(), &hold.scope, &hold.by)
    })
}

/// Returns the sort key of a hold or a degradation level, which puts the oldest first.
fn place_of(since: Timestamp, tenant: Option<&TenantId>, scope: &Scope, by: &str) -> String {
    let tenant = tenant.map_or("", TenantId::as_str);
    format!("{:016x},{tenant},{scope},{by}", since.0)
}

async fn hold(session: Session, InBody(request): InBody<HoldRequest>) -> Answer<Hold> {
    Ok(Json(session.colony.holds.hold(request).await?))
}

async fn lift(session: Session, InQuery(query): InQuery<ScopeQuery>) -> Result<(), Problem> {
    Ok(session.colony.holds.lift(query.scope).await?)
}

async fn levels(session: Session, InQuery(query): InQuery<ListQuery>) -> Answer<Page<Degradation>> {
    let rows = session.colony.holds.degraded().await?;
    part_of(rows, &query, |known| {
        place_of(known.since, known.tenant.as_ref(), &known.scope, &known.by)
    })
}

async fn degrade(session: Session, InBody(request): InBody<DegradeRequest>) -> Answer<Degradation> {
    Ok(Json(session.colony.holds.degrade(request).await?))
}

async fn tenants(session: Session, InQuery(query): InQuery<ListQuery>) -> Answer<Page<TenantRow>> {
    let rows = session.colony.tenants.tenants().await?;
    part_of(rows, &query, |row| row.tenant.to_string())
}

async fn health(session: Session) -> Answer<Health> {
    Ok(Json(session.colony.upkeep.health().await?))
}

async fn metrics(session: Session, Extension(page): Extension<MetricsPage>) -> Result<Response, Problem> {
    if session.caller.tenant.is_some() {
        let name = session.caller.name;
        let message = format!("{name} is limited to one tenant, but metrics cover all tenants");
        return Err(UserError::new(&codes::CALLER_REFUSED, message).into());
    }
    Ok(([(CONTENT_TYPE, PROMETHEUS_TEXT)], page()).into_response())
}

async fn reload(session: Session) -> Answer<Reloaded> {
    Ok(Json(session.colony.upkeep.reload().await?))
}

async fn collect(session: Session, InBody(request): InBody<CollectionRequest>) -> Answer<Collection> {
    Ok(Json(session.colony.upkeep.collect(request).await?))
}

async fn erase(session: Session, InBody(request): InBody<ErasureRequest>) -> Answer<ErasureReport> {
    Ok(Json(session.colony.upkeep.erase_with_report(request).await?))
}

async fn finalize(session: Session) -> Answer<Finalized> {
    Ok(Json(session.colony.upkeep.finalize().await?))
}

async fn keep(
    session: Session,
    InPath(at): InPath<JobPath>,
    InBody(keeping): InBody<Keeping>,
) -> Result<(), Problem> {
    Ok(session.colony.upkeep.keep(at.job_id, keeping.is_kept).await?)
}
