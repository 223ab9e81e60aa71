//! Tests of converting a rejected answer for the next model.

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, StepId, TaskId};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::step::{StepKind, StepPhase};
use anthill_contracts::ports::model::{ProviderState, StopReason, TokenCountSource, Usage};
use anthill_contracts::ports::tool::ToolCall;
use serde_json::json;

use super::*;

fn answered(text: &str, tool_calls: Vec<ToolCall>) -> ModelReply {
    let reply = ModelReply {
        text: text.to_owned(),
        tool_calls,
        stop: StopReason::End,
        usage: Usage::default(),
        cost: Amount::ZERO,
        model: "small".to_owned(),
        counted: TokenCountSource::Provider,
        thought_bytes: 0,
        state: Some(ProviderState {
            provider: "a".to_owned(),
            value: json!("thoughts"),
        }),
        ..ModelReply::default()
    };
    let step = StepRecord {
        step_id: StepId::derive(TaskId::planning(JobId::new(1, 1)), 0),
        seq: 0,
        phase: StepPhase::Work,
        round: 0,
        kind: StepKind::Model {
            model: "small".to_owned(),
            counted: TokenCountSource::Provider,
            alias: None,
        },
        request: Digest::of(b"question"),
        answer: Digest::of(b"answer"),
        cost: Amount::ZERO,
        details: None,
    };
    let violations = Vec::new();
    RejectedWork { step, violations }.text_only_reply(reply)
}

#[test]
fn next_model_sees_the_text_without_provider_state() {
    let shown = answered("It is blue.", Vec::new());
    assert_eq!(shown.text, "It is blue.");
    assert_eq!(shown.state, None, "what one provider wants back is no other's");
}

#[test]
fn a_posted_answer_is_shown_as_text() {
    let call = |tool: &str, args| ToolCall {
        call: "1".to_owned(),
        tool: tool.to_owned(),
        args,
    };
    let posted = call(POST_ARTIFACT, json!({"body": {"colour": "blue"}}));
    let shown = answered("Here it is.", vec![call("search", json!({})), posted]);
    assert_eq!(shown.text, r#"{"colour":"blue"}"#);
    assert!(shown.tool_calls.is_empty(), "a call without a result is refused");
}
