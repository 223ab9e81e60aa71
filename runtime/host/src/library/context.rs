//! The context of a Rust agent, which turns its calls into messages of the program protocol.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anthill_actors::inbox::TaskInbox;
use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::job::protocol::{
    AskReply, AskRequest, Begin, ProgramMessage, ProgramStep, ProtocolLine, RuntimeMessage, StepEffect,
    StepOutcome, ToolCallRequest,
};
use anthill_contracts::ports::tool::canonical_json;
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use tokio::sync::{Semaphore, SemaphorePermit, SetOnce};

use super::outcome::{self, NoEffect, Result};
use super::response::ResponseSchema;

/// The parameter that marks a job without a model.
pub(super) const NO_MODEL: &str = "no_model";

/// Maximum number of in-flight calls per task. Further calls wait, so that the inbox never overflows.
const CALLS_MAX: usize = 32;

/// The delay before retrying a request while the inbox is full of large requests.
const BUSY_WAIT: Duration = Duration::from_millis(20);

tokio::task_local! {
    /// Set while a step's closure is running.
    static IN_STEP: ();
}

/// An agent's access to its model, tools and lessons. Every call is journaled, and replayed after a restart.
///
/// Calls may run concurrently. When the task has to stop, for example for an approval or an exhausted budget, they
/// never return and the agent is dropped.
///
/// A call must be polled to completion. Dropping it fails the task, because the call may still take effect and a replay
/// would then diverge.
#[derive(Clone)]
pub struct Context(Arc<AgentContextInner>);

struct AgentContextInner {
    inbox: Arc<TaskInbox>,
    begin: Begin,
    /// The names of the tools whose results are always JSON.
    functions: Arc<BTreeSet<String>>,
    slots: Semaphore,
    /// The name of the first call that was dropped.
    dropped: SetOnce<String>,
    /// The number of calls so far, by the digest of their name and arguments.
    call_counts: Mutex<HashMap<Digest, u32>>,
}

impl Context {
    pub(super) fn new(inbox: Arc<TaskInbox>, begin: Begin, functions: Arc<BTreeSet<String>>) -> Self {
        Self(Arc::new(AgentContextInner {
            inbox,
            begin,
            functions,
            dropped: SetOnce::new(),
            slots: Semaphore::new(CALLS_MAX),
            call_counts: Mutex::default(),
        }))
    }

    /// Prompts the job's model, which also receives the lessons and the reasons why the task's previous round
    /// was rejected. A truncated response or a refusal is an error.
    pub async fn ask(&self, prompt: impl Into<String>) -> Result<String> {
        self.ask_text(prompt.into(), None).await
    }

    /// Like [`Self::ask`], but parses the response as `T`. A response that violates the JSON Schema of `T` is an error.
    pub async fn ask_for<T: DeserializeOwned + JsonSchema>(&self, prompt: impl Into<String>) -> Result<T> {
        let schema = ResponseSchema::for_type::<T>();
        let text = self.ask_text(prompt.into(), Some(schema.to_value())).await?;
        Ok(serde_json::from_value(schema.parse(&text)?)?)
    }

    /// Calls the job's model with a system prompt, images, earlier turns or tools.
    pub async fn ask_with(&self, question: AskRequest) -> Result<AskReply> {
        if self.0.begin.task.params.contains_key(NO_MODEL) {
            return Err("the job has no model: name one with `Builder::model`".into());
        }
        let _slot = self.acquire_slot().await?;
        let open = CallDropGuard(self, "ask");
        let answer = self.request(&ProgramMessage::Ask(Box::new(question))).await;
        std::mem::forget(open);
        match answer? {
            RuntimeMessage::Reply(reply) => Ok(*reply),
            other => Err(response_error(other)),
        }
    }

    /// Calls a tool, subject to the policy. If the call is denied or fails without effect, the error is [`NoEffect`].
    pub async fn tool<T: DeserializeOwned>(&self, name: &str, arguments: impl Serialize) -> Result<T> {
        let arguments = to_json_object(name, arguments)?;
        let _slot = self.acquire_slot().await?;
        let (args, key) = self.assign_call_key(name, arguments);
        let call = ToolCallRequest {
            name: name.to_owned(),
            key,
            args,
            reason: String::new(),
        };
        let open = CallDropGuard(self, name);
        let answer = self.request(&ProgramMessage::Tool(call)).await;
        std::mem::forget(open);
        decode_result(name, answer?, self.0.functions.contains(name))
    }

    /// Runs the agent's own code as a step, subject to the policy, and journals its result. `work` receives the
    /// arguments with any edits by an approver.
    ///
    /// Replay finds the step by `name` and `arguments`, so these must identify it if other steps run concurrently. A
    /// write never runs twice, and blocks all other calls while it runs. If it is interrupted, or fails with an error
    /// other than [`NoEffect`], it is in doubt until a person resolves it.
    pub async fn step<A, T, F>(
        &self,
        effect: StepEffect,
        name: &str,
        arguments: A,
        work: impl FnOnce(A) -> F,
    ) -> Result<T>
    where
        A: Serialize + DeserializeOwned,
        T: Serialize + DeserializeOwned,
        F: Future<Output = Result<T>>,
    {
        let arguments = to_json_object(name, arguments)?;
        let _slot = self.acquire_slot().await?;
        let (args, key) = self.assign_call_key(name, arguments);
        let step = ProgramMessage::Step(ProgramStep {
            name: name.to_owned(),
            key,
            args,
            effect,
            ..ProgramStep::default()
        });
        let open = CallDropGuard(self, name);
        let answer = match self.request(&step).await? {
            RuntimeMessage::Run { id, args, .. } => {
                let working = async {
                    let unfit = |error| NoEffect(format!("the arguments do not fit: {error}"));
                    work(serde_json::from_value(args).map_err(unfit)?).await
                };
                let result = IN_STEP.scope((), outcome::run_to_json(working)).await;
                let done = StepOutcome {
                    id,
                    ok: result.is_ok(),
                    unknown: effect != StepEffect::Read
                        && result.as_ref().is_err_and(|error| !error.is::<NoEffect>()),
                    text: result.unwrap_or_else(|error| outcome::error_message(&error)),
                };
                self.send(&ProgramMessage::Done(done)).await
            }
            recorded => recorded,
        };
        std::mem::forget(open);
        decode_result(name, answer, true)
    }

