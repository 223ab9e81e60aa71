//! Finishing, pausing, failing and cancelling the job.

use anthill_actors::agent::AgentKind;
use anthill_actors::agent::{AgentFailure, AgentKey};
use anthill_contracts::codes;
use anthill_contracts::digest::Blob;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::call::DeferredEnd;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::NodeKind;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::store::JobStatus;

use super::effects::approvals;
use super::inputs::node_inputs::InputQueryState;
use super::lifecycle::{LeadState, PauseReason, StopMode};
use super::messages::{LeadAction, LeadContext};
use super::plan::plans::PlanRepair;
use super::tasks::phases::TaskPhase;
use super::tasks::questions;
use super::{Lead, MutantConfig};

impl<B: MutantConfig> Lead<B> {
    /// Whether this agent is the sole writer of a conversation turn's reply.
    pub(crate) fn writes_reply(&self, key: AgentKey) -> bool {
        let is_turn = self
            .job()
            .spec
            .as_ref()
            .is_some_and(|spec| spec.conversation.is_some())
            && !self.job().job_id.is_child();
        is_turn
            && key.kind == AgentKind::Worker
            && self.job().node_of(key.task_id).is_some_and(|(index, node)| {
                matches!(node.kind, NodeKind::Agent | NodeKind::Reduce)
                    && self.progress().last_node() == Some(index)
                    && self.job().nodes[index].tasks == [key.task_id]
            })
    }

    /// Ends the job if nothing is left to do.
    pub(super) fn finish_if_complete(&mut self, cx: LeadContext) {
        if self.supervisors.fatal.is_some() {
            let is_over = self.journal.job.children.open.is_empty() && self.poll_final_reports();
            if let Some(detail) = self.supervisors.fatal.take_if(|_| is_over) {
                self.fail_job(cx, ReasonCode::Poison, detail);
            }
            return;
        }
        let is_over = self.planning.failure.is_some() || self.progress().is_complete();
        let is_over = is_over && self.journal.job.children.open.is_empty();
        if !is_over
            || self.inputs.retries_unread
            || !self.draining_tasks.is_empty()
            || self.journal.job.compensation.is_some()
        {
            return;
        }
        if (self.planning.failure.is_none() && self.try_repair_plan()) || !self.poll_final_reports() {
            return;
        }
        if let Some(detail) = self.planning.failure.take() {
            self.fail_job(cx, ReasonCode::PlanInvalid, detail);
            return;
        }
        if self.has_patch_work() {
            return self.start_patch_work();
        }
        self.finish(cx);
    }

    /// Whether a job that is about to pause would have nothing left to do on resume.
    fn has_nothing_left(&self) -> bool {
        let compensates = || {
            let has_failed = self.progress().first_unsuccessful_node().is_some();
            self.journal.job.compensation.is_some() || has_failed && self.compensates_on_failure()
        };
        self.progress().is_complete()
            && self.planning.repair != PlanRepair::InProgress
            && self.journal.job.children.open.is_empty()
            && !compensates()
            && !self.has_patch_work()
    }

    fn finish(&mut self, cx: LeadContext) {
        if self.journal.job.table().is_some() {
            return self.finish_rows(cx);
        }
        if self.journal.job.job_id.is_child() {
            return self.finish_child(cx);
        }
        match self.progress().first_unsuccessful_node() {
            None => {
                // A planner may have been about to repair a plan that has since succeeded without it.
                self.cancel_open_tasks(ReasonCode::Cancelled);
                let output = self.progress().final_output();
                let wall_ms = cx.run_ms;
                let unread = self
                    .task_context()
                    .describe_unread()
                    .filter(|_| !self.mutants.enabled().succeeds_in_part);
                self.journal.emit(match unread {
                    None => JobEvent::JobSucceeded { output, wall_ms },
                    // The result is complete and checked, but some of the requested documents were not read.
                    Some(detail) => PauseReason::new(ReasonCode::DocumentsUnread, detail)
                        .into_event(output, wall_ms, None),
                });
                self.end();
            }
            Some(index) => {
                let (reason, detail) = self
                    .progress()
                    .first_failure(self.progress().failure_origin(index));
                let is_salvageable =
                    self.progress().failed_writer().is_some() && !self.compensates_on_failure();
                let partial = is_salvageable
                    .then(|| self.task_context().partial_result())
                    .flatten();
                let Some(partial) = partial.filter(|partial| partial.finished.is_none()) else {
                    return self.fail_job(cx, reason, detail);
                };
                self.state = LeadState::Composing(StopMode::Pause {
                    reason: ReasonCode::WriterFailed,
                    detail: format!("the writer failed with {reason}: {detail}"),
                    provider: None,
                });
                self.journal.defer(LeadAction::Compose(Box::new(partial)));
            }
        }
    }

