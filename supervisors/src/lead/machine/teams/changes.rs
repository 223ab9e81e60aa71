//! Changes that tasks propose to other tasks' artifacts: the base version of each, and which version a plan node sees.
//!
//! A node receives an artifact as its predecessors left it, regardless of later changes, so a restarted agent
//! reads the same text as the previous one. That version also includes any changes that other tasks merged
//! before the predecessors' last change. A node that depends on all the nodes that change the artifact sees
//! the same text, whichever of them finished first.
//!
//! The newest version is not used, because a recorded response could then be applied to a different text, and merging
//! it would undo other tasks' changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_bundle::roles::Roles;
use anthill_contracts::digest::Digest;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::artifact::{ArtifactVersion, ProposedChange};
use anthill_contracts::job::plan::{NodeKind, PlanNode};
use anthill_contracts::job::shape::NodePurpose;
use anthill_contracts::job::state::{JobState, TaskState};
use anthill_contracts::job::task::TaskStatus;

use crate::lead::machine::plan::parts::root_task;

/// Maps each task that proposes a change to the task that owns the artifact, or to `None` if there is no unique owner.
pub(crate) type ArtifactOwners = BTreeMap<TaskId, Option<TaskId>>;

/// Returns the artifact owners for the given tasks of a plan node. Empty if the node's role proposes no changes.
pub(crate) fn artifact_owners(
    job: &JobState,
    roles: &Roles,
    index: usize,
    tasks: &[TaskId],
) -> ArtifactOwners {
    let node = job.plan.as_ref().and_then(|plan| plan.nodes.get(index));
    let role = node
        .filter(|node| proposes_changes(roles, node))
        .and_then(|node| node.role.as_ref());
    role.map_or_default(|role| owners_for(job, roles, role, tasks))
}

/// Returns the digest of the latest version of the artifact that a subtask of `parent` would propose changes to, if that
/// subtask ran in `role`.
pub(crate) fn newest_for_subtask(
    job: &JobState,
    roles: &Roles,
    parent: TaskId,
    role: &str,
) -> Option<Digest> {
    let owner = job
        .tasks
        .get(&owners_for(job, roles, role, &[parent]).remove(&parent)??)?;
    owner.output.map(|output| {
        owner
            .current_versions()
            .last()
            .map_or(output, |newest| newest.body)
    })
}

fn owners_for(job: &JobState, roles: &Roles, role: &str, tasks: &[TaskId]) -> ArtifactOwners {
    let node = tasks
        .first()
        .and_then(|task_id| job.node_of(root_task(job, *task_id)));
    let maker = job
        .plan
        .as_ref()
        .zip(node)
        .and_then(|(plan, (_, node))| roles.subtask_proposal_target(plan, node, role));
    let is_map = maker.is_some_and(|maker| maker.kind == NodeKind::Map);
    // A map task's output is matched to the tasks whose item has the same name. Any other output is shared by all
    // tasks.
    let name_of = |task_id: &TaskId| {
        let item = job.tasks.get(&root_task(job, *task_id))?.item.as_ref()?;
        is_map.then(|| item.name())
    };
    let made = maker.and_then(|maker| job.nodes.get(job.node_index(&maker.id)?));
    let made = made.into_iter().flat_map(|state| &state.tasks);
    let is_needed = |task_id: &&TaskId| job.tasks[*task_id].status != TaskStatus::Skipped;
    let mut by_name: BTreeMap<Option<&str>, Option<TaskId>> = BTreeMap::new();
    for task_id in made.filter(is_needed) {
        let known = by_name.entry(name_of(task_id));
        known.and_modify(|owner| *owner = None).or_insert(Some(*task_id));
    }
    let owner_of = |task_id: &TaskId| by_name.get(&name_of(task_id)).copied().flatten();
    tasks
        .iter()
        .map(|task_id| (*task_id, owner_of(task_id)))
        .collect()
}

