//! Handling of agents' reports: steps, posted work, reviews and failures.

use std::sync::Arc;

use anthill_actors::agent::{
    AgentCommand, AgentEvent, AgentFailure, AgentKey, AgentKind, AgentReport, Reservation,
};
use anthill_actors::step_agent::TIMEOUT_PAUSE_SUFFIX;
use anthill_contracts::digest::Blob;
use anthill_contracts::id::{StepId, TaskId};
use anthill_contracts::job::artifact::{ArtifactVersion, Review};
use anthill_contracts::job::budget::Dimension;
use anthill_contracts::job::bundle::RoleRunner;
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::NodeKind;
use anthill_contracts::job::step::{StepRecord, TASK_AT_STEP_LIMIT};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::workspace::EDITS;

use super::phases::TaskPhase;
use super::stalls::{StallHandler, root_cause};
use crate::lead::machine::effects::history::forbids_retry;
use crate::lead::machine::journal::buffer::DeferredAction;
use crate::lead::machine::lifecycle::{LeadState, StopMode};
use crate::lead::machine::messages::{LeadAction, LeadContext};
use crate::lead::machine::teams::changes;
use crate::lead::machine::{Lead, MutantConfig};

impl<B: MutantConfig> Lead<B> {
    pub(crate) fn on_report(&mut self, cx: LeadContext, report: AgentReport) {
        let from = report.from;
        if !self.phases.is_running(from) {
            return;
        }
        if self.draining_tasks.contains(&from.task_id) {
            return self.on_draining_report(from, report.event);
        }
        match report.event {
            AgentEvent::Reserve(wanted) => self.on_reserve(from, wanted),
            AgentEvent::ReserveRead(wanted) => self.on_reserve_read(from, wanted),
            AgentEvent::ReserveConcurrent(wanted) => self.on_reserve_concurrent(from, wanted),
            // Agents that are about to be stopped may send no more requests.
            AgentEvent::SendingRequest(_) if self.is_stopping_agents => {}
            AgentEvent::SendingRequest(step_id) => self.journal.allow_model_call(from, step_id),
            AgentEvent::ReservationLowered(step_id, amount) => {
                self.journal.lower_reservation(from.task_id, step_id, amount);
            }
            AgentEvent::Claim(step_id, name) => self.journal.claim(from, step_id, name),
            AgentEvent::CallRequested(intent) => self.on_call(cx, from, &intent),
            AgentEvent::WriteAttempted(outcome) => {
                self.on_write_outcome(cx, from, outcome);
                self.cancel_if_interrupted();
            }
            AgentEvent::Warning(warning) => self.journal.emit(JobEvent::TaskWarned {
                task_id: from.task_id,
                warning,
            }),
            AgentEvent::Stopped => self.on_stopped(from),
            AgentEvent::StepTaken {
                step,
                blobs,
                edit,
                next,
            } => {
                self.on_step_reported(from, *step, blobs, edit, next);
            }
            AgentEvent::Posted {
                version,
                body,
                lessons,
                edit,
            } => {
                let can_wait = self.journal.outbox.patient > 0
                    && version.change.is_none()
                    && self.may_end_in_one_frame(from);
                self.journal.stage_lessons(from.task_id, lessons, &body);
                self.on_posted(from, version, body, edit);
                if can_wait {
                    self.review_ahead();
                }
            }
            AgentEvent::Reviewed { review } => self.on_reviewed(from, review),
            AgentEvent::Merged(merged) => {
                if let Some(review) = self.journal.apply_merge(*merged) {
                    self.on_reviewed(from, review);
                } else {
                    self.phases.remove_agent(from);
                    self.start_critic(from);
                }
            }
            AgentEvent::Rebased { copy, verdict } => self.on_rebased(cx, from, copy, *verdict),
            AgentEvent::Planned { proposal, author } => {
                self.phases.remove_agent(from);
                match proposal {
                    Ok(plan) => self.journal.defer(DeferredAction::ValidatePlan(plan, author)),
                    Err(reasons) => self.reject_plan(reasons),
                }
            }
            AgentEvent::Finished => {
                self.phases.remove_agent(from);
                self.complete_task(from.task_id, None);
            }
            AgentEvent::InputsChanged { paths } => self.on_inputs_changed(from, &paths),
            AgentEvent::FallsBack { from: model, to } => self.fall_back(from, model, to),
            AgentEvent::Failed { failure } => self.on_failed(from, failure),
            AgentEvent::Blocked(blocker) => self.on_blocked(from, blocker),
        }
    }

