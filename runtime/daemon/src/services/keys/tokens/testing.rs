//! An issuer for tests, which signs whatever it is given. Its keys are made from one byte each.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};

/// The key that is made from a byte.
pub(super) fn pair(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("32 bytes are a seed")
}

/// Bytes as tokens and lists of keys hold them.
pub(super) fn encoded(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// What is signed of a token.
pub(super) fn message(header: &Value, claims: &Value) -> String {
    format!("{}.{}", encoded(header.to_string()), encoded(claims.to_string()))
}

/// A token that is signed by the key of a byte, whatever it says of its key.
pub(super) fn signed(header: &Value, claims: &Value, seed: u8) -> String {
    let message = message(header, claims);
    let signature = pair(seed).sign(message.as_bytes());
    format!("{message}.{}", encoded(signature))
}

/// The list of these keys as an issuer publishes it: their names, and the bytes that they are made from.
pub(super) fn listed(keys: &[(&str, u8)]) -> String {
    let key = |(id, seed): &(&str, u8)| {
        let public = encoded(pair(*seed).public_key());
        json!({ "kty": "OKP", "crv": "Ed25519", "use": "sig", "kid": id, "x": public })
    };
    json!({ "keys": keys.iter().map(key).collect::<Vec<_>>() }).to_string()
}
