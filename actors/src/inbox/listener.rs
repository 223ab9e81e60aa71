//! The agent's end of an inbox.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::protocol::{ProgramFailure, ProgramMessage};
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::model::ModelApi;
use anthill_contracts::ports::program::{
    EndpointResponse, ModelEndpoint, Process, ProcessEvent, ProgramExit, ProgramInput,
};
use anthill_endpoint::{CallError, ClientCall, LiveEvents, PATHS, api_for_path};
use futures::future::{BoxFuture, pending};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use super::{InboxPayload, TaskInbox, lease_ended};

/// The error for a text filter whose output is not valid UTF-8.
pub(crate) const NOT_UTF8: &str = "invalid output: expected UTF-8";

type SharedProcess = Arc<Mutex<Box<dyn Process>>>;

/// Adapts an inbox to the [`Process`] trait. Dropping it closes the inbox.
pub struct Listener {
    inbox: Arc<TaskInbox>,
    /// Relays lines between a sandboxed program and the inbox until the program ends.
    relay: BoxFuture<'static, ProcessEvent>,
    program: Option<SharedProcess>,
    /// The task of an in-process agent, which is aborted when the listener is dropped.
    agent: JoinSet<()>,
}

impl Listener {
    /// Creates a listener for a worker that may be silent for up to `lease_time`.
    pub fn for_worker(lease_time: Duration, clock: Arc<dyn Clock>) -> Self {
        Self {
            inbox: Arc::new(TaskInbox::new(Some(lease_time), clock)),
            relay: Box::pin(pending()),
            program: None,
            agent: JoinSet::new(),
        }
    }

    /// Spawns an in-process agent that serves a new inbox.
    pub(crate) fn for_local_agent(
        serve: impl FnOnce(Arc<TaskInbox>) -> BoxFuture<'static, ()>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let inbox = Arc::new(TaskInbox {
            is_local: true,
            ..TaskInbox::new(None, clock)
        });
        let mut agent = JoinSet::new();
        agent.spawn(serve(Arc::clone(&inbox)));
        Self {
            inbox,
            relay: Box::pin(pending()),
            program: None,
            agent,
        }
    }

    /// Spawns the task that serves an inbox. If it ends or panics, that counts as the exit of a program.
    pub(crate) fn for_task(inbox: Arc<TaskInbox>, serve: impl Future<Output = ()> + Send + 'static) -> Self {
        let mut task = JoinSet::new();
        task.spawn(serve);
        Self {
            inbox,
            relay: Box::pin(async move {
                task.join_next().await;
                ProcessEvent::Ended(ProgramExit::default())
            }),
            program: None,
            agent: JoinSet::new(),
        }
    }

    /// Creates a listener that merges a program's output lines with its model endpoint calls. If `text` is set, the program
    /// runs as a plain text filter with `text` as its input.
    pub(crate) fn for_program(
        mut process: Box<dyn Process>,
        text: Option<String>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let inbox = Arc::new(TaskInbox::new(None, clock));
        process.serve_models(model_endpoint(Arc::clone(&inbox)));
        let program = Arc::new(Mutex::new(process));
        let process = Arc::clone(&program);
        let relay: BoxFuture<'static, ProcessEvent> = match text {
            Some(text) => Box::pin(relay_filter(process, text, Arc::clone(&inbox))),
            None => Box::pin(relay_protocol(process, Arc::clone(&inbox))),
        };
        Self {
            inbox,
            relay,
            program: Some(program),
            agent: JoinSet::new(),
        }
    }

    pub fn inbox(&self) -> Arc<TaskInbox> {
        Arc::clone(&self.inbox)
    }
}

/// Parses a request to a program's model endpoint, or returns the error response.
pub(crate) fn parse_endpoint_call(
    path: &str,
    betas: String,
    body: &[u8],
    now: Timestamp,
) -> Result<ClientCall, EndpointResponse> {
    let Some(api) = api_for_path(path) else {
        let message = format!(
            "no such route: expected one of {}",
            PATHS.map(|(path, _)| path).join(", ")
        );
        return Err(
            CallError::from(UserError::new(&codes::REQUEST_INVALID, message)).response(ModelApi::Chat)
        );
    };
    let mut call =
        anthill_endpoint::parse_call(api, body, now).map_err(|error| CallError::from(error).response(api))?;
    call.request.betas = betas;
    Ok(call)
}

