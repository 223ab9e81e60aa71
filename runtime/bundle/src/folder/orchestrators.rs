//! Finds the delegates of agent files that list a coding assistant's tool for subagents, such as `Task`.

use std::sync::Arc;

use anthill_contracts::job::tool_names::resolve_alias;
use anthill_contracts::job::wait::DELEGATE;
use serde_json::Value;

use super::{BundleReader, names};
use crate::front_matter::{NameList, RoleFile, Tools};
use crate::roles::is_worker_role;

/// The depth of subtasks below an orchestrator. Several agents of a collection may each delegate to all others.
const DEPTH: u32 = 2;

/// Whether a tool's name is a coding assistant's name for `delegate`.
pub(super) fn is_subagent_tool(name: &str) -> bool {
    resolve_alias(name) == [DELEGATE]
}

/// Returns the patterns of the agents that a file may start, each with whether it allows them. A later pattern overrides an
/// earlier one. Returns `None` if the file lists no tool for subagents.
pub(super) fn subagent_rules(file: &RoleFile<'_>) -> Option<Vec<(String, bool)>> {
    let listed = match file.front.tools.as_ref()? {
        Tools::Names(names) => names.to_vec(),
        Tools::Switches(switches) => switches.keys().cloned().collect(),
    };
    let mut named = listed
        .iter()
        .map(|entry| entry.split_once('(').unwrap_or((entry, "*")));
    let (_, within) = named.find(|(tool, _)| is_subagent_tool(tool.trim()))?;
    let agents = file.keys.get("agents").and_then(Value::as_array);
    let allowed = match agents {
        Some(agents) => agents
            .iter()
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect(),
        None => NameList::List(vec![within.trim_end_matches(')').to_owned()]).to_vec(),
    };
    let mut rules: Vec<_> = allowed.into_iter().map(|name| (name, true)).collect();
    let permissions = file
        .keys
        .get("permission")
        .and_then(|rules| rules["task"].as_object());
    let permissions = permissions.into_iter().flatten();
    let mut permissions: Vec<_> = permissions
        .map(|(name, effect)| (name.clone(), effect == "allow"))
        .collect();
    permissions.sort_by_key(|(name, _)| (name != "*", !name.contains('*')));
    rules.extend(permissions);
    Some(rules)
}

fn matches_agent(pattern: &str, role: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, end)) => role.starts_with(&start.to_lowercase()) && role.ends_with(&end.to_lowercase()),
        None => names::role_name(Some(pattern), pattern).replace('-', "") == role.replace('-', ""),
    }
}

impl BundleReader<'_> {
    /// Lets each orchestrator delegate to the other agents that its file allows.
    pub(super) fn resolve_orchestrators(&mut self) {
        // A team that lists its delegates is complete as it is, and further ones could leave it without a lead.
        let is_team = self.parsed.bundle.lead().is_some();
        for (name, rules) in std::mem::take(&mut self.orchestrators) {
            let roles = &mut self.parsed.bundle.roles;
            let is_allowed = |role: &String| {
                let rule = rules.iter().rfind(|(pattern, _)| matches_agent(pattern, role));
                !is_team
                    && *role != name
                    && !self.primary_agents.contains(role)
                    && rule.is_some_and(|(_, allows)| *allows)
            };
            let members = roles
                .iter()
                .filter(|(_, role)| is_worker_role(role) && role.compose.is_none());
            let delegates: Vec<String> = members.map(|(name, _)| name.clone()).filter(is_allowed).collect();
            let Some(role) = roles.get_mut(&name).map(Arc::make_mut) else {
                continue;
            };
            if delegates.is_empty() {
                role.tools.retain(|tool| tool != DELEGATE);
                self.file = self.parsed.role_files.get(&name).cloned().unwrap_or_default();
                let message = "the role cannot delegate, because it has no subagents in this bundle";
                self.warn(
                    0,
                    message,
                    "run the folder that has all the agents, or list them in `anthill: {delegates: [..]}`",
                );
            } else {
                role.delegates = delegates;
                role.depth_max.get_or_insert(DEPTH);
            }
        }
    }
}

#[cfg(test)]
mod tests;
