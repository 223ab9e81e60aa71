//! Admits browsers to `/v1/chat` by their tokens and origins. Such a token is valid for no other route.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::identity::{Caller, Credential, Role};
use axum::Router;
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_MAX_AGE, CACHE_CONTROL, ORIGIN,
};
use http::{HeaderValue, Method, StatusCode};

use super::{Authentication, Peer, Placed, asked_too_often, credential_of, holds_large_bodies};
use crate::chat::{self, EndUser};
use crate::extract::Session;
use crate::problem::Problem;
use crate::rates::LiveRates;
use crate::redaction;
use crate::route::JSON_BYTES_MAX;
use crate::shares::Shares;

/// The request limits of each end user.
const REQUESTS_PER_SECOND_MAX: usize = 10;
const REQUESTS_AT_ONCE_MAX: usize = 16;

struct Admission {
    server: Authentication,
    rates: LiveRates,
    under_way: Shares<Digest>,
    /// The part of each tenant's concurrent requests that browsers may use. The rest is reserved for its API keys,
    /// which approve the calls that browsers wait for.
    of_browsers: Shares,
}

pub(super) fn router(server: Authentication) -> Router {
    let admission = Admission {
        of_browsers: server.under_way.half(),
        server,
        rates: LiveRates::new(Arc::new(|| REQUESTS_PER_SECOND_MAX)),
        under_way: Shares::new(REQUESTS_AT_ONCE_MAX),
    };
    chat::router()
        .layer(DefaultBodyLimit::max(JSON_BYTES_MAX))
        .layer(middleware::from_fn(redaction::redact))
        .layer(middleware::from_fn_with_state(Arc::new(admission), admit))
        .layer(middleware::from_fn(allow_browsers))
}

/// Allows every origin in CORS, because a preflight has no token and cookies are not used. [`admit`] then compares the
/// request's origin with the token's.
async fn allow_browsers(request: Request, next: Next) -> Response {
    let mut response = if request.method() == Method::OPTIONS {
        let allowed = [
            (ACCESS_CONTROL_ALLOW_METHODS, "GET, POST"),
            (ACCESS_CONTROL_ALLOW_HEADERS, "authorization, *"),
            (ACCESS_CONTROL_MAX_AGE, "7200"),
        ];
        (StatusCode::NO_CONTENT, allowed).into_response()
    } else {
        next.run(request).await
    };
    response.headers_mut().extend(
        [(ACCESS_CONTROL_ALLOW_ORIGIN, "*"), (CACHE_CONTROL, "no-store")]
            .map(|(name, value)| (name, HeaderValue::from_static(value))),
    );
    response
}

async fn admit(
    State(admission): State<Arc<Admission>>,
    mut request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let server = &admission.server;
    let token = match credential_of(request.headers(), None) {
        Ok(Credential::Key(token)) => token,
        _ => String::new(),
    };
    let grant = server.gate.chat_grant(token).await?;
    if request
        .headers()
        .get(ORIGIN)
        .is_some_and(|origin| *origin != grant.terms.origin)
    {
        return Err(UserError::new(&codes::CALLER_REFUSED, "the token is for another origin: create it with this page's exact scheme, host and port as `origin`").into());
    }
    let tenant = grant.issuer.acting_tenant();
    let user = Digest::of(format!("{tenant}/{:?}", grant.terms.settings.user).as_bytes());
    // Responses are redacted for this caller.
    let caller = Caller {
        name: "the user".to_owned(),
        is_owner: false,
        ..grant.issuer.clone()
    };
    if let Err(seconds) = admission.rates.count(&user.to_string()) {
        return Ok(asked_too_often(&caller, seconds));
    }
    let [Ok(own), Ok(of_browsers), Ok(of_tenant)] = [
        admission.under_way.of(Some(&user)),
        admission.of_browsers.of(Some(&tenant)),
        server.under_way.of(Some(&tenant)),
    ]
    .map(tokio::sync::Semaphore::try_acquire_owned) else {
        return Ok(Problem(UserError::new(
            &codes::SERVER_BUSY,
            "the user or the tenant has too many open requests",
        ))
        .with_status(StatusCode::TOO_MANY_REQUESTS));
    };
    // Mark the connection only now, so that the connection of a rejected request can still be evicted.
    request
        .extensions()
        .get::<Peer>()
        .inspect(|peer| peer.identified());
    let _room = if holds_large_bodies(&request) {
        Some(server.room_for(Some(&tenant)).await?)
    } else {
        None
    };
    request.extensions_mut().insert(Session {
        colony: server.gate.enter(&caller)?,
        caller,
    });
    request.extensions_mut().insert(Arc::new(EndUser {
        conversations: server.gate.conversations(&grant.issuer)?,
        as_viewer: server.gate.conversations(&Caller {
            role: Role::Viewer,
            ..grant.issuer
        })?,
        terms: grant.terms,
    }));
    let response = next.run(request).await;
    Ok(response.map(|body| {
        [own, of_browsers, of_tenant]
            .into_iter()
            .fold(body, |body, place| {
                Body::new(Placed {
                    body,
                    _place: Some(place),
                })
            })
    }))
}
