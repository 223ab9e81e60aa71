//! A loopback chat server with a fixed latency, and a minimal client for it.
//!
//! The server infers a conversation's progress from its number of tool results. Every response calls a tool,
//! and the last call posts an empty answer. The server can block its responses, so that a job waits until the
//! rest of a measurement is set up. It also acts as a trace collector that discards the traces.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use futures::future::BoxFuture;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HOST, HeaderValue};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::process::thread_cpu_seconds;

/// The server's latency per response.
pub(super) const LATENCY: Duration = Duration::from_millis(20);

/// The name of a bundle's tool. If a request offers it, the server calls it instead of the built-in tool.
pub(super) const BUNDLE_TOOL: &str = "lookup";

/// The URL path for traces.
const TRACES_PATH: &str = "/v1/traces";

/// One agent's recorded requests, keyed by the number of tool results that each contains (and so in order).
type RecordedRequests = Arc<Mutex<BTreeMap<usize, Bytes>>>;

/// A running chat server, which stops when dropped.
pub(super) struct ChatServer {
    address: SocketAddr,
    sent: RecordedRequests,
    may_respond: watch::Sender<bool>,
    _accepts: JoinSet<()>,
    dedicated_runtime: Option<DedicatedRuntime>,
}

/// A runtime just for the server, which is safe to drop inside another runtime.
struct DedicatedRuntime(Option<Runtime>);

impl Drop for DedicatedRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl ChatServer {
    /// Like [`start`](Self::start), but on a dedicated thread, so that the server responds equally fast to an
    /// in-process node and to a node in another process.
    pub(super) async fn start_on_thread(tool_calls: usize) -> Result<Self, UserError> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("anthill-model")
            .enable_all()
            .build()
            .map_err(|error| UserError::new(&codes::DEFECT, error))?;
        let starting = runtime.spawn(Self::start(tool_calls));
        let apart = DedicatedRuntime(Some(runtime));
        let started = starting
            .await
            .map_err(|error| UserError::new(&codes::DEFECT, error))?;
        Ok(Self {
            dedicated_runtime: Some(apart),
            ..started?
        })
    }

    /// Starts a server whose conversations have this many tool calls, the last of which posts the answer.
    pub(super) async fn start(tool_calls: usize) -> Result<Self, UserError> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
        let listener = listener.map_err(|error| UserError::new(&codes::DEFECT, error))?;
        let address = listener
            .local_addr()
            .map_err(|error| UserError::new(&codes::DEFECT, error))?;
        let sent = RecordedRequests::default();
        let (may_respond, may_answer) = watch::channel(true);
        let mut accepts = JoinSet::new();
        let seen = Arc::clone(&sent);
        accepts.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(serve(stream, Arc::clone(&seen), may_answer.clone(), tool_calls));
            }
        });
        Ok(Self {
            address,
            sent,
            may_respond,
            _accepts: accepts,
            dedicated_runtime: None,
        })
    }

    /// Returns the base URL for model requests.
    pub(super) fn base_url(&self) -> String {
        format!("{}/v1", self.url())
    }

    /// Returns the base URL for traces.
    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns the CPU time of the server's [dedicated thread](Self::start_on_thread), in seconds.
    pub(super) async fn cpu_seconds(&self) -> f64 {
        let runtime = self.dedicated_runtime.as_ref().and_then(|apart| apart.0.as_ref());
        let Some(runtime) = runtime else { return 0.0 };
        let asking = runtime.spawn(async { thread_cpu_seconds() });
        asking.await.unwrap_or_default()
    }

    /// Runs `work` on the server's [dedicated thread](Self::start_on_thread), so that its CPU time is counted separately
    /// too.
    pub(super) fn run_on_thread(
        &self,
        work: impl Future<Output = Result<(), UserError>> + Send + 'static,
    ) -> BoxFuture<'static, Result<(), UserError>> {
        let runtime = self.dedicated_runtime.as_ref().and_then(|apart| apart.0.as_ref());
        let place = runtime.map_or_else(Handle::current, |runtime| runtime.handle().clone());
        Box::pin(async move {
            let working = place.spawn(work).await;
            working.map_err(|error| UserError::new(&codes::DEFECT, error))?
        })
    }

    /// Blocks responses until [`Self::release`] is called.
    pub(super) fn hold(&self) {
        self.may_respond.send_replace(false);
    }

    /// Unblocks responses.
    pub(super) fn release(&self) {
        self.may_respond.send_replace(true);
    }

    /// Resends an agent's requests sequentially over one connection, and reads the responses.
    pub(super) async fn replay_requests(&self) -> Result<(), UserError> {
        let broken = |error: &dyn std::fmt::Display| UserError::new(&codes::DEFECT, error);
        let requests: Vec<Bytes> = lock(&self.sent).values().cloned().collect();
        let stream = TcpStream::connect(self.address)
            .await
            .map_err(|error| broken(&error))?;
        disable_nagle(&stream);
        let (mut client, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|error| broken(&error))?;
        let mut driver = JoinSet::new();
        driver.spawn(connection);
        for body in requests {
            let request = Request::post("/v1/chat/completions")
                .header(HOST, "localhost")
                .header(CONTENT_TYPE, "application/json")
                .body(Full::new(body))
                .map_err(|error| broken(&error))?;
            client.ready().await.map_err(|error| broken(&error))?;
            let response = client
                .send_request(request)
                .await
                .map_err(|error| broken(&error))?;
            response
                .into_body()
                .collect()
                .await
                .map_err(|error| broken(&error))?;
        }
        Ok(())
    }
}

