//! Shadows are hidden from callers and webhooks, and limited by their budget.

use anthill_contracts::id::JobId;
use anthill_kit::cli::Workplace;
use anthill_kit::model_server::{ModelServer, Response};
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use super::{Notes, version};

fn report(notes: &Notes, pairs: usize) -> Value {
    wait_for("the shadows", || {
        Some(notes.rollout(&["status", "notes"])["shadow"].take())
            .filter(|report| report["pairs"].as_array().map(Vec::len) == Some(pairs))
    })
}

#[test]
fn shadows_are_hidden_from_callers_webhooks_and_knowledge() {
    let (hooks, secrets) = (
        ModelServer::start(|_| Response::json(200, &json!({}))),
        Workplace::default(),
    );
    let secret = secrets.write("secret", "whsec_MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=");
    let notes = Notes::start(&format!(
        "[serve.webhooks.ends]\nurl = \"{}/\"\nsecrets = [\"file:{}\"]\n",
        hooks.url(),
        secret.display()
    ));
    notes.push("Be brief.");
    notes.rollout(&["start", "notes", "--shadow", "100"]);
    for pairs in 1..=3 {
        assert_eq!(version(&notes.run()), "notes@1");
        report(&notes, pairs);
    }
    let report = report(&notes, 3);
    assert_eq!(
        (
            &report["shadow"]["failures"],
            &report["pairs"][0]["is_same_result"]
        ),
        (&json!(0), &json!(false))
    );
    assert!(report["shadow"]["usd_micro"].as_u64() > Some(0), "{report}");

    let shadow = report["pairs"][0]["shadow"]["job_id"].as_str().expect("an id");
    assert_eq!(
        notes
            .served
            .call(("GET", &format!("/v1/jobs/{shadow}")), Some(&notes.key), None)
            .status,
        404
    );
    assert_eq!(notes.served.job(shadow)["draft"], true);
    assert!(
        notes
            .served
            .place
            .run(["job", "fork", shadow])
            .stderr()
            .contains("is a shadow")
    );
    assert!(
        !notes
            .served
            .admin(("GET", &format!("/v1/jobs/{shadow}/frames")), None)
            .text()
            .contains("signal_exposed")
    );
    let page = notes.served.admin(("GET", "/v1/jobs?limit=2"), None).json();
    assert_eq!(
        (&page["rows"][0]["name"], &page["rows"][1]["name"]),
        (&json!("note"), &json!("note"))
    );
    assert_eq!(
        notes.served.admin(("GET", "/v1/jobs"), None).json()["rows"]
            .as_array()
            .map(Vec::len),
        Some(3)
    );

    notes.rollout(&["abort", "notes"]);
    notes.run();
    wait_for("the webhooks", || (hooks.calls().len() >= 4).then_some(()));
    assert!(
        hooks
            .calls()
            .iter()
            .all(|call| call.body()["data"]["job_name"] == "note")
    );
}

#[test]
fn shadows_stop_at_their_budget_instead_of_pausing() {
    let notes = Notes::start("");
    notes.push("Be brief.");
    notes.rollout(&["start", "notes", "--shadow", "100", "--shadow-usd", "0.00001"]);
    assert_eq!(notes.run()["status"], "succeeded");
    assert_eq!(report(&notes, 1)["pairs"][0]["shadow"]["status"], "cancelled");
    notes.rollout(&["abort", "notes"]);

    notes.rollout(&["start", "notes", "--shadow", "100", "--shadow-usd", "0.6"]);
    let jobs: Vec<Value> = (0..70).map(|_| notes.run()).collect();
    let cost = jobs[0]["spent"]["usd_micro"].as_u64().expect("a cost");
    let report = wait_for("the last shadow", || {
        Some(notes.rollout(&["status", "notes"])["shadow"].take()).filter(|report| report["open"] == 0)
    });
    let spent = report["shadow"]["usd_micro"].as_u64().expect("a cost");
    assert!(
        70 * cost > 600_000 && (1..=600_000).contains(&spent),
        "{cost} each, {spent} in all"
    );
}

#[test]
fn shadows_have_limited_concurrency_and_lowest_priority() {
    for (config, expected) in [("", 4..=4), ("[serve]\njobs_max = 4\n", 1..=2)] {
        let notes = Notes::start(config);
        notes.push("Dawdle.");
        notes.rollout(&["start", "notes", "--shadow", "100"]);
        let jobs: Vec<Value> = (0..8).map(|_| notes.run()).collect();
        let open = wait_for("the shadows", || {
            notes.rollout(&["status", "notes"])["shadow"]["open"]
                .as_u64()
                .filter(|open| open >= expected.start())
        });
        assert!(expected.contains(&open), "{open} with `{config}`");
        let live: JobId = jobs[0]["job_id"]
            .as_str()
            .and_then(|id| id.parse().ok())
            .expect("an id");
        let frames = notes
            .served
            .admin(("GET", &format!("/v1/jobs/{}/frames", live.shadow())), None)
            .text();
        assert!(frames.contains(r#""priority":5"#), "{frames}");
    }
}

#[test]
fn open_network_candidate_is_shadowed_only_if_draft_safe() {
    for (policy, is_refused) in [("", true), ("[policy]\ndraft_safe = [\"open/caller\"]\n", false)] {
        let place = Workplace::default();
        place.write("open/bundle.toml", "name = \"open\"\n");
        place.write(
            "open/roles/caller.md",
            "---\nanthill: {input: none, run: {program: [cat], may: {network: true}}}\n---\n",
        );
        let served = Served::start_in(
            place,
            &format!("[serve.bundles]\nold = \"open\"\nnew = \"open\"\n{policy}"),
        );
        let started = served
            .place
            .run(["bundle", "rollout", "start", "old", "new", "--shadow", "10"]);
        assert_eq!(
            (
                started.stderr().contains("an open network"),
                started.exit() != Some(0)
            ),
            (is_refused, is_refused),
            "{}",
            started.stderr()
        );
        let key = served.key("web", "operator", "web");
        assert_eq!(
            served
                .call(("POST", "/v1/bundles/old/rollout/advance"), Some(&key), None)
                .status,
            403
        );
    }
}
