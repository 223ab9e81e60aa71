//! The calls of a Rust agent, as messages of the program protocol.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use anthill_actors::inbox::Inbox;
use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::job::protocol::{
    Answer, Begin, Call, Failure, Line, OwnStep, Question, Reply, StepEffect, StepOutcome, Word,
};
use anthill_contracts::ports::tool::canonical_json;
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::outcome::{self, NoEffect, Result};

/// The parameter that marks a job for which no model was named.
pub(super) const NO_MODEL: &str = "no_model";

/// Most calls of one task in flight. Further ones wait, so that its inbox never overflows.
const CALLS_MAX: usize = 32;

tokio::task_local! {
    /// Set while the work of a step runs.
    static IN_STEP: ();
}

/// An agent's access to its model, its tools and its lessons. Every call is journaled, and replayed after a restart.
///
/// Calls may run concurrently. When the task has to stop, as for an approval or a spent budget, they do not return, and the agent is
/// dropped.
#[derive(Clone)]
pub struct Context(Arc<Shared>);

struct Shared {
    inbox: Arc<Inbox>,
    begin: Begin,
    slots: Semaphore,
    /// How often each call was made.
    counts: Mutex<HashMap<Digest, u32>>,
}

impl Context {
    pub(super) fn new(inbox: Arc<Inbox>, begin: Begin) -> Self {
        Self(Arc::new(Shared {
            inbox,
            begin,
            slots: Semaphore::new(CALLS_MAX),
            counts: Mutex::default(),
        }))
    }

    /// Asks the job's model, which is also shown the lessons. A response that is cut off or refused is an error.
    pub async fn ask(&self, prompt: impl Into<String>) -> Result<String> {
        self.ask_text(prompt.into(), None).await
    }

    /// Like [`Self::ask`], for a response of this type.
    pub async fn ask_for<T: DeserializeOwned + JsonSchema>(&self, prompt: impl Into<String>) -> Result<T> {
        let text = self
            .ask_text(prompt.into(), Some(schemars::schema_for!(T).to_value()))
            .await?;
        Ok(serde_json::from_str(&text)
            .map_err(|error| format!("the model's response does not fit: {error}"))?)
    }

    /// Asks the job's model with a system prompt, images, earlier turns or tools.
    pub async fn ask_with(&self, question: Question) -> Result<Reply> {
        if self.0.begin.task.params.contains_key(NO_MODEL) {
            return Err("the job has no model: name one with `Builder::model`".into());
        }
        let _slot = self.slot().await?;
        match self.send(&Word::Ask(Box::new(question))).await? {
            Answer::Reply(reply) => Ok(*reply),
            other => Err(failure(other)),
        }
    }

    /// Calls a tool under the policy. If it fails without effect or is denied, the error is [`NoEffect`].
    pub async fn tool<T: DeserializeOwned>(&self, name: &str, arguments: impl Serialize) -> Result<T> {
        let (args, key) = self.identify(name, arguments)?;
        let call = Call {
            name: name.to_owned(),
            key,
            args,
            reason: String::new(),
        };
        let _slot = self.slot().await?;
        result(name, self.send(&Word::Tool(call)).await?)
    }

