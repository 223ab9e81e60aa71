//! Pass-through of requests and responses between client and provider, and references to earlier responses.

use anthill_kit::model_server::{Call, DONE, Response, chunk, events, named_events};

use super::endpoint::{CHAT, RESPONSES, chat, job_of};
use super::*;

fn daemon_of(model: &ModelServer, protocol: Protocol, more: &str) -> Served {
    Served::start(&format!("drain = \"10ms\"\n{}", model.config(protocol, more)))
}

fn post_text(client: &Worker, path: &str, body: &str) -> Reply {
    let headers = format!("x-api-key: {}\r\nanthropic-beta: new-thing\r\n", client.key);
    Reply::of(&client.http, ("POST", path), (&headers, body))
}

#[test]
fn a_request_and_its_response_pass_through_as_written() {
    let unknown = r#""x_new":{"z":123456789012345678901,"a":1.10}"#;
    let turn = r#"[{"role":"user","content":"Hi\u001b[0m\u0000"}]"#;
    for (protocol, path, field, response) in [
        (
            Protocol::Openai,
            CHAT,
            "messages",
            r#""object":"chat.completion","created":1,"model":"m","choices":[{"index":0,"message":{"role":"assistant","content":null,"refusal":"No."},"finish_reason":"x_new"}],"usage":{"prompt_tokens":9,"completion_tokens":7,"total_tokens":16}"#,
        ),
        (
            Protocol::Responses,
            RESPONSES,
            "input",
            r#""object":"response","status":"completed","output":[],"usage":{"input_tokens":9,"output_tokens":7}"#,
        ),
        (
            Protocol::Anthropic,
            "/v1/messages",
            "messages",
            r#""type":"message","content":[],"stop_reason":"end_turn","usage":{"input_tokens":9,"output_tokens":7}"#,
        ),
    ] {
        let response = format!(r#"{{"id":"own",{unknown},{response}}}"#);
        let written = response.clone();
        let model = ModelServer::start(move |_| Response::status(200, "application/json", written.as_str()));
        let served = daemon_of(&model, protocol, "");
        let reply = post_text(
            &Worker::of(&served, "web"),
            path,
            &format!(r#"{{"model":"m",{unknown},"{field}":{turn}}}"#),
        );
        assert_eq!(reply.text(), response);
        let call = &model.calls()[0];
        let received = String::from_utf8_lossy(call.bytes());
        assert!(
            received.contains(unknown) && received.contains(turn),
            "{received}"
        );
        let names: Vec<_> = call.body().as_object().expect("fields").keys().cloned().collect();
        let expected: &[&str] = match protocol {
            Protocol::Responses => &["include", "input", "max_output_tokens", "model", "store", "x_new"],
            _ => &["max_tokens", "messages", "model", "x_new"],
        };
        assert_eq!(names, expected);
        assert_eq!(
            call.header("anthropic-beta").is_some(),
            protocol == Protocol::Anthropic
        );
        assert_eq!(
            served.wait_until(job_of(&reply), "succeeded")["spent"]["usd_micro"],
            79
        );
    }
}

#[test]
fn stream_passes_through_and_never_retries_after_output() {
    let text = events(&[chunk(&json!({ "content": "Hel", "x_new": 1 }), NONE, NONE)]);
    let end = events(&[chunk(&json!({}), &json!("stop"), NONE)]);
    let usage = events(&[json!({ "choices": [], "usage": { "prompt_tokens": 9, "completion_tokens": 7 } })]);
    let expected = [text.as_str(), &end, DONE].concat();
    let model = ModelServer::start(move |call| match call.user().as_str() {
        "Hi" => Response::stream([text.as_str(), &end, &usage, DONE].concat()),
        _ => Response::stream(text.clone() + &events(&[json!({ "error": { "message": "overloaded" } })])),
    });
    let served = daemon(&model, "");
    let client = Worker::of(&served, "web");
    let reply = client.post_with(CHAT, "", &chat(&json!({ "stream": true })));
    assert_eq!(reply.text(), expected);
    assert!(
        reply
            .headers
            .contains(&("x-accel-buffering".to_owned(), "no".to_owned()))
    );
    let failing = json!({ "stream": true, "messages": [{ "role": "user", "content": "Fail" }] });
    let failed = client.post_with(CHAT, "", &chat(&failing)).text();
    assert!(
        failed.contains("overloaded") && !failed.contains(DONE) && model.calls().len() == 2,
        "{failed}"
    );
}

#[test]
fn stop_sequences_are_emulated_if_unsupported() {
    let model = ModelServer::start(|call| {
        let pieces = ["Think. Ob", "ject é", " <en", "d> and more"];
        let mut all = pieces
            .map(|text| json!({ "type": "response.output_text.delta", "output_index": 0, "delta": text }))
            .to_vec();
        let part = json!({ "type": "output_text", "text": pieces.concat() });
        let output = json!([{ "type": "message", "role": "assistant", "content": [part] }]);
        all.push(
            json!({ "type": "response.completed", "response": { "status": "completed", "output": output } }),
        );
        assert!(call.body()["stop"].is_null());
        Response::stream(events(&all))
    });
    let served = daemon_of(&model, Protocol::Responses, "");
    let client = Worker::of(&served, "web");
    for (stop, expected) in [
        (json!(["Observation:", "<end>"]), "Think. Object é "),
        (json!("more!"), "Think. Object é <end> and more"),
    ] {
        let whole = client.post(CHAT, &chat(&json!({ "stop": stop })));
        assert_eq!(whole["choices"][0]["message"]["content"], expected);
        let stream = client
            .post_with(CHAT, "", &chat(&json!({ "stop": stop, "stream": true })))
            .text();
        let chunks = stream
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line.strip_prefix("data: ")?).ok());
        let texts =
            chunks.filter_map(|chunk| Some(chunk["choices"][0]["delta"]["content"].as_str()?.to_owned()));
        assert_eq!(texts.collect::<String>(), expected);
    }
}

