//! Coding agents: programs that speak the Agent Client Protocol, such as Claude Code and Codex.

use std::sync::Arc;

use serde_json::Value;

use super::bundle::Bundle;
use crate::ports::program::Program;
use crate::secret::SecretRef;

/// The key prefix in `Bundle::contracts` that marks a role as a coding agent. No valid contract name has it. A new field or
/// variant would break user code that constructs or matches the bundle's types.
const KEY_PREFIX: &str = "agent:";

/// The name of the step that saves an agent's session and files.
pub const SAVE_SESSION: &str = "save_session";

/// The name of the step that records why a session was not loaded.
pub const LOAD_SESSION: &str = "load_session";

/// The name of the operator's policy rule that lets coding agents use their own login.
pub const LOGIN_RULE: &str = "agent-login";

/// The tool name for which that rule is evaluated.
pub const LOGIN_TOOL: &str = "agent_login";

/// The variables by which a coding agent reaches a model provider, or finds stored credentials for one.
const LOGIN_VARIABLES: &str = "ANTHROPIC_API_KEY ANTHROPIC_AUTH_TOKEN AWS_BEARER_TOKEN_BEDROCK CLAUDE_CODE_OAUTH_TOKEN \
    CLAUDE_CODE_USE_BEDROCK CLAUDE_CODE_USE_FOUNDRY CLAUDE_CODE_USE_VERTEX CLAUDE_CONFIG_DIR CODEX_API_KEY CODEX_HOME \
    GEMINI_API_KEY GOOGLE_API_KEY GOOGLE_GENAI_USE_VERTEXAI OPENAI_API_KEY OPENROUTER_API_KEY";

/// A coding agent that anthill configures by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct KnownAgent {
    /// Its name in a role's `run`.
    pub name: &'static str,
    /// The program that speaks the protocol for it.
    pub program: &'static str,
    /// The command that installs that program.
    pub install: &'static str,
}

/// Claude Code.
pub const CLAUDE: KnownAgent = KnownAgent {
    name: "claude",
    program: "claude-agent-acp",
    install: "npm install -g @agentclientprotocol/claude-agent-acp",
};

/// Codex.
pub const CODEX: KnownAgent = KnownAgent {
    name: "codex",
    program: "codex-acp",
    install: "npm install -g @agentclientprotocol/codex-acp",
};

/// All agents that anthill configures by itself.
pub const KNOWN_AGENTS: &[KnownAgent] = &[CLAUDE, CODEX];

impl KnownAgent {
    /// Returns the agent that a program's name or path refers to.
    pub fn find(program: &str) -> Option<Self> {
        let name = program.rsplit('/').next()?;
        KNOWN_AGENTS.iter().find(|agent| agent.program == name).copied()
    }
}

/// Returns a variable through which a program would get its own access to a model provider.
pub fn login_variable(program: &Program) -> Option<&str> {
    let sources = program.secrets.values().filter_map(|secret| match secret {
        SecretRef::Variable(name) => Some(name),
        SecretRef::File(_) => None,
    });
    let names = program.env.iter().chain(program.secrets.keys()).chain(sources);
    names
        .map(String::as_str)
        .find(|name| LOGIN_VARIABLES.split(' ').any(|login| login == *name))
}

impl Bundle {
    /// Whether a role's program speaks the Agent Client Protocol.
    pub fn is_coding_agent(&self, role: &str) -> bool {
        self.contracts.contains_key(&format!("{KEY_PREFIX}{role}"))
    }

    /// Marks a role's program as one that speaks the Agent Client Protocol.
    pub fn set_coding_agent(&mut self, role: &str) {
        self.contracts
            .insert(format!("{KEY_PREFIX}{role}"), Arc::new(Value::Bool(true)));
    }
}
