//! The agent's step loop, as a pure state machine that decides which step runs next and when.
//!
//! It owns the conversation and implements the step protocol: reserve the worst-case cost, run the step, record it,
//! repeat. Each state carries the request, reply or call that it needs, so none can be missing. Requests are built
//! outside the machine ([`RequestBuilder`]), so that workers, critics and the simulator can share it. A resumed agent replays its
//! recorded steps and continues after them; a recorded call is never repeated.
//!
//! ```text
//! Reserving --Granted--> Executing --final answer--> Concluding --InvalidAnswer--> Reserving
//!     |                   ^  |  |
//!     | Denied    Durable |  |  +--stalled--> Ended
//!     v                   |  v Replied or ToolEnded
//!   Ended                Recording
//! ```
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
use anthill_contracts::job::conversation::SteeringMessage;
use anthill_contracts::ports::model::{ModelReply, ModelRequest, StopReason};
use anthill_contracts::ports::tool::{ToolCall, ToolOutput, canonical_json};
use searches::SearchTracker;
use serde_json::Value;

use crate::stall::StallDetector;

pub use anthill_contracts::job::step::POST_ARTIFACT;
pub use ending::ReplyEnding;
pub(crate) use ending::is_at_limit;
pub use searches::FRUITLESS_SEARCHES_MAX;

mod ending;
mod searches;

/// An event in a task's conversation after the first request, derived from the recorded steps and reviews.
#[derive(Debug, Clone, PartialEq)]
pub enum ConversationTurn {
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
    AnswerNow,
    /// The model's summary, which replaces the preceding turns. If it is empty, summarizing failed and nothing is
    /// replaced.
    Summary(String),
    /// A write that took effect in the turns that a `Summary` replaced.
    EarlierWrite(Arc<ToolCall>),
    /// The conversation exceeded its limit. A new one starts here, with a first message that recaps the preceding
    /// turns.
    NewConversation,
    /// The provider rejected the request as too long. Later requests are limited to this many tokens.
    TooLong(u64),
    /// A user message arrived. It is shown after the results of the pending tool calls.
    Steered(SteeringMessage),
}

/// Builds the model requests of one agent.
pub trait RequestBuilder {
    /// Builds the request that follows `turns`. Must be deterministic.
    fn build_request(&self, turns: &[ConversationTurn]) -> ModelRequest;

    /// Builds the next request, or returns `None` if the conversation is too long and a new one must start.
    fn try_build_request(&self, turns: &[ConversationTurn]) -> Option<ModelRequest> {
        Some(self.build_request(turns))
    }

    /// Returns a lower token limit for the request that follows these turns, or `None` if it cannot be shortened
    /// further.
    fn lower_limit(&self, _turns: &[ConversationTurn]) -> Option<u64> {
        None
    }

    /// Whether a tool is read-only, in which case a call to it counts as a search.
    fn is_read_only(&self, tool: &str) -> bool;
}

/// An agent's answer, before it is checked against its contract.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentAnswer {
    pub text: String,
    /// The step that produced the answer.
    pub step_id: StepId,
    pub ending: ReplyEnding,
}

/// A recorded event that is replayed when an agent resumes.
#[derive(Debug, Clone, PartialEq)]
pub enum RecordedEvent {
    /// The next request started a new conversation.
    NewConversation,
    /// The model replied.
    Reply(StepId, Box<ModelReply>),
    /// A tool call finished in the step with this id and sequence number.
    Tool(StepId, u32, ToolCall, ToolOutput),
    /// The last answer violated its contract.
    InvalidAnswer(Vec<Violation>),
    /// The critic rejected the last answer.
    Rejected(Vec<Violation>),
    /// Steering messages that arrived during the next tool call, or before the first step.
    Steered(Vec<SteeringMessage>),
}

/// An input to the [`StepLoop`].
#[derive(Debug, Clone, PartialEq)]
pub enum LoopInput {
    /// The reservation of a step is durable.
    Granted(StepId),
    /// The step's reservation was denied.
    Denied(StepId, Dimension),
    Replied(StepId, Arc<ModelReply>),
    /// The tool call finished, successfully or not.
    ToolEnded(StepId, Arc<ToolOutput>),
    /// The step is durable.
    Durable(StepId),
    /// The answer violates its contract, so the model must be called again.
    InvalidAnswer(Vec<Violation>),
}