    /// Runs the agent's own work under the policy, and records its result. `work` gets the arguments as an approver has left them.
    ///
    /// A write never runs twice. If it is interrupted, or fails with another error than [`NoEffect`], it is in doubt until a person
    /// resolves it.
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
        let (args, key) = self.identify(name, arguments)?;
        let step = Word::Step(OwnStep {
            name: name.to_owned(),
            key,
            args,
            effect,
            reason: String::new(),
        });
        let _slot = self.slot().await?;
        let mut open = OpenStep(Some(self));
        let answer = match self.send(&step).await? {
            Answer::Run { id, args, .. } => {
                let working = async {
                    let unfit = |error| NoEffect(format!("the arguments do not fit: {error}"));
                    work(serde_json::from_value(args).map_err(unfit)?).await
                };
                let result = IN_STEP.scope((), outcome::encoded(working)).await;
                let done = StepOutcome {
                    id,
                    ok: result.is_ok(),
                    unknown: effect != StepEffect::Read
                        && result.as_ref().is_err_and(|error| !error.is::<NoEffect>()),
                    text: result.unwrap_or_else(|error| outcome::message(&error)),
                };
                self.send(&Word::Done(done)).await?
            }
            recorded => recorded,
        };
        open.0 = None;
        result(name, answer)
    }

    /// Returns the lessons from similar tasks.
    pub fn lessons(&self) -> &[String] {
        &self.0.begin.lessons
    }

    /// Returns the whole description of the task, with its ID, its limits, and the reasons for which its last round was rejected.
    pub fn task(&self) -> &Begin {
        &self.0.begin
    }

    async fn ask_text(&self, prompt: String, schema: Option<Value>) -> Result<String> {
        let question = Question {
            prompt: Some(prompt),
            schema,
            lessons: true,
            ..Question::default()
        };
        let reply = self.ask_with(question).await?;
        if !reply.whole {
            return Err(format!("the model's response is incomplete ({:?})", reply.stop).into());
        }
        Ok(reply.text)
    }

    /// Returns the arguments of a call, and the key that tells it from earlier equal ones.
    fn identify(&self, name: &str, arguments: impl Serialize) -> Result<(Map<String, Value>, String)> {
        let arguments = serde_json::to_value(arguments)?;
        let digest = Digest::of_parts([name.as_bytes(), canonical_json(&arguments).as_bytes()]);
        let Value::Object(fields) = arguments else {
            return Err(format!("invalid arguments of `{name}`: expected a struct or a map").into());
        };
        let mut counts = self.0.counts.lock().unwrap_or_else(PoisonError::into_inner);
        let count = counts.entry(digest).or_default();
        *count += 1;
        Ok((
            fields,
            if *count > 1 {
                count.to_string()
            } else {
                String::new()
            },
        ))
    }

    async fn slot(&self) -> Result<SemaphorePermit<'_>> {
        if IN_STEP.try_with(|()| ()).is_ok() {
            return Err(NoEffect(
                "a step cannot call its context: make the call before or after the step".to_owned(),
            )
            .into());
        }
        Ok(self.0.slots.acquire().await?)
    }

    /// Sends a request, and waits for its answer. If the task has stopped, it waits until the agent is dropped.
    pub(super) async fn send(&self, word: &Word) -> Result<Answer> {
        let answer = match self.0.inbox.push(word, None) {
            Ok(slot) => slot.wait().await.clone(),
            Err(problem) if problem.code == &codes::SERVER_BUSY => return Err(problem.into()),
            Err(problem) => Err(problem),
        };
        match answer.as_ref().map(Option::as_deref) {
            Ok(Some(Line::Answer(answer))) => Ok(answer.clone()),
            _ => std::future::pending().await,
        }
    }

    /// Sends a message that has no answer.
    pub(super) fn notify(&self, word: &Word) {
        // A task that has stopped needs no message.
        let _ = self.0.inbox.push(word, None);
    }
}

/// Fails the task if a step is dropped before its outcome is recorded, since no other write could follow.
struct OpenStep<'a>(Option<&'a Context>);

impl Drop for OpenStep<'_> {
    fn drop(&mut self) {
        if let Some(context) = self.0.filter(|_| !std::thread::panicking()) {
            context.notify(&Word::Fail(Failure {
                again: false,
                message:
                    "it dropped a step that had not finished: put a timeout inside the step, not around it"
                        .to_owned(),
            }));
        }
    }
}

fn result<T: DeserializeOwned>(name: &str, answer: Answer) -> Result<T> {
    match answer {
        Answer::Result { ok: true, text, .. } => Ok(outcome::decoded(&text)
            .map_err(|error| format!("the result of `{name}` does not fit: {error}"))?),
        other => Err(failure(other)),
    }
}

fn failure(answer: Answer) -> outcome::Error {
    match answer {
        Answer::Result {
            text, unknown: true, ..
        } => text.into(),
        Answer::Result { text, .. } => NoEffect(text).into(),
        Answer::Rejected(flaws) => NoEffect(
            flaws
                .into_iter()
                .map(|flaw| flaw.detail)
                .collect::<Vec<_>>()
                .join("; "),
        )
        .into(),
        Answer::Reply(_) | Answer::Run { .. } => "the runtime has answered another call".into(),
    }
}
