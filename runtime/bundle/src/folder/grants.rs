//! Resolves a role's tools from `tools`, `disallowedTools` and `permission`, accepting the tool names that coding
//! assistants use.
//!
//! A restriction that cannot be enforced, such as a path pattern or `ask`, withholds the whole tool.

use std::collections::BTreeSet;

use anthill_contracts::job::bundle::EVERY_TOOL;
use anthill_contracts::job::tool_names::{DEFAULTS, SKILL, aliases, full_mcp_tool_name, resolve_alias};
use anthill_contracts::job::wait::DELEGATE;
use anthill_contracts::job::workspace::BASH;
use anthill_contracts::ports::tool::ToolRun;
use serde_json::Value;

use super::lock::tool_name;
use super::orchestrators::is_subagent_tool;
use super::skills::READ_SKILL;
use super::{BundleReader, TOOLS, names};
use crate::front_matter::{AnthillKeys, NameList, RoleFile, Tools};
use crate::parse_file::{self, hint};
use crate::roles::{CODE_TOOLS, wildcard_exclusions};

/// The built-in tools that return the contents of files.
const CONTENT_TOOLS: [&str; 6] = ["bash", "edit_file", "grep", "read_file", "search", "show_changes"];

/// Coding assistants' tools that only run tests or tasks, or manage a running command (wait, stop, fetch output).
/// Listing one grants nothing, and a role with `bash` does not need them.
const BASH_HELPER_TOOLS: &str = "bashoutput killbash killshell awaitterminal getterminaloutput gettaskoutput terminallastcommand \
                             runtask runtests testfailure";

/// One entry of `disallowedTools`, `permission` or a `tools` map.
struct PermissionRule {
    /// A tool's name or alias; `*` matches any text.
    name: String,
    effect: PermissionEffect,
    /// Whether the rule applies only to some paths.
    is_scoped: bool,
    line: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PermissionEffect {
    Allow,
    Ask,
    Deny,
}

impl BundleReader<'_> {
    /// Returns the tools that a role may call.
    pub(super) fn granted_tools(&mut self, file: &RoleFile<'_>) -> Vec<String> {
        let mut granted = self.listed_tools(file);
        if file
            .front
            .anthill
            .as_ref()
            .is_some_and(|own| !own.delegates.is_empty())
            && !self.is_bundle_tool(DELEGATE)
        {
            granted.insert(DELEGATE.to_owned());
        }
        let is_coding_agent = file
            .front
            .anthill
            .as_ref()
            .is_some_and(AnthillKeys::runs_coding_agent);
        if is_coding_agent && !granted.iter().any(|tool| DEFAULTS.contains(&tool.as_str())) {
            granted.extend(self.available_built_ins(&DEFAULTS));
        }
        self.warn_ungranted_writes(
            &granted.iter().cloned().collect::<Vec<_>>(),
            file.line_of("tools"),
        );
        let mut reachable = granted.clone();
        if reachable.remove(EVERY_TOOL) {
            let excluded: Vec<&str> = wildcard_exclusions(&self.parsed.bundle).collect();
            reachable.extend(
                self.all_tool_names()
                    .into_iter()
                    .filter(|tool| !excluded.contains(&tool.as_str())),
            );
        }
        let rules = self.permission_rules(file);
        let withheld = self.withheld_tools(file, &rules, &reachable);
        if !withheld.is_empty() {
            granted = &reachable - &withheld;
        }
        granted.into_iter().collect()
    }

    /// Returns the names of the built-in and bundle-defined tools.
    fn all_tool_names(&self) -> BTreeSet<String> {
        // An invalid tool file is reported separately.
        let own = self.files_in(TOOLS, ".toml").into_iter().map(|(_, name, _)| name);
        let others = self.runtime.tools.iter().chain(self.parsed.bundle.tools.keys());
        others.cloned().chain(own).collect()
    }

    /// Filters `tools` to the built-in ones that exist and that the bundle does not override.
    fn available_built_ins(&self, tools: &[&str]) -> Vec<String> {
        let exists = |tool: &&&str| self.runtime.tools.contains(**tool) && !self.is_bundle_tool(tool);
        tools
            .iter()
            .filter(exists)
            .map(|tool| (*tool).to_owned())
            .collect()
    }

