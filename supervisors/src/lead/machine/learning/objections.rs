//! Passes people's objections on from a forked job to its fork, so that the fork is not served the rejected
//! work.

use std::sync::Arc;

use anthill_contracts::id::TaskId;
use anthill_contracts::job::artifact::{Review, Violation};
use anthill_contracts::job::plan::MapItem;
use anthill_contracts::job::state::JobState;

/// Identifies a task by its node and item. The task ID is not enough, because an item may have a different position in
/// a fork.
#[derive(Debug, PartialEq)]
struct TaskIdentity {
    node: String,
    item: Option<Arc<MapItem>>,
}

impl TaskIdentity {
    fn for_task(job: &JobState, task_id: TaskId) -> Option<Self> {
        let (_, node) = job
            .node_of(task_id)
            .filter(|(index, _)| !job.nodes[*index].is_dropped())?;
        Some(Self {
            node: node.id.clone(),
            item: job.tasks.get(&task_id)?.item.clone(),
        })
    }
}

/// The objections to one of the parent's tasks.
#[derive(Debug)]
pub(crate) struct Objections {
    subject: TaskIdentity,
    /// The task's ID in the fork. Set only if the node and item do not identify the task uniquely.
    only_for: Option<TaskId>,
    violations: Vec<Violation>,
}

impl Objections {
    /// Returns the objections to a parent's task, if it has any. `own` is the task's ID in the fork.
    pub(crate) fn from_parent(parent: &JobState, task_id: TaskId, own: TaskId) -> Option<Self> {
        let violations: Vec<_> = parent.tasks.get(&task_id)?.objections().cloned().collect();
        if violations.is_empty() {
            return None;
        }
        let subject = TaskIdentity::for_task(parent, task_id)?;
        let is_ambiguous = parent.tasks.iter().any(|(other, _)| {
            *other != task_id && TaskIdentity::for_task(parent, *other).as_ref() == Some(&subject)
        });
        Some(Self {
            subject,
            only_for: is_ambiguous.then_some(own),
            violations,
        })
    }

    /// Returns a review with the objections that a fork's task inherits. Returns `None` if the task already has that review.
    pub(crate) fn review(all: &[Self], job: &JobState, task_id: TaskId) -> Option<Review> {
        let artifact_id = Review::inherited_id(task_id);
        if job
            .tasks
            .get(&task_id)?
            .reviews
            .iter()
            .any(|review| review.artifact_id == artifact_id)
        {
            return None;
        }
        let subject = TaskIdentity::for_task(job, task_id)?;
        let found = all
            .iter()
            .find(|made| made.subject == subject && made.only_for.is_none_or(|own| own == task_id))?;
        Some(Review {
            artifact_id,
            version: 0,
            round: 0,
            violations: found.violations.clone(),
            score_milli: None,
            merged_with: None,
        })
    }
}
