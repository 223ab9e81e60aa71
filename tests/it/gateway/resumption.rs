//! Handlers that outlive their leases, requests nested in steps, and calls that keep the model they name.

use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::postgres::Postgres;

use super::endpoint::{CHAT, RESPONSES, chat};
use super::*;

impl Task {
    fn is_suspended(&self) -> bool {
        let ended = self
            .worker
            .post("/v1/worker/heartbeat", &json!({ "tokens": [self.token] }));
        ended["suspended"][0] == self.token
    }

    /// Returns the fields of a poll by a worker that holds this task and has no free slot.
    fn held(&self) -> Value {
        json!({ "slots": 0, "holding": [self.begin["task"]["id"]] })
    }

    fn call(&self, path: &str, body: &Value) -> Reply {
        self.worker
            .post_with(path, &format!("anthill-task: {}\r\n", self.token), body)
    }
}

fn with(step: &Value, more: &Value) -> Value {
    json!({ "step": merged(step["step"].clone(), more) })
}

fn started(step: &Value, order: &Value) -> Value {
    with(step, &json!({ "started": order["run"]["id"] }))
}

fn path_of(order: &Value) -> String {
    format!("{}/", order["run"]["id"].as_str().expect("an order to run"))
}

fn resume(replies: usize, requests: &[&Value]) -> Value {
    json!({ "resume": { "replies": replies, "requests": requests } })
}

fn again() -> Value {
    json!({ "fail": { "message": "crashed", "again": true } })
}

fn approve(served: &Served) {
    let call = wait_for("an approval", || rows(served, "/v1/approvals").pop());
    let id = call["approval"]["approval_id"].as_str().expect("an id");
    served.place.run(["approval", "approve", id]).ok();
}

fn states(served: &Served, job: &str) -> Vec<Value> {
    let effects = rows(served, &format!("/v1/effects?job_id={job}"));
    effects.iter().map(|call| call["state"].clone()).collect()
}

#[test]
fn resume_skips_replay_only_for_journaled_steps() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, NONE);
    let first = worker.lease(NONE);
    first.say(&ask("Hi"));
    let note = step("note", "a", "write");
    first.done(&first.say(&note), "noted");
    let refund = step("refund", "b", "ask");
    assert_eq!(first.refused(&refund), ended());
    assert!(first.is_suspended());

    approve(&served);
    let task = worker.lease(NONE);
    for lacking in [
        resume(2, &[&note]),
        resume(1, &[&note, &note]),
        resume(1, &[&refund]),
    ] {
        assert!(task.say(&lacking)["rejected"].is_array(), "{lacking}");
    }
    assert_eq!(task.say(&resume(1, &[&note])), Value::Null);
    task.done(&task.say(&refund), "paid");
    // Equal requests are new ones now.
    task.say(&ask("Hi"));
    task.done(&task.say(&note), "noted again");
    task.say(&finish());
    served.wait_until(&job, "succeeded");
    assert_eq!(model.calls().len(), 2);
    assert_eq!(states(&served, &job), ["done"; 3]);
}

#[test]
fn a_failure_that_a_resumed_handler_has_seen_stays_on_record() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    worker.submit(NONE, &json!({ "work": { "attempts_max": 5 } }));
    let post = step("post", "", "write");
    let task = worker.lease(NONE);
    let failed = task.say(&json!({ "done": { "id": task.say(&post)["run"]["id"], "ok": false } }));
    task.say(&again());
    let task = worker.lease(NONE);
    task.say(&resume(0, &[&post]));
    let sent = task.done(&task.say(&post), "sent");
    task.say(&again());
    let task = worker.lease(NONE);
    assert_eq!([task.say(&post), task.say(&post)], [failed, sent]);
}

#[test]
fn the_retry_of_a_failed_write_is_sent_once_approved() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, NONE);
    let charge = step("charge", "", "ask");
    let approved = || {
        assert_eq!(worker.lease(NONE).refused(&charge), ended());
        served.wait_until(&job, "paused");
        approve(&served);
        worker.lease(NONE)
    };
    let task = approved();
    task.say(&json!({ "done": { "id": task.say(&charge)["run"]["id"], "ok": false } }));
    task.say(&again());
    let task = approved();
    assert_eq!(task.done(&task.say(&charge), "paid")["result"]["text"], "paid");
}

