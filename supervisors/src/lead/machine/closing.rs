//! Finishing, pausing, failing and cancelling the job.

use anthill_actors::agent::AgentKind;
use anthill_actors::agent::{AgentFailure, AgentKey};
use anthill_contracts::codes;
use anthill_contracts::digest::Blob;
use anthill_contracts::job::call::DeferredEnd;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::obstacle::Obstacle;
use anthill_contracts::job::plan::NodeKind;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::store::JobStatus;

use super::ending::{Closing, LeadState, Pause};
use super::messages::{Cx, LeadStep};
use super::phases::TaskPhase;
use super::plans::Repair;
use super::reading::ReadingPhase;
use super::{Bugs, Lead, approvals, questions};

impl<B: Bugs> Lead<B> {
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
                    && self.standing().last_node() == Some(index)
                    && self.job().nodes[index].tasks == [key.task_id]
            })
    }

    /// Ends the job if nothing is left to do.
    pub(super) fn finish_if_complete(&mut self, cx: Cx) {
        if self.supervisors.fatal.is_some() {
            let is_over = self.record.job.children.open.is_empty() && self.has_concluded();
            if let Some(detail) = self.supervisors.fatal.take_if(|_| is_over) {
                self.fail_job(cx, ReasonCode::Poison, detail);
            }
            return;
        }
        let is_over = self.planning.failure.is_some() || self.standing().is_complete();
        let is_over = is_over && self.record.job.children.open.is_empty();
        if !is_over
            || self.inputs.retries_unread
            || !self.leftovers.is_empty()
            || self.record.job.compensation.is_some()
        {
            return;
        }
        if (self.planning.failure.is_none() && self.repairs_plan()) || !self.has_concluded() {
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
            let has_failed = self.standing().first_unsound().is_some();
            self.record.job.compensation.is_some() || has_failed && self.compensates_on_failure()
        };
        self.standing().is_complete()
            && self.planning.repair != Repair::UnderWay
            && self.record.job.children.open.is_empty()
            && !compensates()
            && !self.has_patch_work()
    }

    fn finish(&mut self, cx: Cx) {
        if self.record.job.table().is_some() {
            return self.finish_rows(cx);
        }
        if self.record.job.job_id.is_child() {
            return self.finish_child(cx);
        }
        match self.standing().first_unsound() {
            None => {
                // A planner may have been about to repair a plan that has since succeeded without it.
                self.cancel_open_tasks(ReasonCode::Cancelled);
                let output = self.standing().final_output();
                let wall_ms = cx.run_ms;
                let unread = self
                    .material()
                    .words_of_unread()
                    .filter(|_| !self.bugs.planted().succeeds_in_part);
                self.record.emit(match unread {
                    None => JobEvent::JobSucceeded { output, wall_ms },
                    // The result is complete and checked, but some of the requested documents were not read.
                    Some(detail) => {
                        Pause::new(ReasonCode::DocumentsUnread, detail).event(output, wall_ms, None)
                    }
                });
                self.end();
            }
            Some(index) => {
                let (reason, detail) = self.standing().first_failure(self.standing().cause_of(index));
                let is_salvageable =
                    self.standing().failed_writer().is_some() && !self.compensates_on_failure();
                let partial = is_salvageable.then(|| self.material().partial_result()).flatten();
                let Some(partial) = partial.filter(|partial| partial.finished.is_none()) else {
                    return self.fail_job(cx, reason, detail);
                };
                self.state = LeadState::Composing(Closing::Pause {
                    reason: ReasonCode::WriterFailed,
                    detail: format!("the writer failed with {reason}: {detail}"),
                    provider: None,
                });
                self.record.hold(LeadStep::Compose(Box::new(partial)));
            }
        }
    }

    /// Pauses the job if it is only waiting for people's answers, which needs no lead. This happens only once all
    /// events are durable, so that requests sent to a newly started lead are handled first.
    pub(super) fn pause_for_answers(&mut self, cx: Cx) {
        let looks = |reading: &ReadingPhase| matches!(reading, ReadingPhase::Asked(_));
        let is_busy = self.bugs.planted().leads_while_waiting
            || !self.phases.is_empty()
            || !self.children.is_idle()
            || self.inputs.is_listing_requested
            || self.workspace.is_patch_requested
            || self.planning.repair == Repair::UnderWay
            || self.inputs.queries.values().any(looks);
        if self.state != LeadState::Working || is_busy || !self.is_settled() {
            return;
        }
        let asks = || Some((ReasonCode::Unanswered, questions::in_words(&self.record.job)?));
        if let Some((reason, detail)) = approvals::pause_for_calls(&self.record.job).or_else(asks) {
            // A task whose node was not launched may still hold a reservation from an earlier lead.
            self.record.release_steps();
            self.pause(reason, detail);
            self.finish_closing(cx);
        } else if self.record.job.job_id.is_child() {
            self.pause_for_parent(cx);
        } else {
            self.break_deadlock();
        }
    }

    /// Pauses the job. It can be resumed later.
    pub(super) fn pause(&mut self, reason: ReasonCode, detail: String) {
        self.close(Closing::Pause {
            reason,
            detail,
            provider: None,
        });
    }

    /// Pauses the job for a failure that would affect all its agents, and records the provider if a model caused it.
    pub(super) fn pause_for(&mut self, agent: AgentKey, AgentFailure { reason, detail, .. }: AgentFailure) {
        // A detail starts with its error code. These two codes are configuration errors, not the provider's.
        let is_config = [&codes::MODEL_UNKNOWN, &codes::PRICE_UNKNOWN]
            .iter()
            .any(|code| detail.starts_with(code.id));
        let model = self
            .model_of(agent)
            .filter(|_| reason == ReasonCode::ModelError && !is_config);
        let provider = model.map(|model| model.provider().to_owned());
        self.close(Closing::Pause {
            reason,
            detail,
            provider,
        });
    }

    /// Pauses the job because one of its agents cannot continue until a blocker is cleared.
    pub(super) fn on_held(&mut self, from: AgentKey, obstacle: Box<Obstacle>) {
        self.phases.let_go(from);
        self.doubt_killed(from.task_id, &obstacle);
        self.record.release_all(from.task_id);
        self.close(Closing::Held(obstacle));
    }

    /// Starts closing the job, after which no new step is granted. Agents are stopped, unless
    /// [`Closing::lets_calls_end`] allows the calls that are already paid for to finish and be recorded.
    pub(super) fn close(&mut self, closing: Closing) {
        let may_close = match &self.state {
            LeadState::Working => true,
            // A cancelled job never ends as paused, and the first reason for a pause wins, so that errors during
            // shutdown cannot lose the partial result. Only a stopping node does not wait for the agents.
            LeadState::Closing(earlier) => *earlier != Closing::Cancel && closing.goes_above(earlier),
            LeadState::Composing(_) => closing == Closing::Cancel,
            LeadState::New | LeadState::Ended => false,
        };
        if !may_close {
            return;
        }
        let lets_calls_end = closing.lets_calls_end();
        self.state = LeadState::Closing(closing);
        self.gets_on = false;
        self.phases
            .retain(|phase| matches!(phase, TaskPhase::Recalling(_) | TaskPhase::Working(_)));
        self.refuse_deferred();
        self.forget_recalls();
        if !lets_calls_end {
            return self.stop_agents();
        }
        let agents: Vec<AgentKey> = self.phases.agents().collect();
        for agent in agents {
            self.spare(agent);
        }
    }

    /// Stops an agent that is still waiting for a slot, if the closing job no longer needs it. The job pauses only once
    /// all its agents are gone, and other jobs can use the slots.
    pub(super) fn spare(&mut self, agent: AgentKey) {
        if matches!(&self.state, LeadState::Closing(closing) if closing.spares(agent.kind)) {
            self.record.at_once(LeadStep::StopWaiting(agent));
        }
    }

    pub(super) fn stop_agents(&mut self) {
        self.stopping = true;
        for task_id in std::mem::take(&mut self.leftovers) {
            self.dismiss(task_id);
        }
        self.phases.retain(|phase| matches!(phase, TaskPhase::Working(_)));
        if self.phases.busy() > 0 {
            self.record.hold(LeadStep::StopAgents);
        }
    }

    /// Whether a closing job still reviews its agents' work. That work is paid for, and only reviewed work goes into a
    /// partial result.
    pub(super) fn reviews_while_closing(&self) -> bool {
        let exhausted = matches!(&self.state, LeadState::Closing(closing) if closing.dimension().is_some());
        exhausted && !self.stopping
    }

    /// Completes the pause or cancellation once every agent is gone.
    pub(super) fn finish_closing(&mut self, cx: Cx) {
        let LeadState::Closing(closing) = &self.state else {
            return;
        };
        if self.phases.busy() > 0 || self.awaits_children() {
            return;
        }
        let closing = closing.clone();
        if !self.has_told_enough(&closing) || closing != Closing::Cancel && self.awaits_interim_patch() {
            return;
        }
        if self.record.job.job_id.is_child() && !closing.does_not_wait() {
            // The child's next run continues these attempts, so it is not charged for new agents.
            for task_id in self.standing().unended_tasks() {
                self.park(task_id);
            }
        }
        match closing.clone().pause() {
            // Only the compensation is cancelled, because the job had already ended.
            None if self.record.job.compensation.is_some() => self.end_compensation(cx),
            None => {
                self.cancel_open_tasks(ReasonCode::Cancelled);
                self.record.emit(JobEvent::JobCancelled { wall_ms: cx.run_ms });
                self.end();
            }
            // The last task ended while the job was about to pause, so there is nothing left to resume.
            Some(_) if self.has_nothing_left() && self.has_concluded() => self.finish(cx),
            Some(_) if closing.dimension().is_some() && self.record.job.plan.is_some() => {
                self.state = LeadState::Composing(closing);
                match self.material().partial_result() {
                    Some(partial) => self.record.hold(LeadStep::Compose(Box::new(partial))),
                    None => self.on_partial(cx, None),
                }
            }
            Some(mut pause) => {
                if matches!(&closing, Closing::Held(obstacle) if matches!(**obstacle, Obstacle::Budget(_))) {
                    pause.detail.extend(self.failed_tries());
                }
                let until = if closing.is_outage() {
                    self.record.job.provider_retry_at(cx.now)
                } else {
                    questions::goes_on_at(&self.record.job, pause.reason)
                };
                self.record.emit(pause.event(None, cx.run_ms, until));
                self.end();
            }
        }
    }

    /// Whether enough outcomes have been reported to the knowledge actor for the job to stop. A resumable job reports
    /// the rest when it resumes, and a node that is stopping immediately does not wait.
    fn has_told_enough(&mut self, closing: &Closing) -> bool {
        match closing {
            Closing::Cancel => self.has_concluded(),
            _ if closing.does_not_wait() => true,
            _ if self.has_nothing_left() => self.has_concluded(),
            _ => !self.record.is_reporting(),
        }
    }

    pub(super) fn on_partial(&mut self, cx: Cx, body: Option<Blob>) {
        let LeadState::Composing(closing) = self.state.clone() else {
            return;
        };
        let Some(pause) = closing.pause() else { return };
        if pause.reason == ReasonCode::WriterFailed
            && body.is_none()
            && let Some(index) = self.standing().result_node()
        {
            // This role cannot compose a result without its model.
            let (reason, detail) = self.standing().first_failure(index);
            return self.fail_job(cx, reason, detail);
        }
        let partial = body.as_ref().map(Blob::digest);
        self.record.outbox.blobs.extend(body);
        self.record.emit(pause.event(partial, cx.run_ms, None));
        self.end();
    }

    fn fail_job(&mut self, cx: Cx, reason: ReasonCode, detail: String) {
        self.cancel_open_tasks(reason);
        if self.compensates_on_failure() {
            let then = Box::new(DeferredEnd {
                status: JobStatus::Failed,
                reason: Some(reason),
                detail,
                output: None,
            });
            return self.record.emit(JobEvent::CompensationStarted { by: None, then });
        }
        self.record.emit(JobEvent::JobFailed {
            reason,
            detail,
            wall_ms: cx.run_ms,
        });
        self.end();
    }

    pub(super) fn end(&mut self) {
        self.state = LeadState::Ended;
        self.record.hold(LeadStep::End);
    }

    /// Cancels all unfinished tasks and releases their reservations, because the job is over.
    pub(super) fn cancel_open_tasks(&mut self, reason: ReasonCode) {
        for task_id in self.standing().unended_tasks() {
            self.record.release_all(task_id);
            self.record.emit(JobEvent::TaskCancelled { task_id, reason });
        }
    }
}
