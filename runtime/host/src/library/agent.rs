//! Agents written as async functions. The agent's actor treats such a function as an SDK worker, so that replay,
//! budgets and policy have a single implementation.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use anthill_actors::inbox::TaskInbox;
use anthill_contracts::job::protocol::{Begin, ProgramFailure, ProgramMessage, ProtocolLine, RuntimeMessage};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::bundles::PLAN_NODE;
use super::context::Context;
use super::outcome::{self, OUTPUT, Result};

/// The job parameter that contains the agent's input.
pub(super) const INPUT: &str = "input";

/// An agent written in Rust. Implemented for every `async fn(Context, Input) -> Result<Output>` and equivalent closure.
///
/// After a crash, a panic or an approval, the agent restarts from the top and its earlier [`Context`] calls are
/// replayed. It must therefore make the same calls each time: obtain the time, random values and external data in a
/// step or a tool. Returning an error fails the task.
pub trait Agent<Input>: Send + Sync + 'static {
    /// The result of a task.
    type Output: Serialize;

    /// Runs one task.
    fn run(&self, context: Context, input: Input) -> impl Future<Output = Result<Self::Output>> + Send;
}

impl<Input, Output, Function, Running> Agent<Input> for Function
where
    Output: Serialize,
    Function: Fn(Context, Input) -> Running + Send + Sync + 'static,
    Running: Future<Output = Result<Output>> + Send,
{
    type Output = Output;

    fn run(&self, context: Context, input: Input) -> impl Future<Output = Result<Output>> + Send {
        self(context, input)
    }
}

/// A type-erased agent that runs the task of an inbox. The second argument contains the names of the tools
/// that are Rust functions.
pub(super) type ErasedAgent =
    Box<dyn Fn(Arc<TaskInbox>, Arc<BTreeSet<String>>) -> BoxFuture<'static, ()> + Send + Sync>;

pub(super) fn erase<Input: DeserializeOwned + Send + 'static>(agent: impl Agent<Input>) -> ErasedAgent {
    let agent = Arc::new(agent);
    Box::new(move |inbox: Arc<TaskInbox>, functions| {
        let agent = Arc::clone(&agent);
        Box::pin(async move {
            let first = inbox.description().wait().await.clone();
            let Ok(Some(ProtocolLine::Begin(begin))) = first.as_ref().map(Option::as_deref) else {
                return;
            };
            let context = Context::new(Arc::clone(&inbox), Begin::clone(begin), functions);
            let running = async {
                let input = serde_json::from_value(agent_input(begin))
                    .map_err(|error| format!("invalid input: {error}"))?;
                let output = serde_json::to_value(agent.run(context.clone(), input).await?)?;
                Ok(
                    if begin.task.node == PLAN_NODE && begin.task.conversation.is_none() {
                        json!({ OUTPUT: output })
                    } else {
                        output
                    },
                )
            };
            let outcome = AssertUnwindSafe(running).catch_unwind().await;
            if let Some(failure) =
                finish(&context, outcome.map_err(|panic| outcome::panic_message(&*panic))).await
            {
                // The push may fail if the task has already stopped, which is harmless.
                let _ = inbox.push(&ProgramMessage::Fail(failure), None);
            }
        })
    })
}

/// Returns an agent's input: its row, item, document or dependency outputs. Falls back to its subtask, the job's
/// `input` parameter, and then the job's goal.
fn agent_input(begin: &Begin) -> Value {
    let of_job = begin.task.params.get(INPUT);
    match begin.input["kind"].as_str() {
        Some("item") => begin.input["items"][0].clone(),
        Some("row") => begin.input["row"].clone(),
        Some("document") => begin.input["passages"].clone(),
        Some("outputs") => begin.input["outputs"].clone(),
        _ => begin
            .task
            .subtask
            .clone()
            .map(Value::from)
            .or_else(|| of_job.cloned())
            .unwrap_or_else(|| begin.task.goal.as_str().into()),
    }
}

/// Submits an agent's output, or returns the task's failure. After a panic, the agent's actor fails and is restarted by
/// its supervisor.
async fn finish(context: &Context, outcome: Result<Result<Value>, String>) -> Option<ProgramFailure> {
    let again = outcome.is_err();
    let message = match outcome {
        Ok(Ok(output)) => match context.request(&ProgramMessage::Finish(output)).await {
            Ok(RuntimeMessage::Rejected(errors)) => {
                let errors: Vec<String> = errors.into_iter().map(|flaw| flaw.detail).collect();
                format!("its output was rejected: {}", errors.join("; "))
            }
            Ok(_) => return None,
            Err(error) => outcome::error_message(&error),
        },
        Ok(Err(error)) => outcome::error_message(&error),
        Err(message) => message,
    };
    Some(ProgramFailure {
        again,
        pause: false,
        message,
    })
}
