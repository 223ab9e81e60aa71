//! The invariants of writes, checked at the receivers and against the durable journal.
//!
//! The oracle tracks dispatches and approvals itself, so it does not rely on the ledger's own permission state.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ApprovalId, JobId, TaskId, ToolCallId};
use anthill_contracts::job::call::{ApprovalVerdict, CallState, PolicyDecision, arguments_blob};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::ports::tool::{EffectClass, ToolCall, ToolOutput};
use anthill_supervisors::lead::budgeted_job::BudgetedJob;

use super::receivers::{Effect, RunId, WriteRequest, undone_by};
use super::scenario::{SUBMITTER, tool_named};
use super::world::World;
use crate::oracle::{Breach, ensure};

const INTENT_FIRST: &str = "a write is recorded before it is sent";
pub(super) const AT_MOST_ONCE: &str = "no effect happens twice";
const PERMITTED: &str = "policy permits every write";
pub(super) const APPROVED: &str = "an approval covers the arguments and the rule";
const TRUTHFUL: &str = "the ledger is truthful";
pub(super) const STOPPED: &str = "nothing is sent after a cancel or kill";
pub(super) const PARKED: &str = "a parked task holds nothing";
const NO_RESTART: &str = "no automatic restart after an irreversible effect";
const COMPENSATED: &str = "compensation undoes every write, the latest first";

/// A request for approval as an approver saw it.
#[derive(Debug, Clone)]
struct Shown {
    arguments: Digest,
    rule: Option<String>,
    expires_ms: u64,
}

/// A durable `effect_prepared`.
#[derive(Debug)]
struct Dispatch {
    at_ms: u64,
    /// Number of the call's approvals that preceded it.
    approvals: usize,
    /// Whether an earlier send may have taken effect; the approval of such a call does not expire.
    is_resend: bool,
    has_arrived: bool,
}

/// The durable history of one call.
#[derive(Debug, Default)]
struct CallHistory {
    approvals: Vec<(String, Shown)>,
    dispatches: Vec<Dispatch>,
    /// When the journal first said that it was done.
    done_ms: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Oracle {
    /// The fold of the durable journal.
    pub(super) job: BudgetedJob,
    shown: BTreeMap<ApprovalId, Shown>,
    calls: BTreeMap<ToolCallId, CallHistory>,
    /// When a person last invalidated work, which acknowledges all writes sent before.
    invalidated_ms: u64,
    /// The writes that each task has sent or replayed since it was last reopened.
    relied_on: BTreeMap<TaskId, BTreeSet<ToolCallId>>,
    undone: BTreeSet<ToolCallId>,
    /// Whether the latest lead was cancelled.
    pub(super) is_cancelled: bool,
}

impl Oracle {
    pub(super) fn new(job_id: JobId) -> Self {
        Self {
            job: BudgetedJob::new(job_id),
            shown: BTreeMap::new(),
            calls: BTreeMap::new(),
            invalidated_ms: 0,
            relied_on: BTreeMap::new(),
            undone: BTreeSet::new(),
            is_cancelled: false,
        }
    }

    fn apply(&mut self, event: &JobEvent, now_ms: u64) {
        match event {
            JobEvent::ApprovalAnswered {
                call_id,
                approval_id,
                by,
                verdict,
                ..
            } if !matches!(verdict, ApprovalVerdict::Deny(_)) => {
                let mut shown = self.shown[approval_id].clone();
                if let ApprovalVerdict::Edit(args) = verdict {
                    shown.arguments = arguments_blob(args).digest();
                }
                self.calls
                    .entry(*call_id)
                    .or_default()
                    .approvals
                    .push((by.clone(), shown));
            }
            JobEvent::EffectReplayed { task_id, of, .. } => {
                self.relied_on.entry(*task_id).or_default().insert(*of);
            }
            JobEvent::EffectPrepared { task_id, call_id, at } => {
                self.relied_on.entry(*task_id).or_default().insert(*call_id);
                let history = self.calls.entry(*call_id).or_default();
                history.dispatches.push(Dispatch {
                    at_ms: at.0,
                    approvals: history.approvals.len(),
                    is_resend: self
                        .job
                        .calls
                        .get(*call_id)
                        .is_some_and(|entry| entry.state == CallState::Prepared),
                    has_arrived: false,
                });
            }
            JobEvent::CallSettled {
                call_id,
                state: CallState::Done,
                ..
            } => {
                self.calls
                    .entry(*call_id)
                    .or_default()
                    .done_ms
                    .get_or_insert(now_ms);
                let undone = self.job.calls.get(*call_id).and_then(|entry| entry.undoes);
                self.undone.extend(undone);
            }
            JobEvent::TaskReopened { task_id, .. } => {
                self.relied_on.remove(task_id);
            }
            JobEvent::ArtifactReviewed { review, .. } if review.is_by_person() => {
                self.invalidated_ms = now_ms;
            }
            _ => {}
        }
        self.job.apply(event);
        for (expires_at, entry) in self.job.calls.waiting() {
            let approval = entry.approval.as_ref().expect("a waiting call has a request");
            self.shown.entry(approval.approval_id).or_insert_with(|| Shown {
                arguments: entry.arguments,
                rule: entry.rule.clone(),
                expires_ms: expires_at.0,
            });
        }
    }

