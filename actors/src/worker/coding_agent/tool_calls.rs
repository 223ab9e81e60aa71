//! An agent's own tool calls: the policy's decisions on them, and their record in the transcript.
//!
//! A call for which the agent asks is decided before it runs. Any other is decided before its result reaches a model or
//! its changes are saved. If it is denied then, the tool round is undone.

use std::path::Path;
use std::sync::Arc;

use agent_client_protocol_schema::{
    ContentBlock, Diff, PermissionOptionKind, RequestPermissionOutcome, RequestPermissionRequest,
    RequestPermissionResponse, SelectedPermissionOutcome, SessionNotification, SessionUpdate,
    ToolCall as AgentCall, ToolCallContent, ToolCallStatus, ToolCallUpdate, ToolKind,
};
use anthill_contracts::job::call::ARGUMENTS_BYTES_MAX;
use anthill_contracts::job::protocol::{
    ProgramMessage, ProgramStep, RuntimeMessage, StepEffect, StepOutcome,
};
use anthill_contracts::job::workspace::BASH;
use anthill_contracts::ports::model::ModelDelta;
use anthill_contracts::ports::tool::{ToolOutput, json_bytes};
use serde_json::{Map, Value};
use similar::TextDiff;

use super::connection::Work;
use super::mcp::SERVER_NAME;
use super::{AgentRun, Interruption, RunState, response};
use crate::inbox::{REPORTED_KEY, StepReport};
use crate::step_agent::recorded_step_call;

/// The key of a step that decides a call before it runs.
const ASKED_KEY: &str = "asked";

/// The key of a step that decides a call after it has started.
pub(super) const UNASKED_KEY: &str = "unasked";

const EDIT_FILE: &str = "edit_file";

/// Maximum size of an output or diff in the transcript.
const SHOWN_BYTES_MAX: usize = 32 * 1024;

/// One of the agent's own tool calls.
pub(super) struct TrackedCall {
    call: AgentCall,
    /// The output of its terminal.
    terminal: String,
    is_decided: bool,
    is_reported: bool,
}

/// Truncates a text for the transcript.
pub(super) fn abridge(mut text: String) -> String {
    if text.len() > SHOWN_BYTES_MAX {
        text.truncate(text.floor_char_boundary(SHOWN_BYTES_MAX));
        text.push_str("\n[cut]");
    }
    text
}

/// Describes a denied call to the agent.
pub(super) fn denial_note(tool: &str, args: &Value, reason: &str) -> String {
    format!(
        "Your call of `{tool}` with {:.500} was not allowed, and its changes were not kept: {reason}.",
        args.to_string()
    )
}

fn unified_diff(diff: &Diff) -> String {
    let old = diff.old_text.as_deref().unwrap_or_default();
    let mut config = TextDiff::configure();
    let lines = config
        .timeout(std::time::Duration::from_secs(1))
        .diff_lines(old, &diff.new_text);
    lines.unified_diff().missing_newline_hint(false).to_string()
}

impl TrackedCall {
    fn input(&self, name: &str) -> Option<&Value> {
        self.call.raw_input.as_ref()?.get(name)
    }

    const fn has_ended(&self) -> bool {
        matches!(
            self.call.status,
            ToolCallStatus::Completed | ToolCallStatus::Failed
        )
    }

    /// Whether this is a call of one of the role's tools, which is decided and recorded when it arrives over MCP.
    fn is_of_role(&self) -> bool {
        let title = &self.call.title;
        let is_named = title.starts_with(&format!("{SERVER_NAME}: "))
            || title.starts_with(&format!("mcp__{SERVER_NAME}__"));
        is_named && (self.call.kind == ToolKind::Other || self.input("server").is_some())
    }

    /// Returns the call under the name and arguments of the equivalent built-in tool, so that the same policy rules cover
    /// both. A call that touches several files has a set of arguments for each.
    fn as_built_in(&self, directory: &Path) -> (&'static str, Vec<Map<String, Value>>) {
        let call = &self.call;
        let single = |name: &str, value: Value| Map::from_iter([(name.to_owned(), value)]);
        let name = match (self.input("command"), call.kind) {
            (Some(Value::Array(words)), ToolKind::Execute) => {
                let words: Vec<&str> = words.iter().filter_map(Value::as_str).collect();
                return (BASH, vec![single("command", words.join(" ").into())]);
            }
            (Some(command), ToolKind::Execute | ToolKind::Read | ToolKind::Search) => {
                return (BASH, vec![single("command", command.clone())]);
            }
            (_, ToolKind::Execute) => return (BASH, vec![single("command", call.title.clone().into())]),
            (_, ToolKind::Edit | ToolKind::Delete | ToolKind::Move) => EDIT_FILE,
            (_, ToolKind::Read) => "read_file",
            (_, ToolKind::Search) => "grep",
            (_, ToolKind::Fetch) => "web_fetch",
            _ => "agent_tool",
        };
        let mut paths: Vec<&Path> = call
            .locations
            .iter()
            .map(|location| location.path.as_path())
            .collect();
        paths.extend(self.diffs().map(|diff| diff.path.as_path()));
        paths.sort_unstable();
        paths.dedup();
        if paths.is_empty() || !matches!(name, EDIT_FILE | "read_file") {
            let input = call.raw_input.as_ref().and_then(Value::as_object).cloned();
            let mut args = input.unwrap_or_default();
            args.insert("title".to_owned(), call.title.clone().into());
            return (name, vec![args]);
        }
        let each = paths.into_iter().map(|path| {
            let mut args = single("path", relative_path(path, directory).into());
            let diff: String = self
                .diffs()
                .filter(|diff| diff.path == path)
                .map(unified_diff)
                .collect();
            args.extend((!diff.is_empty()).then(|| ("diff".to_owned(), abridge(diff).into())));
            args
        });
        (name, each.collect())
    }

