//! Routes for rollouts and forks.

use anthill_contracts::job::provenance::ForkRequest;
use anthill_contracts::ports::identity::Role;
use anthill_contracts::ports::rollouts::{Rollout, RolloutRequest, ShadowReport};
use axum::Json;

use crate::extract::{InBody, InPath, InQuery, Session};
use crate::pages::part_of;
use crate::problem::Problem;
use crate::route::Route;
use crate::wire::{Abort, BundlePath, JobPath, ListQuery, Page, Submitted};

type Answer<T> = Result<Json<T>, Problem>;

const LISTED: &str = "the role `operator` for all tenants, if the bundle is listed in the configuration";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/rollouts",
            Role::Viewer,
            "List the latest rollout of each bundle",
            list,
        )
        .query::<ListQuery>()
        .answers::<Page<Rollout>>(),
        Route::post(
            "/v1/bundles/{name}/rollout",
            Role::Developer,
            "Start rolling out a new version of a bundle",
            start,
        )
        .requires(LISTED)
        .takes::<RolloutRequest>()
        .answers::<Rollout>(),
        Route::post(
            "/v1/bundles/{name}/rollout/advance",
            Role::Developer,
            "Start the next stage of a rollout now",
            advance,
        )
        .requires(LISTED)
        .answers::<Rollout>(),
        Route::post(
            "/v1/bundles/{name}/rollout/abort",
            Role::Developer,
            "Roll a rollout's candidate back, and withdraw what it taught",
            abort,
        )
        .requires(LISTED)
        .takes::<Abort>()
        .answers::<Rollout>(),
        Route::get(
            "/v1/bundles/{name}/rollout/shadow",
            Role::Developer,
            "Pair the shadows of a rollout with their live jobs",
            shadow,
        )
        .requires(LISTED)
        .answers::<ShadowReport>(),
        Route::post(
            "/v1/jobs/{job_id}/fork",
            Role::Developer,
            "Start a job that is served this one's record until its requests differ",
            fork,
        )
        .takes::<ForkRequest>()
        .answers::<Submitted>(),
    ]
}

async fn list(session: Session, InQuery(query): InQuery<ListQuery>) -> Answer<Page<Rollout>> {
    let place_of = |rollout: &Rollout| {
        format!(
            "{},{}",
            rollout.tenant.as_ref().map_or("", |tenant| tenant.as_str()),
            rollout.bundle
        )
    };
    part_of(session.colony.rollouts.list().await?, &query, place_of)
}

async fn start(
    session: Session,
    InPath(at): InPath<BundlePath>,
    InBody(request): InBody<RolloutRequest>,
) -> Answer<Rollout> {
    Ok(Json(session.colony.rollouts.start(at.name, request).await?))
}

async fn advance(session: Session, InPath(at): InPath<BundlePath>) -> Answer<Rollout> {
    Ok(Json(session.colony.rollouts.advance(at.name).await?))
}

async fn abort(
    session: Session,
    InPath(at): InPath<BundlePath>,
    InBody(abort): InBody<Abort>,
) -> Answer<Rollout> {
    Ok(Json(session.colony.rollouts.abort(at.name, abort.because).await?))
}

async fn shadow(session: Session, InPath(at): InPath<BundlePath>) -> Answer<ShadowReport> {
    Ok(Json(session.colony.rollouts.shadow_report(at.name).await?))
}

async fn fork(
    session: Session,
    InPath(at): InPath<JobPath>,
    InBody(request): InBody<ForkRequest>,
) -> Answer<Submitted> {
    Ok(Json(Submitted {
        job_id: session.colony.control.fork(at.job_id, request).await?,
    }))
}