/// Disables Nagle's algorithm. Otherwise a small request waits for the acknowledgement of the previous one,
/// and that delay would be measured.
fn disable_nagle(stream: &TcpStream) {
    // If this fails, the socket is slower, which shows in the results.
    let _ = stream.set_nodelay(true);
}

async fn serve(
    stream: TcpStream,
    sent: RecordedRequests,
    may_answer: watch::Receiver<bool>,
    tool_calls: usize,
) {
    disable_nagle(&stream);
    let service = service_fn(move |request: Request<Incoming>| {
        let sent = Arc::clone(&sent);
        let mut may_answer = may_answer.clone();
        let is_trace = request.uri().path() == TRACES_PATH;
        async move {
            let body = request
                .into_body()
                .collect()
                .await
                .map(http_body_util::Collected::to_bytes);
            if is_trace {
                return Ok(Response::default());
            }
            tokio::time::sleep(LATENCY).await;
            // The channel's sender lives as long as this task.
            let _ = may_answer.wait_for(|may_answer| *may_answer).await;
            Ok::<_, Infallible>(respond(body.unwrap_or_default(), &sent, tool_calls))
        }
    });
    // An error only means that the client has disconnected.
    let _ = hyper::server::conn::http1::Builder::new()
        .serve_connection(TokioIo::new(stream), service)
        .await;
}

fn respond(body: Bytes, requests: &RecordedRequests, tool_calls: usize) -> Response<Full<Bytes>> {
    let request: Value = serde_json::from_slice(&body).unwrap_or_default();
    let messages = request["messages"].as_array().map_or_default(Vec::as_slice);
    let done = messages
        .iter()
        .filter(|message| message["role"] == "tool")
        .count();
    lock(requests).entry(done).or_insert(body);
    let mut offered = request["tools"].as_array().into_iter().flatten();
    let has_own_tool = offered.any(|tool| tool["function"]["name"] == BUNDLE_TOOL);
    let (tool, arguments) = if done + 1 < tool_calls {
        // Vary the arguments, because an agent that repeats the same call is stopped as stalled.
        let tool = if has_own_tool { BUNDLE_TOOL } else { "list_files" };
        (tool, json!({ "after": done.to_string() }))
    } else {
        (
            "post_artifact",
            json!({ "name": "brief", "body": "{\"claims\": []}" }),
        )
    };
    let choice = if has_own_tool && tool != BUNDLE_TOOL {
        json!({ "index": 0, "finish_reason": "stop", "delta": { "role": "assistant", "content": "Found it." } })
    } else {
        json!({ "index": 0, "finish_reason": "tool_calls", "delta": { "role": "assistant", "tool_calls": [{
            "index": 0, "id": format!("call_{done}"), "type": "function",
            "function": { "name": tool, "arguments": arguments.to_string() },
        }]}})
    };
    let chunk = json!({
        "id": "chat", "object": "chat.completion.chunk", "created": 0, "model": "m",
        "choices": [choice],
        "usage": { "prompt_tokens": 400, "completion_tokens": 20, "total_tokens": 420 },
    });
    let mut response = Response::new(Full::new(Bytes::from(format!(
        "data: {chunk}\n\ndata: [DONE]\n\n"
    ))));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    response
}

fn lock(requests: &RecordedRequests) -> std::sync::MutexGuard<'_, BTreeMap<usize, Bytes>> {
    // Every change is a single insertion, so a panic leaves the map consistent.
    requests.lock().unwrap_or_else(PoisonError::into_inner)
}
