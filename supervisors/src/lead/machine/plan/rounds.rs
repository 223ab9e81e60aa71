//! Subplans that repeat until their result meets their `until` condition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_actors::planner;
use anthill_bundle::roles::Roles;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::{NodeKind, Plan, PlanNode, PlanPatch, ROUNDS_DEFAULT};

use super::plan_progress::{NodePhase, PlanProgress};
use crate::lead::machine::journal::buffer::JournalBuffer;
use crate::lead::machine::mutants::LeadMutants;

/// Maximum length, in characters, of one reflection: a note on why an earlier round did not pass. There are fewer than
/// [`anthill_contracts::job::plan::ROUNDS_MAX`] of them.
const REFLECTION_CHARS_MAX: usize = 500;

/// Adds rounds to repeating subplans.
#[derive(Debug)]
pub(crate) struct SubplanRounds<'a> {
    pub(crate) journal: &'a mut JournalBuffer,
    pub(crate) roles: &'a Roles,
    pub(crate) nodes: &'a BTreeMap<usize, NodePhase>,
    pub(crate) mutants: LeadMutants,
}

impl SubplanRounds<'_> {
    fn progress(&self) -> PlanProgress<'_> {
        PlanProgress {
            job: &self.journal.job,
            nodes: self.nodes,
            mutants: self.mutants,
        }
    }

    /// Starts another round of a subplan if it may have one, and returns whether it did. If `reason` is `None`, the
    /// last round failed, and that failure is used as the reason.
    pub(crate) fn try_next_round(&mut self, index: usize, node: &PlanNode, reason: Option<&str>) -> bool {
        let rounds = 1 + reflections(node, &node.id).count();
        let may_have_more = rounds < node.rounds_max.unwrap_or(ROUNDS_DEFAULT) as usize;
        let result = node
            .deps
            .last()
            .and_then(|result| self.journal.job.node_index(result));
        let Some(result) = result.filter(|_| is_repeated(node) && may_have_more) else {
            return false;
        };
        let outside = &node.deps[..node.deps.len() - 1];
        let stands = |dep: &String| {
            self.journal
                .job
                .node_index(dep)
                .is_some_and(|dep| self.progress().node_succeeded(dep))
        };
        let job = &self.journal.job;
        let is_inside = |task_id| {
            job.plan
                .as_ref()
                .zip(job.node_of(task_id))
                .is_some_and(|(plan, (_, inner))| is_within(plan, inner, &node.id))
        };
        let mut entries = job.calls.entries().iter();
        // Start no round after an irreversible write or a write in doubt. The round's new tasks would not be
        // blocked by it, and could repeat it.
        let is_final = entries.any(|entry| {
            (entry.forbids_retry() || entry.state == CallState::InDoubt) && is_inside(entry.task_id)
        });
        if is_final || job.has_node_begun(index) || !outside.iter().all(stands) {
            return false;
        }
        let reason = reason.map_or_else(
            || {
                self.progress()
                    .describe_failure(self.progress().failure_origin(result))
            },
            str::to_owned,
        );
        let told = PlanNode {
            instructions: Some(with_reflection(node, &reason)),
            ..node.clone()
        };
        let earlier = node
            .deps
            .last()
            .filter(|_| self.progress().node_succeeded(result))
            .cloned();
        self.add_round(&told, earlier, reason)
    }

    /// Restarts a subplan from its first round, because its inputs have changed.
    pub(crate) fn restart_rounds(&mut self, index: usize) {
        let Some(node) = self.progress().plan_node(index).cloned() else {
            return;
        };
        let own = node.instructions.iter().flat_map(|text| text.lines());
        let told = reflection_prefix(&node.id);
        let own: Vec<&str> = own.filter(|line| !line.starts_with(&told)).collect();
        let fresh = PlanNode {
            instructions: Some(own.join("\n")).filter(|text| !text.is_empty()),
            ..PlanNode::clone(&node)
        };
        self.add_round(&fresh, None, "its inputs changed".to_owned());
    }

    /// Replaces a subplan's last round with a new one.
    fn add_round(&mut self, node: &PlanNode, earlier: Option<String>, reason: String) -> bool {
        let Some(plan) = &self.journal.job.plan else {
            return false;
        };
        let taken: BTreeSet<String> = plan.iter().map(|node| node.id.clone()).collect();
        // The job no longer depends on the last round, but its outputs are retained.
        let nodes = plan.nodes.iter().zip(&self.journal.job.nodes);
        let dropped = nodes.filter(|(other, state)| !state.is_dropped() && is_within(plan, other, &node.id));
        let (dropped, tasks): (Vec<String>, Vec<&Vec<TaskId>>) = dropped
            .map(|(other, state)| (other.id.clone(), &state.tasks))
            .unzip();
        let tasks = tasks.into_iter().flatten().copied().collect();
        let round = planner::expand_next_round(node, self.roles.bundle(), taken, earlier);
        let Some((added, waiting)) = round else {
            return false;
        };
        self.journal.emit(JobEvent::PlanPatched {
            version: self.progress().next_version(),
            patch: PlanPatch {
                drop: dropped,
                add: added.into_iter().map(Arc::new).collect(),
                replace: vec![Arc::new(waiting)],
            },
            author: format!("template:{}", node.plan.as_deref().unwrap_or_default()),
            reason,
        });
        self.journal.report_tasks(tasks);
        true
    }
}

/// Whether a node is a subplan with an `until` condition.
pub(crate) const fn is_repeated(node: &PlanNode) -> bool {
    matches!(node.kind, NodeKind::Subplan) && node.until.is_some()
}

/// Returns the prefix of the instruction lines that explain why earlier rounds of `subplan` did not pass. It names the
/// subplan, because nested subplans inherit these lines and must not count them as their own.
fn reflection_prefix(subplan: &str) -> String {
    format!("An earlier round of `{subplan}` did not pass: ")
}

/// Extracts from a node's instructions the reasons why earlier rounds of `subplan` did not pass, one per round.
pub(crate) fn reflections<'a>(node: &'a PlanNode, subplan: &str) -> impl Iterator<Item = &'a str> {
    let begin = reflection_prefix(subplan);
    let lines = node.instructions.iter().flat_map(|text| text.lines());
    lines.filter_map(move |line| line.strip_prefix(&begin))
}

/// Whether a node belongs to a subplan, directly or through a nested one.
pub(crate) fn is_within(plan: &Plan, node: &PlanNode, subplan: &str) -> bool {
    plan.subplans_around(node).any(|around| around.id == subplan)
}

/// Returns a subplan's instructions with one more reflection appended.
fn with_reflection(subplan: &PlanNode, reason: &str) -> String {
    let reason = reason.split_whitespace().collect::<Vec<_>>().join(" ");
    let reason: String = reason.chars().take(REFLECTION_CHARS_MAX).collect();
    let newest = reflection_prefix(&subplan.id) + &reason;
    let lines = subplan
        .instructions
        .as_deref()
        .into_iter()
        .chain([newest.as_str()]);
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests;
