//! A task's model calls run concurrently within its budget, and its conversations are stored only once.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Barrier};

use anthill_kit::model_server::{Response, chunk, events};

use super::endpoint::{CHAT, chat};
use super::*;

const CALLS: usize = 8;

/// Sends one prompt from each of several threads, through the endpoint and as `ask` in turn, and returns the replies.
fn in_parallel(task: &Task, prompts: impl Iterator<Item = usize>) -> Vec<String> {
    let header = format!("anthill-task: {}\r\n", task.token);
    let call = |number: usize| {
        if number.is_multiple_of(2) {
            task.send(&ask(&format!("Q{number}"))).text()
        } else {
            let body = chat(&json!({ "messages": [{ "role": "user", "content": format!("Q{number}") }] }));
            task.worker.post_with(CHAT, &header, &body).text()
        }
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = prompts.map(|number| scope.spawn(move || call(number))).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().expect("a reply"))
            .collect()
    })
}

#[test]
fn concurrent_calls_replay_in_any_order() {
    let all_there = Arc::new(Barrier::new(CALLS));
    let model = ModelServer::start(move |call| {
        all_there.wait();
        call.says(format!("Re: {}.", call.user()))
    });
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, NONE);
    let task = worker.lease(NONE);
    let replies = in_parallel(&task, 0..CALLS);
    for (number, reply) in replies.iter().enumerate() {
        assert!(reply.contains(&format!("Re: Q{number}.")), "{reply}");
    }
    task.done(&task.say(&step("refund", "a", "write")), "paid");

    let served = served.after_kill();
    let task = worker.at(&served).lease(NONE);
    for number in (0..CALLS).rev() {
        assert_eq!(in_parallel(&task, number..=number)[0], replies[number]);
    }
    task.say(&step("refund", "a", "write"));
    task.say(&finish());
    let spent = &served.wait_until(&job, "succeeded")["spent"];
    assert_eq!(
        (model.calls().len(), &spent["usd_micro"]),
        (CALLS, &json!(1000 * CALLS))
    );
}

#[test]
fn many_concurrent_calls_all_complete() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    worker.submit(NONE, &json!({ "work": { "steps_per_task_max": 200 } }));
    let task = worker.lease(NONE);
    for first in [0, 60] {
        assert!(
            in_parallel(&task, first..first + 60)
                .iter()
                .all(|reply| reply.contains("Hello."))
        );
    }
}

#[test]
fn identical_calls_replay_in_arrival_order() {
    let is_released = Arc::new(AtomicBool::new(false));
    let released = Arc::clone(&is_released);
    let arrived = AtomicU64::new(0);
    let model = ModelServer::start(move |call| {
        let number = arrived.fetch_add(1, Ordering::SeqCst);
        wait_for("the second reply", || {
            (number > 0 || released.load(Ordering::SeqCst)).then_some(())
        });
        call.says(format!("Draft {number}."))
    });
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    worker.submit(NONE, NONE);
    let task = worker.lease(NONE);
    let replies = std::thread::scope(|scope| {
        let first = scope.spawn(|| task.say(&ask("Write.")));
        wait_for("the first request", || model.calls().pop());
        let second = task.say(&ask("Write."));
        is_released.store(true, Ordering::SeqCst);
        [first.join().expect("a reply"), second]
    });
    task.say(&json!({ "fail": { "message": "crashed", "again": true } }));
    let task = worker.lease(NONE);
    assert_ne!(replies[0], replies[1]);
    assert_eq!([(); 2].map(|()| task.say(&ask("Write."))), replies);
}

#[test]
fn a_read_runs_beside_a_model_call_and_waits_for_it_only_for_budget() {
    for steps_max in [2, 100] {
        let is_released = Arc::new(AtomicBool::new(false));
        let released = Arc::clone(&is_released);
        let model = ModelServer::start(move |call| {
            wait_for("the read", || released.load(Ordering::SeqCst).then_some(()));
            call.says("Hello.")
        });
        let served = daemon(&model, "");
        let worker = Worker::of(&served, "web");
        worker.submit(NONE, &json!({ "work": { "steps_per_task_max": steps_max } }));
        let task = worker.lease(NONE);
        let reads = ["a", "b"].map(|key| step("look", key, "read"));
        let (reply, first, second) = std::thread::scope(|scope| {
            let asking = scope.spawn(|| task.say(&ask("Write.")));
            wait_for("the request", || model.calls().pop());
            let first = task.done(&task.say(&reads[0]), "seen");
            let done = json!({ "done": { "id": task.say(&reads[1])["run"]["id"], "ok": true } });
            let ending = scope.spawn({
                let task = &task;
                move || task.send(&done).status
            });
            is_released.store(true, Ordering::SeqCst);
            (
                asking.join().expect("a reply"),
                first,
                ending.join().expect("a reply"),
            )
        });
        assert_eq!(second, if steps_max == 2 { 402 } else { 200 });
        if second == 200 {
            let served = served.after_kill();
            let task = worker.at(&served).lease(NONE);
            assert_eq!([task.say(&ask("Write.")), task.say(&reads[0])], [reply, first]);
            assert_eq!(model.calls().len(), 1);
        }
    }
}

