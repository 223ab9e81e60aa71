//! Tests of the Responses stream, and that reasoning is sent back in its original order.

use anthill_contracts::ports::model::{Message, ModelReply, StopReason, Usage};
use serde_json::{Value, json};

use super::{ask, body, config, peer, remote, request, search_tool, stream};
use crate::config::ProviderKind::{self, Anthropic, Responses};

/// Returns the reply to these events, and the body of the request that continues the conversation.
async fn continued(kind: ProviderKind, events: &[Value]) -> (ModelReply, Value) {
    let peer = peer([stream(events), stream(events)]);
    let remote = remote(config(kind, &peer.url()));
    let mut request = request("Hi");
    request.tools = vec![search_tool()];
    let reply = ask(&remote, request.clone()).await.0.expect("an answer");
    request.messages.push(Message::Assistant {
        text: reply.text.clone(),
        tool_calls: reply.tool_calls.clone(),
        state: reply.state.clone(),
    });
    ask(&remote, request).await.0.expect("an answer");
    (reply, body(&peer, 1))
}

fn done(item: &Value) -> Value {
    json!({"type": "response.output_item.done", "item": item})
}

fn call(id: &str) -> Value {
    json!({"type": "function_call", "call_id": id, "name": "search", "arguments": "{}"})
}

#[tokio::test]
async fn responses_items_are_resent_in_order_and_self_contained() {
    let thought = |id: &str| json!({"type": "reasoning", "id": id, "summary": [], "encrypted_content": id});
    let text = json!([{"type": "output_text", "text": "Grüße"}]);
    let events = [
        json!({"type": "response.output_item.added", "item": {"type": "reasoning", "encrypted_content": "partial"}}),
        done(&thought("r1")),
        json!({"type": "response.output_text.delta", "delta": "Grüße"}),
        done(&json!({"type": "message", "id": "m1", "phase": "commentary", "content": text})),
        done(&call("a")),
        done(&json!({"type": "reasoning", "id": "only an id", "summary": []})),
        done(&thought("r2")),
        done(&call("b")),
        json!({"type": "response.completed", "response": {"model": "gpt-x", "usage": {
            "input_tokens": 40, "output_tokens": 3, "input_tokens_details": {"cached_tokens": 8, "cache_write_tokens": 20},
        }}}),
    ];
    let (reply, sent) = continued(Responses, &events).await;
    assert_eq!(
        (reply.text.as_str(), reply.model.as_str(), reply.stop),
        ("Grüße", "gpt-x", StopReason::ToolCalls)
    );
    let usage = Usage {
        tokens_in: 40,
        cached_in: 8,
        cache_written: 20,
        tokens_out: 3,
    };
    assert_eq!((reply.usage, reply.cost.usd_micro), (usage, 20 * 2 + 50 + 3 * 10));
    let said = json!({"type": "message", "role": "assistant", "content": "Grüße", "phase": "commentary"});
    let input = sent["input"].as_array().expect("a list");
    assert_eq!(
        input[1..],
        [thought("r1"), said, call("a"), thought("r2"), call("b")]
    );
    assert_eq!(
        (&sent["store"], &sent["include"]),
        (&json!(false), &json!(["reasoning.encrypted_content"]))
    );
}

#[tokio::test]
async fn stop_reasons_map_and_withheld_responses_have_no_calls() {
    let refusal = json!({"type": "message", "content": [{"type": "refusal", "refusal": "No."}]});
    for (status, reason, output, expected) in [
        ("completed", None, json!([]), (StopReason::End, 0)),
        ("completed", None, json!([call("a")]), (StopReason::ToolCalls, 1)),
        (
            "completed",
            None,
            json!([refusal, call("a")]),
            (StopReason::Refusal, 0),
        ),
        (
            "incomplete",
            Some("max_output_tokens"),
            json!([]),
            (StopReason::Length, 0),
        ),
        (
            "incomplete",
            Some("content_filter"),
            json!([call("a")]),
            (StopReason::Filtered, 0),
        ),
    ] {
        let whole = json!({"object": "response", "status": status, "incomplete_details": {"reason": reason}, "output": output});
        for event in [
            json!({"type": format!("response.{status}"), "response": whole}),
            whole,
        ] {
            let (reply, _) = continued(Responses, std::slice::from_ref(&event)).await;
            assert_eq!((reply.stop, reply.tool_calls.len()), expected, "{event}");
        }
    }
}

#[tokio::test]
async fn thinking_blocks_are_resent_in_order() {
    let call = |id: &str| json!({"type": "tool_use", "id": id, "name": "search", "input": {"query": id}});
    let blocks = [
        json!({"type": "thinking", "thinking": "", "signature": "s1"}),
        json!({"type": "text", "text": "Grüße"}),
        call("a"),
        json!({"type": "redacted_thinking", "data": "x"}),
        json!({"type": "text", "text": "and then"}),
        call("b"),
    ];
    let start =
        |(index, block)| json!({"type": "content_block_start", "index": index, "content_block": block});
    let ending = |reason: &str| {
        let end = json!({"type": "message_delta", "delta": {"stop_reason": reason}});
        blocks
            .iter()
            .enumerate()
            .map(start)
            .chain([end])
            .collect::<Vec<_>>()
    };
    let (reply, sent) = continued(Anthropic, &ending("tool_use")).await;
    assert_eq!(sent["messages"][1]["content"], json!(blocks));
    assert!(reply.thought_bytes > 0, "hidden reasoning has used tokens");
    for (reason, stop) in [
        ("refusal", StopReason::Refusal),
        ("schema_enforcement_failed", StopReason::SchemaFailure),
    ] {
        let (reply, _) = continued(Anthropic, &ending(reason)).await;
        assert_eq!((reply.stop, reply.tool_calls.len()), (stop, 0));
    }
}
