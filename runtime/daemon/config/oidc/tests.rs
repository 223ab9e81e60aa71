//! Which identity providers can be trusted.

use super::*;

#[test]
fn providers_are_reached_safely_and_told_apart() {
    let corp = OidcConfig {
        issuer: "https://login.example.com".to_owned(),
        audience: "anthill".to_owned(),
        tenant_claim: "tenant".to_owned(),
        role_claim: "groups".to_owned(),
        roles: [("staff".to_owned(), Role::Developer)].into(),
        approvers: BTreeSet::new(),
        all_tenants: None,
    };
    let check = |name: &str, change: fn(&mut OidcConfig), expected: Option<&str>| {
        let mut other = corp.clone();
        other.issuer += "/other";
        change(&mut other);
        let providers = [("corp".to_owned(), corp.clone()), (name.to_owned(), other)].into();
        let told = check(&providers).err().map(|problem| problem.message);
        let expected = expected.map(|why| format!("invalid `serve.oidc.{name}`: {why}"));
        assert_eq!(told, expected);
    };
    check("partner", |_| {}, None);
    check(
        "partner",
        |other| other.issuer = "http://localhost:8080".to_owned(),
        None,
    );
    check(
        "partner",
        |other| other.issuer = "http://login.example.com".to_owned(),
        Some(
            "invalid address `http://login.example.com`: expected `https://...`, or `http://...` on this machine",
        ),
    );
    check(
        "partner",
        |other| other.issuer = "https://login.example.com".to_owned(),
        Some("another provider has the same issuer"),
    );
    let empty = Some("`audience` and `all_tenants` cannot be empty");
    check("partner", |other| other.audience.clear(), empty);
    check("partner", |other| other.all_tenants = Some(String::new()), empty);
    check(
        "Key x",
        |_| {},
        Some("expected a name of lowercase letters, digits, `-` and `_`"),
    );
}
