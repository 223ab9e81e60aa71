//! A parent's supervision of its child jobs: starting them, granting budget, and handling their results.
//!
//! A child works in runs. Before each run the parent journals a grant from its own budget, and it reclaims the
//! remainder when the child pauses or ends. Only the parent starts a run, so a paused child needs no reservation. A run
//! survives a crash of either job.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use anthill_contracts::id::{ArtifactId, JobId, TaskId};
use anthill_contracts::job::artifact::{ArtifactVersion, ContentTrust, Review};
use anthill_contracts::job::budget::{Amount, BudgetLimits, Dimension};
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::child::{Child, ChildPhase, ChildUsage};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::NodeKind;
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::job::wait::{DELEGATE, EXPAND};
use anthill_contracts::ports::clock::Timestamp;

use super::child_protocol::{ChildOrder, ChildReport, ChildStop, initial_child_events};
use crate::lead::machine::inputs::batches::concurrent_children;
use crate::lead::machine::lifecycle::{LeadState, StopMode};
use crate::lead::machine::messages::{LeadAction, LeadContext};
use crate::lead::machine::tasks::phases::TaskPhase;
use crate::lead::machine::{Lead, MutantConfig};

/// The factor by which a grant grows after it proved too small.
const GRANT_GROWTH: u64 = 4;

/// Minimum interval between interim charges for running children. These charges show users the cost, and show the
/// cluster that the parent is making progress.
const CHARGE_INTERVAL_MS: u64 = 1000;

/// A lead's links to its child jobs. They are not persisted: the next lead rebuilds them from the journal.
#[derive(Debug, Clone, Default)]
pub(crate) struct ChildLinks {
    /// The tasks whose child job is waiting to be started or resumed.
    pub(crate) queue: VecDeque<TaskId>,
    /// The latest order and report for each child that is running or being cancelled.
    links: BTreeMap<TaskId, (Arc<ChildOrder>, Option<Box<ChildReport>>)>,
    /// For each child that reached a limit, the smallest grant that might cover its next step.
    min_grants: BTreeMap<TaskId, Amount>,
    charged_at: Timestamp,
}

impl ChildLinks {
    pub(crate) fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.links.is_empty()
    }
}

impl<B: MutantConfig> Lead<B> {
    /// Whether a task runs as a child job. A task that needs state that a child cannot be given runs in this job
    /// instead.
    pub(crate) fn runs_as_child(&self, task_id: TaskId) -> bool {
        let job = &self.journal.job;
        let Some(((_, node), plan)) = job.node_of(task_id).zip(job.plan.as_ref()) else {
            return false;
        };
        if job.table().is_some() {
            return job.has_batches() && node.part.is_none();
        }
        let task = &job.tasks[&task_id];
        // A child would receive neither a person's objections nor the writes of earlier attempts.
        let is_untouched = || {
            !task.has_begun()
                && task.objections().next().is_none()
                && self.abandoned_writes(task_id).next().is_none()
        };
        job.children.open.contains(&task_id)
            || self.role_of(task_id).is_some_and(|role| role.spec.spread)
                && (node.kind == NodeKind::Map || node.parent().is_some() && !node.is_relay())
                && !(job.job_id.is_child() || job.job_id.is_shadow() || job.has_workspace())
                && is_untouched()
                && !(self.rules.may_apply(DELEGATE) || self.rules.may_apply(EXPAND))
                && plan
                    .subplans_around(node)
                    .all(|subplan| subplan.budget == BudgetLimits::default())
    }

    /// Returns the spending that running children have reported but that is not charged yet.
    pub(crate) fn uncharged_child_spending(&self) -> Amount {
        let reports = self
            .children
            .links
            .values()
            .filter_map(|(_, report)| report.as_ref());
        reports.fold(Amount::ZERO, |sum, report| {
            sum.plus(
                report
                    .usage
                    .spent
                    .minus(self.journal.job.children.of[&report.task_id].usage.spent),
            )
        })
    }

