//! Collects a bundle's grants to its programs and HTTP tools: environment variables, secrets, hosts and non-default
//! permissions.
//!
//! A bundle requests these in several files, and the person who runs it supplies the values.
//! `anthill bundle show` therefore lists them in one table, to be reviewed before running a third-party
//! bundle.

use std::collections::BTreeMap;

use anthill_contracts::job::bundle::{Bundle, CheckSpec, RoleRunner};
use anthill_contracts::ports::mcp::{McpServer, McpTransport};
use anthill_contracts::ports::program::{Permits, Program};
use anthill_contracts::ports::tool::{HttpCall, ToolRun};
use anthill_contracts::secret::SecretRef;
use anthill_text::{page_url, variables};
use comfy_table::Table;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::command_line;
use crate::{display, tables};

/// The grants of one role, check or tool.
#[derive(Debug, Clone, PartialEq, Default, Serialize)]
pub(super) struct BundleGrant {
    /// A label for the role, check or tool.
    to: String,
    /// Variables passed from the runtime's environment.
    env: Vec<String>,
    /// Secret environment variables, each with the source of its value.
    secrets: BTreeMap<String, SecretRef>,
    /// Secret HTTP headers, each with the source of its value.
    headers: BTreeMap<String, SecretRef>,
    /// The host that receives `headers`, or `None` if there are none.
    headers_to: Option<String>,
    /// The hosts that may be contacted.
    hosts: Vec<String>,
    /// The program's permissions that differ from the defaults.
    may: Map<String, Value>,
}

impl BundleGrant {
    fn for_program(to: String, program: &Program) -> Self {
        Self {
            to,
            env: program.env.clone(),
            secrets: program.secrets.clone(),
            may: non_default_permits(&program.may),
            ..Self::default()
        }
    }

    fn for_http_call(to: String, page: &HttpCall) -> Self {
        let host = || {
            let url = page_url::expand(&page.url, &Map::new());
            url.map_or_else(|_| page.url.clone(), |url| url.authority().to_owned())
        };
        Self {
            to,
            headers: page.headers.clone(),
            headers_to: (!page.headers.is_empty()).then(host),
            hosts: page.hosts.clone(),
            ..Self::default()
        }
    }

    fn for_mcp_server(server: &McpServer) -> Self {
        let (what, hosts, may) = match &server.transport {
            McpTransport::Stdio { program, .. } => (
                format!(": {}", command_line(program)),
                Vec::new(),
                non_default_permits(&program.may),
            ),
            McpTransport::Http { url, .. } => (String::new(), vec![url.clone()], Map::new()),
        };
        Self {
            to: format!("MCP server {}{what}", server.name),
            env: server
                .templates()
                .flat_map(|text| variables::names(text))
                .collect(),
            hosts,
            may,
            ..Self::default()
        }
    }

    fn for_tool(to: String, run: &ToolRun) -> Self {
        match run {
            ToolRun::Program(program) | ToolRun::SkillScript(program) => Self::for_program(to, program),
            ToolRun::Mcp(call) => Self::for_mcp_server(&call.server),
            ToolRun::SkillText(_) | ToolRun::ApplyPatch(_) | ToolRun::Function { .. } => Self {
                to,
                ..Self::default()
            },
            ToolRun::Http(page) => Self::for_http_call(to, page),
        }
    }

    fn is_empty(&self) -> bool {
        let nothing = Self {
            to: self.to.clone(),
            ..Self::default()
        };
        *self == nothing
    }

    /// Formats each secret with its source and, for a header, its destination.
    fn describe_secrets(&self) -> String {
        let variables = self.secrets.iter().map(|(name, of)| format!("{name} = {of}"));
        let host = self.headers_to.as_deref().unwrap_or_default();
        let headers = self.headers.iter();
        let headers = headers.map(|(name, of)| format!("{name} = {of}, sent to {host}"));
        variables.chain(headers).collect::<Vec<_>>().join("; ")
    }
}

/// Returns the non-empty grants of a bundle's roles, checks and tools.
pub(super) fn collect_grants(bundle: &Bundle) -> Vec<BundleGrant> {
    let bash = bundle.bash.iter();
    let mut all: Vec<BundleGrant> = bash
        .map(|program| BundleGrant::for_program("tool bash".to_owned(), program))
        .collect();
    for (name, role) in &bundle.roles {
        if let RoleRunner::Program(program) = &role.run {
            all.push(BundleGrant::for_program(format!("role {name}"), program));
        }
        for check in &role.checks {
            if let CheckSpec::Program(program) = check {
                let to = format!("check of {name}: {}", command_line(program));
                all.push(BundleGrant::for_program(to, program));
            }
        }
    }
    for (name, tool) in &bundle.tools {
        all.push(BundleGrant::for_tool(format!("tool {name}"), &tool.run));
        if let Some(probe) = &tool.probe {
            all.push(BundleGrant::for_tool(format!("probe of {name}"), &probe.run));
        }
    }
    all.retain(|given| !given.is_empty());
    // The tools of one MCP server are adjacent and have the same grants, so this lists each server once.
    all.dedup();
    all
}

/// Formats grants as a table.
pub(super) fn table(all: &[BundleGrant]) -> Table {
    let mut table = tables::table(["GRANTED TO", "VARIABLES", "SECRETS", "HOSTS", "PERMISSIONS"]);
    for given in all {
        let may = given.may.iter().map(|(key, value)| format!("{key}: {value}"));
        let row = [
            given.to.clone(),
            given.env.join(", "),
            given.describe_secrets(),
            given.hosts.join(", "),
            may.collect::<Vec<_>>().join(", "),
        ];
        // A name must not be able to fake a row with a line break.
        table.add_row(row.map(|cell| display::sanitize_line(&cell).into_owned()));
    }
    table
}

/// Returns the permissions that differ from the defaults.
fn non_default_permits(may: &Permits) -> Map<String, Value> {
    let default = json!(Permits::default());
    match json!(may) {
        Value::Object(own) => own
            .into_iter()
            .filter(|(key, value)| default[key] != *value)
            .collect(),
        _ => Map::new(),
    }
}

#[cfg(test)]
mod tests;
