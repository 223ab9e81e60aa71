//! Earlier work to look for, and what a job that stops has to show.

use std::sync::Arc;

use anthill_actors::memo::{MemoInput, memo_key};
use anthill_actors::worker::Covered;
use anthill_bundle::roles::Roles;
use anthill_contracts::digest::Digest;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::coverage::Coverage;
use anthill_contracts::job::plan::{Item, PlanNode};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::native::Natives;

/// Work of which an earlier job may have done the same.
#[derive(Debug, Clone)]
pub struct Lookup {
    /// The task.
    pub task_id: TaskId,
    /// What was asked for.
    pub spec: Arc<JobSpec>,
    /// The task's node.
    pub node: Arc<PlanNode>,
    /// What it works on, where its node maps over a list.
    pub item: Option<Arc<Item>>,
    /// Outputs of the tasks that it builds on.
    pub bodies: Vec<Digest>,
    /// What these have covered; nothing where the task has an item, whose key is made of that alone.
    pub covered: Covered,
}

impl Lookup {
    /// The key under which the work is kept; `coverage` is [`Self::covered`] with its listing read back, and not asked
    /// for where the task has an item.
    pub fn key(&self, roles: &Roles, natives: &Natives, coverage: &Coverage) -> Option<Digest> {
        let input = match &self.item {
            Some(item) => MemoInput::Item(item),
            None => MemoInput::Whole {
                bodies: &self.bodies,
                coverage,
            },
        };
        memo_key(&self.spec, &self.node, roles, natives, input)
    }
}

/// What a stopped job has to show.
#[derive(Debug, Clone)]
pub struct PartialResult {
    /// What was asked for.
    pub spec: Arc<JobSpec>,
    /// The node that makes the job's result.
    pub node: Arc<PlanNode>,
    /// What it has made already.
    pub finished: Option<Digest>,
    /// What it would have built on.
    pub inputs: Vec<Digest>,
    /// What was read of the job's documents.
    pub covered: Covered,
}
