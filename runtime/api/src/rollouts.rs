//! Routes for rollouts and forks.

use anthill_contracts::job::provenance::ForkRequest;
use anthill_contracts::ports::identity::CallerRole;
use anthill_contracts::ports::rollouts::{Rollout, RolloutRequest, ShadowReport};
use axum::Json;

use crate::extract::{CallerSession, InBody, InPath, InQuery};
use crate::pages::paginate_by_key;
use crate::problem::Problem;
use crate::route::Route;
use crate::wire::{Abort, BundlePath, JobPath, ListQuery, Page, SubmitResponse};

type RolloutResponse<T> = Result<Json<T>, Problem>;

const LISTED_BUNDLE_PERMISSION: &str =
    "the role `operator` for all tenants, if the bundle is listed in the configuration";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/rollouts",
            CallerRole::Viewer,
            "List the latest rollout of each bundle",
            list,
        )
        .query::<ListQuery>()
        .returns::<Page<Rollout>>(),
        Route::post(
            "/v1/bundles/{name}/rollout",
            CallerRole::Developer,
            "Start rolling out a new version of a bundle",
            start,
        )
        .requires(LISTED_BUNDLE_PERMISSION)
        .takes::<RolloutRequest>()
        .returns::<Rollout>(),
        Route::post(
            "/v1/bundles/{name}/rollout/advance",
            CallerRole::Developer,
            "Start the next stage of a rollout now",
            advance,
        )
        .requires(LISTED_BUNDLE_PERMISSION)
        .returns::<Rollout>(),
        Route::post(
            "/v1/bundles/{name}/rollout/abort",
            CallerRole::Developer,
            "Roll a rollout's candidate back, and withdraw what it taught",
            abort,
        )
        .requires(LISTED_BUNDLE_PERMISSION)
        .takes::<Abort>()
        .returns::<Rollout>(),
        Route::get(
            "/v1/bundles/{name}/rollout/shadow",
            CallerRole::Developer,
            "Pair the shadows of a rollout with their live jobs",
            shadow,
        )
        .requires(LISTED_BUNDLE_PERMISSION)
        .returns::<ShadowReport>(),
        Route::post(
            "/v1/jobs/{job_id}/fork",
            CallerRole::Developer,
            "Start a job that is served this one's record until its requests differ",
            fork,
        )
        .takes::<ForkRequest>()
        .returns::<SubmitResponse>(),
    ]
}

async fn list(session: CallerSession, InQuery(query): InQuery<ListQuery>) -> RolloutResponse<Page<Rollout>> {
    let place_of = |rollout: &Rollout| {
        format!(
            "{},{}",
            rollout.tenant.as_ref().map_or("", |tenant| tenant.as_str()),
            rollout.bundle
        )
    };
    paginate_by_key(session.services.rollouts.list().await?, &query, place_of)
}

async fn start(
    session: CallerSession,
    InPath(at): InPath<BundlePath>,
    InBody(request): InBody<RolloutRequest>,
) -> RolloutResponse<Rollout> {
    Ok(Json(session.services.rollouts.start(at.name, request).await?))
}

async fn advance(session: CallerSession, InPath(at): InPath<BundlePath>) -> RolloutResponse<Rollout> {
    Ok(Json(session.services.rollouts.advance(at.name).await?))
}

async fn abort(
    session: CallerSession,
    InPath(at): InPath<BundlePath>,
    InBody(abort): InBody<Abort>,
) -> RolloutResponse<Rollout> {
    Ok(Json(
        session.services.rollouts.abort(at.name, abort.because).await?,
    ))
}

async fn shadow(session: CallerSession, InPath(at): InPath<BundlePath>) -> RolloutResponse<ShadowReport> {
    Ok(Json(session.services.rollouts.shadow_report(at.name).await?))
}

async fn fork(
    session: CallerSession,
    InPath(at): InPath<JobPath>,
    InBody(request): InBody<ForkRequest>,
) -> RolloutResponse<SubmitResponse> {
    Ok(Json(SubmitResponse {
        job_id: session.services.control.fork(at.job_id, request).await?,
    }))
}
