//! Handling of agents' reports: steps, posted work, reviews and failures.

use std::sync::Arc;

use anthill_actors::agent::{AgentCommand, AgentEvent, AgentFailure, AgentKey, AgentKind, AgentReport};
use anthill_actors::step_agent::MORE_TIME;
use anthill_contracts::digest::Blob;
use anthill_contracts::id::{StepId, TaskId};
use anthill_contracts::job::artifact::{ArtifactVersion, Review};
use anthill_contracts::job::budget::Dimension;
use anthill_contracts::job::bundle::Run;
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::NodeKind;
use anthill_contracts::job::step::{StepRecord, TASK_AT_STEP_LIMIT};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::workspace::EDITS;

use super::ending::{Closing, LeadState};
use super::history::forbids_retry;
use super::messages::{Cx, LeadStep};
use super::phases::TaskPhase;
use super::record::Held;
use super::stalls::{Stalls, cause};
use super::{Bugs, Lead, changes};

impl<B: Bugs> Lead<B> {
    pub(super) fn on_report(&mut self, cx: Cx, report: AgentReport) {
        let from = report.from;
        if !self.phases.works(from) {
            return;
        }
        if self.leftovers.contains(&from.task_id) {
            return self.on_leftover(from, report.news);
        }
        match report.news {
            AgentEvent::Reserve(wanted) => self.on_reserve(from, wanted),
            AgentEvent::ReserveRead(wanted) => self.on_reserve_read(from, wanted),
            AgentEvent::ReserveBeside(wanted) => self.on_reserve_beside(from, wanted),
            // Agents that are about to be stopped may send no more requests.
            AgentEvent::Asks(_) if self.stopping => {}
            AgentEvent::Asks(step_id) => self.record.let_ask(from, step_id),
            AgentEvent::Lowered(step_id, amount) => self.record.lower(from.task_id, step_id, amount),
            AgentEvent::Claims(step_id, name) => self.record.claim(from, step_id, name),
            AgentEvent::Calls(intent) => self.on_call(cx, from, &intent),
            AgentEvent::Called(outcome) => {
                self.on_called(cx, from, outcome);
                self.cancel_if_interrupted();
            }
            AgentEvent::Warned(warning) => self.record.emit(JobEvent::TaskWarned {
                task_id: from.task_id,
                warning,
            }),
            AgentEvent::Stopped => self.on_stopped(from),
            AgentEvent::StepTaken {
                step,
                bodies,
                edit,
                next,
            } => {
                if self.on_step_taken(from, *step, bodies, edit)
                    && let Some(wanted) = next
                {
                    // Budget released by this step goes to earlier waiters first.
                    self.retry_deferred();
                    self.on_reserve(from, wanted);
                }
            }
            AgentEvent::Posted {
                version,
                body,
                lessons,
            } => {
                self.record.keep_lessons(from.task_id, lessons, &body);
                self.on_posted(from, version, body);
            }
            AgentEvent::Reviewed { review } => self.on_reviewed(from, review),
            AgentEvent::Merged(merged) => {
                if let Some(review) = self.record.take_in(*merged) {
                    self.on_reviewed(from, review);
                } else {
                    self.phases.let_go(from);
                    self.start_critic(from);
                }
            }
            AgentEvent::Rebased { copy, verdict } => self.on_rebased(cx, from, copy, *verdict),
            AgentEvent::Planned { proposal, author } => {
                self.phases.let_go(from);
                match proposal {
                    Ok(plan) => self.record.hold(Held::ValidatePlan(plan, author)),
                    Err(reasons) => self.refuse_plan(reasons),
                }
            }
            AgentEvent::Finished => {
                self.phases.let_go(from);
                self.succeed(from.task_id, None);
            }
            AgentEvent::InputsChanged { paths } => self.on_inputs_changed(from, &paths),
            AgentEvent::FallsBack { from: model, to } => self.fall_back(from, model, to),
            AgentEvent::Failed { failure } => self.on_failed(from, failure),
            AgentEvent::Held(obstacle) => self.on_held(from, obstacle),
        }
    }

    /// Records a step. Returns `false` if it is not its task's next step.
    pub(super) fn on_step_taken(
        &mut self,
        from: AgentKey,
        step: StepRecord,
        bodies: Vec<Blob>,
        edit: Option<Box<Blob>>,
    ) -> bool {
        let expected = self
            .record
            .job
            .tasks
            .get(&from.task_id)
            .map_or(0, |task| task.steps.len());
        // A concurrent model call gets its position only now, so its ID does not derive from it.
        let is_known = step.step_id == StepId::derive(from.task_id, step.seq)
            || self.record.job.ledger.holds(step.step_id);
        if step.seq as usize != expected || !is_known {
            return false;
        }
        let step_id = step.step_id;
        self.record.outbox.blobs.extend(bodies);
        self.record.emit(JobEvent::StepRecorded {
            task_id: from.task_id,
            step,
        });
        if let Some(parent) = self
            .record
            .job
            .node_of(from.task_id)
            .and_then(|(_, node)| node.parent().filter(|_| node.is_relay()))
        {
            self.wake(parent);
        }
        if let Some(edit) = edit {
            self.record_files(from.task_id, EDITS, *edit);
        }
        self.record
            .hold(LeadStep::Tell(from, AgentCommand::Durable(step_id)));
        true
    }

