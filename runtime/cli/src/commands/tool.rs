//! `anthill tool try`: calls one tool once. The call runs as a job, so policy, holds and the effect ledger apply as to
//! any other call.

use std::path::PathBuf;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::spec::JobSpec;
use anthill_text::long_integer::quote_long_integers;
use clap::Subcommand;
use serde_json::{Map, Value, json};

use super::GlobalOptions;
use crate::console::{CommandFailure, Console};
use crate::session::JobSession;
use crate::view::Audience;
use crate::{blocking, bundles};

/// `anthill tool`.
#[derive(Debug, Subcommand)]
pub enum ToolCommand {
    /// Call a tool once, under the policy, and print its result; a write is really sent
    Try {
        /// Bundle directory
        bundle: PathBuf,
        /// The tool's name
        tool: String,
        /// Its arguments, as a JSON object
        #[arg(default_value = "{}")]
        arguments: String,
        /// Record a write without sending it
        #[arg(long)]
        draft: bool,
    },
}

pub(super) fn run(
    common: &GlobalOptions,
    command: ToolCommand,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let ToolCommand::Try {
        bundle,
        tool,
        arguments,
        draft,
    } = command;
    let usage = |message: String| UserError::new(&codes::USAGE, message);
    let given: Map<String, Value> =
        serde_json::from_str(&quote_long_integers(&arguments)).map_err(|error| {
            usage(format!(
                "invalid arguments: expected a JSON object such as '{{\"order\": 7}}' ({error})"
            ))
        })?;
    let roles = bundles::open(&bundle)?;
    let tools = &roles.bundle().tools;
    if !tools.contains_key(&tool) {
        let known: Vec<&str> = tools.keys().map(String::as_str).collect();
        return Err(usage(format!(
            "unknown tool `{tool}`; the bundle has: [{}]",
            known.join(", ")
        ))
        .into());
    }
    if let Some(problem) = roles.argument_error(&tool, &Value::Object(given.clone())) {
        return Err(usage(problem).into());
    }
    let spec = json!({
        "name": "tool-try",
        "goal": format!("Call `{tool}`."),
        "bundle": bundle,
        "shape": "plan",
        "plan": { "nodes": [{ "id": "try", "kind": "tool", "tool": tool, "given": given }] },
        "work": { "attempts_max": 1 },
        "knowledge": { "use": false },
        "draft": draft,
    });
    let spec: JobSpec =
        serde_json::from_value(spec).map_err(|error| UserError::new(&codes::DEFECT, error))?;
    let setting = common.load_settings(None)?;
    let audience = Audience::of(console, true);
    blocking::block_on_all_cores(async {
        let session = JobSession::open(&setting, audience, console, || Ok(setting.config.clone())).await?;
        Box::pin(session.try_tool(spec)).await
    })
}
