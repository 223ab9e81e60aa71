//! Tests of all protocols against a mock server: streams, tools, usage and failures.

mod charges;
mod faults;
mod fuzz;
mod pacing;
mod reasoning;
mod streams;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anthill_contracts::job::budget::Millis;
use anthill_contracts::ports::clock::SystemClock;
use anthill_contracts::ports::model::{
    AfterFailure, DeltaSink, ImmediateScheduler, Message, ModelDelta, ModelError, ModelProvider as _,
    ModelReply, ModelRequest, RequestPermit, RequestScheduler, Retry,
};
use anthill_contracts::ports::tool::{EffectClass, ToolSpec};
use anthill_kit::fault_proxy::{FaultProxy, NetFault};
use futures::future::BoxFuture;
use serde_json::{Value, json};

use super::{RemoteProvider, RemoteProviderParts};
use crate::catalog::Catalog;
use crate::config::{ModelsConfig, PriceConfig, ProviderConfig, ProviderKind};

/// A key that must never be seen again.
const KEY: &str = "sk-test-0123456789abcdef";

/// A server that answers from a plan. Nothing stands behind it: what is not planned fails.
fn peer(answers: impl IntoIterator<Item = NetFault>) -> FaultProxy {
    let nowhere = "127.0.0.1:9".parse().expect("an address");
    let peer = FaultProxy::start(nowhere).expect("started");
    peer.plan(answers);
    peer
}

/// An event stream with these events.
fn stream(events: &[Value]) -> NetFault {
    let body = events.iter().fold(String::new(), |body, event| match event {
        Value::String(text) => format!("{body}data: {text}\n\n"),
        event => {
            let name = event["type"].as_str().unwrap_or("message");
            format!("{body}event: {name}\ndata: {event}\n\n")
        }
    });
    NetFault::Answer {
        status: 200,
        headers: vec!["Content-Type: text/event-stream; charset=utf-8".to_owned()],
        body,
    }
}

/// A whole answer as chat completions have it.
fn chat_answer(text: &str) -> NetFault {
    stream(&[
        json!({"model": "gpt-x-2026", "choices": [{"index": 0, "delta": {"role": "assistant", "content": null}}]}),
        json!({"choices": [{"index": 0, "delta": {"content": text}}]}),
        json!({"choices": [{"index": 0, "delta": {}, "finish_reason": "stop"}]}),
        json!({"choices": [], "usage": {
            "prompt_tokens": 40, "completion_tokens": 3, "prompt_tokens_details": {"cached_tokens": 8},
        }}),
        json!("[DONE]"),
    ])
}

/// A provider with short waits.
fn config(kind: ProviderKind, url: &str) -> ProviderConfig {
    ProviderConfig {
        base_url: Some(url.to_owned()),
        retries_max: 3,
        retry_wait_first: Millis(10),
        retry_wait_max: Millis(400),
        ..ProviderConfig::new(kind)
    }
}

fn remote(config: ProviderConfig) -> RemoteProvider {
    let price = PriceConfig {
        usd_per_million_in: anthill_contracts::job::budget::Usd(2_000_000),
        usd_per_million_out: anthill_contracts::job::budget::Usd(10_000_000),
        ..PriceConfig::default()
    };
    let prices = ModelsConfig {
        prices: [("test/priced".to_owned(), price)].into(),
        ..ModelsConfig::default()
    };
    RemoteProvider::new(RemoteProviderParts {
        name: "test".to_owned(),
        config,
        key: Some(KEY.to_owned()),
        catalog: Arc::new(Catalog::new(&prices)),
        clock: Arc::new(SystemClock::new()),
        variables: Arc::new(|_| None),
        peers: Arc::default(),
    })
    .expect("the configuration is good")
}

fn request(text: &str) -> ModelRequest {
    ModelRequest {
        model: "test/priced".parse().expect("a name"),
        system: "Be brief.".to_owned(),
        messages: vec![Message::user(text)],
        tools: Vec::new(),
        answer_schema: None,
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

/// Keeps what it hears.
#[derive(Clone, Default)]
struct Heard {
    deltas: Arc<Mutex<Vec<ModelDelta>>>,
    /// The failed tries that were charged.
    paid: Vec<ModelReply>,
}

impl Heard {
    fn sink(&self) -> DeltaSink {
        let heard = Arc::clone(&self.deltas);
        Arc::new(move |delta| heard.lock().expect("no panic while heard").push(delta))
    }

    fn text(&self) -> String {
        let heard = self.deltas.lock().expect("no panic while heard");
        heard
            .iter()
            .filter_map(|delta| match delta {
                ModelDelta::Text(text) => Some(text.as_str()),
                ModelDelta::Retry { .. } | ModelDelta::Relayed(_) => None,
            })
            .collect()
    }

    fn waits(&self) -> Vec<Duration> {
        let heard = self.deltas.lock().expect("no panic while heard");
        heard
            .iter()
            .filter_map(|delta| match delta {
                ModelDelta::Retry { wait, .. } => Some(*wait),
                ModelDelta::Text(_) | ModelDelta::Relayed(_) => None,
            })
            .collect()
    }
}

/// Turns that come at once.
#[derive(Clone, Copy, Default)]
struct Turns {
    retry: Retry,
    /// Whether they are a daemon's.
    are_patient: bool,
}

impl RequestScheduler for Turns {
    fn next(&self) -> BoxFuture<'_, RequestPermit> {
        ImmediateScheduler.next()
    }

    fn place(&self) -> BoxFuture<'_, RequestPermit> {
        ImmediateScheduler.place()
    }

    fn retry(&self) -> Retry {
        self.retry
    }

    fn are_patient(&self) -> bool {
        self.are_patient
    }
}

async fn ask(remote: &RemoteProvider, request: ModelRequest) -> (Result<ModelReply, ModelError>, Heard) {
    ask_with(remote, request, Turns::default()).await
}

/// Sends a request as an agent does: again after each charged try that is to be retried.
async fn ask_with(
    remote: &RemoteProvider,
    request: ModelRequest,
    mut turns: Turns,
) -> (Result<ModelReply, ModelError>, Heard) {
    let mut heard = Heard::default();
    let request = Arc::new(request);
    loop {
        let reply = remote
            .complete(Arc::clone(&request), heard.sink(), Arc::new(turns))
            .await;
        let Some(next) = reply.as_ref().ok().and_then(|reply| reply.after_failure.clone()) else {
            return (reply, heard);
        };
        heard.paid.extend(reply);
        match *next {
            AfterFailure::Retry(retry) => turns.retry = retry,
            AfterFailure::Stop(error) => return (Err(error), heard),
            AfterFailure::RetryAtFullLimit => panic!("only a budget lowers a limit"),
        }
    }
}

/// The body of the n-th request that a peer has seen.
fn body(peer: &FaultProxy, n: usize) -> Value {
    serde_json::from_slice(&peer.seen()[n].body).expect("requests are JSON")
}