    /// Pauses the job if it is only waiting for people's answers, which needs no lead. This happens only once all
    /// events are durable, so that requests sent to a newly started lead are handled first.
    pub(super) fn pause_for_answers(&mut self, cx: LeadContext) {
        let looks = |reading: &InputQueryState| matches!(reading, InputQueryState::Requested(_));
        let is_busy = self.mutants.enabled().leads_while_waiting
            || !self.phases.is_empty()
            || !self.children.is_idle()
            || self.inputs.is_listing_requested
            || self.workspace.is_patch_requested
            || self.planning.repair == PlanRepair::InProgress
            || self.inputs.queries.values().any(looks);
        if self.state != LeadState::Working || is_busy || !self.is_synced() {
            return;
        }
        let asks = || {
            Some((
                ReasonCode::Unanswered,
                questions::describe_open_questions(&self.journal.job)?,
            ))
        };
        if let Some((reason, detail)) = approvals::call_pause_reason(&self.journal.job).or_else(asks) {
            // A task whose node was not launched may still hold a reservation from an earlier lead.
            self.journal.release_all_tasks();
            self.pause(reason, detail);
            self.finish_closing(cx);
        } else if self.journal.job.job_id.is_child() {
            self.pause_for_parent(cx);
        } else {
            self.break_deadlock();
        }
    }

    /// Pauses the job. It can be resumed later.
    pub(super) fn pause(&mut self, reason: ReasonCode, detail: String) {
        self.close(StopMode::Pause {
            reason,
            detail,
            provider: None,
        });
    }

    /// Pauses the job for a failure that would affect all its agents, and records the provider if a model caused it.
    pub(super) fn pause_for_failure(
        &mut self,
        agent: AgentKey,
        AgentFailure { reason, detail, .. }: AgentFailure,
    ) {
        // A detail starts with its error code. These two codes are configuration errors, not the provider's.
        let is_config = [&codes::MODEL_UNKNOWN, &codes::PRICE_UNKNOWN]
            .iter()
            .any(|code| detail.starts_with(code.id));
        let model = self
            .agent_model(agent)
            .filter(|_| reason == ReasonCode::ModelError && !is_config);
        let provider = model.map(|model| model.provider().to_owned());
        self.close(StopMode::Pause {
            reason,
            detail,
            provider,
        });
    }

    /// Pauses the job because one of its agents cannot continue until a blocker is cleared.
    pub(super) fn on_blocked(&mut self, from: AgentKey, blocker: Box<Blocker>) {
        self.phases.remove_agent(from);
        self.mark_killed_in_doubt(from.task_id, &blocker);
        self.journal.release_task(from.task_id);
        self.close(StopMode::Blocked(blocker));
    }

    /// Starts closing the job, after which no new step is granted. Agents are stopped, unless
    /// [`StopMode::lets_calls_finish`] allows the calls that are already paid for to finish and be recorded.
    pub(super) fn close(&mut self, mode: StopMode) {
        let may_close = match &self.state {
            LeadState::Working => true,
            // A cancelled job never ends as paused, and the first reason for a pause wins, so that errors
            // during shutdown cannot lose the partial result. See `StopMode::overrides` for the exceptions.
            LeadState::Closing(earlier) => *earlier != StopMode::Cancel && mode.overrides(earlier),
            LeadState::Composing(_) => mode == StopMode::Cancel,
            LeadState::New | LeadState::Ended => false,
        };
        if !may_close {
            return;
        }
        let lets_calls_end = mode.lets_calls_finish();
        self.state = LeadState::Closing(mode);
        self.has_progressed = false;
        self.phases
            .retain(|phase| matches!(phase, TaskPhase::Recalling(_) | TaskPhase::Working(_)));
        self.reject_budget_waiters();
        self.cancel_recalls();
        if !lets_calls_end {
            return self.stop_agents();
        }
        let agents: Vec<AgentKey> = self.phases.agents().collect();
        for agent in agents {
            self.stop_if_waiting(agent);
        }
    }

    /// Stops an agent that is still waiting for a slot, if the closing job no longer needs it. Otherwise the agent would take
    /// a slot that other jobs can use, and would delay the pause, because a pause waits for all agents.
    pub(super) fn stop_if_waiting(&mut self, agent: AgentKey) {
        if matches!(&self.state, LeadState::Closing(closing) if closing.skips_waiting(agent.kind)) {
            self.journal.issue_now(LeadAction::StopWaiting(agent));
        }
    }

    pub(super) fn stop_agents(&mut self) {
        self.is_stopping_agents = true;
        for task_id in std::mem::take(&mut self.draining_tasks) {
            self.stop_cancelled_task(task_id);
        }
        self.phases.retain(|phase| matches!(phase, TaskPhase::Working(_)));
        if self.phases.busy_count() > 0 {
            self.journal.defer(LeadAction::StopAgents);
        }
    }