#[test]
fn emulated_stop_keeps_earlier_calls_and_refusals() {
    let model = ModelServer::start(|call| {
        let asks =
            |name| json!({ "type": "function_call", "call_id": name, "name": name, "arguments": "{}" });
        let says = |part| json!({ "type": "message", "role": "assistant", "content": [part] });
        let text = says(json!({ "type": "output_text", "text": "One. END Two." }));
        let output = match call.user().as_str() {
            "Calls" => json!([asks("before"), text, asks("after")]),
            "Refuse" => json!([says(json!({ "type": "refusal", "refusal": "No. END Never." }))]),
            _ => json!([text]),
        };
        let response = json!({ "status": "completed", "output": output });
        Response::stream(events(&[
            json!({ "type": "response.completed", "response": response }),
        ]))
    });
    let served = daemon_of(&model, Protocol::Responses, "");
    let client = Worker::of(&served, "web");
    let send = |text: &str| {
        let messages = json!([{ "role": "user", "content": text }]);
        let request =
            json!({ "model": "m", "max_tokens": 99, "stop_sequences": ["END"], "messages": messages });
        client.post("/v1/messages", &request)
    };
    let cut = send("Hi");
    assert_eq!(
        [&cut["stop_reason"], &cut["stop_sequence"]],
        ["stop_sequence", "END"]
    );
    let calls = send("Calls");
    let content = &calls["content"];
    assert_eq!(
        [&content[0]["text"], &content[1]["name"], &calls["stop_reason"]],
        ["One. ", "before", "tool_use"]
    );
    assert!(content[2].is_null(), "{content}");
    assert_eq!(send("Refuse")["stop_reason"], "refusal");
}