/// An action that the [`StepLoop`] asks its shell to perform.
#[derive(Debug, Clone, PartialEq)]
pub enum LoopAction {
    /// Reserve the step's worst-case cost.
    Reserve(StepId, StepAction),
    Execute(StepId, StepAction),
    /// Record the step's outcome, then proceed with its `next` action.
    Record(Box<CompletedStep>),
    /// Turn the answer, which is already recorded, into the agent's result.
    Conclude(AgentAnswer),
    /// The budget is exhausted.
    Exhausted(StepId, Dimension),
    /// End the attempt because the agent has stalled. The text describes the repetition.
    Stalled(String),
}

/// The call that a step makes.
#[derive(Debug, Clone, PartialEq)]
pub enum StepAction {
    CallModel(Arc<ModelRequest>),
    CallTool(Arc<ToolCall>, ToolCallId),
}

/// A step that has been executed and must be recorded.
#[derive(Debug, Clone, PartialEq)]
pub struct CompletedStep {
    pub step_id: StepId,
    /// The step's sequence number within the task.
    pub seq: u32,
    pub outcome: StepExchange,
    pub next: NextAction,
}

/// The action that follows a completed step.
#[derive(Debug, Clone, PartialEq)]
pub enum NextAction {
    /// Reserve the worst-case cost of this next step.
    Step(StepId, StepAction),
    /// Turn the answer into the agent's result. This need not wait until the step is durable, because the result is
    /// journaled after it.
    Conclude(AgentAnswer),
    /// Stop, because the agent has stalled. The text describes the repetition.
    Stalled(String),
}

/// The call that a step made, with its result.
#[derive(Debug, Clone, PartialEq)]
pub enum StepExchange {
    Model(Arc<ModelRequest>, Arc<ModelReply>),
    Tool(Arc<ToolCall>, ToolCallId, Arc<ToolOutput>),
}

/// The state of an agent's conversation with its model.
#[derive(Debug)]
struct LoopConversation<P> {
    task_id: TaskId,
    prompts: P,
    turns: Vec<ConversationTurn>,
    /// The tool calls of the last reply that have not started yet, in order.
    pending_calls: VecDeque<ToolCall>,
    /// The number of answers that violated the contract.
    invalid_answers: u32,
    text_calls: u32,
    stalls: StallDetector,
    searches: SearchTracker,
}

/// Rebuilds a [`StepLoop`] from recorded events before the agent starts.
#[derive(Debug)]
pub struct StepReplay<P> {
    conversation: LoopConversation<P>,
    decision: LoopDecision,
}

/// The state machine that sequences an agent's model and tool calls.
#[derive(Debug)]
pub struct StepLoop<P> {
    conversation: LoopConversation<P>,
    next_seq: u32,
    state: StepLoopState,
}

#[derive(Debug)]
enum StepLoopState {
    Reserving(StepId, StepAction),
    Executing(StepId, StepAction),
    /// The step with the first ID is being recorded. The tuple is the following step, whose reservation has been requested.
    Recording(StepId, (StepId, StepAction)),
    Concluding,
    Ended,
}

/// The loop's decision after the latest turn.
#[derive(Debug)]
enum LoopDecision {
    Continue,
    Conclude(AgentAnswer),
    Stalled(String),
}

impl<P: RequestBuilder> StepReplay<P> {
    /// Starts a replay with an empty history.
    pub fn new(task_id: TaskId, prompts: P) -> Self {
        let conversation = LoopConversation {
            task_id,
            prompts,
            turns: Vec::new(),
            pending_calls: VecDeque::new(),
            invalid_answers: 0,
            text_calls: 0,
            stalls: StallDetector::default(),
            searches: SearchTracker::default(),
        };
        Self {
            conversation,
            decision: LoopDecision::Continue,
        }
    }

    /// Applies the next recorded event.
    pub fn apply(&mut self, recorded: RecordedEvent) {
        self.decision = match recorded {
            RecordedEvent::NewConversation => {
                self.conversation.demand_answer_if_due();
                self.conversation.start_conversation();
                LoopDecision::Continue
            }
            // The call was billed but failed, so the same request is sent again.
            RecordedEvent::Reply(_, reply) if reply.stop == StopReason::Failed => {
                self.conversation.pending_calls.clear();
                LoopDecision::Continue
            }
            RecordedEvent::Reply(step_id, reply) => {
                self.conversation.demand_answer_if_due();
                self.conversation.on_reply(step_id, &reply.into())
            }
            RecordedEvent::Tool(step_id, seq, call, output) => {
                self.conversation.pending_calls.pop_front();
                self.conversation
                    .on_tool_output(step_id, seq, &Arc::new(call), &Arc::new(output))
            }
            RecordedEvent::Steered(messages) => {
                self.conversation
                    .turns
                    .extend(messages.into_iter().map(ConversationTurn::Steered));
                LoopDecision::Continue
            }
            RecordedEvent::InvalidAnswer(errors) => self.conversation.on_invalid_answer(errors),
            RecordedEvent::Rejected(errors) => self.conversation.reject(errors),
        };
    }

