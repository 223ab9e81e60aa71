//! Subtasks: adding them to the plan, returning their results to the delegating task, and showing their steps.

use std::collections::BTreeSet;
use std::sync::Arc;

use anthill_actors::agent::AgentKey;
use anthill_actors::dispatch::CallIntent;
use anthill_actors::lead_tools::LeadCall;
use anthill_actors::planner::unique_name;
use anthill_actors::worker::describe_verification;
use anthill_contracts::id::{TaskId, ToolCallId};
use anthill_contracts::job::budget::{Amount, BudgetLimits, Dimension};
use anthill_contracts::job::bundle::{DEPTH_DEFAULT, DEPTH_MAX};
use anthill_contracts::job::call::{CallState, PolicyDecision};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::{NodeKind, PlanNode, PlanPatch};
use anthill_contracts::job::shape::NodePurpose;
use anthill_contracts::job::state::TaskState;
use anthill_contracts::job::step::{StepPhase, StepRecord};
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::job::wait::{SUBTASK_HEADING, Wait, WaitOutcome};
use anthill_contracts::ports::policy::PolicyRuling;

use super::changes::newest_for_subtask;
use super::coordination::{open_waits, timed_waits};
use super::person::question_outcome;
use crate::lead::machine::effects::dispatch::PendingCall;
use crate::lead::machine::effects::history::{forbids_retry, relayed_writes};
use crate::lead::machine::plan::parts::{
    PARTS_AUTHOR, lineage, node_tasks, nodes_where, subtree_calls, with_subtasks,
};
use crate::lead::machine::{Lead, MutantConfig};

/// Maximum number of subtasks per job.
const SUBTASKS_MAX: usize = 1024;

const OVERDUE_DETAIL: &str = "its deadline has passed";

/// Whether a subtask may be restarted after this failure. False after a missed deadline, which covers all restarts together.
pub(crate) fn is_restartable(reason: ReasonCode, detail: &str) -> bool {
    detail != OVERDUE_DETAIL && reason != ReasonCode::Cancelled
}

impl<B: MutantConfig> Lead<B> {
    /// Adds a subtask and returns its plan node's ID, or the reason why the task may not delegate it.
    pub(crate) fn delegate(
        &mut self,
        parent: TaskId,
        call_id: ToolCallId,
        role: Option<&str>,
        task: &str,
    ) -> Result<String, String> {
        let job = &self.journal.job;
        let (_, node) = job
            .node_of(parent)
            .ok_or("only a task of the plan can delegate")?;
        let allowed = self
            .roles
            .bundle()
            .delegates_of(node.role.as_deref().unwrap_or_default());
        // Require a model to name the role. Programs may rely on the documented default, which is the first
        // role.
        if role.is_none() && allowed.len() > 1 && self.runs_model(parent) && !self.roles.is_v1() {
            return Err(format!("missing `role`: choose `{}`", allowed.join("` or `")));
        }
        let named = allowed.iter().find(|name| role.is_none_or(|role| role == **name));
        let role = named
            .and_then(|name| self.roles.get(name))
            .ok_or_else(|| format!("invalid `role`: expected `{}`", allowed.join("` or `")))?;
        self.check_depth(parent, &role.name)?;
        if nodes_where(job, |node| node.parent().is_some() && !node.is_relay()).len() >= SUBTASKS_MAX {
            return Err(format!(
                "the job has its maximum of {SUBTASKS_MAX} subtasks: do this yourself"
            ));
        }
        let budget = self.budget_for_subtask(parent, node);
        if budget.steps == Some(0) {
            return Err("too little of your budget is left for a subtask: finish by yourself".to_owned());
        }
        let base = role
            .spec
            .proposes
            .then(|| {
                newest_for_subtask(job, &self.roles, parent, &role.name).ok_or_else(|| {
                    format!(
                        "`{}` proposes changes to `{}`, which no node before yours has produced",
                        role.name, role.spec.output
                    )
                })
            })
            .transpose()?;
        let number = nodes_where(job, |node| node.parent() == Some(parent)).len() + 1;
        let subtask = PlanNode {
            role: Some(role.name.clone()),
            instructions: Some(format!("{SUBTASK_HEADING}{task}")),
            review: role.spec.has_verifier() || role.spec.proposes,
            budget,
            within: node.within.clone(),
            part: Some(Box::new(NodePurpose::Subtask {
                parent,
                call_id,
                base,
            })),
            ..PlanNode::new(
                format!("{}{}-sub{number}", node.id, self.item_suffix(parent)),
                NodeKind::Agent,
            )
        };
        let reason = format!("`{}` delegates a subtask", node.id);

        Ok(self.add_part(subtask, reason))
    }