    fn on_posted(&mut self, from: AgentKey, version: Arc<ArtifactVersion>, body: Blob) {
        self.phases.let_go(from);
        self.gets_on = true;
        let task_id = from.task_id;
        self.doubt_unsettled(task_id, None);
        if self.record.job.calls.blocks(task_id) {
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
        let known = self
            .record
            .job
            .tasks
            .get(&task_id)
            .is_some_and(|task| task.versions.contains(&version));
        let output = version.body;
        let is_final = version.model == anthill_actors::worker::A_PERSON;
        if !known {
            self.record.outbox.blobs.push(body);
            self.record.emit(JobEvent::ArtifactPosted {
                task_id,
                version: Arc::clone(&version),
            });
            self.record.hold(LeadStep::ShowVersion(version));
        }
        if self
            .record
            .job
            .node_of(task_id)
            .is_some_and(|(_, node)| !is_final && (node.review || self.has_edits(task_id)))
        {
            self.start_critic(AgentKey {
                kind: AgentKind::Critic,
                ..from
            });
        } else {
            self.succeed(task_id, Some(output));
        }
    }

    fn on_reviewed(&mut self, from: AgentKey, review: Review) {
        self.phases.let_go(from);
        let task_id = from.task_id;
        let accepted = review.accepted();
        let round = review.round;
        let summary = review.summary();
        self.record.emit(JobEvent::ArtifactReviewed { task_id, review });
        let verified = self
            .record
            .job
            .node_of(task_id)
            .filter(|(_, node)| node.kind == NodeKind::Check);
        if let Some((index, node)) = verified {
            let output = self
                .standing()
                .dep_indexes(index)
                .into_iter()
                .filter(|dep| {
                    self.standing()
                        .plan_node(*dep)
                        .is_some_and(|dep| !node.after.contains(&dep.id))
                })
                .find_map(|dep| self.record.job.outputs_of(dep).pop());
            if accepted {
                self.succeed(task_id, output);
            } else {
                self.fail(task_id, ReasonCode::CriticRejected, summary);
            }
            return;
        }
        let rounds_max = self.material().rounds_max(task_id);
        // A model revises its work in the same conversation, whereas a program runs again from the start.
        let starts_over = self.role_of(task_id).is_some_and(|role| !role.is_model());
        if accepted {
            self.merge_files(task_id);
            self.succeed(task_id, changes::accepted(&self.record.job, task_id));
        } else if round >= rounds_max || starts_over && forbids_retry(&self.record.job, task_id) {
            if !self.hand_on(task_id, ReasonCode::CriticRejected, &summary) {
                self.fail(task_id, ReasonCode::CriticRejected, summary);
            }
        } else {
            self.start_agent(AgentKey {
                kind: AgentKind::Worker,
                ..from
            });
        }
    }

    pub(super) fn on_failed(&mut self, from: AgentKey, failure: AgentFailure) {
        self.phases.let_go(from);
        let exhausted = matches!(failure.reason, ReasonCode::BudgetExhausted(_));
        if exhausted && self.state != LeadState::Working {
            return;
        }
        let mut failure = self.ladder().judged(from, failure);
        let is_out_of_time = failure.concerns_job && failure.detail.ends_with(MORE_TIME);
        if is_out_of_time && !self.has_open_write(from.task_id) {
            failure.detail.truncate(failure.detail.len() - MORE_TIME.len());
            failure.concerns_job = false;
        }
        let may_climb = from.kind == AgentKind::Worker && !failure.concerns_job;
        if may_climb && self.hand_on(from.task_id, failure.reason, &failure.detail) {
            return;
        }
        let mut stalls = Stalls {
            record: &mut self.record,
            phases: &mut self.phases,
            starts_agents: self.state == LeadState::Working,
            planted: self.bugs.planted(),
        };
        if stalls.begin_anew(from, &failure) || self.isolates_row(from.task_id, &failure) {
            return;
        }
        if !failure.concerns_job && (self.has_open_write(from.task_id) || !self.handles_failure(from.task_id))
        {
            failure = self.resumable(from.task_id, failure);
            if is_out_of_time {
                failure.detail += MORE_TIME;
                failure.concerns_job = true;
            }
        }
        if failure.concerns_job {
            self.record.release_all(from.task_id);
            self.pause_for(from, failure);
            return;
        }
        let AgentFailure { reason, detail, .. } = cause(&self.record.job, from.task_id, failure);
        self.fail(from.task_id, reason, detail);
    }

    pub(super) fn has_open_write(&self, task_id: TaskId) -> bool {
        let mut calls = self.record.job.calls.of_task(task_id);
        calls.any(|entry| entry.state == CallState::Prepared)
    }

    /// Whether the plan handles a task's failure, so that the job need not pause at the task's limits.
    pub(super) fn handles_failure(&self, task_id: TaskId) -> bool {
        let node = self.record.job.node_of(task_id);
        node.is_some_and(|(_, node)| node.optional || node.part.is_some()) || self.compensates_on_failure()
    }

    /// Turns an SDK worker's failure at the default per-task step limit into a pause of the job. A limit set by the
    /// plan remains a failure.
    fn resumable(&self, task_id: TaskId, failure: AgentFailure) -> AgentFailure {
        let job = &self.record.job;
        let is_of_worker = self
            .role_of(task_id)
            .is_some_and(|role| matches!(role.spec.run, Run::Worker(_)));
        let has_default = job
            .node_of(task_id)
            .is_some_and(|(_, node)| node.budget.steps.is_none());
        let is_at_limit = failure.reason == ReasonCode::BudgetExhausted(Dimension::Steps)
            && job.ledger.task_left(task_id, Dimension::Steps) == Some(0);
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
    fn hand_on(&mut self, task_id: TaskId, reason: ReasonCode, detail: &str) -> bool {
        let is_cancelled = self.state == LeadState::Closing(Closing::Cancel);
        let is_taken = !is_cancelled && self.ladder().climb(task_id, reason, detail);
        if is_taken {
            self.phases.enter(task_id, TaskPhase::Queued);
        }
        is_taken
    }
}
