//! Queries on a task's earlier calls and reads, which determine how its next writes are handled.

use std::collections::BTreeSet;
use std::sync::Arc;

use anthill_actors::agent::AgentKey;
use anthill_actors::dispatch::CallIntent;
use anthill_actors::program_loop::Writes;
use anthill_actors::step_loop::POST_ARTIFACT;
use anthill_actors::worker::CompletedWrite;
use anthill_bundle::roles::ReadyRole;
use anthill_contracts::id::{TaskId, ToolCallId};
use anthill_contracts::job::bundle::{RoleRunner, tool_role_name};
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::conversation::TurnStep;
use anthill_contracts::job::plan::{NodeKind, Plan, PlanNode};
use anthill_contracts::job::spec::{JobSpec, Shape};
use anthill_contracts::job::state::{JobState, LedgerEntry};
use anthill_contracts::job::step::{StepKind, StepPhase, StepRecord};
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::job::workspace::APPLY_TOOL;
use anthill_contracts::ports::tool::EffectClass;

use super::inheritance::argument_digests;
use crate::conversation::FORWARDED_PREFIX;
use crate::lead::machine::plan::parts::{lineage, root_task, subtree_calls};
use crate::lead::machine::tasks::assignment::{author_role, receipt_state};
use crate::lead::machine::{Lead, MutantConfig};

impl<B: MutantConfig> Lead<B> {
    /// Returns the role of a task's worker.
    pub(crate) fn role_of(&self, task_id: TaskId) -> Option<&Arc<ReadyRole>> {
        match self.write_undone_by(task_id) {
            Some(entry) => self
                .roles
                .get(&tool_role_name(&self.undo_definition(entry)?.tool)),
            None if self.is_applying(task_id) => self.roles.get(&tool_role_name(APPLY_TOOL)),
            None => self.roles.get(author_role(&self.journal.job, task_id)?),
        }
    }

    /// Returns the writes that a task made before step `start`, in its earlier attempts and rounds. Also includes the writes
    /// of the tasks that it replaces.
    pub(crate) fn earlier_writes(&self, task_id: TaskId, start: u32) -> impl Iterator<Item = &LedgerEntry> {
        let own = self.journal.job.calls.of_task(task_id);
        let own = own.filter(move |entry| entry.is_earlier || entry.seq < start);
        self.replaced_calls(task_id)
            .chain(own)
            .filter(|entry| has_outcome(entry))
    }

    pub(crate) fn runs_model(&self, task_id: TaskId) -> bool {
        self.role_of(task_id).is_some_and(|role| role.is_model())
    }

    pub(crate) fn runs_coding_agent(&self, task_id: TaskId) -> bool {
        self.role_of(task_id)
            .is_some_and(|role| self.roles.bundle().is_coding_agent(&role.name))
    }

    /// Returns the calls made by tasks that `task_id` may be replacing. There are two kinds of such task: those with the same
    /// item in a plan node that was dropped by a new subplan round or a plan repair, and those in the same `map` node whose
    /// items are no longer listed.
    pub(crate) fn replaced_calls(&self, task_id: TaskId) -> impl Iterator<Item = &LedgerEntry> {
        let job = &*self.journal.job;
        let own = job.node_of(task_id).map(|(node, _)| node);
        let label = |task_id: TaskId| {
            job.tasks
                .get(&root_task(job, task_id))?
                .item
                .as_ref()
                .map(|item| &item.label)
        };
        // A cancelled subtask is dropped too, but nothing replaces it.
        let is_replaced = |task_id: TaskId| {
            let root = job.node_of(root_task(job, task_id));
            root.is_some_and(|(index, _)| job.nodes[index].is_dropped())
        };
        let nodes = job.nodes.iter().enumerate().filter(move |(index, node)| {
            own.is_some()
                && !job.calls.entries().is_empty()
                && (node.is_dropped() || own == Some(*index) && node.skipped > 0)
        });
        let tasks = nodes.flat_map(move |(_, node)| {
            node.tasks.iter().filter(move |other| {
                if node.is_dropped() {
                    is_replaced(**other) && label(**other) == label(task_id)
                } else {
                    job.tasks[*other].status == TaskStatus::Skipped
                }
            })
        });
        tasks.flat_map(|other| job.calls.of_task(*other))
    }