    /// Records a step that an agent reports, and reserves its next one.
    fn on_step_reported(
        &mut self,
        from: AgentKey,
        step: StepRecord,
        blobs: Vec<Blob>,
        edit: Option<Box<Blob>>,
        next: Option<Reservation>,
    ) {
        let can_wait = next.is_none() && self.may_end_in_one_frame(from);
        let is_recorded = self.on_step_taken(from, step, blobs, edit);
        if let Some(wanted) = next.filter(|_| is_recorded) {
            // Budget released by this step goes to earlier waiters first.
            self.retry_budget_waiters();
            self.on_reserve(from, wanted);
        } else if can_wait && is_recorded {
            self.journal.outbox.postpone();
        }
    }

    /// Records a step. Returns `false` if it is not its task's next step.
    pub(crate) fn on_step_taken(
        &mut self,
        from: AgentKey,
        step: StepRecord,
        bodies: Vec<Blob>,
        edit: Option<Box<Blob>>,
    ) -> bool {
        let expected = self
            .journal
            .job
            .tasks
            .get(&from.task_id)
            .map_or(0, |task| task.steps.len());
        // A concurrent model call gets its sequence number only when it is recorded, so its ID is not derived
        // from that number.
        let is_known = step.step_id == StepId::derive(from.task_id, step.seq)
            || self.journal.job.ledger.has_reservation(step.step_id);
        if step.seq as usize != expected || !is_known {
            return false;
        }
        let step_id = step.step_id;
        self.journal.outbox.blobs.extend(bodies);
        self.journal.emit(JobEvent::StepRecorded {
            task_id: from.task_id,
            step,
        });
        if let Some(parent) = self
            .journal
            .job
            .node_of(from.task_id)
            .and_then(|(_, node)| node.parent().filter(|_| node.is_relay()))
        {
            self.wake(parent);
        }
        if let Some(edit) = edit {
            self.record_files(from.task_id, EDITS, *edit);
        }
        self.journal
            .defer(LeadAction::SendCommand(from, AgentCommand::Durable(step_id)));
        true
    }

    fn on_posted(
        &mut self,
        from: AgentKey,
        version: Arc<ArtifactVersion>,
        body: Blob,
        edit: Option<Box<Blob>>,
    ) {
        self.phases.remove_agent(from);
        self.has_progressed = true;
        let task_id = from.task_id;
        self.mark_unsettled_in_doubt(task_id, None);
        if self.journal.job.calls.blocks(task_id) {
            return self.park(task_id);
        }
        if let Some(write) = self.unsent_approved_write(task_id) {
            let failure = AgentFailure {
                reason: ReasonCode::Diverged,
                detail: format!(
                    "the task finished without its approved write `{}`, which has not been made: restore the code that asked for it and \
                     resume the job, or cancel the job, which withdraws the write",
                    write.tool
                ),
                concerns_job: true,
            };
            return self.on_failed(from, failure);
        }
        if let Some(edit) = edit {
            self.record_files(task_id, EDITS, *edit);
        }
        let known = self
            .journal
            .job
            .tasks
            .get(&task_id)
            .is_some_and(|task| task.versions.contains(&version));
        let output = version.body;
        let is_final = version.model == anthill_actors::worker::PERSON_AUTHOR;
        if !known {
            self.journal.outbox.blobs.push(body);
            self.journal.emit(JobEvent::ArtifactPosted {
                task_id,
                version: Arc::clone(&version),
            });
            self.journal.defer(LeadAction::ShowVersion(version));
        }
        if self
            .journal
            .job
            .node_of(task_id)
            .is_some_and(|(_, node)| !is_final && (node.review || self.has_edits(task_id)))
        {
            self.start_critic(AgentKey {
                kind: AgentKind::Critic,
                ..from
            });
        } else {
            self.complete_task(task_id, Some(output));
        }
    }

    fn on_reviewed(&mut self, from: AgentKey, review: Review) {
        self.phases.remove_agent(from);
        let task_id = from.task_id;
        let accepted = review.accepted();
        let round = review.round;
        let summary = review.summary();
        self.journal.emit(JobEvent::ArtifactReviewed { task_id, review });
        let verified = self
            .journal
            .job
            .node_of(task_id)
            .filter(|(_, node)| node.kind == NodeKind::Check);
        if let Some((index, node)) = verified {
            let output = self
                .progress()
                .dep_indexes(index)
                .into_iter()
                .filter(|dep| {
                    self.progress()
                        .plan_node(*dep)
                        .is_some_and(|dep| !node.after.contains(&dep.id))
                })
                .find_map(|dep| self.journal.job.outputs_of(dep).pop());
            if accepted {
                self.complete_task(task_id, output);
            } else {
                self.fail_task(task_id, ReasonCode::CriticRejected, summary);
            }
            return;
        }
        let rounds_max = self.task_context().rounds_max(task_id);
        // A model revises its work in the same conversation, whereas a program runs again from the start.
        let starts_over =
            self.role_of(task_id).is_some_and(|role| !role.is_model()) && !self.runs_coding_agent(task_id);
        if accepted {
            self.merge_files(task_id);
            self.complete_task(task_id, changes::accepted_output(&self.journal.job, task_id));
        } else if round >= rounds_max || starts_over && forbids_retry(&self.journal.job, task_id) {
            if !self.try_escalate(task_id, ReasonCode::CriticRejected, &summary) {
                self.fail_task(task_id, ReasonCode::CriticRejected, summary);
            }
        } else {
            self.discard_program_edits(task_id);
            self.start_agent(AgentKey {
                kind: AgentKind::Worker,
                ..from
            });
        }
    }

