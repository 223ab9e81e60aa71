//! A task's model calls: their adaptation to a model that anthill chose, and the agent's own fallback.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use anthill_kit::model_server::Response;

use super::endpoint::{CHAT, chat};
use super::*;

fn call(task: &Task, headers: &str, body: &Value) -> Reply {
    let headers = format!("anthill-task: {}\r\n{headers}", task.token);
    task.worker.post_with(CHAT, &headers, &chat(body))
}

#[test]
fn settings_for_another_model_are_dropped_only_if_anthill_replaced_it() {
    let model = ModelServer::start(|call| {
        if call.body()["reasoning_effort"] == "none" {
            let error = json!({ "message": "Unsupported value: 'reasoning_effort' does not support 'none'" });
            return Response::json(400, &json!({ "error": error }));
        }
        call.says("Hello.")
    });
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    worker.submit(NONE, NONE);
    let task = worker.lease(NONE);
    let tuned = |model: &str| json!({ "model": model, "reasoning_effort": "none", "verbosity": "low", "temperature": 0.5 });

    assert_eq!(call(&task, "", &tuned("gpt-6")).status, 200);
    let sent = model.calls().pop().expect("a call").body().clone();
    assert_eq!(
        [
            &sent["reasoning_effort"],
            &sent["verbosity"],
            &sent["temperature"]
        ],
        [NONE, NONE, &json!(0.5)]
    );
    assert_eq!(call(&task, "", &tuned("m")).status, 400);
}

#[test]
fn an_outage_reaches_an_agent_that_has_a_fallback_also_on_replay() {
    let model = ModelServer::start(|call| {
        if call.body()["model"] == "large" {
            return Response::json(503, &json!({ "error": { "message": "overloaded" } }));
        }
        call.says("Hello.")
    });
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    worker.submit(NONE, &json!({ "model": "builtin/extract" }));
    let sent = [(); 2].map(|()| {
        let task = worker.lease(NONE);
        let first = call(&task, "anthill-fallback: true\r\n", &json!({ "model": "large" }));
        assert_eq!(first.status, 424, "{}", first.text());
        assert_eq!(call(&task, "", &json!({ "model": "small" })).status, 200);
        task.say(&json!({ "fail": { "message": "crashed", "again": true } }));
        model.calls().len()
    });
    assert_eq!(sent[0], sent[1]);
}

#[test]
fn an_outage_that_ended_the_handler_is_not_replayed() {
    let is_down = Arc::new(AtomicBool::new(true));
    let down = Arc::clone(&is_down);
    let model = ModelServer::start(move |call| {
        if down.load(Ordering::SeqCst) {
            return Response::json(503, &json!({ "error": { "message": "overloaded" } }));
        }
        call.says("Hello.")
    });
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    worker.submit(NONE, &json!({ "model": "builtin/extract" }));
    let statuses = ["anthill-fallback: true\r\n", "", "anthill-fallback: true\r\n"].map(|header| {
        let task = worker.lease(NONE);
        let status = call(&task, header, NONE).status;
        is_down.store(false, Ordering::SeqCst);
        task.say(&json!({ "fail": { "message": "crashed", "again": true } }));
        status
    });
    assert_eq!(statuses, [424, 200, 200]);
}
