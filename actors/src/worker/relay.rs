//! The agent of a relay task, which makes one tool call on behalf of an agent in a child job and then stops.

use std::sync::Arc;

use anthill_contracts::id::StepId;
use anthill_contracts::job::child::RelayedCall;
use anthill_contracts::job::protocol::{ProgramMessage, ToolCallRequest};
use anthill_contracts::knowledge::signal::Proposal;
use anthill_contracts::ports::native::PromptMaterial;
use anthill_contracts::ports::program::{Process, ProcessEvent, ProgramExit, ProgramInput};
use futures::future::BoxFuture;
use serde_json::Value;

use super::WorkerTask;
use super::program::begin_message;
use crate::agent::{AgentEvent, AgentFailure};
use crate::program_loop::ReplayLog;
use crate::step_agent::{AgentAnswer, AgentPorts, Behavior, ComposeResult, PreparedWork, StartedProgram};

/// The time limit of the relay itself. The tool has a separate limit.
const SECONDS_MAX: u32 = 3600;

/// The behavior of a relay agent: its task and the call to make.
pub struct RelayBehavior(pub WorkerTask, pub Arc<RelayedCall>);

impl Behavior for RelayBehavior {
    fn prepare<'a>(&'a self, ports: &'a AgentPorts) -> BoxFuture<'a, Result<PreparedWork, AgentFailure>> {
        Box::pin(async move {
            let Self(task, relayed) = self;
            let role = ports.role(&relayed.role)?;
            let call = ToolCallRequest {
                name: relayed.tool.clone(),
                key: String::new(),
                args: relayed.args.clone(),
                reason: relayed.reason.clone(),
            };
            Ok(PreparedWork::RunProgram(Box::new(StartedProgram {
                process: Box::new(ScriptedProgram(vec![
                    ProgramMessage::Finish(Value::Null),
                    ProgramMessage::Tool(call),
                ])),
                begin: begin_message(ports, task, &role, SECONDS_MAX, &PromptMaterial::default()),
                inbox: None,
                text: None,
                silence_max: None,
                past: ReplayLog::default(),
            })))
        })
    }

    fn compose<'a>(&'a self, _: &'a AgentPorts, _: &'a AgentAnswer) -> BoxFuture<'a, ComposeResult> {
        Box::pin(async { Ok(AgentEvent::Stopped) })
    }

    fn compose_work<'a>(
        &'a self,
        _: &'a AgentPorts,
        _: Value,
        _: (StepId, Vec<Proposal>),
    ) -> BoxFuture<'a, ComposeResult> {
        Box::pin(async { Ok(AgentEvent::Stopped) })
    }

    fn is_relay(&self) -> bool {
        true
    }
}

/// A program that sends a fixed list of messages, popping each from the end of the list.
struct ScriptedProgram(Vec<ProgramMessage>);

impl Process for ScriptedProgram {
    fn exchange(&mut self, _: ProgramInput) -> BoxFuture<'_, ProcessEvent> {
        let line = self.0.pop().and_then(|word| serde_json::to_vec(&word).ok());
        Box::pin(std::future::ready(line.map_or_else(
            || ProcessEvent::Ended(ProgramExit::default()),
            ProcessEvent::Line,
        )))
    }

    fn complaint(&mut self) -> String {
        String::new()
    }
}
