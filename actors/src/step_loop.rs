//! The agent's step loop, as a pure state machine that decides which step runs next and when.
//!
//! It owns the conversation and implements the step protocol: reserve the worst-case cost, run the step, record it,
//! repeat. Each state carries the request, reply or call that it needs, so none can be missing. Requests are built
//! outside the machine ([`Asks`]), so that workers, critics and the simulator can share it. A resumed agent replays its
//! recorded steps and continues after them; a recorded call is never repeated.
//!
//! A step's outcome and the next step's reservation are emitted together and share one journal frame, so n steps wait
//! for n syncs instead of 2n. A separate frame records that a request is being sent; it is written while the request
//! waits for a slot.
//!
//! If an agent's searches find nothing new, it is instructed once to answer, in a request that forbids tool calls. If
//! it has [stalled](crate::stall), its attempt ends.
//!
//! Invariants: at most one step is in flight; a step runs only after its reservation, and thus everything recorded
//! before it, is durable; a tool call's id does not depend on the attempt.

use std::collections::VecDeque;
use std::sync::Arc;

use anthill_contracts::id::{StepId, TaskId, ToolCallId};
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::budget::Dimension;
use anthill_contracts::job::conversation::Steering;
use anthill_contracts::ports::model::{ModelReply, ModelRequest, StopReason};
use anthill_contracts::ports::tool::{ToolCall, ToolOutput, canonical_json};
use searches::Searches;
use serde_json::Value;

use crate::stall::StallDetector;

pub use anthill_contracts::job::step::POST_ARTIFACT;
pub use ending::Ending;
pub(crate) use ending::is_at_limit;
pub use searches::BARREN_SEARCHES_MAX;

mod ending;
mod searches;

/// An event in a task's conversation after the first request, derived from the recorded steps and reviews.
#[derive(Debug, Clone, PartialEq)]
pub enum Turn {
    /// The model replied.
    Reply(Arc<ModelReply>),
    /// A tool call that the model requested has finished.
    Tool {
        /// The step's sequence number within the task.
        seq: u32,
        /// The call, with the id that the model assigned.
        call: Arc<ToolCall>,
        output: Arc<ToolOutput>,
    },
    /// The answer violated its contract or was rejected by the critic.
    Rejected(Vec<Violation>),
    /// Searches find nothing new, so the model must answer without calling tools.
    Enough,
    /// The model's summary, which replaces the preceding turns. If it is empty, summarizing failed and nothing is
    /// replaced.
    Summary(String),
    /// A write that took effect before a summary.
    Wrote(Arc<ToolCall>),
    /// The conversation exceeded its limit. A new one starts here, with a first message that recaps the preceding
    /// turns.
    NewConversation,
    /// The provider rejected the request as too long. Later requests are limited to this many tokens.
    TooLong(u64),
    /// A user message arrived. It is shown after the results of the pending tool calls.
    Steered(Steering),
}

/// Builds the model requests of one agent.
pub trait Asks {
    /// Builds the request that follows `turns`. Must be deterministic.
    fn question(&self, turns: &[Turn]) -> ModelRequest;

    /// Builds the next request, or returns `None` if the conversation is too long and a new one must start.
    fn continuation(&self, turns: &[Turn]) -> Option<ModelRequest> {
        Some(self.question(turns))
    }

    /// Returns a lower token limit for the request that follows these turns, or `None` if it cannot be shortened
    /// further.
    fn lower_limit(&self, _turns: &[Turn]) -> Option<u64> {
        None
    }

    /// Whether a tool is read-only, in which case a call to it counts as a search.
    fn only_reads(&self, tool: &str) -> bool;
}

/// An agent's answer, before it is checked against its contract.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    pub text: String,
    /// The step that produced the answer.
    pub step_id: StepId,
    pub ending: Ending,
}

/// A recorded event that is replayed when an agent resumes.
#[derive(Debug, Clone, PartialEq)]
pub enum Recorded {
    /// The next request started a new conversation.
    NewConversation,
    /// The model replied.
    Reply(StepId, Box<ModelReply>),
    /// A tool call finished in the step with this id and sequence number.
    Tool(StepId, u32, ToolCall, ToolOutput),
    /// The last answer violated its contract.
    Misfit(Vec<Violation>),
    /// The critic rejected the last answer.
    Rejected(Vec<Violation>),
    /// Steering messages that arrived during the next tool call, or before the first step.
    Steered(Vec<Steering>),
}

