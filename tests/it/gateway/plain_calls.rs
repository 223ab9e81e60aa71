//! Model calls outside a task, and their effect on the slots, listings, storage and budgets of a daemon or cluster.

use std::io::Write as _;
use std::net::TcpStream;
use std::time::Duration;

use anthill_kit::cluster::Cluster;
use anthill_kit::model_server::{Response, chunk, events};
use anthill_kit::postgres::Postgres;

use super::endpoint::{CHAT, RESPONSES, chat, job_of};
use super::*;

/// Runs a test with a single daemon, and with the node of a cluster.
fn on_both_stores(model: &ModelServer, config: &str, test: impl Fn(&mut Served)) {
    let config = format!(
        "drain = \"10ms\"\n{config}\n{}",
        model.config(Protocol::Openai, "")
    );
    test(&mut Served::start(&config));
    let Some(database) = Postgres::start() else { return };
    test(&mut Cluster::start(&database.url(), 1, &format!("[serve]\n{config}"))[0]);
    let totals = "SELECT tenant, hour, costs FROM anthill.spending_totals";
    let sums = "SELECT tenant, hour, anthill.sum_costs(costs) FROM anthill.spending GROUP BY 1, 2";
    let differences =
        format!("SELECT count(*) FROM (({totals} EXCEPT {sums}) UNION ({sums} EXCEPT {totals})) d");
    assert_eq!(database.psql(&database.url(), &differences).trim(), "0");
    let of_removed_jobs = "SELECT count(*) FROM anthill.spending WHERE job_id <> '' AND job_id NOT IN (SELECT job_id FROM anthill.journals)";
    assert_eq!(database.psql(&database.url(), of_removed_jobs).trim(), "0");
}

fn gc(served: &Served, more: &[&str]) -> Value {
    served.place.run(["gc", "--json"].iter().chain(more)).json()
}

/// Returns 4 KiB of text that does not compress much.
fn turn(number: u64) -> String {
    let mut dice = fastrand::Rng::with_seed(number);
    let noise: String = (0..4096).map(|_| dice.alphanumeric()).collect();
    format!("Turn {number} {noise}")
}

/// Makes the calls of a growing conversation, and returns the job of the last.
fn converse(served: &Served, client: &Worker, calls: u64) -> String {
    let tools = json!([{ "type": "function", "function": { "name": "look", "description": turn(999) } }]);
    let mut messages = Vec::new();
    let mut job = String::new();
    for number in 0..calls {
        messages.push(json!({ "role": "user", "content": turn(number) }));
        let reply = client.post_with(CHAT, "", &chat(&json!({ "messages": messages, "tools": tools })));
        job_of(&reply).clone_into(&mut job);
        served.wait_until(&job, "succeeded");
        messages.push(json!({ "role": "assistant", "content": format!("Reply {number}") }));
    }
    job
}

#[track_caller]
fn assert_whole(served: &Served, job: &str, calls: u64) {
    let steps = rows(served, &format!("/v1/jobs/{job}/steps"));
    let path = format!(
        "/v1/jobs/{job}/tasks/{}/transcript",
        steps[0]["task_id"].as_str().expect("an id")
    );
    let transcript = served.admin(("GET", &path), None).text();
    let places: Vec<_> = (0..calls).map(|number| transcript.find(&turn(number))).collect();
    assert!(places[0].is_some() && places.is_sorted(), "{transcript:.500}");
}

#[test]
fn calls_use_no_slots_even_after_a_crash() {
    let model = ModelServer::start(|call| match call.user().as_str() {
        "Hi" => Response::raw("").then_pause(Duration::from_mins(1)),
        _ => call.says("Hello."),
    });
    on_both_stores(
        &model,
        "jobs_max = 1\nagents_max = 1\n[serve.tenants.web]\njobs_max = 1",
        |served| {
            let client = Worker::of(served, "web");
            let before = model.calls().len();
            let body = chat(NONE).to_string();
            let head = format!(
                "Host: localhost\r\nAuthorization: Bearer {}\r\nContent-Length: {}",
                client.key,
                body.len()
            );
            let _connections = [(); 3].map(|()| {
                let mut connection = TcpStream::connect(&client.http).expect("the daemon listens");
                write!(connection, "POST {CHAT} HTTP/1.1\r\n{head}\r\n\r\n{body}").expect("it reads");
                connection
            });
            wait_for("three calls in flight", || {
                (model.calls().len() == before + 3).then_some(())
            });
            let run_job = |served: &Served| {
                let client = client.at(served);
                let job = client.submit(NONE, NONE);
                let task = client.lease(NONE);
                client.post(
                    CHAT,
                    &chat(&json!({ "messages": [{ "role": "user", "content": "a".repeat(400_000) }] })),
                );
                task.say(&finish());
                served.wait_until(&job, "succeeded");
            };
            run_job(served);
            served.kill();
            served.restart();
            let failed = wait_for("the dead calls to fail", || {
                Some(rows(served, "/v1/jobs?state=failed")).filter(|failed| failed.len() == 3)
            });
            assert!(
                failed.iter().all(|job| job["spent"]["tokens_out"] == 16_000),
                "{failed:?}"
            );
            run_job(served);
            assert_eq!(
                ["/v1/jobs", "/v1/jobs?calls=false"].map(|path| rows(served, path).len()),
                [7, 2]
            );
        },
    );
}

