//! The agent of a relay task, which makes one tool call on behalf of an agent in a child job and then stops.

use std::sync::Arc;

use anthill_contracts::id::StepId;
use anthill_contracts::job::child::RelayedCall;
use anthill_contracts::job::protocol::{Call, Word};
use anthill_contracts::knowledge::signal::Proposal;
use anthill_contracts::ports::native::Material;
use anthill_contracts::ports::program::{Exit, Heard, Process, Told};
use futures::future::BoxFuture;
use serde_json::Value;

use super::WorkerTask;
use super::program::begin;
use crate::agent::{AgentEvent, AgentFailure};
use crate::program_loop::Record;
use crate::step_agent::{AgentPorts, Answer, Behavior, Composed, Prepared, StartedProgram};

/// The time limit of the relay itself. The tool has a separate limit.
const SECONDS_MAX: u32 = 3600;

/// The behavior of a relay agent: its task and the call to make.
pub struct RelayBehavior(pub WorkerTask, pub Arc<RelayedCall>);

impl Behavior for RelayBehavior {
    fn prepare<'a>(&'a self, ports: &'a AgentPorts) -> BoxFuture<'a, Result<Prepared, AgentFailure>> {
        Box::pin(async move {
            let Self(task, relayed) = self;
            let role = ports.role(&relayed.role)?;
            let call = Call {
                name: relayed.tool.clone(),
                key: String::new(),
                args: relayed.args.clone(),
                reason: relayed.reason.clone(),
            };
            Ok(Prepared::Run(Box::new(StartedProgram {
                process: Box::new(Requests(vec![Word::Finish(Value::Null), Word::Tool(call)])),
                begin: begin(ports, task, &role, SECONDS_MAX, &Material::default()),
                inbox: None,
                text: None,
                silence_max: None,
                past: Record::default(),
            })))
        })
    }

    fn compose<'a>(&'a self, _: &'a AgentPorts, _: &'a Answer) -> BoxFuture<'a, Composed> {
        Box::pin(async { Ok(AgentEvent::Stopped) })
    }

    fn take_work<'a>(
        &'a self,
        _: &'a AgentPorts,
        _: Value,
        _: (StepId, Vec<Proposal>),
    ) -> BoxFuture<'a, Composed> {
        Box::pin(async { Ok(AgentEvent::Stopped) })
    }

    fn is_relay(&self) -> bool {
        true
    }
}

/// A program that sends a fixed list of messages, in reverse order.
struct Requests(Vec<Word>);

impl Process for Requests {
    fn exchange(&mut self, _: Told) -> BoxFuture<'_, Heard> {
        let line = self.0.pop().and_then(|word| serde_json::to_vec(&word).ok());
        Box::pin(std::future::ready(
            line.map_or_else(|| Heard::Ended(Exit::default()), Heard::Line),
        ))
    }

    fn complaint(&mut self) -> String {
        String::new()
    }
}
