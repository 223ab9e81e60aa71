//! Both formats read as the same question, nothing is lost in silence, and streams are consistent.

use anthill_contracts::job::protocol::{Reply, RequestedCall};
use anthill_contracts::ports::model::{ModelDelta, ProviderState};
use serde_json::Value;

use super::*;

const PNG: &str = "data:image/png;base64,AAAA";

fn question(api: ModelApi, body: &Value, memory: &Memory) -> Result<Question, String> {
    let read = read(api, body.to_string().as_bytes(), memory.of("web"));
    read.map(|(_, question)| question).map_err(|error| error.message)
}

fn with(api: ModelApi, more: &Value) -> Value {
    let mut body = match api {
        ModelApi::Chat => json!({ "messages": [{ "role": "user", "content": "Hi" }] }),
        ModelApi::Responses => json!({ "input": "Hi" }),
    };
    for (name, value) in more.as_object().expect("fields") {
        body[name] = value.clone();
    }
    body
}

fn call(api: ModelApi, more: &Value, memory: &Memory) -> Call {
    let body = with(api, more).to_string();
    read(api, body.as_bytes(), memory.of("web"))
        .expect("a valid request")
        .0
}

#[test]
fn both_formats_of_a_conversation_are_the_same_question() {
    let function = json!({ "name": "look", "description": "Looks.", "parameters": { "type": "object" }, "strict": true });
    let mut flat = function.clone();
    flat["type"] = "function".into();
    let chat = json!({
        "messages": [
            { "role": "developer", "content": "Be brief." },
            { "role": "user", "content": [{ "type": "text", "text": "What?" }, { "type": "image_url", "image_url": { "url": PNG } }] },
            { "role": "assistant", "content": "Looking.", "tool_calls": [{ "id": "c1", "type": "function", "function": { "name": "look", "arguments": "{\"at\": 1}" } }] },
            { "role": "tool", "tool_call_id": "c1", "content": "An ant." },
        ],
        "tools": [{ "type": "function", "function": function }],
        "tool_choice": { "type": "function", "function": { "name": "look" } },
        "response_format": { "type": "json_schema", "json_schema": { "name": "a", "schema": { "type": "string" } } },
        "max_completion_tokens": 50, "reasoning_effort": "low", "temperature": 0.5, "top_p": 0.9, "n": 1, "user": "u", "stop": null,
    });
    let responses = json!({
        "instructions": "Be brief.",
        "input": [
            { "role": "user", "content": [{ "type": "input_text", "text": "What?" }, { "type": "input_image", "image_url": PNG }] },
            { "type": "message", "role": "assistant", "content": [{ "type": "output_text", "text": "Looking." }] },
            { "type": "function_call", "call_id": "c1", "name": "look", "arguments": "{\"at\":1}" },
            { "type": "function_call_output", "call_id": "c1", "output": "An ant." },
        ],
        "tools": [flat],
        "tool_choice": { "type": "function", "name": "look" },
        "text": { "format": { "type": "json_schema", "name": "a", "schema": { "type": "string" } } },
        "max_output_tokens": 50, "reasoning": { "effort": "low" }, "temperature": 0.5, "top_p": 0.9, "include": [], "store": false,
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
        "tool_choice": "look", "temperature": 0.5, "reasoning_effort": "low", "answer_tokens_max": 50,
        "passed": { "fields": { "top_p": 0.9 }, "strict": ["look"] },
    });
    for (api, body) in [(ModelApi::Chat, chat), (ModelApi::Responses, responses)] {
        assert_eq!(
            question(api, &body, &Memory::default()).map(|read| json!(read)),
            Ok(expected.clone())
        );
    }
}