    /// Whether a closing job still reviews its agents' work. That work is paid for, and only reviewed work goes into a
    /// partial result.
    pub(super) fn reviews_while_closing(&self) -> bool {
        let exhausted =
            matches!(&self.state, LeadState::Closing(closing) if closing.exhausted_dimension().is_some());
        exhausted && !self.is_stopping_agents
    }

    /// Completes the pause or cancellation once every agent is gone.
    pub(super) fn finish_closing(&mut self, cx: LeadContext) {
        let LeadState::Closing(closing) = &self.state else {
            return;
        };
        if self.phases.busy_count() > 0 || self.awaits_children() {
            return;
        }
        let closing = closing.clone();
        if !self.has_reported_enough(&closing) || closing != StopMode::Cancel && self.poll_interim_patch() {
            return;
        }
        if self.journal.job.job_id.is_child() && !closing.is_immediate() {
            // The child's next run continues these attempts, so it is not charged for new agents.
            for task_id in self.progress().unfinished_tasks() {
                self.park(task_id);
            }
        }
        match closing.clone().into_pause_reason() {
            // Only the compensation is cancelled, because the job had already ended.
            None if self.journal.job.compensation.is_some() => self.end_compensation(cx),
            None => {
                self.cancel_open_tasks(ReasonCode::Cancelled);
                self.journal.emit(JobEvent::JobCancelled { wall_ms: cx.run_ms });
                self.end();
            }
            // The last task ended while the job was about to pause, so there is nothing left to resume.
            Some(_) if self.has_nothing_left() && self.poll_final_reports() => self.finish(cx),
            Some(_) if closing.exhausted_dimension().is_some() && self.journal.job.plan.is_some() => {
                self.state = LeadState::Composing(closing);
                match self.task_context().partial_result() {
                    Some(partial) => self.journal.defer(LeadAction::Compose(Box::new(partial))),
                    None => self.on_partial_result(cx, None),
                }
            }
            Some(mut pause) => {
                if matches!(&closing, StopMode::Blocked(blocker) if matches!(**blocker, Blocker::Budget(_))) {
                    pause.detail.extend(self.failed_tries_note());
                }
                let until = if closing.is_outage() {
                    self.journal.job.provider_retry_at(cx.now)
                } else {
                    questions::auto_resume_time(&self.journal.job, pause.reason)
                };
                self.journal.emit(pause.into_event(None, cx.run_ms, until));
                self.end();
            }
        }
    }

    /// Whether enough outcomes have been reported to the knowledge actor for the job to stop. A job that can be resumed
    /// reports the remaining outcomes when it resumes. Always true if the node is stopping immediately.
    fn has_reported_enough(&mut self, mode: &StopMode) -> bool {
        match mode {
            StopMode::Cancel => self.poll_final_reports(),
            _ if mode.is_immediate() => true,
            _ if self.has_nothing_left() => self.poll_final_reports(),
            _ => !self.journal.is_reporting(),
        }
    }

    pub(super) fn on_partial_result(&mut self, cx: LeadContext, body: Option<Blob>) {
        let LeadState::Composing(closing) = self.state.clone() else {
            return;
        };
        let Some(pause) = closing.into_pause_reason() else {
            return;
        };
        if pause.reason == ReasonCode::WriterFailed
            && body.is_none()
            && let Some(index) = self.progress().result_node()
        {
            // This role cannot compose a result without its model.
            let (reason, detail) = self.progress().first_failure(index);
            return self.fail_job(cx, reason, detail);
        }
        let partial = body.as_ref().map(Blob::digest);
        self.journal.outbox.blobs.extend(body);
        self.journal.emit(pause.into_event(partial, cx.run_ms, None));
        self.end();
    }

    fn fail_job(&mut self, cx: LeadContext, reason: ReasonCode, detail: String) {
        self.cancel_open_tasks(reason);
        if self.compensates_on_failure() {
            let then = Box::new(DeferredEnd {
                status: JobStatus::Failed,
                reason: Some(reason),
                detail,
                output: None,
            });
            return self
                .journal
                .emit(JobEvent::CompensationStarted { by: None, then });
        }
        self.journal.emit(JobEvent::JobFailed {
            reason,
            detail,
            wall_ms: cx.run_ms,
        });
        self.end();
    }

    pub(super) fn end(&mut self) {
        self.state = LeadState::Ended;
        self.journal.defer(LeadAction::End);
    }

    /// Cancels all unfinished tasks and releases their reservations, because the job is over.
    pub(super) fn cancel_open_tasks(&mut self, reason: ReasonCode) {
        for task_id in self.progress().unfinished_tasks() {
            self.journal.release_task(task_id);
            self.journal.emit(JobEvent::TaskCancelled { task_id, reason });
        }
        // Any patch of the plan ends the planning task, even one whose repair was interrupted during a call.
        self.journal
            .release_task(TaskId::planning(self.journal.job.job_id));
    }
}
