//! Tests of stopping, killing and restarting a daemon: its jobs resume and no step is repeated.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::{Arc, OnceLock};

use anthill_kit::model_server::{ModelServer, Protocol};
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use super::commands::{STUCK, begun, documents, listed};
use super::fairness;
use super::rig::{Reply, SCRIPT, Served};

/// Jobs that are under way when the daemon is killed.
const JOBS: usize = 20;

/// The first question of the first job is answered, and some of the others; the rest is still open when the daemon ends.
const HALF: &str = r#"
[[rules]]
when = { prompt = "in year 0?" }
times = 1
extract = true
[[rules]]
when = { prompt = "in year 0?" }
latency = "10m"
extract = true
[[rules]]
times = 10
extract = true
[[rules]]
latency = "10m"
extract = true
"#;

/// The journal of a job, as lines of events.
fn history(served: &Served, job_id: &str) -> Vec<Value> {
    served.place.run(["job", "events", job_id, "--json"]).json_lines()
}

/// Hands in a job whose question is like no other one, so that none takes over the work of another.
fn submitted(served: &Served, number: usize) -> String {
    let job = json!({
        "name": format!("sea-{number}"),
        "goal": format!("What moves the sea in year {number}?"),
        "model": "scripted/script.toml",
        "inputs": [{ "path": "docs" }],
    });
    let reply = served.call(("POST", "/v1/jobs"), Some(&served.admin_key), Some(&job));
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()["job_id"].as_str().expect("an id").to_owned()
}

#[test]
fn jobs_resume_after_a_kill_without_repeating_steps() {
    let served = Served::start("[serve.folders]\ndocs = \"docs\"\n");
    documents(&served.place);
    served.place.write("script.toml", HALF);
    let ids: Vec<String> = (0..JOBS).map(|number| submitted(&served, number)).collect();
    let watch = ["job", "watch", &ids[0], "--from", "1", "--json"];
    let watching = served.place.launch(watch);
    watching.wait_for_output("step_recorded");
    served.place.write("script.toml", SCRIPT);
    let served = served.after_kill();
    assert!(
        served.ready["open_jobs"].as_u64() > Some(0),
        "void: every job had ended: {}",
        served.ready
    );
    wait_for("the end of every job", || {
        let jobs = listed(&served.place);
        let has_ended = |job: &Value| job["status"] == "succeeded";
        (jobs.len() == JOBS && jobs.iter().all(has_ended)).then_some(())
    });
    for job_id in &ids {
        let events = history(&served, job_id);
        let steps = events.iter().filter(|event| event["event"] == "step_recorded");
        let steps: Vec<String> = steps
            .map(|event| event["fields"]["step"]["step_id"].to_string())
            .collect();
        let distinct: BTreeSet<&String> = steps.iter().collect();
        assert_eq!(distinct.len(), steps.len(), "{job_id}: a step is recorded twice");
        let ends = events.iter().filter(|event| event["event"] == "job_succeeded");
        assert_eq!(ends.count(), 1, "{job_id}");
    }
    let watched = watching.end();
    watched.ok();
    let mut heard = watched.json_lines();
    let end = heard.pop().expect("there is a summary");
    assert_eq!(end["summary"]["status"], "succeeded", "{end}");
    assert_eq!(
        heard,
        history(&served, &ids[0]),
        "the stream has neither gap nor repetition"
    );
}

#[test]
fn graceful_stop_reports_each_jobs_outcome() {
    let served = Served::start("drain = \"100ms\"\n");
    documents(&served.place);
    served.place.write("script.toml", STUCK);
    let running = begun(&served.place, &["--quiet"]);
    let job_id = listed(&served.place)[0]["job_id"].clone();
    let (place, finished) = served.stop();
    finished.ok();
    let last = finished.json_lines().pop().expect("it says something");
    let parked = json!({ "job_id": job_id, "how": "parked", "status": "paused" });
    assert_eq!(last["stopped"], parked);
    drop(running);
    assert!(!place.path(".anthill/anthill.sock").exists());
    let row = &listed(&place)[0];
    assert_eq!(
        (&row["status"], &row["reason"]),
        (&json!("paused"), &json!("interrupted"))
    );
}

