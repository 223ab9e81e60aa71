//! Runs a `tool` node: one tool call, without a model.
//!
//! A small in-process program requests the call and submits its result. The call is thus reserved, charged, recorded
//! and replayed like that of any other program, which a separate code path would have to duplicate.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anthill_bundle::roles::ReadyRole;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::plan::{ArgumentSource, PlanNode};
use anthill_contracts::job::protocol::{ProgramFailure, ProgramMessage, RuntimeMessage, ToolCallRequest};
use anthill_contracts::job::state::{APPLY_NODE, UNDO_NODE};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::native::PromptMaterial;
use anthill_contracts::ports::program::{Process, ProcessEvent, ProgramExit, ProgramInput};
use anthill_contracts::ports::tool::ToolSpec;
use anthill_text::long_integer::{self, quote_long_integers};
use futures::future::BoxFuture;
use serde_json::{Map, Value};

use super::program::{begin_message, load_replay_log};
use super::{NodeOutput, WorkerBehavior, load_outputs, missing_component_failure};
use crate::dispatch::DRAFT_RESULT;
use crate::step_agent::{AgentPorts, PreparedWork, StartedProgram};

/// The delays before each retry of a call whose outcome is unknown, such as a request to a busy server.
const RETRY_DELAYS: [Duration; 3] = [
    Duration::from_secs(1),
    Duration::from_secs(4),
    Duration::from_secs(16),
];

/// The time limit for all retry delays together, with a margin, in seconds.
const SECONDS_MAX: u32 = 60;

/// Prepares the role's single tool call.
pub(super) async fn start(
    ports: &AgentPorts,
    behavior: &WorkerBehavior,
    role: &Arc<ReadyRole>,
    name: &str,
    material: &PromptMaterial,
) -> Result<PreparedWork, AgentFailure> {
    let task = &behavior.task;
    let tool = ports.tools.iter().find(|tool| tool.name == name);
    let tool = tool.ok_or_else(|| missing_component_failure(role, Some(name)))?;
    let mut made = load_values(ports, &task.node_outputs).await?;
    if let Some(Value::String(patch)) = made.get("patch").filter(|_| task.node.id == APPLY_NODE) {
        // Split the patch into lines, so that approvers see it as a readable list.
        made.insert("patch".to_owned(), patch.split('\n').collect());
    }
    if task.spec.draft {
        fill_draft_placeholders(&task.node, &mut made);
    }
    let args = resolve_arguments(&task.node, tool, &made, &task.spec.all_params().into());
    let args = args.map_err(|detail| AgentFailure {
        reason: ReasonCode::ContractViolation,
        detail,
        concerns_job: false,
    })?;
    let mut past = load_replay_log(ports, task, behavior).await?;
    // Repeat calls whose outcome is unknown. This is safe because only reads can end that way.
    past.answers
        .retain(|known| !matches!(known.answer, RuntimeMessage::Result { unknown: true, .. }));
    let reason = match made.get("args").filter(|_| task.node.id == UNDO_NODE) {
        Some(undone) => format!("it undoes the call with the arguments {undone}"),
        None if task.node.id == APPLY_NODE => "the job asks for its patch to be applied".to_owned(),
        None => format!("the plan calls it in node `{}`", task.node.id),
    };
    let call = ToolCallRequest {
        name: name.to_owned(),
        key: String::new(),
        args,
        reason,
    };
    Ok(PreparedWork::RunProgram(Box::new(StartedProgram {
        process: Box::new(SingleCallProgram::new(call, role.has_json_output())),
        // The tool has its own time limit; this one covers the retry delays.
        begin: begin_message(ports, task, role, SECONDS_MAX, material),
        inbox: None,
        text: None,
        silence_max: None,
        past,
    })))
}

/// Loads node outputs as JSON values. A text output becomes a string.
async fn load_values(
    ports: &AgentPorts,
    made: &BTreeMap<String, NodeOutput>,
) -> Result<BTreeMap<String, Value>, AgentFailure> {
    let bodies = load_outputs(ports, made.values().map(|made| made.body)).await?;
    let values = made.iter().zip(bodies).map(|((node, made), body)| {
        let read = long_integer::parse(body.bytes()).ok().filter(|_| !made.is_text);
        let text = || String::from_utf8_lossy(body.bytes()).trim().into();
        (node.clone(), read.unwrap_or_else(text))
    });
    Ok(values.collect())
}

