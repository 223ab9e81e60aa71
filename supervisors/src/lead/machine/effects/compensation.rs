//! Compensation: undoing a job's writes, the latest first.
//!
//! Each undo is a task without a plan node that makes a single call, like a `tool` node, and is subject to the same
//! policy, approvals and effect ledger. The first failure ends the compensation, because earlier writes may depend on
//! the one that remains. An undo that fails again in a later compensation is skipped, so that it cannot block the
//! others forever.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_actors::worker::NodeOutput;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::bundle::tool_role_name;
use anthill_contracts::job::call::{CallState, DeferredEnd};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::{NodeKind, OnFailure, PlanNode};
use anthill_contracts::job::state::{LedgerEntry, UNDO_NODE};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::store::JobStatus;
use anthill_contracts::ports::tool::Undo;

use crate::lead::machine::messages::LeadContext;
use crate::lead::machine::tasks::phases::TaskPhase;
use crate::lead::machine::{Lead, MutantConfig};

impl<B: MutantConfig> Lead<B> {
    /// Returns the undo definition for a write. A compensating call is never undone itself.
    pub(crate) fn undo_definition(&self, entry: &LedgerEntry) -> Option<&Undo> {
        let tool = self.roles.own_tools().tools.get(&entry.tool)?;
        tool.undo.as_ref().filter(|_| entry.undoes.is_none())
    }

    /// Returns the write that a task undoes, if that task is the running compensation task.
    pub(crate) fn write_undone_by(&self, task_id: TaskId) -> Option<&LedgerEntry> {
        let (_, call_id) = self.effects.undoing.filter(|(undoing, _)| *undoing == task_id)?;
        self.journal.job.calls.get(call_id)
    }

    /// Returns the `tool` node that undoes a write, and the values from which it takes its arguments.
    pub(crate) fn undo_node(&self, task_id: TaskId) -> Option<(Arc<PlanNode>, BTreeMap<String, NodeOutput>)> {
        let entry = self.write_undone_by(task_id)?;
        let undo = self.undo_definition(entry)?;
        let node = PlanNode {
            role: Some(tool_role_name(&undo.tool)),
            tool: Some(undo.tool.clone()),
            take: undo.take.clone(),
            ..PlanNode::new(UNDO_NODE, NodeKind::Tool)
        };
        let sources = [("args", Some(entry.arguments)), ("result", entry.result)].into_iter();
        let made = sources.filter_map(|(name, body)| {
            Some((
                name.to_owned(),
                NodeOutput {
                    body: body?,
                    is_text: false,
                },
            ))
        });
        Some((Arc::new(node), made.collect()))
    }

    /// Whether a failure of the job would start a compensation.
    pub(crate) fn compensates_on_failure(&self) -> bool {
        let job = &self.journal.job;
        let is_wanted = job
            .plan
            .as_ref()
            .is_some_and(|plan| plan.on_failure == Some(OnFailure::Compensate));
        let may_be_in_effect =
            |entry: &&LedgerEntry| entry.is_in_effect() || entry.state == CallState::InDoubt;
        is_wanted
            && job
                .calls
                .entries()
                .iter()
                .filter(may_be_in_effect)
                .any(|entry| self.undo_definition(entry).is_some())
    }

    /// Queues the next undo, or ends the job if none is left.
    pub(crate) fn compensate(&mut self, cx: LeadContext) {
        let job = &self.journal.job;
        let Some(compensation) = &job.compensation else {
            return;
        };
        let counts = job.calls.counts();
        if !self.phases.is_empty() {
            return;
        }
        let latest = job
            .tasks
            .len()
            .checked_sub(1)
            .filter(|latest| *latest >= compensation.tasks_before);
        let open = latest.filter(|latest| !job.tasks[*latest].status.is_terminal());
        let open = open.map(|position| job.tasks.id_at(position));
        // The order of the writes is unknown while any of them is in doubt.
        if counts.in_doubt + counts.waiting > 0 {
            return open.into_iter().for_each(|task_id| self.park(task_id));
        }
        if let Some(task_id) =
            open.filter(|task_id| job.calls.of_task(*task_id).any(LedgerEntry::is_in_effect))
        {
            // The undo call took effect before its agent could finish.
            self.complete_task(task_id, None);
            return self.compensate(cx);
        }
        let has_failed = |task_id| {
            job.tasks
                .get(&task_id)
                .is_some_and(|task| task.status.is_terminal())
        };
        let writes = job
            .calls
            .in_effect()
            .rev()
            .filter(|entry| self.undo_definition(entry).is_some());
        let undos = writes.map(|entry| {
            let task = |number: usize| {
                TaskId::derive(
                    job.job_id,
                    &format!("{UNDO_NODE} {} {number}", entry.call_id),
                    None,
                )
            };
            let is_earlier = |number: &usize| {
                job.tasks
                    .position(&task(*number))
                    .is_some_and(|at| at < compensation.tasks_before)
            };
            let earlier = (0..job.tasks.len()).take_while(is_earlier).count();
            (task(earlier), entry.call_id, earlier)
        });
        let next = { undos }.find(|(task_id, _, earlier)| *earlier == 0 || !has_failed(*task_id));
        self.effects.undoing = next
            .filter(|(task_id, ..)| !has_failed(*task_id))
            .map(|(task_id, call_id, _)| (task_id, call_id));
        match self.effects.undoing {
            Some((task_id, _)) => self.phases.enter(task_id, TaskPhase::Queued),
            None => self.end_compensation(cx),
        }
    }

    /// Journals the job's final status, which was deferred until the end of the compensation.
    pub(crate) fn end_compensation(&mut self, cx: LeadContext) {
        let Some(then) = self
            .journal
            .job
            .compensation
            .as_ref()
            .map(|known| known.then.clone())
        else {
            return;
        };
        self.cancel_open_tasks(ReasonCode::Cancelled);
        let DeferredEnd {
            status,
            reason,
            detail,
            output,
        } = then;
        let wall_ms = cx.run_ms;
        self.journal.emit(match (status, reason) {
            (JobStatus::Succeeded, _) => JobEvent::JobSucceeded { output, wall_ms },
            (JobStatus::Failed, Some(reason)) => JobEvent::JobFailed {
                reason,
                detail,
                wall_ms,
            },
            _ => JobEvent::JobCancelled { wall_ms },
        });
        self.end();
    }
}
