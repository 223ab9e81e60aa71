//! Subplan expansion: a `subplan` node is expanded to the nodes of another plan in the bundle.
//!
//! These nodes join the job's plan before it starts, under the same lead and budget. Subplans are not separate jobs,
//! because that would duplicate budgets, cancellation, resumption and partial results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_bundle::parse_file::hint;
use anthill_contracts::id::NAME_CHARS_MAX;
use anthill_contracts::job::bundle::{Bundle, tool_role_name};
use anthill_contracts::job::plan::{NODES_MAX, NodeKind, Plan, PlanNode};

use super::result_node;
use super::validate::PlanViolation;

/// Maximum nesting depth of subplans.
const DEPTH_MAX: usize = 8;

/// Inserts each subplan's nodes before the `subplan` node, and sets the role of each `tool` node. Also returns the
/// violations found while doing so.
pub fn expand(plan: &Plan, bundle: &Bundle) -> (Plan, Vec<PlanViolation>) {
    let plan = &merge_after_into_deps(plan);
    let used_names = plan.iter().map(|node| node.id.clone()).collect();
    let mut growing = PlanExpander {
        bundle,
        used_names,
        nodes: Vec::new(),
        source_node: "",
        violations: Vec::new(),
    };
    for node in plan.iter() {
        growing.source_node = &node.id;
        if node.within.is_some() {
            let id = &node.id;
            growing.report(
                format!("`{id}` has `within`, which only the runtime sets"),
                "remove it",
            );
        }
        if node.kind == NodeKind::Tool && node.role.is_some() && node.role != tool_role(node) {
            let id = &node.id;
            growing.report(
                format!("`{id}` has a role, but a `tool` is called without an agent"),
                "remove it",
            );
        }
        growing.add_node(node.clone(), &[]);
    }
    let expanded = Plan {
        on_failure: plan.on_failure,
        ..growing.nodes.into_iter().collect()
    };
    (expanded, growing.violations)
}

/// Copies each node's `after` into its `deps`, which the scheduler reads. A node listed in both is an ordinary
/// dependency.
fn merge_after_into_deps(plan: &Plan) -> Plan {
    let mut plan = plan.clone();
    for node in plan.nodes.iter_mut().filter(|node| !node.after.is_empty()) {
        let PlanNode { after, deps, .. } = Arc::make_mut(node);
        after.retain(|name| !deps.contains(name));
        deps.splice(..0, after.iter().cloned());
    }
    plan
}

/// Returns the role of a node that calls a tool.
fn tool_role(node: &PlanNode) -> Option<String> {
    node.tool.as_deref().map(tool_role_name)
}

/// Reverses [`expand`]. If a subplan has completed a round, its `rounds_max` and `instructions` apply to the next
/// round.
pub fn collapse(plan: &Plan) -> Plan {
    let own = plan
        .iter()
        .filter(|node| node.within.is_none() && node.part.is_none())
        .cloned();
    own.map(|mut node| {
        node.deps.retain(|dep| !node.after.contains(dep));
        node.after
            .retain(|name| plan.node(name).is_some_and(|other| other.part.is_none()));
        match node.kind {
            NodeKind::Subplan => drop(node.deps.pop()),
            NodeKind::Tool => node.role = None,
            _ => {}
        }
        node
    })
    .collect()
}

/// Expands one more round of a subplan. Returns the new nodes, and the subplan node that waits for them.
///
/// `earlier` names the previous round's result node, if any. The new round receives that result so that it
/// can improve on it. The new nodes avoid the names in `used_names`.
pub fn expand_next_round(
    node: &PlanNode,
    bundle: &Bundle,
    used_names: BTreeSet<String>,
    earlier: Option<String>,
) -> Option<(Vec<PlanNode>, PlanNode)> {
    let mut outside = node.clone();
    outside.deps.pop();
    let given = PlanNode {
        deps: outside.deps.iter().cloned().chain(earlier).collect(),
        ..outside.clone()
    };
    let mut growing = PlanExpander {
        bundle,
        used_names,
        nodes: Vec::new(),
        source_node: &node.id,
        violations: Vec::new(),
    };
    growing.add_node(given, &[]);
    let last = growing.nodes.pop().filter(|_| growing.violations.is_empty())?;
    outside.deps.push(last.deps.last()?.clone());
    Some((growing.nodes, outside))
}

struct PlanExpander<'a> {
    bundle: &'a Bundle,
    used_names: BTreeSet<String>,
    nodes: Vec<PlanNode>,
    /// The node of the original plan that is being expanded.
    source_node: &'a str,
    violations: Vec<PlanViolation>,
}

impl<'a> PlanExpander<'a> {
    fn report(&mut self, message: String, remedy: &'static str) {
        self.violations.push(PlanViolation {
            node: Some(self.source_node.to_owned()),
            message,
            remedy,
        });
    }

