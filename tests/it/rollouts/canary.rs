//! Canaries of a pushed bundle: stages, promotion, rollback, restarts and permissions.

use anthill_kit::wait::wait_for;
use serde_json::json;

use super::{Notes, ended, version};

#[test]
fn good_candidate_is_promoted_across_a_restart() {
    let mut notes = Notes::start("");
    notes.push("Be brief.");
    let asks = json!({
        "name": "asks", "goal": "Wait.", "bundle": "notes", "model": "fake/m", "shape": "plan",
        "plan": { "nodes": [{ "id": "sure", "kind": "ask", "instructions": "Go on?" }, { "id": "write", "kind": "agent", "role": "writer", "after": ["sure"] }] },
    });
    let waiting = notes.served.submit(&notes.key, &asks);
    notes.served.wait_until(&waiting, "paused");
    notes.rollout(&["start", "notes", "--steps", "30,60", "--jobs", "3"]);
    let mut versions = Vec::new();
    let mut run_until = |notes: &Notes, is_there: fn(&serde_json::Value) -> bool| {
        wait_for("the next stage", || {
            versions.push(version(&notes.run()).to_owned());
            Some(notes.status()).filter(is_there)
        })
    };
    let before = run_until(&notes, |rollout| rollout["stage"] == 1);
    notes.served = notes.served.after_kill();
    assert_eq!(notes.status()["rollout_id"], before["rollout_id"]);
    let end = run_until(&notes, |rollout| rollout["state"] == "completed");
    assert!(end["of_candidate"]["jobs"].as_u64() >= Some(6), "{end}");
    assert!(
        versions
            .iter()
            .all(|version| ["notes@1", "notes@2"].contains(&version.as_str())),
        "{versions:?}"
    );
    assert!(
        notes
            .served
            .place
            .run(["bundle", "list"])
            .ok()
            .contains("2, in use")
    );
    assert_eq!(version(&notes.run()), "notes@2");

    notes
        .served
        .place
        .run(["job", "answer", &waiting, "sure", "yes"])
        .ok();
    notes.served.wait_until(&waiting, "succeeded");
    assert!(
        notes
            .model
            .calls()
            .pop()
            .expect("a call")
            .system()
            .contains("Be clear.")
    );

    notes.served.place.run(["bundle", "rollback", "notes"]).ok();
    assert_eq!(
        (version(&notes.run()), &notes.status()["state"]),
        ("notes@1", &json!("aborted"))
    );
}

#[test]
fn worse_candidate_is_rolled_back_automatically() {
    let notes = Notes::start("");
    notes.push("Ramble.");
    notes.rollout(&["start", "notes", "--steps", "50"]);
    assert_eq!(notes.served.metric("anthill_daemon_active_rollouts"), Some(1.0));
    let end = wait_for("the rollback", || {
        notes.run();
        Some(notes.status()).filter(|rollout| rollout["state"] == "rolled_back")
    });
    assert_eq!(end["of_candidate"]["failures"], end["of_candidate"]["jobs"]);
    assert_eq!(end["of_stable"]["failures"], 0);
    assert!((0..8).all(|_| version(&notes.run()) == "notes@1"));
    assert_eq!(notes.served.metric("anthill_daemon_active_rollouts"), Some(0.0));
    assert_eq!(
        notes
            .served
            .metric("anthill_daemon_ended_rollouts_total{outcome=\"rolled_back\"}"),
        Some(1.0)
    );
    assert!(notes.served.metric("anthill_daemon_rollout_jobs_total") >= Some(5.0));
    assert!(
        notes
            .served
            .admin(("GET", "/v1/audit"), None)
            .text()
            .contains("bundle rollout end")
    );
}

#[test]
fn rejected_job_runs_on_stable_and_penalizes_the_candidate() {
    let notes = Notes::start("");
    let place = &notes.served.place;
    place.write(
        "notes/contracts/params.json",
        r#"{"type": "object", "required": ["language"]}"#,
    );
    place.run(["bundle", "push", "notes"]).ok();
    notes.rollout(&["start", "notes", "--steps", "99"]);
    wait_for("a rejection", || {
        let row = notes.run();
        assert_eq!((version(&row), &row["status"]), ("notes@1", &json!("succeeded")));
        (notes.status()["of_candidate"]["failures"] != 0).then_some(())
    });
}

