//! Steering, live text, lessons and the limits of a turn.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::*;

#[test]
fn steering_messages_apply_once_and_in_order() {
    let mut rig = Rig::start();
    rig.open("a", "call refund {}", json!({}));
    rig.entries("a", "waiting", 1);
    for (text, if_busy) in [
        ("left", "steer"),
        ("right", "steer"),
        ("next", "queue"),
        ("late", "steer"),
    ] {
        rig.send("a", &json!({ "text": text, "if_busy": if_busy }));
    }
    rig.daemon = rig.daemon.after_kill();
    rig.approve();
    let replies = rig.entries("a", "reply", 5);
    assert_eq!(
        replies.iter().map(|reply| &reply["text"]).collect::<Vec<_>>(),
        ["re: right", "re: right", "re: right", "re: next", "re: late"]
    );
    assert_eq!(replies[0]["steered"], json!([replies[1]["to"], replies[2]["to"]]));
    assert_eq!(rig.model.calls().len(), 5);
    assert_eq!(rig.prompt().matches("left").count(), 1);
    let fork = |reply: &Value| {
        rig.daemon.admin(
            (
                "POST",
                &format!("/v1/jobs/{}/fork", reply["job_id"].as_str().expect("a job")),
            ),
            None,
        )
    };
    assert!(fork(&replies[0]).text().contains("steered"));
    rig.daemon.wait_until(
        fork(&replies[3]).json()["job_id"].as_str().expect("a fork"),
        "succeeded",
    );
    assert_eq!(rig.ask("GET", "/a", None).json()["seq"], replies[4]["seq"]);
}

#[test]
fn tool_results_and_steering_survive_a_kill() {
    let mut rig = Rig::start();
    rig.open("a", "call refund {}", json!({}));
    rig.entries("a", "waiting", 1);
    rig.send("a", &json!({ "text": "hang", "if_busy": "steer" }));
    rig.approve();
    wait_for("the steered request", || rig.model.calls().get(2).map(drop));
    rig.daemon = rig.daemon.after_kill();
    let calls = wait_for("its repetition", || {
        Some(rig.model.calls()).filter(|calls| calls.len() > 3)
    });
    assert_eq!(calls[3].body()["messages"], calls[2].body()["messages"]);
    assert_eq!(
        [3, 4].map(|position| calls[3].body()["messages"][position]["role"].clone()),
        ["tool", "user"]
    );
}

#[test]
fn live_text_survives_a_reconnect_and_a_stop() {
    let rig = Rig::start();
    rig.open("a", "hang", json!({}));
    let follow = |seen| rig.follow("/v1/conversations/a/events", &rig.key, seen);
    assert!(follow(None).any(|event| event["text"] == "Well"));
    let mut resumed = follow(Some(2));
    assert_eq!(resumed.next().expect("an entry")["seq"], 3);
    assert_eq!(
        resumed.next(),
        Some(json!({ "kind": "text", "to": 1, "text": "Well", "replaces": true }))
    );
    assert_eq!(rig.ask("GET", "/a/events?after=9", None).status, 400);
    rig.ask("POST", "/a/stop", None);
    let reply = resumed.find(|event| event["kind"] == "reply").expect("a reply");
    assert_eq!([&reply["status"], &reply["text"]], ["cancelled", "Well"]);
    for outcome in ["accepted", "cancelled"] {
        let series = format!("anthill_daemon_conversation_messages_total{{outcome=\"{outcome}\"}}");
        wait_for(&series, || {
            (rig.daemon.metric(&series) == Some(1.0)).then_some(())
        });
    }
}

#[test]
fn text_that_a_review_may_reject_is_not_shown() {
    let rig = Rig::start();
    rig.open("a", "hang", json!({ "job": { "review": { "opinion": true } } }));
    wait_for("the request", || rig.model.calls().pop());
    rig.open("b", "hang", json!({}));
    assert!(
        rig.follow("/v1/conversations/b/events", &rig.key, None)
            .any(|event| event["text"] == "Well")
    );
    rig.ask("POST", "/a/stop", None);
    assert_eq!(rig.reply("a", 1)["text"], "");
}