    /// Returns an error message if a write can be neither sent nor replayed, because an identical write is in doubt, or the
    /// call that undoes one is. The identical write may come from a replaced task, the same subtask tree or another
    /// conversation turn.
    pub(crate) fn doubt_error(&self, task_id: TaskId, intent: &CallIntent) -> Option<String> {
        let calls = &self.journal.job.calls;
        let of_turns = self.journal.inheritance.turns.in_doubt();
        if calls.counts().in_doubt == 0 && of_turns.is_empty() {
            return None;
        }
        let equal = self
            .replaced_calls(task_id)
            .chain(other_calls_in_tree(&self.journal.job, task_id))
            .chain(of_turns)
            .filter(|entry| same_call_as(intent)(entry));
        let recorded = self.duplicate_write(task_id, intent).into_iter();
        let undos = recorded.flat_map(|of| {
            calls
                .entries()
                .iter()
                .filter(move |entry| entry.undoes == Some(of))
        });
        let call_id = equal
            .chain(undos)
            .find(|entry| entry.state == CallState::InDoubt)?
            .call_id;
        Some(format!(
            "an equal call or its undo is in doubt, and a person must resolve it first: {call_id}"
        ))
    }

    /// Returns the number of the first step of a task's current run, which is one round of one attempt.
    pub(crate) fn run_start(&self, task_id: TaskId) -> u32 {
        let Some(task) = self.journal.job.tasks.get(&task_id) else {
            return 0;
        };
        if self.runs_model(task_id) {
            let mut pairs = task.current_steps().windows(2).rev();
            let first = pairs
                .find(|pair| ends_round(&pair[0], &pair[1]))
                .map(|pair| &pair[1]);
            return first.or(task.current_steps().first()).map_or(0, |step| step.seq);
        }
        let round = task.round();
        let mut steps = task.current_steps().iter();
        let first = steps.find(|step| step.phase == StepPhase::Work && step.round == round);
        first.map_or(u32::try_from(task.steps.len()).unwrap_or(u32::MAX), |step| {
            step.seq
        })
    }

    /// Returns the completed writes to show to a task's worker.
    pub(crate) fn completed_writes(&self, task_id: TaskId) -> Vec<CompletedWrite> {
        // A model retains its conversation across rounds.
        let start = if self.runs_model(task_id) {
            0
        } else {
            self.run_start(task_id)
        };
        let mut done: Vec<_> = self.earlier_writes(task_id, start).collect();
        let own = done.len();
        done.extend(self.abandoned_writes(task_id));
        if done.len() > own {
            done.sort_by_key(|entry| self.journal.job.calls.position(entry.call_id));
        }
        let done = done.into_iter().map(|entry| CompletedWrite {
            tool: entry.tool.clone(),
            arguments: entry.arguments,
            result: entry.result,
            is_step: false,
        });
        done.chain(self.abandoned_relayed_writes(task_id)).collect()
    }

    /// Returns the writes that a task's restarted program must request again.
    pub(crate) fn writes_of_run(&self, task_id: TaskId) -> Writes {
        let writes = self.journal.job.calls.of_task(task_id).filter(|entry| {
            (entry.is_in_effect() || entry.replays.is_some() || is_approved_write(entry))
                && self.is_in_current_run(entry)
        });
        writes
            .map(|entry| (entry.call_id, (entry.tool.clone(), entry.requested)))
            .collect()
    }

    /// Returns the tool calls in a task's current run (one round of one attempt) whose step has not been recorded yet.
    pub(crate) fn open_calls_of_run(&self, task_id: TaskId) -> BTreeSet<ToolCallId> {
        let calls = self.journal.job.calls.of_task(task_id);
        let open = calls.filter(|entry| self.is_in_current_run(entry) && !self.has_step(entry));
        open.map(|entry| entry.call_id).collect()
    }

