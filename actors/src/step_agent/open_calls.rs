//! A program's open model calls. They run concurrently, and each becomes a step when its reply arrives.
//!
//! While any is open, the agent takes only further model calls from its inbox. Every other request, and every pause,
//! therefore finds the task with no call in flight.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use anthill_contracts::id::StepId;
use anthill_contracts::job::budget::Dimension;
use anthill_contracts::job::protocol::{Answer, Line};
use anthill_contracts::ports::model::{ModelReply, ModelRequest};
use ractor::ActorProcessingErr;

use super::mismatch::without_state;
use super::state::{AgentState, OPEN_CALLS_MAX, OpenCall, Stage};
use crate::agent::{AgentEvent, AgentFailure};
use crate::step_loop::{Action, Ending, Outcome};

impl AgentState {
    /// Starts a model call that is not in the journal.
    pub(super) fn open_call(&mut self, request: Arc<ModelRequest>) -> Result<(), ActorProcessingErr> {
        let Stage::Running(running) = &mut self.stage else {
            return Ok(());
        };
        running.calls.count += 1;
        let is_alone = running.calls.is_empty();
        let call = OpenCall {
            request,
            arrival: (
                running.machine.next_seq(),
                if is_alone { 0 } else { running.calls.count },
            ),
            is_relayed: Arc::default(),
            is_broken: false,
            asker: running.inbox.as_ref().and_then(|inbox| inbox.detach()),
            previous: None,
            mismatch: running.mismatch.take(),
            is_beside: false,
            within: running.own.within.clone(),
        };
        running.calls.waiting.push_back(call);
        self.reserve_waiting()
    }

    /// Requests reservations for the waiting calls.
    fn reserve_waiting(&mut self) -> Result<(), ActorProcessingErr> {
        while let Stage::Running(running) = &mut self.stage
            && !running.calls.is_ending()
            && let Some(mut call) = running.calls.waiting.pop_front()
        {
            let action = Action::Ask(Arc::clone(&call.request));
            let step_id = running.machine.begin(action.clone());
            let is_beside = !running.calls.reserved.is_empty();
            let is_remote = call.request.raw.is_some();
            call.is_beside = is_beside;
            self.previous_try.clone_from(&call.previous);
            running.calls.reserved.insert(step_id, call);
            match self.worst_case(step_id, &action) {
                Ok(wanted) if is_beside => self.say(AgentEvent::ReserveBeside(wanted))?,
                Ok(wanted) if is_remote => self.say(AgentEvent::ReserveRead(wanted))?,
                Ok(wanted) => self.say(AgentEvent::Reserve(wanted))?,
                Err(failure) => {
                    self.withdraw_call(step_id);
                    return self.say_last(AgentEvent::Failed { failure });
                }
            }
        }
        Ok(())
    }

    /// Discards a call that will not become a step.
    pub(super) fn withdraw_call(&mut self, step_id: StepId) {
        self.take_call(step_id);
    }

    fn take_call(&mut self, step_id: StepId) -> Option<OpenCall> {
        self.calls.remove(&step_id);
        let Stage::Running(running) = &mut self.stage else {
            return None;
        };
        running.machine.withdraw(step_id);
        running.calls.reserved.remove(&step_id)
    }

    /// Handles a reservation that the lead has rejected.
    pub(super) fn on_program_refused(
        &mut self,
        step_id: StepId,
        dimension: Dimension,
    ) -> Result<(), ActorProcessingErr> {
        let call = self.take_call(step_id).filter(|call| call.is_beside);
        let (Some(call), Stage::Running(running)) = (call, &mut self.stage) else {
            let failure = self.exhausted(dimension);
            return self.say_last(AgentEvent::Failed { failure });
        };
        running.calls.waiting.push_back(call);
        if running.calls.reserved.is_empty() {
            self.reserve_waiting()?;
        }
        self.go_on()
    }

    pub(super) fn on_program_replied(
        &mut self,
        step_id: StepId,
        reply: &Arc<ModelReply>,
    ) -> Result<(), ActorProcessingErr> {
        let (Some(mut call), Stage::Running(running)) = (self.record_call(step_id, reply)?, &mut self.stage)
        else {
            return Ok(());
        };
        if reply.is_retried() {
            call.previous.clone_from(&reply.after_failure);
            call.is_broken |= call.is_relayed.load(Ordering::Relaxed);
            running.calls.waiting.push_front(call);
        } else if reply.is_lost() {
            // The failed try is charged, and the request is sent again when the job resumes.
            let failure = Ending::of(reply).failure(self.arguments.spec.work.answer_tokens_max);
            let failure = failure.unwrap_or_else(|| AgentFailure::defect("the provider failed"));
            return self.say_last(AgentEvent::Failed { failure });
        } else if call.is_broken {
            // Restart the task, so that replay delivers this reply to the client in full.
            return self.say_last(AgentEvent::Stopped);
        } else {
            let answer = Answer::from(&**reply);
            running.note(&answer);
            running.calls.recorded.insert(step_id, (call.asker, answer));
        }
        self.reserve_waiting()?;
        self.go_on()
    }

    /// Records a reply that the program will not receive.
    pub(super) fn record_lost_call(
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
    ) -> Result<Option<OpenCall>, ActorProcessingErr> {
        let Stage::Running(running) = &mut self.stage else {
            return Ok(None);
        };
        let (Some((seq, _)), Some(mut call)) = (
            running.machine.ended(step_id),
            running.calls.reserved.remove(&step_id),
        ) else {
            return Ok(None);
        };
        let outcome = Outcome::Replied(without_state(&call.request), Arc::clone(reply));
        let arrival = Some(call.arrival).filter(|arrival| *arrival != (seq, 0));
        self.keep_with(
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
        let Stage::Running(running) = &mut self.stage else {
            return Ok(false);
        };
        let Some((asker, answer)) = running.calls.recorded.remove(&step_id) else {
            return Ok(false);
        };
        match asker.zip(running.inbox.as_ref()) {
            Some((asker, inbox)) => {
                inbox.answer_detached(&asker, Line::Answer(answer));
                self.go_on()?;
            }
            None => self.tell(Some(&answer))?,
        }
        Ok(true)
    }

    /// Sends the deferred final report, if any, or else takes the next request that may be handled now.
    pub(super) fn go_on(&mut self) -> Result<(), ActorProcessingErr> {
        let Stage::Running(running) = &mut self.stage else {
            return Ok(());
        };
        let calls = &mut running.calls;
        if let Some(last) = calls.last.take() {
            // A task that has received a reply no longer falls back to another model.
            let is_late = running.has_reply && matches!(last, AgentEvent::FallsBack { .. });
            return self.say_last(if is_late { AgentEvent::Stopped } else { last });
        }
        let Some(inbox) = running.inbox.as_ref().filter(|inbox| !inbox.has_current()) else {
            return Ok(());
        };
        if calls.is_empty() {
            return self.tell::<()>(None);
        }
        let has_room =
            calls.waiting.is_empty() && calls.reserved.len() + calls.recorded.len() < OPEN_CALLS_MAX;
        match has_room.then(|| inbox.next_ask()).flatten() {
            Some(line) => self.on_line(&line),
            None => Ok(()),
        }
    }
}
