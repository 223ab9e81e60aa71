//! Treats the writes of a task and all its subtasks as one ordered history, so that a team's writes are deduplicated
//! like a single agent's.

use anthill_actors::worker::CompletedWrite;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::state::LedgerEntry;
use anthill_contracts::job::step::StepKind;
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::ports::tool::Repeats;

use super::dispatch::PendingCall;
use super::history::{has_outcome, other_calls_in_tree};
use crate::lead::machine::plan::parts::{is_unsettled, lineage, root_task, subtree_calls};
use crate::lead::machine::teams::relays::relay_callers;
use crate::lead::machine::{Lead, MutantConfig};

/// The relation of a step to a running task in the same subtask tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StepRelation {
    /// Work that came before the task, or that the task itself did or delegated.
    Preceding,
    /// Work that may overlap with the task.
    Parallel,
    /// Work from an earlier round of work and review, which the model can still see in its conversation.
    EarlierRound,
    /// An abandoned attempt, which the task may be redoing.
    Abandoned,
    /// A failed subtask of the task itself.
    FailedSubtask,
}

impl StepRelation {
    const fn is_current(self) -> bool {
        matches!(self, Self::Preceding | Self::Parallel)
    }
}

impl<B: MutantConfig> Lead<B> {
    /// Classifies the step `seq` of `author` relative to a task, based on their closest common ancestor.
    fn step_relation(&self, task_id: TaskId, author: TaskId, seq: u32) -> StepRelation {
        let job = &*self.journal.job;
        let Some(common) =
            lineage(job, task_id).find(|own| lineage(job, author).any(|theirs| theirs == *own))
        else {
            return StepRelation::Parallel;
        };
        let branch_of = |task_id| {
            let branch = lineage(job, task_id)
                .take_while(|above| *above != common)
                .last()?;
            Some((&job.tasks[&branch], job.delegation(branch)?))
        };
        let theirs = branch_of(author);
        let step = theirs.map_or(seq as usize, |(_, delegation)| delegation.parent_steps);
        let is_earlier_run = step < self.run_start(common) as usize;
        if theirs.map_or_else(
            || step < job.tasks[&common].base().steps,
            |(_, delegation)| delegation.is_abandoned,
        ) || is_earlier_run && !self.runs_model(common)
        {
            return StepRelation::Abandoned;
        }
        if is_earlier_run {
            return StepRelation::EarlierRound;
        }
        let Some((branch, _)) = theirs else {
            return StepRelation::Preceding;
        };
        if let Some(relation) = self.relation_in_child(task_id, author) {
            return relation;
        }
        let has_failed = branch.status == TaskStatus::Failed;
        match branch_of(task_id) {
            Some((_, own)) if own.parent_steps <= step => StepRelation::Parallel,
            Some(_) if has_failed => StepRelation::Abandoned,
            None if has_failed => StepRelation::FailedSubtask,
            _ => StepRelation::Preceding,
        }
    }

    /// Classifies the relay task `author` relative to `relay`. Both make calls for the same child job, so the parent can only
    /// compare the ancestors of the calling tasks and the runs in which they called.
    fn relation_in_child(&self, relay: TaskId, author: TaskId) -> Option<StepRelation> {
        let job = &*self.journal.job;
        let (depth, is_same_run) =
            relay_callers(job, relay)
                .enumerate()
                .find_map(|(own_depth, (own, run))| {
                    let (depth, (_, theirs)) = relay_callers(job, author)
                        .enumerate()
                        .find(|(_, (caller, _))| *caller == own)?;
                    Some(([own_depth, depth], run == theirs))
                })?;
        Some(match depth {
            [0, 0] => StepRelation::EarlierRound,
            _ if !is_same_run => StepRelation::Abandoned,
            [0, _] | [_, 0] => StepRelation::Preceding,
            _ if job.tasks[&author].status.is_terminal() => StepRelation::Preceding,
            _ => StepRelation::Parallel,
        })
    }

    fn write_relation(&self, task_id: TaskId, entry: &LedgerEntry) -> StepRelation {
        match self.step_relation(task_id, entry.task_id, entry.seq) {
            // The write's task restarted after the write, before its step was recorded.
            StepRelation::Preceding
                if entry.is_earlier
                    && lineage(&self.journal.job, task_id).any(|above| above == entry.task_id) =>
            {
                StepRelation::Abandoned
            }
            relation => relation,
        }
    }

    /// Returns the writes made or replayed in a task's subtask tree, oldest first. Omits those that are no longer current.
    fn current_writes(&self, task_id: TaskId) -> Vec<(&LedgerEntry, StepRelation)> {
        let job = &*self.journal.job;
        let writes = subtree_calls(job, root_task(job, task_id))
            .filter(|entry| has_outcome(entry) || entry.state == CallState::Replayed);
        let mut writes: Vec<_> = writes
            .map(|entry| (entry, self.write_relation(task_id, entry)))
            .filter(|(_, relation)| relation.is_current())
            .collect();
        writes.sort_by_key(|(entry, _)| job.calls.position(entry.call_id));
        writes
    }

