//! An agent's own tool calls: the policy's decisions on them, and their record in the transcript.
//!
//! A call for which the agent asks is decided before it runs. Any other is decided before its result reaches a model or
//! its changes are saved. If it is denied then, the tool round is undone.

use std::sync::Arc;

use agent_client_protocol_schema::{
    ContentBlock, PermissionOptionKind, RequestPermissionOutcome, RequestPermissionRequest,
    RequestPermissionResponse, SelectedPermissionOutcome, SessionNotification, SessionUpdate, ToolCallStatus,
    ToolCallUpdate,
};
use anthill_contracts::job::call::ARGUMENTS_BYTES_MAX;
use anthill_contracts::job::protocol::{
    ProgramMessage, ProgramStep, RequestedCall, RuntimeMessage, StepEffect, StepOutcome,
};
use anthill_contracts::job::workspace::BASH;
use anthill_contracts::ports::model::ModelDelta;
use anthill_contracts::ports::tool::{ToolOutput, json_bytes};
use serde_json::{Map, Value};

use super::connection::Work;
use super::tracked_call::{BuiltInCall, EDIT_FILE, SHOWN_BYTES_MAX, TrackedCall, WRITE_FILE, abridge};
use super::{AgentRun, Interruption, RunState, response};
use crate::inbox::{REPORTED_KEY, StepReport};
use crate::step_agent::recorded_step_call;

/// The key of a step that decides a call before it runs.
const ASKED_KEY: &str = "asked";

/// The key of a step that decides a call after it has started.
pub(super) const UNASKED_KEY: &str = "unasked";

/// Describes a denied call to the agent.
pub(super) fn denial_note(tool: &str, args: &Value, reason: &str) -> String {
    format!(
        "Your call of `{tool}` with {:.500} was not allowed, and its changes were not kept: {reason}.",
        args.to_string()
    )
}

impl RunState {
    /// Applies an update to its call, which is created if it is new.
    fn track(&mut self, update: ToolCallUpdate) -> &mut TrackedCall {
        let id = update.tool_call_id;
        let tracked = self.calls.entry(Arc::clone(&id.0)).or_insert_with(|| {
            self.message.clear();
            TrackedCall {
                requested_command: self.commands.remove(&*id.0),
                ..TrackedCall::new(id)
            }
        });
        let delta = update
            .meta
            .as_ref()
            .and_then(|meta| meta.get("terminal_output_delta")?["data"].as_str());
        if tracked.terminal.len() <= SHOWN_BYTES_MAX {
            tracked.terminal.push_str(delta.unwrap_or_default());
        }
        tracked.call.update(update.fields);
        tracked
    }

    /// Notes the commands in a model's reply, by the argument names of Codex's tools.
    pub(super) fn expect_calls(&mut self, calls: &[RequestedCall]) {
        for call in calls {
            let text = |name: &str| {
                call.args[name]
                    .as_str()
                    .filter(|text| !text.is_empty())
                    .map(str::to_owned)
            };
            match call.name.as_str() {
                "exec_command" => self
                    .commands
                    .extend(text("cmd").map(|command| (call.id.clone(), command))),
                "write_stdin" => self.unreported.extend(text("chars")),
                _ => {}
            }
        }
    }

    /// Returns the commands that are in progress.
    pub(super) fn running_commands(&self) -> Vec<String> {
        let open = self
            .calls
            .values()
            .filter(|tracked| !tracked.has_ended() && !tracked.is_of_role());
        open.filter_map(TrackedCall::command).collect()
    }

    /// Whether a tool call other than a command is in progress. A command may run in the background for the whole turn.
    pub(super) fn has_open_call(&self) -> bool {
        self.calls
            .values()
            .any(|tracked| !tracked.has_ended() && tracked.command().is_none())
    }

    /// Forgets the calls that need no further handling, because a model may use their IDs again.
    pub(super) fn forget_ended_calls(&mut self) {
        self.calls
            .retain(|_, tracked| !(tracked.has_ended() && (tracked.is_decided || tracked.is_of_role())));
    }
}

