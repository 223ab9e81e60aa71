//! Routes of the fleet: which nodes there are, who may join, and who has to leave.

use anthill_contracts::ports::fleet::{FleetNode, JoinToken, JoinTokenRequest, RevokedNode};
use anthill_contracts::ports::identity::Role;
use axum::{Extension, Json};

use crate::extract::{InBody, InQuery, Session};
use crate::pages::part_of;
use crate::problem::Problem;
use crate::repeats::ToldOnce;
use crate::route::Route;
use crate::wire::{ListQuery, NodeChoice, Page};

type Answer<T> = Result<Json<T>, Problem>;

/// The routes of this file.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/nodes",
            Role::Viewer,
            "List the nodes of the fleet; operators of all tenants are told how they are reached",
            nodes,
        )
        .query::<ListQuery>()
        .answers::<Page<FleetNode>>(),
        Route::post(
            "/v1/join-tokens",
            Role::Admin,
            "Make a token with which one node can join; for callers of all tenants. Its text is told once",
            create_token,
        )
        .takes::<JoinTokenRequest>()
        .answers::<JoinToken>(),
        Route::post(
            "/v1/nodes/revoke",
            Role::Admin,
            "Revoke a node for good; for callers of all tenants",
            revoke,
        )
        .takes::<NodeChoice>()
        .answers::<RevokedNode>(),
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
    let again = "this request has made a token, whose text is told once; make another one".to_owned();
    Ok((Extension(ToldOnce(again)), Json(made)))
}

async fn revoke(session: Session, InBody(choice): InBody<NodeChoice>) -> Answer<RevokedNode> {
    Ok(Json(session.colony.fleet.revoke(choice.node).await?))
}
