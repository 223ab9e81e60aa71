//! Reads the signing keys of a JSON Web Key Set.
//!
//! Providers deviate from RFC 7518 in how they encode numbers, so each number is decoded and brought into the one form that
//! `ring` accepts. A key that cannot verify signatures is skipped, and does not affect the others.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::DecodingKey;
use serde::Deserialize;
use serde_json::Value;
use x509_parser::oid_registry::OID_SIG_ED25519;
use x509_parser::parse_x509_certificate;
use x509_parser::public_key::PublicKey as CertifiedKey;

/// Maximum number of keys per provider. A token without a key id is tried against each.
const KEYS_MAX: usize = 64;

/// The first byte of an uncompressed elliptic curve point.
const UNCOMPRESSED: u8 = 4;

/// A provider's public key for verifying signatures.
pub(super) struct PublicKey {
    /// The key's `kid`.
    pub(super) id: Option<String>,
    pub(super) key: DecodingKey,
}

impl PublicKey {
    /// Whether this key may have signed a token with the key id `id`. A missing id on either side matches.
    pub(super) fn matches_id(&self, id: Option<&str>) -> bool {
        self.id.as_deref().zip(id).is_none_or(|(own, named)| own == named)
    }
}

/// Returns the signing keys in a JSON Web Key Set.
pub(super) fn public_keys(document: &[u8]) -> Result<Vec<PublicKey>, String> {
    #[derive(Deserialize)]
    struct JwkSetDocument {
        keys: Vec<Value>,
    }
    let listed: JwkSetDocument =
        serde_json::from_slice(document).map_err(|error| format!("invalid key set: {error}"))?;
    let read = |jwk: &Value| {
        Some(PublicKey {
            key: from_parameters(jwk).or_else(|| from_certificate(jwk))?,
            id: jwk["kid"].as_str().map(str::to_owned),
        })
    };
    let signing = listed.keys.iter().filter(|jwk| !is_for_encryption(jwk));
    let keys: Vec<PublicKey> = signing.filter_map(read).take(KEYS_MAX).collect();
    if keys.is_empty() {
        return Err(
            "invalid key set: expected at least one RSA, P-256, P-384 or Ed25519 signing key".to_owned(),
        );
    }
    Ok(keys)
}

fn is_for_encryption(jwk: &Value) -> bool {
    let operations = jwk["key_ops"].as_array().map_or_default(Vec::as_slice);
    let signs = |operation: &Value| operation == "verify" || operation == "sign";
    jwk["use"] == "enc" || !(operations.is_empty() || operations.iter().any(signs))
}

fn from_parameters(jwk: &Value) -> Option<DecodingKey> {
    let point = |bytes: usize| {
        let [x, y] = ["x", "y"].map(|name| left_pad(&decode_base64(&jwk[name])?, bytes));
        Some(DecodingKey::from_ec_der(&[vec![UNCOMPRESSED], x?, y?].concat()))
    };
    match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
        ("RSA", _) => Some(rsa_key(&decode_base64(&jwk["n"])?, &decode_base64(&jwk["e"])?)),
        ("EC", Some("P-256")) => point(32),
        ("EC", Some("P-384")) => point(48),
        ("OKP", Some("Ed25519")) => Some(DecodingKey::from_ed_der(&decode_base64(&jwk["x"])?)),
        _ => None,
    }
}

/// Returns the key of the first certificate in `x5c`. The chain is not verified, because the key set's origin is
/// trusted.
fn from_certificate(jwk: &Value) -> Option<DecodingKey> {
    let der = decode_base64(&jwk["x5c"][0])?;
    let (_, certificate) = parse_x509_certificate(&der).ok()?;
    let info = certificate.public_key();
    if info.algorithm.algorithm == OID_SIG_ED25519 {
        return Some(DecodingKey::from_ed_der(&info.subject_public_key.data));
    }
    match info.parsed().ok()? {
        CertifiedKey::RSA(key) => Some(rsa_key(key.modulus, key.exponent)),
        CertifiedKey::EC(point) => Some(DecodingKey::from_ec_der(point.data())),
        _ => None,
    }
}

fn rsa_key(modulus: &[u8], exponent: &[u8]) -> DecodingKey {
    DecodingKey::from_rsa_raw_components(strip_leading_zeros(modulus), strip_leading_zeros(exponent))
}

/// Decodes base64 in either alphabet, with or without padding and line breaks.
fn decode_base64(text: &Value) -> Option<Vec<u8>> {
    let letters = text.as_str()?.bytes().filter_map(|byte| match byte {
        b'+' => Some(b'-'),
        b'/' => Some(b'_'),
        b'=' | b' ' | b'\r' | b'\n' => None,
        other => Some(other),
    });
    let bytes = URL_SAFE_NO_PAD.decode(letters.collect::<Vec<u8>>()).ok();
    bytes.filter(|bytes| !bytes.is_empty())
}

fn strip_leading_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}

/// Left-pads a big-endian number to `bytes` bytes. Returns `None` if it does not fit.
fn left_pad(number: &[u8], bytes: usize) -> Option<Vec<u8>> {
    let digits = strip_leading_zeros(number);
    let mut padded = vec![0; bytes.checked_sub(digits.len())?];
    padded.extend_from_slice(digits);
    Some(padded)
}

#[cfg(test)]
mod tests;