/// An input to the [`StepLoop`].
#[derive(Debug, Clone, PartialEq)]
pub enum LoopInput {
    /// The reservation of a step is durable.
    Granted(StepId),
    /// The step's reservation was denied.
    Refused(StepId, Dimension),
    /// The model replied.
    Replied(StepId, Arc<ModelReply>),
    /// The tool call finished, successfully or not.
    ToolEnded(StepId, Arc<ToolOutput>),
    /// The step is durable.
    Durable(StepId),
    /// The answer violates its contract, so the model must be called again.
    Misfit(Vec<Violation>),
}

/// An action that the [`StepLoop`] asks its shell to perform.
#[derive(Debug, Clone, PartialEq)]
pub enum LoopStep {
    /// Reserve the step's worst-case cost.
    Reserve(StepId, Action),
    /// Execute the step.
    Take(StepId, Action),
    /// Record the step's outcome, then proceed with its `next` action.
    Record(Box<Taken>),
    /// Turn the answer, which is already recorded, into the agent's result.
    Conclude(Answer),
    /// The budget is exhausted.
    Exhausted(StepId, Dimension),
    /// End the attempt because the agent has stalled. The text describes the repetition.
    Stalled(String),
}

/// The call that a step makes.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    Ask(Arc<ModelRequest>),
    Run(Arc<ToolCall>, ToolCallId),
}

/// A step that has been executed and must be recorded.
#[derive(Debug, Clone, PartialEq)]
pub struct Taken {
    pub step_id: StepId,
    /// The step's sequence number within the task.
    pub seq: u32,
    pub outcome: Outcome,
    pub next: Next,
}

/// The action that follows a completed step.
#[derive(Debug, Clone, PartialEq)]
pub enum Next {
    /// Reserve the worst-case cost of this next step.
    Step(StepId, Action),
    /// Turn the answer into the agent's result. This need not wait until the step is durable, because the result is
    /// journaled after it.
    Conclude(Answer),
    /// Stop, because the agent has stalled. The text describes the repetition.
    Stalled(String),
}

/// The call that a step made, with its result.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    Replied(Arc<ModelRequest>, Arc<ModelReply>),
    Returned(Arc<ToolCall>, ToolCallId, Arc<ToolOutput>),
}

/// The state of an agent's conversation with its model.
#[derive(Debug)]
struct Talk<P> {
    task_id: TaskId,
    prompts: P,
    turns: Vec<Turn>,
    /// The tool calls of the last reply that have not started yet, in order.
    calls: VecDeque<ToolCall>,
    /// The number of answers that violated the contract.
    misfits: u32,
    written_calls: u32,
    stalls: StallDetector,
    searches: Searches,
}

/// Rebuilds a [`StepLoop`] from recorded events before the agent starts.
#[derive(Debug)]
pub struct Replay<P> {
    talk: Talk<P>,
    then: Then,
}

/// The state machine that sequences an agent's model and tool calls.
#[derive(Debug)]
pub struct StepLoop<P> {
    talk: Talk<P>,
    next_seq: u32,
    state: State,
}

#[derive(Debug)]
enum State {
    Reserving(StepId, Action),
    Taking(StepId, Action),
    /// The first step is being recorded, and the reservation for the second has been requested.
    Recording(StepId, (StepId, Action)),
    Concluding,
    Ended,
}

/// The loop's decision after the latest turn.
#[derive(Debug)]
enum Then {
    GoOn,
    Conclude(Answer),
    Stalled(String),
}

impl<P: Asks> Replay<P> {
    /// Starts a replay with an empty history.
    pub fn new(task_id: TaskId, prompts: P) -> Self {
        let talk = Talk {
            task_id,
            prompts,
            turns: Vec::new(),
            calls: VecDeque::new(),
            misfits: 0,
            written_calls: 0,
            stalls: StallDetector::default(),
            searches: Searches::default(),
        };
        Self {
            talk,
            then: Then::GoOn,
        }
    }

