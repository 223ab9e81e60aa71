//! Provider-hosted features are either charged as the provider bills them, or rejected.

use anthill_kit::model_server::Response;

use super::endpoint::{CHAT, chat, job_of};
use super::*;

/// Returns the millionths of a dollar that are booked for a request with this usage, at $1 and $10 for a million tokens.
fn booked(protocol: Protocol, fields: &Value, usage: Value) -> Result<Value, String> {
    let model = ModelServer::start(move |_| {
        let choices = json!([{ "message": { "content": "Hi" }, "finish_reason": "stop" }]);
        Response::json(
            200,
            &json!({ "type": "message", "content": [], "stop_reason": "end_turn", "choices": choices, "usage": usage }),
        )
    });
    let served = Served::start(&model.config(protocol, "allow = { web_search = 0 }"));
    let path = if protocol == Protocol::Anthropic {
        "/v1/messages"
    } else {
        CHAT
    };
    let reply = Worker::of(&served, "web").post_with(path, "", &chat(fields));
    if reply.status != 200 {
        return Err(reply.text());
    }
    Ok(served.wait_until(job_of(&reply), "succeeded")["spent"]["usd_micro"].clone())
}

#[test]
fn large_token_count_of_hosted_tool_is_trusted() {
    let search = json!({ "tools": [{ "type": "web_search_20250305", "name": "web_search" }] });
    assert_eq!(
        booked(
            Protocol::Anthropic,
            &search,
            json!({ "input_tokens": 250_000, "output_tokens": 1 })
        ),
        Ok(json!(250_010))
    );
}

#[test]
fn compaction_is_charged() {
    let edits = json!({ "context_management": { "edits": [{ "type": "compact_20260112" }] } });
    let iterations = json!([{ "type": "compaction", "input_tokens": 55_000, "output_tokens": 100 }, { "type": "message", "input_tokens": 200, "output_tokens": 5 }]);
    assert_eq!(
        booked(
            Protocol::Anthropic,
            &edits,
            json!({ "input_tokens": 200, "output_tokens": 5, "iterations": iterations })
        ),
        Ok(json!(56_250))
    );
}

#[test]
fn long_lived_cache_write_costs_double() {
    let usage = json!({ "prompt_tokens": 1000, "completion_tokens": 1, "prompt_tokens_details": { "cache_write_tokens": 1000 } });
    let [short, long] = ["30m", "12h"].map(|ttl| {
        let cost = booked(
            Protocol::Openai,
            &json!({ "prompt_cache_options": { "ttl": ttl } }),
            usage.clone(),
        );
        cost.expect("it is allowed").as_u64().expect("a number") - 10
    });
    assert_eq!(long, 2 * short);
}

#[test]
fn features_that_cannot_be_priced_are_rejected() {
    for (feature, fields) in [
        ("thread", json!({ "thread": { "type": "create" } })),
        (
            "advisor",
            json!({ "tools": [{ "type": "advisor_20260301", "name": "advisor" }] }),
        ),
    ] {
        let refusal = booked(Protocol::Anthropic, &fields, Value::Null).expect_err(feature);
        assert!(
            refusal.contains(&format!("`{feature}` is not supported")),
            "{refusal}"
        );
    }
}