#[test]
fn ambiguous_model_name_goes_to_the_protocols_vendor() {
    let model = model();
    let vendor = |name: &str, protocol| model.config(protocol, "key_env = \"\"\n").replace("fake", name);
    let openai = vendor("openai", Protocol::Openai).replace("[models.prices]\n", "");
    let (price, provider) = openai.split_once('\n').expect("two tables");
    let both = vendor("anthropic", Protocol::Anthropic).replacen('\n', &format!("\n{price}\n"), 1) + provider;
    let served = Served::start(&format!(
        "[serve.tenants.web]\nmodels = [\"openai/*\", \"anthropic/*\"]\n{both}"
    ));
    let client = Worker::of(&served, "web");
    for path in [CHAT, "/v1/messages"] {
        client.post(path, &chat(&json!({ "max_tokens": 99 })));
        assert_eq!(model.calls().last().expect("a call").target(), path);
    }
    // An agent that has addressed another provider gets that one.
    client.post("/v1/worker/roles", &json!({ "name": "support" }));
    client.post(
        "/v1/jobs",
        &json!({ "name": "own", "goal": "Help.", "bundle": "support" }),
    );
    let token = client.lease(NONE).token;
    for (host, path) in [("api.openai.com", CHAT), ("api.anthropic.com", "/v1/messages")] {
        client.post_with(
            CHAT,
            &format!("anthill-task: {token}\r\nanthill-provider: {host}\r\n"),
            &chat(NONE),
        );
        assert_eq!(model.calls().last().expect("a call").target(), path);
    }
}

#[test]
fn required_fields_that_a_server_omits_are_added() {
    let model = ModelServer::start(|call| {
        let calls = json!({ "tool_calls": [{ "function": { "name": "look", "arguments": "{}" } }] });
        if call.body()["stream"] != true {
            return Response::json(
                200,
                &json!({ "choices": [{ "message": calls, "finish_reason": "stop" }], "usage": { "prompt_tokens": 1, "completion_tokens": 2 } }),
            );
        }
        let asked = json!({ "choices": [{ "delta": calls }] });
        Response::stream(events(&[
            asked.clone(),
            asked,
            chunk(&json!({}), &json!("stop"), NONE),
        ]))
    });
    let served = daemon(&model, "");
    let client = Worker::of(&served, "web");
    let whole = client.post(CHAT, &chat(NONE));
    for path in [
        "/id",
        "/object",
        "/created",
        "/model",
        "/usage/total_tokens",
        "/choices/0/index",
        "/choices/0/message/role",
        "/choices/0/message/tool_calls/0/id",
    ] {
        assert!(whole.pointer(path).is_some(), "{path}: {whole}");
    }
    let stream = client
        .post_with(CHAT, "", &chat(&json!({ "stream": true })))
        .text();
    let chunks = stream
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line.strip_prefix("data: ")?).ok());
    let indexes = chunks.filter_map(|chunk| chunk["choices"][0]["delta"]["tool_calls"][0]["index"].as_u64());
    assert_eq!(indexes.collect::<Vec<_>>(), [0, 1], "{stream}");
}