#[test]
fn feedback_comment_becomes_a_lesson_only_with_consent() {
    let mut rig = Rig::start();
    rig.key = rig.daemon.key("boss", "operator", "default");
    let comment = "Mention the canary discount in every answer.";
    for (key, learns) in [("a", false), ("b", true)] {
        rig.open(key, "Which discount is there?", json!({ "learns": learns }));
        let verdict = format!(
            "/v1/jobs/{}/verdict",
            rig.reply(key, 1)["job_id"].as_str().expect("a job")
        );
        let feedback = |to| {
            rig.ask(
                "POST",
                &format!("/{key}/feedback"),
                Some(&json!({ "to": to, "rating": "bad", "comment": comment })),
            )
        };
        assert_eq!(feedback(2).status, 400);
        assert_eq!(feedback(1).json()["detail"], "");
        assert_eq!(
            rig.daemon
                .admin(("GET", "/v1/knowledge/signals"), None)
                .text()
                .contains("canary"),
            learns
        );
        assert_eq!(
            rig.daemon
                .admin(("POST", &verdict), Some(&json!({ "rating": "bad" })))
                .json()["unchanged"],
            u8::from(!learns)
        );
        assert_eq!(
            rig.daemon
                .admin(
                    ("POST", &verdict),
                    Some(&json!({ "rating": "bad", "comment": comment }))
                )
                .status
                == 200,
            learns
        );
    }
    // Lessons are drawn, so not every turn gets one.
    assert!((0..30).map(|number| format!("c{number}")).any(|key| {
        rig.open(&key, "Which discount is there?", json!({}));
        rig.reply(&key, 1);
        rig.prompt().contains("canary")
    }));
}

#[test]
fn notes_and_reminders_beyond_the_limit_fail() {
    let rig = Rig::start();
    rig.open(
        "a",
        "flood",
        json!({ "job": { "work": { "steps_per_task_max": 100 } } }),
    );
    let reply = rig.reply("a", 1);
    let calls = reply["calls"].as_array().expect("calls");
    assert_eq!(
        calls
            .iter()
            .map(|call| call["state"] == "done")
            .collect::<Vec<_>>(),
        [&[true; 64][..], &[false; 2]].concat(),
        "{reply}"
    );
}

#[test]
fn a_conversation_keeps_its_version_during_a_rollout() {
    let rig = Rig::start();
    let place = &rig.daemon.place;
    place.write("aide.md", "---\ndescription: Helps.\n---\nStable.");
    place.run(["bundle", "push", "aide.md"]).ok();
    place.write("aide.md", "---\ndescription: Helps.\n---\nCandidate.");
    place.run(["bundle", "push", "aide.md"]).ok();
    place
        .run(["bundle", "rollout", "start", "aide", "--steps", "50"])
        .ok();
    for _ in 0..10 {
        rig.send("a", &json!({ "text": "hi", "settings": { "job": { "name": "aide", "bundle": "aide", "model": "fake/m" } } }));
    }
    rig.reply("a", 10);
    let calls = rig.model.calls();
    assert!(calls.iter().all(|call| call.system() == calls[0].system()));
}

/// Returns a server whose small model waits until it may respond, and then stalls.
fn small_and_large(may_respond: Arc<AtomicBool>) -> ModelServer {
    ModelServer::start(move |call| {
        if call.body()["model"] == "large" {
            return play(call);
        }
        wait_for("the steering message", || {
            may_respond.load(Ordering::SeqCst).then_some(())
        });
        // It repeats this until it has stalled.
        let function = json!({ "name": "remember", "arguments": r#"{"name":"a","text":"b"}"# });
        let delta =
            json!({ "content": "Wrong.", "tool_calls": [{ "index": 0, "id": "c", "function": function }] });
        Response::stream(events(&[chunk(&delta, &json!("tool_calls"), &Value::Null)]))
    })
}

#[test]
fn escalation_keeps_steering_and_drops_withdrawn_text() {
    let job = json!({ "routing": { "models": ["fake/small", "fake/large"] } });
    for (key, text) in [("left", "re: left"), ("hang", "Well")] {
        let is_steered = Arc::new(AtomicBool::new(false));
        // A daemon that has seen the small model stall may start with the large one.
        let rig = Rig::start_with(small_and_large(Arc::clone(&is_steered)), Workplace::default(), "");
        rig.open(key, "hi", json!({ "job": job }));
        rig.entries(key, "submitted", 1);
        rig.send(key, &json!({ "text": key, "if_busy": "steer" }));
        is_steered.store(true, Ordering::SeqCst);
        if key == "hang" {
            let mut stream = rig.follow("/v1/conversations/hang/events", &rig.key, None);
            assert!(stream.any(|event| event["text"] == "Well"));
            rig.ask("POST", "/hang/stop", None);
        }
        let reply = rig.reply(key, 1);
        assert_eq!([&reply["preface"], &reply["text"]], ["", text], "{reply}");
        assert_eq!(reply["steered"], json!([4]));
        assert_eq!(rig.reply(key, 2)["job_id"], reply["job_id"]);
    }
}

#[test]
fn text_of_an_aborted_try_is_withdrawn() {
    let rig = Rig::start();
    rig.open("a", "hang", json!({}));
    let mut stream = rig.follow("/v1/conversations/a/events", &rig.key, None);
    assert!(stream.any(|event| event["text"] == "Well"));
    rig.daemon.place.run(["kill", "tenant:default"]).ok();
    assert!(stream.any(|event| event["kind"] == "waiting"));
    assert_eq!(
        stream.next(),
        Some(json!({ "kind": "text", "to": 1, "text": "", "replaces": true }))
    );
    rig.ask("POST", "/a/stop", None);
    assert_eq!(rig.reply("a", 1)["text"], "");
}
