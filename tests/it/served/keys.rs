//! Tests of API keys over HTTP: each role's permissions on each route, and the key lifecycle.

use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::PermissionsExt as _;

use serde_json::{Value, json};

use super::rig::Served;
use crate::cli::workplace;

/// Every role, the least first.
const ROLES: [&str; 5] = ["metrics", "viewer", "developer", "operator", "admin"];

/// The method and path of every request that the daemon describes.
pub(super) fn described(served: &Served) -> Vec<(String, String)> {
    let document = served.call(("GET", "/v1/openapi.json"), Some(&served.admin_key), None);
    let document = document.json();
    let paths = document["paths"].as_object().expect("there are paths");
    let mut found = Vec::new();
    for (path, methods) in paths {
        let methods = methods.as_object().expect("a path has methods");
        found.extend(methods.keys().map(|method| (method.to_uppercase(), path.clone())));
    }
    assert!(found.len() > 20, "void: {found:?}");
    found
}

/// A path with a value for each name in braces.
fn filled(path: &str, value: impl Fn(&str) -> String) -> String {
    let part = |part: &str| match part.strip_prefix('{').and_then(|part| part.strip_suffix('}')) {
        Some(name) => value(name),
        None => part.to_owned(),
    };
    path.split('/').map(part).collect::<Vec<_>>().join("/")
}

/// The least role that a request takes. What is new and changes something is for developers until it is named here.
fn least(method: &str, path: &str) -> &'static str {
    match (method, path) {
        (_, path) if path.starts_with("/v1/keys") => "admin",
        (
            _,
            "/v1/reload"
            | "/v1/collect"
            | "/v1/erasures"
            | "/v1/join-tokens"
            | "/v1/nodes/revoke"
            | "/v1/nodes/drain"
            | "/v1/nodes/finalize"
            | "/v1/authority/rotate",
        ) => "admin",
        (_, "/v1/models" | "/v1/bundles/{name}" | "/v1/bundles/{name}/rollout/shadow") => "developer",
        (
            _,
            "/v1/knowledge/revocations"
            | "/v1/knowledge/import"
            | "/v1/knowledge/pins"
            | "/v1/knowledge/consolidate"
            | "/v1/jobs/{job_id}/keep"
            | "/v1/tree/crash"
            | "/v1/audit"
            | "/v1/audit/calls"
            | "/v1/knowledge/signals/{signal}/reach"
            | "/v1/audit/journals",
        )
        | ("POST", "/v1/levels") => "operator",
        // The service then checks the permission to approve.
        (_, path) if path.starts_with("/v1/approvals") || path.starts_with("/v1/effects") => "viewer",
        (_, "/v1/metrics") => "metrics",
        ("GET", _) | (_, "/v1/knowledge/query" | "/v1/knowledge/export") => "viewer",
        _ => "developer",
    }
}

/// The ids of nothing.
fn nothing(name: &str) -> String {
    let zeros = "0".repeat(26);
    match name {
        "job_id" => format!("job_{zeros}"),
        "task_id" => format!("task_{zeros}"),
        "signal" => format!("signal_{zeros}"),
        "digest" => format!("b3:{}", "0".repeat(64)),
        _ => "nothing".to_owned(),
    }
}

#[test]
fn each_route_requires_its_role() {
    let served = Served::start("");
    let keys = ROLES.map(|role| match role {
        "metrics" => {
            let make = ["key", "create", role, "--role", role];
            served.place.run(make).ok().trim().to_owned()
        }
        _ => served.key(role, role, "web"),
    });
    for (method, path) in described(&served) {
        let place = filled(&path, nothing);
        let request = (method.as_str(), place.as_str());
        let needed = ROLES.iter().position(|role| *role == least(&method, &path));
        for (position, key) in keys.iter().enumerate() {
            let reply = served.call(request, Some(key), None);
            // Some requests are refused for what they ask, whatever the role.
            let is_refused = reply.status == 403 && reply.text().contains("requires the role");
            let role = ROLES[position];
            assert_eq!(
                is_refused,
                Some(position) < needed,
                "{role}: {request:?}: {reply:?}"
            );
            assert!(reply.status < 500, "{role}: {request:?}: {reply:?}");
        }
        let reply = served.call(request, None, None);
        assert_eq!(reply.status, 401, "{request:?}: {reply:?}");
    }
    assert_eq!(served.call(("GET", "/v1/nowhere"), None, None).status, 401);
}

