//! Authenticates browsers on `/v1/chat` by their end-user token and origin. These tokens are valid for no
//! other route.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::identity::{Caller, CallerRole, Credential};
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

use super::{
    Authentication, BodyWithPermit, ConnectionPeer, extract_credential, holds_large_bodies, rate_limited,
};
use crate::chat::{self, EndUser};
use crate::extract::CallerSession;
use crate::problem::Problem;
use crate::rates::ReloadableRateLimiter;
use crate::redaction;
use crate::route::JSON_BYTES_MAX;
use crate::tenant_limits::TenantSemaphores;

/// The request limits of each end user.
const REQUESTS_PER_SECOND_MAX: usize = 10;
const CONCURRENT_REQUESTS_MAX: usize = 16;

struct EndUserAdmission {
    server: Authentication,
    rate_limiter: ReloadableRateLimiter,
    per_user: TenantSemaphores<Digest>,
    /// The share of each tenant's concurrent requests that browsers may use. The rest is reserved for callers
    /// with API keys, who must still be able to approve the tool calls that browsers are waiting for.
    browser_share: TenantSemaphores,
}

pub(super) fn router(server: Authentication) -> Router {
    let admission = EndUserAdmission {
        browser_share: server.in_flight.with_half_permits(),
        server,
        rate_limiter: ReloadableRateLimiter::new(Arc::new(|| REQUESTS_PER_SECOND_MAX)),
        per_user: TenantSemaphores::new(CONCURRENT_REQUESTS_MAX),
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
    State(admission): State<Arc<EndUserAdmission>>,
    mut request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let server = &admission.server;
    let token = match extract_credential(request.headers(), None) {
        Ok(Credential::Key(token)) => token,
        _ => String::new(),
    };
    let grant = server.services.chat_grant(token).await?;
    if request
        .headers()
        .get(ORIGIN)
        .is_some_and(|origin| *origin != grant.terms.origin)
    {
        return Err(UserError::new(&codes::CALLER_REFUSED, "the token is for another origin: create it with this page's exact scheme, host and port as `origin`").into());
    }
    let tenant = grant.issuer.acting_tenant();
    let user = Digest::of(format!("{tenant}/{:?}", grant.terms.settings.user).as_bytes());
    // This identity determines how responses are redacted.
    let caller = Caller {
        name: "the user".to_owned(),
        is_owner: false,
        ..grant.issuer.clone()
    };
    if let Err(seconds) = admission.rate_limiter.check(&user.to_string()) {
        return Ok(rate_limited(&caller, seconds));
    }
    let [Ok(own), Ok(of_browsers), Ok(of_tenant)] = [
        admission.per_user.semaphore(Some(&user)),
        admission.browser_share.semaphore(Some(&tenant)),
        server.in_flight.semaphore(Some(&tenant)),
    ]
    .map(tokio::sync::Semaphore::try_acquire_owned) else {
        return Ok(Problem(UserError::new(
            &codes::SERVER_BUSY,
            "the user or the tenant has too many open requests",
        ))
        .with_status(StatusCode::TOO_MANY_REQUESTS));
    };
    // Mark the connection as authenticated only after all checks, so that it can still be evicted if its
    // request is rejected.
    request
        .extensions()
        .get::<ConnectionPeer>()
        .inspect(|peer| peer.mark_identified());
    let _room = if holds_large_bodies(&request) {
        Some(server.acquire_large_body(Some(&tenant)).await?)
    } else {
        None
    };
    request.extensions_mut().insert(CallerSession {
        services: server.services.enter(&caller)?,
        caller,
    });
    request.extensions_mut().insert(Arc::new(EndUser {
        conversations: server.services.conversations(&grant.issuer)?,
        uploads: server.services.enter(&grant.issuer)?.uploads,
        as_viewer: server.services.conversations(&Caller {
            role: CallerRole::Viewer,
            ..grant.issuer
        })?,
        terms: grant.terms,
    }));
    let response = next.run(request).await;
    Ok(response.map(|body| {
        [own, of_browsers, of_tenant]
            .into_iter()
            .fold(body, |body, place| {
                Body::new(BodyWithPermit {
                    body,
                    _permit: Some(place),
                })
            })
    }))
}
