//! Reads the MCP servers in `.mcp.json`, and their tools from the lock file.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::job::bundle::TEXT;
use anthill_contracts::ports::mcp::{McpCall, McpOAuth, McpServer, McpTransport};
use anthill_contracts::ports::program::{Permits, Program};
use anthill_contracts::ports::tool::{BundleTool, Repeats, TOOL_NAME_CHARS_MAX, ToolRun, is_tool_name};
use anthill_text::redact::is_secret;
use anthill_text::{page_url, variables};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::BundleReader;
use super::lock::{LOCK, LockedTool, McpLockFile, tool_name};
use crate::parse_file;

/// The file that lists MCP servers.
pub const SERVERS: &str = ".mcp.json";

const RELOCK_REMEDY: &str = "run `anthill bundle lock`";

#[derive(Deserialize)]
struct ServersFile {
    #[serde(rename = "mcpServers", alias = "servers")]
    servers: BTreeMap<String, McpServerEntry>,
}

#[derive(Deserialize)]
struct McpServerEntry {
    #[serde(rename = "type")]
    kind: Option<String>,
    command: Option<String>,
    #[serde(default)]
    args: Vec<Value>,
    #[serde(default)]
    env: BTreeMap<String, Value>,
    url: Option<String>,
    #[serde(default)]
    oauth: Value,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    #[serde(default)]
    disabled: bool,
    #[serde(default)]
    anthill: McpServerSettings,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
struct McpServerSettings {
    may: Permits,
    seconds_max: u32,
    silence_seconds_max: u32,
    errors_have_no_effect: bool,
    stateless: bool,
}

impl Default for McpServerSettings {
    fn default() -> Self {
        Self {
            may: Permits::default(),
            seconds_max: 600,
            silence_seconds_max: 60,
            errors_have_no_effect: false,
            stateless: false,
        }
    }
}

impl BundleReader<'_> {
    /// Reads the MCP servers, and adds the tools that the lock file lists for them.
    pub(super) fn read_mcp_tools(&mut self) {
        let Some((_, lock)) = self.read_json::<McpLockFile>(LOCK) else {
            return;
        };
        let Some((text, servers)) = self.read_server_entries() else {
            if !self.files.contains_key(SERVERS) {
                self.error(0, "file not found", format!("restore it, or remove `{LOCK}`"));
            }
            return;
        };
        for (name, entry) in servers {
            self.parsed.server_names.insert(name.clone());
            if entry.disabled {
                continue;
            }
            SERVERS.clone_into(&mut self.file);
            let quoted = format!("\"{name}\"");
            let line = text
                .lines()
                .position(|line| line.contains(&quoted))
                .map_or(0, |line| line + 1);
            let Some(server) = self.parse_server(name, entry, line).map(Arc::new) else {
                continue;
            };
            match lock.servers.get(&server.name) {
                Some(tools) => self.add_locked_tools(&server, tools),
                None => self.warn(
                    line,
                    format!("the server `{}` has no locked tools", server.name),
                    RELOCK_REMEDY,
                ),
            }
            self.parsed.servers.push(server);
        }
    }

    /// Returns the text of `.mcp.json` and its servers. Also accepts the plugin format, with the servers at the top level.
    fn read_server_entries(&mut self) -> Option<(String, BTreeMap<String, McpServerEntry>)> {
        let (_, top) = self.read_json::<BTreeMap<String, Value>>(SERVERS)?;
        if top
            .values()
            .all(|entry| entry["command"].is_string() || entry["url"].is_string())
        {
            return self.read_json(SERVERS);
        }
        self.read_json::<ServersFile>(SERVERS)
            .map(|(text, file)| (text, file.servers))
    }

    fn read_json<T: DeserializeOwned>(&mut self, path: &str) -> Option<(String, T)> {
        path.clone_into(&mut self.file);
        let text = self.decode_text(self.files.get(path)?)?;
        let parsed = parse_file::parse_json(&text);
        let value = parsed
            .inspect_err(|misread| self.report_parse_error(misread))
            .ok()?;
        Some((text, value))
    }

