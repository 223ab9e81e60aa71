//! Keys, holds, the policy and garbage collection apply to every node, whichever node received the request.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::http::Reply;
use anthill_kit::model_server::{ModelServer, Protocol};
use anthill_kit::postgres::Postgres;
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

const DIFFERING: &str = "anthill_daemon_differing_settings";

fn place() -> Workplace {
    let place = Workplace::default();
    place.write("work/bundle.toml", "name = \"work\"\n");
    place.write(
        "work/roles/worker.md",
        "---\nanthill:\n  input: none\n  output: text\n---\nSay it.\n",
    );
    place
}

fn warnings(node: &Served) -> String {
    node.admin(("GET", "/v1/health"), None).json()["warnings"].to_string()
}

#[test]
fn control_is_cluster_wide() {
    let Some(postgres) = Postgres::start() else { return };
    let may_answer = Arc::new(AtomicBool::new(false));
    let is_released = Arc::clone(&may_answer);
    let model = ModelServer::start(move |call| {
        wait_for("the release", || is_released.load(Ordering::SeqCst).then_some(()));
        call.says("done")
    });
    let config = model.config(
        Protocol::Openai,
        "[serve]\njobs_max = 1\nbundles = { work = \"work\" }\n",
    );
    let mut cluster = Cluster::start(&postgres.url(), 0, "");
    cluster.add(place(), &format!("{config}[policy]\ndraft = true\n"));
    cluster.add(place(), &config);
    cluster.add(place(), &format!("{config}[serve.tenants.web]\njobs_max = 7\n"));
    let sql = |sql: &str| postgres.psql(&postgres.url(), sql).trim().to_owned();

    keys_count_at_once(&cluster, || {
        sql("SELECT version FROM anthill.versions WHERE space = 'keys'")
    });
    an_idempotency_key_runs_once(&cluster);

    // Each node runs one job, whose call never returns.
    let jobs = ["a", "b", "c"].map(|name| {
        let job = json!({ "name": name, "goal": name, "bundle": "work", "model": "fake/m" });
        cluster[0].submit(cluster.admin_key(), &job)
    });
    wait_for("three calls", || (model.calls().len() == 3).then_some(()));
    cluster[0].place.run(["pause", "all"]).ok();
    for node in cluster.iter() {
        assert_eq!(
            node.admin(("GET", "/v1/holds"), None).json()["rows"][0]["scope"],
            "all"
        );
    }
    cluster[1].place.run(["kill", "all"]).ok();
    for job_id in &jobs {
        assert_eq!(cluster[2].wait_until(job_id, "paused")["reason"], "held");
    }
    may_answer.store(true, Ordering::SeqCst);
    cluster[2].place.run(["resume", "all"]).ok();
    for job_id in &jobs {
        let job = cluster[0].wait_until(job_id, "succeeded");
        assert_eq!(job["draft"], true, "nodes without a policy apply the cluster's");
    }

    cluster[1].place.run(["degrade", "2"]).ok();
    wait_for("the level", || {
        let levels = cluster[2].admin(("GET", "/v1/levels"), None).json();
        (levels["rows"][0]["level"] == 2).then_some(())
    });
    a_reload_publishes_the_policy_and_the_hashes(&cluster);
    cluster[1].place.run(["job", "keep", &jobs[0]]).ok();
    cluster[2].place.run(["gc"]).ok();

    cluster[0].freeze();
    cluster[1].place.run(["kill", "effects"]).ok();
    assert_eq!(
        sql("SELECT count(*) FROM anthill.nodes"),
        "2",
        "the frozen node has lost its lease"
    );
    cluster[2].place.run(["gc"]).ok();
    let trail = cluster[1].place.run(["audit", "list", "--json"]).json();
    let changes = trail["changes"].as_array().expect("a list");
    let commands: Vec<&Value> = changes.iter().take(4).map(|entry| &entry["command"]).collect();
    assert_eq!(commands, ["gc", "kill", "gc", "job keep"]);
    let report = cluster[2].place.run(["audit", "verify", "--json"]).json();
    assert_eq!(report["trail"]["entries"], changes.len(), "{report}");
}

fn keys_count_at_once(cluster: &Cluster, version: impl Fn() -> String) {
    let request = json!({ "name": "ci", "role": "viewer" });
    let made = cluster[0].admin(("POST", "/v1/keys"), Some(&request)).json();
    let statuses = || {
        let status = |node: &Served| node.call(("GET", "/v1/jobs"), made["key"].as_str(), None).status;
        cluster.iter().map(status).collect::<Vec<_>>()
    };
    let before = version();
    assert_eq!(statuses(), [200; 3]);
    wait_for("the last use", || {
        let keys = cluster[1].admin(("GET", "/v1/keys"), None).json();
        keys["rows"][0]
            .get("used_at")
            .filter(|at| !at.is_null())
            .map(drop)
    });
    assert_eq!(version(), before, "a use makes no node reload the keys");
    let path = format!("/v1/keys/{}", made["row"]["id"].as_str().expect("an id"));
    assert!(cluster[1].admin(("DELETE", &path), None).status < 300);
    assert_eq!(statuses(), [401; 3]);
}

fn an_idempotency_key_runs_once(cluster: &Cluster) {
    let headers = format!(
        "Authorization: Bearer {}\r\nIdempotency-Key: k\r\n",
        cluster.admin_key()
    );
    let content = (&*headers, r#"{"name": "once", "role": "viewer"}"#);
    let mut statuses: Vec<u16> = thread::scope(|scope| {
        let send = |address| scope.spawn(move || Reply::of(address, ("POST", "/v1/keys"), content).status);
        let threads: Vec<_> = cluster.iter().map(|node| send(&node.http)).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().expect("a reply"))
            .collect()
    });
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 409, 409]);
}

fn a_reload_publishes_the_policy_and_the_hashes(cluster: &Cluster) {
    wait_for("the gauge", || {
        (cluster[0].metric(DIFFERING) == Some(1.0)).then_some(())
    });
    let found = warnings(&cluster[1]);
    assert!(
        found.contains("policy.draft") && found.contains("`serve.tenants`"),
        "{found}"
    );
    assert!(cluster[1].log().contains("run `anthill reload` on it"));
    let path = cluster[2].place.path("anthill.toml");
    let config = std::fs::read_to_string(&path).expect("it is read");
    let config = config.replace("[serve.tenants.web]\njobs_max = 7\n", "");
    cluster[2].place.write("anthill.toml", config);
    let reloaded = cluster[2].place.run(["reload", "--json"]).json();
    assert_eq!(reloaded["changed"], json!(["serve.tenants", "policy.draft"]));
    assert!(warnings(&cluster[0]).contains("published by node `three`"));
    wait_for("equal settings", || {
        (cluster[0].metric(DIFFERING) == Some(0.0)).then_some(())
    });
}
