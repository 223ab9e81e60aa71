//! Tool calls that a child job relays to its parent, and the relay tasks that make them there.
//!
//! A relay task has the role of the child's task that made the call (its caller), and makes all the relayed
//! calls of one run. The policy, approvals, locks and write deduplication therefore treat it as they would
//! treat the caller.

use std::sync::Arc;

use anthill_actors::agent::{AgentCommand, AgentKind};
use anthill_contracts::id::TaskId;
use anthill_contracts::job::call::nesting_error;
use anthill_contracts::job::child::RelayedCall;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::{NodeKind, PlanNode};
use anthill_contracts::job::shape::NodePurpose;
use anthill_contracts::job::state::{JobState, LedgerEntry};
use anthill_contracts::job::step::StepKind;
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::job::wait::{DELEGATE, EXPAND, WaitOutcome, WaitRequest};
use anthill_contracts::ports::clock::Timestamp;

use super::child_protocol::{ChildReport, RelayedAnswer};
use super::coordination::timed_waits;
use crate::lead::machine::effects::dispatch::PendingCall;
use crate::lead::machine::messages::{LeadAction, LeadContext};
use crate::lead::machine::plan::parts::lineage;
use crate::lead::machine::{Lead, MutantConfig};

/// A child whose agents are all waiting for its parent pauses after this time, which returns its budget and slot.
const IDLE_MS: u64 = 1500;

/// A child that loses more consecutive leads than this without taking a step is suspected of crashing its nodes.
const LOST_LEADS_MAX: u32 = 3;

/// Returns the child job's task that called this relay task, then that task's ancestors. Each is paired with its run number.
pub(crate) fn relay_callers(job: &JobState, relay: TaskId) -> impl Iterator<Item = (TaskId, u32)> {
    job.children
        .call_of(relay)
        .into_iter()
        .flat_map(|call| std::iter::once((call.caller, call.run)).chain(call.above.iter().copied()))
}

/// The parent's side.
impl<B: MutantConfig> Lead<B> {
    /// Assigns a child's new calls to their relay tasks, and returns the relay tasks of all its open calls.
    pub(crate) fn relay_calls(&mut self, report: &ChildReport) -> Vec<TaskId> {
        self.end_relays(report.task_id, |last| {
            !report.open_tasks.contains(&last.caller)
                || report
                    .calls
                    .iter()
                    .any(|(call, _)| call.caller == last.caller && call.run != last.run)
        });
        let mut relays = Vec::new();
        let version = self.journal.job.plan_version;
        for (call, name) in &report.calls {
            let children = &self.journal.job.children;
            let known = children
                .relays
                .get(&report.task_id)
                .and_then(|relays| relays.get(&call.caller))
                .copied();
            let known =
                known.filter(|relay| children.call_of(*relay).is_some_and(|last| last.run == call.run));
            let relay = known.unwrap_or_else(|| self.add_relay(report.task_id, name, &call.role));
            if self
                .journal
                .job
                .children
                .call_of(relay)
                .is_none_or(|last| last.call_id != call.call_id)
            {
                self.journal.emit(JobEvent::CallRelayed {
                    task_id: relay,
                    call: Arc::clone(call),
                });
            }
            self.wake(relay);
            relays.push(relay);
        }
        if self.journal.job.plan_version != version {
            self.advance_nodes();
        }
        relays
    }

    fn add_relay(&mut self, parent: TaskId, caller: &str, role: &str) -> TaskId {
        let node = PlanNode {
            role: Some(role.to_owned()),
            review: false,
            part: Some(Box::new(NodePurpose::Relay { parent })),
            ..PlanNode::new(
                format!("{caller}{}-calls", self.item_suffix(parent)),
                NodeKind::Agent,
            )
        };
        let name = self.add_part(node, format!("`{caller}` calls a tool from a child job"));
        TaskId::derive(self.journal.job.job_id, &name, None)
    }

    /// Parks a relay task until the child's next report, or cancels it if its caller no longer needs it.
    pub(crate) fn park_relay(&mut self, relay: TaskId) {
        let job = &self.journal.job;
        match job.tasks[&relay].node.filter(|_| !job.is_current_relay(relay)) {
            Some(node) => {
                self.cancel_parts(vec![node], 0, "its caller has ended");
            }
            None => self.park(relay),
        }
    }

    /// Ends a child job's relay tasks if the tasks that called them have ended. A relay task whose write may have been sent
    /// settles that write first.
    pub(crate) fn end_relays(&mut self, parent: TaskId, has_ended: impl Fn(&RelayedCall) -> bool) {
        for relay in self
            .journal
            .job
            .children
            .relays
            .get(&parent)
            .cloned()
            .unwrap_or_default()
            .into_values()
        {
            let job = &self.journal.job;
            let task = &job.tasks[&relay];
            if task.status.is_terminal() || !job.children.call_of(relay).is_some_and(|call| has_ended(call)) {
                continue;
            }
            if job.relayed_step(relay).is_some() {
                self.stop_cancelled_task(relay);
                self.complete_task(relay, None);
            } else if let Some(node) = task.node.filter(|node| !self.has_unsettled_writes(*node)) {
                self.cancel_parts(vec![node], 0, "its caller has ended");
            }
        }
    }

