//! Seeded requests and responses, compared between what one side sent and what the other receives.

use std::collections::BTreeMap;

use anthill_contracts::ports::model::{ModelDelta, RelayedChunk, StopReason, Usage};
use serde_json::{Value, json};

use super::json::Object;
use super::output::{EventWriter, ModelOutput, ResponseAssembler};
use super::upstream::UpstreamRequest;
use super::*;

use ModelApi::{Chat, Messages, Responses};

mod fuzz;

const APIS: [ModelApi; 3] = [Chat, Responses, Messages];

/// Its order is not that of its names, nor of `required`.
const SCHEMA: &str = r#"{"type":"object","properties":{"why":{"type":"string"},"answer":{"const":1.10}},"required":["answer"],"additionalProperties":false}"#;

/// Arguments that a double would change.
const ARGUMENTS: &str = r#"{"z":123456789012345678901,"a":1.10}"#;

fn request(api: ModelApi, body: &str) -> RawRequest {
    let mut request = parse_call(api, body.as_bytes(), Timestamp(0))
        .expect("a valid request")
        .request;
    survey::survey(&mut request);
    request
}

fn sent(client: ModelApi, provider: ModelApi, body: &str) -> Result<UpstreamRequest, String> {
    UpstreamRequest::new(&request(client, body), provider, BTreeMap::new())
}

/// Writes a conversation in one protocol. Each text, image and id is a mark of its own, and marks are numbered in order.
struct Conversation {
    api: ModelApi,
    dice: fastrand::Rng,
    marks: usize,
}

impl Conversation {
    fn mark(&mut self) -> String {
        self.marks += 1;
        format!("M{:03}M", self.marks)
    }

    fn part(&mut self) -> String {
        let mark = self.mark();
        let part = match (self.dice.bool(), self.api) {
            (true, Responses) => json!({ "type": "input_text", "text": format!("{mark}\n\u{1b}\"é") }),
            (true, _) => json!({ "type": "text", "text": format!("{mark}\n\u{1b}\"é") }),
            (false, Chat) => {
                json!({ "type": "image_url", "image_url": { "url": format!("data:image/png;base64,{mark}") } })
            }
            (false, Responses) => {
                json!({ "type": "input_image", "image_url": format!("data:image/png;base64,{mark}") })
            }
            (false, _) => {
                json!({ "type": "image", "source": { "type": "base64", "media_type": "image/png", "data": mark } })
            }
        };
        part.to_string()
    }