#[test]
fn what_would_be_lost_or_escape_the_budget_is_refused_by_name() {
    let user = |part: Value| json!({ "messages": [{ "role": "user", "content": [part] }] });
    let cases = [
        (ModelApi::Chat, json!({ "n": 2 }), "`n`"),
        (
            ModelApi::Chat,
            json!({ "service_tier": "priority" }),
            "`service_tier`",
        ),
        (
            ModelApi::Chat,
            json!({ "web_search_options": {} }),
            "`web_search_options`",
        ),
        (ModelApi::Chat, json!({ "logprobs": true }), "`logprobs`"),
        (ModelApi::Chat, json!({ "max_tokens": 0 }), "`max_tokens`"),
        (ModelApi::Chat, json!({ "temperature": 3 }), "`temperature`"),
        (ModelApi::Chat, json!({ "messages": [] }), "at least one message"),
        (ModelApi::Chat, json!({ "messages": [7] }), "`role`"),
        (
            ModelApi::Chat,
            user(json!({ "type": "input_audio" })),
            "`input_audio`",
        ),
        (
            ModelApi::Chat,
            user(json!({ "type": "image_url", "image_url": { "url": "https://a.example/b.png" } })),
            "`image_url`",
        ),
        (ModelApi::Responses, json!({ "background": true }), "`background`"),
        (
            ModelApi::Responses,
            json!({ "tools": [{ "type": "web_search" }] }),
            "web_search",
        ),
        (
            ModelApi::Responses,
            json!({ "previous_response_id": "resp_1" }),
            "`previous_response_id`",
        ),
        (ModelApi::Responses, json!({ "seed": 1 }), "`seed`"),
        (
            ModelApi::Responses,
            json!({ "input": [{ "type": "item_reference", "id": "msg_1" }] }),
            "`item_reference`",
        ),
    ];
    for (api, more, name) in cases {
        let refusal = question(api, &with(api, &more), &Memory::default()).expect_err(name);
        assert!(refusal.contains(name), "{refusal}");
    }
}

#[tokio::test]
async fn items_and_provider_state_are_found_again_by_their_tenant_alone() {
    let (memory, api) = (Memory::default(), ModelApi::Responses);
    let reply = Reply {
        calls: vec![RequestedCall {
            id: "c1".to_owned(),
            name: "look".to_owned(),
            args: json!({}),
        }],
        state: Some(ProviderState {
            provider: "p".to_owned(),
            value: "thoughts".into(),
        }),
        ..Reply::default()
    };
    let responding = call(api, &json!({}), &memory).respond(
        Box::pin(async { Ok(reply) }),
        LiveText::new().0,
        Timestamp(0),
    );
    let Response::Json(200, body) = responding.await else {
        panic!("expected a whole response");
    };
    let id = serde_json::from_str::<Value>(&body).expect("JSON")["output"][0]["id"].clone();
    let next = json!({ "input": [{ "type": "item_reference", "id": id }] });
    let turn = json!(question(api, &next, &memory).expect("the item is known").before[0]);
    assert_eq!(turn["called"]["state"]["value"], "thoughts");
    let flood = json!({ "input": vec![next["input"][0].clone(); 50_000] });
    assert!(question(api, &flood, &memory).is_err_and(|refusal| refusal.contains("exceed")));
    assert!(read(api, next.to_string().as_bytes(), memory.of("other")).is_err());
}

/// Streams "Hel", retries, and ends with this text.
async fn stream_with_a_retry(text: &'static str) -> String {
    let ((live, sink), (finish, finished)) = (LiveText::new(), tokio::sync::oneshot::channel());
    sink(ModelDelta::Text("Hel".to_owned()));
    let reply = Box::pin(async { Ok(finished.await.expect("it is sent")) });
    let call = call(ModelApi::Chat, &json!({ "stream": true }), &Memory::default());
    let Response::Events(mut events) = call.respond(reply, live, Timestamp(0)).await else {
        panic!("expected a stream");
    };
    assert!(
        events.next().await.is_some_and(|first| first.contains("Hel")),
        "text precedes the reply"
    );
    let wait = std::time::Duration::ZERO;
    sink(ModelDelta::Retry { attempt: 1, wait });
    sink(ModelDelta::Text(text.to_owned()));
    let reply = Reply {
        text: text.to_owned(),
        ..Reply::default()
    };
    finish.send(reply).expect("it is awaited");
    events.collect().await
}

#[tokio::test]
async fn a_retry_within_a_stream_continues_it_or_ends_it_with_an_error() {
    let same = stream_with_a_retry("Hello").await;
    assert!(
        same.contains(r#""content":"lo""#) && same.ends_with("data: [DONE]\n\n"),
        "{same}"
    );
    let other = stream_with_a_retry("Goodbye").await;
    assert!(
        other.contains("AH0305") && !other.contains("Goodbye") && !other.contains("[DONE]"),
        "{other}"
    );
}
