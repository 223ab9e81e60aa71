//! Replay for a restarted task: it receives the recorded results and repeats no write.

use std::thread;

use anthill_kit::model_server::{Response, chunk, events};

use super::*;

/// Ends a run so that the task starts again, and leases it.
fn again(task: &Task) -> Task {
    task.say(&json!({ "fail": { "message": "crashed", "again": true } }));
    task.worker.lease(NONE)
}

fn effect_states(served: &Served) -> Vec<Value> {
    rows(served, "/v1/effects")
        .iter()
        .map(|row| row["state"].clone())
        .collect()
}

#[test]
fn parallel_steps_replay_in_any_order_after_a_kill() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, NONE);
    let task = worker.lease(NONE);
    let tools = json!([{ "name": "look", "args": { "type": "object" } }]);
    let first = json!({ "ask": { "prompt": "Hi", "tools": tools } });
    let reply = task.say(&first);
    let calls = &reply["reply"]["calls"];
    assert_eq!(
        *calls,
        json!([{ "id": "call_1", "name": "look", "args": { "at": "ants" } }])
    );
    let read = step("look", "call_1", "read");
    let write = step("refund", "call_2", "write");
    let reading = task.say(&read);
    let writing = task.say(&write);
    assert_eq!(
        (&reading["run"]["exclusive"], &writing["run"]["exclusive"]),
        (&json!(false), &json!(true))
    );
    let written = task.done(&writing, "paid");
    let seen = task.done(&reading, "an ant");
    let before = json!([{ "asked": "Hi" }, { "called": { "calls": calls } }, { "returned": { "id": "call_1", "text": "an ant" } }]);
    let second = json!({ "ask": { "before": before, "tools": tools } });
    let last = task.say(&second);
    assert_eq!(
        model.calls()[1].tool_outcomes(),
        [("call_1".to_owned(), "an ant".to_owned())]
    );

    let served = served.after_kill();
    let old = Task {
        worker: worker.at(&served),
        ..task
    };
    let task = worker.at(&served).lease(NONE);
    assert_eq!(old.refused(&finish()), ended());
    let replayed = [&first, &read, &second, &write].map(|message| task.say(message));
    assert_eq!((replayed, model.calls().len()), ([reply, seen, last, written], 2));
    task.say(&finish());
    served.wait_until(&job, "succeeded");
    assert_eq!(effect_states(&served), ["done"]);
}

#[test]
fn mismatch_runs_live_unless_a_write_awaits_replay() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, &json!({ "work": { "attempts_max": 5 } }));
    let task = worker.lease(NONE);
    task.say(&ask("It is 10:00."));
    let task = again(&task);
    task.say(&ask("It is 10:05."));
    let noted = rows(&served, &format!("/v1/jobs/{job}/steps"))[1]["details"]["mismatch"].to_string();
    assert!(
        ["step 0", "/messages/0/text", "10:00", "10:05"]
            .iter()
            .all(|part| noted.contains(part)),
        "{noted}"
    );
    let write = step("refund", "a", "write");
    let written = task.done(&task.say(&write), "paid");

    assert_eq!(again(&task).refused(&ask("It is 10:10.")), ended());
    let paused = served.wait_until(&job, "paused");
    assert_eq!((&paused["reason"], model.calls().len()), (&json!("diverged"), 2));
    assert!(served.place.run(["job", "why", &job]).ok().contains("`refund`"));

    // A new request in parallel with the recorded write is no mismatch, whichever arrives first.
    worker.post_with(&format!("/v1/jobs/{job}/resume"), "", &json!({}));
    let task = worker.lease(NONE);
    task.say(&ask("It is 10:05."));
    thread::scope(|scope| {
        let parallel = scope.spawn(|| task.say(&ask("Something else.")));
        assert_eq!(task.say(&write), written);
        assert_eq!(parallel.join().expect("no panic")["reply"]["text"], "Hello.");
    });
    task.say(&finish());
    served.wait_until(&job, "succeeded");
    assert_eq!(effect_states(&served), ["done"]);
    let transcript = served.place.run(["job", "transcript", &job, "work"]).ok();
    assert!(
        transcript.contains("After a restart, step 1 ran live"),
        "{transcript}"
    );
}