/// A Prometheus on another machine could not ask at all, and must not be given a key that does more.
#[test]
fn metrics_key_reads_all_metrics_and_nothing_else() {
    let served = Served::start("");
    let made = served
        .place
        .run(["key", "create", "prometheus", "--role", "metrics"])
        .ok();
    let told = |path: &str, key: &str| served.call(("GET", path), Some(key), None);
    let page = told("/v1/metrics", made.trim());
    assert!(page.text().contains("\nanthill_daemon_ready "), "{page:?}");
    assert_eq!(told("/v1/jobs", made.trim()).status, 403);
    let operator = served.key("ops", "operator", "web");
    assert_eq!(
        told("/v1/metrics", &operator).status,
        403,
        "it names other tenants"
    );
}

#[test]
fn a_revoked_key_fails_at_its_next_request() {
    let served = Served::start("");
    let place = &served.place;
    let key = served.key("ci", "viewer", "web");
    let jobs = || served.call(("GET", "/v1/jobs"), Some(&key), None);
    assert_eq!(jobs().status, 200);
    let listed = place.run(["key", "list", "--json"]).json();
    let of_ci = |row: &&Value| row["name"] == "ci";
    let rows = listed["keys"].as_array().expect("a list");
    let row = rows.iter().find(of_ci).expect("it is listed");
    assert_eq!((&row["role"], &row["tenant"]), (&json!("viewer"), &json!("web")));
    assert!(row["used_at"].is_u64(), "{row}");
    let id = row["id"].as_str().expect("an id");
    assert!(key.contains(&format!("_{id}_")) && !listed.to_string().contains(&key));
    assert_eq!(
        place.run(["key", "revoke", id]).ok(),
        format!("{id} is revoked\n")
    );
    let refused = jobs();
    assert_eq!(refused.status, 401);
    // What was never a key, what is none any more and what is mistyped cannot be told apart.
    for wrong in ["x", &key[1..], &key.replace("user", "admin")] {
        let reply = served.call(("GET", "/v1/jobs"), Some(wrong), None);
        assert_eq!((reply.status, reply.text()), (401, refused.text()), "{wrong}");
    }
    place.run(["key", "revoke", id]).refused(6, "AH0708");
}

#[test]
fn keys_can_be_managed_without_a_daemon() {
    let place = workplace();
    place.run(["key", "list"]).refused(4, "AH0207");
    assert!(!place.path(".anthill").exists(), "looking makes nothing");
    let made = place.run([
        "key",
        "create",
        "laptop",
        "--role",
        "developer",
        "--expires",
        "90d",
    ]);
    let key = made.ok();
    assert_eq!(key.lines().count(), 1, "a script takes it as it is: {key}");
    assert!(
        made.stderr().contains("developer, tenant default, until 2"),
        "{made:?}"
    );
    place
        .run(["key", "create", "", "--role", "viewer"])
        .refused(2, "AH0705");
    let listed = place.run(["key", "list"]).ok();
    assert!(listed.contains("laptop") && listed.contains("never"), "{listed}");
    // The whole text will do, as it is found where it does not belong.
    place.run(["key", "revoke", key.trim()]).ok();
    assert!(!place.run(["key", "list"]).ok().contains("laptop"));
}

/// Who starts a container does not look into its data directory.
#[test]
fn initial_admin_key_can_come_from_a_file() {
    let place = workplace();
    let elsewhere = [
        "key",
        "create",
        "first",
        "--role",
        "admin",
        "--data-dir",
        "elsewhere",
    ];
    let key = place.run(elsewhere).ok();
    let file = place.write("secret", &key);
    set_permissions(&file, Permissions::from_mode(0o600)).expect("it is one's own");
    let place = place.with_variable("ANTHILL_ADMIN_KEY_FILE", file.to_str().expect("it is UTF-8"));
    let served = Served::start_for(place, key.trim());
    assert!(served.ready["admin_key"].is_null(), "{}", served.ready);
    let listed = served.call(("GET", "/v1/keys"), Some(key.trim()), None);
    assert_eq!(listed.status, 200, "{}", listed.text());
}

#[test]
fn tenant_admin_creates_keys_only_for_its_tenant() {
    let daemon = Served::start("");
    let admin = daemon.key("web", "admin", "web");
    let ask = |body: Value| daemon.call(("POST", "/v1/keys"), Some(&admin), Some(&body));
    let made = ask(json!({ "name": "ci", "role": "developer" }));
    assert_eq!(made.json()["row"]["tenant"], "web", "{made:?}");
    let refused = ask(json!({ "name": "ci", "tenant": "shop" }));
    assert_eq!((refused.status, &refused.json()["code"]), (403, &json!("AH0702")));
    let listed = daemon.call(("GET", "/v1/keys"), Some(&admin), None).json();
    let rows = listed["rows"].as_array().expect("a list");
    assert!(rows.iter().all(|row| row["tenant"] == "web"), "{listed}");
    assert_eq!(rows.len(), 2, "{listed}");
}
