//! Tests of workspaces on a daemon and in a cluster: callers' permissions, and files that survive the loss of a node.

use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::postgres::Postgres;
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use super::{AGENT, bash, calling, replace, with_agent};
use crate::servers::assert_has;

const LISTED: &str = "[serve.folders]\nproject = \"project\"\n[serve.bundles]\nlisted = \"coder.md\"\n\
                      [models.scripts]\n\"script.json\" = \"script.json\"\n";

fn job(bundle: &str, workspace: &Value) -> Value {
    json!({
        "name": "job", "goal": "Edit.", "bundle": bundle, "model": "scripted/script.json", "inputs": [{ "path": "project" }],
        "workspace": workspace,
    })
}

/// Writes a script that makes these calls, and then follows these rules.
fn script(place: &Workplace, calls: &Value, then: &[Value]) {
    let first = [calling(&json!({ "after_tool": false }), calls)];
    let rules = [&first, then].concat();
    place.write("script.json", json!({ "rules": rules }).to_string());
}

fn patch(served: &Served, job_id: &str) -> String {
    served.wait_until(job_id, "succeeded");
    served
        .place
        .run(["artifact", "show", job_id, "workspace.patch"])
        .ok()
}

#[test]
fn callers_get_only_operator_granted_workspace_access() {
    let place = with_agent();
    place.write("project/.hidden", "private");
    script(
        &place,
        &json!([bash("ls -A > listing")]),
        &[json!({ "text": "Done." })],
    );
    let served = Served::start_in(place, LISTED);
    let key = served.key("ci", "developer", "default");
    let refusal = |job: &Value| served.call(("POST", "/v1/jobs"), Some(&key), Some(job)).text();
    served.place.write("pushed/coder.md", AGENT);
    served.place.run(["bundle", "push", "pushed"]).ok();
    assert_has(
        &refusal(&job("pushed", &json!(true))),
        &["a pushed bundle may not use"],
    );
    served.wait_until(&served.submit(&key, &job("pushed", &json!(false))), "succeeded");
    assert_has(
        &refusal(&job("listed", &json!({ "apply": true }))),
        &["only the daemon's owner"],
    );

    // A caller cannot name the blobs of another job as its files.
    let forged = json!({ "hidden": true, "base": [format!("b3:{}", "0".repeat(64))] });
    assert_has(
        &patch(&served, &served.submit(&key, &job("listed", &forged))),
        &["@@\n+a.txt\n+listing\n"],
    );

    served.place.write(
        "pushed/coder.md",
        AGENT.replace("tools:", "disallowedTools: Bash\ntools:"),
    );
    served.place.write("pushed/bundle.toml", "name = \"editor\"\n");
    served.place.run(["bundle", "push", "pushed"]).ok();
    assert_eq!(
        patch(&served, &served.submit(&key, &job("editor", &json!(true)))).trim(),
        ""
    );
    served.place.write(
        "pushed/bundle.toml",
        "name = \"editor\"\n[bash]\nenv = [\"HOME\"]\n",
    );
    assert_has(
        &served.place.run(["bundle", "push", "pushed"]).stderr(),
        &["settings for commands"],
    );
}

#[test]
fn a_remote_daemon_gets_empty_and_binary_files() {
    let place = with_agent();
    script(
        &place,
        &json!([bash("wc -c empty data > sizes; touch built")]),
        &[json!({ "text": "Done." })],
    );
    let served = Served::start_in(place, &LISTED.replace("listed", "coder"));
    let key = served.key("ci", "developer", "default");
    let remote = with_agent();
    remote.write("project/empty", "");
    remote.write("project/.gitignore", "built");
    remote.write("project/data", [0, 1, 2]);
    let remote = remote
        .with_variable("ANTHILL_KEY", &key)
        .with_variable("ANTHILL_SERVER", &format!("http://{}", served.http));
    super::run_agent(&remote, "--workspace").ok();
    let patch = remote.read("anthill-out/coder/coder.patch");
    assert!(
        patch.contains("+0 empty\n+3 data\n") && !patch.contains("built"),
        "{patch}"
    );
}

#[test]
fn another_node_resumes_with_the_same_files() {
    let Some(postgres) = Postgres::start() else { return };
    let mut cluster = Cluster::start(&postgres.url(), 1, "");
    let place = with_agent();
    script(
        &place,
        &json!([replace("one", "1"), bash("echo once >> log")]),
        &[json!({ "fault": "hang" })],
    );
    let first = cluster.add(place, LISTED);
    let job_id = first.submit(
        &first.key("ci", "developer", "default"),
        &job("listed", &json!(true)),
    );
    wait_for("both changes", || {
        let artifacts = cluster[0]
            .admin(("GET", &format!("/v1/jobs/{job_id}/artifacts")), None)
            .text();
        artifacts.contains("\"version\":2").then_some(())
    });

    let place = with_agent();
    place.write("project/a.txt", "This node has another checkout.");
    let look = calling(&json!({}), &json!([bash("cat a.txt log > seen")]));
    script(
        &place,
        &json!([]),
        &[json!({ "when": { "prompt": ": seen]" }, "text": "Done." }), look],
    );
    cluster.add(place, LISTED);
    cluster[1].kill();
    assert_has(
        &patch(&cluster[0], &job_id),
        &["-one\n+1\n", "@@\n+1\n+two\n+three\n+once\n"],
    );
}
