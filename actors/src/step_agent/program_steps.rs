//! Steps that a program runs itself, between its `step` and `done` messages.
//!
//! A read that no policy rule covers starts immediately, runs concurrently with other requests, and is
//! recorded when it is done. Any other step goes through the lead like a tool call, and is exclusive: only
//! requests nested inside it run meanwhile. Reads in a fork are also exclusive, because the parent may have
//! recorded them.

use std::sync::Arc;

use anthill_contracts::digest::Blob;
use anthill_contracts::job::call::ARGUMENTS_BYTES_MAX;
use anthill_contracts::job::protocol::{
    AnsweredRequests, ProgramMessage, ProgramStep, RuntimeMessage, StepEffect, StepOutcome, ToolCallRequest,
};
use anthill_contracts::ports::tool::{ToolCall, ToolOutput, is_tool_name, json_bytes};
use ractor::ActorProcessingErr;

use super::state::{AgentStage, AgentState, ExclusiveStep, StepOrder, json_blob};
use crate::agent::AgentEvent;
use crate::program_loop::{KEYED_CALL_PREFIX, PROGRAM_STEP_PREFIX, ProgramRequest};
use crate::step_loop::StepAction;

/// Maximum number of read-only steps that a program may have in progress at once.
const OPEN_READS_MAX: usize = 256;

/// Converts a program's tool call to its recorded form.
pub(crate) fn recorded_tool_call(call: ToolCallRequest) -> ToolCall {
    let label = (!call.key.is_empty()).then(|| format!("{KEYED_CALL_PREFIX}{}", call.key));
    ToolCall {
        call: label.unwrap_or_default(),
        tool: call.name,
        args: call.args.into(),
    }
}

pub(crate) fn recorded_step_call(step: ProgramStep) -> ToolCall {
    ToolCall {
        call: format!("{PROGRAM_STEP_PREFIX}{}", step.key),
        tool: step.name,
        args: step.args.into(),
    }
}

impl AgentState {
    pub(super) fn runs_coding_agent(&self) -> bool {
        matches!(&self.stage, AgentStage::Program(running) if running.inbox.as_ref().is_some_and(|inbox| inbox.is_coding_agent))
    }

    /// Encodes a tool's output, together with the checkpoint that its step carries, if any.
    pub(super) fn output_blob(&mut self, output: &ToolOutput) -> Result<Blob, ActorProcessingErr> {
        let session = match &mut self.stage {
            AgentStage::Program(running) => running.steps.session.take(),
            AgentStage::Preparing | AgentStage::Model(_) => None,
        };
        let Some(session) = session else {
            return json_blob(output);
        };
        let mut stored = serde_json::to_value(output)?;
        stored["session"] = session;
        json_blob(&stored)
    }

    /// Handles `resume`, which an SDK worker sends to continue a task whose handler kept running after its lease ended. Skips
    /// the requests that were already answered.
    pub(super) fn on_resume(&mut self, answered: AnsweredRequests) -> Result<(), ActorProcessingErr> {
        let mut calls = Vec::new();
        for request in answered.requests {
            let call = match request {
                ProgramMessage::Step(step) => recorded_step_call(step),
                ProgramMessage::Tool(call) => recorded_tool_call(call),
                _ => return self.fail("invalid `resume`: expected only `step` and `tool` in `requests`"),
            };
            calls.push(json_blob(&call)?.digest());
        }
        let AgentStage::Program(running) = &mut self.stage else {
            return Ok(());
        };
        let Some(answers) = running.machine.skip_answered(answered.replies, &calls) else {
            return self.send_rejection(
                "the record lacks requests of this run: start from the beginning".to_owned(),
            );
        };
        running.replay.is_record_only = false;
        for answer in &answers {
            running.remember_reply(answer);
        }
        self.send_to_program::<()>(None)
    }

