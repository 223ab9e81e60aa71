//! One key in several encodings, and keys that are skipped.

use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use jsonwebtoken::DecodingKeyKind;
use serde_json::json;

use super::super::testing::{encoded, listed};
use super::*;

/// Returns the bytes with which a key verifies signatures.
fn material(jwk: &Value) -> Vec<Vec<u8>> {
    let keys = public_keys(json!({ "keys": [jwk] }).to_string().as_bytes()).expect("a key");
    match keys[0].key.kind() {
        DecodingKeyKind::RsaModulusExponent { n, e } => vec![n.clone(), e.clone()],
        DecodingKeyKind::SecretOrDer(point) => vec![point.clone()],
    }
}

#[test]
fn a_modulus_is_the_same_number_in_every_encoding() {
    let modulus = [0xfb; 256];
    let signed = [&[0], &modulus[..]].concat();
    for n in [
        encoded(modulus),
        encoded(&signed),
        URL_SAFE.encode(modulus),
        STANDARD.encode(&signed) + "\r\n",
    ] {
        // Members that are not needed may have any value.
        let jwk = json!({ "kty": "RSA", "n": n, "e": "AAEAAQ==", "alg": "RSA256", "x5c": null, "key_ops": ["verify"] });
        assert_eq!(material(&jwk), [modulus.to_vec(), vec![1, 0, 1]], "{n}");
    }
}

#[test]
fn coordinates_are_padded_to_the_curve_length() {
    let x = [7; 31];
    let y = [&[0], &[0x90; 32][..]].concat();
    let jwk = json!({ "kty": "EC", "crv": "P-256", "x": encoded(x), "y": encoded(&y) });
    assert_eq!(material(&jwk), [[&[UNCOMPRESSED, 0], &x[..], &y[1..]].concat()]);
    assert_eq!(left_pad(&[1; 33], 32), None);
}

/// The certificates and the keys' parameters were written by OpenSSL.
#[test]
fn x5c_and_parameters_give_the_same_key() {
    let keys: Vec<Value> = serde_json::from_str(include_str!("certified.json")).expect("a list");
    assert_eq!(keys.len(), 3);
    for jwk in keys {
        let certified = json!({ "kty": jwk["kty"], "x5c": jwk["x5c"] });
        assert!(from_parameters(&jwk).is_some());
        assert_eq!(material(&certified), material(&jwk), "{}", jwk["kty"]);
    }
}

#[test]
fn non_signing_keys_are_skipped() {
    let mut list: Value = serde_json::from_str(&listed(&[("a", 1), ("b", 2)])).expect("it is JSON");
    let keys = list["keys"].as_array_mut().expect("a list");
    keys[0]["use"] = json!("enc");
    keys.push(json!({ "kty": "AKP", "alg": "ML-DSA-44", "pub": "AA" }));
    keys.push(json!("none"));
    keys.push(json!({ "kty": "oct", "k": "c2VjcmV0" }));
    keys.push(json!({ "kty": "RSA", "n": "AQAB", "e": "AQAB", "key_ops": ["wrapKey"] }));
    let read = public_keys(list.to_string().as_bytes()).expect("one is left");
    assert_eq!(
        read.iter().map(|key| key.id.as_deref()).collect::<Vec<_>>(),
        [Some("b")]
    );
    for wrong in ["{}", r#"{"keys": []}"#, r#"{"keys": [{"kty": "AKP"}]}"#, "<html>"] {
        assert!(public_keys(wrong.as_bytes()).is_err(), "{wrong}");
    }
    let many = public_keys(listed(&[("a", 1); KEYS_MAX + 1]).as_bytes());
    assert_eq!(many.expect("they are keys").len(), KEYS_MAX);
}
