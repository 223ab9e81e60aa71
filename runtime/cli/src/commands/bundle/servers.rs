//! `anthill bundle install` and `anthill bundle lock`: prepares the MCP servers of a bundle.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use anthill_bundle::folder::PROGRAMS;
use anthill_bundle::folder::lock::{LOCK, LockedTool, McpLockFile, tool_name};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::mcp::{McpServer, McpTransport, PACKAGE_RUNNERS};
use anthill_contracts::ports::tool::EffectClass;
use serde::Serialize;
use serde_json::json;

use crate::commands::GlobalOptions;
use crate::commands::mcp_login::client;
use crate::console::{CommandFailure, Console};
use crate::write_file::write_whole;
use crate::{blocking, bundles, display, notices, tables};

/// A tool in the old or the new lock file, with its change status.
#[derive(Serialize)]
struct LockDiffRow {
    tool: String,
    effect: EffectClass,
    /// `new`, `changed`, `unchanged` or `removed`.
    status: &'static str,
}

/// Installs the packages that the servers' commands would otherwise download when they start.
pub(super) fn install(
    common: &GlobalOptions,
    dir: &Path,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let client = client(&common.load_settings(None)?.config);
    let mut rows = Vec::new();
    let mut problems = Vec::new();
    for server in bundles::read_servers(dir)?.0.servers {
        let package = client.package(&server).unwrap_or_else(|problem| {
            problems.push(problem);
            None
        });
        let Some(package) = package else { continue };
        let name = &server.name;
        let specs = package.specs.join(" ");
        let folder = package.folder.display();
        match package.install(dir) {
            Err(problem) => problems.push(format!("cannot install the MCP server `{name}`: {problem}")),
            Ok(is_new) => {
                rows.push(json!({ "server": name, "packages": package.specs, "folder": package.folder, "new": is_new }));
                if !console.is_json() {
                    let state = if is_new { "installed" } else { "already installed" };
                    console.line(display::sanitize_line(&format!(
                        "{name}: {specs} is {state} in {folder}"
                    )))?;
                }
            }
        }
    }
    if console.is_json() {
        console.document(&json!({ "installed": rows }))?;
    } else if rows.is_empty() && problems.is_empty() {
        console.line("no server uses `npx` or `uvx`, so there is nothing to install")?;
    }
    fail_on_problems(&problems)
}

/// Records the tools of the servers. A server that fails keeps its earlier entries.
pub(super) fn lock(
    common: &GlobalOptions,
    dir: &Path,
    tenant: &TenantId,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let (reading, old) = bundles::read_servers(dir)?;
    let client = client(&common.load_settings(None)?.config);
    let files = Arc::new(reading.files);
    let mut new = McpLockFile::default();
    let mut problems = Vec::new();
    // Keep the entries of disabled servers, so that the effect classes that a person has chosen are not lost.
    let named = old
        .servers
        .iter()
        .filter(|(name, _)| reading.server_names.contains(*name));
    new.servers
        .extend(named.map(|(name, tools)| (name.clone(), tools.clone())));
    blocking::block_on(async {
        for server in &reading.servers {
            let earlier = old.servers.get(&server.name);
            warn_about_paths(dir, server);
            match client.list(server, &files, tenant).await {
                Ok(listed) => {
                    let tools = listed.into_iter().map(|(name, tool)| {
                        let locked =
                            LockedTool::from_listed(tool, earlier.and_then(|tools| tools.get(&name)));
                        (name, locked)
                    });
                    new.servers.insert(server.name.clone(), tools.collect());
                }
                Err(problem) => problems.push(problem),
            }
        }
        Ok(())
    })?;
    if problems.is_empty() || !new.servers.is_empty() {
        let text =
            serde_json::to_string_pretty(&new).map_err(|error| UserError::new(&codes::DEFECT, error))?;
        blocking::block_on(write_whole(&dir.join(LOCK), format!("{text}\n").as_bytes()))?;
        for warning in bundles::read_servers(dir)?.0.warnings {
            notices::notice(&format!("warning: {warning}"));
        }
        print(&diff_lock_files(&old, &new), console)?;
    }
    fail_on_problems(&problems)
}

/// Warns about arguments that name files which the sandbox hides from a server.
fn warn_about_paths(dir: &Path, server: &McpServer) {
    let McpTransport::Stdio { program, .. } = &server.transport else {
        return;
    };
    // Skip the program itself and, for a package runner, the name of the package.
    let skipped = 1 + usize::from(PACKAGE_RUNNERS.contains(&program.argv[0].as_str()));
    let operands = program
        .argv
        .iter()
        .filter(|word| !word.starts_with('-') && !word.is_empty())
        .skip(skipped);
    for word in operands.filter(|word| dir.join(word).exists()) {
        let path = Path::new(word.trim_start_matches("./"));
        let mut granted = program.may.read.iter().chain(&program.may.write);
        if !path.starts_with(PROGRAMS)
            && !path.starts_with("/usr")
            && !granted.any(|place| path.starts_with(place))
        {
            notices::notice(&display::sanitize_line(&format!(
                "warning: the sandbox hides `{word}` from the server `{}` (remedy: write its absolute path, and list it in \
                 `anthill.may.read` or `anthill.may.write`)",
                server.name
            )));
        }
    }
}

fn diff_lock_files(old: &McpLockFile, new: &McpLockFile) -> Vec<LockDiffRow> {
    let [old, new] = [old, new].map(|lock| {
        let tools = lock.servers.iter().flat_map(|(server, tools)| {
            tools
                .iter()
                .map(move |(name, tool)| (tool_name(server, name), tool))
        });
        tools.collect::<BTreeMap<_, _>>()
    });
    let names: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    let rows = names.into_iter().filter_map(|name| {
        let (tool, status) = match (old.get(name), new.get(name)) {
            (Some(old), Some(new)) => (new, if old == new { "unchanged" } else { "changed" }),
            (None, new) => (new?, "new"),
            (old, None) => (old?, "removed"),
        };
        Some(LockDiffRow {
            tool: name.clone(),
            effect: tool.effect.into(),
            status,
        })
    });
    rows.collect()
}

fn print(rows: &[LockDiffRow], console: &mut Console) -> Result<(), CommandFailure> {
    if console.is_json() {
        return console.document(&json!({ "tools": rows }));
    }
    let mut table = tables::table(["TOOL", "EFFECT", "STATUS"]);
    for row in rows {
        table.add_row([row.tool.as_str(), row.effect.as_str(), row.status]);
    }
    console.line(tables::render(&table))?;
    console.line(format!(
        "\nReview `{LOCK}`: models read its descriptions, and a `read` tool runs without approval."
    ))
}

fn fail_on_problems(problems: &[String]) -> Result<u8, CommandFailure> {
    if problems.is_empty() {
        return Ok(0);
    }
    Err(UserError::new(&codes::MCP_SERVER_FAILED, problems.join("; ")).into())
}