#[test]
fn invalid_and_cross_tenant_requests_are_rejected() {
    let notes = Notes::start("");
    let run = |arguments: &[&str]| {
        notes
            .served
            .place
            .run([&["bundle", "rollout"], arguments].concat())
    };
    assert!(
        run(&["start", "notes"])
            .refused(6, "AH0723")
            .contains("already in use")
    );
    run(&["advance", "notes"]).refused(6, "AH0723");
    run(&["start", "other"]).refused(6, "AH0713");
    notes.push("Be brief.");
    run(&["start", "notes", "7"]).refused(6, "AH0713");
    assert!(
        run(&["start", "notes", "--steps", "50,10"])
            .stderr()
            .contains("rising percentages")
    );
    assert!(
        run(&["start", "notes", "--first", "web"])
            .stderr()
            .contains("belongs to one tenant")
    );
    run(&["start", "notes"]).ok();
    assert!(
        run(&["start", "notes"])
            .refused(6, "AH0723")
            .contains("still active")
    );

    let (other, viewer) = (
        notes.served.key("other", "operator", "shop"),
        notes.served.key("viewer", "viewer", "default"),
    );
    let abort = |key: &str| {
        notes
            .served
            .call(
                ("POST", "/v1/bundles/notes/rollout/abort"),
                Some(key),
                Some(&json!({})),
            )
            .status
    };
    assert_eq!(
        notes
            .served
            .call(("GET", "/v1/rollouts"), Some(&other), None)
            .json()["rows"],
        json!([])
    );
    assert_eq!((abort(&other), abort(&viewer)), (409, 403));
    let fork = format!("/v1/jobs/{}/fork", notes.run()["job_id"].as_str().expect("an id"));
    assert_eq!(
        notes
            .served
            .call(("POST", &fork), Some(&other), Some(&json!({})))
            .status,
        404
    );

    notes.push("Be kind.");
    let rows = notes.served.admin(("GET", "/v1/bundles"), None).json();
    notes
        .served
        .place
        .run([
            "bundle",
            "promote",
            "notes",
            rows["rows"][0]["version"]["address"]
                .as_str()
                .expect("an address"),
        ])
        .ok();
    assert!((0..20).all(|_| version(&notes.run()) == "notes@3"));
    assert_eq!(notes.status()["state"], "superseded");
}

#[test]
fn key_forks_pushed_versions_but_not_local_directories() {
    let notes = Notes::start("");
    notes.push("Be brief.");
    let fork = |job: &serde_json::Value, request| {
        let path = format!("/v1/jobs/{}/fork", job["job_id"].as_str().expect("an id"));
        notes
            .served
            .call(("POST", &path), Some(&notes.key), Some(&request))
    };
    let forked = fork(&notes.run(), json!({ "bundle": "notes@2" })).json();
    notes
        .served
        .wait_until(forked["job_id"].as_str().expect("an id"), "succeeded");
    assert!(
        notes
            .model
            .calls()
            .pop()
            .expect("a call")
            .system()
            .contains("Be brief.")
    );

    let place = &notes.served.place;
    place.write("notes/bundle.toml", "name = \"private\"\n");
    place.write(
        "job.toml",
        "name = \"own\"\ngoal = \"Note.\"\nbundle = \"./notes\"\nmodel = \"fake/m\"\n",
    );
    place.run(["run", "job.toml"]).ok();
    let own = place.run(["job", "show", "own", "--json"]).json();
    assert_eq!(fork(&own["job"], json!({})).status, 403);
}

#[test]
fn configured_bundle_rollout_completes_when_repointed() {
    let notes = Notes::start("[serve.bundles]\nold = \".\"\nnew = \"notes\"\n");
    let place = &notes.served.place;
    notes.rollout(&["start", "old", "new", "--steps", "1"]);
    notes.rollout(&["advance", "old"]);
    let job = json!({ "name": "note", "goal": "Note.", "bundle": "old", "model": "fake/m" });
    assert!(
        place
            .run(["bundle", "rollout", "advance", "old"])
            .refused(6, "AH0723")
            .contains("serve.bundles.old")
    );
    place.write(
        "anthill.toml",
        place
            .read("anthill.toml")
            .replace("old = \".\"", "old = \"notes\""),
    );
    place.run(["reload"]).ok();
    assert_eq!(
        version(&ended(&notes.served, &notes.served.submit(&notes.key, &job))),
        "new"
    );
    assert_eq!(
        notes.rollout(&["advance", "old"])["rollout"]["state"],
        "completed"
    );
}

#[test]
fn first_tenants_need_access_to_both_versions() {
    let notes =
        Notes::start("[serve.bundles]\nall = \"notes\"\nfew = { path = \"other\", tenants = [\"shop\"] }\n");
    for [stable, candidate] in [["all", "few"], ["few", "all"]] {
        let started = notes.served.place.run([
            "bundle", "rollout", "start", stable, candidate, "--first", "shop,web",
        ]);
        assert!(
            started.stderr().contains("`web` cannot come first"),
            "{}",
            started.stderr()
        );
    }
}

