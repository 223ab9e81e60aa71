//! A token issuer for tests, which signs any header and claims. Each of its keys is derived from a one-byte seed.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};

/// Returns the key pair for a seed.
pub(super) fn pair(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("32 bytes are a seed")
}

/// Encodes bytes as unpadded URL-safe base64, as in tokens and key sets.
pub(super) fn encoded(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// Returns the signed part of a token: its encoded header and claims.
pub(super) fn message(header: &Value, claims: &Value) -> String {
    format!("{}.{}", encoded(header.to_string()), encoded(claims.to_string()))
}

/// Returns a token signed with the key for `seed`, regardless of the key that `header` names.
pub(super) fn signed(header: &Value, claims: &Value, seed: u8) -> String {
    let message = message(header, claims);
    let signature = pair(seed).sign(message.as_bytes());
    format!("{message}.{}", encoded(signature))
}

/// Returns a JSON Web Key Set with one key for each pair of key ID and seed.
pub(super) fn listed(keys: &[(&str, u8)]) -> String {
    let key = |(id, seed): &(&str, u8)| {
        let public = encoded(pair(*seed).public_key());
        json!({ "kty": "OKP", "crv": "Ed25519", "use": "sig", "kid": id, "x": public })
    };
    json!({ "keys": keys.iter().map(key).collect::<Vec<_>>() }).to_string()
}
