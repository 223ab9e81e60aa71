//! Changes that tasks propose to the artifacts of others: what they begin with, and which node sees them.
//!
//! A node is handed an artifact as the nodes before it have left it, whatever others change later. So an agent that is
//! started anew reads what the one before it has read. What others had merged before the last of these changes is in it as
//! well; a node that stands behind all nodes that change the artifact sees the same whichever of them was faster. The choice
//! rejected was to hand out the newest version: then a recorded answer could be taken for one to another text, and its
//! merge would undo what others have done.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_bundle::roles::Roles;
use anthill_contracts::digest::Digest;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::artifact::{ArtifactVersion, Change};
use anthill_contracts::job::plan::{NodeKind, PlanNode};
use anthill_contracts::job::shape::Part;
use anthill_contracts::job::state::{JobState, TaskState};
use anthill_contracts::job::task::TaskStatus;

use super::parts::root_of;

/// For each task that proposes a change the one that owns the artifact; nothing where there is none, or more than one.
pub(super) type Owners = BTreeMap<TaskId, Option<TaskId>>;

/// The owners for some tasks of a node; none where its role proposes no changes.
pub(super) fn owners(job: &JobState, roles: &Roles, index: usize, tasks: &[TaskId]) -> Owners {
    let node = job.plan.as_ref().and_then(|plan| plan.nodes.get(index));
    let role = node
        .filter(|node| proposes(roles, node))
        .and_then(|node| node.role.as_ref());
    role.map(|role| owners_for(job, roles, role, tasks))
        .unwrap_or_default()
}

/// Returns the newest version of the artifact that a role would change in a subtask.
pub(super) fn newest_for_subtask(
    job: &JobState,
    roles: &Roles,
    parent: TaskId,
    role: &str,
) -> Option<Digest> {
    let owner = job
        .tasks
        .get(&owners_for(job, roles, role, &[parent]).remove(&parent)??)?;
    owner
        .output
        .map(|output| owner.own_versions().last().map_or(output, |newest| newest.body))
}

fn owners_for(job: &JobState, roles: &Roles, role: &str, tasks: &[TaskId]) -> Owners {
    let node = tasks
        .first()
        .and_then(|task_id| job.node_of(root_of(job, *task_id)));
    let maker = job
        .plan
        .as_ref()
        .zip(node)
        .and_then(|(plan, (_, node))| roles.changed_below(plan, node, role));
    let is_map = maker.is_some_and(|maker| maker.kind == NodeKind::Map);
    // What a map has made belongs to the tasks on items of the same name, anything else to all tasks.
    let name_of = |task_id: &TaskId| {
        let item = job.tasks.get(&root_of(job, *task_id))?.item.as_ref()?;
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

fn proposes(roles: &Roles, node: &PlanNode) -> bool {
    let role = node.role.as_ref().and_then(|name| roles.get(name));
    role.is_some_and(|role| role.spec.proposes)
}

/// The change that a task is to propose to the artifact of this owner. Where its last proposal was refused, it begins
/// with what that was held against; where it is done once more, with what it has made before.
pub(super) fn change(job: &JobState, by: TaskId, owner: TaskId) -> Option<Change> {
    let (_, node) = job.node_of(by)?;
    let written = job.tasks.get(&owner)?;
    let refused = job.tasks.get(&by)?.rejected().last();
    let is_own = |version: &&Arc<ArtifactVersion>| {
        let change = version.change.as_ref();
        change.is_some_and(|change| change.by == by)
    };
    let own = written.own_versions().iter().rfind(is_own);
    let base = refused.and_then(|review| review.merged_with);
    let base = base.or(own.map(|version| version.body));
    let base = base.or(match node.part.as_deref() {
        Some(Part::Subtask { base, .. }) => *base,
        _ => None,
    });
    Some(Change {
        owner,
        base: base.or_else(|| body_for(job, &before(job, node), written))?,
        by,
    })
}

/// What other nodes have made, as a node is handed it: an artifact that several have changed comes once.
pub(super) fn outputs_for(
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
            let ended = ended.get_or_insert_with(|| before(job, node));
            let owner = job.tasks.get(&change.owner);
            outputs.extend(owner.and_then(|owner| body_for(job, ended, owner)));
        }
    }
    outputs
}

/// The names of the nodes that have ended before a node begins.
fn before<'a>(job: &'a JobState, node: &'a PlanNode) -> BTreeSet<&'a str> {
    let plan = job.plan.iter();
    plan.flat_map(|plan| plan.before(node))
        .map(|node| node.id.as_str())
        .collect()
}

/// An artifact as the last change of these nodes has left it.
fn body_for(job: &JobState, nodes: &BTreeSet<&str>, owner: &TaskState) -> Option<Digest> {
    let is_theirs = |version: &&Arc<ArtifactVersion>| {
        let by = version
            .change
            .as_ref()
            .and_then(|change| job.node_of(root_of(job, change.by)));
        by.is_some_and(|(_, node)| nodes.contains(node.id.as_str()))
    };
    let changed = owner.own_versions().iter().rfind(is_theirs);
    changed.map(|version| version.body).or(owner.output)
}

/// What the accepted work of a task has become: of a proposal that is the artifact with the change in it.
pub(super) fn accepted(job: &JobState, task_id: TaskId) -> Option<Digest> {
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