    /// Returns the MCP or skill tools that `name` refers to. `name` may be `Skill`, an MCP server (meaning all its
    /// tools), or one MCP tool, written as its full name or in Copilot's `SERVER/TOOL` form.
    fn tool_group(&self, name: &str) -> Vec<String> {
        let tools = self
            .parsed
            .bundle
            .tools
            .iter()
            .filter(|(_, tool)| match &tool.run {
                ToolRun::Mcp(call) => {
                    let server = &call.server.name;
                    let all = tool_name(&call.server.name, "");
                    let of_copilot = name.strip_prefix(server).and_then(|rest| rest.strip_prefix('/'));
                    name.strip_suffix('*') == Some(&all)
                        || all.strip_suffix("__") == Some(name)
                        || name == full_mcp_tool_name(server, &call.tool)
                        || of_copilot.is_some_and(|rest| rest == "*" || rest == call.tool)
                }
                ToolRun::SkillText(_) | ToolRun::SkillScript(_) => name.eq_ignore_ascii_case(SKILL),
                ToolRun::Program(_)
                | ToolRun::Http(_)
                | ToolRun::ApplyPatch(_)
                | ToolRun::Function { .. } => false,
            });
        tools.map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn is_bundle_tool(&self, name: &str) -> bool {
        let tool = self.parsed.bundle.tools.get(name);
        tool.is_some_and(|tool| matches!(tool.run, ToolRun::Function { .. }))
            || self.files.contains_key(&format!("{TOOLS}/{name}.toml"))
    }

    /// Returns the tools that `tools` grants, before restrictions.
    fn listed_tools(&mut self, file: &RoleFile<'_>) -> BTreeSet<String> {
        let line = file.line_of("tools");
        let catalog = self.all_tool_names();
        let is_of_assistant = !self.layout.uses_roles_folder() || names::has_agent_ending(&self.file);
        let (listed, has_defaults) = match &file.front.tools {
            Some(Tools::Names(names)) => (names.to_vec(), false),
            Some(Tools::Switches(switches)) => {
                let enabled = switches
                    .iter()
                    .filter(|(name, is_on)| **is_on && !name.contains('*'));
                (enabled.map(|(name, _)| name.clone()).collect(), true)
            }
            None if file.keys.contains_key("tools") => {
                self.warn(
                    line,
                    "`tools` has no value, so the role has no tools",
                    "write `tools: []`, or remove the key",
                );
                (Vec::new(), false)
            }
            // A plain prompt in `roles/` is not a coding assistant's agent file, so it gets no default tools.
            None => (Vec::new(), is_of_assistant || file.describes_agent()),
        };
        let mut granted = BTreeSet::new();
        if has_defaults && file.is_agent_file() {
            granted.extend(self.available_built_ins(&DEFAULTS));
            granted.extend(
                self.tool_group(SKILL)
                    .into_iter()
                    .filter(|tool| tool == READ_SKILL),
            );
        }
        // `search` and `*` cover more tools in a coding assistant than in anthill.
        let is_ours = |name: &String| name == EVERY_TOOL || catalog.contains(name);
        let is_foreign = file.is_agent_file() && (is_of_assistant || !listed.iter().all(is_ours));
        let mut unknown = Vec::new();
        for entry in listed {
            let (name, is_scoped) = split_path_pattern(&entry);
            let is_exact = is_ours(&name);
            let aliased = match resolve_alias(&name) {
                _ if is_exact && (!is_foreign || self.is_bundle_tool(&name)) => Vec::new(),
                _ if name == EVERY_TOOL => self.available_built_ins(&CODE_TOOLS),
                tools => [self.available_built_ins(tools), self.tool_group(&name)].concat(),
            };
            if !is_exact && aliased.is_empty() {
                unknown.push(entry);
            } else if is_scoped && !is_subagent_tool(&name) {
                self.warn(
                    line,
                    format!("`{entry}` is not granted: path patterns cannot be enforced"),
                    PATTERN_REMEDY,
                );
            } else {
                granted.extend(aliased.into_iter().chain(is_exact.then_some(name)));
            }
        }
        if granted.contains(BASH) {
            unknown.retain(|tool| {
                let name = tool.rsplit('/').next().unwrap_or(tool);
                !BASH_HELPER_TOOLS
                    .split(' ')
                    .any(|part| part.eq_ignore_ascii_case(name))
            });
        }
        unknown.retain(|tool| !self.report_if_invalid_tool(tool, line));
        self.report_unknown_tools(file, &unknown, &catalog);
        granted
    }

    /// Reports an error if `tool` has a file in `tools/` that could not be loaded, and returns whether that
    /// is the case. This is never just a warning, because the role must not run without the tool.
    fn report_if_invalid_tool(&mut self, tool: &str, line: usize) -> bool {
        let errors = &mut self.parsed.flaws;
        if let Some(error) = self.invalid_functions.get(tool) {
            self.parsed.warnings.retain(|warning| warning != error);
            errors.retain(|known| known != error);
            errors.push(error.clone());
            return true;
        }
        let paths = [".toml", ".py"].map(|ending| format!("tools/{tool}{ending}"));
        let Some(path) = paths.iter().find(|path| self.files.contains_key(*path)) else {
            return false;
        };
        if !errors.iter().any(|error| error.file == *path) {
            self.parsed.warnings.retain(|warning| warning.file != *path);
            let function = tool.replace('-', "_");
            self.error(
                line,
                format!("`{path}` has no function `{function}`"),
                "give the function the name of its file",
            );
        }
        true
    }

    /// Reports unknown tools: one error each if the role file has an `anthill` key, and otherwise a single warning.
    fn report_unknown_tools(&mut self, file: &RoleFile<'_>, unknown: &[String], catalog: &BTreeSet<String>) {
        let advice = unknown.iter().find_map(|tool| match tool {
            _ if tool.starts_with("mcp__") => {
                Some("run `anthill bundle lock` in the directory of its server's `.mcp.json`")
            }
            _ if tool.eq_ignore_ascii_case(SKILL) => {
                Some("add `skills/NAME/SKILL.md` or `.claude/skills/NAME/SKILL.md`, or remove it")
            }
            _ => None,
        });
        let line = file.line_of("tools");
        let remedy = advice.unwrap_or("use a known tool, or remove it");
        let known: Vec<&str> = catalog.iter().map(String::as_str).collect();
        let single = |tool: &String| format!("unknown tool `{tool}`{}", hint(tool, &known));
        match unknown {
            _ if file.front.anthill.is_some() => unknown
                .iter()
                .for_each(|tool| self.error(line, single(tool), remedy)),
            [] => {}
            [tool] => self.warn(line, single(tool), remedy),
            tools => {
                let message = format!("unknown tools `{}` are not offered", tools.join("`, `"));
                self.warn(
                    line,
                    message,
                    advice.unwrap_or("make sure that the role can work without them"),
                );
            }
        }
    }

    /// Returns a role's rules, in the order in which they apply.
    fn permission_rules(&mut self, file: &RoleFile<'_>) -> Vec<PermissionRule> {
        let mut rules = Vec::new();
        for key in ["tools", "permission", "permissions"] {
            let value = file
                .keys
                .get(key)
                .filter(|value| key != "tools" || value.is_object());
            let line = file.line_of(key);
            let found = value.map_or(Some(Vec::new()), |value| parse_permissions(value, line));
            if found.is_none() {
                let remedy = "write entries such as `read: deny`, or use `disallowedTools`";
                self.warn(
                    line,
                    format!("`{key}` is ignored: its form is not recognised"),
                    remedy,
                );
            }
            rules.extend(found.into_iter().flatten());
        }
        let line = file.line_of("disallowedTools");
        for entry in file.front.disallowed_tools.iter().flat_map(NameList::to_vec) {
            let (name, is_scoped) = split_path_pattern(&entry);
            let catalog = self.all_tool_names();
            let known = catalog
                .iter()
                .map(String::as_str)
                .chain(["Read", "Grep", "Glob", "Write", "Edit", "Bash"]);
            let known = known.filter(|known| strsim::damerau_levenshtein(known, &name) <= 1);
            if let Some(meant) =
                parse_file::nearest(&name, known).filter(|_| self.covered_tools(file, &name).is_empty())
            {
                self.warn(
                    line,
                    format!("unknown tool `{name}`; did you mean `{meant}`?"),
                    "correct the name",
                );
            }
            rules.push(PermissionRule {
                name,
                effect: PermissionEffect::Deny,
                is_scoped,
                line,
            });
        }
        rules
    }

    /// Returns the tools that the rules withhold from a role. A later `allow` rule can restore a tool that
    /// was withheld by a wildcard, but not one that was withheld by name.
    fn withheld_tools(
        &mut self,
        file: &RoleFile<'_>,
        rules: &[PermissionRule],
        reachable: &BTreeSet<String>,
    ) -> BTreeSet<String> {
        let mut by_name = BTreeSet::new();
        let mut by_wildcard = BTreeSet::new();
        for rule in rules {
            let mut tools = self.covered_tools(file, &rule.name);
            if rule.is_scoped && rule.effect != PermissionEffect::Allow && tools.contains("read_file") {
                tools.extend(self.available_built_ins(&CONTENT_TOOLS));
            }
            tools.retain(|tool| reachable.contains(tool));
            match (rule.effect, rule.is_scoped) {
                (PermissionEffect::Allow, false) => by_wildcard = &by_wildcard - &tools,
                (PermissionEffect::Allow, true) => {
                    tools.retain(|tool| by_name.contains(tool) || by_wildcard.contains(tool));
                }
                (_, false) if rule.name.contains('*') => by_wildcard.extend(tools.clone()),
                _ => by_name.extend(tools.clone()),
            }
            let (cause, remedy) = match rule.effect {
                _ if tools.is_empty() => continue,
                _ if rule.is_scoped => ("path patterns cannot be enforced", PATTERN_REMEDY),
                PermissionEffect::Ask => ("`ask` cannot be enforced", "use `allow` or `deny`"),
                PermissionEffect::Allow | PermissionEffect::Deny => continue,
            };
            let tools = Vec::from_iter(tools).join("`, `");
            self.warn(
                rule.line,
                format!("the rule for `{}` withholds `{tools}`: {cause}", rule.name),
                remedy,
            );
        }
        &by_name | &by_wildcard
    }

    /// Returns the tools that a name in a rule covers, ignoring case.
    fn covered_tools(&self, file: &RoleFile<'_>, name: &str) -> BTreeSet<String> {
        if self.is_bundle_tool(name) || (!file.is_agent_file() && self.runtime.tools.contains(name)) {
            return BTreeSet::from([name.to_owned()]);
        }
        let pattern = name.to_lowercase();
        let matches = |name: &str| match pattern.split_once('*') {
            Some((start, end)) => {
                name.starts_with(start) && name.ends_with(end.rsplit('*').next().unwrap_or(end))
            }
            None => name == pattern,
        };
        let full_name = |tool: &str| match &self.parsed.bundle.tools.get(tool)?.run {
            ToolRun::Mcp(call) => Some(full_mcp_tool_name(&call.server.name, &call.tool)),
            _ => None,
        };
        let matching = aliases().filter(|(names, _)| names.split(' ').any(matches));
        let aliased = matching.flat_map(|(_, tools)| self.available_built_ins(tools));
        self.all_tool_names()
            .into_iter()
            .filter(|tool| {
                matches(&tool.to_lowercase())
                    || full_name(tool).is_some_and(|name| matches(&name.to_lowercase()))
            })
            .chain(self.tool_group(name))
            .chain(
                self.tool_group(SKILL)
                    .into_iter()
                    .filter(|tool| pattern == "bash" && tool != READ_SKILL),
            )
            .chain(aliased)
            .collect()
    }
}

const PATTERN_REMEDY: &str =
    "remove the pattern, and select files with `include` and `exclude` in the job's `inputs`";

/// Splits an entry such as `Read(./src/**)` into the tool's name and whether it is limited to some paths.
fn split_path_pattern(entry: &str) -> (String, bool) {
    let (name, pattern) = entry.split_once('(').unwrap_or((entry, "*"));
    (
        name.trim().to_owned(),
        restricts_paths(pattern.trim_end_matches(')')),
    )
}

fn restricts_paths(pattern: &str) -> bool {
    !matches!(pattern.trim().trim_start_matches("./"), "" | "*" | "**" | "**/*")
}

/// Parses permissions. They may be a single `allow`, `ask` or `deny`, a map from tools (and optionally path patterns)
/// to those values, or a list of rules. In a map, wildcard names apply first.
fn parse_permissions(value: &Value, line: usize) -> Option<Vec<PermissionRule>> {
    let rule = |name: &str, pattern: &str, effect: &Value| PermissionRule {
        name: name.to_owned(),
        effect: match (effect.as_str(), effect.as_bool()) {
            (Some("allow"), _) | (_, Some(true)) => PermissionEffect::Allow,
            (Some("ask"), _) => PermissionEffect::Ask,
            _ => PermissionEffect::Deny,
        },
        is_scoped: restricts_paths(pattern),
        line,
    };
    match value {
        Value::Null => Some(Vec::new()),
        Value::String(effect) => ["allow", "ask", "deny"]
            .contains(&effect.as_str())
            .then(|| vec![rule("*", "*", value)]),
        Value::Object(tools) => {
            let mut rules = Vec::new();
            // Patterns under `task` select subagents.
            for (name, effect) in tools
                .iter()
                .filter(|(name, effect)| *name != "task" || !effect.is_object())
            {
                match effect.as_object() {
                    Some(patterns) => rules.extend(
                        patterns
                            .iter()
                            .map(|(pattern, effect)| rule(name, pattern, effect)),
                    ),
                    None => rules.push(rule(name, "*", effect)),
                }
            }
            rules.sort_by_key(|rule| !rule.name.contains('*'));
            Some(rules)
        }
        Value::Array(rules) => {
            let read = |entry: &Value| {
                let pattern = entry["resource"].as_str().unwrap_or("*");
                Some(rule(entry["action"].as_str()?, pattern, &entry["effect"]))
            };
            rules.iter().map(read).collect()
        }
        Value::Bool(_) | Value::Number(_) => None,
    }
}

#[cfg(test)]
mod tests;
