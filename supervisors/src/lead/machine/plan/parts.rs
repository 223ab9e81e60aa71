//! Queries on the nodes that the lead adds to a plan: subtasks, and the members of an ensemble (a node with `width` or
//! `debate`).

use anthill_actors::worker::{PeerContext, Statement, describe_verification};
use anthill_bundle::roles::Roles;
use anthill_contracts::id::{ModelName, TaskId};
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::plan::PlanNode;
use anthill_contracts::job::shape::NodePurpose;
use anthill_contracts::job::state::{JobState, LedgerEntry, TaskState};

/// The author recorded on plan patches that add or cancel such nodes.
pub(crate) const PARTS_AUTHOR: &str = "lead";

/// Returns the indexes of the nodes that match a predicate, including dropped ones.
pub(crate) fn nodes_where(job: &JobState, fits: impl Fn(&PlanNode) -> bool) -> Vec<usize> {
    let nodes = job.plan.iter().flat_map(|plan| plan.nodes.iter().enumerate());
    nodes
        .filter(|(_, node)| fits(node))
        .map(|(index, _)| index)
        .collect()
}

/// Returns the members of an ensemble node that were not cancelled.
pub(crate) fn members(job: &JobState, owner: &str) -> Vec<usize> {
    let mut members = nodes_where(job, |node| node.is_member_of(owner));
    members.retain(|index| !job.nodes[*index].is_dropped());
    members
}

/// Returns the given nodes and all subtasks below them.
pub(crate) fn with_subtasks(job: &JobState, mut nodes: Vec<usize>) -> Vec<usize> {
    // One pass is enough, because a subtask comes after its parent.
    for (index, node) in job.plan.iter().flat_map(|plan| plan.nodes.iter().enumerate()) {
        let parent = node.parent().and_then(|parent| job.node_of(parent));
        if parent.is_some_and(|(parent, _)| nodes.contains(&parent)) && !nodes.contains(&index) {
            nodes.push(index);
        }
    }
    nodes
}

/// Returns the tasks of the given nodes.
pub(crate) fn node_tasks(job: &JobState, nodes: &[usize]) -> Vec<TaskId> {
    nodes
        .iter()
        .flat_map(|index| &job.nodes[*index].tasks)
        .copied()
        .collect()
}

/// Returns a task followed by the chain of tasks that delegated it.
pub(crate) fn lineage(job: &JobState, task_id: TaskId) -> impl Iterator<Item = TaskId> {
    std::iter::successors(Some(task_id), |task_id| job.node_of(*task_id)?.1.parent())
}

/// Returns the task at the top of a subtask's delegation chain, or the task itself if it is not a subtask.
pub(crate) fn root_task(job: &JobState, task_id: TaskId) -> TaskId {
    lineage(job, task_id).last().unwrap_or(task_id)
}

/// Returns the calls of a task and of all subtasks below it.
pub(crate) fn subtree_calls(job: &JobState, task_id: TaskId) -> impl Iterator<Item = &LedgerEntry> {
    let below = nodes_where(job, |node| {
        node.parent()
            .is_some_and(|parent| lineage(job, parent).any(|above| above == task_id))
    });
    let tasks = [task_id].into_iter().chain(node_tasks(job, &below));
    tasks.flat_map(|task_id| job.calls.of_task(task_id))
}

/// Returns the task whose agent produced a task's output. For an ensemble node, that is the selected member.
pub(crate) fn producer_task(job: &JobState, task_id: TaskId) -> TaskId {
    let shaped = job.node_of(task_id).filter(|(_, node)| node.is_ensemble());
    let members = shaped.map(|(_, node)| node_tasks(job, &members(job, &node.id)));
    let has_made = |member: &TaskId| job.tasks[member].output == job.tasks[&task_id].output;
    members.into_iter().flatten().find(has_made).unwrap_or(task_id)
}

/// Returns the subplans, ensemble nodes and subtasks under whose supervisors a task's agents run, outermost first.
pub(crate) fn branches(job: &JobState, task_id: TaskId) -> Vec<String> {
    let Some((plan, (_, node))) = job.plan.as_ref().zip(job.node_of(task_id)) else {
        return Vec::new();
    };
    let subtasks = lineage(job, task_id)
        .filter_map(|task_id| Some(&**job.node_of(task_id)?.1))
        .filter(|node| node.parent().is_some());
    let mut names: Vec<String> = subtasks
        .chain(plan.subplans_around(node))
        .map(|node| node.id.clone())
        .collect();
    names.reverse();
    names
}

/// Returns the fixed model of one of a `width` node's parallel attempts, if it has one. A fixed model bypasses routing.
pub(crate) fn pinned_model(node: &PlanNode) -> Option<&ModelName> {
    match node.part.as_deref()? {
        NodePurpose::Attempt { model, .. } => model.as_ref(),
        _ => None,
    }
}

/// Returns the ensemble node that `node` is a member of, with its task.
pub(crate) fn owning_ensemble<'a>(
    job: &'a JobState,
    node: &PlanNode,
) -> Option<(&'a PlanNode, &'a TaskState)> {
    let owner = node.within.as_ref().filter(|owner| node.is_member_of(owner))?;
    let task_id = *job.nodes[job.node_index(owner)?].tasks.first()?;
    Some((job.node_of(task_id)?.1, job.tasks.get(&task_id)?))
}

/// Returns the peer statements that an ensemble member is shown.
pub(crate) fn peers(job: &JobState, roles: &Roles, node: &PlanNode) -> PeerContext {
    let Some(((owner, _), plan)) = owning_ensemble(job, node).zip(job.plan.as_ref()) else {
        return PeerContext::default();
    };
    let before = node
        .after
        .iter()
        .filter_map(|name| job.node_index(name))
        .filter(|index| plan.nodes[*index].is_member_of(&owner.id));
    let speaker = |node: &PlanNode| match node.part.as_deref() {
        Some(NodePurpose::Statement { speaker, .. }) => Some(*speaker),
        _ => None,
    };
    let statements = (1..).zip(before).filter_map(|(number, index)| {
        let peer = &plan.nodes[index];
        let task = job.tasks.get(job.nodes[index].tasks.first()?)?;
        let role = roles.get(peer.role.as_ref()?)?;
        let is_own = speaker(node).is_some() && speaker(node) == speaker(peer);
        Some(Statement {
            number,
            author: if is_own {
                "you".to_owned()
            } else {
                format!("`{}`", role.name)
            },
            body: task.output?,
            verification: describe_verification(Some(&role.spec), task.current_reviews().last()),
        })
    });
    let rounds = owner.debate.as_ref().map_or(0, |debate| debate.rounds);
    PeerContext {
        statements: statements.collect(),
        personas: (owner.speakers().map(str::to_owned).collect(), rounds),
    }
}

pub(crate) const fn is_unsettled(entry: &LedgerEntry) -> bool {
    matches!(entry.state, CallState::Prepared | CallState::InDoubt)
}
