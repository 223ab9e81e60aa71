//! Authentication by an identity provider's tokens, in addition to the daemon's API keys.
//!
//! The tenant and role come from signed claims, mapped by the current configuration. [`key_set`] decides which of a
//! provider's keys are valid and when to fetch them, and [`token`] whom a token identifies. This module makes a request
//! wait for a provider, for a few seconds at most. Accepted tokens are not cached: verification costs less than a
//! request, and each token then expires on time.

mod claims;
mod jwk;
mod key_set;
mod provider;
mod refusal;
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
use provider::Provider;
use refusal::{Refusal, Rejection};
use userinfo::Userinfo;

/// Authenticates callers by API key or token. Clones share their state.
#[derive(Clone)]
pub(crate) struct KeysAndTokens(Arc<Shared>);

struct Shared {
    keys: Keys,
    serve: LiveConfig,
    clock: Arc<dyn Clock>,
    /// The identity providers, by issuer.
    providers: Mutex<BTreeMap<String, Arc<Provider>>>,
    userinfo: Userinfo,
}

impl KeysAndTokens {
    /// Creates an authenticator from a daemon's keys and configured providers. Must be called within a tokio runtime.
    pub(crate) fn new(keys: Keys, serve: LiveConfig, clock: Arc<dyn Clock>) -> Self {
        let callers = Self(Arc::new(Shared {
            keys,
            serve,
            clock,
            providers: Mutex::default(),
            userinfo: Userinfo::new(),
        }));
        callers.change();
        callers
    }

    /// Drops the providers that are no longer configured, and starts fetching the keys of new ones immediately, because
    /// a CLI command may time out before a provider responds.
    pub(crate) fn change(&self) {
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
        let providers: Vec<(&String, Arc<Provider>)> = serve
            .oidc
            .iter()
            .map(|(name, config)| (name, self.0.provider(&config.issuer)))
            .collect();
        let mut rows = Vec::new();
        for (name, provider) in providers {
            rows.push(IdentityProvider {
                name: name.clone(),
                trouble: provider.trouble().await,
            });
        }
        rows
    }
}

impl Identities for KeysAndTokens {
    fn identify(&self, credential: Credential) -> BoxFuture<'_, Result<Caller, UserError>> {
        Box::pin(async move {
            match credential {
                // Every token has dots, and no key has one.
                Credential::Key(text) if text.contains('.') && !self.0.serve.now().oidc.is_empty() => {
                    self.0.counted_holder(&text, &text).await
                }
                Credential::SignIn { token, access } => self.0.counted_holder(&token, &access).await,
                other => self.0.keys.identify(other).await,
            }
        })
    }
}

impl Shared {
    async fn counted_holder(&self, text: &str, access: &str) -> Result<Caller, UserError> {
        let found = self.holder(text, access).await;
        let outcome = found
            .as_ref()
            .map_or_else(|rejection| rejection.refusal.as_str(), |_| "accepted");
        metrics::counter!(TOKENS, "outcome" => outcome).increment(1);
        found.map_err(|rejection| {
            let code = match rejection.refusal {
                // The token may be valid, so the caller should retry with it rather than get a new one.
                Refusal::Away => &codes::SERVER_BUSY,
                _ => &codes::CALLER_UNKNOWN,
            };
            UserError::new(code, format!("token rejected: {rejection}"))
        })
    }

    async fn holder(&self, text: &str, access: &str) -> Result<Caller, Rejection> {
        let issuer = token::issuer_of(text)?;
        let serve = self.serve.now();
        let named = serve.oidc.iter().find(|(_, config)| config.issuer == issuer);
        let (name, config) = named.ok_or(Refusal::Issuer)?;
        let provider = self.provider(&issuer);
        let check = || {
            let known = provider.known();
            match known.keys(self.clock.mono()) {
                [] => Err(Refusal::Away.into()),
                keys => token::verified_claims(text, keys, config, self.clock.now()),
            }
        };
        let mut verified = match check() {
            // The provider may have added a key since the last fetch.
            Err(Rejection {
                refusal: Refusal::Key | Refusal::Away,
                ..
            }) => {
                provider.renew().await;
                check()
            }
            found => found,
        }?;
        let mut problem = None;
        if claims::needs_userinfo(&verified, config) {
            problem = self.userinfo.complete(&mut verified, &issuer, access).await.err();
        }
        claims::caller(&verified, name, config).map_err(|mut rejection| {
            if let Some((detail, problem)) = rejection.detail.as_mut().zip(problem) {
                *detail = format!("{detail}; cannot read the provider's `userinfo`: {problem}");
            }
            rejection
        })
    }

    /// Returns the provider of a configured issuer, starting it if necessary.
    fn provider(&self, issuer: &str) -> Arc<Provider> {
        let mut providers = self.providers();
        let provider = providers
            .entry(issuer.to_owned())
            .or_insert_with(|| Arc::new(Provider::start(issuer, Arc::clone(&self.clock))));
        Arc::clone(provider)
    }

    fn providers(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Provider>>> {
        self.providers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