impl AgentRun {
    /// Handles `session/update`. Returns the work of recording a call that has ended.
    pub(super) fn on_update(self: &Arc<Self>, params: Value) -> Option<Work> {
        // Newer agents send kinds of updates that this version of the protocol lacks.
        let notification: SessionNotification = serde_json::from_value(params).ok()?;
        let mut state = self.state();
        let update = match notification.update {
            _ if !state.is_prompted => return None,
            SessionUpdate::AgentMessageChunk(chunk) => {
                let ContentBlock::Text(content) = chunk.content else {
                    return None;
                };
                if std::mem::replace(&mut state.message_id, chunk.message_id) != state.message_id {
                    state.message.clear();
                }
                state.message.push_str(&content.text);
                // Otherwise the model call itself streams this text.
                if self.setup.has_own_login {
                    (self.ports.live)(self.task.task_id, ModelDelta::Text(content.text));
                }
                return None;
            }
            // Codex ends its turn normally after an error.
            SessionUpdate::SessionInfoUpdate(info)
                if Value::from(info.meta.clone())["codex"]["threadStatus"]["type"] == "systemError" =>
            {
                state.has_error = true;
                return None;
            }
            SessionUpdate::ToolCall(call) => {
                state.calls.retain(|id, known| {
                    *id != call.tool_call_id.0 || !(known.is_reported && known.is_decided)
                });
                call.into()
            }
            SessionUpdate::ToolCallUpdate(update) if state.calls.contains_key(&update.tool_call_id.0) => {
                update
            }
            _ => return None,
        };
        let tracked = state.track(update);
        if !tracked.has_ended() || tracked.is_of_role() || std::mem::replace(&mut tracked.is_reported, true) {
            return None;
        }
        let calls = tracked.as_built_in(&self.directory);
        let output = tracked.output();
        let run = Arc::clone(self);
        Some(Box::pin(async move { run.report_call(calls, output).await }))
    }

    /// Records one of the agent's calls, as its command if it has one, and otherwise once for each file.
    async fn report_call(&self, mut calls: Vec<BuiltInCall>, output: ToolOutput) -> Result<(), Interruption> {
        if calls.first().is_some_and(|(name, _)| *name == BASH) {
            calls.truncate(1);
        }
        for (name, mut args) in calls {
            if let Some(Value::String(diff)) = args.get_mut("diff") {
                *diff = abridge(std::mem::take(diff));
            }
            self.report(name, REPORTED_KEY, args, output.clone().into())
                .await?;
        }
        Ok(())
    }

    /// Records the calls that are still running.
    pub(super) async fn report_open_calls(&self) -> Result<(), Interruption> {
        let calls = std::mem::take(&mut self.state().calls);
        for tracked in calls
            .values()
            .filter(|tracked| tracked.is_decided && !tracked.is_reported && !tracked.is_of_role())
        {
            self.report_call(tracked.as_built_in(&self.directory), tracked.output())
                .await?;
        }
        Ok(())
    }

    pub(super) async fn on_permission_request(
        &self,
        request: RequestPermissionRequest,
    ) -> Result<RequestPermissionResponse, Interruption> {
        let asked = {
            let mut state = self.state();
            let tracked = state.track(request.tool_call);
            tracked.is_decided = true;
            (!tracked.is_of_role()).then(|| tracked.as_built_in(&self.directory))
        };
        let denial = self.decide(ASKED_KEY, asked.unwrap_or_default()).await?;
        // A standing permission would hide later calls from the policy.
        let wanted = if denial.is_some() {
            PermissionOptionKind::RejectOnce
        } else {
            PermissionOptionKind::AllowOnce
        };
        if denial.is_some() {
            self.state().denial = denial;
        }
        let option = request.options.into_iter().find(|option| option.kind == wanted);
        Ok(RequestPermissionResponse::new(
            option.map_or(RequestPermissionOutcome::Cancelled, |option| {
                RequestPermissionOutcome::Selected(SelectedPermissionOutcome::new(option.option_id))
            }),
        ))
    }

