//! Simulates the inputs that steer a plan: lists and conditions in agents' outputs, and people who invalidate part of
//! the work.

use std::sync::Arc;

use anthill_actors::planner;
use anthill_contracts::digest::Digest;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::plan::{MapItem, Plan};
use anthill_contracts::job::state::TaskState;
use anthill_contracts::job::task::TaskStatus;
use anthill_supervisors::lead::budgeted_job::BudgetedJob;
use anthill_supervisors::lead::machine::{Invalidation, NodeInputQuery, NodeInputs};

use crate::run::Sim;

impl Sim {
    /// Somebody who looks at a job that stands still calls a part of its work wrong.
    pub(crate) fn draw_invalid(&mut self, job: &BudgetedJob) -> Option<Invalidation> {
        let made = |(task_id, task): &(&TaskId, &TaskState)| {
            job.has_agent(**task_id) && task.node.is_some() && task.status == TaskStatus::Succeeded
        };
        let made: Vec<(TaskId, u32)> = job
            .tasks
            .iter()
            .filter(made)
            .map(|(task_id, task)| (*task_id, task.base().times))
            .collect();
        if self.objections == 0 || made.is_empty() || self.setup.only_consequences || !self.dice.one_in(6) {
            return None;
        }
        self.objections -= 1;
        let (task_id, times) = self.dice.pick(&made);
        self.truth.called_wrong.insert(task_id);
        // What had failed beside it is tried again as well.
        let failed = job
            .tasks
            .iter()
            .filter(|(_, task)| task.status == TaskStatus::Failed);
        self.truth
            .called_wrong
            .extend(failed.map(|(task_id, _)| *task_id));
        Some(Invalidation {
            task_id,
            times,
            because: "it is not so".to_owned(),
        })
    }
}

/// What stands in outputs. It follows from their bodies, so whoever looks again finds the same.
pub(crate) fn look_into(reading: &NodeInputQuery) -> NodeInputs {
    let number = |digest: Digest| usize::from(digest.as_bytes()[0]);
    if let Some((output, _)) = &reading.condition
        && number(output.body) % 3 == 0
    {
        return NodeInputs::Unmet("not this time".to_owned());
    }
    let Some((output, _)) = &reading.list else {
        return NodeInputs::Items(Vec::new());
    };
    let items = (0..number(output.body) % 4).map(|index| Arc::new(MapItem::inline(format!("e{index}"))));
    NodeInputs::Items(items.collect())
}

/// The plan as the lead hears of it: with the nodes of its subplans.
pub(crate) fn expanded(plan: &Plan) -> Plan {
    planner::expand(plan, anthill::bundles::default_bundle().bundle()).0
}
