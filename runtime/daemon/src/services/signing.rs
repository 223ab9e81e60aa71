//! Webhook signatures: the Standard Webhooks scheme in both directions, and GitHub's scheme for incoming webhooks.

use std::sync::Arc;

use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::secret::{SecretRef, Vault};
use axum::http::HeaderMap;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use ring::hmac::{self, HMAC_SHA256, Key};

use crate::config::SignatureForm;

/// Maximum difference between a message's timestamp and the clock, in seconds.
const TOLERANCE_SECONDS: u64 = 300;

/// The signing secrets of one endpoint.
pub(super) struct WebhookSecrets(Vec<Key>);

impl WebhookSecrets {
    /// Reads secrets from the environment or from files.
    pub(super) async fn read(
        vault: &Arc<dyn Vault>,
        named: &[SecretRef],
        form: SignatureForm,
    ) -> Result<Self, String> {
        let vault = Arc::clone(vault);
        let named = named.to_vec();
        let key = move |of: &SecretRef| {
            parse_key(&vault.value(of)?, form).ok_or_else(|| {
                format!("invalid secret at `{of}`: expected `whsec_` and at least 24 bytes in Base64, such as from `openssl rand -base64 32`")
            })
        };
        let reading = tokio::task::spawn_blocking(move || named.iter().map(key).collect::<Result<_, _>>());
        reading.await.map_err(|error| error.to_string())?.map(Self)
    }

    /// Returns the value of the header `webhook-signature`.
    pub(super) fn sign(&self, id: &str, seconds: &str, body: &[u8]) -> String {
        let content = signed_content(id, seconds, body);
        let signatures = self
            .0
            .iter()
            .map(|key| format!("v1,{}", STANDARD.encode(hmac::sign(key, &content))));
        signatures.collect::<Vec<_>>().join(" ")
    }

    /// Returns the id of a delivery whose signature is valid.
    pub(super) fn verify<'a>(
        &self,
        form: SignatureForm,
        headers: &'a HeaderMap,
        body: &[u8],
        now: Timestamp,
    ) -> Option<&'a str> {
        let header = |name: &str| headers.get(name)?.to_str().ok().filter(|value| !value.is_empty());
        let is_valid =
            |content: &[u8], tag: &[u8]| self.0.iter().any(|key| hmac::verify(key, content, tag).is_ok());
        match form {
            SignatureForm::Standard => {
                // Svix uses the same scheme with its own header names.
                let prefix = if headers.contains_key("webhook-signature") {
                    "webhook"
                } else {
                    "svix"
                };
                let id = header(&format!("{prefix}-id"))?;
                let seconds = header(&format!("{prefix}-timestamp"))?;
                let is_fresh = seconds.parse::<u64>().ok()?.abs_diff(now.0 / 1000) <= TOLERANCE_SECONDS;
                let content = signed_content(id, seconds, body);
                // Limit the number of signatures, because each costs a pass over the body.
                let signatures = header(&format!("{prefix}-signature"))?
                    .split(' ')
                    .filter_map(|one| one.strip_prefix("v1,"))
                    .take(8);
                let mut tags = signatures.filter_map(|tag| STANDARD.decode(tag).ok());
                (is_fresh && tags.any(|tag| is_valid(&content, &tag))).then_some(id)
            }
            SignatureForm::Github => {
                let hex = header("x-hub-signature-256")?.strip_prefix("sha256=")?;
                let bytes = (0..hex.len())
                    .step_by(2)
                    .map(|at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok());
                header("x-github-delivery").filter(|_| {
                    bytes
                        .collect::<Option<Vec<u8>>>()
                        .is_some_and(|tag| is_valid(body, &tag))
                })
            }
        }
    }
}

fn parse_key(secret: &str, form: SignatureForm) -> Option<Key> {
    let bytes = match form {
        SignatureForm::Github => secret.as_bytes().to_vec(),
        SignatureForm::Standard => {
            let encoded = secret.trim().trim_start_matches("whsec_").trim_end_matches('=');
            STANDARD_NO_PAD
                .decode(encoded)
                .ok()
                .filter(|bytes| bytes.len() >= 24)?
        }
    };
    Some(Key::new(HMAC_SHA256, &bytes))
}

fn signed_content(id: &str, seconds: &str, body: &[u8]) -> Vec<u8> {
    [id.as_bytes(), b".", seconds.as_bytes(), b".", body].concat()
}

#[cfg(test)]
mod tests;
