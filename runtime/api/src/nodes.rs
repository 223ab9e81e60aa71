//! Routes for the fleet: listing nodes, creating join tokens, and revoking or draining nodes.

use anthill_contracts::ports::fleet::{
    DrainedNode, FleetNode, JoinToken, JoinTokenRequest, RevokedNode, RotatedAuthority,
};
use anthill_contracts::ports::identity::Role;
use axum::{Extension, Json};

use crate::extract::{InBody, InQuery, Session};
use crate::pages::part_of;
use crate::problem::Problem;
use crate::repeats::ToldOnce;
use crate::route::Route;
use crate::wire::{DrainChoice, ListQuery, NodeChoice, Page};

type Answer<T> = Result<Json<T>, Problem>;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/nodes",
            Role::Viewer,
            "List the fleet's nodes; all-tenant operators also see connection details",
            nodes,
        )
        .query::<ListQuery>()
        .answers::<Page<FleetNode>>(),
        Route::post(
            "/v1/join-tokens",
            Role::Admin,
            "Create a single-use join token, which is returned only once; requires access to all tenants",
            create_token,
        )
        .takes::<JoinTokenRequest>()
        .answers::<JoinToken>(),
        Route::post(
            "/v1/nodes/revoke",
            Role::Admin,
            "Revoke a node permanently; requires access to all tenants",
            revoke,
        )
        .takes::<NodeChoice>()
        .answers::<RevokedNode>(),
        Route::post(
            "/v1/nodes/drain",
            Role::Admin,
            "Hand a cluster node's jobs over to the other nodes; requires access to all tenants",
            drain,
        )
        .takes::<DrainChoice>()
        .answers::<DrainedNode>(),
        Route::post(
            "/v1/authority/rotate",
            Role::Admin,
            "Replace a cluster's certificate authority; requires access to all tenants",
            rotate_authority,
        )
        .answers::<RotatedAuthority>(),
    ]
}

async fn nodes(session: Session, InQuery(query): InQuery<ListQuery>) -> Answer<Page<FleetNode>> {
    let rows = session.colony.fleet.nodes().await?;
    part_of(rows, &query, |known| format!("{},{}", known.name, known.node))
}

async fn create_token(
    session: Session,
    InBody(request): InBody<JoinTokenRequest>,
) -> Result<(Extension<ToldOnce>, Json<JoinToken>), Problem> {
    let made = session.colony.fleet.create_token(request).await?;
    let again =
        "this request already created a join token, which is shown only once; create another".to_owned();
    Ok((Extension(ToldOnce(again)), Json(made)))
}

async fn revoke(session: Session, InBody(choice): InBody<NodeChoice>) -> Answer<RevokedNode> {
    Ok(Json(session.colony.fleet.revoke(choice.node).await?))
}

async fn drain(session: Session, InBody(choice): InBody<DrainChoice>) -> Answer<DrainedNode> {
    Ok(Json(session.colony.fleet.drain(choice.node).await?))
}

async fn rotate_authority(session: Session) -> Answer<RotatedAuthority> {
    Ok(Json(session.colony.fleet.rotate_authority().await?))
}
