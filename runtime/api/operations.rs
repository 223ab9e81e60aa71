//! Routes of operators: hold work back, look at tenants, keep the daemon in order.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::identity::Role;
use anthill_contracts::ports::operations::{
    Collection, CollectionRequest, Degradation, DegradeRequest, Health, Hold, HoldRequest, Reloaded, Scope,
    TenantRow,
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

/// What Prometheus expects of a page.
const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

type Answer<T> = Result<Json<T>, Problem>;

/// The routes of this file.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/holds", Role::Viewer, "List what is held back", holds)
            .query::<ListQuery>()
            .answers::<Page<Hold>>(),
        Route::post(
            "/v1/holds",
            Role::Developer,
            "Hold work back: nothing of it begins any more. Developers pause single jobs, operators everything",
            hold,
        )
        .takes::<HoldRequest>()
        .answers::<Hold>(),
        Route::delete(
            "/v1/holds",
            Role::Developer,
            "Let work go on that is held back; developers what they have paused themselves",
            lift,
        )
        .query::<ScopeQuery>(),
        Route::get("/v1/levels", Role::Viewer, "List what goes on with less", levels)
            .query::<ListQuery>()
            .answers::<Page<Degradation>>(),
        Route::post(
            "/v1/levels",
            Role::Operator,
            "Let work go on with less, or with all again",
            degrade,
        )
        .takes::<DegradeRequest>()
        .answers::<Degradation>(),
        Route::get(
            "/v1/tenants",
            Role::Viewer,
            "List tenants with what they do, spend and may spend",
            tenants,
        )
        .query::<ListQuery>()
        .answers::<Page<TenantRow>>(),
        Route::get("/v1/health", Role::Viewer, "Say how the daemon is", health).answers::<Health>(),
        Route::get(
            "/v1/metrics",
            Role::Metrics,
            "Tell the metrics of the daemon, as Prometheus reads them; for callers of all tenants",
            metrics,
        )
        .answers_bytes("text/plain"),
        Route::post(
            "/v1/reload",
            Role::Admin,
            "Read the configuration anew; for callers of all tenants",
            reload,
        )
        .answers::<Reloaded>(),
        Route::post(
            "/v1/collect",
            Role::Admin,
            "Remove what need not be kept any longer; for callers of all tenants",
            collect,
        )
        .takes::<CollectionRequest>()
        .answers::<Collection>(),
        Route::post(
            "/v1/jobs/{job_id}/keep",
            Role::Operator,
            "Keep an ended job whatever its age, or let go of it",
            keep,
        )
        .takes::<Keeping>(),
    ]
}

async fn holds(session: Session, InQuery(query): InQuery<ListQuery>) -> Answer<Page<Hold>> {
    let rows = session.colony.holds.list().await?;
    part_of(rows, &query, |hold| {
        place_of(hold.since, (hold.tenant.as_ref(), &hold.scope), &hold.by)
    })
}

/// Where something stands that was said of a part of the work: the oldest comes first.
fn place_of(since: Timestamp, (tenant, scope): (Option<&TenantId>, &Scope), by: &str) -> String {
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
        place_of(known.since, (known.tenant.as_ref(), &known.scope), &known.by)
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
        let message = format!("{name} belongs to one tenant, and metrics name all of them");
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

async fn keep(
    session: Session,
    InPath(at): InPath<JobPath>,
    InBody(keeping): InBody<Keeping>,
) -> Result<(), Problem> {
    Ok(session.colony.upkeep.keep(at.job_id, keeping.is_kept).await?)
}