    /// Whether a compensation may pass over a write, because a repeated attempt to undo it has failed.
    fn is_given_up(&self, effect: &Effect) -> bool {
        let has_failed = |task_id: &TaskId| self.job.tasks[task_id].status == TaskStatus::Failed;
        effect.undo_tasks.len() > 1 && effect.undo_tasks.iter().any(has_failed)
    }

    /// Whether the job itself ordered two writes: by their task, by the plan, or because it knew that the first was done.
    fn precedes(&self, first: &WriteRequest, second: &WriteRequest) -> bool {
        let nodes = self
            .job
            .node_of(first.task_id)
            .zip(self.job.node_of(second.task_id));
        let done_ms = self.calls.get(&first.call_id).and_then(|history| history.done_ms);
        let is_ordered = first.task_id == second.task_id
            || nodes.is_some_and(|((_, first), (_, second))| second.deps.contains(&first.id))
            || done_ms.is_some_and(|done_ms| done_ms < second.sent_ms);
        is_ordered && first.sent_ms < second.sent_ms
    }
}

fn awaits_undo(effect: &Effect) -> bool {
    !effect.is_undone && tool_named(&effect.request.call.tool).undo.is_some()
}

impl World {
    /// Checks an event that has become durable, and folds it.
    pub(super) fn check_event(&mut self, event: &JobEvent) -> Result<(), Breach> {
        self.count_event(event);
        let job = &self.oracle.job;
        let missing = event
            .blob_digests()
            .into_iter()
            .find(|body| self.store.blob(*body).is_none());
        ensure(missing.is_none(), "I2 durable ack", || {
            format!("{event:?} names a missing blob")
        })?;
        let mut holders = job.ledger.open_reservations().map(|(task_id, ..)| task_id);
        let holder = match event {
            JobEvent::TaskParked { task_id } => holders.find(|holder| holder == task_id),
            JobEvent::JobPaused {
                reason: ReasonCode::AwaitingApproval | ReasonCode::EffectInDoubt,
                ..
            } => holders.find(|holder| job.calls.blocks(*holder)),
            _ => None,
        };
        drop(holders);
        ensure(holder.is_none(), PARKED, || {
            format!("{holder:?} waits with a reservation")
        })?;
        if let JobEvent::CallSettled { call_id, state, .. } = event {
            let before = job.calls.get(*call_id).map(|entry| entry.state);
            let is_open = before.is_some_and(|before| {
                before.needs_person() || matches!(before, CallState::Allowed | CallState::Prepared)
            });
            ensure(is_open, TRUTHFUL, || {
                format!("{call_id} goes from {before:?} to {state}")
            })?;
        }
        if event.ends_job() {
            self.check_compensated(event)?;
        }
        self.oracle.apply(event, self.schedule.now_ms());
        Ok(())
    }

    fn count_event(&mut self, event: &JobEvent) {
        self.occasions.note(event.kind());
        match event {
            JobEvent::CallSettled {
                state, by: Some(_), ..
            } => self.occasions.note(&format!("resolved as {state}")),
            JobEvent::CompensationStarted { by: Some(_), .. } => {
                self.occasions.note("compensation on request");
            }
            JobEvent::CompensationStarted { .. } => self.occasions.note("compensation on failure"),
            JobEvent::CallDecided { call, .. } if call.approval.is_some() => {
                let known = self.oracle.job.calls.get(call.call_id);
                let is_again = known.is_some_and(|entry| entry.approval.is_some());
                self.occasions.note_if(is_again, "approval requested again");
            }
            _ => {}
        }
    }