fn proposes_changes(roles: &Roles, node: &PlanNode) -> bool {
    let role = node.role.as_ref().and_then(|name| roles.get(name));
    role.is_some_and(|role| role.spec.proposes)
}

/// Returns the change that the task `by` will propose to the artifact of the task `owner`. If an earlier proposal was
/// rejected, the base is the version which that proposal was merged with. If `by` is being redone, the base is the version
/// that it last produced.
pub(crate) fn change_to_propose(job: &JobState, by: TaskId, owner: TaskId) -> Option<ProposedChange> {
    let (_, node) = job.node_of(by)?;
    let written = job.tasks.get(&owner)?;
    let rejected = job.tasks.get(&by)?.rejected().last();
    let is_own = |version: &&Arc<ArtifactVersion>| {
        let change = version.change.as_ref();
        change.is_some_and(|change| change.by == by)
    };
    let own = written.current_versions().iter().rfind(is_own);
    let base = rejected.and_then(|review| review.merged_with);
    let base = base.or(own.map(|version| version.body));
    let base = base.or(match node.part.as_deref() {
        Some(NodePurpose::Subtask { base, .. }) => *base,
        _ => None,
    });
    Some(ProposedChange {
        owner,
        base: base.or_else(|| version_after(job, &predecessors(job, node), written))?,
        by,
    })
}

/// Returns the outputs of the nodes `makers` as `node` receives them. An artifact that several of them changed appears
/// only once.
pub(crate) fn outputs_for(
    job: &JobState,
    node: &PlanNode,
    makers: impl IntoIterator<Item = usize>,
) -> Vec<Digest> {
    let mut outputs = Vec::new();
    let mut seen = BTreeSet::new();
    let mut ended = None;
    let makers = makers.into_iter().filter_map(|index| job.nodes.get(index));
    let tasks = makers.flat_map(|state| &state.tasks);
    for task in tasks.filter_map(|task_id| job.tasks.get(task_id)) {
        let Some(output) = task.output else { continue };
        let Some(change) = task.versions.last().and_then(|version| version.change.as_ref()) else {
            outputs.push(output);
            continue;
        };
        if seen.insert(change.owner) {
            let ended = ended.get_or_insert_with(|| predecessors(job, node));
            let owner = job.tasks.get(&change.owner);
            outputs.extend(owner.and_then(|owner| version_after(job, ended, owner)));
        }
    }
    outputs
}

/// Returns the IDs of the nodes that end before `node` starts.
fn predecessors<'a>(job: &'a JobState, node: &'a PlanNode) -> BTreeSet<&'a str> {
    let plan = job.plan.iter();
    plan.flat_map(|plan| plan.transitive_deps(node))
        .map(|node| node.id.as_str())
        .collect()
}

/// Returns the digest of `owner`'s artifact after the last change made by any of `nodes`.
fn version_after(job: &JobState, nodes: &BTreeSet<&str>, owner: &TaskState) -> Option<Digest> {
    let is_theirs = |version: &&Arc<ArtifactVersion>| {
        let by = version
            .change
            .as_ref()
            .and_then(|change| job.node_of(root_task(job, change.by)));
        by.is_some_and(|(_, node)| nodes.contains(node.id.as_str()))
    };
    let changed = owner.current_versions().iter().rfind(is_theirs);
    changed.map(|version| version.body).or(owner.output)
}

/// Returns the digest of a task's accepted work. For a proposal, that is the owner's artifact with the change merged.
pub(crate) fn accepted_output(job: &JobState, task_id: TaskId) -> Option<Digest> {
    let posted = job.tasks.get(&task_id)?.versions.last()?;
    let owner = posted
        .change
        .as_ref()
        .and_then(|change| job.tasks.get(&change.owner));
    let changed = owner.and_then(|owner| owner.versions.last());
    Some(changed.unwrap_or(posted).body)
}

#[cfg(test)]
mod tests;
