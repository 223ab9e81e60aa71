//! Tests of request negotiation against mock servers that use the vendors' error messages.

use std::sync::Arc;

use anthill_contracts::ports::model::{
    AnswerSchema, Effort, Message, ModelRequest, ProviderState, ToolChoice,
};
use anthill_contracts::ports::tool::{EffectClass, ToolSpec};
use reqwest::StatusCode;
use serde_json::{Value, json};

use super::{CHANGES_MAX, LIMIT_NAMES, Negotiation, ServerDialect};
use crate::catalog::ModelFacts;
use crate::config::ProviderConfig;
use crate::config::ProviderKind::{self, Anthropic, Openai, Responses};
use crate::remote::failure::{AttemptFailure, ProviderErrorBody};
use crate::remote::target::{ModelTarget, PreparedRequest};

fn request() -> ModelRequest {
    let tool = ToolSpec {
        name: "search".to_owned(),
        description: String::new(),
        schema: json!({}).into(),
        effect: EffectClass::Read,
    };
    ModelRequest {
        model: "test/m".parse().expect("a name"),
        messages: vec![Message::user("x".repeat(1_200))],
        tools: vec![tool],
        answer_tokens_max: 16_000,
        ..ModelRequest::default()
    }
}

fn refusal(status: u16, message: &str) -> AttemptFailure {
    let body = json!({"error": {"message": message}}).to_string();
    AttemptFailure::from_status(
        StatusCode::from_u16(status).expect("a status"),
        &ProviderErrorBody::from_body(&body),
    )
}

/// Sends a request until the server has no objection, and updates what is known. Every try must carry one output limit.
fn negotiate(
    kind: ProviderKind,
    known: &mut ServerDialect,
    request: &ModelRequest,
    server: impl Fn(&PreparedRequest) -> Option<AttemptFailure>,
) -> Result<PreparedRequest, AttemptFailure> {
    let target = ModelTarget {
        name: "test",
        config: &ProviderConfig::new(kind),
        facts: &ModelFacts::default(),
    };
    let mut negotiation = Negotiation::new(known.clone());
    for _ in 0..=CHANGES_MAX {
        let sent = target.build_request(request, &negotiation.dialect);
        let limits: Vec<&Value> = LIMIT_NAMES
            .iter()
            .filter_map(|name| sent.body.get(name))
            .collect();
        assert_eq!(limits, [&json!(sent.limit)]);
        assert!(sent.limit <= request.answer_tokens_max);
        let Some(failure) = server(&sent) else {
            *known = negotiation.learned_dialect().unwrap_or_else(|| known.clone());
            return Ok(sent);
        };
        negotiation.adapt(failure, request, &sent)?;
    }
    panic!("the negotiation does not end");
}

/// Returns the accepted request, and checks that the next one has its form at once.
fn settle(
    kind: ProviderKind,
    request: &ModelRequest,
    server: impl Fn(&PreparedRequest) -> Option<AttemptFailure>,
) -> PreparedRequest {
    let mut known = ServerDialect::default();
    let accepted = negotiate(kind, &mut known, request, server).expect("a form is accepted");
    let next = negotiate(kind, &mut known, request, |_| None).expect("nothing is refused");
    assert_eq!(next.body, accepted.body);
    accepted
}