    /// Applies the next recorded event.
    pub fn take(&mut self, recorded: Recorded) {
        self.then = match recorded {
            Recorded::NewConversation => {
                self.talk.end_searches();
                self.talk.start_conversation();
                Then::GoOn
            }
            // The call was billed but failed, so the same request is sent again.
            Recorded::Reply(_, reply) if reply.stop == StopReason::Failed => {
                self.talk.calls.clear();
                Then::GoOn
            }
            Recorded::Reply(step_id, reply) => {
                self.talk.end_searches();
                self.talk.hear(step_id, &reply.into())
            }
            Recorded::Tool(step_id, seq, call, output) => {
                self.talk.calls.pop_front();
                self.talk.see(step_id, seq, &Arc::new(call), &Arc::new(output))
            }
            Recorded::Steered(messages) => {
                self.talk.turns.extend(messages.into_iter().map(Turn::Steered));
                Then::GoOn
            }
            Recorded::Misfit(flaws) => self.talk.misfit(flaws),
            Recorded::Rejected(flaws) => self.talk.reject(flaws),
        };
    }

    /// Returns the answer that the replayed events end with, if any.
    pub const fn answer(&self) -> Option<&Answer> {
        match &self.then {
            Then::Conclude(answer) => Some(answer),
            Then::GoOn | Then::Stalled(_) => None,
        }
    }

    /// Ends the replay and returns the loop with its first action. The next step is numbered `next_seq`.
    pub fn begin(self, next_seq: u32) -> (StepLoop<P>, LoopStep) {
        let mut machine = StepLoop {
            talk: self.talk,
            next_seq,
            state: State::Ended,
        };
        let first = match self.then {
            Then::GoOn => machine.reserve_next(),
            Then::Conclude(answer) => machine.conclude(answer),
            Then::Stalled(seen) => LoopStep::Stalled(seen),
        };
        (machine, first)
    }
}

impl<P: Asks> StepLoop<P> {
    /// Returns the number of answers that violated the contract.
    pub const fn misfits(&self) -> u32 {
        self.talk.misfits
    }

    /// Returns the number of tool calls that the model has written as plain text since its last real call.
    pub const fn written_calls(&self) -> u32 {
        self.talk.written_calls
    }

    /// Whether the model has responded yet.
    pub fn has_reply(&self) -> bool {
        self.talk
            .turns
            .iter()
            .any(|turn| !matches!(turn, Turn::Steered(_)))
    }

    /// Returns the conversation so far.
    pub fn turns(&self) -> &[Turn] {
        &self.talk.turns
    }

    /// Adds steering messages that arrived during the current tool call.
    pub fn steer(&mut self, messages: &[Steering]) {
        self.talk
            .turns
            .extend(messages.iter().cloned().map(Turn::Steered));
    }

    /// Returns the model's latest non-empty text, or an empty string if it has written none.
    pub fn last_words(&self) -> &str {
        let mut texts = self.talk.turns.iter().rev().map(|turn| match turn {
            Turn::Reply(reply) => reply.text.trim(),
            _ => "",
        });
        texts.find(|text| !text.is_empty()).unwrap_or_default()
    }

    /// Returns the pending calls to `tool` that directly follow the current step, with the ids that they will have.
    pub fn following(&self, tool: &str) -> Vec<(ToolCallId, ToolCall)> {
        let calls = self.talk.calls.iter().take_while(|call| call.tool == tool);
        (self.next_seq + 1..)
            .zip(calls)
            .map(|(seq, call)| {
                (
                    id_of_call(StepId::derive(self.talk.task_id, seq), call),
                    call.clone(),
                )
            })
            .collect()
    }

    /// Returns the request builder.
    pub const fn prompts(&self) -> &P {
        &self.talk.prompts
    }

    /// Handles an input and returns the next action, if any. Ignores stale inputs, which do not match the current step.
    pub fn step(&mut self, input: LoopInput) -> Option<LoopStep> {
        match (std::mem::replace(&mut self.state, State::Ended), input) {
            (State::Reserving(step_id, action), LoopInput::Granted(granted)) if granted == step_id => {
                self.state = State::Taking(step_id, action.clone());
                Some(LoopStep::Take(step_id, action))
            }
            (State::Reserving(step_id, _), LoopInput::Refused(refused, dimension)) if refused == step_id => {
                Some(LoopStep::Exhausted(step_id, dimension))
            }
            (State::Taking(step_id, Action::Ask(request)), LoopInput::Replied(replied, reply))
                if replied == step_id =>
            {
                let then = self.talk.hear(step_id, &reply);
                Some(self.record(step_id, Outcome::Replied(request, reply), then))
            }
            (State::Taking(step_id, Action::Run(call, call_id)), LoopInput::ToolEnded(ended, output))
                if ended == step_id =>
            {
                let then = self.talk.see(step_id, self.next_seq, &call, &output);
                Some(self.record(step_id, Outcome::Returned(call, call_id, output), then))
            }
            (State::Recording(step_id, (next_id, action)), LoopInput::Durable(durable))
                if durable == step_id =>
            {
                self.state = State::Reserving(next_id, action);
                None
            }
            (State::Concluding, LoopInput::Misfit(flaws)) => Some(match self.talk.misfit(flaws) {
                Then::Stalled(seen) => LoopStep::Stalled(seen),
                Then::GoOn | Then::Conclude(_) => self.reserve_next(),
            }),
            (state, _) => {
                self.state = state;
                None
            }
        }
    }