/// A service manager tries again and again. Each time the calls of open jobs were begun, cut off and paid for.
#[test]
fn daemon_that_cannot_listen_resumes_no_job() {
    let served = Served::start("drain = \"100ms\"\n");
    documents(&served.place);
    served.place.write("script.toml", STUCK);
    let running = begun(&served.place, &["--quiet"]);
    let (place, finished) = served.stop();
    finished.ok();
    drop(running);
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("it is bound");
    let config = place.read("anthill.toml");
    let listen = format!("\nlisten = \"{address}\"");
    place.write(
        "anthill.toml",
        config.replace("\nlisten = \"127.0.0.1:0\"", &listen),
    );
    let before = listed(&place);
    place
        .run(["serve", "--config", "anthill.toml"])
        .refused(2, "AH0104");
    assert_eq!(listed(&place), before);
}

#[test]
fn job_can_finish_while_the_daemon_drains() {
    let health = Arc::new(OnceLock::<String>::new());
    let known = Arc::clone(&health);
    let model = ModelServer::start(move |call| {
        wait_for("the drain", || {
            let told = Reply::of(known.get()?, ("GET", "/readyz"), ("", ""));
            told.text().contains("the daemon is stopping").then_some(())
        });
        call.says("done")
    });
    let served = fairness::served(&model.config(Protocol::Openai, ""), SCRIPT);
    let role = "---\nanthill:\n  output: text\n---\nSay it.\n";
    served.place.write("work/roles/speaker.md", role);
    let job = json!({
        "name": "last", "goal": "Say it.", "bundle": "work", "model": "fake/m", "knowledge": { "use": false },
        "shape": "plan", "plan": { "nodes": [{ "id": "only", "kind": "agent", "role": "speaker" }] },
    });
    let reply = served.call(("POST", "/v1/jobs"), Some(&served.admin_key), Some(&job));
    assert_eq!(reply.status, 200, "{}", reply.text());
    wait_for("its only call", || (model.calls().len() == 1).then_some(()));
    health.set(served.health.clone()).expect("it is set once");
    let (_, finished) = served.stop();
    finished.ok();
    let last = finished.json_lines().pop().expect("it says something");
    let told = json!({ "job_id": reply.json()["job_id"], "how": "finished", "status": "succeeded" });
    assert_eq!(last["stopped"], told);
}

#[test]
fn restart_resumes_jobs_after_a_graceful_stop() {
    let served = Served::start("drain = \"100ms\"\n[serve.folders]\ndocs = \"docs\"\n");
    documents(&served.place);
    served.place.write("script.toml", HALF);
    let job_id = submitted(&served, 0);
    wait_for("a reader", || {
        let is_read = |event: &Value| event["event"] == "step_recorded";
        history(&served, &job_id).iter().any(is_read).then_some(())
    });
    served.place.write("script.toml", SCRIPT);
    let served = served.again();
    assert_eq!(served.ready["open_jobs"], 1);
    assert!(served.ready["admin_key"].is_null(), "it has one already");
    let watched = served.place.run(["job", "watch", &job_id, "--quiet"]);
    assert!(watched.ok().contains("succeeded"), "{watched:?}");
}

#[test]
fn second_signal_skips_draining() {
    let served = Served::start("drain = \"10m\"\n");
    documents(&served.place);
    served.place.write("script.toml", STUCK);
    let running = begun(&served.place, &["--quiet"]);
    wait_for("a daemon that has done what it is there for", || {
        (served.ask_after_health("/readyz").status == 200).then_some(())
    });
    served.ask_to_stop();
    wait_for("the drain", || {
        (served.ask_after_health("/readyz").status == 503).then_some(())
    });
    assert_eq!(
        served.ask_after_health("/healthz").status,
        200,
        "it is alive while it drains"
    );
    let (_, finished) = served.stop();
    assert_eq!(finished.exit(), Some(130), "{finished:?}");
    drop(running);
}

#[test]
fn data_directory_is_locked_and_admin_key_is_private() {
    let served = Served::start("");
    let second = served.place.run(["serve", "--config", "anthill.toml"]);
    let told = second.refused(4, "AH0201");
    assert!(told.contains("in use by process"), "{told}");
    let mode = |name: &str| {
        let about = std::fs::metadata(served.place.path(".anthill").join(name)).expect("it is there");
        about.permissions().mode() & 0o777
    };
    assert_eq!((mode("anthill.sock"), mode("admin.key")), (0o600, 0o600));
    let reply = served.call(("GET", "/v1/jobs"), None, None);
    assert_eq!(reply.status, 401, "{}", reply.text());
    let kind = reply.headers.iter().find(|(name, _)| name == "content-type");
    assert!(kind.is_some_and(|(_, kind)| kind == "application/problem+json"));
}
