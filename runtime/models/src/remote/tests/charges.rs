//! Tests of the charges for failed and incomplete attempts.

use std::time::Duration;

use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_contracts::ports::model::{ModelProvider as _, StopReason, TokenCountSource};
use anthill_kit::fault_proxy::NetFault;
use serde_json::{Value, json};

use super::{ask, config, peer, remote, request, stream};
use crate::config::ProviderKind::{self, Anthropic, Openai, Responses};
use crate::estimate::output_tokens_max;

fn page(status: u16, body: &str) -> NetFault {
    NetFault::Answer {
        status,
        headers: Vec::new(),
        body: body.to_owned(),
    }
}

fn error(code: &str) -> Value {
    json!({"type": "error", "error": {"code": code, "message": "no"}})
}

fn created() -> Value {
    json!({"type": "response.created", "response": {"status": "in_progress", "error": null}})
}

fn failed(code: &str, usage: &Value) -> Value {
    json!({"type": "response.failed", "response": {"error": {"code": code, "message": "no"}, "usage": usage}})
}

/// Sends one try that fails. Returns the source of its counts and its output tokens, if it is charged.
async fn charge(kind: ProviderKind, fault: &NetFault) -> Option<(TokenCountSource, u64)> {
    let peer = peer([fault.clone()]);
    let mut once = config(kind, &peer.url());
    once.retries_max = 0;
    let remote = remote(once);
    let (reply, mut heard) = ask(&remote, request("Hi")).await;
    reply.expect_err("the try fails");
    let paid = heard.paid.pop()?;
    let reserved = remote.worst_case(&request("Hi")).amount;
    assert_eq!((paid.stop, paid.cost.steps), (StopReason::Failed, 0), "{fault:?}");
    assert!(
        (1..=reserved.usd_micro).contains(&paid.cost.usd_micro),
        "{paid:?}"
    );
    assert_eq!(
        paid.billing.at_bound.is_zero(),
        paid.counted.is_whole(),
        "{paid:?}"
    );
    if paid.counted == TokenCountSource::Bound {
        assert_eq!([paid.cost, paid.billing.at_bound], [reserved.model_usage(); 2]);
    }
    Some((paid.counted, paid.usage.tokens_out))
}

#[tokio::test]
async fn a_try_that_the_provider_declined_is_free() {
    for (kind, fault) in [
        (Openai, NetFault::status(400)),
        (Openai, NetFault::status(500)),
        (Openai, NetFault::busy("0")),
        (Openai, page(200, "<html>Sign in</html>")),
        (Openai, page(200, &error("insufficient_quota").to_string())),
        (Anthropic, stream(&[error("overloaded_error")])),
        (Responses, stream(&[created(), error("rate_limit_exceeded")])),
        (
            Responses,
            stream(&[created(), failed("context_length_exceeded", &Value::Null)]),
        ),
    ] {
        assert_eq!(charge(kind, &fault).await, None, "{fault:?}");
    }
}

#[tokio::test]
async fn accepted_try_costs_its_usage_or_its_worst_case() {
    let text = json!({"choices": [{"delta": {"content": "half"}}]});
    let usage = json!({"input_tokens": 9, "output_tokens": 7});
    let running = json!({"choices": [{"delta": {"content": "half"}}], "usage": usage});
    let aborted = json!({"choices": [{"delta": {}, "finish_reason": "error"}], "usage": usage});
    let bound = (TokenCountSource::Bound, 100);
    let partly = (TokenCountSource::Partly, 100);
    let counted = (TokenCountSource::Provider, 7);
    for (kind, fault, expected) in [
        (Openai, NetFault::Close, bound),
        (Openai, NetFault::malformed_stream(), bound),
        (Openai, stream(&[]), bound),
        (Openai, stream(&[text, error("upstream_timeout")]), bound),
        (Openai, stream(&[running]), partly),
        (Openai, stream(&[aborted]), counted),
        (Responses, stream(&[created()]), bound),
        (
            Responses,
            stream(&[created(), failed("server_error", &usage)]),
            counted,
        ),
    ] {
        assert_eq!(charge(kind, &fault).await, Some(expected), "{fault:?}");
    }
}

#[tokio::test]
async fn provider_aborted_try_is_charged_its_possible_output() {
    let text = json!({"choices": [{"delta": {"content": "half ".repeat(400)}}]});
    let start = json!({"type": "message_start", "message": {"usage": {"input_tokens": 9}}});
    let thinking = json!({"type": "response.output_item.added", "item": {"type": "reasoning"}});
    for (kind, events, shown_tokens) in [
        (Openai, vec![text, error("rate_limit_exceeded")], 1000),
        (Anthropic, vec![start, error("overloaded_error")], 0),
        (Responses, vec![created(), error("server_error")], 0),
        (
            Responses,
            vec![created(), thinking, failed("server_error", &Value::Null)],
            0,
        ),
    ] {
        let peer = peer([stream(&events)]);
        let mut once = config(kind, &peer.url());
        once.retries_max = 0;
        let mut long = request("Hi");
        long.answer_tokens_max = 1_000_000;
        let clock = SystemClock::new();
        let (_, mut heard) = ask(&remote(once), long).await;
        let most = shown_tokens + 1 + u64::try_from(clock.mono().as_millis()).expect("a short time");
        let usage = heard.paid.pop().expect("it is charged").usage;
        assert!(
            usage.tokens_in > 0 && (shown_tokens + 1..=most).contains(&usage.tokens_out),
            "{events:?}: {usage:?}"
        );
    }
    assert_eq!(
        output_tokens_max(0, Duration::from_secs(3)),
        3001,
        "hidden reasoning takes time"
    );
}

#[tokio::test]
async fn a_total_alone_does_not_show_a_truncated_prompt() {
    let end = json!({"choices": [{"delta": {"content": "ok"}, "finish_reason": "stop"}], "usage": {"total_tokens": 5_000}});
    let peer = peer([stream(&[end])]);
    let mut long = request(&"some words ".repeat(1_800));
    long.answer_tokens_max = 16_000;
    let (reply, _) = ask(&remote(config(Openai, &peer.url())), long).await;
    assert_eq!(reply.expect("an answer").warnings, []);
}