    fn check_depth(&self, parent: TaskId, role: &str) -> Result<(), String> {
        let job = &self.journal.job;
        let in_parent_job = job
            .parent()
            .into_iter()
            .flat_map(|task| &task.above)
            .filter_map(|name| self.roles.get(name));
        let above: Vec<_> = lineage(job, parent)
            .filter_map(|above| self.role_of(above))
            .chain(in_parent_job)
            .collect();
        let default = if above.iter().any(|above| above.name == role) {
            DEPTH_DEFAULT
        } else {
            DEPTH_MAX
        };
        if (1..)
            .zip(above)
            .any(|(depth, above)| depth > above.spec.depth_max.unwrap_or(default))
        {
            return Err("the maximum depth of subtasks is reached: do this yourself".to_owned());
        }
        Ok(())
    }

    /// Returns the suffix that distinguishes the tasks of a `map` node, such as `-3`. Empty for other tasks.
    pub(crate) fn item_suffix(&self, task_id: TaskId) -> String {
        let job = &self.journal.job;
        let map = job
            .node_of(task_id)
            .filter(|(_, node)| node.kind == NodeKind::Map);
        let position =
            map.and_then(|(index, _)| job.nodes[index].tasks.iter().position(|other| *other == task_id));
        position.map_or_default(|position| format!("-{}", position + 1))
    }

    /// Adds a node to the plan under a unique ID, and returns that ID.
    pub(crate) fn add_part(&mut self, mut node: PlanNode, reason: String) -> String {
        let nodes = self.journal.job.plan.iter().flat_map(|plan| &plan.nodes);
        let name = unique_name(&node.id, 2, &nodes.map(|node| node.id.clone()).collect());
        node.id.clone_from(&name);
        self.journal.emit(JobEvent::PlanPatched {
            version: self.progress().next_version(),
            patch: PlanPatch {
                add: vec![Arc::new(node)],
                ..PlanPatch::default()
            },
            author: PARTS_AUTHOR.to_owned(),
            reason,
        });
        name
    }

    /// Whether the task that delegated a subtask is still waiting for it.
    pub(crate) fn is_awaited(&self, task_id: TaskId) -> bool {
        let job = &self.journal.job;
        job.node_of(task_id)
            .is_some_and(|(_, node)| open_waits(job).any(|wait| wait.subtask() == Some(&node.id)))
    }

    /// Restarts a failed subtask or fails its parent, as its role specifies. A failed relay task always fails its
    /// parent, because the child job depends on it.
    pub(crate) fn supervise_failure(&mut self, task_id: TaskId) {
        let job = &self.journal.job;
        let Some(((_, node), role)) = job.node_of(task_id).zip(self.role_of(task_id)) else {
            return;
        };
        let is_awaited = |parent: &TaskId| {
            if node.is_relay() {
                !job.tasks[parent].status.is_terminal() && job.is_current_relay(task_id)
            } else {
                self.is_awaited(task_id)
            }
        };
        let Some(parent) = node.parent().filter(is_awaited) else {
            return;
        };
        let task = &job.tasks[&task_id];
        let reason = task.reason.unwrap_or(ReasonCode::Defect);
        let cause = task.detail.as_deref().unwrap_or_default().to_owned();
        // A supervised member reaches this point only with a write in doubt. A restart could repeat that
        // write, so the failure escalates to the parent.
        let escalates = is_restartable(reason, &cause) && self.supervisor_of(task_id).is_some();
        // A node with its own budget is not restarted, because a restart would reset that budget.
        let may_restart = !node.is_relay()
            && !escalates
            && is_restartable(reason, &cause)
            && node.budget == BudgetLimits::default()
            && !forbids_retry(job, task_id);
        if may_restart && task.base().times < role.spec.restarts.unwrap_or(0) {
            self.journal_restart(task_id, cause);
            self.restart_task(task_id, 0);
        } else if node.is_relay() || role.spec.required || escalates {
            let detail = format!("it requires `{}`, which failed: {cause}", node.id);
            self.stop_cancelled_task(parent);
            self.fail_task(parent, reason, detail);
        }
    }