#[test]
fn a_cancelled_or_failed_task_is_not_suspended() {
    let served = daemon(&model(), "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, NONE);
    let task = worker.lease(NONE);
    task.say(&json!({ "fail": { "message": "the context is lost", "pause": true } }));
    served.wait_until(&job, "paused");
    assert!(task.is_lost() && !task.is_suspended());
    worker.post_with(&format!("/v1/jobs/{job}/resume"), "", &json!({}));
    let task = worker.lease(NONE);
    served.place.run(["job", "cancel", &job]).ok();
    wait_for("the lease to end", || task.is_lost().then_some(()));
    assert!(!task.is_suspended());
}

#[test]
fn worker_finishes_its_write_after_a_failover() {
    let Some(database) = Postgres::start() else { return };
    let mut nodes = Cluster::start(&database.url(), 0, "");
    let owner = Worker::of(nodes.add(Workplace::default(), ""), "web");
    let job = owner.submit(NONE, &json!({ "model": "builtin/extract" }));
    let worker = owner.at(nodes.add(Workplace::default(), ""));
    let first = worker.lease(NONE);
    let refund = step("refund", "a", "write");
    let order = first.say(&refund);

    nodes[0].kill();
    let task = std::thread::scope(|scope| {
        let holder = scope.spawn(|| worker.lease(&first.held()));
        while !holder.is_finished() {
            assert!(worker.poll(&json!({ "holding": [] })).is_none());
        }
        holder.join().expect("the holder gets its task")
    });
    assert!(first.is_suspended());
    task.say(&resume(0, &[]));
    assert_eq!(task.say(&started(&refund, &order)), order);
    task.done(&order, "paid");
    task.say(&finish());
    nodes[1].wait_until(&job, "succeeded");
    assert_eq!(states(&nodes[1], &job), ["done"]);
}

#[test]
fn only_idempotent_writes_are_retried_with_their_key() {
    let served = daemon(&model(), "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, NONE);
    let charge = with(&step("charge", "a", "write"), &json!({ "idempotent": true }));
    let task = worker.lease(NONE);
    let order = task.say(&charge);
    task.say(&again());

    // No worker holds it, so it goes to another after its reservation.
    let task = worker.lease(&json!({ "holding": [] }));
    assert_eq!(task.say(&charge), order);
    let lost = json!({ "done": { "id": order["run"]["id"], "ok": false, "unknown": true } });
    assert_eq!(task.say(&lost), order);
    task.done(&order, "charged");
    let refund = step("refund", "b", "write");
    task.say(&refund);
    task.say(&again());

    let task = worker.lease(NONE);
    assert_eq!(task.say(&charge)["result"]["text"], "charged");
    assert_eq!(task.refused(&started(&refund, &order)), ended());
    served.wait_until(&job, "paused");
    assert_eq!(
        states(&served, &job)
            .iter()
            .filter(|state| *state == "in_doubt")
            .count(),
        1
    );
}

#[test]
fn nested_requests_survive_approval_and_are_skipped_on_replay() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, NONE);
    let first = worker.lease(NONE);
    let delegate = step("delegate", "a", "write");
    let outer = first.say(&delegate);
    let within = |name: &str, effect: &str| step(name, &(path_of(&outer) + name), effect);
    first.say(&json!({ "ask": { "prompt": "Hi", "within": path_of(&outer) } }));
    let look = within("look", "read");
    first.done(&first.say(&look), "seen");
    let note = within("note", "write");
    first.done(&first.say(&note), "noted");
    assert_eq!(first.refused(&within("refund", "ask")), ended());

    approve(&served);
    let task = worker.lease(&first.held());
    task.say(&resume(1, &[&look, &note]));
    assert_eq!(task.say(&started(&delegate, &outer)), outer);
    task.done(&task.say(&within("refund", "ask")), "paid");
    let delegated = task.done(&outer, "delegated");
    task.say(&again());

    let task = worker.lease(NONE);
    assert_eq!(task.say(&delegate), delegated);
    task.say(&ask("Hi"));
    assert_eq!(model.calls().len(), 2);
    task.done(&task.say(&step("mail", "b", "write")), "sent");
    task.say(&finish());
    served.wait_until(&job, "succeeded");
    assert_eq!(states(&served, &job), ["done"; 4]);
}

#[test]
fn a_hold_within_a_write_does_not_put_it_in_doubt() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, NONE);
    let first = worker.lease(NONE);
    let delegate = step("delegate", "a", "write");
    let outer = first.say(&delegate);
    let question = json!({ "ask": { "prompt": "Hi", "within": path_of(&outer) } });
    served.place.run(["pause", "provider:fake"]).ok();
    assert_eq!(first.refused(&question), ended());
    served.wait_until(&job, "paused");
    assert_eq!(states(&served, &job), ["prepared"]);

    served.place.run(["resume", "provider:fake"]).ok();
    let task = worker.lease(NONE);
    task.say(&started(&delegate, &outer));
    task.say(&question);
    task.done(&outer, "delegated");
    task.say(&finish());
    served.wait_until(&job, "succeeded");
}

