//! The three protocols against real servers, through the registry that a node uses: streams, tools, usage, limits,
//! schemas and errors.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anthill_contracts::job::budget::Millis;
use anthill_contracts::ports::clock::SystemClock;
use anthill_contracts::ports::model::{
    AfterFailure, AnswerSchema, DeltaSink, ImmediateScheduler, Message, ModelDelta, ModelError,
    ModelProvider, ModelReply, ModelRequest, Models as _, RequestPermit, RequestScheduler, Retry, StopReason,
};
use anthill_contracts::ports::tool::{EffectClass, ToolSpec};
use anthill_kit::fault_proxy::{FaultProxy, NetFault};
use anthill_models::{ModelsConfig, ProviderConfig, ProviderKind, Registry};
use futures::future::{BoxFuture, join_all};
use serde_json::{Value, json};

use super::SENTENCE;
use super::servers::{Server, litellm, llama};

const KINDS: [ProviderKind; 3] = [
    ProviderKind::Openai,
    ProviderKind::Responses,
    ProviderKind::Anthropic,
];

/// A provider that waits no longer than a test can.
fn impatient(kind: ProviderKind, url: &str) -> ProviderConfig {
    ProviderConfig {
        base_url: Some(url.to_owned()),
        key_env: Some("PEER_KEY".to_owned()),
        retries_max: 1,
        retry_wait_first: Millis(10),
        ..ProviderConfig::new(kind)
    }
}

fn provider(config: ProviderConfig, key: &str) -> Arc<dyn ModelProvider> {
    let models = ModelsConfig {
        providers: [("peer".to_owned(), config)].into(),
        ..ModelsConfig::default()
    };
    let key = key.to_owned();
    let keys = Arc::new(move |_: &str| Some(key.clone()));
    let registry = Registry::new(
        models,
        keys,
        Arc::new(SystemClock::new()),
        Arc::new(anthill_brief::extract::answer),
    )
    .expect("the configuration is good");
    let any = "peer/any".parse().expect("a name");
    registry.provider(&any).expect("it is configured and has a key")
}

fn of(server: &Server, kind: ProviderKind) -> Arc<dyn ModelProvider> {
    provider(impatient(kind, &server.url), &server.key)
}

fn request(model: &str, text: &str) -> ModelRequest {
    ModelRequest {
        model: format!("peer/{model}").parse().expect("a name"),
        system: "Be brief.".to_owned(),
        messages: vec![Message::user(text)],
        answer_tokens_max: 100,
        ..ModelRequest::default()
    }
}

fn search_tool() -> ToolSpec {
    ToolSpec {
        name: "search".to_owned(),
        description: "Searches.".to_owned(),
        schema: json!({"type": "object", "properties": {"query": {"type": "string"}}, "required": ["query"]})
            .into(),
        effect: EffectClass::Read,
    }
}

/// Wants the reason before the verdict that follows from it.
fn opinion_schema() -> AnswerSchema {
    let schema = json!({
        "type": "object",
        "properties": { "accept": { "type": "boolean" }, "reason": { "type": "string" } },
        "required": ["reason", "accept"],
    });
    AnswerSchema {
        name: "opinion".to_owned(),
        schema: Arc::new(schema),
    }
}

/// What was heard while an answer was written.
#[derive(Clone, Default)]
struct Heard(Arc<Mutex<Vec<ModelDelta>>>);

impl Heard {
    fn sink(&self) -> DeltaSink {
        let heard = Arc::clone(&self.0);
        Arc::new(move |delta| heard.lock().expect("no panic while heard").push(delta))
    }

    fn text(&self) -> String {
        let heard = self.0.lock().expect("no panic while heard");
        let texts = heard.iter().filter_map(|delta| match delta {
            ModelDelta::Text(text) => Some(text.as_str()),
            ModelDelta::Retry { .. } | ModelDelta::Relayed(_) => None,
        });
        texts.collect()
    }

    fn waits(&self) -> Vec<Duration> {
        let heard = self.0.lock().expect("no panic while heard");
        let waits = heard.iter().filter_map(|delta| match delta {
            ModelDelta::Retry { wait, .. } => Some(*wait),
            ModelDelta::Text(_) | ModelDelta::Relayed(_) => None,
        });
        waits.collect()
    }
}

/// Turns that come at once and carry the progress of a request's earlier tries.
struct Resumed(Retry);

impl RequestScheduler for Resumed {
    fn next(&self) -> BoxFuture<'_, RequestPermit> {
        ImmediateScheduler.next()
    }

    fn place(&self) -> BoxFuture<'_, RequestPermit> {
        ImmediateScheduler.place()
    }

    fn retry(&self) -> Retry {
        self.0
    }
}

