//! Tests of token validation and of mapping a token to its caller.

use std::collections::BTreeMap;

use anthill_contracts::ports::identity::{Caller, CallerRole};
use ring::hmac;
use ring::signature::KeyPair as _;
use serde_json::json;

use super::super::jwk::public_keys;
use super::super::testing::{encoded, listed, message, pair, signed};
use super::*;

/// In seconds.
const NOW: u64 = 1_800_000_000;

fn config() -> OidcConfig {
    let roles = [
        ("scrapers", CallerRole::Metrics),
        ("guests", CallerRole::Viewer),
        ("staff", CallerRole::Developer),
        ("platform", CallerRole::Admin),
    ];
    OidcConfig {
        issuer: "https://login.example.com".to_owned(),
        audience: "anthill".to_owned(),
        tenant: None,
        tenant_claim: Some("tenant".to_owned()),
        tenants: BTreeMap::new(),
        name_claim: None,
        role_claim: "groups".to_owned(),
        roles: roles.map(|(group, role)| (group.to_owned(), role)).into(),
        approvers: ["finance".to_owned()].into(),
        client_id: None,
        client_secret: None,
        scopes: Vec::new(),
        authorization_params: BTreeMap::new(),
        all_tenants: Some("all".to_owned()),
    }
}

fn claims() -> Value {
    json!({
        "iss": "https://login.example.com",
        "aud": "anthill",
        "sub": "alice@example.com",
        "exp": NOW + 60,
        "tenant": "web",
        "groups": ["staff"],
    })
}

fn holder(token: &str, keys: &[PublicKey]) -> Result<Caller, TokenRejectionKind> {
    let verified = verified_claims(token, keys, &config(), Timestamp(NOW * 1000));
    let caller = verified.and_then(|verified| claims::caller_from_claims(&verified, "corp", &config()));
    caller.map_err(|rejected| rejected.kind)
}

/// What comes of a token at an issuer with two keys.
fn read(token: &str) -> Result<Caller, TokenRejectionKind> {
    let keys = public_keys(listed(&[("new", 1), ("old", 2)]).as_bytes()).expect("they are keys");
    holder(token, &keys)
}

#[test]
fn claims_determine_the_callers_role_and_tenant() {
    let check = |changes: Value, expected: Result<(CallerRole, Option<&str>), TokenRejectionKind>| {
        let mut claims = claims();
        for (name, value) in changes.as_object().expect("an object") {
            claims[name] = value.clone();
        }
        let expected = expected.map(|(role, tenant)| Caller {
            name: "corp:alice@example.com".to_owned(),
            role,
            tenant: tenant.map(|name| name.parse().expect("a tenant")),
            is_owner: false,
            is_approver: false,
            evidence: anthill_contracts::knowledge::signal::EvidenceClass::SelfReport,
        });
        let token = signed(&json!({ "alg": "EdDSA", "kid": "new" }), &claims, 1);
        assert_eq!(read(&token), expected, "{changes}");
    };
    let usual = Ok((CallerRole::Developer, Some("web")));
    check(json!({}), usual);
    check(
        json!({ "iss": "https://login.example.com/" }),
        Err(TokenRejectionKind::Issuer),
    );
    check(json!({ "aud": ["other", "anthill"] }), usual);
    check(json!({ "aud": "other" }), Err(TokenRejectionKind::Audience));
    check(json!({ "aud": null }), Err(TokenRejectionKind::Malformed));
    check(json!({ "sub": null }), Err(TokenRejectionKind::Malformed));

    check(json!({ "exp": NOW - 29 }), usual);
    check(json!({ "exp": NOW - 30 }), Err(TokenRejectionKind::Time));
    check(json!({ "exp": null }), Err(TokenRejectionKind::Malformed));
    check(json!({ "nbf": NOW + 30 }), usual);
    check(json!({ "nbf": NOW + 31 }), Err(TokenRejectionKind::Time));
    check(json!({ "nbf": "now" }), Err(TokenRejectionKind::Time));

    check(
        json!({ "groups": "guests" }),
        Ok((CallerRole::Viewer, Some("web"))),
    );
    check(json!({ "groups": ["staff", "others", "guests"] }), usual);
    for groups in [json!(null), json!([]), json!("Staff"), json!({ "staff": false })] {
        check(json!({ "groups": groups }), Err(TokenRejectionKind::Role));
    }

    check(
        json!({ "tenant": ["shop"] }),
        Ok((CallerRole::Developer, Some("shop"))),
    );
    for tenant in [
        json!(null),
        json!(["web", "shop"]),
        json!("Web"),
        json!(""),
        json!("all"),
    ] {
        check(json!({ "tenant": tenant }), Err(TokenRejectionKind::Tenant));
    }
    check(
        json!({ "tenant": "all", "groups": ["platform"] }),
        Ok((CallerRole::Admin, None)),
    );
}