/// The protocol, the status, the message with `{}` for the limit sent, the largest limit accepted, and the one to arrive at.
#[rustfmt::skip]
const TOO_LARGE: [(ProviderKind, u16, &str, u32, u32); 13] = [
    // OpenAI
    (Openai, 400, "max_tokens is too large: {}. This model supports at most 4096 completion tokens, whereas you provided {}.", 4096, 4096),
    (Openai, 429, "Request too large for gpt-4o on tokens per min (TPM): Limit 10000, Requested {}. The input or output tokens must be reduced in order to run successfully.", 9700, 9623),
    // Anthropic
    (Anthropic, 400, "max_tokens: {} > 8192, which is the maximum allowed number of output tokens for claude-3-5-haiku-20241022", 8192, 8192),
    (Anthropic, 400, "input length and `max_tokens` exceed context limit: 300 + {} > 9000, decrease input length or `max_tokens` and try again", 8700, 4500),
    // vLLM
    (Openai, 400, "This model's maximum context length is 8192 tokens. However, you requested more (300 in the messages, {} in the completion).", 7892, 7815),
    (Openai, 400, "'max_tokens' or 'max_completion_tokens' is too large: {}. This model's maximum context length is 4096 tokens and your request has 300 input tokens", 3796, 3719),
    // DeepSeek
    (Openai, 400, "Invalid max_tokens value, the valid range of max_tokens is [1, 8192]", 8192, 8192),
    // Groq
    (Openai, 400, "`max_tokens` must be less than or equal to `8192`, the maximum value for `max_tokens` is less than the `context_window` for this model", 8192, 8192),
    (Openai, 413, "Request too large for model `llama-3.1-8b-instant` on tokens per minute (TPM): Limit 6000, Requested {}, please reduce your message size and try again.", 5700, 5623),
    // Neither the size of the prompt nor a status is a limit.
    (Openai, 422, "`inputs` tokens + `max_new_tokens` must be <= 4096. Given: 300 `inputs` tokens and {} `max_new_tokens`", 3796, 2048),
    (Openai, 400, "Error code: 400 - max_tokens is too large", 8192, 8000),
    (Openai, 400, "max_tokens is too large", 4096, 4000),
    (Openai, 400, "max_tokens must be at most 1024", 1024, 1024),
];

#[test]
fn a_limit_that_is_too_large_is_lowered() {
    for (kind, status, message, most, expected) in TOO_LARGE {
        // Like many servers, this one ignores `max_completion_tokens`.
        let sent = settle(kind, &request(), |sent| {
            let limit = sent.body["max_tokens"]
                .as_u64()
                .filter(|limit| *limit > most.into())?;
            Some(refusal(status, &message.replace("{}", &limit.to_string())))
        });
        assert_eq!(sent.body["max_tokens"], expected, "{message}");
    }
}

#[test]
fn rejected_limit_field_is_renamed_keeping_its_value() {
    for message in [
        "Unsupported parameter: 'max_tokens' is not supported with this model. Use 'max_completion_tokens' instead.",
        "Unrecognized request argument supplied: max_tokens",
        "body.max_tokens: Extra inputs are not permitted, input: {}",
    ] {
        let sent = settle(Openai, &request(), |sent| {
            Some(refusal(
                400,
                &message.replace("{}", &sent.body.get("max_tokens")?.to_string()),
            ))
        });
        assert_eq!(sent.body["max_completion_tokens"], 16_000, "{message}");
    }
}

#[test]
fn a_limit_whose_value_is_rejected_is_not_renamed() {
    let failure = refusal(400, "max_tokens is out of range");
    let server = |sent: &PreparedRequest| sent.body.get("max_tokens").map(|_| failure.clone());
    assert_eq!(
        negotiate(Openai, &mut ServerDialect::default(), &request(), server).err(),
        Some(failure)
    );
}

#[test]
fn only_the_rejected_field_is_dropped() {
    let mut request = request();
    request.settings.reasoning_effort = Some(Effort::High);
    request.settings.temperature = 0.5.try_into().ok();
    request.settings.tool_choice = Some(ToolChoice::Required);
    for (kind, field, message, dropped) in [
        (
            Openai,
            "stream_options",
            "Unknown parameter: 'stream_options.include_usage'.",
            None,
        ),
        (
            Openai,
            "temperature",
            "Unsupported value: 'temperature' does not support 0.5",
            Some("temperature"),
        ),
        (
            Responses,
            "reasoning",
            "Unsupported parameter: 'reasoning.effort'",
            Some("reasoning_effort"),
        ),
        // Dropping the effort is tried first, does not help, and is undone.
        (
            Anthropic,
            "tool_choice",
            "Thinking may not be enabled when tool_choice forces tool use.",
            Some("tool_choice"),
        ),
    ] {
        let mut expected = settle(kind, &request, |_| None).body;
        expected.as_object_mut().expect("an object").remove(field);
        let sent = settle(kind, &request, |sent| {
            sent.body.get(field).map(|_| refusal(400, message))
        });
        assert_eq!(
            (sent.body, sent.dropped),
            (expected, Vec::from_iter(dropped)),
            "{message}"
        );
    }
}

