//! Claims in the shapes that identity providers use.

use anthill_contracts::ports::identity::caller_id;
use serde_json::json;

use super::*;

fn config(more: &str) -> OidcConfig {
    let text = format!(
        "issuer = 'https://id.example.org'\naudience = 'app7'\nrole_claim = 'roles'\n\
         roles = {{ dev = 'developer', root = 'admin' }}\n{more}"
    );
    toml::from_str(&text).expect("a provider")
}

/// Returns the caller of a developer's token with these further claims.
fn read(config: &OidcConfig, more: &Value) -> Result<Caller, String> {
    let mut claims = json!({ "sub": "71c0-9e", "roles": "dev" });
    for (name, value) in more.as_object().expect("an object") {
        claims[name] = value.clone();
    }
    caller_from_claims(&claims, "corp", config).map_err(|rejected| rejected.to_string())
}

/// Checks the tenant (`*` for all), or a part of the error.
#[track_caller]
fn check_tenant(config: &OidcConfig, claims: &Value, expected: Result<&str, &str>) {
    let found = read(config, claims).map(|caller| caller.tenant.map_or("*".to_owned(), String::from));
    match (&found, expected) {
        (Err(message), Err(part)) => assert!(message.contains(part), "{claims}: {message}"),
        _ => assert_eq!(found.as_deref().map_err(String::as_str), expected, "{claims}"),
    }
}

#[test]
fn a_claim_is_a_value_a_list_or_the_keys_of_an_object() {
    let claims = json!({
        "realm": { "groups": ["a", 1, "b", null], "off": false },
        "https://example.com/groups": "c",
    });
    for (name, expected) in [
        ("/realm/groups", ["1", "a", "b"].as_slice()),
        ("https://example.com/groups", &["c"]),
        ("realm", &["groups"]),
        ("/realm/others", &[]),
    ] {
        assert_eq!(Vec::from_iter(claim_values(&claims, name)), expected, "{name}");
    }
    let rejected = read(
        &config("tenant = 'lab'"),
        &json!({ "roles": { "guest": { "7": "root" } } }),
    );
    assert!(rejected.is_err_and(|message| message.ends_with("`roles` is `guest`")));
}

#[test]
fn a_tenant_is_fixed_or_named_by_a_claim() {
    check_tenant(&config("tenant = 'lab'"), &json!({ "tenant": "shop" }), Ok("lab"));
    let named = config("tenant_claim = 'org'\nall_tenants = 'any'");
    for (org, expected) in [
        (json!({ "shop": { "id": "42" } }), Ok("shop")),
        (json!(1042), Ok("1042")),
        (
            json!("Shop"),
            Err("`org` is `Shop`; a tenant's name has 1 to 63 of `a-z`"),
        ),
        (
            json!(["shop", "lab"]),
            Err("`org` is `lab`, `shop`; expected one value"),
        ),
        (json!(["shop", "any"]), Err("expected one value")),
        (json!("any"), Err("only the roles admin and metrics")),
        (json!(null), Err("`org` is missing or empty")),
    ] {
        check_tenant(&named, &json!({ "org": org }), expected);
    }
}

#[test]
fn a_table_maps_groups_to_exactly_one_tenant() {
    let mapped = config(
        "tenant_claim = 'groups'\nall_tenants = '/ops'\n\
         tenants = { '/eu/Shop' = 'shop', '/us/Shop' = 'shop', Org_9X = 'lab' }",
    );
    for (groups, expected) in [
        (json!(["everyone", "/eu/Shop", "/us/Shop"]), Ok("shop")),
        (json!(["/ops", "Org_9X"]), Ok("lab")),
        (json!(["/eu/Shop", "Org_9X"]), Err("several tenants (lab, shop)")),
        (json!(["org_9x", "shop"]), Err("no value is listed")),
    ] {
        check_tenant(&mapped, &json!({ "groups": groups }), expected);
    }
    check_tenant(
        &mapped,
        &json!({ "groups": ["/ops", "Org_9X"], "roles": "root" }),
        Ok("*"),
    );
}

#[test]
fn a_table_maps_verified_addresses_by_their_domain() {
    let mapped =
        config("tenant_claim = 'email'\ntenants = { '@shop.example' = 'shop', 'cy@shop.example' = 'lab' }");
    for (claims, expected) in [
        (json!({ "email": "bo@Shop.Example" }), Ok("shop")),
        (json!({ "email": "cy@shop.example" }), Ok("lab")),
        (json!({ "email": "bo@myshop.example" }), Err("no value is listed")),
        (
            json!({ "email": "\"bo@shop.example\"@other.example" }),
            Err("no value is listed"),
        ),
        (
            json!({ "email": "bo@shop.example", "email_verified": "false" }),
            Err("not verified"),
        ),
    ] {
        check_tenant(&mapped, &claims, expected);
    }
}

