//! Learning for a worker's role: from the worker's own check, and from lessons contributed under the role's name.

use super::*;

#[test]
fn worker_check_yields_a_score_and_a_lesson() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let run = |score: f64| {
        let job = worker.submit(
            &json!({ "check": true }),
            &json!({ "goal": "Refund the order of a saddle." }),
        );
        let task = worker.lease(NONE);
        let check = task.say(&step("anthill-check", "a", "read"));
        task.say(&json!({ "ask": { "prompt": "Judge it.", "lessons": true } }));
        task.done(&check, &json!({ "score": score }).to_string());
        task.say(&json!({ "propose": { "polarity": "do", "text": "Name the number of the order." } }));
        task.say(&finish());
        (job, task.begin["lessons"].to_string())
    };
    let (job, _) = run(0.25);
    let score = served.wait_until(&job, "succeeded")["score"].to_string();
    assert!(score.contains("\"sum_milli\":250"), "{score}");
    wait_for("the lesson", || {
        run(0.0).1.contains("Name the number").then_some(())
    });
    assert!(
        !model
            .calls()
            .iter()
            .any(|call| call.body().to_string().contains("Name the number"))
    );
    let detail = served.wait_until(&run(7.0).0, "failed")["detail"].to_string();
    assert!(detail.contains("from 0 to 1"), "{detail}");
}

#[test]
fn lesson_reaches_named_role_and_unused_scope_warns() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    worker.post("/v1/worker/roles", &json!({ "name": "support" }));
    let contribute = |scope: &str| {
        let command = [
            "knowledge",
            "contribute",
            scope,
            "--do",
            "Help politely.",
            "--tenant",
            "web",
            "--json",
        ];
        served.place.run(command).json()
    };
    assert_eq!(contribute("support")["scope"], "work/support");
    wait_for("the lesson", || {
        worker.submit(NONE, NONE);
        let task = worker.lease(NONE);
        task.say(&finish());
        task.begin["lessons"]
            .to_string()
            .contains("Help politely.")
            .then_some(())
    });
    let warns = ["work/support", "read/markdown", "suport", "work/suport"]
        .map(|scope| contribute(scope)["warning"].is_string());
    assert_eq!(warns, [false, false, true, true]);
}
