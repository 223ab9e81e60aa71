//! The API routes for SDK workers.

use std::sync::Arc;

use anthill_contracts::ports::colony::ColonyGate;
use anthill_contracts::ports::gateway::{
    Declared, Heartbeat, LeaseRequest, Leased, LostLeases, MessageResponse, RoleDeclaration, TaskMessage,
};
use anthill_contracts::ports::identity::Role;
use axum::{Extension, Json};

use crate::extract::{BodyShare, InBody, Session};
use crate::problem::Problem;
use crate::route::Route;

/// The path to which workers send the messages of leased tasks.
pub(crate) const MESSAGES: &str = "/v1/worker/messages";

type Gate = Extension<Arc<dyn ColonyGate>>;

type Answer<T> = Result<Json<T>, Problem>;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::post(
            "/v1/worker/roles",
            Role::Developer,
            "Declare a role that workers run, as a bundle of the same name",
            declare,
        )
        .takes::<RoleDeclaration>()
        .answers::<Declared>(),
        Route::post(
            "/v1/worker/lease",
            Role::Developer,
            "Wait for tasks of some roles, and lease them",
            lease,
        )
        .takes::<LeaseRequest>()
        .answers::<Leased>(),
        Route::post(
            MESSAGES,
            Role::Developer,
            "Send a numbered message of a leased task",
            send,
        )
        .takes::<TaskMessage>()
        .answers::<MessageResponse>(),
        Route::post(
            "/v1/worker/heartbeat",
            Role::Developer,
            "Extend leases, and learn which have ended",
            heartbeat,
        )
        .takes::<Heartbeat>()
        .answers::<LostLeases>(),
    ]
}

async fn declare(session: Session, gate: Gate, InBody(role): InBody<RoleDeclaration>) -> Answer<Declared> {
    Ok(Json(gate.gateway(&session.caller)?.declare(role).await?))
}

async fn lease(session: Session, gate: Gate, InBody(request): InBody<LeaseRequest>) -> Answer<Leased> {
    Ok(Json(gate.gateway(&session.caller)?.lease(request).await?))
}

async fn send(
    session: Session,
    gate: Gate,
    _share: BodyShare,
    InBody(message): InBody<TaskMessage>,
) -> Answer<MessageResponse> {
    Ok(Json(gate.gateway(&session.caller)?.send(message).await?))
}

async fn heartbeat(session: Session, gate: Gate, InBody(heartbeat): InBody<Heartbeat>) -> Answer<LostLeases> {
    Ok(Json(gate.gateway(&session.caller)?.heartbeat(heartbeat).await?))
}