#[test]
fn aborted_call_is_charged_its_worst_case() {
    let model = ModelServer::start(|_| Response::raw("").then_pause(Duration::from_mins(1)));
    on_both_stores(&model, "", |served| {
        let client = Worker::of(served, "web");
        for command in ["cancel", "kill"] {
            let before = model.calls().len();
            let reply = std::thread::scope(|scope| {
                let calling =
                    scope.spawn(|| client.post_with(CHAT, "", &chat(&json!({ "max_tokens": 500 }))));
                wait_for("the call", || (model.calls().len() > before).then_some(()));
                let running = rows(served, "/v1/jobs?state=running");
                match (command, running[0]["job_id"].as_str().expect("an id")) {
                    ("cancel", job) => served.place.run(["job", "cancel", job]).ok(),
                    _ => served.place.run(["kill", "provider:fake"]).ok(),
                };
                calling.join().expect("a response")
            });
            assert_eq!(reply.status, 503, "{}", reply.text());
            let job = served.wait_until(job_of(&reply), "cancelled");
            assert_eq!(job["spent"]["tokens_out"], 500, "{command}");
            served
                .place
                .run(["audit", "verify", "--job", job_of(&reply)])
                .ok();
        }
    });
}

#[test]
fn call_cancelled_before_sending_costs_nothing() {
    let model = ModelServer::start(|_| Response::raw("").then_pause(Duration::from_mins(1)));
    let served = Served::start(&model.config(Protocol::Openai, "concurrency_max = 1"));
    let client = Worker::of(&served, "web");
    let running = || rows(&served, "/v1/jobs?state=running");
    let spent = std::thread::scope(|scope| {
        for count in 1..=2 {
            scope.spawn(|| client.post_with(CHAT, "", &chat(NONE)));
            wait_for("the call", || {
                (running().len() == count && model.calls().len() == 1).then_some(())
            });
        }
        let cancel = |job: &Value| {
            let job = job["job_id"].as_str().expect("an id");
            let _ = served.place.run(["job", "budget", job, "--budget", "usd=1"]);
            served.place.run(["job", "cancel", job]).ok();
            served.wait_until(job, "cancelled")["spent"]["tokens_out"].clone()
        };
        running().iter().map(cancel).collect::<Vec<_>>()
    });
    assert_eq!(spent, [0, 16_000]);
}

#[test]
fn each_paid_try_and_the_fallback_are_steps() {
    let model = ModelServer::start(|call| match call.body()["model"].as_str() {
        Some("m") => Response::stream(events(&[chunk(&json!({ "content": "Hel" }), NONE, NONE)])),
        _ => call.says("Hello."),
    });
    let served = daemon(&model, "[models.options.\"fake/m\"]\nfallback = \"fake/other\"");
    let reply = Worker::of(&served, "web").post_with(CHAT, "", &chat(NONE));
    assert_eq!(
        reply.json()["choices"][0]["message"]["content"],
        "Hello.",
        "{}",
        reply.text()
    );
    let job = job_of(&reply);
    let steps = rows(&served, &format!("/v1/jobs/{job}/steps"));
    assert!(steps.len() > 2 && steps.len() == model.calls().len(), "{steps:?}");
    served.wait_until(job, "succeeded");
    assert!(
        !served
            .place
            .run(["job", "list", "--no-calls"])
            .ok()
            .contains("model-call")
    );
}