    fn diffs(&self) -> impl Iterator<Item = &Diff> {
        self.call.content.iter().filter_map(|content| match content {
            ToolCallContent::Diff(diff) => Some(diff),
            _ => None,
        })
    }

    fn output(&self) -> ToolOutput {
        let texts = self.call.content.iter().filter_map(|content| match content {
            ToolCallContent::Content(content) => match &content.content {
                ContentBlock::Text(text) => Some(text.text.as_str()),
                _ => None,
            },
            _ => None,
        });
        let text = match &self.call.raw_output {
            _ if !self.terminal.is_empty() => self.terminal.clone(),
            Some(Value::String(text)) => text.clone(),
            _ => texts.collect(),
        };
        ToolOutput {
            ok: self.call.status == ToolCallStatus::Completed,
            ..ToolOutput::success(abridge(text))
        }
    }
}

/// Returns a path without `.` and `..`, relative to `directory` if it is inside it.
fn relative_path(path: &Path, directory: &Path) -> String {
    let mut plain = std::path::PathBuf::new();
    for part in directory.join(path).components() {
        match part {
            std::path::Component::ParentDir => drop(plain.pop()),
            part => plain.push(part),
        }
    }
    plain
        .strip_prefix(directory)
        .unwrap_or(&plain)
        .to_string_lossy()
        .into_owned()
}

impl RunState {
    /// Applies an update to its call, which is created if it is new.
    fn track(&mut self, update: ToolCallUpdate) -> &mut TrackedCall {
        let id = update.tool_call_id;
        let tracked = self.calls.entry(Arc::clone(&id.0)).or_insert_with(|| {
            self.message.clear();
            TrackedCall {
                call: AgentCall::new(id, ""),
                terminal: String::new(),
                is_decided: false,
                is_reported: false,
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

    /// Whether a tool call other than a command is in progress. A command may run in the background for the whole turn.
    pub(super) fn has_open_call(&self) -> bool {
        self.calls
            .values()
            .any(|tracked| !tracked.has_ended() && tracked.call.kind != ToolKind::Execute)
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
        let (name, each) = tracked.as_built_in(&self.directory);
        let output = tracked.output();
        let run = Arc::clone(self);
        Some(Box::pin(async move {
            for args in each {
                run.report(name, REPORTED_KEY, args, output.clone().into())
                    .await?;
            }
            Ok(())
        }))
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
        let denial = match asked {
            Some((name, each)) => self.decide(name, ASKED_KEY, each).await?,
            None => None,
        };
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
        let unasked: Vec<_> = {
            let mut state = self.state();
            let started = state.calls.values_mut().filter(|tracked| {
                tracked.call.status != ToolCallStatus::Pending && !tracked.is_decided && !tracked.is_of_role()
            });
            let described = started.map(|tracked| {
                tracked.is_decided = true;
                tracked.as_built_in(&self.directory)
            });
            described.collect()
        };
        for (name, each) in unasked {
            if self.decide(name, UNASKED_KEY, each).await?.is_some() {
                return Err(Interruption::Restore);
            }
        }
        Ok(())
    }

    /// Whether the role or the policy restricts any of the agent's own tools.
    pub(super) fn has_restrictions(&self) -> bool {
        [BASH, EDIT_FILE, "read_file", "grep", "web_fetch", "agent_tool"]
            .iter()
            .any(|tool| !self.is_granted(tool) || self.ports.rules.may_apply(tool))
    }

    fn is_granted(&self, tool: &str) -> bool {
        let lists = |name: &str| self.granted.iter().any(|granted| granted == name);
        match tool {
            BASH => lists(BASH),
            EDIT_FILE => lists(EDIT_FILE) || lists("write_file"),
            _ => true,
        }
    }

    /// Decides a call by the role's tools and the policy. Returns a note for the agent if it is denied.
    async fn decide(
        &self,
        name: &str,
        key: &str,
        each: Vec<Map<String, Value>>,
    ) -> Result<Option<String>, Interruption> {
        for args in each {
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
