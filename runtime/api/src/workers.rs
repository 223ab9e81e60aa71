//! The API routes for SDK workers.

use std::borrow::Cow;
use std::sync::Arc;

use anthill_contracts::job::protocol::ProgramMessage;
use anthill_contracts::ports::gateway::{
    DeclarationOutcome, Heartbeat, LeaseRequest, LeaseResponse, LostLeases, MessageResponse, RoleDeclaration,
    TaskMessage,
};
use anthill_contracts::ports::identity::CallerRole;
use anthill_contracts::ports::services::ServiceProvider;
use anthill_text::long_integer::quote_long_integers;
use axum::{Extension, Json};

use crate::extract::{BodyPermit, CallerSession, InBody, InBytes, parse_body};
use crate::problem::Problem;
use crate::route::Route;

/// The path to which workers send the messages of leased tasks.
pub(crate) const MESSAGES_PATH: &str = "/v1/worker/messages";

type ProviderExtension = Extension<Arc<dyn ServiceProvider>>;

type WorkerRouteResult<T> = Result<Json<T>, Problem>;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::post(
            "/v1/worker/roles",
            CallerRole::Developer,
            "Declare a role that workers run, as a bundle of the same name",
            declare,
        )
        .takes::<RoleDeclaration>()
        .returns::<DeclarationOutcome>(),
        Route::post(
            "/v1/worker/lease",
            CallerRole::Developer,
            "Wait for tasks of some roles, and lease them",
            lease,
        )
        .takes::<LeaseRequest>()
        .returns::<LeaseResponse>(),
        Route::post(
            MESSAGES_PATH,
            CallerRole::Developer,
            "Send a numbered message of a leased task",
            send,
        )
        .takes::<TaskMessage>()
        .returns::<MessageResponse>(),
        Route::post(
            "/v1/worker/heartbeat",
            CallerRole::Developer,
            "Extend leases, and learn which have ended",
            heartbeat,
        )
        .takes::<Heartbeat>()
        .returns::<LostLeases>(),
    ]
}

async fn declare(
    session: CallerSession,
    gate: ProviderExtension,
    InBytes(body): InBytes,
) -> WorkerRouteResult<DeclarationOutcome> {
    let role = parse_body(&body)?;
    Ok(Json(gate.gateway(&session.caller)?.declare(role).await?))
}

async fn lease(
    session: CallerSession,
    gate: ProviderExtension,
    InBody(request): InBody<LeaseRequest>,
) -> WorkerRouteResult<LeaseResponse> {
    Ok(Json(gate.gateway(&session.caller)?.lease(request).await?))
}

async fn send(
    session: CallerSession,
    gate: ProviderExtension,
    _share: BodyPermit,
    InBytes(body): InBytes,
) -> WorkerRouteResult<MessageResponse> {
    let message = parse_message(&body)?;
    Ok(Json(gate.gateway(&session.caller)?.send(message).await?))
}

/// Long integers become strings, as they do in a local program's messages.
fn parse_message(body: &[u8]) -> Result<TaskMessage, Problem> {
    let parsed: TaskMessage = parse_body(body)?;
    if !matches!(parsed.message, Some(ProgramMessage::Ask(_)))
        && let Ok(Cow::Owned(exact)) = str::from_utf8(body).map(quote_long_integers)
    {
        return parse_body(exact.as_bytes());
    }
    Ok(parsed)
}

async fn heartbeat(
    session: CallerSession,
    gate: ProviderExtension,
    InBody(heartbeat): InBody<Heartbeat>,
) -> WorkerRouteResult<LostLeases> {
    Ok(Json(gate.gateway(&session.caller)?.heartbeat(heartbeat).await?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_integer_keeps_its_digits() {
        let body = br#"{"token": "t", "n": 1, "message": {"finish": 89014103211118510720}}"#;
        let message = parse_message(body).ok().and_then(|parsed| parsed.message);
        assert_eq!(
            message,
            Some(ProgramMessage::Finish("89014103211118510720".into()))
        );
    }
}