#[test]
fn manual_rollback_quarantines_lessons_unique_to_the_version() {
    let notes = Notes::start("");
    let place = &notes.served.place;
    let mut prior = String::new();
    for text in ["Count the words.", "Trust the mole."] {
        prior = format!(
            "{prior}{}\n",
            json!({ "scope": "work/writer", "polarity": "do", "text": text })
        );
        place.write("notes/knowledge/prior.jsonl", &prior);
        let pushed = place.run(["bundle", "push", "notes", "--json"]).json();
        place
            .run([
                "bundle",
                "promote",
                "notes",
                pushed["version"]["address"].as_str().expect("an address"),
            ])
            .ok();
        notes.run();
    }
    place.run(["bundle", "rollback", "notes"]).ok();
    let quarantined = wait_for("the quarantine", || {
        Some(place.run(["knowledge", "list", "--state", "quarantined"]).ok())
            .filter(|listed| listed.contains("mole"))
    });
    assert!(!quarantined.contains("Count the words"), "{quarantined}");
}

#[test]
fn denied_calls_count_against_the_candidate() {
    let notes = Notes::start("[serve.bundles]\nold = \"notes\"\nnew = \"notes\"\n");
    let place = &notes.served.place;
    for tool in ["send", "wipe"] {
        place.write(
            format!("notes/tools/{tool}.toml"),
            "description = \"Acts.\"\neffect = \"irreversible\"\nprogram = [\"true\"]\n",
        );
    }
    place.write(
        "notes/policy.toml",
        "[[rules]]\nname = \"never\"\ntools = [\"wipe\"]\ndecision = \"deny\"\n",
    );
    notes.rollout(&["start", "old", "new", "--first", "default"]);
    let submit = |tool: &str| {
        let plan = json!({ "nodes": [{ "id": "act", "kind": "tool", "tool": tool }] });
        notes.served.submit(
            &notes.key,
            &json!({ "name": "act", "goal": "Act.", "bundle": "old", "shape": "plan", "plan": plan }),
        )
    };
    submit("wipe");
    notes.served.wait_until(&submit("send"), "paused");
    place
        .run(["approval", "deny", "approval_", "--because", "no"])
        .ok();
    let tally = wait_for("both jobs", || {
        Some(notes.rollout(&["status", "old"])["rollout"]["of_candidate"].take())
            .filter(|tally| tally["jobs"] == 2)
    });
    assert_eq!((&tally["denials"], &tally["rejections"]), (&json!(1), &json!(1)));
}

#[test]
fn a_candidate_whose_failures_are_slow_is_not_promoted() {
    let notes = Notes::start("");
    notes.push("Dawdle over odd notes.");
    notes.rollout(&["start", "notes", "--steps", "50", "--jobs", "2", "--wait", "2s"]);
    let submit = |goal: String| {
        let job = json!({ "name": "note", "goal": goal, "bundle": "notes", "model": "fake/m" });
        notes.served.submit(&notes.key, &job)
    };
    let mut hanging = 0;
    while hanging < 4 {
        let job_id = submit(format!("Odd {}.", fastrand::u64(..)));
        hanging += usize::from(version(&notes.served.job(&job_id)) == "notes@2");
    }
    while notes.status()["stage_jobs"].as_u64() < Some(2) {
        notes.run();
    }
    let status = wait_for("the deadline", || {
        Some(notes.status()).filter(|status| status["of_candidate"]["failures"] == 4)
    });
    assert_eq!(status["stage"], 0, "{status}");
    assert_ne!(status["state"], "completed");
}

#[test]
fn a_workers_new_version_can_be_a_candidate() {
    let notes = Notes::start("");
    let declare = |version: &str, is_candidate: bool| {
        let role = json!({ "name": "clerk", "version": version, "candidate": is_candidate });
        notes
            .served
            .call(("POST", "/v1/worker/roles"), Some(&notes.key), Some(&role))
            .json()["is_in_use"]
            .take()
    };
    assert_eq!(
        [declare("1", false), declare("2", true), declare("1", false)],
        [true, false, true]
    );
    for command in ["start", "advance", "advance"] {
        notes.rollout(&[command, "clerk"]);
    }
    assert_eq!([declare("2", true), declare("1", false)], [true, false]);
}

#[test]
fn hung_jobs_count_as_candidate_failures() {
    let notes = Notes::start("");
    notes.push("Dawdle.");
    notes.rollout(&["start", "notes", "--steps", "99", "--jobs", "2", "--wait", "1s"]);
    for number in 0..5 {
        let job = json!({ "name": "note", "goal": format!("Note {number}."), "bundle": "notes", "model": "fake/m" });
        notes.served.submit(&notes.key, &job);
    }
    let status = wait_for("the deadline", || {
        Some(notes.status()).filter(|status| status["of_candidate"]["failures"].as_u64() >= Some(2))
    });
    assert_eq!(status["stage"], 0, "{status}");
}
