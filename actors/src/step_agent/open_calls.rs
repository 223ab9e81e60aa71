//! A program's open model calls. They run concurrently, and each becomes a step when its reply arrives.
//!
//! While any is open, the agent takes only further model calls and the program's own reads from its inbox. No call is
//! therefore in flight when the agent writes, asks its lead for a decision, or pauses.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use anthill_contracts::id::StepId;
use anthill_contracts::job::budget::Dimension;
use anthill_contracts::job::protocol::{ProtocolLine, RuntimeMessage};
use anthill_contracts::ports::model::{ModelReply, ModelRequest};
use ractor::ActorProcessingErr;

use super::mismatch::without_state;
use super::state::{AgentStage, AgentState, OPEN_CALLS_MAX, OpenModelCall};
use crate::agent::{AgentEvent, AgentFailure};
use crate::step_loop::{ReplyEnding, StepAction, StepExchange};

impl AgentState {
    /// Starts a model call that is not in the journal.
    pub(super) fn open_call(&mut self, request: Arc<ModelRequest>) -> Result<(), ActorProcessingErr> {
        let AgentStage::Program(running) = &mut self.stage else {
            return Ok(());
        };
        running.calls.count += 1;
        let is_alone = running.calls.is_empty();
        let call = OpenModelCall {
            request,
            arrival: (
                running.machine.next_seq(),
                if is_alone { 0 } else { running.calls.count },
            ),
            is_relayed: Arc::default(),
            is_stream_broken: false,
            requester: running.inbox.as_ref().and_then(|inbox| inbox.detach()),
            previous: None,
            mismatch: running.mismatch.take(),
            is_concurrent: false,
            within: running.steps.within.clone(),
            has_fallback: running.steps.has_fallback,
        };
        running.calls.waiting.push_back(call);
        self.reserve_waiting()
    }

    /// Requests reservations for the waiting calls.
    fn reserve_waiting(&mut self) -> Result<(), ActorProcessingErr> {
        while let AgentStage::Program(running) = &mut self.stage
            && !running.calls.is_ending()
            && let Some(mut call) = running.calls.waiting.pop_front()
        {
            let action = StepAction::CallModel(Arc::clone(&call.request));
            let step_id = running.machine.start_step(action.clone());
            let is_beside = !running.calls.reserved.is_empty();
            let is_remote = call.request.raw.is_some();
            call.is_concurrent = is_beside;
            self.previous_try.clone_from(&call.previous);
            running.calls.reserved.insert(step_id, call);
            match self.reservation_for(step_id, &action) {
                Ok(wanted) if is_beside => self.report(AgentEvent::ReserveConcurrent(wanted))?,
                Ok(wanted) if is_remote => self.report(AgentEvent::ReserveRead(wanted))?,
                Ok(wanted) => self.report(AgentEvent::Reserve(wanted))?,
                Err(failure) => {
                    self.withdraw_call(step_id);
                    return self.report_final(AgentEvent::Failed { failure });
                }
            }
        }
        Ok(())
    }

    /// Discards a call that will not become a step.
    pub(super) fn withdraw_call(&mut self, step_id: StepId) {
        self.remove_call(step_id);
    }

    fn remove_call(&mut self, step_id: StepId) -> Option<OpenModelCall> {
        self.calls.remove(&step_id);
        let AgentStage::Program(running) = &mut self.stage else {
            return None;
        };
        running.machine.cancel_step(step_id);
        running.calls.reserved.remove(&step_id)
    }

    /// Handles a reservation that the lead has rejected.
    pub(super) fn on_program_refused(
        &mut self,
        step_id: StepId,
        dimension: Dimension,
    ) -> Result<(), ActorProcessingErr> {
        if let AgentStage::Program(running) = &mut self.stage
            && running
                .steps
                .concurrent_read
                .take_if(|read| *read == step_id)
                .is_some()
        {
            running.steps.held = running.machine.on_granted(step_id);
            running.machine.cancel_step(step_id);
            return self.advance_program();
        }
        let call = self.remove_call(step_id).filter(|call| call.is_concurrent);
        let (Some(call), AgentStage::Program(running)) = (call, &mut self.stage) else {
            let failure = self.budget_failure(dimension);
            return self.report_final(AgentEvent::Failed { failure });
        };
        running.calls.waiting.push_back(call);
        if running.calls.reserved.is_empty() {
            self.reserve_waiting()?;
        }
        self.advance_program()
    }