#[test]
fn approver_group_applies_only_to_callers_with_a_role() {
    let check = |groups: Value, expected: Result<bool, TokenRejectionKind>| {
        let mut claims = claims();
        claims["groups"] = groups.clone();
        let token = signed(&json!({ "alg": "EdDSA", "kid": "new" }), &claims, 1);
        assert_eq!(
            read(&token).map(|caller| caller.may_approve()),
            expected,
            "{groups}"
        );
    };
    check(json!(["guests", "finance"]), Ok(true));
    check(json!(["platform"]), Ok(true));
    check(json!(["staff", "Finance"]), Ok(false));
    check(json!(["scrapers", "finance"]), Ok(false));
    check(json!(["finance"]), Err(TokenRejectionKind::Role));
}

#[test]
fn a_token_is_signed_by_a_public_key_of_its_issuer() {
    let check = |header: Value, seed: u8, expected: Option<TokenRejectionKind>| {
        let found = read(&signed(&header, &claims(), seed));
        assert_eq!(found.err(), expected, "{header} by {seed}");
    };
    check(json!({ "alg": "EdDSA", "kid": "old" }), 2, None);
    check(
        json!({ "alg": "EdDSA", "kid": "old" }),
        1,
        Some(TokenRejectionKind::Key),
    );
    check(
        json!({ "alg": "EdDSA", "kid": "next" }),
        1,
        Some(TokenRejectionKind::Key),
    );
    check(json!({ "alg": "EdDSA" }), 2, None);
    check(json!({ "alg": "EdDSA" }), 3, Some(TokenRejectionKind::Key));
    check(
        json!({ "alg": "ES256", "kid": "new" }),
        1,
        Some(TokenRejectionKind::Key),
    );
    check(
        json!({ "alg": "RS256", "kid": "new" }),
        1,
        Some(TokenRejectionKind::Key),
    );
    check(json!({ "alg": "none" }), 1, Some(TokenRejectionKind::Malformed));
    check(json!({ "alg": "EdDSA", "typ": "at+JWT" }), 1, None);
    check(
        json!({ "alg": "EdDSA", "typ": "logout+jwt" }),
        1,
        Some(TokenRejectionKind::Malformed),
    );
    check(
        json!({ "alg": "EdDSA", "crit": ["exp"] }),
        1,
        Some(TokenRejectionKind::Malformed),
    );
}

/// Libraries that took the algorithm from the token and the key from the list took such tokens for signed.
#[test]
fn hmac_with_the_public_key_is_rejected() {
    let message = message(&json!({ "alg": "HS256", "kid": "new" }), &claims());
    let pair = pair(1);
    let secret = hmac::Key::new(hmac::HMAC_SHA256, pair.public_key().as_ref());
    let tag = hmac::sign(&secret, message.as_bytes());
    let token = format!("{message}.{}", encoded(tag));
    assert_eq!(read(&token), Err(TokenRejectionKind::Algorithm));
}

/// The tokens were signed by another program (`PyJWT`).
#[test]
fn every_accepted_algorithm_is_checked() {
    let made: Value = serde_json::from_str(include_str!("signed.json")).expect("it is JSON");
    let keys = public_keys(made.to_string().as_bytes()).expect("they are keys");
    let read = |token: &str| holder(token, &keys);
    let tokens = made["tokens"].as_object().expect("a table");
    assert_eq!(tokens.len(), 9);
    for (algorithm, token) in tokens {
        let token = token.as_str().expect("a text");
        let caller = read(token).map(|caller| caller.name);
        assert_eq!(caller.as_deref(), Ok("corp:alice@example.com"), "{algorithm}");
        let (message, signature) = token.rsplit_once('.').expect("it has three parts");
        let forged = format!("{message}.AAAA{}", &signature[4..]);
        assert_eq!(read(&forged), Err(TokenRejectionKind::Key), "{algorithm}");
    }
}
