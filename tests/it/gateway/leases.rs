//! Task leases: ownership, expiry, and the messages that a lease holder may send.

use std::thread;

use anthill_kit::cli::Workplace;

use super::*;

#[test]
fn task_awaits_matching_worker_version_without_a_slot() {
    let model = model();
    let served = daemon(&model, "agents_max = 1");
    let worker = Worker::of(&served, "web");
    let old = json!({ "version": "1" });
    let new = json!({ "version": "2" });
    let first = worker.submit(&old, NONE);
    let second = worker.submit(&new, NONE);
    let declared = worker.post(
        "/v1/worker/roles",
        &json!({ "name": "support", "version": "1", "description": "Edited." }),
    );
    assert_eq!(declared["is_in_use"], false, "an old worker rolls nothing back");
    assert!(worker.poll(NONE).is_none() && Worker::of(&served, "other").poll(&new).is_none());

    let task = worker.lease(&new);
    assert_eq!(task.begin["task"]["goal"], "Help.");
    assert_eq!(task.say(&finish()), Value::Null);
    served.wait_until(&second, "succeeded");
    let why = served
        .admin(("GET", &format!("/v1/jobs/{first}/why")), None)
        .json();
    assert_eq!(
        (&why["moves"], &why["reasons"][0]["kind"]),
        (&json!(false), &json!("worker"))
    );
    let text = served.place.run(["job", "why", &first]).ok();
    assert!(text.contains("role `support` with version `1`"), "{text}");
    assert!(
        served
            .ask_after_health("/metrics")
            .text()
            .contains(r#"awaited_turns{of="worker"} 1"#)
    );
    worker.lease(&old).say(&finish());
    served.wait_until(&first, "succeeded");
}

#[test]
fn messages_are_deduplicated_and_tied_to_their_key() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, NONE);
    let task = worker.lease(NONE);
    let answer = task.say(&ask("Hi"));
    assert_eq!(answer["reply"]["text"], "Hello.");
    assert_eq!(task.numbered(1, &ask("Hi")).json()["answer"], answer);
    assert_eq!(
        (task.numbered(1, &ask("Other")).status, model.calls().len()),
        (400, 1)
    );

    for tenant in ["web", "other"] {
        let thief = Task {
            worker: Worker::of(&served, tenant),
            token: task.token.clone(),
            begin: Value::Null,
            sent: AtomicU64::new(0),
        };
        assert!(
            thief.refused(&ask("Hi")) == ended() && thief.refused(&finish()) == ended() && thief.is_lost()
        );
    }
    let viewer = Worker {
        key: served.key("viewer", "viewer", "web"),
        ..worker.clone()
    };
    for route in ["/v1/worker/roles", "/v1/worker/lease", "/v1/chat/completions"] {
        assert_eq!(viewer.post_with(route, "", &json!({})).status, 403);
    }
    for _ in 0..130 {
        task.say(&json!({ "progress": "on" }));
    }
    assert_eq!(task.numbered(1, &ask("Hi")).status, 400, "its answer is gone");
    assert!(task.say(&json!({ "finish": 7 }))["rejected"].is_array());
    task.say(&finish());
    served.wait_until(&job, "succeeded");
    assert_eq!((task.refused(&ask("More")), model.calls().len()), (ended(), 1));
}

#[test]
fn expired_lease_is_reassigned_without_repeating_calls() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, &json!({ "work": { "attempts_max": 1 } }));
    let silent = worker.lease(&json!({ "lease_seconds": 3 }));
    let answer = silent.say(&ask("Hi"));
    let next = worker.lease(NONE);
    assert!(silent.refused(&finish()) == ended() && silent.is_lost() && !next.is_lost());
    assert_eq!((next.say(&ask("Hi")), model.calls().len()), (answer, 1));
    next.say(&finish());
    served.wait_until(&job, "succeeded");

    let poison = worker.submit(NONE, &json!({ "work": { "attempts_max": 2 } }));
    for _ in 0..2 {
        worker.lease(&json!({ "lease_seconds": 1 }));
    }
    let detail = served.wait_until(&poison, "failed")["detail"].to_string();
    assert!(detail.contains("died or went silent"), "{detail}");
}

#[test]
fn hung_handler_times_out_despite_heartbeats() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(&json!({ "seconds_max": 1 }), NONE);
    let task = worker.lease(NONE);
    wait_for("the deadline", || task.is_lost().then_some(()));
    let detail = served.wait_until(&job, "failed")["detail"].to_string();
    assert!(detail.contains("timed out after 1 s"), "{detail}");
}

#[test]
fn message_flood_is_rejected_without_affecting_other_tasks() {
    let model = model();
    let served = daemon(&model, "");
    let flooder = Worker::of(&served, "web");
    let neighbour = Worker::of(&served, "shop");
    flooder.submit(NONE, &json!({ "work": { "steps_per_task_max": 100 } }));
    let task = flooder.lease(NONE);
    let write = task.say(&step("refund", "a", "write"));
    thread::scope(|scope| {
        let flood: Vec<_> = (0..70)
            .map(|n| step("look", &n.to_string(), "read"))
            .map(|read| (&task, read))
            .map(|(task, read)| scope.spawn(move || task.send(&read).status))
            .collect();
        wait_for("refusals", || {
            (flood.iter().filter(|sent| sent.is_finished()).count() == 6).then_some(())
        });
        let job = neighbour.submit(NONE, NONE);
        neighbour.lease(NONE).say(&finish());
        served.wait_until(&job, "succeeded");
        task.done(&write, "ok");
        let statuses: Vec<u16> = flood
            .into_iter()
            .map(|sent| sent.join().expect("no panic"))
            .collect();
        let count = |status| statuses.iter().filter(|known| **known == status).count();
        assert_eq!((count(200), count(503)), (64, 6));
    });
}

