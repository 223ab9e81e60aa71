//! The HTTP endpoints of the demo's shop and mock model. Both count their requests.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::fault::UserError;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::demo_error;
use super::mock_model::{self, DemoModelResponse};

/// The mock model's delay per response, so that the user can follow the tree.
const LATENCY: Duration = Duration::from_millis(600);

const REQUEST_BYTES_MAX: usize = 1024 * 1024;

/// Counts of the requests that the servers have received.
#[derive(Debug, Clone, Default)]
pub(super) struct DemoCounts {
    /// Model requests, by the name of the sending node.
    pub(super) nodes: BTreeMap<String, NodeRequestCounts>,
    /// The number of refunds per order. The shop does not deduplicate requests.
    pub(super) refunds: BTreeMap<String, u64>,
}

/// Counts of one node's requests to the mock model.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct NodeRequestCounts {
    pub(super) calls: u64,
    /// The tickets that got a reply.
    #[serde(serialize_with = "as_count")]
    pub(super) tickets: BTreeSet<String>,
    /// The tickets whose reply had to be rewritten.
    #[serde(serialize_with = "as_count")]
    pub(super) rejected: BTreeSet<String>,
}

fn as_count<S: Serializer>(tickets: &BTreeSet<String>, serializer: S) -> Result<S::Ok, S::Error> {
    tickets.len().serialize(serializer)
}

#[derive(Debug, Default)]
pub(super) struct SharedCounts(Mutex<DemoCounts>);

impl SharedCounts {
    pub(super) fn lock(&self) -> MutexGuard<'_, DemoCounts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct DemoServers {
    listener: TcpListener,
    pub(super) address: SocketAddr,
    pub(super) counts: Arc<SharedCounts>,
}

impl DemoServers {
    pub(super) async fn bind() -> Result<Self, UserError> {
        let cannot_listen = |error| demo_error("listen on a loopback port", &error);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .map_err(cannot_listen)?;
        Ok(Self {
            address: listener.local_addr().map_err(cannot_listen)?,
            listener,
            counts: Arc::default(),
        })
    }

    /// Serves requests until the future is dropped.
    pub(super) async fn serve<T>(&self) -> T {
        let mut connections = JoinSet::new();
        loop {
            let Ok((stream, _)) = self.listener.accept().await else {
                tokio::time::sleep(LATENCY).await;
                continue;
            };
            let counts = Arc::clone(&self.counts);
            let service = service_fn(move |request| respond(Arc::clone(&counts), request));
            connections.spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    }
}

async fn respond(
    counts: Arc<SharedCounts>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let first = request
        .uri()
        .path()
        .split('/')
        .nth(1)
        .unwrap_or_default()
        .to_owned();
    let body = Limited::new(request.into_body(), REQUEST_BYTES_MAX)
        .collect()
        .await;
    let body: Value = body
        .ok()
        .and_then(|body| serde_json::from_slice(&body.to_bytes()).ok())
        .unwrap_or_default();
    let (status, kind, text) = if first == "refunds" && body["order"].is_number() {
        *counts
            .lock()
            .refunds
            .entry(body["order"].to_string())
            .or_default() += 1;
        (200, "text/plain", format!("refunded: {body}"))
    } else if body["messages"].is_array() {
        let answer = mock_model::answer(&body);
        count_response(counts.lock().nodes.entry(first).or_default(), &answer);
        tokio::time::sleep(LATENCY).await;
        (200, "text/event-stream", encode_stream(&body, answer))
    } else {
        (404, "text/plain", String::new())
    };
    let response = Response::builder().status(status).header("content-type", kind);
    Ok(response.body(text.into()).unwrap_or_default())
}

fn count_response(node: &mut NodeRequestCounts, response: &DemoModelResponse) {
    node.calls += 1;
    if let DemoModelResponse::Reply {
        ticket, is_revision, ..
    } = response
    {
        node.tickets.insert(ticket.clone());
        node.rejected.extend(is_revision.then(|| ticket.clone()));
    }
}

/// Encodes a response as a Chat Completions event stream.
fn encode_stream(request: &Value, response: DemoModelResponse) -> String {
    let turn = request["messages"].as_array().map_or(0, Vec::len);
    let (delta, finish) = match response {
        DemoModelResponse::Text(text) | DemoModelResponse::Reply { text, .. } => {
            (json!({ "content": text }), "stop")
        }
        DemoModelResponse::Calls(calls) => {
            let calls = calls.into_iter().enumerate().map(|(index, (name, arguments))| {
                let function = json!({ "name": name, "arguments": arguments.to_string() });
                json!({ "index": index, "id": format!("call_{turn}_{index}"), "type": "function", "function": function })
            });
            (json!({ "tool_calls": calls.collect::<Vec<_>>() }), "tool_calls")
        }
    };
    let usage = json!({ "prompt_tokens": request.to_string().len() / 4, "completion_tokens": delta.to_string().len() / 4 });
    let event =
        json!({ "choices": [{ "index": 0, "delta": delta, "finish_reason": finish }], "usage": usage });
    format!("data: {event}\n\ndata: [DONE]\n\n")
}