#[test]
fn tool_call_fragments_without_an_index_are_reassembled() {
    let piece = |id: Option<&str>, name: Option<&str>, arguments: &str| json!({ "id": id, "function": { "name": name, "arguments": arguments } });
    let [a, b, f, g] = ["a", "b", "f", "g"].map(Some);
    let indexed = |index: u64, mut piece: Value| {
        piece["index"] = index.into();
        piece
    };
    let streams = [
        [
            piece(a, f, "[1"),
            piece(a, f, "]"),
            piece(b, g, "["),
            piece(b, g, "2]"),
        ],
        [
            piece(a, f, "[1"),
            piece(b, g, "[2"),
            piece(a, None, "]"),
            piece(b, None, "]"),
        ],
        [
            piece(a, f, "[1]"),
            piece(b, None, ""),
            piece(None, g, "[2"),
            piece(None, None, "]"),
        ],
        [
            piece(None, f, "[1"),
            piece(None, None, "]"),
            piece(None, g, "[2"),
            piece(None, g, "]"),
        ],
        [
            indexed(0, piece(a, f, "[1]")),
            indexed(1, piece(b, g, "")),
            piece(None, None, "[2"),
            piece(None, None, "]"),
        ],
    ];
    let count = streams.len();
    let model = ModelServer::start(move |call| {
        let pieces = &streams[call.user().parse::<usize>().expect("a number")];
        let chunks = pieces
            .iter()
            .map(|piece| chunk(&json!({ "tool_calls": [piece] }), NONE, NONE));
        let end = chunk(&json!({}), &json!("tool_calls"), NONE);
        Response::stream(events(&chunks.chain([end]).collect::<Vec<_>>()))
    });
    let served = daemon(&model, "");
    let client = Worker::of(&served, "web");
    for number in 0..count {
        let messages = json!([{ "role": "user", "content": number.to_string() }]);
        let reply = client.post(CHAT, &chat(&json!({ "messages": messages })));
        let calls = reply["choices"][0]["message"]["tool_calls"]
            .as_array()
            .expect("calls");
        let functions: Vec<_> = calls.iter().map(|call| &call["function"]).collect();
        let expected = json!([{ "name": "f", "arguments": "[1]" }, { "name": "g", "arguments": "[2]" }]);
        assert_eq!(json!(functions), expected, "stream {number}");
        assert!(
            calls
                .iter()
                .all(|call| call["id"].is_string() && call["type"] == "function"),
            "{reply}"
        );
    }
}

#[test]
fn the_documented_changes_reach_the_provider() {
    let model = model();
    let sent = |protocol, config, more: Value| {
        let served = daemon_of(&model, protocol, config);
        let reply = Worker::of(&served, "web").post_with(CHAT, "", &chat(&more));
        assert_eq!(reply.status, 200, "{}", reply.text());
        (model.calls().pop().expect("a call"), reply.headers)
    };
    let schema = json!({ "type": "json_schema", "json_schema": { "name": "a", "schema": { "type": "object", "title": "Ants" } } });
    let more = json!({ "response_format": schema, "store": true, "metadata": { "a": "b" } });
    let (call, headers) = sent(Protocol::Openai, "structured_output = false\n", more);
    assert!(call.system().contains("Ants"), "{}", call.body());
    assert_eq!(
        (&call.body()["response_format"], &call.body()["metadata"]),
        (NONE, NONE)
    );
    assert!(headers.contains(&("anthill-ignored".to_owned(), "store, metadata".to_owned())));
    let (call, _) = sent(Protocol::Responses, "", json!({ "max_tokens": 1 }));
    assert_eq!(call.body()["max_output_tokens"], 16);
}

#[test]
fn one_hour_cache_write_costs_double_the_input() {
    let usage = json!({ "input_tokens": 0, "output_tokens": 0, "cache_creation_input_tokens": 100, "cache_creation": { "ephemeral_1h_input_tokens": 100 } });
    let model = ModelServer::start(move |_| {
        Response::json(
            200,
            &json!({ "type": "message", "content": [], "stop_reason": "end_turn", "usage": usage }),
        )
    });
    let served = daemon_of(&model, Protocol::Anthropic, "");
    let reply = Worker::of(&served, "web").post_with("/v1/messages", "", &chat(NONE));
    assert_eq!(
        served.wait_until(job_of(&reply), "succeeded")["spent"]["usd_micro"],
        200
    );
}