    /// Returns the lessons from similar tasks.
    pub fn lessons(&self) -> &[String] {
        &self.0.begin.lessons
    }

    /// Returns the full description of the task, including its ID, its limits, and the reasons why its last round was
    /// rejected.
    pub fn task(&self) -> &Begin {
        &self.0.begin
    }

    async fn ask_text(&self, prompt: String, schema: Option<Value>) -> Result<String> {
        let rejected = self.0.begin.rejected.iter();
        let reasons = rejected.flat_map(|error| {
            [
                "An earlier result of this task was rejected: ",
                &error.detail,
                "\n",
            ]
        });
        let question = AskRequest {
            system: reasons.collect(),
            prompt: Some(prompt),
            schema,
            lessons: true,
            ..AskRequest::default()
        };
        let reply = self.ask_with(question).await?;
        if !reply.whole {
            return Err(format!("the model's response is incomplete ({:?})", reply.stop).into());
        }
        Ok(reply.text)
    }

    /// Returns `arguments` unchanged, and a key for the call. The key counts the calls so far with the same name and
    /// arguments, so it does not depend on the order of other calls.
    fn assign_call_key(&self, name: &str, arguments: Map<String, Value>) -> (Map<String, Value>, String) {
        let text = canonical_json(&arguments.clone().into());
        let mut counts = self.0.call_counts.lock().unwrap_or_else(PoisonError::into_inner);
        let count = counts
            .entry(Digest::of_parts([name.as_bytes(), text.as_bytes()]))
            .or_default();
        *count += 1;
        (arguments, count.to_string())
    }

    async fn acquire_slot(&self) -> Result<SemaphorePermit<'_>> {
        if IN_STEP.try_with(|()| ()).is_ok() {
            return Err("a step cannot call its context: make the call before or after the step".into());
        }
        Ok(self.0.slots.acquire().await?)
    }

    /// Like [`Self::send`], but fails once any call has been dropped.
    pub(super) async fn request(&self, word: &ProgramMessage) -> Result<RuntimeMessage> {
        tokio::select! {
            biased;
            name = self.0.dropped.wait() => {
                Err(format!("it dropped a call of `{name}` that had not ended: put a timeout inside a tool or step, not around it").into())
            }
            answer = self.send(word) => Ok(answer),
        }
    }

    /// Sends a request and waits for the response. Never returns if the task has stopped; the agent is dropped instead.
    async fn send(&self, message: &ProgramMessage) -> RuntimeMessage {
        let answer = loop {
            match self.0.inbox.push(message, None) {
                Ok(slot) => break slot.wait().await.clone(),
                Err(problem) if problem.code == &codes::SERVER_BUSY => tokio::time::sleep(BUSY_WAIT).await,
                Err(problem) => break Err(problem),
            }
        };
        match answer.as_ref().map(Option::as_deref) {
            Ok(Some(ProtocolLine::Answer(answer))) => answer.clone(),
            _ => std::future::pending().await,
        }
    }
}

/// A guard that records the name of a call that is dropped before completion. Disarm it with `mem::forget`.
struct CallDropGuard<'a>(&'a Context, &'a str);

impl Drop for CallDropGuard<'_> {
    fn drop(&mut self) {
        // Only the first name is recorded.
        let _ = self.0.0.dropped.set(self.1.to_owned());
    }
}

fn to_json_object(name: &str, arguments: impl Serialize) -> Result<Map<String, Value>> {
    match serde_json::to_value(arguments)? {
        Value::Object(fields) => Ok(fields),
        _ => Err(format!("invalid arguments of `{name}`: expected a struct or a map").into()),
    }
}

/// Decodes the result of a call. If `is_json` is set, invalid JSON is an error, because it means the result was truncated.
fn decode_result<T: DeserializeOwned>(name: &str, message: RuntimeMessage, is_json: bool) -> Result<T> {
    let RuntimeMessage::Result { ok: true, text, .. } = message else {
        return Err(response_error(message));
    };
    let decoded = if is_json {
        outcome::decode_json(&text)
    } else {
        outcome::decode(&text)
    };
    Ok(decoded.map_err(|error| {
        format!("the result of `{name}` does not fit its type, or exceeds 1 MiB: {error}")
    })?)
}

fn response_error(message: RuntimeMessage) -> outcome::Error {
    match message {
        RuntimeMessage::Result {
            text, unknown: true, ..
        } => text.into(),
        RuntimeMessage::Result { text, .. } => NoEffect(text).into(),
        RuntimeMessage::Rejected(errors) => NoEffect(
            errors
                .into_iter()
                .map(|error| error.detail)
                .collect::<Vec<_>>()
                .join("; "),
        )
        .into(),
        RuntimeMessage::Reply(_) | RuntimeMessage::Run { .. } => {
            "the runtime has answered another call".into()
        }
    }
}