    fn conclude(&mut self, answer: Answer) -> LoopStep {
        self.state = State::Concluding;
        LoopStep::Conclude(answer)
    }

    fn record(&mut self, step_id: StepId, outcome: Outcome, then: Then) -> LoopStep {
        let seq = self.next_seq;
        self.next_seq += 1;
        let next = match then {
            Then::Conclude(answer) => {
                self.state = State::Concluding;
                Next::Conclude(answer)
            }
            // The state remains `Ended`.
            Then::Stalled(seen) => Next::Stalled(seen),
            Then::GoOn => {
                let (next_id, action) = self.talk.plan_step(self.next_seq);
                self.state = State::Recording(step_id, (next_id, action.clone()));
                Next::Step(next_id, action)
            }
        };
        LoopStep::Record(Box::new(Taken {
            step_id,
            seq,
            outcome,
            next,
        }))
    }

    fn reserve_next(&mut self) -> LoopStep {
        let (step_id, action) = self.talk.plan_step(self.next_seq);
        self.state = State::Reserving(step_id, action.clone());
        LoopStep::Reserve(step_id, action)
    }
}

impl<P: Asks> Talk<P> {
    /// Adds a model reply to the conversation. Queues its tool calls, or concludes if it is the answer.
    fn hear(&mut self, step_id: StepId, reply: &Arc<ModelReply>) -> Then {
        if reply.is_retried() {
            return Then::GoOn;
        }
        if reply.is_too_long() {
            // When replaying under a smaller context window, the request may already be as short as possible.
            if let Some(limit) = self.prompts.lower_limit(&self.turns) {
                self.turns.extend([Turn::TooLong(limit), Turn::NewConversation]);
            }
            return Then::GoOn;
        }
        if reply.is_summary {
            let text = reply.text.trim();
            if reply.stop == StopReason::End && !text.is_empty() {
                self.turns
                    .extend([Turn::Summary(text.to_owned()), Turn::NewConversation]);
            } else {
                self.turns.push(Turn::Summary(String::new()));
            }
            return Then::GoOn;
        }
        self.turns.push(Turn::Reply(Arc::clone(reply)));
        if !is_final(reply) {
            self.calls = reply.tool_calls.iter().cloned().collect();
            return Then::GoOn;
        }
        self.calls.clear();
        Then::Conclude(Answer {
            text: Ending::answer_of(reply),
            step_id,
            ending: Ending::of(reply),
        })
    }

    /// Adds a tool result to the conversation. A successful [`POST_ARTIFACT`] call carries the answer and concludes the
    /// loop.
    fn see(&mut self, step_id: StepId, seq: u32, call: &Arc<ToolCall>, output: &Arc<ToolOutput>) -> Then {
        self.written_calls = 0;
        self.turns.push(Turn::Tool {
            seq,
            call: Arc::clone(call),
            output: Arc::clone(output),
        });
        if call.tool == POST_ARTIFACT {
            let answer = Answer::posted(step_id, call);
            if output.ok {
                return Then::Conclude(answer);
            }
            return Then::unless(self.stalls.refused(&answer.text, &output.text));
        }
        if self.prompts.only_reads(&call.tool) {
            self.searches.take(output);
        }
        if output.has_edited {
            // After an edit, the same read, command or answer no longer counts as a repetition.
            self.searches.interrupt();
            self.stalls = StallDetector::default();
        }
        // A reply may contain the same call several times, such as once per table row. Only the last one counts toward
        // stall detection.
        let mut waiting = self.calls.iter();
        let is_asked_again = waiting.any(|next| next.tool == call.tool && next.args == call.args);
        let seen = if is_asked_again {
            None
        } else {
            self.stalls.called(call, &output.text)
        };
        // If the next request will instruct the agent to answer, only a repetition after that ends the attempt.
        let is_told_first = self.calls.is_empty() && self.searches.are_over();
        Then::unless(seen.filter(|_| !is_told_first))
    }

