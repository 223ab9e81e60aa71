//! Routes for the fleet: listing nodes, creating join tokens, and revoking or draining nodes.

use anthill_contracts::ports::fleet::{
    DrainedNode, FleetNode, JoinToken, JoinTokenRequest, RevokedNode, RotatedAuthority,
};
use anthill_contracts::ports::identity::CallerRole;
use axum::{Extension, Json};

use crate::extract::{CallerSession, InBody, InQuery};
use crate::idempotency::OneTimeSecret;
use crate::pages::paginate_by_key;
use crate::problem::Problem;
use crate::route::Route;
use crate::wire::{DrainChoice, ListQuery, NodeChoice, Page};

type FleetResponse<T> = Result<Json<T>, Problem>;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/nodes",
            CallerRole::Viewer,
            "List the fleet's nodes; all-tenant operators also see connection details",
            nodes,
        )
        .query::<ListQuery>()
        .returns::<Page<FleetNode>>(),
        Route::post(
            "/v1/join-tokens",
            CallerRole::Admin,
            "Create a single-use join token, which is returned only once; requires access to all tenants",
            create_token,
        )
        .takes::<JoinTokenRequest>()
        .returns::<JoinToken>(),
        Route::post(
            "/v1/nodes/revoke",
            CallerRole::Admin,
            "Revoke a node permanently; requires access to all tenants",
            revoke,
        )
        .takes::<NodeChoice>()
        .returns::<RevokedNode>(),
        Route::post(
            "/v1/nodes/drain",
            CallerRole::Admin,
            "Hand a cluster node's jobs over to the other nodes; requires access to all tenants",
            drain,
        )
        .takes::<DrainChoice>()
        .returns::<DrainedNode>(),
        Route::post(
            "/v1/authority/rotate",
            CallerRole::Admin,
            "Replace a cluster's certificate authority; requires access to all tenants",
            rotate_authority,
        )
        .returns::<RotatedAuthority>(),
    ]
}

async fn nodes(session: CallerSession, InQuery(query): InQuery<ListQuery>) -> FleetResponse<Page<FleetNode>> {
    let rows = session.services.fleet.nodes().await?;
    paginate_by_key(rows, &query, |known| format!("{},{}", known.name, known.node))
}

async fn create_token(
    session: CallerSession,
    InBody(request): InBody<JoinTokenRequest>,
) -> Result<(Extension<OneTimeSecret>, Json<JoinToken>), Problem> {
    let made = session.services.fleet.create_token(request).await?;
    let again =
        "this request already created a join token, which is shown only once; create another".to_owned();
    Ok((Extension(OneTimeSecret(again)), Json(made)))
}

async fn revoke(session: CallerSession, InBody(choice): InBody<NodeChoice>) -> FleetResponse<RevokedNode> {
    Ok(Json(session.services.fleet.revoke(choice.node).await?))
}

async fn drain(session: CallerSession, InBody(choice): InBody<DrainChoice>) -> FleetResponse<DrainedNode> {
    Ok(Json(session.services.fleet.drain(choice.node).await?))
}

async fn rotate_authority(session: CallerSession) -> FleetResponse<RotatedAuthority> {
    Ok(Json(session.services.fleet.rotate_authority().await?))
}