#[test]
fn broken_stream_is_replayed_from_its_retry() {
    let tries = AtomicU64::new(0);
    let model = ModelServer::start(move |call| match tries.fetch_add(1, Ordering::SeqCst) {
        0 => Response::stream(events(&[chunk(&json!({ "content": "Half" }), NONE, NONE)])),
        _ => call.says("Hello."),
    });
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    worker.submit(NONE, NONE);
    let stream = || {
        let header = format!("anthill-task: {}\r\n", worker.lease(NONE).token);
        worker
            .post_with(CHAT, &header, &chat(&json!({ "stream": true })))
            .text()
    };
    assert!(stream().contains("AH0721"));
    assert!(stream().contains("Hello.") && model.calls().len() == 2);
}

#[test]
fn calls_queue_for_budget_and_finish_before_a_pause() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    // Two reservations fit at once, and a call costs a tenth of one.
    let limits = json!({ "budget": { "tokens_out": 1000 }, "work": { "answer_tokens_max": 500 } });
    let job = worker.submit(NONE, &limits);
    let task = worker.lease(NONE);
    assert!(
        in_parallel(&task, 0..CALLS)
            .iter()
            .all(|reply| reply.contains("Hello."))
    );
    in_parallel(&task, CALLS..2 * CALLS);
    let paused = served.wait_until(&job, "paused");
    let steps = rows(&served, &format!("/v1/jobs/{job}/steps")).len();
    assert_eq!(
        (model.calls().len(), steps, &paused["spent"]["tokens_out"]),
        (11, 11, &json!(550))
    );
}

#[test]
fn concurrent_calls_are_recorded_if_one_ends_the_task() {
    let both_there = Arc::new(Barrier::new(2));
    let model = ModelServer::start(move |call| {
        both_there.wait();
        if call.user() == "Q0" {
            return Response::json(401, &json!({ "error": { "message": "invalid key" } }));
        }
        anthill_kit::wait::pause(std::time::Duration::from_millis(300));
        call.says("Hello.")
    });
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, NONE);
    in_parallel(&worker.lease(NONE), 0..2);
    assert_eq!(served.wait_until(&job, "paused")["spent"]["usd_micro"], 1000);
}

#[test]
fn interleaved_conversations_are_stored_once_also_across_a_restart() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, &json!({ "work": { "steps_per_task_max": 100 } }));
    for turns in [10, 20] {
        let task = worker.lease(NONE);
        let header = format!("anthill-task: {}\r\n", task.token);
        for turn in 1..=turns {
            let texts = |name: &'static str| {
                (0..turn).map(move |number| format!("{name}{number} {}", "x".repeat(4000)))
            };
            let messages: Vec<_> = texts("A")
                .map(|text| json!({ "role": "user", "content": text }))
                .collect();
            assert_eq!(
                worker
                    .post_with(CHAT, &header, &chat(&json!({ "messages": messages })))
                    .status,
                200
            );
            task.say(&json!({ "ask": { "before": texts("B").map(|text| json!({ "asked": text })).collect::<Vec<_>>() } }));
        }
        task.say(&if turns == 20 {
            finish()
        } else {
            json!({ "fail": { "message": "crashed", "again": true } })
        });
    }
    served.wait_until(&job, "succeeded");
    let steps = rows(&served, &format!("/v1/jobs/{job}/steps"));
    assert_eq!((steps.len(), model.calls().len()), (40, 40));
    for step in &steps {
        let path = format!(
            "/v1/jobs/{job}/bodies/{}",
            step["request"].as_str().expect("a digest")
        );
        assert!(
            (4000..5000).contains(&served.admin(("GET", &path), None).text().len()),
            "{step}"
        );
    }
    let task_id = steps[0]["task_id"].as_str().expect("an id");
    let transcript = served.place.run(["job", "transcript", &job, task_id]).ok();
    assert!(
        transcript.contains("A19 x") && transcript.contains("B19 x"),
        "{transcript:.500}"
    );
}

#[test]
fn a_pause_after_failed_tries_names_the_providers_error() {
    let model = ModelServer::start(|_| {
        let text = chunk(&json!({ "content": "Half. ".repeat(100) }), NONE, NONE);
        Response::stream(events(&[
            text,
            json!({ "error": { "message": "the cluster is on fire" } }),
        ]))
    });
    let served = daemon(
        &model,
        "[serve.tenants.poor]\nbudget.month = { tokens_out = 600 }",
    );
    for (tenant, budget) in [("web", json!({ "tokens_out": 600 })), ("poor", json!({}))] {
        let worker = Worker::of(&served, tenant);
        let job = worker.submit(
            NONE,
            &json!({ "budget": budget, "work": { "answer_tokens_max": 500 } }),
        );
        worker.lease(NONE).send(&ask("Hi"));
        served.wait_until(&job, "paused");
        let why = served.place.run(["job", "why", &job]).ok();
        assert!(why.contains("on fire"), "{why}");
    }
}