    /// Updates the desired state of each open child job, handles their deadlines, and starts queued runs.
    pub(crate) fn supervise_children(&mut self, cx: LeadContext) {
        self.charge_children();
        for task_id in self.journal.job.children.open.clone() {
            self.order_child(cx, task_id);
            match self.journal.job.children.deadline(task_id) {
                Some(at) if at > cx.now => self.arm_expiry(at),
                Some(_) => {
                    self.update_child(task_id, |child| child.phase = ChildPhase::Paused(Vec::new()));
                    self.wake(task_id);
                }
                None => {}
            }
        }
        while self.state == LeadState::Working
            && self.budget_waiters.is_empty()
            && self.children.links.len() < self.children_max()
            && let Some(task_id) = self.children.queue.front().copied()
        {
            let job = &self.journal.job;
            let task = &job.tasks[&task_id];
            let is_launched = task.node.is_some_and(|node| self.progress().has_launched(node));
            if is_launched
                && !(task.status.is_terminal()
                    || task.outdated
                    || job.is_blocked(task_id)
                    || self.children.links.contains_key(&task_id))
            {
                let Some(grant) = self.next_grant(cx, task_id) else {
                    return;
                };
                self.start_run(task_id, grant);
                self.order_child(cx, task_id);
            }
            self.children.queue.pop_front();
        }
    }

    fn children_max(&self) -> usize {
        let spec = self.journal.job.spec.as_ref().filter(|spec| spec.rows.is_some());
        spec.map_or_else(
            || self.journal.agents_max(),
            |spec| concurrent_children(spec) as usize,
        )
    }

    /// Returns the share of the job's remaining budget to grant to a child. If too little remains, returns `None` and also
    /// pauses the job, unless other work may still release budget.
    fn next_grant(&mut self, cx: LeadContext, task_id: TaskId) -> Option<Amount> {
        let job = &self.journal.job;
        let start = Amount {
            agents: u64::from(!job.tasks[&task_id].has_begun()),
            wall_ms: cx.run_ms + 1,
            ..Amount::ZERO
        };
        let need = self
            .children
            .min_grants
            .get(&task_id)
            .copied()
            .unwrap_or_default();
        let lacks = |dimension: &Dimension| {
            job.ledger
                .remaining(*dimension)
                .is_some_and(|left| left < need.plus(start).get(*dimension))
        };
        if let Some(dimension) = Dimension::ALL.into_iter().find(lacks) {
            if self.children.links.is_empty() && self.phases.busy_count() == 0 {
                self.pause_at_limit(Some((task_id, need)), dimension);
            }
            return None;
        }
        // One share is left for the parent's own agents.
        let shares =
            1 + (self.children.links.len() + self.children.queue.len()).min(self.children_max()) as u64;
        Some(Amount::from_fn(|dimension| {
            let left = job
                .ledger
                .remaining(dimension)
                .filter(|_| dimension != Dimension::Wall);
            let left = left.unwrap_or(0).saturating_sub(start.get(dimension));
            (left / shares)
                .max(need.get(dimension).saturating_mul(GRANT_GROWTH))
                .min(left)
        }))
    }

    fn start_run(&mut self, task_id: TaskId, grant: Amount) {
        let job = &self.journal.job;
        let task = &job.tasks[&task_id];
        let job_id = JobId::child(task_id, task.base().times);
        let phase = ChildPhase::Running(grant);
        let child = match job
            .children
            .of
            .get(&task_id)
            .filter(|child| child.job_id == job_id)
        {
            Some(child) => Child {
                phase,
                ..Child::clone(child)
            },
            None => Child {
                job_id,
                phase,
                seq: 0,
                node: String::new(),
                usage: ChildUsage::default(),
            },
        };
        if !task.has_begun() {
            let attempt = task.attempt + 1;
            self.journal.emit(JobEvent::TaskStarted { task_id, attempt });
        }
        self.journal.emit(JobEvent::ChildChanged {
            task_id,
            child: Arc::new(child),
        });
    }

    /// Charges the job for the spending that running children have reported, and deducts it from their grants.
    fn charge_children(&mut self) {
        if self.journal.now.0 < self.children.charged_at.0 + CHARGE_INTERVAL_MS {
            return;
        }
        let reports = self
            .children
            .links
            .values()
            .filter_map(|(_, report)| report.as_ref());
        for (task_id, spent, rows) in reports
            .map(|report| (report.task_id, report.usage.spent, report.usage.rows.clone()))
            .collect::<Vec<_>>()
        {
            let child = &self.journal.job.children.of[&task_id];
            let cost = spent.minus(child.usage.spent);
            if let ChildPhase::Running(grant) = child.phase
                && (cost.steps > 0 || rows != child.usage.rows)
            {
                self.children.charged_at = self.journal.now;
                if cost.steps > 0 {
                    self.children.min_grants.remove(&task_id);
                }
                self.update_child(task_id, |child| {
                    child.phase = ChildPhase::Running(grant.minus(cost));
                    child.usage.spent = child.usage.spent.plus(cost);
                    child.usage.rows = rows;
                });
            }
        }
    }

