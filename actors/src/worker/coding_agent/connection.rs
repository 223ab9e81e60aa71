//! JSON-RPC with an agent's process, and the loop that owns that process.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use agent_client_protocol_schema::{CLIENT_METHOD_NAMES, Error};
use anthill_contracts::job::protocol::{ProgramFailure, ProgramMessage};
use anthill_contracts::ports::program::{Process, ProcessEvent, ProgramInput, summarize_stderr};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use super::{AgentRun, Interruption, Opening};
use crate::inbox::RESTORE_REQUEST;

/// The capacity of each queue. A sender waits while it is full.
const QUEUED_MAX: usize = 64;

/// The handling of one of the agent's requests. It continues if the agent disconnects.
pub(super) type Work = BoxFuture<'static, Result<(), Interruption>>;

pub(super) struct Connection {
    lines: mpsc::Sender<Vec<u8>>,
    pub(super) work: mpsc::Sender<Work>,
    next_id: AtomicU64,
    pending: Mutex<BTreeMap<u64, oneshot::Sender<Result<Value, Error>>>>,
}

/// The receiving ends of a [`Connection`].
pub(super) struct ConnectionQueues {
    lines: mpsc::Receiver<Vec<u8>>,
    work: mpsc::Receiver<Work>,
}

/// A request, notification or response.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RpcMessage {
    pub(super) id: Option<Value>,
    pub(super) method: Option<String>,
    pub(super) params: Value,
    result: Value,
    error: Option<Error>,
}

/// Builds the response to a request.
pub(super) fn rpc_response(id: &Value, result: Result<Value, Error>) -> Value {
    match result {
        Ok(result) => json!({ "jsonrpc": "2.0", "id": id, "result": result }),
        Err(error) => json!({ "jsonrpc": "2.0", "id": id, "error": error }),
    }
}

impl Connection {
    pub(super) fn new() -> (Self, ConnectionQueues) {
        let (lines, queued_lines) = mpsc::channel(QUEUED_MAX);
        let (work, queued_work) = mpsc::channel(QUEUED_MAX);
        let connection = Self {
            lines,
            work,
            next_id: AtomicU64::default(),
            pending: Mutex::default(),
        };
        (
            connection,
            ConnectionQueues {
                lines: queued_lines,
                work: queued_work,
            },
        )
    }

    /// Sends a request to the agent, and waits for its response.
    pub(super) async fn request<T: DeserializeOwned>(
        &self,
        method: &str,
        params: impl Serialize,
    ) -> Result<T, Error> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (sender, response) = oneshot::channel();
        self.pending().insert(id, sender);
        self.write(json!({ "jsonrpc": "2.0", "id": id, "method": method, "params": params }))
            .await;
        let result = response.await.map_err(|_| Error::internal_error())??;
        Ok(serde_json::from_value(result)?)
    }

    async fn write(&self, message: Value) {
        // The queue is closed only once the process has ended.
        let _ = self.lines.send(format!("{message}\n").into_bytes()).await;
    }

    fn pending(&self) -> MutexGuard<'_, BTreeMap<u64, oneshot::Sender<Result<Value, Error>>>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AgentRun {
    /// Runs the agent until its task ends, and reports any failure to the task.
    pub(super) async fn drive(
        self: Arc<Self>,
        mut process: Box<dyn Process>,
        queues: ConnectionQueues,
        opening: Opening,
    ) {
        process.serve_models(self.endpoint());
        let interruption = self.relay(&mut *process, queues, opening).await;
        drop(process);
        let (again, message) = match interruption {
            Interruption::Closed => return std::future::pending().await,
            Interruption::Failed(message) => (false, message),
            // Only a crash without progress counts against the task, because only then is it likely to recur.
            Interruption::Crashed(message) if !self.state().has_progressed => (true, message),
            Interruption::Crashed(_) | Interruption::Restore => (true, RESTORE_REQUEST.to_owned()),
        };
        // The task ends or restarts without a response.
        let _ = self
            .send(&ProgramMessage::Fail(ProgramFailure {
                again,
                pause: false,
                message,
            }))
            .await;
    }

    async fn relay(
        self: &Arc<Self>,
        process: &mut dyn Process,
        mut queues: ConnectionQueues,
        opening: Opening,
    ) -> Interruption {
        let mut work = FuturesUnordered::<Work>::new();
        let run = Arc::clone(self);
        work.push(Box::pin(async move { run.converse(opening).await }));
        let mut input = ProgramInput::default();
        loop {
            tokio::select! {
                event = process.exchange(std::mem::take(&mut input)) => match event {
                    ProcessEvent::Line(line) => {
                        process.reset_output_count();
                        work.extend(self.on_line(&line));
                    }
                    ProcessEvent::TooMuch(bytes) => {
                        return Interruption::Failed(format!("a message of its agent exceeds {bytes} bytes"));
                    }
                    ProcessEvent::Ended(exit) => {
                        let message = format!("its agent exited with {}", exit.describe());
                        return if exit.excess.is_some() { Interruption::Failed(message) } else { Interruption::Crashed(message) };
                    }
                },
                Some(line) = queues.lines.recv() => input.bytes = line,
                Some(next) = queues.work.recv() => work.push(next),
                Some(outcome) = work.next() => match outcome {
                    Ok(()) => {}
                    Err(Interruption::Crashed(message)) => {
                        let stderr = summarize_stderr(&process.complaint());
                        let gap = if stderr.is_empty() { "" } else { "; stderr: " };
                        return Interruption::Crashed(format!("{message}{gap}{stderr}"));
                    }
                    Err(interruption) => return interruption,
                },
            }
        }
    }

    /// Handles a line of the agent's output. Returns the work that it causes.
    fn on_line(self: &Arc<Self>, line: &[u8]) -> Option<Work> {
        // Some agents also log to standard output.
        let message: RpcMessage = serde_json::from_slice(line).ok()?;
        let run = Arc::clone(self);
        match (message.method, message.id) {
            (Some(method), None) if method == CLIENT_METHOD_NAMES.session_update => {
                self.on_update(message.params)
            }
            (Some(method), Some(id)) => Some(Box::pin(async move {
                let result = match serde_json::from_value(message.params) {
                    _ if method != CLIENT_METHOD_NAMES.session_request_permission => {
                        Err(Error::method_not_found())
                    }
                    Ok(request) => Ok(json!(run.on_permission_request(request).await?)),
                    Err(_) => Err(Error::invalid_params()),
                };
                run.connection.write(rpc_response(&id, result)).await;
                Ok(())
            })),
            (None, Some(id)) => {
                let waiting = self.connection.pending().remove(&id.as_u64()?)?;
                // The receiver is gone only if the run is ending.
                let _ = waiting.send(message.error.map_or(Ok(message.result), Err));
                None
            }
            (_, None) => None,
        }
    }
}
