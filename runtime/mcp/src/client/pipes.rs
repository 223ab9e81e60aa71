//! The stdio transport over a program in the sandbox.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use anthill_contracts::ports::program::{Heard, Process, Told};
use rmcp::RoleClient;
use rmcp::model::{ClientJsonRpcMessage, ServerJsonRpcMessage};
use rmcp::transport::Transport;
use serde_json::{Map, Value};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Most messages of a server that wait to be handled.
const QUEUE_MAX: usize = 16;

/// Most messages that wait to be sent; further ones fail.
const UNSENT_MAX: usize = 4096;

/// Most characters that are kept of a line that is no message.
const NOISE_CHARS_MAX: usize = 200;

/// What a server has done that could explain a failure.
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
    outgoing: mpsc::Sender<Vec<u8>>,
    incoming: mpsc::Receiver<ServerJsonRpcMessage>,
    _pumps: JoinSet<()>,
}

impl Pipes {
    /// `redact` removes secrets from a line before it is shortened.
    pub(super) fn new(
        process: Box<dyn Process>,
        symptom: Symptom,
        redact: impl Fn(&str) -> String + Send + 'static,
    ) -> Self {
        let (outgoing, to_send) = mpsc::channel(UNSENT_MAX);
        let (received, incoming) = mpsc::channel(QUEUE_MAX);
        let mut pumps = JoinSet::new();
        pumps.spawn(pump(process, (to_send, received), symptom, redact));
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
        let sent = serde_json::to_vec(&message)
            .map_err(io::Error::from)
            .and_then(|mut line| {
                line.push(b'\n');
                self.outgoing
                    .try_send(line)
                    .map_err(|_| io::ErrorKind::BrokenPipe.into())
            });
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
    (mut to_send, received): (mpsc::Receiver<Vec<u8>>, mpsc::Sender<ServerJsonRpcMessage>),
    symptom: Symptom,
    redact: impl Fn(&str) -> String,
) {
    let mut told = Told::default();
    loop {
        let heard = tokio::select! {
            line = to_send.recv() => {
                let Some(line) = line else { return };
                told.bytes = line;
                process.reset_output_count();
                continue;
            }
            heard = process.exchange(std::mem::take(&mut told)) => heard,
        };
        let line = match heard {
            Heard::Line(line) => line,
            Heard::TooMuch(bytes) => {
                return symptom.set(format!("it was killed for printing more than {bytes} bytes"));
            }
            Heard::Ended(exit) => return symptom.set(format!("it ended with {}", exit.words())),
        };
        // Many servers print a banner or a log on their output, which harms no call.
        let line = String::from_utf8_lossy(&line);
        let line = line.trim_start_matches('\u{feff}').trim();
        if let Some(message) = serde_json::from_str(line).ok().or_else(|| repaired(line)) {
            if received.send(message).await.is_err() {
                return;
            }
        } else if !line.is_empty() {
            let noise: String = redact(line).chars().take(NOISE_CHARS_MAX).collect();
            // Its call would otherwise wait for the timeout.
            if is_meant_as_response(line) {
                return symptom.set(format!("it sent an invalid response: {noise}"));
            }
            symptom.set(format!("it printed a line that is no MCP message: {noise}"));
        }
    }
}

/// Reads a response that lacks its version, or has a null beside its result or error.
fn repaired(line: &str) -> Option<ServerJsonRpcMessage> {
    let mut fields: Map<String, Value> = serde_json::from_str(line).ok()?;
    fields.retain(|_, value| !value.is_null());
    fields.insert("jsonrpc".to_owned(), "2.0".into());
    // A line of a log may have such keys too.
    let has = |part: &str, key: &str| fields.get(part).is_some_and(|part| !part[key].is_null());
    let is_response = has("error", "code")
        || ["content", "tools", "capabilities"]
            .iter()
            .any(|key| has("result", key));
    (is_response && fields.len() == 3 && fields.contains_key("id"))
        .then(|| serde_json::from_value(fields.into()).ok())?
}

fn is_meant_as_response(line: &str) -> bool {
    let starts = ["\"jsonrpc\"", "\"id\"", "\"result\"", "\"error\""];
    let is_message = line
        .strip_prefix('{')
        .is_some_and(|rest| starts.iter().any(|key| rest.trim_start().starts_with(key)));
    let [has_version, has_id, has_result, has_error] = starts.map(|key| line.contains(key));
    let is_unasked = || {
        serde_json::from_str::<Value>(line)
            .is_ok_and(|message| message["id"].is_null() || !message["method"].is_null())
    };
    is_message && has_version && has_id && (has_result || has_error) && !is_unasked()
}