    /// Returns the writes of a task's current run that had no effect, unless a person or a forked job decided their outcome.
    pub(crate) fn failed_writes_of_run(&self, task_id: TaskId) -> BTreeSet<ToolCallId> {
        let failed = self.journal.job.calls.of_task(task_id).filter(|entry| {
            entry.state == CallState::Failed
                && entry.effect.writes()
                && entry.settled_by.is_none()
                && entry.replays.is_none()
                && self.is_in_current_run(entry)
        });
        failed.map(|entry| entry.call_id).collect()
    }

    /// Returns a write that was approved in the task's current attempt and round, but not requested again under any call ID.
    pub(crate) fn unsent_approved_write(&self, task_id: TaskId) -> Option<&LedgerEntry> {
        let calls: Vec<_> = self.journal.job.calls.of_task(task_id).collect();
        let mut unsent = calls.iter().enumerate().filter(|(place, entry)| {
            let is_equal =
                |later: &&LedgerEntry| later.tool == entry.tool && later.requested == entry.requested;
            is_approved_write(entry)
                && self.is_in_current_run(entry)
                && !self.has_step(entry)
                && !calls[place + 1..].iter().any(is_equal)
        });
        unsent.next().map(|(_, entry)| *entry)
    }

    /// Whether a restarted program has diverged: just before the restart a write took effect or was approved, and the program
    /// now requests a different one.
    pub(crate) fn has_diverged(&self, task_id: TaskId, intent: &CallIntent) -> bool {
        // A call that is already in this run's ledger has not diverged. The write that has no step yet may be
        // nested within it.
        let own = self.journal.job.calls.get(intent.call_id);
        if own.is_some_and(|entry| self.is_in_current_run(entry)) {
            return false;
        }
        self.journal.job.calls.of_task(task_id).any(|entry| {
            let is_open = (entry.is_in_effect() || is_approved_write(entry)) && self.is_orphan(entry, intent);
            is_open && !self.is_replayed(task_id, entry, intent) && !same_call_as(intent)(entry)
        })
    }

    /// Whether `entry` is a call of the task's current attempt and round that was never recorded as a step, because the
    /// program took a different path after a restart.
    pub(crate) fn is_orphan(&self, entry: &LedgerEntry, intent: &CallIntent) -> bool {
        !self.has_step(entry) && entry.call_id != intent.call_id && self.is_in_current_run(entry)
    }

    fn has_step(&self, entry: &LedgerEntry) -> bool {
        let task = self.journal.job.tasks.get(&entry.task_id);
        // Parallel requests may be recorded between the decision on a call and its step.
        let mut steps = task
            .into_iter()
            .flat_map(|task| task.steps.iter().skip(entry.seq as usize));
        steps.any(|step| matches!(step.kind, StepKind::Tool { call_id, .. } if call_id == entry.call_id))
    }

    /// Whether `write` has already been replayed for a call in the task's current attempt and round.
    pub(crate) fn is_replayed(&self, task_id: TaskId, write: &LedgerEntry, intent: &CallIntent) -> bool {
        self.journal.job.calls.of_task(task_id).any(|entry| {
            entry.replays == Some(write.call_id)
                && self.is_in_current_run(entry)
                && !self.is_orphan(entry, intent)
        })
    }

    pub(crate) fn is_in_current_run(&self, entry: &LedgerEntry) -> bool {
        !entry.is_earlier && entry.seq >= self.run_start(entry.task_id)
    }

