//! Requests to look up earlier work, and to compose a stopped job's partial result.

use std::sync::Arc;

use anthill_actors::memo::{MemoInput, memo_key};
use anthill_actors::worker::StoredCoverage;
use anthill_bundle::roles::Roles;
use anthill_contracts::digest::Digest;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::coverage::Coverage;
use anthill_contracts::job::plan::{MapItem, PlanNode};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::native::NativeRegistry;

/// A request to find an earlier job's result for the same work.
#[derive(Debug, Clone)]
pub struct MemoLookup {
    pub task_id: TaskId,
    pub spec: Arc<JobSpec>,
    pub node: Arc<PlanNode>,
    /// The task's item, if it belongs to a `map` node.
    pub item: Option<Arc<MapItem>>,
    /// The outputs of the task's dependencies.
    pub bodies: Vec<Digest>,
    /// The document coverage of those dependencies. Empty if the task has an item, because the key then depends only on
    /// the item.
    pub covered: StoredCoverage,
}

impl MemoLookup {
    /// Returns the memo key of the work. `coverage` is [`Self::covered`] with its listing loaded, and is ignored if the
    /// task has an item.
    pub fn key(&self, roles: &Roles, natives: &NativeRegistry, coverage: &Coverage) -> Option<Digest> {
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

/// The material from which a stopped job's partial result is composed.
#[derive(Debug, Clone)]
pub struct PartialResult {
    pub spec: Arc<JobSpec>,
    /// The plan node that produces the job's result.
    pub node: Arc<PlanNode>,
    /// The latest finished output that has the result's contract, if any.
    pub finished: Option<Digest>,
    /// The outputs that the node would have received.
    pub inputs: Vec<Digest>,
    /// The job's document coverage.
    pub covered: StoredCoverage,
}
