//! Tests of degradation levels: work that starts while a level is set runs with fewer resources instead of stopping.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anthill_kit::model_server::{ModelServer, Protocol};
use anthill_kit::wait::{wait_for, wait_up_to};
use serde_json::json;

use super::commands::STUCK;
use super::fairness;
use super::rig::Served;

/// How long a call waits for another one beside it: where there is to be none, and where there is to be one.
const PATIENCE: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(20)];

/// Carries out a job of two tasks for the tenant `web`, and answers which models it has asked.
fn models(served: &Served, key: &str, name: &str, model: &ModelServer) -> BTreeSet<String> {
    let before = model.calls().len();
    let items = [1, 2].map(|task| format!("{name} {task}"));
    let job = json!({
        "name": name, "goal": "Say each of them.", "bundle": "work", "model": "fake/large",
        "routing": { "models": ["fake/small", "fake/large"] }, "work": { "workers_max": 2 }, "shape": "plan",
        "plan": { "nodes": [
            { "id": "each", "kind": "map", "role": "worker", "items": items },
            { "id": "all", "kind": "join", "deps": ["each"] },
        ] },
    });
    let reply = served.call(("POST", "/v1/jobs"), Some(key), Some(&job));
    assert_eq!(reply.status, 200, "{}", reply.text());
    let path = format!("/v1/jobs/{}", reply.json()["job_id"].as_str().expect("an id"));
    wait_for("the end of the job", || {
        let row = served.call(("GET", &path), Some(key), None).json();
        (row["status"] == "succeeded").then_some(())
    });
    let asked = model.calls().into_iter().skip(before);
    asked.map(|call| call.body()["model"].to_string()).collect()
}

#[test]
fn degradation_applies_until_an_operator_lifts_it() {
    let most = Arc::new(AtomicUsize::new(0));
    let is_usual = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&most);
    let comes_another = Arc::clone(&is_usual);
    let under_way = AtomicUsize::new(0);
    let model = ModelServer::start(move |call| {
        seen.fetch_max(under_way.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
        let patience = PATIENCE[usize::from(comes_another.load(Ordering::SeqCst))];
        wait_up_to(patience, || (seen.load(Ordering::SeqCst) > 1).then_some(()));
        under_way.fetch_sub(1, Ordering::SeqCst);
        call.says("done")
    });
    let served = Served::start(&model.config(Protocol::Openai, "[serve.bundles]\nwork = \"work\"\n"));
    let place = &served.place;
    place.write("work/bundle.toml", "name = \"work\"\n");
    let role = "---\nname: worker\nanthill:\n  input: item\n---\nSay it.\n";
    place.write("work/roles/worker.md", role);
    let key = served.key("ci", "developer", "web");

    let told = place.run(["degrade", "2", "tenant:web", "--because", "a slow provider"]);
    assert!(told.ok().contains("2: the smallest models"));
    let asked = models(&served, &key, "less", &model);
    assert_eq!(asked, BTreeSet::from(["\"small\"".to_owned()]));
    assert_eq!(most.load(Ordering::SeqCst), 1, "one agent after the other");
    let shown = place.run(["job", "show", "less"]).ok();
    assert!(shown.contains("up to level 2"), "{shown}");

    let served = served.after_kill();
    let place = &served.place;
    let standing = place.run(["pause", "--json"]).json();
    assert_eq!(standing["degraded"][0]["level"], 2, "{standing}");
    place.run(["degrade", "0", "tenant:web"]).ok();
    is_usual.store(true, Ordering::SeqCst);
    // Which models it asks now is chosen by what was learned.
    models(&served, &key, "usual", &model);
    assert_eq!(most.load(Ordering::SeqCst), 2, "both at once");
    place.run(["degrade", "5"]).refused(2, "AH0114");
}

#[test]
fn configured_rule_triggers_degradation() {
    let rule = "agents_max = 1\n[serve.degrade]\nqueue_age = \"1ms\"\nfor = \"0s\"\n";
    let served = fairness::served(rule, STUCK);
    let job = fairness::job("long", 4);
    let reply = served.call(("POST", "/v1/jobs"), Some(&served.admin_key), Some(&job));
    assert_eq!(reply.status, 200, "{}", reply.text());
    let by_rule = wait_for("a level", || {
        let standing = served.call(("GET", "/v1/levels"), Some(&served.admin_key), None);
        standing.json()["rows"].get(0).cloned()
    });
    assert_eq!(by_rule["scope"], "tenant:default", "{by_rule}");
    assert_eq!(by_rule["by"], "the `serve.degrade` rule", "{by_rule}");
}
