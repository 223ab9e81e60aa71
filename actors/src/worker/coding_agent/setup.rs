//! The settings that point known agents at the task's endpoint, and let them run unattended inside anthill's sandbox.

use agent_client_protocol_schema::Meta;
use anthill_contracts::id::ModelName;
use anthill_contracts::job::coding_agent::{CLAUDE, CODEX, KnownAgent};
use anthill_contracts::ports::program::{ENDPOINT_ORIGIN, OWN_LOGIN_VARIABLE, Program, ProgramEnv};
use anthill_contracts::ports::workspace::HomeFiles;

use super::mcp::{MCP_PATH, SERVER_NAME};

/// The model that Claude Code is told it has if the task's is not a Claude model. Its requests use no feature that other
/// protocols lack.
const CLAUDE_STAND_IN: &str = "claude-sonnet-4-5";

/// Claude Code asks before each command and edit.
const CLAUDE_SETTINGS: &str = r#"{"permissions": {"defaultMode": "default", "ask": ["Bash", "Edit", "Write", "NotebookEdit"],
"allow": ["mcp__anthill"]}}"#;

/// The tools that Claude Code keeps. Its subagents and schedules could not be restored, and its web search would run at
/// the provider.
const CLAUDE_TOOLS: &str = "Bash Edit Glob Grep NotebookEdit Read Skill TaskCreate TaskGet TaskList TaskUpdate TodoWrite WebFetch Write";

/// The prompt size at which Codex compacts its context, if the model's window is unknown.
const PROMPT_TOKENS_DEFAULT: u32 = 100_000;

/// The long timeouts let a call wait for the gate or for a subtask. Background tasks would change files between tool rounds.
const CLAUDE_VARIABLES: [(&str, &str); 7] = [
    ("CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC", "1"),
    ("CLAUDE_CODE_DISABLE_BACKGROUND_TASKS", "1"),
    ("ENABLE_TOOL_SEARCH", "false"),
    ("API_TIMEOUT_MS", "86400000"),
    ("API_FORCE_IDLE_TIMEOUT", "0"),
    ("MCP_TOOL_TIMEOUT", "86400000"),
    ("CLAUDE_CODE_MCP_TOOL_IDLE_TIMEOUT", "0"),
];

/// The profile `outer` turns off Codex's own sandbox, which cannot start inside anthill's. Shell snapshots would copy the
/// environment into files.
const CODEX_SETTINGS: &str = r#"default_permissions = "outer"
permissions.outer = { filesystem = { ":root" = "write" }, network = { enabled = true } }
web_search = "disabled"
check_for_update_on_startup = false
analytics.enabled = false
skills.bundled.enabled = false
features = { shell_snapshot = false, plugins = false, apps = false, multi_agent = false, goals = false, unbounded_connection_retries = false }
"#;

/// The model that Codex is told it has if the task's is GPT-5 or later. With newer names it wraps its tools in a script, which
/// would hide its calls' IDs.
const CODEX_STAND_IN: &str = "gpt-5.5";

pub(super) struct AgentSetup {
    known: Option<KnownAgent>,
    /// The name of the task's model at its provider.
    model: String,
    /// The largest prompt that fits that model.
    prompt_tokens_max: u32,
    /// Whether the agent calls a provider itself.
    pub(super) has_own_login: bool,
}

impl AgentSetup {
    pub(super) fn new(
        program: &Program,
        model: &ModelName,
        prompt_tokens_max: Option<u32>,
        has_own_login: bool,
    ) -> Self {
        Self {
            known: program.argv.first().and_then(|name| KnownAgent::find(name)),
            model: model.name().to_owned(),
            prompt_tokens_max: prompt_tokens_max.unwrap_or(PROMPT_TOKENS_DEFAULT),
            has_own_login,
        }
    }