/// Inserts placeholders for arguments that the node takes from the result of a write in a draft job. Such a write is recorded
/// but never executed, so it has no real result.
fn fill_draft_placeholders(node: &PlanNode, made: &mut BTreeMap<String, Value>) {
    let drafted: Value = serde_json::from_str(DRAFT_RESULT).unwrap_or_default();
    for (name, value) in made.iter_mut().filter(|(_, value)| **value == drafted) {
        for written in node.take.values() {
            let source = ArgumentSource::read(written);
            let keys = source.at.split('/').skip(1).filter(|_| source.of == Some(name));
            let place = keys.fold(&mut *value, |place, key| {
                if !place.is_object() {
                    *place = Map::new().into();
                }
                &mut place[key.replace("~1", "/").replace("~0", "~")]
            });
            if place.is_null() {
                *place = format!("<{written}>").into();
            }
        }
    }
}

/// Builds a call's arguments from the plan's literal values and its references to parameters and node outputs. A
/// missing value is omitted, or is an error if the tool requires it.
fn resolve_arguments(
    node: &PlanNode,
    tool: &ToolSpec,
    made: &BTreeMap<String, Value>,
    params: &Value,
) -> Result<Map<String, Value>, String> {
    let mut arguments = node.given.clone();
    for (name, written) in &node.take {
        let source = ArgumentSource::read(written);
        let whole = source.of.map_or(Some(params), |of| made.get(of));
        match whole.and_then(|whole| whole.pointer(source.at)) {
            Some(value) => drop(arguments.insert(name.clone(), value.clone())),
            None if tool.required().any(|required| required == name) => {
                return Err(format!("no value at `{written}` for the argument `{name}`"));
            }
            None => {}
        }
    }
    Ok(arguments)
}

/// A program that makes one tool call, and retries it after a delay if the outcome is unknown.
struct SingleCallProgram {
    call: ToolCallRequest,
    /// The number of times that the call has been requested.
    tries: usize,
    /// Whether to parse the result as JSON. Otherwise it stays text, even if it looks like JSON.
    returns_json: bool,
}

impl SingleCallProgram {
    const fn new(call: ToolCallRequest, returns_json: bool) -> Self {
        Self {
            call,
            tries: 0,
            returns_json,
        }
    }

    /// Returns the program's response to a runtime message, and the delay before sending it.
    fn respond(&mut self, told: &[u8]) -> (Duration, ProgramMessage) {
        let answer = serde_json::from_slice(told);
        let pause = match &answer {
            _ if self.tries == 0 => Some(Duration::ZERO),
            Ok(RuntimeMessage::Result { unknown: true, .. }) => RETRY_DELAYS.get(self.tries - 1).copied(),
            _ => None,
        };
        if let Some(pause) = pause {
            self.tries += 1;
            return (pause, ProgramMessage::Tool(self.call.clone()));
        }
        (Duration::ZERO, self.final_message(answer))
    }

    fn final_message(&self, answer: serde_json::Result<RuntimeMessage>) -> ProgramMessage {
        let failed = |message: String| {
            ProgramMessage::Fail(ProgramFailure {
                again: false,
                pause: false,
                message,
            })
        };
        match answer {
            // Only a write can return invalid JSON here, and a write must not fail for that reason.
            Ok(RuntimeMessage::Result { ok: true, text, .. }) if self.returns_json => ProgramMessage::Finish(
                serde_json::from_str(&quote_long_integers(&text)).unwrap_or_else(|_| text.into()),
            ),
            Ok(RuntimeMessage::Result { ok: true, text, .. }) => ProgramMessage::Finish(text.into()),
            Ok(RuntimeMessage::Result { text, .. }) => failed(text),
            Ok(RuntimeMessage::Rejected(errors)) => {
                let detail = errors.into_iter().next().map(|flaw| flaw.detail);
                failed(detail.unwrap_or_default())
            }
            Ok(RuntimeMessage::Reply(_) | RuntimeMessage::Run { .. }) => {
                failed("it asked for no such answer".to_owned())
            }
            Err(error) => failed(error.to_string()),
        }
    }
}

impl Process for SingleCallProgram {
    fn exchange(&mut self, input: ProgramInput) -> BoxFuture<'_, ProcessEvent> {
        if input.is_last {
            let exit = ProgramExit {
                code: Some(0),
                ..ProgramExit::default()
            };
            return Box::pin(std::future::ready(ProcessEvent::Ended(exit)));
        }
        let (pause, word) = self.respond(&input.bytes);
        let line = serde_json::to_vec(&word).expect("words of the protocol are JSON");
        Box::pin(async move {
            tokio::time::sleep(pause).await;
            ProcessEvent::Line(line)
        })
    }

    fn complaint(&mut self) -> String {
        String::new()
    }
}

#[cfg(test)]
mod tests;