#[test]
fn display_name_is_appended_but_never_the_identity() {
    let mail = "bo@shop.example";
    for (setting, claims, expected) in [
        ("", json!({}), "corp:71c0-9e"),
        (
            "",
            json!({ "email": mail, "upn": "b" }),
            "corp:71c0-9e (bo@shop.example)",
        ),
        (
            "",
            json!({ "email": mail, "email_verified": false, "upn": "b" }),
            "corp:71c0-9e (b)",
        ),
        ("", json!({ "sub": "bo", "email": mail }), "corp:bo"),
        ("name_claim = 'sub'", json!({ "email": mail }), "corp:71c0-9e"),
        (
            "name_claim = '/p/n'",
            json!({ "sub": "bo", "p": { "n": "Bo Åke (HR)\u{1b}" } }),
            "corp:bo (Bo Åke HR\u{fffd})",
        ),
    ] {
        let caller = read(&config(&format!("tenant = 'lab'\n{setting}")), &claims).expect("it is accepted");
        assert_eq!(caller.name, expected);
        assert!(["corp:71c0-9e", "corp:bo"].contains(&caller_id(&caller.name)));
    }
}

#[test]
fn client_id_replaces_only_a_missing_audience() {
    for (claims, expected) in [
        (json!({ "client_id": "app7", "token_use": "access" }), None),
        (json!({ "client_id": "app8" }), Some("`client_id` is `app8`")),
        (
            json!({ "client_id": "app7", "aud": ["billing"] }),
            Some("`aud` is `billing`"),
        ),
    ] {
        let rejected = check_audience(&claims, &config("tenant = 'lab'")).err();
        assert_eq!(
            rejected,
            expected.map(|detail| TokenRejectionKind::Audience.with_detail(detail.to_owned()))
        );
    }
}

#[test]
fn an_unsafe_subject_is_shown_as_a_hash() {
    let long = "s".repeat(SUBJECT_CHARS_MAX);
    for plain in [
        "alice@example.com",
        "auth0|5f7c",
        "system:serviceaccount:ci:runner",
        &long,
    ] {
        assert_eq!(display_subject(plain), plain);
    }
    for other in ["", "a b", "a\u{1b}[2J", "é", &format!("{long}s")] {
        let hash = display_subject(other);
        assert!(
            hash.starts_with("b3:") && hash.len() > SUBJECT_CHARS_MAX,
            "{hash}"
        );
    }
}

#[test]
fn an_unverified_address_grants_no_role() {
    for claim in ["email", "/email", "preferred_username"] {
        let mut config = config("");
        config.role_claim = claim.to_owned();
        config
            .roles
            .insert("ops@example.com".to_owned(), CallerRole::Admin);
        for (flag, value, is_granted) in [
            ("email_verified", json!(true), true),
            ("email_verified", json!(false), false),
            ("email_verified", json!("False"), false),
            ("xms_edov", json!("0"), false),
        ] {
            let claims =
                json!({ "email": "ops@example.com", "preferred_username": "ops@example.com", flag: value });
            assert_eq!(read(&config, &claims).is_ok(), is_granted, "{claim}: {claims}");
        }
    }
}

#[test]
fn a_domain_grants_a_role_only_to_verified_addresses() {
    let mut config = config("tenant = 'lab'\napprovers = ['@example.com']");
    config.role_claim = "email".to_owned();
    config.roles.insert("@example.com".to_owned(), CallerRole::Viewer);
    config
        .roles
        .insert("ops@example.com".to_owned(), CallerRole::Admin);
    for (email, flag, expected) in [
        ("bo@Example.com", "email_verified", Some(CallerRole::Viewer)),
        ("bo@example.com", "xms_edov", Some(CallerRole::Viewer)),
        ("ops@example.com", "email_verified", Some(CallerRole::Admin)),
        ("bo@example.com", "other", None),
        ("@example.com", "other", None),
        ("bo@myexample.com", "email_verified", None),
        ("bo@example.com@other.org", "email_verified", None),
    ] {
        let found = read(&config, &json!({ "email": email, flag: true }));
        let granted = found
            .as_ref()
            .ok()
            .map(|caller| (caller.role, caller.is_approver));
        assert_eq!(granted, expected.map(|role| (role, true)), "{email} with {flag}");
        assert_eq!(
            found.is_err_and(|message| message.contains("`xms_edov`")),
            flag == "other"
        );
    }
    config.role_claim = "nickname".to_owned();
    let claims = json!({ "nickname": "bo@example.com", "email": "bo@other.org", "email_verified": true });
    assert!(read(&config, &claims).is_err());
}

#[test]
fn a_groups_overage_is_reported() {
    let mut config = config("tenant = 'lab'");
    config.role_claim = "groups".to_owned();
    for claims in [
        json!({ "_claim_names": { "groups": "src1" } }),
        json!({ "hasgroups": true }),
    ] {
        assert!(read(&config, &claims).is_err_and(|message| message.contains("groups overage")));
        assert!(!needs_userinfo(&claims, &config));
    }
}