    pub(crate) fn on_failed(&mut self, from: AgentKey, failure: AgentFailure) {
        self.phases.remove_agent(from);
        let exhausted = matches!(failure.reason, ReasonCode::BudgetExhausted(_));
        if exhausted && self.state != LeadState::Working {
            return;
        }
        let mut failure = self.model_escalation().reclassify_failure(from, failure);
        let is_out_of_time = failure.concerns_job && failure.detail.ends_with(TIMEOUT_PAUSE_SUFFIX);
        if is_out_of_time && !self.has_open_write(from.task_id) {
            failure
                .detail
                .truncate(failure.detail.len() - TIMEOUT_PAUSE_SUFFIX.len());
            failure.concerns_job = false;
        }
        let may_climb = from.kind == AgentKind::Worker && !failure.concerns_job;
        if may_climb && self.try_escalate(from.task_id, failure.reason, &failure.detail) {
            return;
        }
        let mut stalls = StallHandler {
            journal: &mut self.journal,
            phases: &mut self.phases,
            starts_agents: self.state == LeadState::Working,
            mutants: self.mutants.enabled(),
        };
        if stalls.try_restart(from, &failure) || self.try_isolate_row(from.task_id, &failure) {
            return;
        }
        if !failure.concerns_job && (self.has_open_write(from.task_id) || !self.handles_failure(from.task_id))
        {
            failure = self.pause_if_at_step_limit(from.task_id, failure);
            if is_out_of_time {
                failure.detail += TIMEOUT_PAUSE_SUFFIX;
                failure.concerns_job = true;
            }
        }
        if failure.concerns_job {
            self.journal.release_task(from.task_id);
            self.pause_for_failure(from, failure);
            return;
        }
        let AgentFailure { reason, detail, .. } = root_cause(&self.journal.job, from.task_id, failure);
        self.fail_task(from.task_id, reason, detail);
    }

    pub(crate) fn has_open_write(&self, task_id: TaskId) -> bool {
        let mut calls = self.journal.job.calls.of_task(task_id);
        calls.any(|entry| entry.state == CallState::Prepared)
    }

    /// Whether the plan can handle this task's failure. If so, the job need not pause when the task reaches its own limits.
    pub(crate) fn handles_failure(&self, task_id: TaskId) -> bool {
        let node = self.journal.job.node_of(task_id);
        node.is_some_and(|(_, node)| node.optional || node.part.is_some()) || self.compensates_on_failure()
    }

    /// Pauses the job instead of failing the task if an SDK worker has reached the default per-task step limit. Reaching a
    /// limit that the plan sets still fails the task.
    fn pause_if_at_step_limit(&self, task_id: TaskId, failure: AgentFailure) -> AgentFailure {
        let job = &self.journal.job;
        let is_of_worker = self
            .role_of(task_id)
            .is_some_and(|role| matches!(role.spec.run, RoleRunner::Worker(_)));
        let has_default = job
            .node_of(task_id)
            .is_some_and(|(_, node)| node.budget.steps.is_none());
        let is_at_limit = failure.reason == ReasonCode::BudgetExhausted(Dimension::Steps)
            && job.ledger.task_remaining(task_id, Dimension::Steps) == Some(0);
        match job
            .steps_per_task_max()
            .filter(|_| is_of_worker && has_default && is_at_limit)
        {
            Some(limit) => AgentFailure {
                detail: format!("{TASK_AT_STEP_LIMIT}, its limit of {limit} steps"),
                concerns_job: true,
                ..failure
            },
            None => failure,
        }
    }

    /// Escalates a task to a larger model and queues it. Returns `false` if there is no such model, or if the failure
    /// is unrelated to the work.
    fn try_escalate(&mut self, task_id: TaskId, reason: ReasonCode, detail: &str) -> bool {
        let is_cancelled = self.state == LeadState::Closing(StopMode::Cancel);
        let is_taken = !is_cancelled && self.model_escalation().escalate(task_id, reason, detail);
        if is_taken {
            self.phases.enter(task_id, TaskPhase::Queued);
        }
        is_taken
    }
}
