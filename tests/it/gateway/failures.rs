//! How a worker's failures are retried and reported, and what a rehearsal's replay may do.

use super::endpoint::{CHAT, chat};
use super::*;

fn fail(task: &Task, message: &str) {
    task.say(&json!({ "fail": { "message": message, "again": true } }));
}

fn end_without_effect(task: &Task, order: &Value) -> Value {
    assert!(order["run"].is_object(), "{order}");
    task.say(&json!({ "done": { "id": order["run"]["id"], "ok": false, "text": "503" } }))
}

#[test]
fn a_handlers_error_is_not_poison() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, NONE);
    for _ in 0..3 {
        fail(&worker.lease(NONE), "KeyError: 'id' (at agent.py:7)");
    }
    let failed = served.wait_until(&job, "failed").to_string();
    let detail = "its handler failed 3 times, most recently: KeyError: 'id' (at agent.py:7)";
    assert!(failed.contains(detail) && !failed.contains("poison"), "{failed}");
}

#[test]
fn a_write_without_effect_runs_again_only_if_nothing_followed() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, &json!({ "work": { "attempts_max": 5 } }));
    let post = step("post", "", "write");
    let task = worker.lease(NONE);
    let handled = end_without_effect(&task, &task.say(&post));
    task.say(&ask("It failed."));
    end_without_effect(&task, &task.say(&post));

    let replay = |task: &Task| {
        fail(task, "503");
        let task = worker.lease(NONE);
        assert_eq!(task.say(&post), handled);
        task.say(&ask("It failed."));
        task
    };
    let task = replay(&task);
    let sent = task.done(&task.say(&post), "sent");
    let task = replay(&task);
    assert_eq!(task.say(&post), sent);
    assert_eq!(task.done(&task.say(&post), "twice")["result"]["text"], "twice");
    task.say(&finish());
    served.wait_until(&job, "succeeded");
}

#[test]
fn a_refusal_that_the_agent_ignores_shows_in_the_job() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, NONE);
    let task = worker.lease(NONE);
    let header = format!("anthill-task: {}\r\n", task.token);
    let search = chat(&json!({ "tools": [{ "type": "web_search" }] }));
    assert_eq!(worker.post_with(CHAT, &header, &search).status, 400);
    task.say(&finish());
    served.wait_until(&job, "succeeded");
    let shown = served.place.run(["job", "show", &job]).ok();
    assert!(shown.contains("refused: `web_search`"), "{shown}");
}

#[test]
fn a_rehearsals_replay_runs_nothing_live() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, &json!({ "labels": { "anthill-rehearsal": "true" } }));
    for _ in 0..4 {
        let task = worker.lease(NONE);
        task.say(&ask("Hi"));
        fail(&task, "a rehearsal killed its worker");
    }
    let task = worker.lease(NONE);
    task.say(&ask("Hi"));
    assert_eq!(task.refused(&step("refund", "a", "write")), ended());
    assert_eq!(served.wait_until(&job, "paused")["reason"], "diverged");
    assert_eq!((model.calls().len(), rows(&served, "/v1/effects").len()), (1, 0));
}