#[test]
fn a_rejected_value_does_not_drop_other_values_of_its_setting() {
    let mut known = ServerDialect::default();
    let mut request = request();
    for (choice, expected) in [
        (ToolChoice::Required, Value::Null),
        (ToolChoice::None, json!("none")),
    ] {
        request.settings.tool_choice = Some(choice);
        let server = |sent: &PreparedRequest| {
            (sent.body["tool_choice"] == "required").then(|| refusal(400, "bad tool_choice"))
        };
        let sent = negotiate(Openai, &mut known, &request, server).expect("a form is accepted");
        assert_eq!(sent.body["tool_choice"], expected);
    }
}

#[test]
fn a_schema_loses_its_patterns_and_then_moves_to_the_prompt() {
    let mut request = request();
    request.tools.clear();
    request.answer_schema = Some(AnswerSchema {
        name: "answer".to_owned(),
        schema: Arc::new(
            json!({"type": "object", "properties": {"id": {"type": "string", "pattern": "^a+$"}}}),
        ),
    });
    for (status, rejected, is_enforced) in [
        (400, "pattern", true),
        (400, "json_schema", false),
        (500, "json_schema", false),
    ] {
        let sent = settle(Openai, &request, |sent| {
            let format = sent.body["response_format"].to_string();
            format
                .contains(rejected)
                .then(|| refusal(status, "Invalid schema"))
        });
        assert_eq!(
            sent.body.get("response_format").is_some(),
            is_enforced,
            "{rejected}"
        );
        assert_eq!(
            sent.body["messages"].to_string().contains("^a+$"),
            !is_enforced,
            "{rejected}"
        );
    }
}

#[test]
fn stale_reasoning_is_dropped_for_one_request_only() {
    let mut known = ServerDialect::default();
    let mut request = request();
    request.messages.push(Message::Assistant {
        text: "Hello".to_owned(),
        tool_calls: Vec::new(),
        state: Some(ProviderState {
            provider: "test".to_owned(),
            value: json!([{"type": "thinking", "thinking": "", "signature": "stale"}]),
        }),
    });
    for message in [
        "messages.1.content.0: Invalid `signature` in `thinking` block",
        "Item of type 'reasoning' lacks its following item",
    ] {
        let server = |sent: &PreparedRequest| {
            sent.body
                .to_string()
                .contains("stale")
                .then(|| refusal(400, message))
        };
        negotiate(Anthropic, &mut known, &request, server).expect("a form is accepted");
        assert_eq!(known, ServerDialect::default(), "{message}");
    }
}

#[test]
fn chat_switches_to_responses_only_if_the_server_has_them() {
    for message in [
        "This model is only supported in v1/responses and not in v1/chat/completions.",
        "Function tools with reasoning_effort are not supported for this model.",
    ] {
        let sent = settle(Openai, &request(), |sent| {
            (sent.kind == Openai).then(|| refusal(400, message))
        });
        assert_eq!(sent.url.path(), "/v1/responses");
        let server = |sent: &PreparedRequest| {
            Some(if sent.kind == Openai {
                refusal(400, message)
            } else {
                refusal(404, "Not Found")
            })
        };
        let reported = negotiate(Openai, &mut ServerDialect::default(), &request(), server).err();
        assert_eq!(reported, Some(refusal(400, message)));
    }
}

#[test]
fn a_failure_without_a_workaround_is_reported() {
    for failure in [
        refusal(400, "max_tokens is not allowed"),
        refusal(400, "prompt is too long: 9000 tokens > 8000 maximum"),
        refusal(400, "unknown field `tide`"),
    ] {
        let reported = negotiate(Openai, &mut ServerDialect::default(), &request(), |_| {
            Some(failure.clone())
        });
        assert_eq!(reported.err(), Some(failure));
    }
}

#[test]
fn a_busy_failing_or_charged_try_changes_nothing() {
    let message = "stream_options and max_tokens";
    for failure in [
        refusal(429, message),
        refusal(500, message),
        refusal(400, message).mark_accepted(),
    ] {
        let server = |sent: &PreparedRequest| sent.body.get("stream_options").map(|_| failure.clone());
        assert_eq!(
            negotiate(Openai, &mut ServerDialect::default(), &request(), server).err(),
            Some(failure)
        );
    }
}