    /// Returns the answer that the replayed events end with, if any.
    pub const fn answer(&self) -> Option<&AgentAnswer> {
        match &self.decision {
            LoopDecision::Conclude(answer) => Some(answer),
            LoopDecision::Continue | LoopDecision::Stalled(_) => None,
        }
    }

    /// Ends the replay and returns the loop with its first action. The next step is numbered `next_seq`.
    pub fn resume(self, next_seq: u32) -> (StepLoop<P>, LoopAction) {
        let mut machine = StepLoop {
            conversation: self.conversation,
            next_seq,
            state: StepLoopState::Ended,
        };
        let first = match self.decision {
            LoopDecision::Continue => machine.reserve_next(),
            LoopDecision::Conclude(answer) => machine.conclude(answer),
            LoopDecision::Stalled(seen) => LoopAction::Stalled(seen),
        };
        (machine, first)
    }
}

impl<P: RequestBuilder> StepLoop<P> {
    /// Returns the number of answers that violated the contract.
    pub const fn invalid_answers(&self) -> u32 {
        self.conversation.invalid_answers
    }

    /// Returns the number of tool calls that the model has written as plain text since its last real call.
    pub const fn text_calls(&self) -> u32 {
        self.conversation.text_calls
    }

    /// Whether the model has responded yet.
    pub fn has_reply(&self) -> bool {
        self.conversation
            .turns
            .iter()
            .any(|turn| !matches!(turn, ConversationTurn::Steered(_)))
    }

    /// Returns the conversation so far.
    pub fn turns(&self) -> &[ConversationTurn] {
        &self.conversation.turns
    }

    /// Adds steering messages that arrived during the current tool call.
    pub fn steer(&mut self, messages: &[SteeringMessage]) {
        self.conversation
            .turns
            .extend(messages.iter().cloned().map(ConversationTurn::Steered));
    }

    /// Returns the model's latest non-empty text, or an empty string if it has written none.
    pub fn last_text(&self) -> &str {
        let mut texts = self.conversation.turns.iter().rev().map(|turn| match turn {
            ConversationTurn::Reply(reply) => reply.text.trim(),
            _ => "",
        });
        texts.find(|text| !text.is_empty()).unwrap_or_default()
    }

    /// Returns the pending calls to `tool` that directly follow the current step, with the ids that they will have.
    pub fn upcoming_calls(&self, tool: &str) -> Vec<(ToolCallId, ToolCall)> {
        let calls = self
            .conversation
            .pending_calls
            .iter()
            .take_while(|call| call.tool == tool);
        (self.next_seq + 1..)
            .zip(calls)
            .map(|(seq, call)| {
                (
                    tool_call_id(StepId::derive(self.conversation.task_id, seq), call),
                    call.clone(),
                )
            })
            .collect()
    }

    /// Returns the name of the tool that is running.
    pub fn running_tool(&self) -> Option<&str> {
        match &self.state {
            StepLoopState::Executing(_, StepAction::CallTool(call, _)) => Some(&call.tool),
            _ => None,
        }
    }

    /// Returns the request builder.
    pub const fn prompts(&self) -> &P {
        &self.conversation.prompts
    }

    /// Handles an input and returns the next action, if any. Ignores stale inputs, which do not match the current step.
    pub fn step(&mut self, input: LoopInput) -> Option<LoopAction> {
        match (std::mem::replace(&mut self.state, StepLoopState::Ended), input) {
            (StepLoopState::Reserving(step_id, action), LoopInput::Granted(granted))
                if granted == step_id =>
            {
                self.state = StepLoopState::Executing(step_id, action.clone());
                Some(LoopAction::Execute(step_id, action))
            }
            (StepLoopState::Reserving(step_id, _), LoopInput::Denied(rejected, dimension))
                if rejected == step_id =>
            {
                Some(LoopAction::Exhausted(step_id, dimension))
            }
            (
                StepLoopState::Executing(step_id, StepAction::CallModel(request)),
                LoopInput::Replied(replied, reply),
            ) if replied == step_id => {
                let then = self.conversation.on_reply(step_id, &reply);
                Some(self.record(step_id, StepExchange::Model(request, reply), then))
            }
            (
                StepLoopState::Executing(step_id, StepAction::CallTool(call, call_id)),
                LoopInput::ToolEnded(ended, output),
            ) if ended == step_id => {
                let then = self
                    .conversation
                    .on_tool_output(step_id, self.next_seq, &call, &output);
                Some(self.record(step_id, StepExchange::Tool(call, call_id, output), then))
            }
            (StepLoopState::Recording(step_id, (next_id, action)), LoopInput::Durable(durable))
                if durable == step_id =>
            {
                self.state = StepLoopState::Reserving(next_id, action);
                None
            }
            (StepLoopState::Concluding, LoopInput::InvalidAnswer(errors)) => {
                Some(match self.conversation.on_invalid_answer(errors) {
                    LoopDecision::Stalled(seen) => LoopAction::Stalled(seen),
                    LoopDecision::Continue | LoopDecision::Conclude(_) => self.reserve_next(),
                })
            }
            (state, _) => {
                self.state = state;
                None
            }
        }
    }