    /// Whether an agent may have read text that neither the submitter nor the bundle's author wrote. Returns `true` if
    /// in doubt.
    pub(crate) fn has_read_untrusted(&self, from: AgentKey) -> bool {
        let job = &*self.journal.job;
        let task_id = from.task_id;
        let (Some(spec), Some(plan), Some((_, node)), Some(task)) = (
            &job.spec,
            &job.plan,
            job.node_of(task_id),
            job.tasks.get(&task_id),
        ) else {
            return true;
        };
        // A model wrote a subtask's instructions, and the statements that a speaker or judge reads.
        if spec.shape == Shape::Model || node.part.is_some() || is_untrusted_turn(spec) {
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
            || spec.rows.is_some()
            || steps.any(|step| matches!(&step.kind, StepKind::Tool { tool, .. } if !is_pure(tool)))
            || spec.conversation.is_some() && task.steps.iter().any(is_steered)
            || deps.any(|dep| carries_output(plan, dep))
            || receipt.is_some_and(|receipt| receipt.exposures.iter().any(|exposure| exposure.kept))
            || matches!(role, Some(RoleRunner::Program(program)) if !program.may.network.is_off() || !program.may.read.is_empty())
            || matches!(role, Some(RoleRunner::Worker(_)))
            || self
                .earlier_writes(task_id, self.run_start(task_id))
                .chain(self.abandoned_writes(task_id))
                .next()
                .is_some()
    }
}

/// Whether a task must not restart automatically, because it or a subtask made an irreversible write that no person has
/// acknowledged.
pub(crate) fn forbids_retry(job: &JobState, task_id: TaskId) -> bool {
    subtree_calls(job, task_id).any(LedgerEntry::forbids_retry)
        || relayed_writes(job, task_id).any(|effect| *effect == EffectClass::Irreversible)
}

/// In a child job, returns the effect classes of the writes that this task and its subtasks relayed to the parent job. The
/// parent has made these writes, or may still make them.
pub(crate) fn relayed_writes(job: &JobState, task_id: TaskId) -> impl Iterator<Item = &EffectClass> {
    let below = job
        .waits
        .relayed_writes
        .iter()
        .filter(move |(caller, _)| lineage(job, **caller).any(|above| above == task_id));
    below.flat_map(|(_, effects)| effects)
}

/// Returns the calls of the other tasks in a task's subtask tree, which together do one agent's work.
pub(crate) fn other_calls_in_tree(job: &JobState, task_id: TaskId) -> impl Iterator<Item = &LedgerEntry> {
    subtree_calls(job, root_task(job, task_id)).filter(move |entry| entry.task_id != task_id)
}

/// Returns a predicate that matches ledger entries with the same tool and arguments as `intent`, whether as requested
/// or as edited.
pub(crate) fn same_call_as(intent: &CallIntent) -> impl Fn(&LedgerEntry) -> bool {
    let digests = argument_digests(&intent.call.args);
    move |entry| entry.tool == intent.call.tool && entry.digests().any(|digest| digests.contains(&digest))
}

/// Whether `step` is the last step of a round of work and review, given that `next` follows it. A round ends with the model's
/// final answer, or with any step of the review of that answer.
fn ends_round(step: &StepRecord, next: &StepRecord) -> bool {
    let details = step.details.as_deref();
    match &step.kind {
        _ if step.phase == StepPhase::Review || step.round != next.round => true,
        StepKind::Tool { tool, .. } => tool == POST_ARTIFACT,
        // A response is a final answer if the next step is another model call instead of a tool call. Failed
        // tries and summaries are not answers.
        StepKind::Model { .. } => {
            (step.cost.steps > 0 || details.is_some_and(|details| details.cached))
                && !details.is_some_and(|details| details.summary)
                && matches!(next.kind, StepKind::Model { .. })
        }
    }
}

/// Whether a conversation turn's prompt contains more than the submitter's own message. Such a prompt is untrusted, because
/// any earlier turn may have read or repeated untrusted text.
fn is_untrusted_turn(spec: &JobSpec) -> bool {
    spec.conversation.as_ref().is_some_and(|context| {
        let has_past =
            !(context.history.is_empty() && context.summary.is_empty() && context.notes.is_empty());
        has_past || context.user.is_some() || spec.goal.starts_with(FORWARDED_PREFIX)
    })
}

fn is_steered(step: &StepRecord) -> bool {
    step.details
        .as_ref()
        .is_some_and(|details| matches!(details.turn, Some(TurnStep::Steered(_))))
}

fn is_approved_write(entry: &LedgerEntry) -> bool {
    entry.state == CallState::Allowed && entry.approval.is_some() && entry.effect.writes()
}

pub(crate) fn has_outcome(entry: &LedgerEntry) -> bool {
    entry.is_in_effect() || entry.state == CallState::Drafted
}

/// Whether a plan node passes on anything that an agent or a tool produced.
fn carries_output(plan: &Plan, name: &str) -> bool {
    plan.node(name).is_none_or(|node| {
        let is_made = node.has_agent() || plan.transitive_deps(node).into_iter().any(PlanNode::has_agent);
        is_made && node.kind != NodeKind::Ask
    })
}
