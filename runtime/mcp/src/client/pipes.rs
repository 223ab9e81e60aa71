//! The stdio transport to a sandboxed server process.

use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anthill_contracts::ports::program::{Process, ProcessEvent, ProgramInput};
use rmcp::RoleClient;
use rmcp::model::{ClientJsonRpcMessage, RequestId, ServerJsonRpcMessage};
use rmcp::transport::Transport;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::responses;
use super::revision::adjust_capabilities;

/// The delay before output that is not a valid MCP message is searched for responses. The delay is needed
/// because such output may only be a log entry about a response that is still to come.
const SALVAGE_DELAY: Duration = Duration::from_millis(500);

/// Maximum size of the buffered non-message output.
const UNREAD_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Capacity of the queue of received messages.
const QUEUE_MAX: usize = 16;

/// Capacity of the queue of outgoing messages. Sending fails if it is full.
const UNSENT_MAX: usize = 4096;

/// Maximum number of characters that a `Symptom` quotes from a line that is not an MCP message.
const NOISE_CHARS_MAX: usize = 200;

/// The latest behavior of a server that could explain a failure, such as its exit or stray output.
#[derive(Clone, Default)]
pub(super) struct Symptom(Arc<Mutex<Option<String>>>);

impl Symptom {
    pub(super) fn get(&self) -> Option<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(&self, symptom: String) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(symptom);
    }
}

/// The client's end of a server's standard streams. Dropping it kills the server.
pub(super) struct Pipes {
    outgoing: mpsc::Sender<ClientJsonRpcMessage>,
    incoming: mpsc::Receiver<ServerJsonRpcMessage>,
    _pumps: JoinSet<()>,
}

impl Pipes {
    /// Starts forwarding messages to and from a process. `redact` removes secrets from a line before it is truncated.
    pub(super) fn new(
        mut process: Box<dyn Process>,
        symptom: Symptom,
        redact: impl Fn(&str) -> String + Send + 'static,
    ) -> Self {
        process.accept_unterminated(responses::is_json);
        let (outgoing, to_send) = mpsc::channel(UNSENT_MAX);
        let (received, incoming) = mpsc::channel(QUEUE_MAX);
        let mut pumps = JoinSet::new();
        pumps.spawn(pump(process, to_send, received, symptom, redact));
        Self {
            outgoing,
            incoming,
            _pumps: pumps,
        }
    }
}

impl Transport<RoleClient> for Pipes {
    type Error = io::Error;

    fn send(
        &mut self,
        message: ClientJsonRpcMessage,
    ) -> impl Future<Output = io::Result<()>> + Send + 'static {
        let sent = self
            .outgoing
            .try_send(adjust_capabilities(message))
            .map_err(|_| io::ErrorKind::BrokenPipe.into());
        std::future::ready(sent)
    }

    async fn receive(&mut self) -> Option<ServerJsonRpcMessage> {
        self.incoming.recv().await
    }

    async fn close(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Moves lines in both directions until either side ends.
async fn pump(
    mut process: Box<dyn Process>,
    mut to_send: mpsc::Receiver<ClientJsonRpcMessage>,
    received: mpsc::Sender<ServerJsonRpcMessage>,
    symptom: Symptom,
    redact: impl Fn(&str) -> String,
) {
    let mut told = ProgramInput::default();
    let mut pending: Vec<RequestId> = Vec::new();
    let mut newest = None;
    // Non-message lines that have not been searched for responses yet.
    let mut unread = String::new();
    let mut pause = pin!(sleep(SALVAGE_DELAY));
    // Some servers respond to a notification with an error that has no request ID.
    let mut has_notified = false;
    loop {
        let heard = tokio::select! {
            message = to_send.recv() => {
                let Some(message) = message else { return };
                match &message {
                    ClientJsonRpcMessage::Request(request) => { newest = newest.max(json!(request.id).as_i64()); pending.push(request.id.clone()); }
                    other => {
                        has_notified = true;
                        pending.retain(|id| json!(other)["params"]["requestId"] != json!(id));
                    }
                }
                told.bytes = serde_json::to_vec(&message).unwrap_or_default();
                told.bytes.push(b'\n');
                process.reset_output_count();
                continue;
            }
            () = &mut pause, if !unread.is_empty() => None,
            heard = process.exchange(std::mem::take(&mut told)) => Some(heard),
        };
        let messages = match heard {
            None => responses::salvage(&std::mem::take(&mut unread), &pending),
            Some(ProcessEvent::TooMuch(bytes)) => {
                return symptom.set(format!("it was killed for printing more than {bytes} bytes"));
            }
            Some(ProcessEvent::Ended(exit)) => {
                for message in responses::salvage(&unread, &pending) {
                    let _ = received.send(message).await;
                }
                return symptom.set(format!("it ended with {}", exit.describe()));
            }
            Some(ProcessEvent::Line(line)) => {
                let line = String::from_utf8_lossy(&line);
                let line = line.trim_start_matches('\u{feff}').trim();
                let message = responses::parse_message(line, &pending);
                let other = message
                    .is_none()
                    .then(|| serde_json::from_str(line).ok())
                    .flatten();
                let id = other.as_ref().and_then(responses::response_id);
                if !has_notified && json!(id).as_i64() > newest {
                    return symptom.set(format!(
                        "it sent an invalid response: no request has the ID {}",
                        json!(id)
                    ));
                }
                let is_unasked = id.is_some() || other.is_some() && has_notified;
                // Many servers print a banner or logs to stdout, which must not fail any call.
                if message.is_none() && !line.is_empty() && !is_unasked {
                    let noise: String = redact(line).chars().take(NOISE_CHARS_MAX).collect();
                    symptom.set(format!("it printed a line that is no MCP message: {noise}"));
                    if unread.is_empty() || line.ends_with('{') {
                        pause.set(sleep(SALVAGE_DELAY));
                    }
                    unread.extend([line, "\n"]);
                }
                message.into_iter().collect()
            }
        };
        for message in messages {
            if let Some(answered) = responses::response_id(&message) {
                pending.retain(|id| id != answered);
                has_notified = false;
            }
            if received.send(message).await.is_err() {
                return;
            }
        }
        if pending.is_empty() || unread.len() > UNREAD_BYTES_MAX {
            unread.clear();
        }
    }
}
