//! Model calls in the vendors' formats, with an ordinary key and with a task's token.

use std::io::Read as _;
use std::net::TcpStream;
use std::time::Duration;

use anthill_kit::counterparts::{environment, missing};
use anthill_kit::model_server::{DONE, Response, USAGE_IN, chunk, events};

use super::*;

pub(super) const CHAT: &str = "/v1/chat/completions";
pub(super) const RESPONSES: &str = "/v1/responses";

pub(super) fn chat(more: &Value) -> Value {
    merged(
        json!({ "model": "m", "messages": [{ "role": "user", "content": "Hi" }] }),
        more,
    )
}

pub(super) fn job_of(reply: &Reply) -> &str {
    let header = reply.headers.iter().find(|(name, _)| name == "anthill-job");
    &header.unwrap_or_else(|| panic!("no job: {}", reply.text())).1
}

#[test]
fn both_formats_reach_every_provider_and_are_journaled() {
    for protocol in Protocol::ALL {
        let model = model();
        let served = Served::start(&format!(
            "[serve.tenants.web]\nmodels = [\"fake/*\"]\n{}",
            model.config(protocol, "")
        ));
        let client = Worker::of(&served, "web");
        let function = json!({ "name": "look", "parameters": { "type": "object" } });
        let reply = client.post_with(
            CHAT,
            "",
            &chat(&json!({ "tools": [{ "type": "function", "function": function }] })),
        );
        let (choice, usage) = (&reply.json()["choices"][0], &reply.json()["usage"]);
        assert_eq!(
            (&choice["finish_reason"], &usage["prompt_tokens"]),
            (&json!("tool_calls"), &json!(USAGE_IN)),
            "{}",
            reply.text()
        );
        assert_eq!(
            choice["message"]["tool_calls"][0]["function"]["arguments"],
            r#"{"at":"ants"}"#
        );
        assert_eq!(
            served.wait_until(job_of(&reply), "succeeded")["spent"]["usd_micro"],
            1000
        );
        assert!(
            model.calls()[0].body().to_string().contains("16000"),
            "a missing limit is set"
        );

        let streamed = client
            .post_with(
                RESPONSES,
                "",
                &json!({ "model": "fake/m", "input": "Hi", "stream": true }),
            )
            .text();
        assert!(
            streamed.contains(r#""text":"Hello.""#) && streamed.contains("event: response.completed"),
            "{streamed}"
        );

        let passed = client.post_with(CHAT, "", &chat(&json!({ "seed": 7, "max_tokens": 9 })));
        if protocol == Protocol::Openai {
            let sent = model.calls()[2].body().clone();
            assert_eq!(
                (passed.status, &sent["seed"], &sent["max_tokens"]),
                (200, &json!(7), &json!(9))
            );
        } else {
            assert!(
                passed.status == 400 && passed.text().contains("`seed`"),
                "{}",
                passed.text()
            );
            served.wait_until(job_of(&passed), "failed");
        }
        let other = client.post_with(CHAT, "", &chat(&json!({ "model": "openai/gpt-5" })));
        assert!(
            other.status == 400 && other.text().contains("fake/*"),
            "{}",
            other.text()
        );
    }
}

#[test]
fn the_vendors_clients_use_tools_with_every_kind_of_provider() {
    let python = environment().with_file_name("sdks").join("bin/python");
    if !python.is_file() {
        return missing("the vendors' SDKs");
    }
    for protocol in Protocol::ALL {
        let model = model();
        let served = Served::start(&format!(
            "[serve.tenants.web]\nmodels = [\"fake/m\"]\n{}",
            model.config(protocol, "")
        ));
        let output = std::process::Command::new(&python)
            .arg(concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/tests/counterparts/endpoint_clients.py"
            ))
            .args([format!("http://{}", served.http), Worker::of(&served, "web").key])
            .arg("fake/m")
            .args((protocol != Protocol::Responses).then_some("translated"))
            .output()
            .expect("it runs");
        assert!(
            output.status.success(),
            "{protocol:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
}

#[test]
fn call_journaled_in_the_old_ask_format_replays() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    worker.submit(NONE, NONE);
    let first = worker.lease(NONE);
    first.say(&ask("Hi"));
    first.say(&json!({ "fail": { "message": "crashed", "again": true } }));
    let header = format!("anthill-task: {}\r\n", worker.lease(NONE).token);
    let reply = worker.post_with(CHAT, &header, &chat(NONE)).json();
    assert_eq!(
        (&reply["choices"][0]["message"]["content"], model.calls().len()),
        (&json!("Hello."), 1)
    );
}

#[test]
fn budget_hold_and_provider_errors_map_to_statuses() {
    let model = ModelServer::start(|call| match call.user().as_str() {
        "Wrong" => Response::json(400, &json!({ "error": { "message": "not like that" } })),
        _ => call.says("Hello."),
    });
    let served = daemon(&model, "[serve.tenants.poor]\nbudget.day = { usd = 0.0025 }");
    let poor = Worker::of(&served, "poor");
    let client = Worker::of(&served, "web");
    let small = chat(&json!({ "model": "fake/m", "max_tokens": 100, "stream": true }));
    let replies = [(); 3].map(|()| poor.post_with(CHAT, "", &small));
    assert_eq!(
        (replies.each_ref().map(|reply| reply.status), model.calls().len()),
        ([200, 200, 402], 2)
    );
    assert_eq!(replies[2].json()["error"]["code"], "AH0722");
    served.wait_until(job_of(&replies[2]), "cancelled");
    let path = format!("/v1/jobs/{}", job_of(&replies[2]));
    let detail = served.admin(("GET", &path), None).json()["detail"].to_string();
    assert!(
        detail.contains("budget") && !detail.contains("the job"),
        "{detail}"
    );

    let why = served.place.run(["job", "why", job_of(&replies[2])]).ok();
    assert!(
        why.contains("the call was refused") && why.contains("budget"),
        "{why}"
    );

    let stranger = served.call(("POST", CHAT), Some("wrong"), Some(&small));
    assert_eq!(
        (stranger.status, &stranger.json()["error"]["code"]),
        (401, &json!("AH0701"))
    );

    let say = |text: &str| client.post_with(RESPONSES, "", &json!({ "model": "fake/m", "input": text }));
    let wrong = say("Wrong");
    assert!(
        wrong.status == 400 && wrong.text().contains("not like that"),
        "{}",
        wrong.text()
    );
    served.place.run(["pause", "provider:fake"]).ok();
    let held = say("Hi");
    assert_eq!(held.status, 503, "{}", held.text());
    served.wait_until(job_of(&held), "cancelled");
}

#[test]
fn text_is_streamed_before_the_provider_has_finished() {
    let model = ModelServer::start(|_| {
        let first = events(&[chunk(&json!({ "content": "Early" }), NONE, NONE)]);
        Response::stream(first)
            .then_pause(Duration::from_mins(2))
            .then(DONE)
    });
    let served = daemon(&model, "");
    let body = chat(&json!({ "model": "fake/m", "stream": true })).to_string();
    let mut stream = TcpStream::connect(&served.http).expect("the daemon listens");
    let head = format!(
        "Authorization: Bearer {}\r\nContent-Length: {}",
        served.admin_key,
        body.len()
    );
    let request = format!("POST {CHAT} HTTP/1.1\r\nHost: a\r\n{head}\r\n\r\n{body}");
    std::io::Write::write_all(&mut stream, request.as_bytes()).expect("it is sent");
    let mut read = Vec::new();
    while !String::from_utf8_lossy(&read).contains("Early") {
        let mut byte = [0];
        stream.read_exact(&mut byte).expect("the stream goes on");
        read.extend(byte);
    }
    assert_eq!(rows(&served, "/v1/jobs")[0]["spent"]["steps"], 0);
}

#[test]
fn calls_with_a_token_are_steps_of_the_task() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let job = worker.submit(NONE, NONE);
    let call = |task: &Task, path, body: &Value| {
        worker.post_with(path, &format!("anthill-task: {}\r\n", task.token), body)
    };
    let first = worker.lease(NONE);
    let reply = call(&first, CHAT, &chat(&json!({ "model": "any", "user": "one" }))).json();
    assert_eq!(reply["choices"][0]["message"]["content"], "Hello.");
    first.say(&json!({ "fail": { "message": "crashed", "again": true } }));
    let second = worker.lease(NONE);
    assert_eq!(call(&first, CHAT, &chat(NONE)).status, 409);
    let replayed = call(&second, CHAT, &chat(&json!({ "stream": true, "user": "two" }))).text();
    assert!(replayed.contains(r#""content":"Hello.""#), "{replayed}");
    assert_eq!((model.calls().len(), rows(&served, "/v1/jobs").len()), (1, 1));
    assert_eq!(rows(&served, &format!("/v1/jobs/{job}/steps")).len(), 1);
}

#[test]
fn opt_in_lessons_use_the_response_id_as_receipt() {
    let model = model();
    let served = daemon(&model, "");
    let client = Worker::of(&served, "web");
    let respond = || {
        client
            .post_with(
                CHAT,
                "anthill-lessons: billing\r\n",
                &chat(&json!({ "model": "fake/m" })),
            )
            .json()
    };
    let receipt = respond()["id"].clone();
    let lesson = "Greet the customer by name when they say hi.";
    client.post(
        "/v1/knowledge/propose",
        &json!({ "receipt": receipt, "polarity": "do", "text": lesson }),
    );
    client.post(
        "/v1/knowledge/outcome",
        &json!({ "receipt": receipt, "score": 1 }),
    );
    // Some calls belong to the control group.
    wait_for("the lesson in a prompt", || {
        respond();
        model.calls().last()?.system().contains(lesson).then_some(())
    });
}

#[test]
fn conversation_keeps_lessons_and_receipt_across_restarts() {
    let model = model();
    let mut served = daemon(&model, "[knowledge]\ncontrol_share = 0.0\naudit_share = 0.0\n");
    let teach = |served: &Served, lesson: &str| {
        let signal = served
            .place
            .run(["knowledge", "contribute", "billing", "--do", lesson, "--json"])
            .json();
        served
            .place
            .run(["knowledge", "pin", signal["signal"].as_str().expect("an id")])
            .ok();
    };
    let respond = |served: &Served, path, body: &Value| {
        let client = Worker {
            key: served.admin_key.clone(),
            ..Worker::of(served, &format!("web{}", model.calls().len()))
        };
        let id = client
            .post_with(path, "anthill-lessons: billing\r\n", body)
            .json()["id"]
            .clone();
        (
            id.as_str().expect("an id").to_owned(),
            model.calls().last().expect("a call").system(),
        )
    };
    for (number, (path, field)) in [
        (CHAT, "messages"),
        ("/v1/messages", "messages"),
        ("/v1/responses", "input"),
    ]
    .into_iter()
    .enumerate()
    {
        let mut turns = vec![json!({ "role": "user", "content": format!("Refund {number}?") })];
        let body = |turns: &[Value]| json!({ "model": "fake/m", "max_tokens": 99, field: turns });
        teach(&served, &format!("Greet the customer of refund {number}."));
        let (receipt, system) = respond(&served, path, &body(&turns));
        teach(&served, &format!("Name the order of refund {number}."));
        served = served.again();
        let mut of_another_user = body(&turns);
        of_another_user["metadata"] = json!({ "user_id": "bob" });
        respond(&served, path, &of_another_user);
        let mut ids = vec![receipt.clone()];
        for _ in 0..2 {
            turns.extend([
                json!({ "role": "assistant", "content": "Hello." }),
                json!({ "role": "user", "content": "And the order?" }),
            ]);
            let (id, later) = respond(&served, path, &body(&turns));
            assert!(
                later == system && id.starts_with(&receipt) && !ids.contains(&id),
                "{path}: {id} {later}"
            );
            ids.push(id);
        }
        let create = format!("key create checker{number} --role developer --evidence verifier");
        let key = served.place.run(create.split(' ')).ok();
        let outcome = |id: &str| {
            let report = json!({ "receipt": id, "score": 1 });
            served
                .call(("POST", "/v1/knowledge/outcome"), Some(key.trim()), Some(&report))
                .json()["status"]
                .clone()
        };
        assert_eq!([outcome(&ids[2]), outcome(&ids[0])], ["counted", "duplicate"]);
        assert_ne!(
            respond(&served, path, &body(&turns[..1])).1,
            system,
            "a new conversation gets the new lesson"
        );
    }
}