/// Asks as an agent does: after a paid failed try, it sends the request again or gives up, as the reply says.
async fn ask(provider: &dyn ModelProvider, request: ModelRequest) -> (Result<ModelReply, ModelError>, Heard) {
    let request = Arc::new(request);
    let heard = Heard::default();
    let mut progress = Retry::default();
    loop {
        let turns = Arc::new(Resumed(progress));
        let reply = provider.complete(Arc::clone(&request), heard.sink(), turns).await;
        match reply
            .as_ref()
            .ok()
            .and_then(|reply| reply.after_failure.as_deref())
        {
            None => return (reply, heard),
            Some(AfterFailure::Stop(error)) => return (Err(error.clone()), heard),
            Some(AfterFailure::Retry(next)) => progress = *next,
            Some(AfterFailure::RetryAtFullLimit) => panic!("no budget lowers the output limit here"),
        }
    }
}

async fn answer(provider: &dyn ModelProvider, request: ModelRequest) -> (ModelReply, Heard) {
    let (reply, heard) = ask(provider, request).await;
    (reply.expect("the server answers"), heard)
}

fn check_usage(reply: &ModelReply) {
    let usage = reply.usage;
    assert!(usage.tokens_in > 0 && usage.tokens_out > 0, "{usage:?}");
    assert!(usage.cached_in <= usage.tokens_in, "{usage:?}");
    assert_eq!(
        (reply.cost.tokens_in, reply.cost.tokens_out),
        (usage.tokens_in, usage.tokens_out)
    );
}

/// A tool call, its outcome, and the final text: what every worker does.
async fn walk_through_a_tool(provider: &dyn ModelProvider, model: &str) {
    let mut conversation = request(model, "Find out.");
    conversation.tools = vec![search_tool()];
    let (first, _) = answer(provider, conversation.clone()).await;
    assert_eq!(first.stop, StopReason::ToolCalls);
    assert_eq!(first.tool_calls.len(), 1);
    let call = first.tool_calls[0].clone();
    assert_eq!(
        (call.tool.as_str(), &call.args),
        ("search", &json!({ "query": SENTENCE }))
    );
    check_usage(&first);
    conversation.messages.push(Message::Assistant {
        text: first.text,
        tool_calls: first.tool_calls,
        state: first.state,
    });
    conversation.messages.push(Message::Tool {
        call: call.call,
        tool: call.tool,
        text: "It is blue.".to_owned(),
    });
    let (last, heard) = answer(provider, conversation).await;
    assert_eq!((last.text.as_str(), last.stop), (SENTENCE, StopReason::End));
    assert_eq!(heard.text(), last.text);
    assert!(last.usage.tokens_in > first.usage.tokens_in, "{:?}", last.usage);
}

#[tokio::test]
async fn llama_answers_streams_and_calls_tools_in_every_protocol() {
    let Some(llama) = llama() else { return };
    for kind in KINDS {
        let provider = of(llama, kind);
        let (reply, heard) = answer(&*provider, request("scripted", "Hi")).await;
        assert_eq!((reply.text.as_str(), heard.text().as_str()), (SENTENCE, SENTENCE));
        assert_eq!((reply.stop, reply.model.as_str()), (StopReason::End, "scripted"));
        check_usage(&reply);
        walk_through_a_tool(&*provider, "scripted").await;
    }
}

/// The text came in pieces, and a listener heard each when it came.
#[tokio::test]
async fn llama_streams_text_incrementally() {
    let Some(llama) = llama() else { return };
    for kind in KINDS {
        let (reply, heard) = answer(&*of(llama, kind), request("scripted", "Hi")).await;
        let pieces = heard.0.lock().expect("no panic while heard").len();
        assert!(pieces > 3, "{kind:?}: {pieces} pieces of `{}`", reply.text);
    }
}

/// In Responses, llama.cpp reports a truncated response as `completed`; only its token count shows the truncation.
#[tokio::test]
async fn llama_stops_at_the_limit() {
    let Some(llama) = llama() else { return };
    for kind in KINDS {
        let mut short = request("scripted", "Hi");
        short.answer_tokens_max = 2;
        let (reply, _) = answer(&*of(llama, kind), short).await;
        assert_eq!(
            (reply.stop, reply.usage.tokens_out),
            (StopReason::Length, 2),
            "{kind:?}"
        );
    }
}