    fn turn(&mut self) -> String {
        let parts: Vec<String> = (0..self.dice.usize(1..5)).map(|_| self.part()).collect();
        let user = format!(r#"{{"role":"user","content":[{}]}}"#, parts.join(","));
        let text = self.mark();
        if self.dice.bool() {
            return format!(r#"{user},{{"role":"assistant","content":"{text}"}}"#);
        }
        let id = self.mark();
        let result = self.mark();
        let quoted = json!(ARGUMENTS);
        let rest = match self.api {
            Chat => format!(
                r#"{{"role":"assistant","content":"{text}","tool_calls":[{{"id":"{id}","type":"function","function":{{"name":"look","arguments":{quoted}}}}}]}},
                {{"role":"tool","tool_call_id":"{id}","content":"{result}"}}"#
            ),
            Responses => format!(
                r#"{{"role":"assistant","content":"{text}"}},{{"type":"function_call","call_id":"{id}","name":"look","arguments":{quoted}}},
                {{"type":"function_call_output","call_id":"{id}","output":"{result}"}}"#
            ),
            _ => format!(
                r#"{{"role":"assistant","content":[{{"type":"text","text":"{text}"}},{{"type":"tool_use","id":"{id}","name":"look","input":{ARGUMENTS}}}]}},
                {{"role":"user","content":[{{"type":"tool_result","tool_use_id":"{id}","content":"{result}"}}]}}"#
            ),
        };
        format!("{user},{rest}")
    }

    fn body(&mut self, more: &str) -> String {
        let system = self.mark();
        let turns: Vec<String> = (0..self.dice.usize(1..6)).map(|_| self.turn()).collect();
        let turns = turns.join(",");
        let fields = match self.api {
            Chat => format!(
                r#""messages":[{{"role":"system","content":"{system}"}},{turns}],"tools":[{{"type":"function","function":{{"name":"look","parameters":{SCHEMA}}}}}],
                "response_format":{{"type":"json_schema","json_schema":{{"name":"a","schema":{SCHEMA}}}}}"#
            ),
            Responses => format!(
                r#""instructions":"{system}","input":[{turns}],"tools":[{{"type":"function","name":"look","parameters":{SCHEMA}}}],
                "text":{{"format":{{"type":"json_schema","name":"a","schema":{SCHEMA}}}}}"#
            ),
            _ => format!(
                r#""system":"{system}","messages":[{turns}],"tools":[{{"name":"look","input_schema":{SCHEMA}}}],
                "output_config":{{"format":{{"type":"json_schema","schema":{SCHEMA}}}}}"#
            ),
        };
        format!(r#"{{{fields},"temperature":0.12345{more}}}"#)
    }
}

#[test]
fn requests_pass_through_verbatim_or_translate_in_order() {
    for (seed, client) in (0..300).zip(APIS.into_iter().cycle()) {
        let conversation = || Conversation {
            api: client,
            dice: fastrand::Rng::with_seed(seed),
            marks: 0,
        };
        let unknown = conversation().body(r#","x_new":{"b":1e400,"a":[null]},"user":"u""#);
        let received = sent(client, client, &unknown).expect("it passes").body;
        let fields = |body: &Object| -> BTreeMap<String, String> {
            body.fields()
                .map(|(name, value)| (name.to_owned(), value.get().replace([' ', '\n'], "")))
                .collect()
        };
        assert_eq!(fields(&received), fields(&Object::parse(&unknown)), "seed {seed}");

        let mut written = conversation();
        let body = written.body("");
        for provider in APIS.into_iter().filter(|api| *api != client) {
            assert!(
                sent(client, provider, &unknown).is_err_and(|why| why.contains("`x_new`")),
                "seed {seed}"
            );
            let upstream = sent(client, provider, &body).expect("it is translated");
            let text = upstream.body.to_string();
            let places: Vec<_> = (1..=written.marks)
                .map(|mark| text.find(&format!("M{mark:03}M")))
                .collect();
            assert!(places[0].is_some() && places.is_sorted(), "seed {seed}: {text}");
            let count = |json: &str, part: &str| json.replace('\\', "").matches(part).count();
            for part in [SCHEMA, ARGUMENTS, "0.12345", "image/png"] {
                assert_eq!(
                    count(&text, part),
                    count(&body, part),
                    "seed {seed}: {part} in {text}"
                );
            }
            assert_eq!(upstream.ignored, [""; 0], "seed {seed}");
        }
    }
}

fn with(api: ModelApi, more: &Value) -> String {
    let field = if api == Responses { "input" } else { "messages" };
    let tool = match api {
        Chat => json!({ "type": "function", "function": { "name": "f" } }),
        Responses => json!({ "type": "function", "name": "f" }),
        _ => json!({ "name": "f" }),
    };
    let body = json!({ field: [{ "role": "user", "content": "Hi" }], "tools": [tool] });
    Object::parse(&body.to_string())
        .with_overrides(&Object::parse(&more.to_string()))
        .to_string()
}

fn custom_tool() -> Value {
    json!({ "tools": [{ "type": "custom", "name": "patch", "format": { "type": "grammar", "syntax": "lark", "definition": "x" } }] })
}

#[test]
fn namespaces_and_tool_search_become_functions_and_back() {
    let group = |name: &str| json!({ "type": "namespace", "name": name, "tools": [{ "type": "function", "name": "list" }] });
    let search = json!({ "type": "tool_search", "execution": "client", "parameters": { "type": "object" } });
    let body = json!({ "tools": [group("rooms"), search], "input": [
        { "role": "user", "content": "Hi" },
        { "type": "tool_search_call", "call_id": "a", "execution": "client", "arguments": { "query": "desks" } },
        { "type": "tool_search_output", "call_id": "a", "execution": "client", "tools": [group("desks"), group("rooms")] },
        { "type": "function_call", "call_id": "b", "namespace": "rooms", "name": "list", "arguments": "{}" },
        { "type": "function_call_output", "call_id": "b", "output": "None." },
    ] })
    .to_string();
    let upstream = sent(Responses, Messages, &body).expect("a translation").body;
    let names: Vec<String> = upstream
        .list("tools")
        .iter()
        .map(|tool| tool.text("name"))
        .collect();
    assert_eq!(names, ["rooms__list", "tool_search", "desks__list"]);
    assert!(
        upstream.to_string().contains(r#""id":"b","name":"rooms__list""#),
        "{upstream}"
    );

    let call = |name: &str| json!({ "id": name, "name": name, "args": { "query": "x" } });
    let reply = json!({ "calls": [call("desks__list"), call("tool_search")] });
    let output = ModelOutput::from_reply(serde_json::from_value(reply).expect("a reply"));
    let response: Value =
        serde_json::from_str(&output.response_body(&request(Responses, &body))).expect("JSON");
    let [function, search] = [0, 1].map(|index| &response["output"][index]);
    assert_eq!([&function["namespace"], &function["name"]], ["desks", "list"]);
    assert_eq!(
        [&search["type"], &search["arguments"]["query"]],
        ["tool_search_call", "x"]
    );
}

#[test]
fn settings_are_translated_to_their_equivalents() {
    let translated = [
        (
            Chat,
            json!({ "stop": "End" }),
            Messages,
            "/stop_sequences",
            json!(["End"]),
        ),
        (
            Chat,
            json!({ "parallel_tool_calls": false }),
            Messages,
            "/tool_choice/disable_parallel_tool_use",
            json!(true),
        ),
        (
            Chat,
            json!({ "tool_choice": "required" }),
            Messages,
            "/tool_choice/type",
            json!("any"),
        ),
        (
            Chat,
            json!({ "verbosity": "low" }),
            Responses,
            "/text/verbosity",
            json!("low"),
        ),
        (
            Chat,
            json!({ "response_format": { "type": "json_object" } }),
            Responses,
            "/text/format/type",
            json!("json_object"),
        ),
        (Chat, json!({}), Responses, "/tools/0/strict", json!(false)),
        (
            Responses,
            json!({ "reasoning": { "effort": "high" } }),
            Chat,
            "/reasoning_effort",
            json!("high"),
        ),
        (
            Responses,
            custom_tool(),
            Chat,
            "/tools/0/custom/format/grammar/syntax",
            json!("lark"),
        ),
        (
            Messages,
            json!({ "thinking": { "type": "enabled", "budget_tokens": 2000 } }),
            Responses,
            "/reasoning/effort",
            json!("low"),
        ),
        (
            Messages,
            json!({ "tool_choice": { "type": "tool", "name": "f", "disable_parallel_tool_use": true } }),
            Chat,
            "/parallel_tool_calls",
            json!(false),
        ),
    ];
    for (client, more, provider, pointer, expected) in translated {
        let body = sent(client, provider, &with(client, &more)).expect(pointer).body;
        assert_eq!(json!(body).pointer(pointer), Some(&expected), "{body}");
    }
}

#[test]
fn json_mode_and_bounds_become_words_for_claude() {
    let body = |more: Value| json!(sent(Chat, Messages, &with(Chat, &more)).expect("it is sent").body);
    let json_mode = body(json!({ "response_format": { "type": "json_object" } }));
    assert!(
        json_mode["system"].to_string().contains("one JSON object"),
        "{json_mode}"
    );

    let stars = json!({ "type": "integer", "description": "Stars", "minimum": 1, "maximum": 5 });
    let schema = json!({ "type": "object", "properties": { "minimum": stars } });
    let tool = |strict| json!({ "type": "function", "function": { "name": "rate", "parameters": schema, "strict": strict } });
    let format = json!({ "type": "json_schema", "json_schema": { "name": "review", "schema": schema } });
    let sent = body(json!({ "tools": [tool(true), tool(false)], "response_format": format }));
    let described = json!({ "type": "integer", "description": "Stars (minimum: 1, maximum: 5)" });
    assert_eq!(
        sent["output_config"]["format"]["schema"]["properties"]["minimum"],
        described
    );
    assert_eq!(
        sent["tools"][0]["input_schema"]["properties"]["minimum"],
        described
    );
    assert_eq!(sent["tools"][1]["input_schema"], schema);
}

#[test]
fn untranslatable_fields_are_rejected_and_ignored_hints_listed() {
    let audio = json!({ "messages": [{ "role": "user", "content": [{ "type": "input_audio" }] }] });
    for (client, more, provider, name) in [
        (Chat, json!({ "seed": 1 }), Responses, "`seed`"),
        (Chat, json!({ "stop": ["End", ""] }), Responses, "`stop`"),
        (Chat, audio, Messages, "`input_audio`"),
        (
            Responses,
            json!({ "reasoning": { "x_new": "on" } }),
            Chat,
            "`reasoning.x_new`",
        ),
        (Responses, custom_tool(), Messages, "custom tool"),
    ] {
        assert!(
            sent(client, provider, &with(client, &more)).is_err_and(|why| why.contains(name)),
            "{name}"
        );
    }
    let hints = json!({ "user": "u", "messages": [{ "role": "user", "content": "Hi", "name": "Ann" }] });
    assert_eq!(
        sent(Chat, Messages, &with(Chat, &hints))
            .expect("hints pass")
            .ignored,
        ["name", "user"]
    );
}

#[test]
fn guarded_features_are_detected_by_name() {
    let user = |field: &str, part: Value| json!({ field: [{ "role": "user", "content": [part] }] });
    let linked = json!({ "type": "image", "source": { "type": "url", "url": "https://a.example/b.png" } });
    for (api, more, expected) in [
        (
            Chat,
            json!({ "n": 1, "service_tier": "auto", "modalities": ["text"] }),
            vec![],
        ),
        (
            Chat,
            json!({ "n": 2, "service_tier": "priority", "web_search_options": {} }),
            vec!["n", "service_tier", "web_search_options"],
        ),
        (
            Chat,
            user(
                "messages",
                json!({ "type": "image_url", "image_url": { "url": "https://a.example/b.png" } }),
            ),
            vec!["image_url"],
        ),
        (
            Chat,
            user(
                "messages",
                json!({ "type": "file", "file": { "file_id": "file-1" } }),
            ),
            vec!["file_id"],
        ),
        (
            Responses,
            json!({ "tools": [{ "type": "web_search" }, { "type": "custom" }, { "type": "namespace", "tools": [{ "type": "mcp" }] }] }),
            vec!["mcp", "web_search"],
        ),
        (
            Responses,
            json!({ "conversation": "conv_1", "prompt": { "id": "p" } }),
            vec!["conversation", "prompt"],
        ),
        (
            Responses,
            user(
                "input",
                json!({ "type": "input_file", "file_url": "https://a.example/b.pdf" }),
            ),
            vec!["file_url"],
        ),
        (
            Messages,
            json!({ "tools": [{ "type": "code_execution_20250825" }, { "type": "bash_20250124" }] }),
            vec!["code_execution"],
        ),
        (
            Messages,
            user("messages", json!({ "type": "tool_result", "content": [linked] })),
            vec!["image_url"],
        ),
    ] {
        assert_eq!(
            Vec::from_iter(request(api, &with(api, &more)).resolved.guarded),
            expected,
            "{more}"
        );
    }
    let twice = r#"{"n":50,"messages":[{"role":"user","content":"Hi"}],"n":1}"#;
    assert!(
        !sent(Chat, Chat, twice)
            .expect("it passes")
            .body
            .to_string()
            .contains("50")
    );
}

#[test]
fn a_stream_reassembles_into_its_response() {
    for (seed, api) in (0..300).zip(APIS.into_iter().cycle()) {
        let mut dice = fastrand::Rng::with_seed(seed);
        let pieces: Vec<String> = (0..dice.usize(..4))
            .map(|piece| format!("{piece} \"é\n\n"))
            .collect();
        let calls = (0..dice.usize(..3)).map(|index| ToolUse {
            id: format!("call_{index}"),
            name: "look".to_owned(),
            arguments: ARGUMENTS.to_owned(),
            is_custom: api != Messages && dice.bool(),
        });
        let output = ModelOutput {
            text: pieces.concat(),
            calls: calls.collect(),
            refusal: (dice.u8(..4) == 0).then(|| "No.".to_owned()),
            stop_sequence: None,
            stop: [StopReason::End, StopReason::Length][dice.usize(..2)],
            usage: Usage {
                tokens_in: 9,
                cached_in: 2,
                cache_written: 3,
                tokens_out: 7,
            },
            reasoning_tokens: 1,
        };
        let request = request(
            api,
            &with(
                api,
                &json!({ "stream": true, "stream_options": { "include_usage": true } }),
            ),
        );
        let whole = output.response_body(&request);
        let mut writer = EventWriter::new(&request);
        let early: String = pieces[..dice.usize(..=pieces.len())]
            .iter()
            .map(|piece| writer.text(piece))
            .collect();
        let events = early + &writer.end(&whole);
        let mut gatherer = ResponseAssembler::new(api);
        for data in events.lines().filter_map(|line| line.strip_prefix("data: ")) {
            gatherer.push(data);
        }
        let sum = gatherer.finish().to_string();
        assert_eq!(
            without_nulls(&sum),
            without_nulls(&whole),
            "seed {seed}: {events}"
        );
        assert_eq!(sum.matches("123456789012345678901").count(), output.calls.len());
    }
}

fn without_nulls(json: &str) -> Value {
    fn strip(value: &mut Value) {
        match value {
            Value::Object(fields) => {
                fields.retain(|_, field| !field.is_null() && field != "");
                fields.values_mut().for_each(strip);
            }
            Value::Array(items) => items.iter_mut().for_each(strip),
            _ => {}
        }
    }
    let mut value = serde_json::from_str(json).expect("JSON");
    strip(&mut value);
    value
}

/// Journals up to format 11 recorded calls in this form, and are replayed by it.
#[test]
fn both_openai_formats_parse_to_the_same_request() {
    let png = "data:image/png;base64,AAAA";
    let function = json!({ "name": "look", "description": "Looks.", "parameters": { "type": "object" }, "strict": true });
    let mut flat = function.clone();
    flat["type"] = "function".into();
    let chat = json!({
        "messages": [
            { "role": "developer", "content": "Be brief." },
            { "role": "user", "content": [{ "type": "text", "text": "What?" }, { "type": "image_url", "image_url": { "url": png } }] },
            { "role": "assistant", "content": "Looking.", "tool_calls": [{ "id": "c1", "type": "function", "function": { "name": "look", "arguments": "{\"at\": 1}" } }] },
            { "role": "tool", "tool_call_id": "c1", "content": "An ant." },
        ],
        "tools": [{ "type": "function", "function": function }],
        "tool_choice": { "type": "function", "function": { "name": "look" } },
        "response_format": { "type": "json_schema", "json_schema": { "name": "a", "schema": { "type": "string" } } },
        "reasoning_effort": "low", "temperature": 0.5, "top_p": 0.9, "n": 1, "user": "u", "stop": null,
    });
    let responses = json!({
        "instructions": "Be brief.",
        "input": [
            { "role": "user", "content": [{ "type": "input_text", "text": "What?" }, { "type": "input_image", "image_url": png }] },
            { "type": "message", "role": "assistant", "content": [{ "type": "output_text", "text": "Looking." }] },
            { "type": "function_call", "call_id": "c1", "name": "look", "arguments": "{\"at\":1}" },
            { "type": "function_call_output", "call_id": "c1", "output": "An ant." },
        ],
        "tools": [flat],
        "tool_choice": { "type": "function", "name": "look" },
        "text": { "format": { "type": "json_schema", "name": "a", "schema": { "type": "string" } } },
        "reasoning": { "effort": "low" }, "temperature": 0.5, "top_p": 0.9, "include": [], "store": false,
    });
    let expected = json!({
        "system": "Be brief.",
        "before": [
            { "shown": { "text": "What?", "images": [{ "media_type": "image/png", "data": "AAAA" }] } },
            { "called": { "text": "Looking.", "calls": [{ "id": "c1", "name": "look", "args": { "at": 1 } }] } },
            { "returned": { "id": "c1", "text": "An ant." } },
        ],
        "schema": { "type": "string" },
        "tools": [{ "name": "look", "description": "Looks.", "args": { "type": "object" } }],
        "tool_choice": "look", "temperature": 0.5, "reasoning_effort": "low",
        "passed": { "fields": { "top_p": 0.9 }, "strict": ["look"] },
    });
    for (api, body) in [(Chat, chat), (Responses, responses)] {
        let (question, _) = view::to_ask_request(&request(api, &body.to_string())).expect("a question");
        assert_eq!(json!(question), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn stream_sends_keepalives_and_fails_on_retry_after_output() {
    let (live, sink) = LiveEvents::new();
    let (finish, finished) = tokio::sync::oneshot::channel();
    let call = parse_call(
        Chat,
        with(Chat, &json!({ "stream": true })).as_bytes(),
        Timestamp(0),
    );
    let reply = Box::pin(async { Ok(finished.await.expect("it is sent")) });
    let (Response::Events(mut events), _) = call.expect("a call").responder().respond(reply, live).await
    else {
        panic!("expected a stream");
    };
    for _ in 0..5 {
        let event = tokio::time::timeout(Duration::from_secs(20), events.next()).await;
        assert_eq!(event.ok().flatten().as_deref(), Some(": keep-alive\n\n"));
    }
    let relay = |relayed| sink(ModelDelta::Relayed(relayed));
    relay(RelayedChunk::Events("data: Hel\n\n".to_owned()));
    relay(RelayedChunk::Held("data: [DONE]\n\n".to_owned()));
    assert_eq!(events.next().await.as_deref(), Some("data: Hel\n\n"));
    relay(RelayedChunk::Begin(Vec::new()));
    relay(RelayedChunk::Events("data: Goodbye\n\n".to_owned()));
    finish.send(AskReply::default()).expect("it is awaited");
    let rest: String = events.collect().await;
    assert!(
        rest.contains("AH0305") && !rest.contains("Goodbye") && !rest.contains("[DONE]"),
        "{rest}"
    );
}

#[test]
fn default_reasoning_context_is_an_ignored_hint() {
    for provider in [Chat, Messages] {
        let upstream = sent(
            Responses,
            provider,
            r#"{"input":"Hi","reasoning":{"context":"all_turns"}}"#,
        );
        assert_eq!(upstream.expect("it is translated").ignored, ["reasoning.context"]);
    }
}