#[test]
fn drained_node_forwards_calls_idempotently() {
    let Some(database) = Postgres::start() else { return };
    let model = model();
    let nodes = Cluster::start(&database.url(), 2, &model.config(Protocol::Openai, ""));
    let client = Worker::of(&nodes[0], "web");
    nodes[0].place.run(["node", "drain", "one"]).ok();
    let replies = [&nodes[0], &nodes[1], &nodes[0]].map(|node| {
        let reply = client
            .at(node)
            .post_with(CHAT, "Idempotency-Key: a\r\n", &chat(NONE));
        reply.text()
    });
    assert!(
        replies
            .iter()
            .all(|reply| *reply == replies[0] && reply.contains("Hello.")),
        "{replies:?}"
    );
    assert_eq!(model.calls().len(), 1);
}

#[test]
fn rejected_call_is_shared_and_cannot_be_invalidated() {
    let model = ModelServer::start(|_| {
        Response::raw("HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\n")
            .then_pause(Duration::from_secs(1))
            .then(
                json!({ "error": { "message": "Too much.", "code": "context_length_exceeded" } }).to_string(),
            )
    });
    let served = daemon(&model, "");
    let client = Worker::of(&served, "web");
    let call = || {
        let reply = client.post_with(CHAT, "Idempotency-Key: a\r\n", &chat(NONE));
        assert_eq!(reply.json()["error"]["code"], "context_length_exceeded");
        reply
    };
    let reply = std::thread::scope(|scope| (scope.spawn(call), call()).1);
    let redone = served
        .place
        .run(["job", "invalidate", job_of(&reply), "call", "--because", "wrong"]);
    assert!(redone.stderr().contains("is a model call"), "{}", redone.stderr());
}

#[test]
fn job_using_the_endpoint_bundle_is_not_a_call() {
    let model = ModelServer::start(|_| Response::raw("").then_pause(Duration::from_mins(1)));
    let served = daemon(&model, "");
    let job = json!({
        "name": "model-call", "goal": "Plan.", "bundle": "anthill-endpoint", "model": "fake/m", "knowledge": { "use": false }, "shape": "model",
    });
    Worker::of(&served, "web").post("/v1/jobs", &job);
    assert_eq!(rows(&served, "/v1/jobs?calls=false").len(), 1);
}

#[test]
#[ignore = "slow: run by .ci/long"]
fn history_is_stored_once_per_tenant_until_collected() {
    const CALLS: u64 = 24;
    let model = ModelServer::start(|call| call.says("Hello."));
    on_both_stores(&model, "[serve.keep]\njobs = \"1ms\"", |served| {
        let stored = || gc(served, &["--dry-run"])["bytes"].as_u64().expect("a size");
        let last = converse(served, &Worker::of(served, "web"), CALLS);
        let one = stored();
        assert!(one < CALLS * 8000, "{one}");
        converse(served, &Worker::of(served, "other"), CALLS);
        assert!(stored() > one + CALLS * 4000, "{one}");

        served.place.run(["job", "keep", &last]).ok();
        let expected = gc(served, &["--dry-run"]);
        assert_eq!(gc(served, &[]), expected);
        assert_whole(served, &last, CALLS);
        served.place.run(["job", "keep", &last, "--release"]).ok();
        let expected = gc(served, &["--dry-run"]);
        assert!(expected["bodies"].as_u64() > Some(CALLS), "{expected}");
        assert_eq!(gc(served, &[]), expected);
    });
}

#[test]
fn response_chain_needs_only_its_latest_call() {
    const CALLS: u64 = 16;
    let model = ModelServer::start(|call| call.says("Hello."));
    on_both_stores(&model, "[serve.keep]\njobs = \"1ms\"", |served| {
        let client = Worker::of(served, "web");
        let add_turn = |number: u64, previous: &Value| {
            let request =
                json!({ "model": "fake/m", "input": turn(number), "previous_response_id": previous });
            let reply = client.post_with(RESPONSES, "", &request);
            assert_eq!(
                reply.json()["previous_response_id"],
                *previous,
                "{}",
                reply.text()
            );
            served.wait_until(job_of(&reply), "succeeded");
            (job_of(&reply).to_owned(), reply.json()["id"].clone())
        };
        let (last, id) = (1..CALLS).fold(add_turn(0, NONE), |(_, id), number| add_turn(number, &id));
        let stored = gc(served, &["--dry-run"])["bytes"].as_u64();
        assert!(stored.is_some_and(|bytes| bytes < CALLS * 12_000), "{stored:?}");

        served.place.run(["job", "keep", &last]).ok();
        gc(served, &[]);
        assert_whole(served, &add_turn(CALLS, &id).0, CALLS + 1);
        let sent = model
            .calls()
            .last()
            .map(|call| call.body()["messages"].as_array().map(Vec::len));
        assert_eq!(json!(sent), 2 * CALLS + 1);
    });
}