    fn parse_server(&mut self, name: String, entry: McpServerEntry, line: usize) -> Option<McpServer> {
        let McpServerSettings {
            may,
            seconds_max,
            silence_seconds_max,
            errors_have_no_effect,
            stateless,
        } = entry.anthill;
        self.warn_ignored_keys(
            &name,
            entry.others.keys(),
            &["args", "command", "env", "headers", "oauth", "url"],
            line,
        );
        let env: BTreeMap<_, _> = entry
            .env
            .into_iter()
            .map(|(key, value)| (key, value_to_string(value)))
            .collect();
        let oauth = self.parse_oauth(&name, entry.oauth, line);
        let secret = oauth
            .as_ref()
            .and_then(|oauth| Some(("clientSecret".to_owned(), oauth.client_secret.clone()?)));
        let mut values = env
            .iter()
            .chain(&entry.headers)
            .chain(secret.as_ref().map(|(key, value)| (key, value)));
        if let Some((key, _)) =
            values.find(|(key, value)| is_secret(key, value) && variables::names(value).is_empty())
        {
            let message =
                format!("the value of `{key}` is stored with every job, where its readers can see it");
            self.warn(
                line,
                message,
                "write `${NAME}`, and set that environment variable",
            );
        }
        for seconds in [seconds_max, silence_seconds_max] {
            self.check_seconds_max(line, seconds);
        }
        let transport = match (entry.kind.as_deref(), entry.command, entry.url) {
            (None | Some("stdio"), Some(command), None) => {
                let argv = [command]
                    .into_iter()
                    .chain(entry.args.into_iter().map(value_to_string));
                let program = Program {
                    may,
                    ..Program::new(argv.collect())
                };
                self.check_permits(line, &program);
                McpTransport::Stdio { program, env }
            }
            (None | Some("http" | "streamable-http" | "streamableHttp"), None, Some(url)) => {
                let headers = entry.headers;
                if let Some(header) = headers.keys().find(|header| !page_url::is_allowed_header(header)) {
                    self.error(line, format!("invalid header `{header}`"), "remove it");
                }
                McpTransport::Http { url, headers }
            }
            (Some(kind), None, Some(_)) => {
                let message = format!("the server `{name}` is ignored: the type `{kind}` is not supported");
                self.warn(line, message, "use the server's `http` endpoint");
                return None;
            }
            _ => {
                let remedy = "give it either `command`, or `\"type\": \"http\"` and `url`";
                self.error(line, format!("invalid server `{name}`"), remedy);
                return None;
            }
        };
        Some(McpServer {
            name,
            transport,
            seconds_max,
            silence_seconds_max,
            errors_have_no_effect,
            stateless,
            oauth,
        })
    }

    fn warn_ignored_keys<'k>(
        &mut self,
        name: &str,
        keys: impl Iterator<Item = &'k String>,
        known: &[&str],
        line: usize,
    ) {
        for key in keys.filter(|key| !known.contains(&key.as_str())) {
            let remedy = match parse_file::nearest(key, known.iter().copied()) {
                Some(meant) => format!("write `{meant}`, if you mean that"),
                None => {
                    "set permissions and limits under `anthill`, and approvals in `policy.toml`".to_owned()
                }
            };
            self.warn(line, format!("`{key}` of the server `{name}` is ignored"), remedy);
        }
    }

    /// Parses a server's `oauth`. Other clients put their own keys there, so an unknown or malformed key is only a
    /// warning.
    fn parse_oauth(&mut self, name: &str, mut written: Value, line: usize) -> Option<Box<McpOAuth>> {
        let known = [
            "callbackPort",
            "clientCredentials",
            "clientId",
            "clientSecret",
            "issuer",
            "scopes",
        ];
        self.warn_ignored_keys(name, written.as_object()?.keys(), &known, line);
        if let Some(scopes) = written["scopes"].as_array() {
            written["scopes"] = scopes
                .iter()
                .cloned()
                .map(value_to_string)
                .collect::<Vec<_>>()
                .join(" ")
                .into();
        }
        let oauth: McpOAuth = serde_json::from_value(written)
            .inspect_err(|error| {
                self.warn(
                    line,
                    format!("`oauth` of the server `{name}` is ignored: {error}"),
                    "correct the value",
                );
            })
            .ok()?;
        if oauth.client_credentials && (oauth.client_id.is_none() || oauth.client_secret.is_none()) {
            self.error(
                line,
                format!("`clientCredentials` of the server `{name}` lacks a client"),
                "add `clientId` and `clientSecret`",
            );
        }
        Some(Box::new(oauth))
    }

    fn add_locked_tools(&mut self, server: &Arc<McpServer>, tools: &BTreeMap<String, LockedTool>) {
        LOCK.clone_into(&mut self.file);
        for (tool, locked) in tools {
            let name = tool_name(&server.name, tool);
            let problem = if !is_tool_name(&name) {
                Some((
                    format!("its name has more than {TOOL_NAME_CHARS_MAX} characters"),
                    "shorten the server's name",
                ))
            } else if self.parsed.bundle.tools.contains_key(&name) {
                Some(("another tool has that name".to_owned(), "rename a server"))
            } else {
                let error = jsonschema::validator_for(&locked.arguments).err();
                error.map(|error| {
                    (
                        format!("invalid schema: {error}"),
                        "report it to the server's authors",
                    )
                })
            };
            if let Some((problem, remedy)) = problem {
                self.warn(0, format!("`{name}` is not offered: {problem}"), remedy);
                continue;
            }
            let call = McpCall {
                server: Arc::clone(server),
                tool: tool.clone(),
            };
            let mut tool = BundleTool::new(
                &locked.description,
                locked.effect.into(),
                Arc::clone(&locked.arguments),
                ToolRun::Mcp(call),
            );
            match Repeats::of(locked.repeatable, &locked.once, &tool) {
                Ok(repeats) => tool.repeats = repeats,
                Err(problem) => self.error(0, format!("`{name}`: {problem}"), "correct or remove the key"),
            }
            self.add_tool(&name, tool, TEXT);
        }
    }
}

/// Converts a value to a string, because people write ports and booleans without quotes.
fn value_to_string(value: Value) -> String {
    match value {
        Value::String(text) => text,
        other => other.to_string(),
    }
}