    pub(super) fn on_step(&mut self, step: ProgramStep) -> Result<(), ActorProcessingErr> {
        let writes = step.effect != StepEffect::Read;
        let call = Arc::new(recorded_step_call(step));
        let name = &call.tool;
        if !is_tool_name(name) {
            return self.fail(&format!(
                "invalid step name: expected 1 to 64 of `A-Za-z0-9_-`, not `{name}`"
            ));
        }
        if self.arguments.ports.roles.own_tools().tools.contains_key(name) {
            return self.fail(&format!(
                "the step `{name}` has the name of a tool of its bundle: rename one"
            ));
        }
        if json_bytes(&call.args) > ARGUMENTS_BYTES_MAX {
            return self.fail(&format!(
                "the arguments of the step `{name}` exceed {ARGUMENTS_BYTES_MAX} bytes"
            ));
        }
        self.handle_request(ProgramRequest::Tool { call, writes })
    }

    /// Starts a program step that is not in the journal.
    pub(super) fn start_program_step(&mut self, action: StepAction) -> Result<(), ActorProcessingErr> {
        let (AgentStage::Program(running), StepAction::CallTool(call, id)) = (&mut self.stage, &action)
        else {
            return Ok(());
        };
        let ports = &self.arguments.ports;
        if let Some(declared) = &mut running.steps.declared {
            declared.is_started = running.steps.started == id.to_string();
        }
        if let Some(report) = running.inbox.as_ref().and_then(|inbox| inbox.take_report()) {
            if let Err(blocker) = ports.gate.may_call(&self.arguments.origin, &call.tool) {
                return self.report_final(AgentEvent::Blocked(blocker));
            }
            running.steps.outcome = Some(report.output);
            running.steps.session = report.session;
            if let Some(warning) = report.warning {
                self.report(AgentEvent::Warning(warning))?;
            }
            return self.reserve(&action, true);
        }
        if running
            .steps
            .declared
            .is_none_or(|step| step.effect != StepEffect::Read)
            || ports.rules.may_apply(&call.tool)
            || ports.recording.is_some()
        {
            return self.reserve(&action, false);
        }
        if let Err(blocker) = ports.gate.may_call(&self.arguments.origin, &call.tool) {
            return self.report_final(AgentEvent::Blocked(blocker));
        }
        if running.steps.reads.len() >= OPEN_READS_MAX {
            return self.fail(&format!("it has more than {OPEN_READS_MAX} steps open at once"));
        }
        let run = RuntimeMessage::Run {
            id: id.to_string(),
            args: call.args.clone(),
            exclusive: false,
        };
        running.steps.reads.insert(id.to_string(), action);
        self.send_to_program(Some(&run))
    }

    pub(super) fn on_run_step(&mut self, order: StepOrder) -> Result<(), ActorProcessingErr> {
        let id = order.id.to_string();
        if let AgentStage::Program(running) = &mut self.stage {
            running.steps.exclusive.push(ExclusiveStep {
                id: id.clone(),
                outcome: order.outcome,
                orders: self.call_orders.clone(),
                has_inner_requests: false,
            });
        }
        self.send_to_program(Some(&RuntimeMessage::Run {
            id,
            args: order.args,
            exclusive: true,
        }))
    }

    pub(super) fn on_done(&mut self, done: StepOutcome) -> Result<(), ActorProcessingErr> {
        let AgentStage::Program(running) = &mut self.stage else {
            return Ok(());
        };
        let output = match done {
            StepOutcome { ok: true, .. } => ToolOutput::success(done.text),
            StepOutcome { unknown: true, .. } => ToolOutput::unknown(done.text),
            _ => ToolOutput::failure(done.text),
        };
        if let Some(step) = running.steps.exclusive.pop_if(|step| step.id == done.id) {
            self.call_orders = step.orders;
            // The receiver is gone if the call was killed.
            let _ = step.outcome.send((output, step.has_inner_requests));
            return Ok(());
        }
        match running.steps.reads.remove(&done.id) {
            Some(action) => {
                running.steps.outcome = Some(output);
                self.reserve(&action, true)
            }
            None => self.fail("its `done` does not name the step that is open"),
        }
    }
}
