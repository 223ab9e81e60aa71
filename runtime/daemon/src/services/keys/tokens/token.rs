//! Token verification. It does no I/O and reads no clock.
//!
//! Only claims that are signed by one of the issuer's keys and issued for this daemon are trusted. The validity period
//! is checked here, because `jsonwebtoken` would read the system clock.

use anthill_contracts::ports::clock::Timestamp;
use jsonwebtoken::dangerous::insecure_decode_claims;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Validation, decode, decode_header};
use serde::Deserialize;
use serde_json::Value;

use super::jwk::PublicKey;
use super::rejection::{TokenRejection, TokenRejectionKind};
use super::{claims, signature};
use crate::config::OidcConfig;

/// The accepted values of the `typ` header, which most tokens omit. Other types, such as a logout token, grant no
/// access.
const TYPES: [&str; 3] = ["JWT", "at+jwt", "application/at+jwt"];

/// The tolerated clock skew between a provider and this machine, in seconds.
const LEEWAY_SECONDS: f64 = 30.0;

/// Returns the issuer that a token claims, without verifying anything.
pub(super) fn unverified_issuer(token: &str) -> Result<String, TokenRejectionKind> {
    #[derive(Deserialize)]
    struct IssuerClaim {
        iss: String,
    }
    let claims = insecure_decode_claims::<IssuerClaim>(token);
    claims
        .map(|claims| claims.iss)
        .map_err(|_| TokenRejectionKind::Malformed)
}

/// Returns the claims of a token that is signed by one of its issuer's keys, issued for this daemon, and valid now.
pub(super) fn verified_claims(
    token: &str,
    keys: &[PublicKey],
    config: &OidcConfig,
    now: Timestamp,
) -> Result<Value, TokenRejection> {
    let claims = signed_claims(token, keys, config)?;
    claims::check_audience(&claims, config)?;
    check_time(&claims, now)?;
    Ok(claims)
}

/// Returns the claims of a token if one of these keys signed it.
fn signed_claims(token: &str, keys: &[PublicKey], config: &OidcConfig) -> Result<Value, TokenRejectionKind> {
    signature::install();
    let header = decode_header(token).map_err(|_| TokenRejectionKind::Malformed)?;
    if !signature::is_accepted(header.alg) {
        return Err(TokenRejectionKind::Algorithm);
    }
    let kind = header.typ.as_deref();
    let is_access = kind.is_none_or(|kind| TYPES.iter().any(|known| known.eq_ignore_ascii_case(kind)));
    if !is_access {
        return Err(TokenRejectionKind::Malformed);
    }
    let mut expected = Validation::new(header.alg);
    expected.set_issuer(&[&config.issuer]);
    expected.set_required_spec_claims(&["iss", "sub", "exp"]);
    expected.validate_aud = false;
    expected.validate_exp = false;
    for key in keys.iter().filter(|key| key.matches_id(header.kid.as_deref())) {
        match decode::<Value>(token, &key.key, &expected) {
            Ok(token) => return Ok(token.claims),
            Err(error) => match error.kind() {
                // Another key may have signed it.
                ErrorKind::InvalidSignature => {}
                ErrorKind::InvalidIssuer => return Err(TokenRejectionKind::Issuer),
                _ => return Err(TokenRejectionKind::Malformed),
            },
        }
    }
    Err(TokenRejectionKind::Key)
}

/// Rejects a token that has expired or is not valid yet.
fn check_time(claims: &Value, now: Timestamp) -> Result<(), TokenRejectionKind> {
    let now = now.0 as f64 / 1000.0;
    let ends = claims.get("exp").and_then(Value::as_f64);
    let begins = claims
        .get("nbf")
        .map(|time| time.as_f64().unwrap_or(f64::INFINITY));
    let is_over = ends.is_none_or(|end| end + LEEWAY_SECONDS <= now);
    if is_over || begins.is_some_and(|begin| begin - LEEWAY_SECONDS > now) {
        return Err(TokenRejectionKind::Time);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