/// Returns a model endpoint whose calls become steps of the inbox's task.
fn model_endpoint(inbox: Arc<TaskInbox>) -> ModelEndpoint {
    Arc::new(
        move |path, betas, body| match parse_endpoint_call(path, betas, body, inbox.clock.now()) {
            Ok(mut call) => {
                let (events, deltas) = LiveEvents::new();
                let responder = call.responder();
                call.lessons = true;
                let reply = inbox.ask(call.into(), deltas);
                Box::pin(async move { responder.respond(reply, events).await.0 })
            }
            Err(response) => Box::pin(std::future::ready(response)),
        },
    )
}

async fn relay_protocol(process: SharedProcess, inbox: Arc<TaskInbox>) -> ProcessEvent {
    let mut slot = Ok(inbox.description());
    loop {
        let mut told = ProgramInput::default();
        if let Ok(slot) = &slot
            && let Ok(Some(line)) = slot.wait().await
        {
            told.bytes = serde_json::to_vec(line).expect("lines of the protocol are JSON");
            told.bytes.push(b'\n');
        }
        told.is_last = slot.is_err() || inbox.is_closed();
        let heard = process.lock().await.exchange(told).await;
        match heard {
            ProcessEvent::Line(line) => {
                let word = serde_json::from_slice(&line).ok();
                slot = inbox.push_line(line, InboxPayload::default(), word.as_ref(), None);
            }
            end => return end,
        }
    }
}

/// Sends `text` to a text filter, and returns its whole output and how it ended.
pub(crate) async fn run_filter(process: &mut dyn Process, text: String) -> (Vec<u8>, ProcessEvent) {
    let mut told = ProgramInput {
        bytes: text.into_bytes(),
        is_last: true,
    };
    let mut written = Vec::new();
    loop {
        match process.exchange(std::mem::take(&mut told)).await {
            ProcessEvent::Line(line) => {
                written.extend_from_slice(&line);
                written.push(b'\n');
            }
            end => return (written, end),
        }
    }
}

async fn relay_filter(process: SharedProcess, text: String, inbox: Arc<TaskInbox>) -> ProcessEvent {
    let (written, end) = run_filter(&mut **process.lock().await, text).await;
    let invalid = |_| {
        let message = NOT_UTF8.to_owned();
        ProgramMessage::Fail(ProgramFailure {
            again: false,
            pause: false,
            message,
        })
    };
    let word = String::from_utf8(written).map_or_else(invalid, |work| ProgramMessage::Finish(work.into()));
    if matches!(&end, ProcessEvent::Ended(exit) if exit.code == Some(0) && !exit.is_cut)
        && let Ok(slot) = inbox.push(&word, None)
    {
        // Whether or not the work is accepted, the program has ended.
        let _ = slot.wait().await;
    }
    end
}

impl Process for Listener {
    fn exchange(&mut self, input: ProgramInput) -> BoxFuture<'_, ProcessEvent> {
        self.inbox.answer(serde_json::from_slice(&input.bytes).ok());
        if input.is_last {
            self.inbox.close(lease_ended("the task has finished"));
        }
        Box::pin(async move {
            let end = tokio::select! {
                biased;
                end = &mut self.relay => end,
                next = self.inbox.next() => match next {
                    Some(line) => return ProcessEvent::Line(line),
                    None if self.program.is_some() => (&mut self.relay).await,
                    None => ProcessEvent::Ended(ProgramExit::default()),
                },
            };
            self.relay = Box::pin(std::future::ready(end.clone()));
            end
        })
    }

    fn complaint(&mut self) -> String {
        // Drop the relay to release its lock on the program. This is safe, because this method is only called when the
        // task ends.
        self.relay = Box::pin(pending());
        let program = self.program.as_ref().and_then(|program| program.try_lock().ok());
        program.map_or_default(|mut program| program.complaint())
    }

    fn hint(&self, failure: &str) -> Option<String> {
        self.program.as_ref()?.try_lock().ok()?.hint(failure)
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.inbox.close(lease_ended("the task has stopped"));
        self.agent.abort_all();
    }
}