    fn reject(&mut self, flaws: Vec<Violation>) -> Then {
        let reasons: Vec<String> = flaws
            .iter()
            .map(|flaw| format!("{}: {}", flaw.reason, flaw.detail))
            .collect();
        let seen = self.stalls.refused(&self.last_answer(), &reasons.join("; "));
        self.turns.push(Turn::Rejected(flaws));
        self.calls.clear();
        Then::unless(seen)
    }

    /// Returns the latest answer, whether it came in a reply or in a tool call.
    fn last_answer(&self) -> String {
        match self.turns.last() {
            Some(Turn::Reply(reply)) => Ending::answer_of(reply),
            Some(Turn::Tool { call, .. }) => posted_text(call),
            Some(
                Turn::Rejected(_)
                | Turn::Enough
                | Turn::Steered(_)
                | Turn::Summary(_)
                | Turn::Wrote(_)
                | Turn::TooLong(_)
                | Turn::NewConversation,
            )
            | None => String::new(),
        }
    }

    /// Makes the next request demand an answer if searches no longer find anything new. This happens only once, because
    /// a rejected answer may require another search.
    fn end_searches(&mut self) {
        if self.searches.end() {
            self.turns.push(Turn::Enough);
        }
    }

    /// Starts a new conversation, unless a failed try has just started one.
    fn start_conversation(&mut self) {
        if self.turns.last() != Some(&Turn::NewConversation) {
            self.turns.push(Turn::NewConversation);
        }
    }

    fn misfit(&mut self, flaws: Vec<Violation>) -> Then {
        match flaws.first().and_then(crate::answer::written_calls::failure) {
            Some(_) => self.written_calls += 1,
            None => self.misfits += 1,
        }
        self.reject(flaws)
    }

    /// Plans step `seq`: the next pending tool call, or else a model request.
    fn plan_step(&mut self, seq: u32) -> (StepId, Action) {
        let step_id = StepId::derive(self.task_id, seq);
        let action = match self.calls.pop_front() {
            None => {
                self.end_searches();
                let request = self.prompts.continuation(&self.turns).unwrap_or_else(|| {
                    self.start_conversation();
                    self.prompts.question(&self.turns)
                });
                Action::Ask(Arc::new(request))
            }
            Some(call) => {
                let call_id = id_of_call(step_id, &call);
                Action::Run(Arc::new(call), call_id)
            }
        };
        (step_id, action)
    }
}

impl Answer {
    /// Extracts the answer from the `body` argument of a [`POST_ARTIFACT`] call, which may be text or JSON.
    pub fn posted(step_id: StepId, call: &ToolCall) -> Self {
        Self {
            text: posted_text(call),
            step_id,
            ending: Ending::Whole,
        }
    }
}

/// Returns the id of a call, which is the same for every attempt, epoch and node.
fn id_of_call(step_id: StepId, call: &ToolCall) -> ToolCallId {
    ToolCallId::derive(step_id, &call.tool, &canonical_json(&call.args))
}

fn posted_text(call: &ToolCall) -> String {
    match call.args.get("body") {
        Some(Value::String(text)) => text.clone(),
        Some(value) => value.to_string(),
        None => String::new(),
    }
}

impl Then {
    /// Returns `Stalled` if a stall was detected, and continues otherwise.
    fn unless(seen: Option<String>) -> Self {
        seen.map_or(Self::GoOn, Self::Stalled)
    }
}

/// Whether a reply has no tool calls to run. Calls never run if the reply is a refusal or a schema failure, or was
/// truncated within their arguments.
fn is_final(reply: &ModelReply) -> bool {
    let may_run = match reply.stop {
        StopReason::End | StopReason::ToolCalls => true,
        StopReason::Length | StopReason::Context => reply.tool_calls.iter().all(|call| call.args.is_object()),
        StopReason::Refusal | StopReason::Filtered | StopReason::SchemaFailure | StopReason::Failed => false,
    };
    reply.tool_calls.is_empty() || !may_run
}

#[cfg(test)]
mod tests;