    /// A compensation leaves a write in effect only if it was cancelled or an undo failed, and no later run builds on undone writes.
    fn check_compensated(&self, end: &JobEvent) -> Result<(), Breach> {
        let job = &self.oracle.job;
        if matches!(end, JobEvent::JobSucceeded { .. }) && job.compensation.is_none() {
            let stale = self.oracle.relied_on.iter().find(|(task_id, writes)| {
                job.tasks[*task_id].status == TaskStatus::Succeeded
                    && !writes.is_disjoint(&self.oracle.undone)
            });
            ensure(stale.is_none(), TRUTHFUL, || {
                format!("the job succeeds on the undone writes of {stale:?}")
            })?;
        }
        let is_due = match &job.compensation {
            Some(compensation) => {
                let mut undos = job.tasks.values().skip(compensation.tasks_before);
                !self.oracle.is_cancelled && undos.all(|task| task.status != TaskStatus::Failed)
            }
            None => matches!(end, JobEvent::JobFailed { .. }) && self.scenario.plan.on_failure.is_some(),
        };
        let left = self
            .receivers
            .effects
            .iter()
            .find(|effect| is_due && awaits_undo(effect));
        ensure(left.is_none(), COMPENSATED, || format!("{left:?} remains"))
    }

    /// Compares every entry of the durable ledger with the receivers.
    pub(super) fn check_ledger(&self) -> Result<(), Breach> {
        if self.setup.only_consequences {
            return Ok(());
        }
        let job = &self.oracle.job;
        for entry in job.calls.entries() {
            let effect = self
                .receivers
                .effect_of(entry.call_id)
                .map(|effect| &self.receivers.effects[effect]);
            let is_true = match entry.state {
                CallState::Done => effect.is_some(),
                CallState::Compensated => effect.is_some_and(|effect| effect.is_undone),
                CallState::InDoubt => true,
                CallState::Prepared => !job.status.is_terminal(),
                CallState::Waiting | CallState::Allowed => effect.is_none() && !job.status.is_terminal(),
                _ => effect.is_none(),
            };
            ensure(is_true, TRUTHFUL, || {
                format!("{} is {}, with the effect {effect:?}", entry.call_id, entry.state)
            })?;
        }
        Ok(())
    }

    /// Checks the result that an agent is given for a write.
    pub(super) fn check_result(
        &self,
        task_id: TaskId,
        call_id: ToolCallId,
        call: &ToolCall,
        output: &ToolOutput,
    ) -> Result<(), Breach> {
        let effects = self.receivers.effects.iter().filter(|effect| !effect.is_undone);
        let mut requests = effects
            .map(|effect| &effect.request)
            .filter(|request| request.task_id == task_id);
        let is_true = if output.ok {
            let is_equal = |request: &WriteRequest| {
                request.call.tool == call.tool && [&request.args, &request.call.args].contains(&&call.args)
            };
            self.scenario.spec.draft || requests.any(is_equal)
        } else {
            requests.all(|request| request.call_id != call_id)
        };
        ensure(is_true || self.setup.only_consequences, TRUTHFUL, || {
            format!("the agent is given a false result for {call_id}: {output:?}")
        })
    }

