//! Tests of commands that can run locally but are pointed at a daemon: the daemon's state and the key's permissions
//! apply.

use anthill_kit::cli::Workplace;
use serde_json::{Value, json};

use super::commands::{documents, listed};
use super::fleet::{FLEET, begin, wait_for_state};
use super::rig::Served;
use crate::cli::workplace;

/// A price that only the daemon knows.
const PRICE: &str =
    "[models.prices]\n\"scripted/script.toml\" = { usd_per_million_in = 3.0, usd_per_million_out = 15.0 }\n";

/// Another machine, whose commands ask this daemon with this key.
fn client(served: &Served, key: &str) -> Workplace {
    let url = format!("http://{}", served.http);
    workplace()
        .with_variable("ANTHILL_KEY", key)
        .with_variable("ANTHILL_SERVER", &url)
}

#[test]
fn forecast_uses_the_daemons_prices_and_limits() {
    let served = Served::start(&format!(
        "[serve.tenants.shop]\nmodels = [\"builtin/*\"]\n{PRICE}"
    ));
    let plan = ["plan", "job.toml", "--model", "scripted/script.toml", "--json"];
    let alone = workplace();
    documents(&alone);
    alone.write("script.toml", super::rig::SCRIPT);
    alone.write("prices.toml", PRICE);
    let expected = alone.run(plan.iter().chain(&["--config", "prices.toml"])).json();
    assert_ne!(
        expected["usual"],
        alone.run(plan).json()["usual"],
        "void: the price"
    );

    let away = client(&served, &served.key("ci", "developer", "web"));
    for place in [&served.place, &away] {
        documents(place);
        assert_eq!(place.run(plan).json(), expected);
    }
    assert_eq!(listed(&served.place), [Value::Null; 0]);

    let aimless = json!({ "name": "sea", "goal": " " });
    let refused = served.call(("POST", "/v1/forecasts"), Some(&served.admin_key), Some(&aimless));
    assert!(refused.text().contains("goal is empty"), "{}", refused.text());

    let limited = client(&served, &served.key("ci", "developer", "shop"));
    documents(&limited);
    let told = limited.run(plan).stderr();
    assert!(told.contains("expected one that tenant `shop` may use"), "{told}");
}

#[test]
fn daemon_bundle_is_shown_only_to_its_tenant() {
    let served = Served::start("[serve.bundles]\ntodo = \"listed\"\ngone = \"far/away\"\n");
    served.place.run(["init", "listed"]).ok();
    let web = client(&served, &served.key("ci", "developer", "web"));
    let of_folder = served.place.run(["bundle", "show", "listed", "--json"]).json();
    assert_eq!(web.run(["bundle", "show", "todo", "--json"]).json(), of_folder);

    let write = |description: &str| {
        web.write(
            "notes/bundle.toml",
            format!("name = \"notes\"\ndescription = \"{description}\"\n"),
        );
        web.write(
            "notes/roles/writer.md",
            "---\nanthill:\n  input: none\n---\nBe brief.\n",
        );
    };
    write("pushed");
    web.run(["bundle", "push", "notes"]).ok();
    write("changed since");
    let url = format!("http://{}", served.http);
    let shown = |more: &[&str]| {
        web.run(["bundle", "show", "notes", "--json"].iter().chain(more))
            .json()
    };
    assert_eq!(shown(&[])["description"], "changed since");
    assert_eq!(shown(&["--server", &url])["description"], "pushed");

    let shop = client(&served, &served.key("ci", "developer", "shop"));
    shop.run(["bundle", "show", "notes"]).refused(6, "AH0713");
    let told = shop.run(["bundle", "show", "gone"]).refused(2, "AH0115");
    assert!(!told.contains("far/away"), "{told}");
    shop.run(["bundle", "show", "--server", &url])
        .refused(2, "AH0114");
}

#[test]
fn global_admins_admit_and_revoke_nodes_remotely() {
    let one = Served::start(FLEET);
    let two = Served::start(FLEET);
    let admin = client(&one, &one.admin_key);
    let address = begin(&one);
    let token = admin.run(["node", "join-token", "--tenant", "web"]).ok();
    let join = [
        "node",
        "join",
        &address,
        token.trim_end(),
        "--name",
        "two",
        "--listen",
        "127.0.0.1:0",
    ];
    two.place.run(join).ok();
    wait_for_state(&one, "two", "up");
    let nodes = admin.run(["node", "list", "--json"]).json();
    assert_eq!(nodes["nodes"][1]["tenants"], json!(["web"]), "{nodes}");

    let of_tenant = one.key("boss", "admin", "web");
    for (path, body) in [
        ("/v1/join-tokens", json!({ "valid": "1h" })),
        ("/v1/nodes/revoke", json!({ "node": "two" })),
    ] {
        let reply = one.call(("POST", path), Some(&of_tenant), Some(&body));
        assert_eq!(reply.status, 403, "{}", reply.text());
    }
    let repeated = format!("{}\r\nidempotency-key: once", one.admin_key);
    let ask = || {
        one.call(
            ("POST", "/v1/join-tokens"),
            Some(&repeated),
            Some(&json!({ "valid": "1h" })),
        )
    };
    assert_eq!(
        [ask().status, ask().status],
        [200, 409],
        "a token is kept nowhere"
    );

    let unnamed = one.call(
        ("POST", "/v1/nodes/revoke"),
        Some(&one.admin_key),
        Some(&json!({ "node": "" })),
    );
    assert_eq!(unnamed.status, 404, "{}", unnamed.text());
    admin.run(["node", "revoke", "two"]).ok();
    wait_for_state(&one, "two", "revoked");
    let trail = admin.run(["audit", "list", "--json"]).json();
    let last = &trail["changes"][0];
    assert_eq!(last["command"], "node revoke", "{trail}");
    assert!(
        last["by"].as_str().is_some_and(|by| by.contains("key")),
        "{trail}"
    );
}