    fn conclude(&mut self, answer: AgentAnswer) -> LoopAction {
        self.state = StepLoopState::Concluding;
        LoopAction::Conclude(answer)
    }

    fn record(&mut self, step_id: StepId, outcome: StepExchange, decision: LoopDecision) -> LoopAction {
        let seq = self.next_seq;
        self.next_seq += 1;
        let next = match decision {
            LoopDecision::Conclude(answer) => {
                self.state = StepLoopState::Concluding;
                NextAction::Conclude(answer)
            }
            // The state remains `Ended`.
            LoopDecision::Stalled(seen) => NextAction::Stalled(seen),
            LoopDecision::Continue => {
                let (next_id, action) = self.conversation.plan_step(self.next_seq);
                self.state = StepLoopState::Recording(step_id, (next_id, action.clone()));
                NextAction::Step(next_id, action)
            }
        };
        LoopAction::Record(Box::new(CompletedStep {
            step_id,
            seq,
            outcome,
            next,
        }))
    }

    fn reserve_next(&mut self) -> LoopAction {
        let (step_id, action) = self.conversation.plan_step(self.next_seq);
        self.state = StepLoopState::Reserving(step_id, action.clone());
        LoopAction::Reserve(step_id, action)
    }
}

impl<P: RequestBuilder> LoopConversation<P> {
    /// Adds a model reply to the conversation. Queues its tool calls, or concludes if it is the answer.
    fn on_reply(&mut self, step_id: StepId, reply: &Arc<ModelReply>) -> LoopDecision {
        if reply.is_retried() {
            return LoopDecision::Continue;
        }
        if reply.is_too_long() {
            // During replay with a smaller context window, the request may already be as short as possible,
            // so there is no lower limit.
            if let Some(limit) = self.prompts.lower_limit(&self.turns) {
                self.turns.extend([
                    ConversationTurn::TooLong(limit),
                    ConversationTurn::NewConversation,
                ]);
            }
            return LoopDecision::Continue;
        }
        if reply.is_summary {
            let text = reply.text.trim();
            if reply.stop == StopReason::End && !text.is_empty() {
                self.turns.extend([
                    ConversationTurn::Summary(text.to_owned()),
                    ConversationTurn::NewConversation,
                ]);
            } else {
                self.turns.push(ConversationTurn::Summary(String::new()));
            }
            return LoopDecision::Continue;
        }
        self.turns.push(ConversationTurn::Reply(Arc::clone(reply)));
        if !is_final(reply) {
            self.pending_calls = reply.tool_calls.iter().cloned().collect();
            return LoopDecision::Continue;
        }
        self.pending_calls.clear();
        LoopDecision::Conclude(AgentAnswer {
            text: ReplyEnding::answer_text(reply),
            step_id,
            ending: ReplyEnding::from_reply(reply),
        })
    }

    /// Adds a tool result to the conversation. A successful [`POST_ARTIFACT`] call carries the answer and concludes the
    /// loop.
    fn on_tool_output(
        &mut self,
        step_id: StepId,
        seq: u32,
        call: &Arc<ToolCall>,
        output: &Arc<ToolOutput>,
    ) -> LoopDecision {
        self.text_calls = 0;
        self.turns.push(ConversationTurn::Tool {
            seq,
            call: Arc::clone(call),
            output: Arc::clone(output),
        });
        if call.tool == POST_ARTIFACT {
            let answer = AgentAnswer::from_tool_call(step_id, call);
            if output.ok {
                return LoopDecision::Conclude(answer);
            }
            return LoopDecision::from_stall(self.stalls.record_rejection(&answer.text, &output.text));
        }
        if self.prompts.is_read_only(&call.tool) {
            self.searches.record(output);
        }
        if output.has_edited {
            // After an edit, the same read, command or answer no longer counts as a repetition.
            self.searches.reset_streak();
            self.stalls = StallDetector::default();
        }
        // A reply may contain the same call several times, such as once per table row. Only the last one counts toward
        // stall detection.
        let mut waiting = self.pending_calls.iter();
        let is_asked_again = waiting.any(|next| next.tool == call.tool && next.args == call.args);
        let seen = if is_asked_again {
            None
        } else {
            self.stalls.record_call(call, &output.text)
        };
        // Ignore a stall if the next request will instruct the agent to answer. Only a repetition after that
        // instruction ends the attempt.
        let is_told_first = self.pending_calls.is_empty() && self.searches.is_answer_due();
        LoopDecision::from_stall(seen.filter(|_| !is_told_first))
    }

