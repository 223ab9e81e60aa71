//! Signing in at an identity provider: the authorization code flow with PKCE.
//!
//! The state, nonce and PKCE verifier are all derived from one random secret in a browser cookie, so any node
//! can handle the callback.

use std::sync::Arc;

use anthill_api::{Decode as _, Identity, OAuthTokens, oauth_error, sign_in_endpoints};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use axum::response::{IntoResponse as _, Redirect, Response};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};
use serde_json::Value;

use crate::api::Api;
use crate::sessions::{Grant, derive_from_secret, random_secret, secrets_equal};
use crate::site::{FormFields, SignInProvider, SiteContext, url_with_query};

const COOKIE: &str = "flow";

/// The time allowed for signing in at the provider.
const FLOW_SECONDS: u64 = 900;

fn sign_in_error(why: impl std::fmt::Display) -> UserError {
    UserError::new(&codes::CALLER_UNKNOWN, format!("cannot sign in: {why}"))
}

fn find_provider<'a>(site: &'a SiteContext, name: &str) -> Result<&'a SignInProvider, UserError> {
    let found = site
        .settings
        .providers
        .iter()
        .find(|provider| provider.name == name);
    found.ok_or_else(|| sign_in_error("this identity provider is not configured"))
}

fn redirect_uri(site: &SiteContext) -> String {
    format!("{}/console/callback", site.public_url())
}

/// Redirects the browser to a provider.
pub(crate) async fn start(site: &SiteContext, name: &str, next: &str) -> Result<Response, UserError> {
    let provider = find_provider(site, name)?;
    let secret = random_secret();
    let mut page = sign_in_endpoints(&provider.issuer)
        .await
        .map_err(sign_in_error)?
        .authorization;
    let scopes = ["openid", "profile", "email"]
        .into_iter()
        .chain(provider.scopes.iter().map(String::as_str));
    page.query_pairs_mut().extend_pairs([
        ("response_type", "code"),
        ("client_id", &provider.client_id),
        ("redirect_uri", &redirect_uri(site)),
        ("scope", &scopes.collect::<Vec<_>>().join(" ")),
        ("state", &derive_from_secret("state", &secret)),
        ("nonce", &derive_from_secret("nonce", &secret)),
        (
            "code_challenge",
            &URL_SAFE_NO_PAD.encode(digest(
                &SHA256,
                derive_from_secret("verifier", &secret).as_bytes(),
            )),
        ),
        ("code_challenge_method", "S256"),
    ]);
    page.query_pairs_mut().extend_pairs(&provider.parameters);
    let flow = url_with_query("", &[("provider", name), ("secret", &secret), ("next", next)]);
    Ok((
        site.set_cookie(COOKIE, &flow[1..], FLOW_SECONDS),
        Redirect::to(page.as_str()),
    )
        .into_response())
}

/// Exchanges the callback's authorization code for a grant. Also returns the page that the person originally
/// requested.
pub(crate) async fn finish(site: &SiteContext, callback: &FormFields) -> Result<(Grant, String), UserError> {
    let flow = FormFields::parse(site.cookie(COOKIE).unwrap_or_default().as_bytes());
    let secret = flow.get("secret");
    if secret.is_empty() || !secrets_equal(callback.get("state"), &derive_from_secret("state", secret)) {
        return Err(sign_in_error(
            "the attempt has expired, or was started in another browser",
        ));
    }
    if !callback.get("error").is_empty() {
        let error = oauth_error(callback.get("error"), callback.get("error_description"));
        return Err(sign_in_error(format!("the provider responded with {error}")));
    }
    let provider = find_provider(site, flow.get("provider"))?;
    if !["", provider.issuer.as_str()].contains(&callback.get("iss")) {
        return Err(sign_in_error("the response is from another issuer"));
    }
    let uri = redirect_uri(site);
    let verifier = derive_from_secret("verifier", secret);
    let grant = [
        ("grant_type", "authorization_code"),
        ("code", callback.get("code")),
        ("redirect_uri", &uri),
        ("code_verifier", &verifier),
    ];
    let tokens = request_tokens(site, provider, &grant).await?;
    let claims = tokens
        .id_token
        .as_deref()
        .and_then(|token| URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok());
    let claims = Value::decode(&claims.unwrap_or_default()).unwrap_or_default();
    if claims["nonce"] != derive_from_secret("nonce", secret) {
        return Err(sign_in_error("the ID token belongs to another attempt"));
    }
    Ok((
        accepted_grant(site, provider, tokens).await?,
        flow.get("next").to_owned(),
    ))
}

/// Exchanges a refresh token for a new grant.
pub(crate) async fn renew(site: &SiteContext, name: &str, refresh: &str) -> Result<Grant, UserError> {
    let provider = find_provider(site, name)?;
    let mut tokens = request_tokens(
        site,
        provider,
        &[("grant_type", "refresh_token"), ("refresh_token", refresh)],
    )
    .await?;
    tokens.refresh_token.get_or_insert_with(|| refresh.to_owned());
    accepted_grant(site, provider, tokens).await
}

async fn request_tokens(
    site: &SiteContext,
    provider: &SignInProvider,
    grant: &[(&str, &str)],
) -> Result<OAuthTokens, UserError> {
    let mut secret = None;
    if let Some(of) = provider.client_secret.clone() {
        let vault = Arc::clone(&site.console.vault);
        let value = tokio::task::spawn_blocking(move || vault.value(&of))
            .await
            .map_err(sign_in_error)?
            .map_err(|problem| {
                tracing::warn!(
                    provider = provider.name,
                    problem,
                    "cannot read the console's client secret"
                );
                sign_in_error("the daemon cannot read `client_secret`; its log has the reason")
            })?;
        secret = Some(value);
    }
    let endpoints = sign_in_endpoints(&provider.issuer).await.map_err(sign_in_error)?;
    let tokens = endpoints
        .request_tokens(grant, &provider.client_id, secret.as_deref())
        .await;
    tokens.map_err(sign_in_error)
}

/// Returns a grant for the first token that the API accepts. The ID token is tried before the access token.
async fn accepted_grant(
    site: &SiteContext,
    provider: &SignInProvider,
    tokens: OAuthTokens,
) -> Result<Grant, UserError> {
    let mut rejection = None;
    for token in [tokens.id_token, tokens.access_token.clone()]
        .into_iter()
        .flatten()
    {
        let grant = Grant::Token {
            token,
            provider: provider.name.clone(),
            refresh: tokens.refresh_token.clone(),
            access: tokens.access_token.clone(),
        };
        match Api::new(&site.api, grant.credential())
            .get::<Identity>("me", &[])
            .await
        {
            Ok(_) => return Ok(grant),
            Err(problem) => drop(rejection.get_or_insert(problem)),
        }
    }
    Err(rejection.unwrap_or_else(|| sign_in_error("the provider issued no token")))
}