    /// Returns the delegations that start together with `first`. These are the calls that follow it, stopping before any call
    /// that is invalid, is not allowed outright by the policy, or does not fit the budget. A plan node with its own budget
    /// delegates one subtask at a time, because a fraction of that budget might not cover a single call.
    pub(crate) fn concurrent_delegations(
        &self,
        from: AgentKey,
        first: &CallIntent,
    ) -> Vec<(CallIntent, LeadCall, PolicyRuling)> {
        let job = &self.journal.job;
        if job
            .node_of(from.task_id)
            .is_none_or(|(_, node)| node.budget != BudgetLimits::default())
        {
            return Vec::new();
        }
        let promised = job.waits.queued(&job.tasks).count() as u64;
        let of_job = [Dimension::Steps, Dimension::ToolCalls]
            .map(|of| Some(job.ledger.remaining(of)?.saturating_sub(promised)));
        let of_task = job.ledger.task_remaining(from.task_id, Dimension::Steps);
        let room = of_job
            .into_iter()
            .chain([of_task])
            .flatten()
            .min()
            .unwrap_or(u64::MAX);
        let allowed = (1..=room)
            .zip(&first.following)
            .map_while(|(before, (call_id, call))| {
                let intent = CallIntent {
                    routes: first.routes.clone(),
                    call_id: *call_id,
                    call: Arc::new(call.clone()),
                    reason: first.reason.clone(),
                    refusal: None,
                    question: None,
                    declared_step: None,
                    following: Vec::new(),
                    loaded: None,
                };
                let intent = self.with_routed_role(from, &intent).unwrap_or(intent);
                let call = LeadCall::parse(&intent.call)
                    .ok()
                    .filter(|_| intent.refusal.is_none())?;
                let ruling = self.evaluate_policy_after(
                    &PendingCall {
                        from,
                        intent: &intent,
                        tool: None,
                    },
                    promised + before,
                );
                (ruling.decision == PolicyDecision::Allow).then_some((intent, call, ruling))
            });
        allowed.collect()
    }

    /// Returns a subtask's budget, which is four fifths of the delegating task's remaining budget. The delegating task keeps
    /// at least enough to read the subtask's result and write its own answer.
    fn budget_for_subtask(&self, parent: TaskId, node: &PlanNode) -> BudgetLimits {
        let job = &self.journal.job;
        let own = job
            .tasks
            .get(&parent)
            .map_or(Amount::ZERO, |task| task.spent.minus(task.base().spent));
        let spent = own.plus(job.waits.delegated(parent, &job.tasks));
        BudgetLimits::from_fn(|dimension| {
            let left = node.budget.get(dimension)?.saturating_sub(spent.get(dimension));
            let kept = match dimension {
                Dimension::Agents => return None,
                Dimension::Steps => 2,
                _ => 1,
            };
            Some(left.saturating_sub((left / 5).max(kept)))
        })
    }

    /// Fails the subtasks whose deadline has passed, unless they have a write in flight or in doubt.
    pub(crate) fn fail_overdue(&mut self) {
        let job = &self.journal.job;
        let overdue =
            timed_waits(job).filter(|wait| wait.until.is_some_and(|until| until <= self.journal.now));
        let nodes = overdue.filter_map(|wait| job.node_index(wait.subtask()?));
        for index in nodes
            .filter(|index| !self.has_unsettled_writes(*index))
            .collect::<Vec<_>>()
        {
            let job = &self.journal.job;
            let Some(task_id) = job.nodes[index]
                .tasks
                .first()
                .copied()
                .filter(|task_id| !job.tasks[task_id].status.is_terminal())
            else {
                continue;
            };
            self.cancel_parts(with_subtasks(job, vec![index]).split_off(1), 0, OVERDUE_DETAIL);
            self.stop_cancelled_task(task_id);
            self.fail_task(
                task_id,
                ReasonCode::BudgetExhausted(Dimension::Wall),
                OVERDUE_DETAIL.to_owned(),
            );
        }
    }