    fn update_child(&mut self, task_id: TaskId, change: impl FnOnce(&mut Child)) {
        let before = &self.journal.job.children.of[&task_id];
        let mut child = Arc::clone(before);
        change(Arc::make_mut(&mut child));
        if child != *before {
            self.journal.emit(JobEvent::ChildChanged { task_id, child });
        }
    }

    /// Whether a relay task must wait until the child job confirms that the call is still needed. The child's next report
    /// decides.
    pub(crate) fn is_unconfirmed(&self, relay: TaskId) -> bool {
        let job = &self.journal.job;
        let Some((call, parent)) = job.children.call_of(relay).zip(job.parent_of(relay)) else {
            return false;
        };
        let report = self
            .children
            .links
            .get(&parent)
            .and_then(|(_, report)| report.as_ref());
        let is_awaited = report
            .is_some_and(|report| report.calls.iter().any(|(open, _)| open.call_id == call.call_id))
            || matches!(&job.children.of[&parent].phase, ChildPhase::Paused(relays) if relays.contains(&relay));
        let is_wanted =
            is_awaited && self.wants_child(parent) && call.until.is_none_or(|until| until > self.journal.now);
        // A write that was already sent must be settled regardless.
        let was_sent = job.calls.of_task(relay).any(|entry| {
            entry.seq as usize >= job.tasks[&relay].steps.len()
                && !matches!(entry.state, CallState::Allowed | CallState::Waiting)
        });
        !is_wanted && !was_sent
    }

    /// Whether the job must wait for its children before it ends its run. Children are left running only if the node is
    /// stopping.
    pub(crate) fn awaits_children(&self) -> bool {
        self.pauses_children() && !self.children.links.is_empty()
            || self.state == LeadState::Closing(StopMode::Cancel)
                && !self.journal.job.children.open.is_empty()
    }

    fn pauses_children(&self) -> bool {
        matches!(&self.state, LeadState::Closing(closing) if !closing.is_immediate() && *closing != StopMode::Drain)
    }

    /// Whether the work of a task's child is still needed.
    fn wants_child(&self, task_id: TaskId) -> bool {
        let job = &self.journal.job;
        let task = &job.tasks[&task_id];
        self.state != LeadState::Closing(StopMode::Cancel)
            && !task.status.is_terminal()
            && !task.outdated
            && task.has_begun()
    }

    fn order_child(&mut self, cx: LeadContext, task_id: TaskId) {
        let job = &self.journal.job;
        let child = &job.children.of[&task_id];
        let grant = match child.phase {
            _ if !self.wants_child(task_id) => None,
            ChildPhase::Running(grant) => Some(grant),
            ChildPhase::Paused(_) | ChildPhase::Ended => return,
        };
        let link = self.children.links.get(&task_id);
        let answers = self.relayed_answers(task_id, link.and_then(|(_, report)| report.as_deref()));
        if link.is_some_and(|(order, _)| {
            order.limits.is_some() == grant.is_some()
                && order.pauses == self.pauses_children()
                && answers.iter().all(|answer| order.answers.contains(answer))
        }) {
            return;
        }
        let limits = grant.map(|grant| {
            // The parent has paid for the first agent.
            let allowed = child.usage.spent.plus(grant).plus(Amount {
                agents: 1,
                ..Amount::ZERO
            });
            BudgetLimits::from_fn(|dimension| {
                let left = job.ledger.remaining(dimension)?;
                Some(if dimension == Dimension::Wall {
                    left.saturating_sub(cx.run_ms).max(1)
                } else {
                    allowed.get(dimension)
                })
            })
        });
        let order = Arc::new(ChildOrder {
            task_id,
            job_id: child.job_id,
            after: child.seq,
            opening: initial_child_events(
                job,
                task_id,
                limits.unwrap_or_default(),
                &self.journal.inheritance,
            )
            .filter(|_| child.seq == 0)
            .unwrap_or_default(),
            limits,
            answers,
            pauses: self.pauses_children(),
        });
        if limits.is_some() && job.tasks[&task_id].status == TaskStatus::Pending {
            self.journal.emit(JobEvent::TaskResumed { task_id });
        }
        let report = self
            .children
            .links
            .remove(&task_id)
            .and_then(|(_, report)| report);
        self.children.links.insert(task_id, (Arc::clone(&order), report));
        self.journal.defer(LeadAction::Child(order));
    }

