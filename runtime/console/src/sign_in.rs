//! Signing in with a key or a one-time link, and creating such links.

use anthill_api::Identity;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::identity::Credential;
use axum::Json;
use axum::body::Body;
use axum::http::header::AUTHORIZATION;
use axum::response::{IntoResponse as _, Response};
use maud::html;

use crate::api::Api;
use crate::sessions::{AuthTokenKind, Grant, random_secret, secrets_equal};
use crate::site::{FormFields, SiteContext, url_with_query};
use crate::visit::SESSION;
use crate::{layout, widgets};

/// The cookie that ties the sign-in form to its browser.
const FORM_COOKIE: &str = "form";

const FORM_BYTES_MAX: usize = 64 * 1024;

/// Returns the sign-in page, with the error of an earlier attempt, if any.
pub(crate) fn page(site: &SiteContext, next: &str, problem: Option<&UserError>) -> Response {
    let known = site
        .cookie(FORM_COOKIE)
        .filter(|nonce| nonce.bytes().all(|byte| byte.is_ascii_graphic()));
    let nonce = known.map_or_else(random_secret, str::to_owned);
    let hidden = html! {
        input type="hidden" name="csrf" value=(nonce);
        input type="hidden" name="next" value=(next);
    };
    // On a public console, require a click if there is a session, so that someone else's link cannot silently
    // replace it.
    let is_automatic = !site.settings.is_public || site.cookie(SESSION).is_none();
    let content = html! {
        h1 { "Sign in" }
        @if let Some(problem) = problem { (widgets::problem(problem)) }
        // The link's token is in the URL fragment, so it is never sent to server logs or link previews.
        form #link method="post" action="sign-in" hidden data-automatic[is_automatic] {
            (hidden)
            input type="hidden" name="link";
            button.primary { "Sign in with this link" }
        }
        @for provider in &site.settings.providers {
            a.button.primary href=(url_with_query("sign-in", &[("provider", &provider.name), ("next", next)])) { "Sign in with " (provider.name) }
        }
        form method="post" action="sign-in" {
            (hidden)
            label { "API key" input type="password" name="key" required autocomplete="current-password" placeholder="anthill_…"; }
            button.primary[site.settings.providers.is_empty()] { "Sign in" }
        }
        p.muted { "On the daemon's machine, " code { "anthill console" } " signs you in without a key." }
    };
    (
        site.set_cookie(FORM_COOKIE, &nonce, AuthTokenKind::Session.lifetime_seconds()),
        layout::signed_out_page(site, "Sign in", &content),
    )
        .into_response()
}

/// Handles the sign-in form.
pub(crate) async fn submit(site: &SiteContext, form: Body) -> Result<Response, UserError> {
    let form = FormFields::read(form, Some(FORM_BYTES_MAX)).await?;
    if !site
        .cookie(FORM_COOKIE)
        .is_some_and(|nonce| secrets_equal(nonce, form.get("csrf")))
    {
        let message = "the form has no valid CSRF token: allow cookies, and reload the page";
        return Err(UserError::new(&codes::CALLER_REFUSED, message));
    }
    let grant = match form.get("link") {
        "" => Grant::Key(form.get("key").to_owned()),
        link => site
            .console
            .take_grant(AuthTokenKind::Link, link)
            .await?
            .ok_or_else(|| {
                UserError::new(
                    &codes::CALLER_UNKNOWN,
                    "this link was used already or has expired: run `anthill console` for a new one",
                )
            })?,
    };
    Api::new(&site.api, grant.credential())
        .get::<Identity>("me", &[])
        .await?;
    start_session(site, grant, form.get("next")).await
}

/// Replaces the browser's session, and redirects to `next`.
pub(crate) async fn start_session(
    site: &SiteContext,
    grant: Grant,
    next: &str,
) -> Result<Response, UserError> {
    site.console
        .take_grant(AuthTokenKind::Session, site.cookie(SESSION).unwrap_or_default())
        .await?;
    let token = site.console.create_token(AuthTokenKind::Session, grant).await?;
    Ok((
        site.set_cookie(SESSION, &token, AuthTokenKind::Session.lifetime_seconds()),
        site.redirect(next, ""),
    )
        .into_response())
}

pub(crate) async fn sign_out(site: &SiteContext) -> Result<Response, UserError> {
    site.console
        .take_grant(AuthTokenKind::Session, site.cookie(SESSION).unwrap_or_default())
        .await?;
    Ok((
        site.set_cookie(SESSION, "", 0),
        site.redirect("sign-in", "You are signed out."),
    )
        .into_response())
}

/// Creates a one-time link that signs a browser in with the credential of this API request.
pub(crate) async fn create_link(site: &SiteContext) -> Result<Response, UserError> {
    let grant = match site.api.credential.clone() {
        Some(Credential::Key(key) | Credential::SignIn { token: key, .. }) => Grant::Key(key),
        Some(Credential::User(user)) => Grant::User(user),
        None => {
            return Err(UserError::new(
                &codes::CALLER_UNKNOWN,
                "the request has no API key",
            ));
        }
    };
    Api::new(&site.api, grant.credential())
        .get::<Identity>("me", &[])
        .await?;
    // A request over the Unix socket has no meaningful host.
    let url = if site.headers.contains_key(AUTHORIZATION) {
        site.public_url()
    } else {
        site.settings.url.clone()
    };
    let token = site.console.create_token(AuthTokenKind::Link, grant).await?;
    Ok(Json(format!("{url}/console/sign-in#{token}")).into_response())
}