    /// Checks that a request was recorded and permitted, whether or not it has an effect.
    pub(super) fn check_arrival(&mut self, request: &WriteRequest) -> Result<(), Breach> {
        let history = self.oracle.calls.entry(request.call_id).or_default();

        let dispatch = history
            .dispatches
            .iter_mut()
            .rfind(|dispatch| dispatch.at_ms < request.sent_ms);
        let Some(dispatch) = dispatch.filter(|dispatch| !dispatch.has_arrived) else {
            return ensure(self.setup.only_consequences, INTENT_FIRST, || {
                format!("{request:?}")
            });
        };
        dispatch.has_arrived = true;
        let ruling = self
            .policy
            .ruling_at(dispatch.at_ms, request.class(), &request.args);
        let is_draft = self.scenario.spec.draft || self.policy.is_draft_at(dispatch.at_ms);
        ensure(
            !is_draft && ruling.decision != PolicyDecision::Deny,
            PERMITTED,
            || format!("{request:?}"),
        )?;
        if ruling.decision == PolicyDecision::Allow {
            return Ok(());
        }
        let arguments = arguments_blob(&request.args).digest();
        let valid = history.approvals[..dispatch.approvals]
            .iter()
            .filter(|(by, shown)| {
                let is_eligible = ruling.approvers.is_empty() || ruling.approvers.contains(by);
                let is_barred = by == SUBMITTER && !self.scenario.allows_self_approval;
                let is_bound = shown.arguments == arguments && shown.rule == ruling.rule;
                let is_current = dispatch.is_resend || dispatch.at_ms < shown.expires_ms;
                is_eligible && !is_barred && is_bound && is_current
            });
        let approvers: BTreeSet<&String> = valid.map(|(by, _)| by).collect();
        self.occasions.note("sent with approval");
        self.occasions.note_if(ruling.quorum > 1, "sent with a quorum");
        ensure(approvers.len() >= ruling.quorum as usize, APPROVED, || {
            format!(
                "{} needs {} under {:?}, and has {approvers:?}",
                request.call_id, ruling.quorum, ruling.rule
            )
        })
    }

    /// Checks a write that a receiver is about to apply.
    pub(super) fn check_effect(&mut self, request: &WriteRequest) -> Result<(), Breach> {
        let effects = &self.receivers.effects;
        let is_equal = |effect: &&Effect| {
            !effect.is_undone
                && effect.request.task_id == request.task_id
                && effect.request.call == request.call
        };
        let equal = effects.iter().filter(is_equal).count();
        // A model may repeat a write after another one of its round, or with a person's approval after a replay.
        let own = effects
            .iter()
            .filter(|effect| effect.request.task_id == request.task_id);
        let is_outdated = own
            .clone()
            .rfind(is_equal)
            .zip(own.clone().next_back())
            .is_some_and(|(same, last)| {
                (same.request.run, same.request.model_round) == (request.run, request.model_round)
                    && !is_equal(&last)
            });
        let mut entries = self.oracle.job.calls.of_task(request.task_id);
        let history = self.oracle.calls.get(&request.call_id);
        let is_approved = entries.any(|entry| entry.replays.is_some())
            && history.is_some_and(|call| !call.approvals.is_empty());
        let is_intended =
            equal < request.times_intended || (request.model_round.is_some() && (is_outdated || is_approved));
        let is_first = self.receivers.effect_of(request.call_id).is_none() && is_intended;
        ensure(is_first, AT_MOST_ONCE, || format!("{request:?}"))?;
        self.occasions.note_if(
            equal > 0 && request.model_round.is_none(),
            "program repeated a write",
        );
        let Some(number) = undone_by(&request.args) else {
            return Ok(());
        };
        let undone = &effects[number];
        ensure(!undone.is_undone, AT_MOST_ONCE, || {
            format!("{undone:?} is undone again")
        })?;
        // An undo that was left in doubt may arrive after a person has had the work redone.
        let is_of_redo = |write: &WriteRequest| write.run.reopened > 0 && write.sent_ms > request.sent_ms;
        let mut later = effects[number + 1..].iter().filter(|effect| {
            awaits_undo(effect) && !self.oracle.is_given_up(effect) && !is_of_redo(&effect.request)
        });
        let skipped = later.find(|effect| self.oracle.precedes(&undone.request, &effect.request));
        ensure(skipped.is_none(), COMPENSATED, || {
            format!("{undone:?} is undone before {skipped:?}")
        })
    }

    /// Checks that a worker may start in this run of its task.
    pub(super) fn check_start(&self, task_id: TaskId, run: RunId) -> Result<(), Breach> {
        let mut requests = self.receivers.effects.iter().map(|effect| &effect.request);
        let spent = requests.find(|request| {
            let is_final =
                request.class() == EffectClass::Irreversible && request.sent_ms > self.oracle.invalidated_ms;
            // A worker that reads nothing may start before the invalidation that reopened its task is durable.
            let is_reopened = run.reopened
                > self
                    .oracle
                    .job
                    .tasks
                    .get(&task_id)
                    .map_or(0, |task| task.base().times);
            is_final && request.task_id == task_id && request.run != run && !is_reopened
        });
        ensure(spent.is_none(), NO_RESTART, || {
            format!("{run:?} starts after {spent:?}")
        })
    }
}