    pub(super) fn variables(&self) -> ProgramEnv {
        let mut variables = Vec::new();
        match self.known {
            Some(CLAUDE) => variables.extend(CLAUDE_VARIABLES),
            Some(CODEX) => variables.push(("INITIAL_AGENT_MODE", "permission-profile:outer")),
            _ => {}
        }
        if self.has_own_login {
            variables.push((OWN_LOGIN_VARIABLE, "1"));
        } else if self.known == Some(CLAUDE) {
            let model = self
                .model
                .find("claude-")
                .map_or(CLAUDE_STAND_IN, |start| &self.model[start..]);
            // The project's settings must not redirect the calls, and anthill retries them itself.
            variables.extend([
                ("ANTHROPIC_MODEL", model),
                ("CLAUDE_CODE_PROVIDER_MANAGED_BY_HOST", "1"),
                ("CLAUDE_CODE_MAX_RETRIES", "0"),
            ]);
        }
        variables
            .into_iter()
            .map(|(name, value)| (name.into(), value.to_owned()))
            .collect()
    }

    pub(super) fn home_files(&self) -> HomeFiles {
        let file = match self.known {
            Some(CLAUDE) => Some((".claude/settings.json", CLAUDE_SETTINGS.to_owned())),
            Some(CODEX) => Some((".codex/config.toml", self.codex_settings())),
            _ => None,
        };
        file.into_iter()
            .map(|(path, text)| (path.to_owned(), text.into_bytes()))
            .collect()
    }

    fn codex_settings(&self) -> String {
        // With a name that it does not know, Codex offers only function tools, which every protocol has.
        let is_recent_gpt = self
            .model
            .strip_prefix("gpt-")
            .is_some_and(|rest| rest.starts_with(['5', '6', '7', '8', '9']));
        let model = if is_recent_gpt { CODEX_STAND_IN } else { "anthill" };
        let prompt_tokens_max = self.prompt_tokens_max;
        let provider = if self.has_own_login {
            String::new()
        } else {
            format!(
                r#"model = "{model}"
model_auto_compact_token_limit = {prompt_tokens_max}
model_provider = "anthill"
[model_providers.anthill]
name = "anthill"
base_url = "{ENDPOINT_ORIGIN}/v1"
request_max_retries = 0
stream_max_retries = 0
stream_idle_timeout_ms = 86400000
"#
            )
        };
        format!(
            r#"{CODEX_SETTINGS}{provider}[mcp_servers.{SERVER_NAME}]
url = "{ENDPOINT_ORIGIN}{MCP_PATH}"
tool_timeout_sec = 86400
default_tools_approval_mode = "approve"
omit_tools_from = ["deferred"]
required = true
"#
        )
    }

    /// Returns the directories of the agent's home that hold its sessions, or none if they are unknown.
    pub(super) fn session_dirs(&self) -> &'static [&'static str] {
        match self.known {
            Some(CLAUDE) => &[".claude/projects", ".claude/tasks", super::SCRATCH_DIR],
            Some(CODEX) => &[".codex/sessions", super::SCRATCH_DIR],
            _ => &[],
        }
    }

    /// Returns the agent's own options for a new or loaded session.
    pub(super) fn session_options(&self) -> Option<Meta> {
        let tools: Vec<&str> = CLAUDE_TOOLS.split(' ').collect();
        let options = (
            "claudeCode".to_owned(),
            serde_json::json!({ "options": { "tools": tools } }),
        );
        (self.known == Some(CLAUDE)).then(|| Meta::from_iter([options]))
    }

    /// Returns the mode in which the agent asks for permission, if its settings may select another one.
    pub(super) fn asking_mode(&self) -> Option<&'static str> {
        (self.known == Some(CLAUDE)).then_some("default")
    }

    /// Returns the authentication method that makes the agent use the login in its environment, if it needs one.
    pub(super) fn login_method(&self) -> Option<&'static str> {
        (self.known == Some(CODEX) && self.has_own_login).then_some("api-key")
    }

    /// Whether the agent asks a model for the title of a session that has none.
    pub(super) const fn generates_titles(&self) -> bool {
        self.known.is_some()
    }

    /// Whether new text of the session includes the result of a tool call. For most agents, this is assumed once the
    /// call's ID occurs a second time.
    pub(super) fn has_result(&self, text: &str, call_id: &str) -> bool {
        match self.known {
            Some(CLAUDE) => text.contains(&format!(r#""tool_use_id":"{call_id}""#)),
            _ => text.matches(call_id).nth(1).is_some(),
        }
    }
}