#[test]
fn exhausted_budget_returns_402_until_raised() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, &json!({ "budget": { "usd": 0.000_001 } }));
    assert_eq!(worker.lease(NONE).refused(&ask("Hi")), (402, "AH0722".to_owned()));
    served.wait_until(&job, "paused");
    assert!(model.calls().is_empty());
    worker.post_with(
        &format!("/v1/jobs/{job}/resume"),
        "",
        &json!({ "budget": { "usd": 1 } }),
    );
    assert_eq!(worker.lease(NONE).say(&ask("Hi"))["reply"]["text"], "Hello.");
}

#[test]
fn invalid_fields_and_taken_bundle_names_are_rejected() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "default");
    served.place.write("mine/bundle.toml", "name = \"mine\"\n");
    served
        .place
        .write("mine/roles/writer.md", "---\ndescription: Writes.\n---\nWrite.\n");
    served.place.run(["bundle", "push", "mine"]).ok();
    let cases = [
        ("roles", json!({ "name": "My Role" }), "`name`"),
        ("roles", json!({ "name": "a", "output": "xml" }), "`output`"),
        ("roles", json!({ "name": "a", "seconds_max": 0 }), "`seconds_max`"),
        ("roles", json!({ "name": "mine" }), "another bundle"),
        ("roles", json!({ "name": "anthill-endpoint" }), "built-in bundle"),
        ("lease", json!({}), "`roles`"),
        ("lease", json!({ "roles": ["call:1"] }), "`roles`"),
        ("lease", json!({ "roles": ["a"], "slots": 0 }), "`slots`"),
        (
            "lease",
            json!({ "roles": ["a"], "lease_seconds": 301 }),
            "`lease_seconds`",
        ),
    ];
    for (route, body, named) in cases {
        let reply = worker.post_with(&format!("/v1/worker/{route}"), "", &body);
        assert!(
            reply.status == 400 && reply.text().contains(named),
            "{body}: {}",
            reply.text()
        );
    }
    let description = "Says: \"yes\"\n---\nand {{ more }}";
    worker.post(
        "/v1/worker/roles",
        &json!({ "name": "odd", "description": description }),
    );
    let shown = served.admin(("GET", "/v1/bundles/odd"), None).json();
    assert_eq!(shown["roles"]["odd"]["description"], description);
}

#[test]
fn worker_role_needs_a_daemon_and_draft_permission() {
    let place = Workplace::default();
    place.write("own/bundle.toml", "name = \"own\"\n");
    place.write(
        "own/roles/support.md",
        "---\ndescription: Helps.\nanthill:\n  run: {worker: {}}\n---\n",
    );
    place.write(
        "own/plans/default.toml",
        "[[nodes]]\nid = \"a\"\nkind = \"agent\"\nrole = \"support\"\n",
    );
    place.write("job.toml", "name = \"a\"\ngoal = \"Help.\"\nbundle = \"own\"\n");
    assert!(place.run(["run", "job.toml"]).stderr().contains("anthill serve"));
    assert!(
        place
            .run(["run", "job.toml", "--draft"])
            .stderr()
            .contains("outside the sandbox")
    );
}

#[test]
fn a_task_that_was_never_delivered_uses_no_attempt() {
    let model = model();
    let served = daemon(&model, "agents_max = 1");
    let worker = Worker::of(&served, "web");
    worker.submit(NONE, NONE);
    let first = worker.lease(NONE);
    let job = worker.submit(NONE, &json!({ "work": { "attempts_max": 1 } }));
    let queued = wait_for("a task", || worker.poll(&json!({ "lease_seconds": 1 })));
    thread::scope(|scope| {
        let waiting = scope.spawn(|| queued.numbered(0, NONE).status);
        // A heartbeat that comes in time extends the lease, so each look waits longer than that.
        while !queued.is_lost() {
            anthill_kit::wait::pause(std::time::Duration::from_millis(1200));
        }
        assert_eq!(waiting.join().expect("no panic"), 409);
    });
    first.say(&finish());
    worker.lease(NONE).say(&finish());
    served.wait_until(&job, "succeeded");
}

#[test]
fn a_job_file_or_the_command_can_name_a_declared_role() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "default");
    worker.post("/v1/worker/roles", &json!({ "name": "support" }));
    let job = "name = \"ticket\"\ngoal = \"Help.\"\nbundle = \"support\"\nmodel = \"fake/m\"\n";
    let away = Workplace::default().with_variable("ANTHILL_KEY", &worker.key);
    let address = format!("--server=http://{}", served.http);
    for (place, flag) in [(&served.place, "--quiet"), (&away, address.as_str())] {
        place.write("jobs/ticket.toml", job);
        place.run(["plan", "jobs/ticket.toml", flag]).ok();
        let running = place.launch(["run", "jobs/ticket.toml", flag]);
        worker.lease(NONE).say(&finish());
        running.end().ok();
        assert_eq!(place.read("anthill-out/ticket/ticket.md"), "Done.\n");
        let running = place.launch(["run", "support", "--goal", "Help.", flag]);
        worker.lease(NONE).say(&finish());
        running.end().ok();
        assert_eq!(place.read("anthill-out/support/support.md"), "Done.\n");
        let misspelt = place.run(["run", "suport", "--goal", "Help.", flag]);
        assert!(misspelt.refused(2, "AH0101").contains("start its worker"));
    }
}
