//! `anthill node` in a cluster.

use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::finished::Finished;
use anthill_kit::postgres::Postgres;
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use crate::served::fleet::wait_for_state;

const CONFIG: &str = "[serve]\ndrain = \"10ms\"\nbundles = { work = \"work\" }\n";

/// A node whose model never responds.
fn place() -> Workplace {
    let place = Workplace::default();
    place.write("script.toml", "[[rules]]\nlatency = \"10m\"\n");
    place.write("work/bundle.toml", "name = \"work\"\n");
    let role = "---\nname: worker\nanthill:\n  input: item\n---\nLook at it.\n";
    place.write("work/roles/worker.md", role);
    place
}

/// Waits until a node has these values in the `cluster` part of its row.
#[track_caller]
fn wait_listed(by: &Served, name: &str, expected: &Value) {
    wait_for(&format!("{name} to have {expected}"), || {
        let list = by.admin(("GET", "/v1/nodes"), None).json();
        let row = list["rows"].as_array()?.iter().find(|row| row["name"] == name)?;
        let mut fields = expected.as_object()?.iter();
        fields
            .all(|(key, value)| row["cluster"][key] == *value)
            .then_some(())
    });
}

#[track_caller]
fn refused(finished: &Finished, reason: &str) {
    assert!(
        finished.exit() != Some(0) && finished.stderr().contains(reason),
        "{finished:?}"
    );
}

#[test]
fn any_node_lists_drains_and_revokes_nodes() {
    let Some(database) = Postgres::start() else { return };
    let mut nodes = Cluster::start(&database.url(), 0, "");
    let job = json!({
        "name": "look", "goal": "Look around.", "bundle": "work", "model": "scripted/script.toml", "shape": "plan",
        "plan": { "nodes": [
            { "id": "each", "kind": "map", "role": "worker", "items": ["roof"] },
            { "id": "all", "kind": "reduce", "role": "join", "deps": ["each"] },
        ] },
    });
    let first = nodes.add(place(), CONFIG);
    first.submit(&first.admin_key, &job);
    nodes.add(place(), &format!("{CONFIG}budget.day = {{ usd = 9.0 }}\n"));
    let (one, two) = (&nodes[0], &nodes[1]);
    wait_listed(
        two,
        "one",
        &json!({ "jobs": 1, "is_leader": true, "is_draining": false, "differing_settings": [] }),
    );
    wait_listed(
        one,
        "two",
        &json!({ "jobs": 0, "is_leader": false, "differing_settings": ["serve.budget"] }),
    );
    commands_of_plain_fleets_and_tenants_are_refused(one, two);

    let drained = two.place.run(["node", "drain", "one", "--json"]).json();
    assert_eq!((&drained["name"], &drained["jobs"]), (&json!("one"), &json!(1)));
    wait_listed(two, "one", &json!({ "is_draining": true }));
    wait_listed(one, "two", &json!({ "jobs": 1 }));
    let listed = two.place.run(["node", "list"]).ok();
    assert!(
        listed.contains("leader, draining") && listed.contains("serve.budget"),
        "{listed}"
    );

    // A drained node stays drained when it joins again.
    one.freeze();
    wait_listed(two, "two", &json!({ "is_leader": true }));
    one.thaw();
    wait_listed(two, "one", &json!({ "is_draining": true, "is_leader": false }));
    wait_for("the node to be ready", || {
        (one.ask_after_health("/readyz").status == 200).then_some(())
    });

    wait_for_state(one, "two", "up");
    let revoked = one.place.run(["node", "revoke", "two"]).ok();
    assert!(
        revoked.contains("database password") && revoked.contains("node ca rotate"),
        "{revoked}"
    );
    wait_for_state(one, "two", "revoked");
    wait_listed(one, "two", &json!({ "is_draining": true, "jobs": 0 }));
    wait_for("the revoked node to be unready", || {
        two.ask_after_health("/readyz")
            .text()
            .contains("revoked")
            .then_some(())
    });
    assert!(
        one.place
            .run(["node", "drain"])
            .ok()
            .contains("node one handed over 0 jobs")
    );
    let trail = one.admin(("GET", "/v1/audit"), None).text();
    assert!(
        trail.contains("node drain") && trail.contains("node revoke"),
        "{trail}"
    );
    nodes[1].kill();
    refused(
        &nodes[1].place.run(["serve", "--config", "anthill.toml"]),
        "permanently revoked",
    );
    a_member_of_a_plain_fleet_is_no_node(&database);
}

fn a_member_of_a_plain_fleet_is_no_node(database: &Postgres) {
    let member = Workplace::default();
    member.run(["node", "ca", "init", "--listen", "127.0.0.1:0"]).ok();
    for command in [&["node", "drain"][..], &["node", "ca", "rotate"]] {
        refused(&member.run(command), "does not belong to a cluster");
    }
    let member = member.with_variable("ANTHILL_STORE", &database.url());
    member.write(
        "anthill.toml",
        "[serve]\nlisten = \"127.0.0.1:0\"\n[telemetry]\nmetrics_addr = \"127.0.0.1:0\"\n",
    );
    refused(
        &member.run(["serve", "--config", "anthill.toml"]),
        "belongs to another fleet",
    );
}

fn commands_of_plain_fleets_and_tenants_are_refused(one: &Served, two: &Served) {
    for command in [
        &["node", "ca", "init"][..],
        &["node", "join-token"],
        &["node", "join", "127.0.0.1:1", "token"],
    ] {
        refused(&two.place.run(command), "needs no tokens");
    }
    let of_tenant = one.key("web", "admin", "web");
    for path in ["/v1/nodes/drain", "/v1/authority/rotate"] {
        assert_eq!(
            two.call(("POST", path), Some(&of_tenant), Some(&json!({})))
                .status,
            403
        );
    }
}