    fn reject(&mut self, violations: Vec<Violation>) -> LoopDecision {
        let reasons: Vec<String> = violations
            .iter()
            .map(|violation| format!("{}: {}", violation.reason, violation.detail))
            .collect();
        let seen = self
            .stalls
            .record_rejection(&self.last_answer(), &reasons.join("; "));
        self.turns.push(ConversationTurn::Rejected(violations));
        self.pending_calls.clear();
        LoopDecision::from_stall(seen)
    }

    /// Returns the latest answer, whether it came in a reply or in a tool call.
    fn last_answer(&self) -> String {
        match self.turns.last() {
            Some(ConversationTurn::Reply(reply)) => ReplyEnding::answer_text(reply),
            Some(ConversationTurn::Tool { call, .. }) => posted_text(call),
            Some(
                ConversationTurn::Rejected(_)
                | ConversationTurn::AnswerNow
                | ConversationTurn::Steered(_)
                | ConversationTurn::Summary(_)
                | ConversationTurn::EarlierWrite(_)
                | ConversationTurn::TooLong(_)
                | ConversationTurn::NewConversation,
            )
            | None => String::new(),
        }
    }

    /// Makes the next request demand an answer if searches no longer find anything new. This happens only once, because
    /// a rejected answer may require another search.
    fn demand_answer_if_due(&mut self) {
        if self.searches.take_answer_due() {
            self.turns.push(ConversationTurn::AnswerNow);
        }
    }

    /// Starts a new conversation, unless the last turn already started one. That can happen if the previous try failed.
    fn start_conversation(&mut self) {
        if self.turns.last() != Some(&ConversationTurn::NewConversation) {
            self.turns.push(ConversationTurn::NewConversation);
        }
    }

    fn on_invalid_answer(&mut self, violations: Vec<Violation>) -> LoopDecision {
        match violations
            .first()
            .and_then(crate::answer::text_calls::violation_to_failure)
        {
            Some(_) => self.text_calls += 1,
            None => self.invalid_answers += 1,
        }
        self.reject(violations)
    }

    /// Plans step `seq`. It is the next pending tool call if there is one, and a model request otherwise.
    fn plan_step(&mut self, seq: u32) -> (StepId, StepAction) {
        let step_id = StepId::derive(self.task_id, seq);
        let action = match self.pending_calls.pop_front() {
            None => {
                self.demand_answer_if_due();
                let request = self.prompts.try_build_request(&self.turns).unwrap_or_else(|| {
                    self.start_conversation();
                    self.prompts.build_request(&self.turns)
                });
                StepAction::CallModel(Arc::new(request))
            }
            Some(call) => {
                let call_id = tool_call_id(step_id, &call);
                StepAction::CallTool(Arc::new(call), call_id)
            }
        };
        (step_id, action)
    }
}

impl AgentAnswer {
    /// Extracts the answer from the `body` argument of a [`POST_ARTIFACT`] call, which may be text or JSON.
    pub fn from_tool_call(step_id: StepId, call: &ToolCall) -> Self {
        Self {
            text: posted_text(call),
            step_id,
            ending: ReplyEnding::Complete,
        }
    }
}

/// Returns the id of a call, which is the same for every attempt, epoch and node.
fn tool_call_id(step_id: StepId, call: &ToolCall) -> ToolCallId {
    ToolCallId::derive(step_id, &call.tool, &canonical_json(&call.args))
}

fn posted_text(call: &ToolCall) -> String {
    match call.args.get("body") {
        Some(Value::String(text)) => text.clone(),
        Some(value) => value.to_string(),
        None => String::new(),
    }
}

impl LoopDecision {
    /// Returns `Stalled` if a stall was detected, and continues otherwise.
    fn from_stall(seen: Option<String>) -> Self {
        seen.map_or(Self::Continue, Self::Stalled)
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
