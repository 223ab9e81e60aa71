//! The limits of a worker's task, and how a job continues past them.

use super::endpoint::{CHAT, chat};
use super::*;

#[test]
fn task_continues_after_its_step_limit_is_raised() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, &json!({ "work": { "steps_per_task_max": 2 } }));
    let run = |allowed: usize| {
        let task = worker.lease(NONE);
        for number in 0..allowed {
            task.say(&ask(&format!("Question {number}")));
        }
        assert_eq!(task.refused(&ask("More")), (402, "AH0722".to_owned()));
        let detail = served.wait_until(&job, "paused")["detail"].to_string();
        assert!(detail.contains(&format!("limit of {allowed} steps")), "{detail}");
        assert_eq!(model.calls().len(), allowed);
    };
    run(2);
    let path = format!("/v1/jobs/{job}/resume");
    worker.post_with(&path, "", &json!({ "budget": { "steps": 4 } }));
    run(4);
    worker.post_with(&path, "", &json!({ "budget": { "steps": 9 } }));
    let task = worker.lease(NONE);
    task.say(&ask("More"));
    task.say(&finish());
    served.wait_until(&job, "succeeded");
}

#[test]
fn timed_out_task_gets_more_time_on_resume() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(&json!({ "seconds_max": 3 }), NONE);
    let task = worker.lease(NONE);
    task.say(&ask("Hi"));
    let detail = served.wait_until(&job, "paused")["detail"].to_string();
    assert!(detail.contains("`seconds_max`") && task.is_lost(), "{detail}");
    // A replay that uses up its time does not lose the job either.
    worker.post_with(&format!("/v1/jobs/{job}/resume"), "", &json!({}));
    assert_eq!(worker.lease(NONE).begin["limits"]["seconds_max"], 6);
    served.wait_until(&job, "paused");
    assert!(!served.place.run(["job", "why", &job]).ok().contains("AH0507"));
    worker.post_with(&format!("/v1/jobs/{job}/resume"), "", &json!({}));
    let task = worker.lease(NONE);
    task.say(&ask("Hi"));
    task.say(&finish());
    served.wait_until(&job, "succeeded");
    assert_eq!(model.calls().len(), 1);
}

#[test]
fn optional_item_fails_at_a_limit_without_pausing() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "default");
    served.place.write("b/bundle.toml", "name = \"items\"");
    served.place.write(
        "b/roles/support.md",
        "---\nanthill: {input: item, run: {worker: {seconds_max: 3}}}\n---\n",
    );
    served.place.write(
        "b/plans/default.toml",
        r#"nodes = [{ id = "each", kind = "map", role = "support", items = ["a", "b", "c"], optional = true },
            { id = "all", kind = "reduce", role = "join", deps = ["each"] }]"#,
    );
    served.place.run(["bundle", "push", "b"]).ok();
    let job = worker.submit(
        NONE,
        &json!({ "bundle": "items", "work": { "steps_per_task_max": 1 } }),
    );
    worker.lease(NONE).say(&finish());
    let looping = worker.lease(NONE);
    looping.say(&ask("One"));
    looping.send(&ask("Two"));
    worker.lease(NONE).say(&ask("Then it hangs"));
    served.wait_until(&job, "succeeded");
}

#[test]
fn agents_output_limit_applies_unless_job_sets_one() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    for (job, expected) in [
        (json!({}), 50_000),
        (json!({ "work": { "answer_tokens_max": 16_000 } }), 16_000),
        (json!({ "work": { "answer_tokens_max": 3000 } }), 3000),
    ] {
        worker.submit(NONE, &job);
        let task = worker.lease(NONE);
        let header = format!("anthill-task: {}\r\n", task.token);
        worker.post_with(CHAT, &header, &chat(&json!({ "max_tokens": 50_000 })));
        task.say(&finish());
        assert_eq!(
            model.calls().last().expect("a call").body()["max_tokens"],
            expected
        );
    }
}

#[test]
fn write_open_at_a_limit_completes_after_resume() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    for (role, calls) in [(json!({ "seconds_max": 3 }), 0), (json!({}), 3)] {
        let job = worker.submit(&role, &json!({ "work": { "steps_per_task_max": 3 } }));
        let task = worker.lease(NONE);
        let mut write = step("refund", "a", "write");
        let id = task.say(&write)["run"]["id"].as_str().expect("an id").to_owned();
        let within =
            |number: u32| json!({ "ask": { "prompt": number.to_string(), "within": format!("{id}/") } });
        for number in 0..calls {
            task.send(&within(number));
        }
        served.wait_until(&job, "paused");
        let ended = worker.post("/v1/worker/heartbeat", &json!({ "tokens": [task.token] }));
        assert_eq!(ended["suspended"][0], task.token);
        worker.post_with(
            &format!("/v1/jobs/{job}/resume"),
            "",
            &json!({ "budget": { "steps": 9 } }),
        );
        let task = worker.lease(NONE);
        task.say(&json!({ "resume": { "replies": calls.saturating_sub(1) } }));
        write["step"]["started"] = id.as_str().into();
        let order = task.say(&write);
        task.say(&within(9));
        task.done(&order, "paid");
        task.say(&finish());
        assert_eq!(served.wait_until(&job, "succeeded")["effects"]["done"], 1);
    }
}

#[test]
fn a_running_task_gets_a_higher_step_limit() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(
        NONE,
        &json!({ "budget": { "steps": 1 }, "work": { "steps_per_task_max": 1 } }),
    );
    let task = worker.lease(NONE);
    task.say(&ask("One"));
    served
        .place
        .run(["job", "budget", &job, "--budget", "steps=2"])
        .ok();
    assert_eq!(task.say(&ask("Two"))["reply"]["text"], "Hello.");
}