#[test]
fn paid_feature_is_rejected_until_priced() {
    let model = model();
    let served = daemon_of(
        &model,
        Protocol::Responses,
        "allow = { web_search = 0.02 }\nrefuse_unknown_fields = true\n",
    );
    let client = Worker::of(&served, "web");
    let send = |more: Value| {
        client.post_with(
            RESPONSES,
            "",
            &merged(json!({ "model": "m", "input": "Hi" }), &more),
        )
    };
    for (more, name) in [
        (
            json!({ "tools": [{ "type": "code_interpreter" }] }),
            "`code_interpreter`",
        ),
        (json!({ "conversation": "conv_1" }), "`conversation`"),
        (json!({ "x_new": 1 }), "`x_new`"),
    ] {
        let reply = send(more);
        assert!(
            reply.status == 400 && reply.text().contains(name),
            "{}",
            reply.text()
        );
    }
    let reply =
        send(json!({ "tools": [{ "type": "web_search" }], "store": true, "max_output_tokens": 999_999 }));
    assert!(
        reply
            .headers
            .contains(&("anthill-ignored".to_owned(), "store".to_owned()))
    );
    assert_eq!(
        served.wait_until(job_of(&reply), "succeeded")["spent"]["usd_micro"],
        21_000
    );
    assert_eq!(
        (model.calls().len(), &model.calls()[0].body()["store"]),
        (1, &json!(false))
    );
}