    pub(super) fn on_program_replied(
        &mut self,
        step_id: StepId,
        reply: &Arc<ModelReply>,
    ) -> Result<(), ActorProcessingErr> {
        self.warn_if_refused(reply)?;
        self.warn_if_cut(reply)?;
        let (Some(mut call), AgentStage::Program(running)) =
            (self.record_call(step_id, reply)?, &mut self.stage)
        else {
            return Ok(());
        };
        if reply.is_retried() {
            call.previous.clone_from(&reply.after_failure);
            call.is_stream_broken |= call.is_relayed.load(Ordering::Relaxed);
            running.calls.waiting.push_front(call);
        } else if reply.is_lost() {
            // The failed try is charged, and the request is sent again when the job resumes.
            let failure = ReplyEnding::from_reply(reply).failure(self.arguments.spec.work.answer_tokens_max);
            let failure = failure.unwrap_or_else(|| AgentFailure::defect("the provider failed"));
            return self.report_final(AgentEvent::Failed { failure });
        } else if call.is_stream_broken {
            // The client's stream is broken, so restart the task. Replay then delivers this reply in full.
            return self.report_final(AgentEvent::Stopped);
        } else {
            let answer = RuntimeMessage::from(&**reply);
            running.remember_reply(&answer);
            running.calls.recorded.insert(step_id, (call.requester, answer));
        }
        self.reserve_waiting()?;
        self.advance_program()
    }

    /// Records a reply that the program will not receive.
    pub(super) fn record_undelivered_reply(
        &mut self,
        step_id: StepId,
        reply: &Arc<ModelReply>,
    ) -> Result<(), ActorProcessingErr> {
        self.record_call(step_id, reply).map(drop)
    }

    fn record_call(
        &mut self,
        step_id: StepId,
        reply: &Arc<ModelReply>,
    ) -> Result<Option<OpenModelCall>, ActorProcessingErr> {
        let AgentStage::Program(running) = &mut self.stage else {
            return Ok(None);
        };
        let (Some((seq, _)), Some(mut call)) = (
            running.machine.finish_step(step_id),
            running.calls.reserved.remove(&step_id),
        ) else {
            return Ok(None);
        };
        let outcome = StepExchange::Model(without_state(&call.request), Arc::clone(reply));
        let arrival = Some(call.arrival).filter(|arrival| *arrival != (seq, 0));
        self.report_step_with(
            step_id,
            seq,
            &outcome,
            None,
            call.mismatch.take(),
            arrival,
            call.within.clone(),
        )?;
        Ok(Some(call))
    }

    /// Delivers a durable reply to its requester. Returns whether the step was a model call.
    pub(super) fn on_call_durable(&mut self, step_id: StepId) -> Result<bool, ActorProcessingErr> {
        let AgentStage::Program(running) = &mut self.stage else {
            return Ok(false);
        };
        let Some((asker, answer)) = running.calls.recorded.remove(&step_id) else {
            return Ok(false);
        };
        match asker.zip(running.inbox.as_ref()) {
            Some((asker, inbox)) => {
                inbox.answer_detached(&asker, ProtocolLine::Answer(answer));
                self.advance_program()?;
            }
            None => self.send_to_program(Some(&answer))?,
        }
        Ok(true)
    }

    /// Sends the deferred final report, if there is one. Otherwise takes the program's next request that may be handled now.
    pub(super) fn advance_program(&mut self) -> Result<(), ActorProcessingErr> {
        let AgentStage::Program(running) = &mut self.stage else {
            return Ok(());
        };
        let calls = &mut running.calls;
        if let Some(last) = calls.final_report.take() {
            // A task that has received a reply no longer falls back to another model.
            let is_late = running.has_reply && matches!(last, AgentEvent::FallsBack { .. });
            return self.report_final(if is_late { AgentEvent::Stopped } else { last });
        }
        if let Some(action) = running.steps.held.take_if(|_| calls.is_empty()) {
            let has_outcome = running.steps.outcome.is_some();
            return self.reserve(&action, has_outcome);
        }
        let Some(inbox) = running.inbox.as_ref().filter(|inbox| !inbox.has_current()) else {
            return Ok(());
        };
        if calls.is_empty() {
            return self.send_to_program::<()>(None);
        }
        let has_room =
            calls.waiting.is_empty() && calls.reserved.len() + calls.recorded.len() < OPEN_CALLS_MAX;
        match inbox.take_concurrent(has_room) {
            Some(line) => self.on_line(&line),
            None => Ok(()),
        }
    }
}
