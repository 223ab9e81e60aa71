//! Claims that a provider leaves out of its tokens and serves at its `userinfo` endpoint.

use std::time::Duration;

use anthill_contracts::digest::Digest;
use moka::future::Cache;
use serde_json::{Map, Value};

use super::claims::VERIFICATION_FLAGS;

/// The time for which a response or a failure is cached.
const LIFETIME: Duration = Duration::from_mins(1);

/// Maximum number of access tokens with a cached response.
const TOKENS_MAX: u64 = 1024;

type Response = Result<Option<Map<String, Value>>, String>;

/// A cache of all providers' `userinfo` responses, by issuer and access token.
pub(super) struct UserinfoCache(Cache<Digest, Response>);

impl UserinfoCache {
    pub(super) fn new() -> Self {
        Self(
            Cache::builder()
                .max_capacity(TOKENS_MAX)
                .time_to_live(LIFETIME)
                .build(),
        )
    }

    /// Adds the claims that a verified token lacks.
    pub(super) async fn add_missing_claims(
        &self,
        claims: &mut Value,
        issuer: &str,
        access: &str,
    ) -> Result<(), String> {
        let key = Digest::of_parts([issuer.as_bytes(), access.as_bytes()]);
        let request = Box::pin(anthill_api::userinfo(issuer, access));
        let Some(mut more) = self.0.get_with(key, request).await? else {
            return Ok(());
        };
        if more.get("sub") != claims.get("sub") {
            return Err("it describes another subject".to_owned());
        }
        // A verification flag applies only to the address that it came with.
        if !claims["email"].is_null() && more.get("email") != claims.get("email") {
            more.retain(|name, _| !VERIFICATION_FLAGS.contains(&name.as_str()));
        }
        for (name, value) in more {
            if claims[&name].is_null() {
                claims[&name] = value;
            }
        }
        Ok(())
    }
}