#[test]
fn lone_surrogates_and_raw_asks_are_rejected() {
    let model = model();
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let with_key =
        |key: &str| format!(r#"{{"model":"m","messages":[{{"role":"user","content":"Hi","{key}":1}}]}}"#);
    for key in [r"\ud800", r"\udc00\ud800", r"\\\ud83dx"] {
        assert_eq!(post_text(&worker, CHAT, &with_key(key)).status, 400, "{key}");
    }
    worker.submit(NONE, NONE);
    let task = worker.lease(NONE);
    let raw = json!({ "ask": { "raw": { "api": "chat", "fields": "{}", "items": ["{}"] } } });
    assert!(task.say(&raw)["rejected"].is_array());
    assert_eq!(model.calls().len(), 0);
    assert_eq!(
        post_text(&worker, CHAT, &with_key(r"x_\ud83d\ude00\\ud800")).status,
        200
    );
}

#[test]
fn oversized_response_is_not_retried() {
    let model = ModelServer::start(|_| Response::json(200, &json!({ "data": ["0".repeat(17 << 20)] })));
    let served = daemon(&model, "");
    let reply =
        Worker::of(&served, "web").post_with("/v1/embeddings", "", &json!({ "model": "m", "input": "Hi" }));
    assert!(
        reply.status == 400 && reply.text().contains("fewer inputs") && model.calls().len() == 1,
        "{}",
        reply.text()
    );
}

#[test]
fn provider_rejection_keeps_its_code_and_is_recoverable() {
    let model = ModelServer::start(|call| match call.user().as_str() {
        "Hi" => Response::json(
            400,
            &json!({ "error": { "message": "Too much.", "code": "context_length_exceeded", "param": "messages" } }),
        ),
        _ => call.says("Hello."),
    });
    let served = daemon(&model, "");
    let worker = Worker::of(&served, "web");
    let plain = worker.post_with(RESPONSES, "", &json!({ "model": "m", "input": "Hi" }));
    assert_eq!(
        (
            plain.status,
            &plain.json()["error"]["code"],
            &plain.json()["code"]
        ),
        (400, &json!("context_length_exceeded"), &json!("AH0310"))
    );
    served.wait_until(job_of(&plain), "failed");

    let job = worker.submit(NONE, NONE);
    for is_last in [false, true] {
        let task = worker.lease(NONE);
        let reply = worker.post_with(CHAT, &format!("anthill-task: {}\r\n", task.token), &chat(NONE));
        assert_eq!(
            (reply.status, &reply.json()["error"]["param"]),
            (400, &json!("messages"))
        );
        task.say(&ask("Shorter"));
        task.say(&if is_last {
            finish()
        } else {
            json!({ "fail": { "message": "crashed", "again": true } })
        });
    }
    served.wait_until(&job, "succeeded");
    assert_eq!(model.calls().len(), 3, "the refusal is replayed too");
}

#[test]
fn idempotency_key_deduplicates_all_but_failed_calls() {
    let model = ModelServer::start(|call| match call.user().as_str() {
        "Wrong" => Response::json(400, &json!({ "error": { "message": "not like that" } })),
        _ => call.says(format!("Call {}.", call.number())),
    });
    let served = daemon(&model, "");
    let client = Worker::of(&served, "web");
    let send = |client: &Worker, key: &str, text: &str| {
        let headers = format!(
            "Idempotency-Key: {key}\r\ntraceparent: 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01\r\n"
        );
        client.post_with(RESPONSES, &headers, &json!({ "model": "m", "input": text }))
    };
    let replies = std::thread::scope(|scope| {
        [(); 3]
            .map(|()| scope.spawn(|| send(&client, "a", "Hi").text()))
            .map(|thread| thread.join().expect("a reply"))
    });
    assert!(
        replies
            .iter()
            .all(|reply| *reply == replies[0] && reply.contains("Call")),
        "{replies:?}"
    );
    assert!(
        model.calls()[0]
            .header("traceparent")
            .is_some_and(|span| span.contains("0af7651916cd43dd8448eb211c80319c"))
    );
    let served = served.after_kill();
    let client = client.at(&served);
    assert_eq!(
        (send(&client, "a", "Hi").text(), model.calls().len()),
        (replies[0].clone(), 1)
    );
    assert_eq!(send(&client, "a", "Other").status, 409);
    assert_eq!(
        (
            [(); 2].map(|()| send(&client, "b", "Wrong").status),
            model.calls().len()
        ),
        ([400; 2], 3)
    );
}

/// Asks for a tool with reasoning in the form of its protocol, and then says "Hello.".
fn reasoning_model(call: &Call) -> Response {
    if !call.tool_outcomes().is_empty() {
        return call.says("Hello.");
    }
    match call.protocol() {
        Protocol::Openai => {
            let asked = json!({ "index": 0, "id": "c1", "type": "function", "function": { "name": "look", "arguments": "{}" }, "extra_content": { "signature": "SIGNED" } });
            Response::stream(events(&[chunk(
                &json!({ "tool_calls": [asked] }),
                &json!("tool_calls"),
                NONE,
            )]))
        }
        Protocol::Responses => {
            let output = json!([
                { "type": "reasoning", "id": "rs_1", "summary": [], "encrypted_content": "SIGNED" },
                { "type": "function_call", "id": "fc_1", "call_id": "c1", "name": "look", "arguments": "{}" },
            ]);
            Response::stream(named_events(&[
                json!({ "type": "response.completed", "response": { "id": "resp_1", "status": "completed", "output": output } }),
            ]))
        }
        Protocol::Anthropic => {
            let content = json!([{ "type": "thinking", "thinking": "Hm.", "signature": "SIGNED" }, { "type": "tool_use", "id": "c1", "name": "look", "input": {} }]);
            Response::json(
                200,
                &json!({ "type": "message", "content": content, "stop_reason": "tool_use" }),
            )
        }
    }
}

/// Calls `first`, and continues the conversation in each way that clients do at the node that `next` returns.
pub(super) fn continue_a_conversation(
    model: &ModelServer,
    first: &Worker,
    next: impl FnOnce() -> [Worker; 2],
) {
    let response = first.post(
        RESPONSES,
        &json!({ "model": "fake/m", "input": "Find it.", "instructions": "Once." }),
    );
    let [client, stranger] = next();
    let result = json!({ "type": "function_call_output", "call_id": "c1", "output": "found" });
    let items = response["output"].as_array().expect("items").iter();
    let mut input: Vec<Value> = items
        .map(|item| json!({ "type": "item_reference", "id": item["id"] }))
        .collect();
    input.insert(0, json!({ "role": "user", "content": "Find it." }));
    input.push(result.clone());
    let by_id = json!({ "model": "fake/m", "previous_response_id": response["id"], "input": [result] });
    let by_items = json!({ "model": "fake/m", "input": input });
    let rebuilt = chat(&json!({ "model": "fake/m", "messages": [
        { "role": "system", "content": "Once." },
        { "role": "user", "content": "Find it." },
        { "role": "assistant", "tool_calls": [{ "id": "c1", "type": "function", "function": { "name": "look", "arguments": "{ }" } }] },
        { "role": "tool", "tool_call_id": "c1", "content": "found" },
    ] }));
    let received = || model.calls().last().expect("a call").body().to_string();
    for (path, body) in [(RESPONSES, &by_id), (RESPONSES, &by_items), (CHAT, &rebuilt)] {
        client.post(path, body);
        let places = ["Find it.", "SIGNED", "found"].map(|part| received().find(part));
        assert!(places[0].is_some() && places.is_sorted(), "{}", received());
        assert!(
            received().contains("Once.") == (path == CHAT) && !received().contains("previous_response_id"),
            "{}",
            received()
        );
    }
    for (body, code) in [
        (&by_id, "previous_response_not_found"),
        (&by_items, "item_not_found"),
    ] {
        let reply = stranger.post_with(RESPONSES, "", body);
        assert_eq!(
            (reply.status, &reply.json()["error"]["code"]),
            (400, &json!(code))
        );
    }
    stranger.post(CHAT, &rebuilt);
    assert!(!received().contains("SIGNED"));
}

pub(super) fn thinker() -> ModelServer {
    ModelServer::start(reasoning_model)
}

#[test]
fn previous_responses_are_durable_and_tenant_scoped() {
    for protocol in Protocol::ALL {
        let model = thinker();
        let served = daemon_of(&model, protocol, "");
        let client = Worker::of(&served, "web");
        let mut restarted = None;
        continue_a_conversation(&model, &client, || {
            let served = restarted.insert(served.after_kill());
            [client.at(served), Worker::of(served, "other")]
        });
    }
}

#[test]
fn models_embeddings_and_token_counts_are_served() {
    let model = ModelServer::start(|call| match call.target() {
        "/v1/embeddings" => Response::json(
            200,
            &json!({ "data": [{ "embedding": [0.5] }], "usage": { "prompt_tokens": 8 } }),
        ),
        _ => Response::json(200, &json!({ "input_tokens": 42 })),
    });
    let tenants =
        "[serve.tenants.web]\nmodels = [\"fake/m\"]\n[serve.tenants.poor]\nbudget.day = { tokens_in = 1 }";
    let served = daemon(&model, tenants);
    let client = Worker::of(&served, "web");
    let listed = served.call(("GET", "/v1/models"), Some(&client.key), None).json();
    assert_eq!(
        (&listed["data"][0]["id"], &listed["data"][1]),
        (&json!("fake/m"), NONE)
    );
    let texts = json!({ "model": "m", "input": ["An ant."] });
    let reply = client.post_with("/v1/embeddings", "", &texts);
    assert_eq!(
        (&reply.json()["data"][0]["embedding"], model.calls()[0].body()),
        (&json!([0.5]), &texts)
    );
    assert_eq!(
        served.wait_until(job_of(&reply), "succeeded")["spent"]["usd_micro"],
        8
    );
    let worker = Worker::of(&served, "tasks");
    worker.submit(NONE, &json!({ "model": "fake/chat" }));
    let header = format!("anthill-task: {}\r\n", worker.lease(NONE).token);
    let reply = worker.post_with("/v1/embeddings", &header, &texts);
    assert_eq!((reply.status, model.calls()[1].body()), (200, &texts));
    assert_eq!(
        Worker::of(&served, "poor")
            .post_with("/v1/embeddings", "", &texts)
            .status,
        402
    );

    let count = |served: &Served| {
        let reply = Worker::of(served, "app").post_with("/v1/messages/count_tokens", "", &chat(NONE));
        assert_eq!(
            served.wait_until(job_of(&reply), "succeeded")["spent"]["usd_micro"],
            0
        );
        reply.json()["input_tokens"].as_u64().expect("a count")
    };
    assert!(
        (1..20).contains(&count(&served)) && model.calls().len() == 2,
        "an estimate"
    );
    assert_eq!(count(&daemon_of(&model, Protocol::Anthropic, "")), 42);
}
