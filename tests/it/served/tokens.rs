//! Tests of tokens from a third-party identity provider, including key rotation and a provider outage.

use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use super::rig::{Reply, Served};
use crate::cli::workplace;
use crate::counterparts::identity_provider;

#[test]
fn identity_provider_tokens_authenticate_callers() {
    let Some(provider) = identity_provider() else {
        return;
    };
    let address = provider.url.trim_start_matches("http://").to_owned();
    let login = |audience: &str, claims: &Value| {
        let person = json!({ "subject": "alice", "audience": audience, "claims": claims });
        let reply = Reply::of(&address, ("POST", "/login"), ("", &person.to_string()));
        assert_eq!(reply.status, 200, "{}", reply.text());
        reply.text()
    };
    let served = Served::start(&format!(
        "[serve.oidc.corp]\nissuer = \"{}\"\naudience = \"anthill\"\ntenant_claim = \"tenant\"\n\
         role_claim = \"groups\"\nroles = {{ staff = \"developer\" }}\n",
        provider.url
    ));
    let status = |token: &str| served.call(("GET", "/v1/jobs"), Some(token), None).status;

    let metadata = served
        .call(("GET", "/.well-known/oauth-protected-resource/mcp"), None, None)
        .json();
    assert_eq!(metadata["authorization_servers"], json!([provider.url]));
    assert!(
        metadata["resource"]
            .as_str()
            .is_some_and(|url| url.starts_with("http://") && url.ends_with("/mcp"))
    );

    let of_staff = json!({ "tenant": "web", "groups": ["staff"] });
    let token = login("anthill", &of_staff);
    assert_eq!(status(&token), 200);
    let refused = served.call(("GET", "/v1/keys"), Some(&token), None);
    assert_eq!(refused.status, 403);
    assert!(
        refused.text().contains("corp:alice has the role developer"),
        "{}",
        refused.text()
    );
    for (audience, claims) in [
        ("other", &of_staff),
        ("anthill", &json!({ "groups": ["staff"] })),
        ("anthill", &json!({ "tenant": "web", "groups": ["guests"] })),
    ] {
        assert_eq!(status(&login(audience, claims)), 401, "{audience}: {claims}");
    }

    let metrics = served.ask_after_health("/metrics").text();
    let refused = "\nanthill_api_identity_tokens_total{outcome=\"audience\"} 1\n";
    assert!(metrics.contains(refused), "{metrics}");

    // The command line sends a token as it sends a key.
    let client = workplace().with_variable("ANTHILL_KEY", &token);
    client
        .run(["job", "list", "--server", &format!("http://{}", served.http)])
        .ok();
    let examined = served.place.run(["doctor", "--server"]).stdout();
    let line = examined.lines().find(|line| line.contains("tokens of corp"));
    assert!(
        line.is_some_and(|line| line.contains("are available")),
        "{examined}"
    );

    assert_eq!(Reply::of(&address, ("POST", "/renew"), ("", "")).status, 200);
    let newer = login("anthill", &of_staff);
    wait_for("the new key of the provider", || {
        (status(&newer) == 200).then_some(())
    });
    assert_eq!(status(&token), 401, "its key was taken back");
    drop(provider);
    assert_eq!(status(&newer), 200, "the last good keys count");
}

#[test]
fn a_new_display_name_does_not_make_another_approver() {
    let Some(provider) = identity_provider() else {
        return;
    };
    let place = workplace();
    let tool =
        "description = \"Pays.\"\neffect = \"irreversible\"\narguments = \"any\"\nprogram = [\"cat\"]\n";
    let rule = "[[rules]]\nname = \"pair\"\ndecision = \"ask\"\nquorum = 2\napprovers = [\"corp:u1\", \"corp:u2\", \"corp:u3\"]\n";
    for (path, text) in [
        ("bank/bundle.toml", "name = \"bank\"\n"),
        ("bank/contracts/any.json", r#"{"type": "object"}"#),
        ("bank/tools/pay.toml", tool),
        ("bank/roles/clerk.md", "---\ntools: [pay]\n---\nPay.\n"),
        ("policy.toml", rule),
    ] {
        place.write(path, text);
    }
    let config = format!(
        "[policy]\nfile = \"policy.toml\"\n[serve.bundles]\nbank = \"bank\"\n\
         [serve.oidc.corp]\nissuer = \"{}\"\naudience = \"anthill\"\ntenant = \"web\"\nrole_claim = \"groups\"\n\
         roles = {{ staff = \"developer\" }}\napprovers = [\"staff\"]\nname_claim = \"mail\"\n",
        provider.url
    );
    let served = Served::start_in(place, &config);
    let call = |(subject, email): (&str, &str), request: (&str, &str), body: Option<&Value>| {
        let claims = json!({ "groups": { "staff": {} }, "mail": email });
        let person = json!({ "subject": subject, "audience": "anthill", "claims": claims });
        let address = provider.url.trim_start_matches("http://");
        let token = Reply::of(address, ("POST", "/login"), ("", &person.to_string())).text();
        served.call(request, Some(&token), body)
    };
    let plan = json!({ "nodes": [{ "id": "pay", "kind": "tool", "tool": "pay", "given": {} }] });
    let job = json!({ "name": "pay", "goal": "Pay.", "bundle": "bank", "shape": "plan", "plan": plan });
    let submitter = ("u1", "ida@example.org");
    assert_eq!(call(submitter, ("POST", "/v1/jobs"), Some(&job)).status, 200);
    let waiting = wait_for("the request for approval", || {
        call(submitter, ("GET", "/v1/approvals"), None).json()["rows"]
            .get(0)
            .cloned()
    });
    assert_eq!(waiting["submitter"], "corp:u1 (ida@example.org)");
    let id = waiting["approval"]["approval_id"].as_str().expect("an id");
    let approve = format!("/v1/approvals/{id}/approve");
    for (user, status) in [
        (("u1", "new@example.org"), 403),
        (("u4", "u2"), 403),
        (("u2", "ida@example.org"), 200),
        (("u2", "jon@example.org"), 409),
        (("u3", "ida@example.org"), 200),
    ] {
        let reply = call(user, ("POST", &approve), None);
        assert_eq!(reply.status, status, "{user:?}: {}", reply.text());
    }
}