#[test]
fn requested_model_is_used_unless_overridden_or_forbidden() {
    let model = model();
    let served = daemon(
        &model,
        "[serve.tenants.web]\nmodels = [\"fake/small\", \"fake/m\"]",
    );
    let worker = Worker::of(&served, "web");
    let named = |name: &str| chat(&json!({ "model": name }));
    worker.submit(NONE, NONE);
    assert_eq!(worker.lease(NONE).call(CHAT, &named("large")).status, 200);
    let job = worker.submit(NONE, &json!({ "model": "builtin/extract" }));
    let task = worker.lease(NONE);
    assert_eq!(task.call(CHAT, &named("small")).status, 200);
    let forbidden = task.call(CHAT, &named("fake/large"));
    assert!(
        forbidden.status == 400 && forbidden.text().contains("`fake/large`"),
        "{}",
        forbidden.text()
    );
    let asked: Vec<_> = model
        .calls()
        .iter()
        .map(|call| call.body()["model"].clone())
        .collect();
    assert_eq!(asked, ["m", "small"]);
    let shown = served.place.run(["job", "show", &job]).ok();
    assert!(shown.contains("model      fake/"), "{shown}");
}

#[test]
fn a_chain_of_responses_in_a_task_is_replayed() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    worker.submit(NONE, NONE);
    let replies = [(); 2].map(|()| {
        let task = worker.lease(NONE);
        let first = task.call(RESPONSES, &json!({ "input": "Hi" })).json();
        let second = task.call(
            RESPONSES,
            &json!({ "input": "More", "previous_response_id": first["id"] }),
        );
        task.say(&again());
        second.json()
    });
    assert_eq!(replies[0], replies[1]);
    assert_eq!(model.calls().len(), 2);
}

#[test]
fn current_time_may_differ_with_or_without_a_write() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, &json!({ "work": { "attempts_max": 5 } }));
    let at = |text: &str| chat(&json!({ "messages": [{ "role": "user", "content": text }] }));
    let refund = step("refund", "a", "write");
    let task = worker.lease(NONE);
    let now = served.wait_until(&job, "running")["submitted_at"]
        .as_u64()
        .expect("a time");
    let now = anthill::contracts::ports::clock::Timestamp(now);
    task.call(CHAT, &at("Order 7 at 2020-12-30T09:59:58.12Z"));
    let paid = task.done(&task.say(&refund), "paid");
    let earlier = anthill::contracts::ports::clock::Timestamp(now.0 - 61_000);
    task.call(CHAT, &at(&format!("Weather at {earlier}")));
    task.call(CHAT, &at("Sales at 2020-12-30T09:59:58.12Z"));
    task.say(&again());

    let task = worker.lease(NONE);
    assert_eq!(task.call(CHAT, &at(&format!("Order 7 at {now}"))).status, 200);
    assert_eq!((task.say(&refund), model.calls().len()), (paid, 3));
    task.call(CHAT, &at(&format!("Weather at {now}")));
    assert_eq!(model.calls().len(), 3);
    task.call(CHAT, &at(&format!("Sales at {now}")));
    assert_eq!(model.calls().len(), 4);
    task.say(&again());

    let other_order = worker.lease(NONE).call(CHAT, &at(&format!("Order 8 at {now}")));
    assert_eq!(other_order.status, 409);
    let paused = served.wait_until(&job, "paused");
    assert_eq!(paused["reason"], "diverged");
    let difference =
        "`/raw/items/0/content`: it was `\"Order 7 at <time>Z\"` and is now `\"Order 8 at <time>Z\"`";
    assert!(
        paused["detail"]
            .as_str()
            .is_some_and(|detail| detail.contains(difference)),
        "{paused}"
    );
}

#[test]
fn worker_job_has_larger_limits_and_reports_its_wait() {
    let served = daemon(&model(), "");
    let worker = Worker::of(&served, "default");
    let message = "é".repeat(512 * 1024);
    let job = worker.submit(NONE, &json!({ "goal": message }));
    let shown = || {
        served
            .place
            .run(["job", "show", &job])
            .ok()
            .contains("worker of the role `support`")
    };
    wait_for("the reason", || shown().then_some(()));
    let task = worker.lease(NONE);
    assert_eq!(task.begin["task"]["goal"], message);
    assert_eq!(
        [
            &task.begin["limits"]["steps_max"],
            &task.begin["limits"]["seconds_max"]
        ],
        [1000, 3600]
    );
    task.say(&finish());
    assert_eq!(served.wait_until(&job, "succeeded")["goal"], message[..8192]);

    for (work, steps) in [("work.priority = 2", 1000), ("work.steps_per_task_max = 24", 24)] {
        let file = format!("name = \"help\"\ngoal = \"Help.\"\nbundle = \"support\"\n{work}");
        served.place.write("job.toml", file);
        let limits = std::thread::scope(|scope| {
            scope.spawn(|| served.place.run(["run", "job.toml"]).ok());
            let task = worker.lease(NONE);
            task.say(&finish());
            task.begin["limits"].clone()
        });
        assert_eq!(limits["steps_max"], steps);
    }
    let job = json!({ "name": "help", "goal": message + "!", "bundle": "support" });
    assert!(
        worker
            .post_with("/v1/jobs", "", &job)
            .text()
            .contains("at most 1048576")
    );
}
