//! Work that a program does itself, between its `step` and its `done`.
//!
//! A read that no rule covers starts at once, runs beside other requests, and becomes a step when it is done. Everything else is a
//! call that the lead decides and records like any other, and runs alone. So does a read in a fork, which may be on record.

use std::sync::Arc;

use anthill_contracts::job::call::ARGUMENTS_BYTES_MAX;
use anthill_contracts::job::protocol::{Answer, OwnStep, StepEffect, StepOutcome};
use anthill_contracts::ports::tool::{ToolCall, ToolOutput, is_tool_name, json_bytes};
use ractor::ActorProcessingErr;
use serde_json::Value;

use super::state::{AgentState, Stage, StepOrder};
use crate::agent::AgentEvent;
use crate::program_loop::{OWN_STEP, Wanted};
use crate::step_loop::Action;

/// Maximum number of reads that a program may have open.
const OPEN_READS_MAX: usize = 256;

impl AgentState {
    pub(super) fn on_step(&mut self, step: OwnStep) -> Result<(), ActorProcessingErr> {
        let (name, args) = (step.name, Value::from(step.args));
        if !is_tool_name(&name) {
            return self.fail(&format!(
                "invalid step name: expected 1 to 64 of `A-Za-z0-9_-`, not `{name}`"
            ));
        }
        if self.arguments.ports.roles.own_tools().tools.contains_key(&name) {
            return self.fail(&format!(
                "the step `{name}` has the name of a tool of its bundle: rename one"
            ));
        }
        if json_bytes(&args) > ARGUMENTS_BYTES_MAX {
            return self.fail(&format!(
                "the arguments of the step `{name}` exceed {ARGUMENTS_BYTES_MAX} bytes"
            ));
        }
        self.want(Wanted::Tool {
            writes: step.effect != StepEffect::Read,
            call: Arc::new(ToolCall {
                call: format!("{OWN_STEP}{}", step.key),
                tool: name,
                args,
            }),
        })
    }

    /// Starts a step that is not on record.
    pub(super) fn begin_step(&mut self, action: Action) -> Result<(), ActorProcessingErr> {
        let (Stage::Running(running), Action::Run(call, id)) = (&mut self.stage, &action) else {
            return Ok(());
        };
        let ports = &self.arguments.ports;
        if running.own.effect != Some(StepEffect::Read)
            || ports.rules.may_apply(&call.tool)
            || ports.recording.is_some()
        {
            return self.reserve(&action, false);
        }
        if let Err(obstacle) = ports.gate.may_call(&self.arguments.origin, &call.tool) {
            return self.say_last(AgentEvent::Held(obstacle));
        }
        if running.own.reads.len() >= OPEN_READS_MAX {
            return self.fail(&format!("it has more than {OPEN_READS_MAX} steps open at once"));
        }
        let run = Answer::Run {
            id: id.to_string(),
            args: call.args.clone(),
            exclusive: false,
        };
        running.own.reads.insert(id.to_string(), action);
        self.tell(Some(&run))
    }

    pub(super) fn on_runs_step(&mut self, order: StepOrder) -> Result<(), ActorProcessingErr> {
        let id = order.id.to_string();
        if let Stage::Running(running) = &mut self.stage {
            running.own.exclusive = Some((id.clone(), order.outcome));
        }
        self.tell(Some(&Answer::Run {
            id,
            args: order.args,
            exclusive: true,
        }))
    }

    pub(super) fn on_done(&mut self, done: StepOutcome) -> Result<(), ActorProcessingErr> {
        let Stage::Running(running) = &mut self.stage else {
            return Ok(());
        };
        let output = match done {
            StepOutcome { ok: true, .. } => ToolOutput::success(done.text),
            StepOutcome { unknown: true, .. } => ToolOutput::unknown(done.text),
            _ => ToolOutput::failure(done.text),
        };
        if let Some((_, waiting)) = running.own.exclusive.take_if(|(id, _)| *id == done.id) {
            // A call that was cut off no longer listens.
            let _ = waiting.send(output);
            return Ok(());
        }
        match running.own.reads.remove(&done.id) {
            Some(action) if running.own.exclusive.is_none() => {
                running.own.outcome = Some(output);
                self.reserve(&action, true)
            }
            _ => self.fail("its `done` does not name the step that is open"),
        }
    }
}
