//! An application's bundles: one generated for each agent, plus bundle directories. All of them include the
//! application's tools.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anthill_bundle::folder::{Files, MANIFEST};
use anthill_contracts::fault::UserError;
use anthill_contracts::job::bundle::{BundleRef, WorkerRun};
use anthill_contracts::job::conversation::CONVERSATION_TOOLS;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::supervision::Supervision;
use anthill_contracts::ports::tool::BundleTool;
use anthill_supervisors::node::OpenBundle;
use serde_json::json;

use crate::bundles;

/// The placeholder parent directory of the generated bundles. No such directory can exist.
const AGENTS_DIR: &str = "/dev/null/agents";

/// The ID of the only plan node in a generated bundle.
pub(super) const PLAN_NODE: &str = "rust-agent";

/// The members and supervision strategy of each team, keyed by its lead.
pub(super) type Teams = BTreeMap<String, (Vec<String>, Supervision)>;

/// Returns the placeholder path of an agent's bundle.
pub(super) fn agent_bundle_path(agent: &str) -> PathBuf {
    Path::new(AGENTS_DIR).join(agent)
}

/// Whether a job uses an agent's generated bundle.
pub(super) fn uses_agent_bundle(spec: &JobSpec) -> bool {
    matches!(&spec.bundle, Some(BundleRef::Folder(path)) if path.starts_with(AGENTS_DIR))
}

/// Generates the agents' bundles and returns the function that the node uses to open bundles.
pub(super) fn bundle_opener(
    agents: &[String],
    teams: &Teams,
    tools: BTreeMap<String, BundleTool>,
    worker: &WorkerRun,
) -> Result<OpenBundle, UserError> {
    let mut named = teams
        .iter()
        .flat_map(|(lead, (members, _))| members.iter().chain([lead]));
    if let Some(name) = named.find(|name| !agents.contains(name)) {
        return Err(super::invalid(format!(
            "a team names `{name}`, which is not an agent: add it with `Builder::agent`"
        )));
    }
    let mut own = BTreeMap::new();
    for agent in agents {
        let path = agent_bundle_path(agent);
        let bundle =
            bundles::open_with_tools(&path, Some(generate_files(agent, teams, &tools, worker)), &tools)?;
        own.insert(path, bundle);
    }
    Ok(Arc::new(move |path| match own.get(path) {
        Some(bundle) => Ok(bundle.clone()),
        None => bundles::open_with_tools(path, None, &tools),
    }))
}

fn generate_files(
    agent: &str,
    teams: &Teams,
    tools: &BTreeMap<String, BundleTool>,
    worker: &WorkerRun,
) -> Files {
    let plan = format!("[[nodes]]\nid = \"{PLAN_NODE}\"\nkind = \"agent\"\nrole = \"{agent}\"\n");
    let mut files = Files::from([
        (MANIFEST.to_owned(), format!("name = \"{agent}\"\n").into_bytes()),
        ("plans/default.toml".to_owned(), plan.into_bytes()),
    ]);
    let mut roles = vec![agent];
    while let Some(role) = roles.pop() {
        // The front matter is written as JSON, which is valid YAML.
        let mut front = json!({
            "description": "Runs in the application.",
            "tools": tools.keys().map(String::as_str).chain(CONVERSATION_TOOLS).collect::<BTreeSet<_>>(),
            "anthill": { "run": { "worker": worker }, "input": "none", "output": "json" },
        });
        let team = teams.get(role);
        if let Some((members, supervision)) = team {
            front["anthill"]["delegates"] = json!(members);
            front["anthill"]["supervise"] = json!(supervision);
        }
        let text = format!("---\n{front}\n---\n");
        if files
            .insert(format!("roles/{role}.md"), text.into_bytes())
            .is_none()
        {
            roles.extend(
                team.into_iter()
                    .flat_map(|(members, _)| members)
                    .map(String::as_str),
            );
        }
    }
    files
}
