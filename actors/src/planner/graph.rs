//! Algorithms on a plan's dependency graph.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::job::plan::{Plan, PlanNode};

/// Indexes the nodes by name. For a duplicate name, the first node wins.
pub(super) fn index_by_name(plan: &Plan) -> BTreeMap<&str, &PlanNode> {
    let mut nodes = BTreeMap::new();
    for node in plan.iter() {
        nodes.entry(node.id.as_str()).or_insert(node);
    }
    nodes
}

/// Returns the nodes that no other node depends on, in plan order.
pub(super) fn final_nodes(plan: &Plan) -> Vec<&PlanNode> {
    let needed: BTreeSet<&str> = plan
        .nodes
        .iter()
        .flat_map(|node| &node.deps)
        .map(String::as_str)
        .collect();
    plan.iter()
        .filter(|node| !needed.contains(node.id.as_str()))
        .collect()
}

/// Returns the names along a dependency cycle, with the first repeated at the end, or `None` if the plan is acyclic.
pub(super) fn find_cycle(plan: &Plan) -> Option<Vec<&str>> {
    let stuck = stuck_nodes(plan);
    let mut path: Vec<&str> = Vec::new();
    let mut at = *stuck.keys().next()?;
    while !path.contains(&at) {
        path.push(at);
        // Every stuck node depends on a stuck node, or it would have been removed.
        at = stuck
            .get(at)?
            .deps
            .iter()
            .map(String::as_str)
            .find(|dep| stuck.contains_key(dep))?;
    }
    let start = path.iter().position(|name| *name == at)?;
    let mut cycle = path.split_off(start);
    cycle.push(at);
    Some(cycle)
}

/// Returns the nodes that can never start because they are in a cycle or depend on one. Unknown dependencies are
/// ignored.
fn stuck_nodes(plan: &Plan) -> BTreeMap<&str, &PlanNode> {
    let mut waiting = index_by_name(plan);
    loop {
        let ready: Vec<&str> = waiting
            .values()
            .filter(|node| node.deps.iter().all(|dep| !waiting.contains_key(dep.as_str())))
            .map(|node| node.id.as_str())
            .collect();
        if ready.is_empty() {
            return waiting;
        }
        for name in ready {
            waiting.remove(name);
        }
    }
}