    /// Adds a node, preceded by its inner nodes if it is a subplan. `path` names the enclosing plans.
    fn add_node(&mut self, mut node: PlanNode, path: &[&'a str]) {
        if node.part.is_some() {
            self.report(
                format!("`{}` has `part`, which only the runtime sets", node.id),
                "remove it",
            );
        }
        if node.kind == NodeKind::Subplan
            && let Some(result) = self.add_subplan_nodes(&node, path)
        {
            node.deps.push(result);
        }
        if node.kind == NodeKind::Tool {
            node.role = tool_role(&node);
        }
        self.nodes.push(node);
    }

    /// Adds a subplan's nodes and returns the name of its result node.
    fn add_subplan_nodes(&mut self, outer: &PlanNode, path: &[&'a str]) -> Option<String> {
        let (name, plan) = self.resolve_plan(outer, path)?;
        let plan = &merge_after_into_deps(plan);
        let Some(result) = result_node(plan) else {
            let id = &outer.id;
            let message = format!("`{id}` uses the plan `{name}`, which must end in exactly one node");
            self.report(message, "add a final node that depends on the others");
            return None;
        };
        if result.kind == NodeKind::Map {
            let id = &outer.id;
            let message = format!("`{id}` uses the plan `{name}`, which ends in a map");
            self.report(message, "add a `reduce` to it");
            return None;
        }
        let names: BTreeMap<&str, String> = plan
            .iter()
            .map(|node| (node.id.as_str(), self.reserve_name(&outer.id, &node.id)))
            .collect();
        let renamed = |name: &String| names.get(name.as_str()).unwrap_or(name).clone();
        let path: Vec<&str> = path.iter().copied().chain([name]).collect();
        for inner in plan.iter() {
            let mut node = inner.renamed(renamed);
            let is_list = |node: &PlanNode| node.kind == NodeKind::List && node.over.is_none();
            let begins = inner.deps.iter().all(|dep| plan.node(dep).is_some_and(is_list));
            if begins && !is_list(inner) {
                // The subplan's entry nodes inherit its inputs.
                node.deps.extend(outer.deps.iter().cloned());
                node.after.extend(outer.after.iter().cloned());
                node.when = node.when.or_else(|| outer.when.clone());
                if node.reads_instructions() {
                    let asked = [&outer.instructions, &inner.instructions].into_iter().flatten();
                    let asked: Vec<&str> = asked.map(String::as_str).collect();
                    node.instructions = Some(asked.join("\n")).filter(|text| !text.is_empty());
                }
            }
            node.within = Some(outer.id.clone());
            self.add_node(node, &path);
        }
        Some(renamed(&result.id))
    }

    fn resolve_plan(&mut self, node: &PlanNode, path: &[&str]) -> Option<(&'a str, &'a Plan)> {
        let id = &node.id;
        let Some(name) = &node.plan else {
            let message = format!("`{id}` is a subplan without `plan`");
            self.report(message, "name a plan of the bundle");
            return None;
        };
        let plans = &self.bundle.plans;
        let Some((name, plan)) = plans.get_key_value(name) else {
            let known: Vec<&str> = plans.keys().map(String::as_str).collect();
            let hint = hint(name, &known);
            let name: String = name.chars().take(NAME_CHARS_MAX).collect();
            let message = format!("`{id}` uses the plan `{name}`, which the bundle does not have{hint}");
            self.report(message, "add `plans/NAME.toml`, or name another plan");
            return None;
        };
        let flaw = if path.contains(&name.as_str()) {
            "which contains itself"
        } else if path.len() >= DEPTH_MAX || self.nodes.len() + plan.nodes.len() > NODES_MAX {
            "which makes the plan too large"
        } else {
            return Some((name, plan));
        };
        let message = format!("`{id}` uses the plan `{name}`, {flaw}");
        self.report(message, "inline its nodes, or nest fewer plans");
        None
    }

    /// Reserves a unique name of the form `OUTER-INNER`.
    fn reserve_name(&mut self, outer: &str, inner: &str) -> String {
        let name = format!("{outer}-{inner}");
        let name = unique_name(&name, 2, &self.used_names);
        self.used_names.insert(name.clone());
        name
    }
}

/// Returns `name` if it is unused and short enough. Otherwise returns the first unused `NAME-N`, counting up from `from`.
pub fn unique_name(name: &str, from: u32, taken: &BTreeSet<String>) -> String {
    if name.len() <= NAME_CHARS_MAX && !taken.contains(name) {
        return name.to_owned();
    }
    let numbered = |number: u32| {
        let ending = format!("-{number}");
        let kept: String = name.chars().take(NAME_CHARS_MAX - ending.len()).collect();
        kept + &ending
    };
    let mut names = (from..=u32::MAX).map(numbered);
    let free = names.find(|name| !taken.contains(name));
    free.unwrap_or_else(|| name.to_owned())
}

#[cfg(test)]
mod tests;