    /// Whether another task's write may no longer be replayed for an identical call. True if two conditions hold: the subtask
    /// tree's current work has already made or replayed the write, and either a different write followed it or the tool is
    /// repeatable.
    pub(crate) fn is_superseded(&self, task_id: TaskId, write: &LedgerEntry) -> bool {
        let current = self.current_writes(task_id);
        let is_same = |entry: &LedgerEntry| entry.replays.unwrap_or(entry.call_id) == write.call_id;
        let Some(last) = current
            .iter()
            .rposition(|(entry, _)| entry.task_id != task_id && is_same(entry))
        else {
            return false;
        };
        // Parallel tasks are unordered, so only another call of the same tool can have reversed their write.
        let follows = |(entry, relation): &(&LedgerEntry, StepRelation)| {
            *relation == StepRelation::Preceding
                && !is_same(entry)
                && (current[last].1 == StepRelation::Preceding || entry.tool == write.tool)
        };
        // The writes of a subtask that failed later are still in effect.
        let job = &*self.journal.job;
        let is_later = |entry: &LedgerEntry| {
            entry.is_in_effect()
                && job.calls.position(entry.call_id) > job.calls.position(current[last].0.call_id)
        };
        other_calls_in_tree(job, task_id)
            .any(|entry| is_later(entry) && !self.write_relation(task_id, entry).is_current())
            || self
                .roles
                .own_tools()
                .tools
                .get(&write.tool)
                .is_some_and(|tool| tool.repeats == Repeats::Allowed)
            || current[last + 1..].iter().any(follows)
    }

    /// Returns a warning if a new write may be a reworded duplicate of one that another task made in an abandoned
    /// attempt.
    pub(crate) fn tree_duplicate_warning(&self, call: &PendingCall<'_>) -> Option<&'static str> {
        let job = &*self.journal.job;
        let task_id = call.from.task_id;
        let mut abandoned = other_calls_in_tree(job, task_id)
            .filter(|entry| {
                entry.tool == call.intent.call.tool
                    && entry.once.is_none()
                    && (entry.is_in_effect() || is_unsettled(entry))
                    && matches!(
                        self.write_relation(task_id, entry),
                        StepRelation::Abandoned | StepRelation::FailedSubtask
                    )
            })
            .peekable();
        // Only a model rewords a call. A program repeats its arguments exactly.
        abandoned
            .peek()
            .filter(|_| lineage(job, task_id).any(|above| self.runs_model(above)))?;
        let current = self.current_writes(task_id);
        abandoned
            .any(|write| {
                // If the team did not restart, it has probably moved on to other work, so a person is asked only once.
                let has_failed = lineage(job, write.task_id)
                    .any(|above| job.tasks[&above].status == TaskStatus::Failed)
                    && lineage(job, write.task_id)
                        .filter_map(|above| job.delegation(above))
                        .all(|delegation| !delegation.is_abandoned);
                let is_approved = |entry: &LedgerEntry| {
                    entry.tool == write.tool && entry.approval.is_some() && entry.sent_at > write.sent_at
                };
                !current.iter().any(|(entry, _)| {
                    entry.replays == Some(write.call_id) || has_failed && is_approved(entry)
                })
            })
            .then_some("an earlier attempt of this team has called this tool, perhaps for the same purpose")
    }

    /// Returns the writes from abandoned attempts of other tasks in the same subtask tree, which this task may be redoing.
    pub(crate) fn abandoned_writes(&self, task_id: TaskId) -> impl Iterator<Item = &LedgerEntry> {
        let job = &*self.journal.job;
        let others =
            (job.calls.writes() > 0 && !self.roles.is_v1()).then(|| other_calls_in_tree(job, task_id));
        others.into_iter().flatten().filter(move |entry| {
            has_outcome(entry) && self.write_relation(task_id, entry) == StepRelation::Abandoned
        })
    }

    /// Like [`Self::abandoned_writes`], but for a child job. A child's writes are in its parent's effect ledger, so this
    /// finds them in the child's recorded steps.
    pub(crate) fn abandoned_relayed_writes(&self, task_id: TaskId) -> impl Iterator<Item = CompletedWrite> {
        let job = &*self.journal.job;
        let writers = job.waits.relayed_writes.keys().filter(|_| !self.roles.is_v1());
        let steps =
            writers.flat_map(|writer| job.tasks[writer].steps.iter().map(move |step| (*writer, step)));
        steps.filter_map(move |(writer, step)| {
            let StepKind::Tool { tool, ok: true, .. } = &step.kind else {
                return None;
            };
            let is_write = self.roles.own_tools().tools.get(tool)?.effect.writes();
            (is_write && self.step_relation(task_id, writer, step.seq) == StepRelation::Abandoned).then(
                || CompletedWrite {
                    tool: tool.clone(),
                    arguments: step.request,
                    result: Some(step.answer),
                    is_step: true,
                },
            )
        })
    }
}
