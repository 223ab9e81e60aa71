//! Tests that scripts apply their rules in order, and reject requests that match no rule.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::ports::model::{
    ImmediateScheduler, Message, ModelError, ModelProvider as _, ModelReply, ModelRequest, SimulatedReply,
    StopReason,
};
use futures::FutureExt as _;
use serde_json::{Value, json};

use super::{SCRIPT_BYTES_MAX, Script, ScriptError, ScriptedProvider, read, read_bounded};
use crate::builtin::BuiltinProvider;
use crate::catalog::Catalog;
use crate::config::ModelsConfig;

fn scripted(text: &str) -> ScriptedProvider {
    let script: Script = toml::from_str(text).expect("a script");
    ScriptedProvider::new(script, echoing())
}

/// A program that answers with the question.
pub(crate) fn echoing() -> BuiltinProvider {
    let answerer = |request: &ModelRequest| SimulatedReply {
        text: request.data["question"].as_str().unwrap_or_default().to_owned(),
        tool_calls: Vec::new(),
        stop: StopReason::End,
    };
    let prices = Catalog::new(&ModelsConfig::default());
    BuiltinProvider::new(Arc::new(answerer), Arc::new(prices))
}

fn request(text: &str, data: Value) -> ModelRequest {
    ModelRequest {
        model: "scripted/test".parse().expect("a name"),
        system: String::new(),
        messages: vec![Message::user(text)],
        tools: Vec::new(),
        answer_schema: None,
        answer_tokens_max: 100,
        data,
        ..ModelRequest::default()
    }
}

async fn ask(scripted: &ScriptedProvider, text: &str) -> Result<ModelReply, ModelError> {
    scripted
        .complete(
            Arc::new(request(text, Value::Null)),
            Arc::new(|_| {}),
            Arc::new(ImmediateScheduler),
        )
        .await
}

#[tokio::test]
async fn rules_with_a_count_are_a_sequence() {
    let scripted = scripted(
        r#"
        rules = [
            { when = { prompt = "colour" }, times = 1, fault = "unavailable" },
            { when = { prompt = "colour" }, times = 1, fault = "key_refused" },
            { when = { prompt = "colour" }, text = "blue", usage = { tokens_in = 7, tokens_out = 1 } },
        ]
        "#,
    );
    assert!(matches!(
        ask(&scripted, "a colour").await,
        Err(ModelError::Unavailable { .. })
    ));
    assert!(matches!(
        ask(&scripted, "a colour").await,
        Err(ModelError::KeyRefused { .. })
    ));
    for _ in 0..3 {
        let reply = ask(&scripted, "a colour").await.expect("an answer");
        assert_eq!((reply.text.as_str(), reply.stop), ("blue", StopReason::End));
        assert_eq!(
            (reply.usage.tokens_in, reply.cost.usd_micro, reply.cost.steps),
            (7, 0, 1)
        );
    }
    let forgotten = ask(&scripted, "a shape").await;
    assert!(
        matches!(forgotten, Err(ModelError::Refused { .. })),
        "{forgotten:?}"
    );
}

#[tokio::test]
async fn a_script_calls_tools_and_then_answers() {
    let scripted = scripted(
        r#"
        [[rules]]
        when = { after_tool = true }
        text = "done"
        [[rules]]
        tool_calls = [{ tool = "search", args = { query = "x" } }, { tool = "search", args = "bad" }]
        "#,
    );
    let first = ask(&scripted, "x").await.expect("calls");
    assert_eq!(first.stop, StopReason::ToolCalls);
    assert_ne!(first.tool_calls[0].call, first.tool_calls[1].call);
    let mut after = request("x", Value::Null);
    after.messages.push(Message::Tool {
        call: "1".to_owned(),
        tool: "search".to_owned(),
        text: "y".to_owned(),
    });
    let last = scripted
        .complete(Arc::new(after), Arc::new(|_| {}), Arc::new(ImmediateScheduler))
        .await
        .expect("an answer");
    assert_eq!(last.text, "done");
}

#[tokio::test]
async fn a_rule_can_delegate_to_the_extractive_model() {
    let scripted = scripted("rules = [{ when = { kind = \"read\" }, extract = true }]");
    let data = json!({ "kind": "read", "question": "What colour is the sky?" });
    let reply = scripted
        .complete(
            Arc::new(request("", data)),
            Arc::new(|_| {}),
            Arc::new(ImmediateScheduler),
        )
        .await
        .expect("an answer");
    assert_eq!(reply.text, "What colour is the sky?");
}

#[tokio::test(start_paused = true)]
async fn latency_uses_tokio_time_and_a_hang_never_ends() {
    let scripted =
        scripted("rules = [{ times = 1, latency = \"1h\", text = \"late\" }, { fault = \"hang\" }]");
    let mut late = Box::pin(ask(&scripted, "x"));
    assert!(late.as_mut().now_or_never().is_none());
    assert_eq!(late.await.expect("an hour later").text, "late");
    let hang = tokio::time::timeout(Duration::from_hours(24), ask(&scripted, "x")).await;
    assert!(hang.is_err());
}

#[test]
fn script_errors_do_not_quote_the_file() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = |name: &str, text: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).expect("written");
        path
    };
    assert_eq!(
        read(&file("a.json", r#"{"rules": [{"text": "x"}]}"#))
            .expect("valid")
            .rules
            .len(),
        1
    );
    let wrong = read(&file("b.toml", "rules = []\nsecret hunter2")).expect_err("no TOML");
    assert!(matches!(wrong, ScriptError::Invalid { .. }), "{wrong}");
    assert!(
        wrong.to_string().contains("line 2") && !wrong.to_string().contains("hunter2"),
        "{wrong}"
    );
    let unknown = read(&file("c.toml", "[[rules]]\ntxt = \"x\"")).expect_err("an unknown key");
    assert!(unknown.to_string().contains("unknown field `txt`"), "{unknown}");
    assert!(matches!(
        read(&file("shadow", "root:x")),
        Err(ScriptError::Extension { .. })
    ));
    std::fs::create_dir(folder.path().join("d.toml")).expect("made");
    assert!(matches!(
        read(&folder.path().join("d.toml")),
        Err(ScriptError::Unreadable { .. })
    ));
    assert!(matches!(
        read(&folder.path().join("none.toml")),
        Err(ScriptError::Unreadable { .. })
    ));
}

#[test]
fn an_oversized_script_is_rejected() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let read = |bytes: u64| {
        file.as_file().set_len(bytes).expect("it gets this long");
        read_bounded(file.path()).map(|text| text.len() as u64)
    };
    assert_eq!(read(SCRIPT_BYTES_MAX), Ok(SCRIPT_BYTES_MAX));
    let refused = read(SCRIPT_BYTES_MAX + 1).expect_err("one byte too many");
    assert!(refused.starts_with("it is longer than"), "{refused}");
}
