//! Tests of validating the configuration of identity providers.

use super::*;

#[test]
fn issuers_must_be_secure_and_distinct() {
    let corp = OidcConfig {
        issuer: "https://login.example.com".to_owned(),
        audience: "anthill".to_owned(),
        tenant: None,
        tenant_claim: Some("tenant".to_owned()),
        tenants: BTreeMap::new(),
        name_claim: None,
        role_claim: "groups".to_owned(),
        roles: [("staff".to_owned(), CallerRole::Developer)].into(),
        approvers: BTreeSet::new(),
        client_id: None,
        client_secret: None,
        scopes: Vec::new(),
        authorization_params: BTreeMap::new(),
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
    let either = Some("set either `tenant`, for all of its users, or `tenant_claim`");
    check("partner", |other| other.tenant_claim = None, either);
    check(
        "partner",
        |other| other.tenant = Some(TenantId::default()),
        either,
    );
    check(
        "partner",
        |other| {
            (other.tenant, other.tenant_claim) = (Some(TenantId::default()), None);
            other.all_tenants = Some("all".to_owned());
        },
        Some("`tenants` and `all_tenants` require `tenant_claim` instead of `tenant`"),
    );
    check(
        "partner",
        |other| {
            other.tenants.insert("all".to_owned(), TenantId::default());
            other.all_tenants = Some("all".to_owned());
        },
        Some("the value of `all_tenants` cannot also be a key of `tenants`"),
    );
    check(
        "Key x",
        |_| {},
        Some("expected a name of lowercase letters, digits, `-` and `_`"),
    );
}

fn provider(issuer: &str, more: &str) -> OidcConfig {
    let text = format!(
        "issuer = '{issuer}'\naudience = 'a'\ntenant = 'web'\nrole_claim = 'email'\nroles = {{}}\n{more}"
    );
    toml::from_str(&text).expect("a provider")
}

#[test]
fn google_uses_access_type_for_refresh_tokens() {
    let more = "scopes = ['offline_access', 'x']\nauthorization_params = { prompt = 'select_account' }";
    let google = provider(GOOGLE_ISSUER, more);
    assert_eq!(google.sign_in_scopes(), ["x"]);
    assert_eq!(google.sign_in_parameters()["access_type"], "offline");
    assert_eq!(google.sign_in_parameters()["prompt"], "select_account");
    assert_eq!(
        provider(GOOGLE_ISSUER, "").sign_in_parameters()["prompt"],
        "consent"
    );
    let other = provider("https://login.example.com", more);
    assert_eq!(other.sign_in_scopes(), other.scopes);
    assert_eq!(other.sign_in_parameters(), other.authorization_params);
}

#[test]
fn the_parameters_of_the_flow_cannot_be_replaced() {
    let providers = [(
        "corp".to_owned(),
        provider(GOOGLE_ISSUER, "authorization_params = { state = 'x' }"),
    )]
    .into();
    assert!(check(&providers).is_err_and(|problem| problem.message.contains("cannot set `state`")));
}
