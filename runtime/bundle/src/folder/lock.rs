//! The MCP lock file, which records each server's tools and their effect classes for a person to review.

use std::collections::BTreeMap;
use std::sync::Arc;

pub use anthill_contracts::job::tool_names::mcp_tool_name as tool_name;
use anthill_contracts::ports::mcp::ListedTool;
use anthill_contracts::ports::tool::EffectClass;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The name of the lock file.
pub const LOCK: &str = "mcp.lock.json";

/// The contents of the lock file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct McpLockFile {
    /// The tools, by server name and tool name.
    pub servers: BTreeMap<String, BTreeMap<String, LockedTool>>,
}

/// A tool as recorded in the lock file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LockedTool {
    /// The effect class, which a person may edit.
    pub effect: LockedEffect,
    pub description: String,
    /// The JSON Schema of the arguments.
    pub arguments: Arc<Value>,
    /// Whether a model may make the same write twice in a row. A person may edit this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repeatable: bool,
    /// The arguments that identify a write which must happen only once. A person may edit this.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub once: Vec<String>,
}

/// The effect classes that an MCP tool can have. The protocol has no idempotency key, so no write is ever resent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LockedEffect {
    Read,
    Irreversible,
}

impl From<LockedEffect> for EffectClass {
    fn from(effect: LockedEffect) -> Self {
        match effect {
            LockedEffect::Read => Self::Read,
            LockedEffect::Irreversible => Self::Irreversible,
        }
    }
}

impl LockedTool {
    /// Builds a tool's lock entry. If the tool is unchanged since the `earlier` entry, it keeps its effect class. A
    /// tool that was locked as a write never becomes a read, even if the server marks it read-only.
    pub fn from_listed(listed: ListedTool, earlier: Option<&Self>) -> Self {
        let effect = match earlier {
            Some(earlier)
                if earlier.description == listed.description && earlier.arguments == listed.arguments =>
            {
                earlier.effect
            }
            _ if listed.is_read_only
                && earlier.is_none_or(|earlier| earlier.effect == LockedEffect::Read) =>
            {
                LockedEffect::Read
            }
            _ => LockedEffect::Irreversible,
        };
        Self {
            effect,
            description: listed.description,
            arguments: listed.arguments,
            repeatable: earlier.is_some_and(|earlier| earlier.repeatable),
            once: earlier.map_or_default(|earlier| earlier.once.clone()),
        }
    }
}