    /// Decides the calls that the agent has started without asking.
    pub(super) async fn decide_unasked_calls(&self) -> Result<(), Interruption> {
        let _deciding = self.deciding.lock().await;
        let mut unasked = Vec::new();
        {
            let mut state = self.state();
            for tracked in state.calls.values_mut() {
                if tracked.call.status != ToolCallStatus::Pending
                    && !tracked.is_decided
                    && !tracked.is_of_role()
                {
                    tracked.is_decided = true;
                    unasked.extend(tracked.as_built_in(&self.directory));
                }
            }
            // The agent has not reported these, such as input for a running shell.
            let commands = std::mem::take(&mut state.unreported).into_iter();
            unasked.extend(
                commands.map(|command| (BASH, Map::from_iter([("command".to_owned(), command.into())]))),
            );
        }
        match self.decide(UNASKED_KEY, unasked).await? {
            Some(_) => Err(Interruption::Restore),
            None => Ok(()),
        }
    }

    /// Whether the role or the policy restricts any of the agent's own tools.
    pub(super) fn has_restrictions(&self) -> bool {
        [
            BASH,
            EDIT_FILE,
            WRITE_FILE,
            "read_file",
            "grep",
            "web_fetch",
            "agent_tool",
        ]
        .iter()
        .any(|tool| !self.is_granted(tool) || self.ports.rules.may_apply(tool))
    }

    fn is_granted(&self, tool: &str) -> bool {
        let lists = |name: &str| self.granted.iter().any(|granted| granted == name);
        match tool {
            BASH => lists(BASH),
            EDIT_FILE | WRITE_FILE => lists(EDIT_FILE) || lists(WRITE_FILE),
            _ => true,
        }
    }

    /// Decides a call by the role's tools and the policy. Returns a note for the agent if it is denied.
    async fn decide(&self, key: &str, calls: Vec<BuiltInCall>) -> Result<Option<String>, Interruption> {
        for (name, args) in calls {
            let shown = Value::from(args.clone());
            let rejection = if !self.is_granted(name) {
                format!("the role lacks the tool `{name}`")
            } else if !self.ports.rules.may_apply(name) {
                continue;
            } else if json_bytes(&shown) > ARGUMENTS_BYTES_MAX {
                format!("its arguments exceed {ARGUMENTS_BYTES_MAX} bytes")
            } else {
                match self.ask_policy(name, key, args).await? {
                    RuntimeMessage::Result { ok: false, text, .. } => {
                        return Ok(Some(denial_note(name, &shown, &text)));
                    }
                    _ => continue,
                }
            };
            self.report(name, key, args, ToolOutput::failure(&rejection).into())
                .await?;
            return Ok(Some(denial_note(name, &shown, &rejection)));
        }
        Ok(None)
    }

    /// Runs an empty step in place of a call, which the lead allows, denies or holds for approval.
    async fn ask_policy(
        &self,
        name: &str,
        key: &str,
        args: Map<String, Value>,
    ) -> Result<RuntimeMessage, Interruption> {
        let step = ProgramStep {
            reason: self.state().reason.clone(),
            ..own_step(name, key, args.clone())
        };
        if let Some(result) = self.recorded_result(&recorded_step_call(step.clone())) {
            return Ok(result);
        }
        let (id, approved) = match self.send(&ProgramMessage::Step(step)).await? {
            RuntimeMessage::Run { id, args, .. } => (id, args),
            denied => return Ok(denied),
        };
        // The protocol cannot change a call's arguments.
        let ok = approved.as_object() == Some(&args);
        let text = if ok {
            "allowed".to_owned()
        } else {
            format!("an approver allows only {approved}")
        };
        self.send(&ProgramMessage::Done(StepOutcome {
            id,
            ok,
            text,
            unknown: false,
        }))
        .await
    }

    /// Records a step that has already happened, and waits until it is durable.
    pub(super) async fn report(
        &self,
        name: &str,
        key: &str,
        mut args: Map<String, Value>,
        report: StepReport,
    ) -> Result<(), Interruption> {
        if json_bytes(&args.clone().into()) > ARGUMENTS_BYTES_MAX {
            args = Map::from_iter([("input".to_owned(), abridge(Value::from(args).to_string()).into())]);
        }
        response(self.inbox.push_report(own_step(name, key, args), report).ok())
            .await
            .map(drop)
    }
}

fn own_step(name: &str, key: &str, args: Map<String, Value>) -> ProgramStep {
    ProgramStep {
        name: name.to_owned(),
        key: key.to_owned(),
        args,
        effect: StepEffect::Read,
        ..ProgramStep::default()
    }
}
