//! MCP servers whose tools a bundle uses.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::ports::program::Program;

/// The name prefix of tool arguments that hold a person's answers to a server's questions. An agent cannot set such
/// arguments.
pub const ANSWER_PREFIX: &str = "_answer_";

/// The prefix of the error that tells a model that a server has lost the state from the model's earlier calls.
pub const SESSION_LOST: &str = "session lost";

/// The commands that download a package and run it. `anthill bundle install` does the download.
pub const PACKAGE_RUNNERS: [&str; 2] = ["npx", "uvx"];

/// An entry of `.mcp.json`. Its strings may contain `${NAME}` and `${NAME:-DEFAULT}`, which are expanded when the
/// server is started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct McpServer {
    /// Its name in the file.
    pub name: String,
    pub transport: McpTransport,
    /// Maximum duration of a call, in seconds.
    pub seconds_max: u32,
    /// Maximum time without a result or a report of progress, in seconds.
    pub silence_seconds_max: u32,
    /// Whether an error response to a write guarantees that the write changed nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub errors_have_no_effect: bool,
    /// Whether the server keeps no state between calls, so that a tenant's jobs can share a connection.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stateless: bool,
    /// Its OAuth client, if the defaults do not suffice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oauth: Option<Box<McpOAuth>>,
}

/// The `oauth` key of a server. Its field names match the ones that coding assistants use.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct McpOAuth {
    /// The ID of a registered client, or the URL of a client metadata document. If omitted, a client is
    /// registered at login.
    pub client_id: Option<String>,
    pub client_secret: Option<String>,
    /// Whether the client uses the client credentials grant, which needs no user login.
    pub client_credentials: bool,
    /// The scopes to request, separated by spaces, instead of the ones that the server names.
    pub scopes: Option<String>,
    /// The port on `localhost` to which a login redirects.
    pub callback_port: Option<u16>,
    /// The only authorization server that is accepted.
    pub issuer: Option<String>,
}

/// The transport used to connect to an MCP server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum McpTransport {
    /// A program in the sandbox.
    Stdio {
        /// The command and its permissions.
        program: Program,
        /// Its environment variables.
        env: BTreeMap<String, String>,
    },
    /// Streamable HTTP.
    Http {
        /// The endpoint.
        url: String,
        /// Headers of every request.
        headers: BTreeMap<String, String>,
    },
}

impl McpServer {
    /// Returns the strings in which variables are expanded.
    pub fn templates(&self) -> impl Iterator<Item = &String> {
        let (first, named) = match &self.transport {
            McpTransport::Stdio { program, env } => (program.argv.as_slice(), env),
            McpTransport::Http { url, headers } => (std::slice::from_ref(url), headers),
        };
        let client = self
            .oauth
            .iter()
            .flat_map(|oauth| oauth.client_id.iter().chain(&oauth.client_secret));
        first.iter().chain(named.values()).chain(client)
    }
}

/// A tool of an MCP server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct McpCall {
    pub server: Arc<McpServer>,
    /// The tool's name on the server.
    pub tool: String,
}

/// A tool as its server lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedTool {
    pub description: String,
    /// JSON Schema of its arguments.
    pub arguments: Arc<Value>,
    /// Whether the server claims that the tool is read-only.
    pub is_read_only: bool,
}

/// Returns whether arguments contain an answer to a question.
pub fn has_answers(arguments: &Value) -> bool {
    let mut names = arguments.as_object().into_iter().flat_map(|fields| fields.keys());
    names.any(|name| name.starts_with(ANSWER_PREFIX))
}
