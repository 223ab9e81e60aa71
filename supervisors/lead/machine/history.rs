//! What a task has done and read so far, as far as its next writes depend on it.

use std::sync::Arc;

use anthill_actors::agent::AgentKey;
use anthill_actors::worker::DoneWrite;
use anthill_bundle::roles::ReadyRole;
use anthill_contracts::digest::Digest;
use anthill_contracts::id::{TaskId, ToolCallId};
use anthill_contracts::job::bundle::{Run, role_of_tool};
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::plan::{NodeKind, Plan, PlanNode};
use anthill_contracts::job::spec::Shape;
use anthill_contracts::job::state::{JobState, LedgerEntry};
use anthill_contracts::job::step::{Phase, StepKind};
use anthill_contracts::ports::tool::EffectClass;

use super::assignment::{author_of, receipt_state};
use super::{Bugs, Lead};

impl<B: Bugs> Lead<B> {
    /// Returns the role of a task's worker.
    pub(super) fn role_of(&self, task_id: TaskId) -> Option<&Arc<ReadyRole>> {
        match self.undone_by(task_id) {
            Some(entry) => self.roles.get(&role_of_tool(&self.undo_of(entry)?.tool)),
            None => self.roles.get(author_of(&self.record.job, task_id)?),
        }
    }

    /// Returns the writes that a task's current run did not make itself: those of its earlier attempts, of a program's earlier
    /// rounds, and of the tasks that it replaces after another round of a subplan or a repair of the plan.
    fn earlier_writes(&self, task_id: TaskId) -> impl Iterator<Item = &LedgerEntry> {
        let job = &*self.record.job;
        let start = self.run_start(task_id);
        let own = job.calls.of_task(task_id);
        let own = own.filter(move |entry| entry.is_earlier || entry.seq < start);
        let label = |task_id: TaskId| {
            job.tasks
                .get(&task_id)
                .map(|task| task.item.as_ref().map(|item| &item.label))
        };
        let may_replace = job.plan_version > 1 && job.node_of(task_id).is_some();
        let replaced = job.calls.entries().iter().take_while(move |_| may_replace);
        let replaced = replaced.filter(move |entry| {
            let is_dropped = job
                .node_of(entry.task_id)
                .is_some_and(|(node, _)| job.nodes[node].is_dropped());
            is_dropped && label(entry.task_id) == label(task_id)
        });
        replaced.chain(own).filter(|entry| has_outcome(entry))
    }

    /// Returns the step with which a task's program last started from the beginning; 0 for a model, which keeps its conversation.
    fn run_start(&self, task_id: TaskId) -> u32 {
        let is_program = self.role_of(task_id).is_some_and(|role| !role.is_model());
        let Some(task) = self.record.job.tasks.get(&task_id).filter(|_| is_program) else {
            return 0;
        };
        let (round, mut steps) = (task.round(), task.own_steps().iter());
        let first = steps.find(|step| step.phase == Phase::Work && step.round == round);
        first.map_or(u32::try_from(task.steps.len()).unwrap_or(u32::MAX), |step| {
            step.seq
        })
    }

    /// Returns the writes to show to a task's worker.
    pub(super) fn done_writes(&self, task_id: TaskId) -> Vec<DoneWrite> {
        let done = self.earlier_writes(task_id).map(|entry| DoneWrite {
            tool: entry.tool.clone(),
            arguments: entry.arguments,
            result: entry.result,
        });
        done.collect()
    }

    /// Returns the recorded write that supplies the outcome of this one, if there is one.
    ///
    /// A model that repeats a write has lost track, so it never gets a second effect. A program repeats one on purpose, so each
    /// earlier write answers only one call of its current run.
    pub(super) fn equal_write(&self, task_id: TaskId, tool: &str, arguments: Digest) -> Option<ToolCallId> {
        let is_equal = |entry: &&LedgerEntry| {
            entry.tool == tool && [entry.requested, entry.arguments].contains(&arguments)
        };
        let mut own = self.record.job.calls.of_task(task_id);
        let mut earlier = self.earlier_writes(task_id).filter(is_equal);
        let found = if self.role_of(task_id).is_some_and(|role| role.is_model()) {
            earlier
                .next()
                .or_else(|| own.find(|entry| has_outcome(entry) && is_equal(entry)))
        } else {
            let start = self.run_start(task_id);
            let current = own.filter(|entry| !entry.is_earlier && entry.seq >= start);
            earlier.find(|entry| !current.clone().any(|used| used.replays == Some(entry.call_id)))
        };
        found.map(|entry| entry.call_id)
    }

    /// Whether an agent may have read text that neither the submitter nor the bundle's author wrote. It errs towards yes.
    pub(super) fn has_read_untrusted(&self, from: AgentKey) -> bool {
        let (job, task_id) = (&*self.record.job, from.task_id);
        let (Some(spec), Some(plan), Some((_, node)), Some(task)) = (
            &job.spec,
            &job.plan,
            job.node_of(task_id),
            job.tasks.get(&task_id),
        ) else {
            return true;
        };
        if spec.shape == Shape::Model {
            return true;
        }
        if node.kind == NodeKind::Tool {
            return node.takes_from().any(|of| carries_output(plan, of));
        }
        let is_pure = |tool: &str| {
            self.roles
                .tool(tool)
                .is_some_and(|tool| tool.effect == EffectClass::Pure)
        };
        let mut steps = task.steps.iter();
        let mut deps = node.deps.iter().filter(|dep| !node.after.contains(dep));
        let receipt = receipt_state(job, from).and_then(|state| state.receipt.as_deref());
        let role = self.role_of(task_id).map(|role| &role.spec.run);
        !spec.inputs.is_empty()
            || steps.any(|step| matches!(&step.kind, StepKind::Tool { tool, .. } if !is_pure(tool)))
            || deps.any(|dep| carries_output(plan, dep))
            || receipt.is_some_and(|receipt| receipt.exposures.iter().any(|exposure| exposure.kept))
            || matches!(role, Some(Run::Program(program)) if !program.may.network.is_off())
            || self.earlier_writes(task_id).next().is_some()
    }
}

/// Whether a task has made an irreversible write that no person has acknowledged, so that it must not start over by itself.
pub(super) fn forbids_retry(job: &JobState, task_id: TaskId) -> bool {
    job.calls.of_task(task_id).any(LedgerEntry::forbids_retry)
}

fn has_outcome(entry: &LedgerEntry) -> bool {
    entry.is_in_effect() || entry.state == CallState::Drafted
}

/// Whether a node hands on anything that an agent or a tool has produced.
fn carries_output(plan: &Plan, name: &str) -> bool {
    plan.node(name).is_none_or(|node| {
        let is_made = node.has_agent() || plan.before(node).into_iter().any(PlanNode::has_agent);
        is_made && node.kind != NodeKind::Ask
    })
}