    /// Returns a subtask's outcome, or `None` if it is not final yet.
    pub(crate) fn subtask_outcome(&self, name: &str) -> Option<WaitOutcome> {
        let index = self.journal.job.node_index(name)?;
        let job = &self.journal.job;
        let task_id = *job.nodes[index].tasks.first()?;
        let task = job.tasks.get(&task_id).filter(|task| task.status.is_terminal())?;
        if job.node_of(task_id)?.1.kind == NodeKind::Ask {
            return Some(question_outcome(job, task_id));
        }
        let below = node_tasks(job, &with_subtasks(job, vec![index]));
        // The cost of a cancelled child job and the outcome of a write are known only once they have ended.
        if below.iter().any(|below| self.has_open_write(*below))
            || below.iter().any(|task_id| job.children.open.contains(task_id))
        {
            return None;
        }
        let spent = below
            .iter()
            .fold(Amount::ZERO, |sum, task_id| sum.plus(job.tasks[task_id].spent));
        // Omit a child job's step count. It varies with the child's crashes, and a fork must see the same
        // text as its parent.
        let steps = match (job.children.of.contains_key(&task_id), self.roles.is_v1()) {
            (false, _) => format!("; steps: {}", task.steps.len()),
            (true, true) => "; steps: in a child job".to_owned(),
            (true, false) => String::new(),
        };
        let is_granted = task.status == TaskStatus::Succeeded;
        let text = if is_granted {
            let standing = describe_verification(
                self.role_of(task_id).map(|role| &*role.spec),
                task.current_reviews().last(),
            );
            format!("Conclusion of the subtask `{name}` ({standing}{steps}):")
        } else {
            let writes = match subtree_calls(job, task_id)
                .filter(|entry| entry.is_in_effect())
                .count()
            {
                0 if relayed_writes(job, task_id).next().is_some()
                    || self.has_unsettled_writes(index) && !self.roles.is_v1() =>
                {
                    "; writes may have taken effect".to_owned()
                }
                0 => String::new(),
                writes => format!("; writes that took effect: {writes}"),
            };
            let facts = (steps + &writes)
                .strip_prefix("; ")
                .map_or_else(String::new, |facts| format!(" ({facts})"));
            let cause = match task.detail.as_deref() {
                Some(OVERDUE_DETAIL) if self.roles.is_v1() => {
                    "the plan goes on without it: its deadline has passed"
                }
                Some(detail) if detail.ends_with(OVERDUE_DETAIL) && !self.roles.is_v1() => {
                    "its deadline has passed; without `wait_seconds`, a subtask has none"
                }
                detail => detail.unwrap_or("it was cancelled"),
            };
            format!("the subtask `{name}` did not succeed{facts}: {cause}")
        };
        Some(WaitOutcome {
            is_granted,
            text,
            body: task.output,
            held_until: None,
            spent: Amount { agents: 0, ..spent },
        })
    }

    pub(crate) fn has_unsettled_writes(&self, index: usize) -> bool {
        let job = &self.journal.job;
        let mut calls = job.nodes[index]
            .tasks
            .iter()
            .flat_map(|task_id| subtree_calls(job, *task_id));
        calls.any(|entry| matches!(entry.state, CallState::Prepared | CallState::InDoubt))
    }

    /// Cancels the open subtasks that no task is waiting for.
    pub(crate) fn cancel_orphans(&mut self) {
        let job = &self.journal.job;
        let awaited: BTreeSet<&str> = open_waits(job).filter_map(Wait::subtask).collect();
        let mut orphans = nodes_where(job, |node| {
            node.parent().is_some() && !node.is_relay() && !awaited.contains(node.id.as_str())
        });
        orphans.retain(|index| !job.nodes[*index].is_complete() && !self.has_unsettled_writes(*index));
        self.cancel_parts(orphans, 0, "the task that delegated it no longer waits for it");
    }

    /// Returns the steps that a task may read back: its own, or the steps of the named subtask below it.
    pub(crate) fn steps_to_expand(
        &self,
        task_id: TaskId,
        subtask: Option<&str>,
    ) -> Result<Vec<StepRecord>, String> {
        let job = &self.journal.job;
        let of = subtask.map_or(Ok(task_id), |name| {
            let named = job
                .node_index(name.trim_matches('`'))
                .and_then(|index| job.nodes[index].tasks.first());
            named
                .copied()
                .filter(|named| lineage(job, *named).any(|above| above == task_id))
                .ok_or_else(|| format!("you have no subtask named `{name}`"))
        })?;
        if job.children.of.contains_key(&of) && of != task_id {
            return Err("it ran as a child job, whose steps cannot be shown here".to_owned());
        }
        let steps = job.tasks.get(&of).into_iter().flat_map(TaskState::current_steps);
        Ok(steps
            .filter(|step| step.phase == StepPhase::Work)
            .cloned()
            .collect())
    }
}