#[test]
fn conversation_survives_backup_and_migration() {
    let model = ModelServer::start(|call| call.says("Hello."));
    let served = daemon(&model, "");
    let last = converse(&served, &Worker::of(&served, "web"), 4);
    served.place.run(["backup", "copy"]).ok();
    let served = served.again_after(|place| drop(place.run(["restore", "copy", "--replace"]).ok()));
    assert_whole(&served, &last, 4);

    let Some(database) = Postgres::start() else { return };
    let (place, _) = served.stop();
    place.run(["migrate", "--to", &database.url()]).ok();
    let mut nodes = Cluster::start(&database.url(), 0, "");
    let node = nodes.add(place, "[serve.keep]\njobs = \"1ms\"");
    node.place.run(["job", "keep", &last]).ok();
    assert_eq!(gc(node, &[])["jobs"], 3);
    assert_whole(node, &last, 4);
    node.place.run(["audit", "verify"]).ok();
    let inner = "SELECT digest FROM anthill.blob_references WHERE length(job_id) = 32 LIMIT 1";
    database.psql(
        &database.url(),
        &format!("DELETE FROM anthill.blobs WHERE digest = ({inner})"),
    );
    assert_ne!(node.place.run(["audit", "verify"]).exit(), Some(0));
}

#[test]
fn knowledge_embeddings_are_charged_and_obey_budgets() {
    let model = ModelServer::start(|call| {
        let data: Vec<_> = call.body()["input"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|_| json!({ "embedding": [0.5] }))
            .collect();
        Response::json(200, &json!({ "data": data, "usage": { "prompt_tokens": 8 } }))
    });
    let config = "[serve.tenants.poor]\nbudget.month = { tokens_in = 1 }\n[knowledge.embeddings]\nprovider = \"fake\"\nmodel = \"e\"";
    on_both_stores(&model, config, |served| {
        for tenant in ["poor", "web"] {
            let task = json!({ "kind": "desk", "task": format!("A task of {tenant}") });
            Worker::of(served, tenant).post("/v1/knowledge/recall", &task);
        }
        let query = json!({ "scope": "desk", "text": "A query of poor" });
        Worker::of(served, "poor").post("/v1/knowledge/query", &query);
        served
            .place
            .run(["knowledge", "contribute", "desk", "--do", "Greet by name."])
            .ok();
        let is_booked = |served: &Served| {
            let tenants = rows(served, "/v1/tenants");
            let spent =
                |name| Some(tenants.iter().find(|row| row["tenant"] == name)?["month"]["usd_micro"].clone());
            (spent("web")? == 8 && spent("anthill-knowledge")?.as_u64() >= Some(8)).then_some(())
        };
        wait_for("the bookings", || is_booked(served));
        served.kill();
        served.restart();
        assert!(is_booked(served).is_some());
        assert!(
            model
                .calls()
                .iter()
                .all(|call| !call.body().to_string().contains("of poor"))
        );
    });
}

#[test]
fn calls_are_counted_by_status() {
    let model = ModelServer::start(|call| call.says("Hello."));
    let served = Served::start(&model.config(Protocol::Openai, ""));
    let client = Worker::of(&served, "web");
    converse(&served, &client, 2);
    client.post_with(CHAT, "", &json!([]));
    let count = |status| {
        served.metric(&format!(
            "anthill_api_endpoint_calls_total{{status=\"{status}\"}}"
        ))
    };
    assert_eq!([200, 400].map(count), [Some(2.0), Some(1.0)]);
}

#[test]
fn spending_includes_the_rows_that_an_older_version_wrote() {
    let Some(database) = Postgres::start() else { return };
    let model = ModelServer::start(|call| call.says("Hello."));
    let cluster = Cluster::start(&database.url(), 1, &model.config(Protocol::Openai, ""));
    converse(&cluster[0], &Worker::of(&cluster[0], "web"), 2);
    let spending = rows(&cluster[0], "/v1/spending");
    assert!(spending[0]["tokens"].as_u64() > Some(0));
    database.psql(
        &database.url(),
        "UPDATE anthill.journals SET summary = summary::jsonb - 'spending'",
    );
    assert_eq!(rows(&cluster[0], "/v1/spending"), spending);
}
