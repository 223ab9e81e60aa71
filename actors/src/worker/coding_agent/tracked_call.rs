//! One of an agent's own tool calls, and its description in terms of the built-in tools.

use std::collections::BTreeSet;
use std::path::Path;

use agent_client_protocol_schema::{
    ContentBlock, Diff, ToolCall as AgentCall, ToolCallContent, ToolCallId, ToolCallStatus, ToolKind,
};
use anthill_contracts::job::workspace::BASH;
use anthill_contracts::ports::tool::ToolOutput;
use serde_json::{Map, Value};
use similar::TextDiff;

use super::mcp::SERVER_NAME;

pub(super) const EDIT_FILE: &str = "edit_file";

pub(super) const WRITE_FILE: &str = "write_file";

/// The name of a built-in tool, with arguments.
pub(super) type BuiltInCall = (&'static str, Map<String, Value>);

/// Maximum size of an output or diff in the transcript.
pub(super) const SHOWN_BYTES_MAX: usize = 32 * 1024;

/// One of the agent's own tool calls.
pub(super) struct TrackedCall {
    pub(super) call: AgentCall,
    /// The command in the model's reply. Codex reports some commands as reads, without their text.
    pub(super) requested_command: Option<String>,
    /// The output of its terminal.
    pub(super) terminal: String,
    pub(super) is_decided: bool,
    pub(super) is_reported: bool,
}

/// Truncates a text for the transcript.
pub(super) fn abridge(mut text: String) -> String {
    if text.len() > SHOWN_BYTES_MAX {
        text.truncate(text.floor_char_boundary(SHOWN_BYTES_MAX));
        text.push_str("\n[cut]");
    }
    text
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
    pub(super) fn new(id: ToolCallId) -> Self {
        Self {
            call: AgentCall::new(id, ""),
            requested_command: None,
            terminal: String::new(),
            is_decided: false,
            is_reported: false,
        }
    }

    fn input(&self, name: &str) -> Option<&Value> {
        self.call.raw_input.as_ref()?.get(name)
    }

    pub(super) const fn has_ended(&self) -> bool {
        matches!(
            self.call.status,
            ToolCallStatus::Completed | ToolCallStatus::Failed
        )
    }

    /// Whether this is a call of one of the role's tools, which is decided and recorded when it arrives over MCP.
    pub(super) fn is_of_role(&self) -> bool {
        let title = &self.call.title;
        let is_named = title.starts_with(&format!("{SERVER_NAME}: "))
            || title.starts_with(&format!("mcp__{SERVER_NAME}__"));
        is_named && (self.call.kind == ToolKind::Other || self.input("server").is_some())
    }

    /// Returns the command that the call runs, if any.
    pub(super) fn command(&self) -> Option<String> {
        let reported = match self.input("command") {
            Some(Value::String(command)) => Some(command.clone()),
            Some(Value::Array(words)) => Some(
                words
                    .iter()
                    .filter_map(Value::as_str)
                    .collect::<Vec<_>>()
                    .join(" "),
            ),
            _ => None,
        };
        let title = || (self.call.kind == ToolKind::Execute).then(|| self.call.title.clone());
        let edits = matches!(self.call.kind, ToolKind::Edit | ToolKind::Delete | ToolKind::Move);
        self.requested_command
            .clone()
            .or(reported.filter(|_| !edits))
            .or_else(title)
    }

    /// Returns the calls of built-in tools that this one amounts to, so that the same policy rules cover both. There is one
    /// for its command, and one for each file that it is known to touch.
    pub(super) fn as_built_in(&self, directory: &Path) -> Vec<BuiltInCall> {
        let call = &self.call;
        let single = |name: &str, value: String| Map::from_iter([(name.to_owned(), value.into())]);
        let mut calls = Vec::from_iter(self.command().map(|command| (BASH, single("command", command))));
        let name = match call.kind {
            ToolKind::Edit | ToolKind::Delete | ToolKind::Move => EDIT_FILE,
            ToolKind::Read => "read_file",
            _ if !calls.is_empty() => return calls,
            ToolKind::Search => "grep",
            ToolKind::Fetch => "web_fetch",
            _ => "agent_tool",
        };
        let locations = call.locations.iter().map(|location| location.path.as_path());
        let paths: BTreeSet<&Path> = locations
            .chain(self.diffs().map(|diff| diff.path.as_path()))
            .collect();
        if paths.is_empty() || !matches!(name, EDIT_FILE | "read_file") {
            let input = call.raw_input.as_ref().and_then(Value::as_object).cloned();
            let mut args = input.unwrap_or_default();
            args.insert("title".to_owned(), call.title.clone().into());
            calls.push((name, args));
            return calls;
        }
        calls.extend(paths.into_iter().map(|path| {
            let mut args = single("path", relative_path(path, directory));
            let diffs = || self.diffs().filter(|diff| diff.path == path);
            let diff: String = diffs().map(unified_diff).collect();
            args.extend((!diff.is_empty()).then(|| ("diff".to_owned(), diff.into())));
            let is_new = diffs().any(|diff| diff.old_text.is_none());
            (if is_new { WRITE_FILE } else { name }, args)
        }));
        calls
    }

    fn diffs(&self) -> impl Iterator<Item = &Diff> {
        self.call.content.iter().filter_map(|content| match content {
            ToolCallContent::Diff(diff) => Some(diff),
            _ => None,
        })
    }

    pub(super) fn output(&self) -> ToolOutput {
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
        let text = if self.has_ended() {
            text
        } else {
            text + "\n[still running at the end of the turn]"
        };
        ToolOutput {
            ok: self.call.status != ToolCallStatus::Failed,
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