    /// Returns the outcomes of the relayed calls that a child job is waiting for, according to `report`. If `report` is
    /// `None`, returns the outcome of each relay task's latest call.
    pub(crate) fn relayed_answers(&self, parent: TaskId, report: Option<&ChildReport>) -> Vec<RelayedAnswer> {
        let job = &self.journal.job;
        let relays = job.children.relays.get(&parent).into_iter().flatten();
        let answers = relays.filter_map(|(caller, relay)| {
            let step = job.relayed_step(*relay)?;
Some(RelayedAnswer {
                caller: *caller,
                call_id: job.children.call_of(*relay)?.call_id,
                output: step.answer, has_effect: matches!(step.kind, StepKind::Tool { call_id, .. } if job.calls.get(call_id).is_some_and(LedgerEntry::is_in_effect)),
            })
        });
        answers
            .filter(|answer| {
                report.is_none_or(|report| {
                    report
                        .calls
                        .iter()
                        .any(|(call, _)| call.call_id == answer.call_id)
                })
            })
            .collect()
    }
}

/// The child's side.
impl<B: MutantConfig> Lead<B> {
    /// Relays a call to the parent job if the parent must make it. Returns whether it did.
    pub(crate) fn try_relay_to_parent(&mut self, call: &PendingCall<'_>) -> bool {
        let PendingCall { from, intent, .. } = *call;
        let is_own = call.tool.is_none() && [DELEGATE, EXPAND].contains(&intent.call.tool.as_str());
        let args = &intent.call.args;
        let has_arguments = (args.is_object() || args.is_null()) && nesting_error(args).is_none();
        if !self.journal.job.job_id.is_child()
            || is_own
            || !has_arguments
            || from.kind != AgentKind::Worker
            || intent.refusal.is_some()
        {
            return false;
        }
        let job = &self.journal.job;
        let deadlines = timed_waits(job).filter(|wait| {
            lineage(job, from.task_id)
                .filter_map(|above| job.node_of(above))
                .any(|(_, node)| wait.subtask() == Some(&node.id))
        });
        let relayed = RelayedCall {
            caller: from.task_id,
            run: self.run_start(from.task_id),
            role: self
                .role_of(from.task_id)
                .map_or_default(|role| role.name.clone()),
            call_id: intent.call_id,
            tool: intent.call.tool.clone(),
            args: args.as_object().cloned().unwrap_or_default(),
            reason: intent.reason.clone(),
            effect: call.effect(),
            above: lineage(job, from.task_id)
                .skip(1)
                .map(|above| (above, self.run_start(above)))
                .collect(),
            until: deadlines.filter_map(|wait| wait.until).min(),
            is_served: self.needs_exact_replay(from.task_id),
        };
        self.record_wait(from.task_id, intent, WaitRequest::Parent(Arc::new(relayed)), None);
        self.idle_since = None;
        let order = self.order_for_wait(from.task_id);
        self.journal
            .defer(LeadAction::SendCommand(from, AgentCommand::Call(order)));
        true
    }

    pub(crate) fn on_relayed(&mut self, answers: &[RelayedAnswer]) {
        for answer in answers {
            let job = &self.journal.job;
            let wait = job.waits.of(answer.caller, &job.tasks);
            if wait.is_some_and(|state| state.wait.call_id == answer.call_id && state.outcome.is_none()) {
                self.idle_since = None;
                self.end_wait(
                    answer.caller,
                    WaitOutcome {
                        is_granted: answer.has_effect,
                        body: Some(answer.output),
                        ..WaitOutcome::default()
                    },
                );
            }
        }
    }

    /// Pauses a child that has been idle for `IDLE_MS`. The parent tracks the child's deadlines meanwhile.
    pub(crate) fn pause_for_parent(&mut self, cx: LeadContext) {
        let due = Timestamp(self.idle_since.get_or_insert(cx.now).0 + IDLE_MS);
        if cx.now < due {
            self.arm_expiry(due);
        } else if !self.progress().is_complete() {
            self.pause(
                ReasonCode::Unanswered,
                "its agents wait for calls that the parent job makes".to_owned(),
            );
            self.finish_closing(cx);
        }
    }

    pub(crate) fn pause_crashing_child(&mut self) {
        let job = &self.journal.job;
        if job.job_id.is_child() && job.leads_without_step > LOST_LEADS_MAX {
            let detail = format!(
                "the child job {} lost its lead {LOST_LEADS_MAX} times without progress; resuming its parent retries it",
                job.job_id
            );
            self.pause(ReasonCode::Poison, detail);
        }
    }

    /// Ends a child job with the result of its first task.
    pub(crate) fn finish_child(&mut self, cx: LeadContext) {
        let task = &self.journal.job.tasks[0];
        let wall_ms = cx.run_ms;
        let event = match task.status {
            TaskStatus::Succeeded => JobEvent::JobSucceeded {
                output: task.output,
                wall_ms,
            },
            _ => JobEvent::JobFailed {
                reason: task.reason.unwrap_or(ReasonCode::Defect),
                detail: task.detail.as_deref().unwrap_or_default().to_owned(),
                wall_ms,
            },
        };
        self.journal.emit(event);
        self.end();
    }
}