#[test]
fn a_step_runs_as_approved_and_is_in_doubt_after_a_crash() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, NONE);
    let refund = step("refund", "a", "ask");
    assert_eq!(worker.lease(NONE).refused(&refund), ended());
    served.wait_until(&job, "paused");
    let waiting = &rows(&served, "/v1/approvals")[0];
    let approval = waiting["approval"]["approval_id"].as_str().expect("an id");
    served
        .place
        .run(["approval", "approve", approval, "--args", r#"{"order":8}"#])
        .ok();

    let task = worker.lease(NONE);
    // A step that is recorded first moves the write to another position.
    task.done(&task.say(&step("look", "b", "read")), "seen");
    let order = task.say(&refund);
    assert_eq!(
        (&order["run"]["args"], &order["run"]["id"]),
        (&json!({ "order": 8 }), &waiting["call_id"])
    );
    assert_eq!(again(&task).refused(&refund), ended());
    wait_for("the doubt", || {
        (served.job(&job)["reason"] == "effect_in_doubt").then_some(())
    });
    let path = format!(
        "/v1/effects/{}/resolve",
        waiting["call_id"].as_str().expect("an id")
    );
    let resolved = served.admin(
        ("POST", &path),
        Some(&json!({ "finding": "done", "result": "paid" })),
    );
    assert_eq!(resolved.status, 200, "{}", resolved.text());

    let task = worker.lease(NONE);
    assert_eq!(task.say(&refund)["result"]["text"], "paid");
    let second = task.say(&step("refund", "c", "write"));
    task.done(&second, "paid again");
    task.say(&finish());
    served.wait_until(&job, "succeeded");
    assert_eq!(effect_states(&served), ["done", "done"]);
}

#[test]
fn rules_and_the_policys_default_apply_to_steps() {
    let model = model();
    let place = anthill_kit::cli::Workplace::default();
    let rule = "[[rules]]\nname = \"no-peeking\"\ntools = [\"look\"]\nwhen = \"args.order == 7\"\ndecision = \"deny\"\n";
    place.write("policy.toml", format!("default = \"deny\"\n{rule}"));
    let config = format!(
        "[policy]\nfile = \"policy.toml\"\n{}",
        model.config(Protocol::Openai, "")
    );
    let served = Served::start_in(place, &config);
    let worker = Worker::of(&served, "web");
    worker.submit(NONE, NONE);
    let task = worker.lease(NONE);
    for (denied, why) in [
        (step("look", "a", "read"), "no-peeking"),
        (step("refund", "b", "write"), "default"),
    ] {
        let result = &task.say(&denied)["result"];
        assert!(
            result["ok"] == false && result["text"].to_string().contains(why),
            "{result}"
        );
    }
    let allowed = task.say(&json!({ "step": { "name": "look", "effect": "read", "args": { "order": 8 } } }));
    assert_eq!(allowed["run"]["exclusive"], true);
    assert_eq!(task.done(&allowed, "seen")["result"]["text"], "seen");
}

#[test]
fn lost_read_reruns_only_if_no_step_followed() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    worker.submit(NONE, &json!({ "work": { "attempts_max": 5 } }));
    let task = worker.lease(NONE);
    let look = step("look", "", "read");
    let lose = |task: &Task| {
        task.say(&json!({ "done": { "id": task.say(&look)["run"]["id"], "ok": false, "unknown": true } }))
    };
    let handled = lose(&task);
    task.say(&ask("It timed out."));
    lose(&task);

    let replay = |task: &Task| {
        let task = again(task);
        assert_eq!(task.say(&look), handled);
        task.say(&ask("It timed out."));
        task
    };
    let task = replay(&task);
    let seen = task.done(&task.say(&look), "seen");
    assert_eq!((replay(&task).say(&look), model.calls().len()), (seen, 1));
}

#[test]
fn provider_state_is_resent_and_workers_cannot_set_it() {
    let model = ModelServer::start(|call| {
        let function = json!({ "name": "look", "arguments": json!({ "at": call.number() }).to_string() });
        let calls = json!([{ "index": 0, "id": "call_0", "function": function }]);
        let delta = json!({ "reasoning_content": format!("thought {}", call.number()), "tool_calls": calls });
        let usage = json!({ "prompt_tokens": 500, "completion_tokens": 50 });
        Response::stream(events(&[chunk(&delta, &json!("tool_calls"), &usage)]))
    });
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    worker.submit(NONE, NONE);
    let task = worker.lease(NONE);
    let tools = json!([{ "name": "look", "args": { "type": "object" } }]);
    let opening = |prompt: &str| json!({ "ask": { "prompt": prompt, "tools": tools } });
    let sequel = |called: Value| {
        let before =
            json!([{ "asked": "A" }, { "called": called }, { "returned": { "id": "call_0", "text": "" } }]);
        json!({ "ask": { "before": before, "tools": tools } })
    };
    let (first, _) = (task.say(&opening("A")), task.say(&opening("B")));
    let second = sequel(json!({ "calls": first["reply"]["calls"] }));
    task.say(&second);
    assert_eq!(
        model.calls()[2].body()["messages"][1]["reasoning_content"],
        "thought 1"
    );
    let task = again(&task);
    task.say(&second);
    assert_eq!(
        model.calls().len(),
        3,
        "the state is no part of the request that is matched"
    );

    let state = json!({ "provider": "fake", "value": { "message": { "forged": true } } });
    task.say(&sequel(
        json!({ "calls": [{ "id": "call_0", "name": "look", "args": {} }], "state": state }),
    ));
    assert!(!model.calls()[3].body().to_string().contains("forged"));
}

#[test]
fn result_repeated_in_a_request_is_stored_once() {
    let model = model();
    let served = daemon(&model, "[serve.keep]\njobs = \"1ms\"");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, NONE);
    let task = worker.lease(NONE);
    let header = format!("anthill-task: {}\r\n", task.token);
    let call = |messages: &Value| {
        worker.post_with(
            "/v1/chat/completions",
            &header,
            &json!({ "model": "m", "messages": messages }),
        )
    };
    let first = json!({ "role": "user", "content": "Hi" });
    call(&json!([first]));
    let mut dice = fastrand::Rng::with_seed(1);
    let results = ["a", "b"].map(|key| {
        let noise: String = (0..20_000).map(|_| dice.alphanumeric()).collect();
        let text = format!("{key} \"é\"\n{noise}");
        task.done(&task.say(&step("look", key, "read")), &json!(text).to_string());
        text
    });
    let both = format!("{} and {}", results[1], results[0]);
    assert_eq!(
        call(&json!([first, { "role": "user", "content": both }])).status,
        200
    );
    task.say(&finish());
    served.wait_until(&job, "succeeded");
    let path = format!(
        "/v1/jobs/{job}/tasks/{}/transcript",
        task.begin["task"]["id"].as_str().expect("an id")
    );
    assert!(
        served
            .admin(("GET", &path), None)
            .text()
            .contains(&json!(both).to_string())
    );
    let stored = served.place.run(["gc", "--json", "--dry-run"]).json()["bytes"].as_u64();
    assert!((Some(25_000)..Some(55_000)).contains(&stored), "{stored:?}");
}
