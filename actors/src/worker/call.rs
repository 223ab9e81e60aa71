//! The work of a `tool` node: one call, without a model.
//!
//! A small program within this process asks for the call and hands in its result. So the call is reserved, paid,
//! recorded and replayed as one of any program; a way of its own through the agent would have to do all of that once
//! more.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anthill_bundle::roles::ReadyRole;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::plan::{ArgumentSource, PlanNode};
use anthill_contracts::job::protocol::{Answer, Call, Failure, Word};
use anthill_contracts::job::state::{APPLYING, UNDOING};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::native::Material;
use anthill_contracts::ports::program::{Exit, Heard, Process, Told};
use anthill_contracts::ports::tool::ToolSpec;
use futures::future::BoxFuture;
use serde_json::{Map, Value};

use super::program::{begin, past};
use super::{Made, WorkerBehavior, missing, read_back};
use crate::dispatch::DRAFT_RESULT;
use crate::step_agent::{AgentPorts, Prepared, StartedProgram};

/// How long a node waits before it makes a call again whose outcome is unknown, such as that of a page that is busy.
const PAUSES: [Duration; 3] = [
    Duration::from_secs(1),
    Duration::from_secs(4),
    Duration::from_secs(16),
];

/// Longest time of all pauses together, with room, in seconds.
const SECONDS_MAX: u32 = 60;

/// Prepares the one call of a role.
pub(super) async fn start(
    ports: &AgentPorts,
    craft: &WorkerBehavior,
    role: &Arc<ReadyRole>,
    name: &str,
    material: &Material,
) -> Result<Prepared, AgentFailure> {
    let task = &craft.task;
    let tool = ports.tools.iter().find(|tool| tool.name == name);
    let tool = tool.ok_or_else(|| missing(role, Some(name)))?;
    let mut made = values(ports, &task.made).await?;
    if let Some(Value::String(patch)) = made.get("patch").filter(|_| task.node.id == APPLYING) {
        // An approver is shown a list with one element on each line.
        made.insert("patch".to_owned(), patch.split('\n').collect());
    }
    if task.spec.draft {
        fill_in_drafts(&task.node, &mut made);
    }
    let args = arguments(&task.node, tool, &made, &task.spec.all_params().into());
    let args = args.map_err(|detail| AgentFailure {
        reason: ReasonCode::ContractViolation,
        detail,
        concerns_job: false,
    })?;
    let mut past = past(ports, task, craft).await?;
    // A call whose outcome is unknown is made again. That is safe: only a read can end like that.
    past.answers
        .retain(|known| !matches!(known.answer, Answer::Result { unknown: true, .. }));
    let reason = match made.get("args").filter(|_| task.node.id == UNDOING) {
        Some(undone) => format!("it undoes the call with the arguments {undone}"),
        None if task.node.id == APPLYING => "the job asks for its patch to be applied".to_owned(),
        None => format!("the plan calls it in node `{}`", task.node.id),
    };
    let call = Call {
        name: name.to_owned(),
        key: String::new(),
        args,
        reason,
    };
    Ok(Prepared::Run(Box::new(StartedProgram {
        process: Box::new(OneCall::new(call, role.makes_data())),
        // The tool has its own limit, and this one is for the pauses.
        begin: begin(ports, task, role, SECONDS_MAX, material),
        inbox: None,
        text: None,
        silence_max: None,
        past,
    })))
}

/// What nodes have made, as data: text is a string.
async fn values(
    ports: &AgentPorts,
    made: &BTreeMap<String, Made>,
) -> Result<BTreeMap<String, Value>, AgentFailure> {
    let bodies = read_back(ports, made.values().map(|made| made.body)).await?;
    let values = made.iter().zip(bodies).map(|((node, made), body)| {
        let read = serde_json::from_slice(body.bytes())
            .ok()
            .filter(|_| !made.is_text);
        let text = || String::from_utf8_lossy(body.bytes()).trim().into();
        (node.clone(), read.unwrap_or_else(text))
    });
    Ok(values.collect())
}

/// Puts a placeholder wherever a node takes an argument from a write that was only drafted.
fn fill_in_drafts(node: &PlanNode, made: &mut BTreeMap<String, Value>) {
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

/// The arguments of a call: those that the plan holds, and those that it takes from elsewhere. One that is not there is
/// left out, unless the tool requires it.
fn arguments(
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

/// A program that makes one call, and makes it again after a pause where its outcome is unknown.
struct OneCall {
    call: Call,
    /// How often it has asked for it.
    times: usize,
    /// Whether the result is JSON, and no text that may look like it.
    makes_data: bool,
}

impl OneCall {
    const fn new(call: Call, makes_data: bool) -> Self {
        Self {
            call,
            times: 0,
            makes_data,
        }
    }

    /// What it says when it is told this, and after which pause.
    fn word(&mut self, told: &[u8]) -> (Duration, Word) {
        let answer = serde_json::from_slice(told);
        let pause = match &answer {
            _ if self.times == 0 => Some(Duration::ZERO),
            Ok(Answer::Result { unknown: true, .. }) => PAUSES.get(self.times - 1).copied(),
            _ => None,
        };
        if let Some(pause) = pause {
            self.times += 1;
            return (pause, Word::Tool(self.call.clone()));
        }
        (Duration::ZERO, self.last_word(answer))
    }

    fn last_word(&self, answer: serde_json::Result<Answer>) -> Word {
        let failed = |message: String| {
            Word::Fail(Failure {
                again: false,
                pause: false,
                message,
            })
        };
        match answer {
            // A result that had to be JSON and is not can only be a write's, which must not fail for that.
            Ok(Answer::Result { ok: true, text, .. }) if self.makes_data => {
                Word::Finish(serde_json::from_str(&text).unwrap_or_else(|_| text.into()))
            }
            Ok(Answer::Result { ok: true, text, .. }) => Word::Finish(text.into()),
            Ok(Answer::Result { text, .. }) => failed(text),
            Ok(Answer::Rejected(flaws)) => {
                let detail = flaws.into_iter().next().map(|flaw| flaw.detail);
                failed(detail.unwrap_or_default())
            }
            Ok(Answer::Reply(_) | Answer::Run { .. }) => failed("it asked for no such answer".to_owned()),
            Err(error) => failed(error.to_string()),
        }
    }
}

impl Process for OneCall {
    fn exchange(&mut self, told: Told) -> BoxFuture<'_, Heard> {
        if told.is_last {
            let exit = Exit {
                code: Some(0),
                ..Exit::default()
            };
            return Box::pin(std::future::ready(Heard::Ended(exit)));
        }
        let (pause, word) = self.word(&told.bytes);
        let line = serde_json::to_vec(&word).expect("words of the protocol are JSON");
        Box::pin(async move {
            tokio::time::sleep(pause).await;
            Heard::Line(line)
        })
    }

    fn complaint(&mut self) -> String {
        String::new()
    }
}

#[cfg(test)]
mod tests;