/// llama.cpp enforces a schema only in Chat Completions.
#[tokio::test]
async fn llama_follows_a_schema() {
    let Some(llama) = llama() else { return };
    let mut shaped = request("scripted", "Hi");
    shaped.answer_schema = Some(opinion_schema());
    let (reply, _) = answer(&*of(llama, ProviderKind::Openai), shaped).await;
    let shape: Value = serde_json::from_str(&reply.text).expect("the grammar allows only JSON");
    assert!(shape["accept"].is_boolean(), "{shape}");
    let place = |field: &str| reply.text.find(field);
    assert!(place("reason") < place("accept"), "{}", reply.text);
}

#[tokio::test]
async fn llama_takes_tools_and_a_schema_together() {
    let Some(llama) = llama() else { return };
    for kind in KINDS {
        let mut both = request("scripted", "Find out.");
        both.tools = vec![search_tool()];
        both.answer_schema = Some(opinion_schema());
        let (reply, _) = answer(&*of(llama, kind), both).await;
        assert_eq!(reply.stop, StopReason::ToolCalls, "{kind:?}: {reply:?}");
    }
}

#[tokio::test]
async fn truncated_or_stalled_llama_stream_is_retried() {
    let Some(llama) = llama() else { return };
    let address = llama
        .url
        .trim_start_matches("http://")
        .parse()
        .expect("host and port");
    // Concurrently, so that the idle timeouts overlap.
    join_all(KINDS.map(|kind| async move {
        let proxy = FaultProxy::start(address).expect("started");
        proxy.plan([
            NetFault::CutAfter(700),
            NetFault::HangAfter(700),
            NetFault::busy("0"),
            NetFault::malformed_stream(),
        ]);
        let config = ProviderConfig {
            retries_max: 4,
            idle_timeout: Millis(2_000),
            ..impatient(kind, &proxy.url())
        };
        let (reply, heard) = answer(&*provider(config, &llama.key), request("scripted", "Hi")).await;
        assert_eq!(reply.text, SENTENCE);
        assert_eq!(heard.waits().len(), 4, "{kind:?}");
    }))
    .await;
}

#[tokio::test]
async fn llama_rejects_a_wrong_key_without_retries() {
    let Some(llama) = llama() else { return };
    for kind in KINDS {
        let wrong = provider(impatient(kind, &llama.url), "sk-wrong-0123456789");
        let (reply, heard) = ask(&*wrong, request("scripted", "Hi")).await;
        let error = reply.expect_err("the key is wrong");
        assert!(
            matches!(error, ModelError::KeyRefused { .. }) && error.to_string().contains("HTTP 401"),
            "{error}"
        );
        assert!(heard.waits().is_empty());
    }
}

#[tokio::test]
async fn litellm_serves_a_mock_and_proxies_llama() {
    let Some(litellm) = litellm() else { return };
    let (reply, _) = answer(&*of(litellm, ProviderKind::Openai), request("gpt-mock", "Hi")).await;
    assert_eq!(
        (reply.text.as_str(), reply.stop),
        ("Hello from the mock", StopReason::End)
    );
    check_usage(&reply);
    for kind in KINDS {
        walk_through_a_tool(&*of(litellm, kind), "llama-real").await;
    }
}

/// Its mock of Messages answers in one piece although a stream was asked for.
#[tokio::test]
async fn non_streaming_litellm_response_is_accepted() {
    let Some(litellm) = litellm() else { return };
    let (reply, _) = ask(
        &*of(litellm, ProviderKind::Anthropic),
        request("claude-mock", "Hi"),
    )
    .await;
    let reply = reply.expect("a whole answer");
    assert_eq!(reply.stop, StopReason::End);
    assert!(reply.text.contains("claude mock"), "{}", reply.text);
}

#[tokio::test]
async fn litellm_errors_are_classified() {
    let Some(litellm) = litellm() else { return };
    let provider = of(litellm, ProviderKind::Openai);
    for (model, status) in [("ratelimited", "HTTP 429"), ("broken", "HTTP 500")] {
        let (reply, heard) = ask(&*provider, request(model, "Hi")).await;
        let error = reply.expect_err("the proxy was told to fail");
        assert!(
            matches!(error, ModelError::Unavailable { attempts: 2, .. }),
            "{error}"
        );
        assert!(error.to_string().contains(status), "{error}");
        assert_eq!(heard.waits().len(), 1);
    }
    let (reply, _) = ask(&*provider, request("no-such-model", "Hi")).await;
    assert!(
        matches!(
            reply,
            Err(ModelError::ModelMissing { .. } | ModelError::Refused { .. })
        ),
        "{reply:?}"
    );
}
