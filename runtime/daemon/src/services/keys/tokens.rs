//! Authentication by an identity provider's tokens, in addition to the daemon's API keys.
//!
//! The tenant and role come from signed claims, mapped by the current configuration. [`key_set`] decides which of a
//! provider's keys are valid and when to fetch them, and [`token`] decides whom a token identifies. If keys must be fetched,
//! a request waits a few seconds at most. Accepted tokens are not cached, because verification is cheap compared with a
//! request, and without a cache each token expires on time.

mod claims;
mod jwk;
mod key_set;
mod provider;
mod rejection;
mod signature;
#[cfg(test)]
mod testing;
mod token;
mod userinfo;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_api::metrics::TOKENS;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::identity::{Caller, Credential, Identities};
use anthill_contracts::ports::operations::IdentityProvider;
use futures::future::BoxFuture;

use super::Keys;
use crate::config::LiveConfig;
use provider::OidcKeyFetcher;
use rejection::{TokenRejection, TokenRejectionKind};
use userinfo::UserinfoCache;

/// Authenticates callers by API key or token. Clones share their state.
#[derive(Clone)]
pub(crate) struct KeyAndTokenAuthenticator(Arc<AuthenticatorInner>);

struct AuthenticatorInner {
    keys: Keys,
    serve: LiveConfig,
    clock: Arc<dyn Clock>,
    /// The identity providers, by issuer.
    providers: Mutex<BTreeMap<String, Arc<OidcKeyFetcher>>>,
    userinfo: UserinfoCache,
}

impl KeyAndTokenAuthenticator {
    /// Creates an authenticator from a daemon's keys and configured providers. Must be called within a tokio runtime.
    pub(crate) fn new(keys: Keys, serve: LiveConfig, clock: Arc<dyn Clock>) -> Self {
        let callers = Self(Arc::new(AuthenticatorInner {
            keys,
            serve,
            clock,
            providers: Mutex::default(),
            userinfo: UserinfoCache::new(),
        }));
        callers.reload();
        callers
    }

    /// Drops the providers that are no longer configured, and starts fetching the keys of new ones immediately, because
    /// a CLI command may time out before a provider responds.
    pub(crate) fn reload(&self) {
        let serve = self.0.serve.now();
        let is_named = |issuer: &String| serve.oidc.values().any(|config| config.issuer == *issuer);
        self.0.providers().retain(|issuer, _| is_named(issuer));
        for config in serve.oidc.values() {
            self.0.provider(&config.issuer);
        }
    }

    /// Reports whether each provider's keys can be fetched.
    pub(crate) async fn health(&self) -> Vec<IdentityProvider> {
        let serve = self.0.serve.now();
        // Start all providers before waiting for the first.
        let providers: Vec<(&String, Arc<OidcKeyFetcher>)> = serve
            .oidc
            .iter()
            .map(|(name, config)| (name, self.0.provider(&config.issuer)))
            .collect();
        let mut rows = Vec::new();
        for (name, provider) in providers {
            rows.push(IdentityProvider {
                name: name.clone(),
                trouble: provider.last_error().await,
            });
        }
        rows
    }
}

impl Identities for KeyAndTokenAuthenticator {
    fn identify(&self, credential: Credential) -> BoxFuture<'_, Result<Caller, UserError>> {
        Box::pin(async move {
            match credential {
                // Every token contains dots, and no API key does.
                Credential::Key(text) if text.contains('.') && !self.0.serve.now().oidc.is_empty() => {
                    self.0.authenticate_token(&text, &text).await
                }
                Credential::SignIn { token, access } => self.0.authenticate_token(&token, &access).await,
                other => self.0.keys.identify(other).await,
            }
        })
    }
}

impl AuthenticatorInner {
    async fn authenticate_token(&self, text: &str, access: &str) -> Result<Caller, UserError> {
        let found = self.verify_token(text, access).await;
        let outcome = found
            .as_ref()
            .map_or_else(|rejection| rejection.kind.as_str(), |_| "accepted");
        metrics::counter!(TOKENS, "outcome" => outcome).increment(1);
        found.map_err(|rejection| {
            let code = match rejection.kind {
                // The token may be valid, so the caller should retry with it rather than get a new one.
                TokenRejectionKind::KeysUnavailable => &codes::SERVER_BUSY,
                _ => &codes::CALLER_UNKNOWN,
            };
            UserError::new(code, format!("token rejected: {rejection}"))
        })
    }

    async fn verify_token(&self, text: &str, access: &str) -> Result<Caller, TokenRejection> {
        let issuer = token::unverified_issuer(text)?;
        let serve = self.serve.now();
        let named = serve.oidc.iter().find(|(_, config)| config.issuer == issuer);
        let (name, config) = named.ok_or(TokenRejectionKind::Issuer)?;
        let provider = self.provider(&issuer);
        let check = || {
            let known = provider.key_set();
            match known.keys(self.clock.mono()) {
                [] => Err(TokenRejectionKind::KeysUnavailable.into()),
                keys => token::verified_claims(text, keys, config, self.clock.now()),
            }
        };
        let mut verified = match check() {
            // The provider may have added a key since the last fetch.
            Err(TokenRejection {
                kind: TokenRejectionKind::Key | TokenRejectionKind::KeysUnavailable,
                ..
            }) => {
                provider.refresh().await;
                check()
            }
            found => found,
        }?;
        let mut problem = None;
        if claims::needs_userinfo(&verified, config) {
            problem = self
                .userinfo
                .add_missing_claims(&mut verified, &issuer, access)
                .await
                .err();
        }
        claims::caller_from_claims(&verified, name, config).map_err(|mut rejection| {
            if let Some((detail, problem)) = rejection.detail.as_mut().zip(problem) {
                *detail = format!("{detail}; cannot read the provider's `userinfo`: {problem}");
            }
            rejection
        })
    }

    /// Returns the provider of a configured issuer, starting it if necessary.
    fn provider(&self, issuer: &str) -> Arc<OidcKeyFetcher> {
        let mut providers = self.providers();
        let provider = providers
            .entry(issuer.to_owned())
            .or_insert_with(|| Arc::new(OidcKeyFetcher::start(issuer, Arc::clone(&self.clock))));
        Arc::clone(provider)
    }

    fn providers(&self) -> MutexGuard<'_, BTreeMap<String, Arc<OidcKeyFetcher>>> {
        self.providers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