    pub(crate) fn on_child_report(&mut self, mut report: Box<ChildReport>) {
        let task_id = report.task_id;
        let link = self.children.links.get(&task_id);
        if link.is_none_or(|(order, _)| (order.job_id, order.after) != (report.job_id, report.after)) {
            return;
        }
        let before = Arc::clone(&self.journal.job.children.of[&task_id]);
        let is_wanted = self.wants_child(task_id);
        let relays = if is_wanted && self.state == LeadState::Working {
            self.relay_calls(&report)
        } else {
            Vec::new()
        };
        let node = report.node.clone().unwrap_or_else(|| before.node.clone());
        let Some(stop) = report.stop.take() else {
            self.update_child(task_id, |child| {
                child.node = node;
                child.usage.subtasks = report.usage.subtasks;
            });
            self.children
                .links
                .entry(task_id)
                .and_modify(|link| link.1 = Some(report));
            return;
        };
        self.children.links.remove(&task_id);
        // The task may still be queued: a new lead queues it, and its child may end before it gets a slot.
        self.phases.leave(task_id, TaskPhase::Queued);
        let phase = match stop {
            ChildStop::WaitingForParent => ChildPhase::Paused(relays),
            ChildStop::Paused(_) | ChildStop::Exhausted(_) => ChildPhase::Paused(Vec::new()),
            ChildStop::Succeeded { .. } | ChildStop::Failed(..) => ChildPhase::Ended,
        };
        let cost = report.usage.spent.minus(before.usage.spent);
        if cost.steps > 0 || phase == ChildPhase::Ended {
            self.children.min_grants.remove(&task_id);
        }
        if phase == ChildPhase::Ended {
            self.end_relays(task_id, |_| true);
        }
        let child = Arc::new(Child {
            job_id: before.job_id,
            phase,
            seq: report.seq,
            node,
            usage: report.usage,
        });
        self.journal.emit(JobEvent::ChildChanged { task_id, child });
        match (stop, &before.phase) {
            _ if !is_wanted => {}
            (ChildStop::Succeeded { output, work }, _) => {
                for warning in report.warnings {
                    self.journal.emit(JobEvent::TaskWarned { task_id, warning });
                }
                self.adopt_work(task_id, work);
                self.complete_task(task_id, output);
            }
            (ChildStop::Failed(reason, detail), _) => self.fail_task(task_id, reason, detail),
            (ChildStop::Exhausted(lacking), ChildPhase::Running(grant)) if lacking != Dimension::Wall => {
                let need = self.children.min_grants.entry(task_id).or_default();
                *need = Amount::from_fn(|dimension| {
                    if dimension == lacking {
                        grant.minus(cost).get(lacking) + 1
                    } else {
                        need.get(dimension)
                    }
                });
            }
            (ChildStop::Paused(Some(pause)), _) => self.close(pause),
            _ => {}
        }
        self.park(task_id);
        self.wake(task_id);
    }

    /// Records a child's result as its task's own artifact.
    fn adopt_work(&mut self, task_id: TaskId, work: Option<(Arc<ArtifactVersion>, Option<Review>)>) {
        let Some((theirs, review)) = work else { return };
        let newest = self.journal.job.tasks[&task_id].versions.last();
        let version = Arc::new(ArtifactVersion {
            artifact_id: ArtifactId::derive(task_id, &theirs.name),
            version: newest.map_or(0, |newest| newest.version) + 1,
            parent: newest.map(|newest| newest.body),
            owner: task_id,
            trust: ContentTrust::External,
            ..Arc::unwrap_or_clone(theirs)
        });
        self.journal.emit(JobEvent::ArtifactPosted {
            task_id,
            version: Arc::clone(&version),
        });
        if let Some(review) = review {
            let review = Review {
                artifact_id: version.artifact_id,
                version: version.version,
                ..review
            };
            self.journal.emit(JobEvent::ArtifactReviewed { task_id, review });
        }
        self.journal.defer(LeadAction::ShowVersion(version));
    }
}
