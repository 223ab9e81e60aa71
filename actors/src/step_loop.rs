//! The step loop of an agent, as a pure machine: which step is next, what it is about, and when it may be taken.
//!
//! It knows the protocol and holds the conversation: reserve the worst case, take the step, have it recorded, go on.
//! Each state carries what it is about, so no request, reply or call can be missing where it is needed. How a question
//! is worded stays outside ([`Asks`]), so that the same machine runs under a worker, a critic and the simulator. A
//! resumed agent replays the recorded steps and continues behind them; nothing recorded is ever asked again.
//!
//! What a step was and what the next one may cost are handed over together, so that one frame of the journal holds
//! both: a loop of n steps waits for n syncs and not for 2 n. That a request goes out to a provider is another frame, which is
//! written while the request waits for its turn.
//!
//! An agent whose searches find nothing new is told once to answer, with a request that forbids tool calls; the attempt
//! of one that has [stalled](crate::stall) ends.
//!
//! Invariants: at most one step is under way; a step is taken only after its reservation is durable, and with it
//! everything that was recorded before; the id of a tool call does not depend on the attempt.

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

/// What has happened in a task since its first request, as its recorded steps and reviews tell it.
#[derive(Debug, Clone, PartialEq)]
pub enum Turn {
    /// The model answered.
    Reply(Arc<ModelReply>),
    /// A tool that the model asked for has ended.
    Tool {
        /// The number of its step within the task.
        seq: u32,
        /// The call, with the id that the model gave it.
        call: Arc<ToolCall>,
        /// The outcome.
        output: Arc<ToolOutput>,
    },
    /// The answer was refused, by its contract or by the critic.
    Rejected(Vec<Violation>),
    /// Its searches bring nothing new: it is to answer, and may call no tool for that.
    Enough,
    /// The model summarized the turns so far, and this text replaces them. An empty one has failed, and replaces nothing.
    Summary(String),
    /// A write that took effect before a summary.
    Wrote(Arc<ToolCall>),
    /// The conversation has outgrown its limit. A new one starts here, whose first message recounts the turns so far.
    NewConversation,
    /// The provider rejected the request as too long. Later ones keep to this number of tokens.
    TooLong(u64),
    /// A message of the user has arrived. It is shown after the results of the open calls.
    Steered(Steering),
}

/// Words the questions of one agent.
pub trait Asks {
    /// The next question after these turns; the same turns give the same question.
    fn question(&self, turns: &[Turn]) -> ModelRequest;

    /// Returns the next question, or `None` if a new conversation must start because this one is too long.
    fn continuation(&self, turns: &[Turn]) -> Option<ModelRequest> {
        Some(self.question(turns))
    }

    /// Returns a lower limit for the question after these turns, unless nothing more may be left out of it.
    fn lower_limit(&self, _turns: &[Turn]) -> Option<u64> {
        None
    }

    /// Whether a tool only reads, so that a call of it is a search.
    fn only_reads(&self, tool: &str) -> bool;
}

/// An answer, and the step in which it was given.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// The text.
    pub text: String,
    /// The step.
    pub step_id: StepId,
    /// How the reply ended.
    pub ending: Ending,
}

/// What is on record of an agent that is resumed.
#[derive(Debug, Clone, PartialEq)]
pub enum Recorded {
    /// The next request started a new conversation.
    NewConversation,
    /// The model replied.
    Reply(StepId, Box<ModelReply>),
    /// A tool ended, in the step with this id and number.
    Tool(StepId, u32, ToolCall, ToolOutput),
    /// The last answer did not fit its contract.
    Misfit(Vec<Violation>),
    /// The critic rejected the last answer.
    Rejected(Vec<Violation>),
    /// Messages arrived during the next tool call, or before the first step.
    Steered(Vec<Steering>),
}

/// What happens to the machine.
#[derive(Debug, Clone, PartialEq)]
pub enum LoopInput {
    /// The reservation of a step is durable.
    Granted(StepId),
    /// The reservation of a step was refused.
    Refused(StepId, Dimension),
    /// The model answered.
    Replied(StepId, Arc<ModelReply>),
    /// The tool ended, well or badly.
    ToolEnded(StepId, Arc<ToolOutput>),
    /// The step is durable.
    Durable(StepId),
    /// The answer does not fit its contract: ask again.
    Misfit(Vec<Violation>),
}

/// What the shell must do.
#[derive(Debug, Clone, PartialEq)]
pub enum LoopStep {
    /// Have the worst case of this action set aside.
    Reserve(StepId, Action),
    /// Do it.
    Take(StepId, Action),
    /// Have its outcome recorded, and go on with what follows.
    Record(Box<Taken>),
    /// The answer is on record: make of it what the agent is for.
    Conclude(Answer),
    /// The budget is used up.
    Exhausted(StepId, Dimension),
    /// The agent has stalled; the text says what it has repeated. End its attempt.
    Stalled(String),
}

/// One step to take.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Ask the model this.
    Ask(Arc<ModelRequest>),
    /// Run a tool.
    Run(Arc<ToolCall>, ToolCallId),
}

/// A step that was taken.
#[derive(Debug, Clone, PartialEq)]
pub struct Taken {
    /// The step.
    pub step_id: StepId,
    /// Its number within the task.
    pub seq: u32,
    /// What was done.
    pub outcome: Outcome,
    /// What follows.
    pub next: Next,
}

/// What follows a step.
#[derive(Debug, Clone, PartialEq)]
pub enum Next {
    /// This step: have its worst case set aside.
    Step(StepId, Action),
    /// The answer is there: make of it what the agent is for. That need not wait for the record, because what comes of
    /// it is recorded behind it.
    Conclude(Answer),
    /// No step: the agent has stalled, and the text says what it has repeated.
    Stalled(String),
}

/// What was done in a step, and what came of it.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    /// The model was asked, and has replied.
    Replied(Arc<ModelRequest>, Arc<ModelReply>),
    /// A tool has ended.
    Returned(Arc<ToolCall>, ToolCallId, Arc<ToolOutput>),
}

/// What an agent and its model have said to each other.
#[derive(Debug)]
struct Talk<P> {
    task_id: TaskId,
    prompts: P,
    turns: Vec<Turn>,
    /// Calls of the last reply that have not begun, in its order.
    calls: VecDeque<ToolCall>,
    /// How often an answer did not fit its contract.
    misfits: u32,
    written_calls: u32,
    stalls: StallDetector,
    searches: Searches,
}

/// An agent that has not begun: takes in what is on record of it.
#[derive(Debug)]
pub struct Replay<P> {
    talk: Talk<P>,
    then: Then,
}

/// The machine.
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
    /// This step is being recorded; the reservation of the next one has been asked for.
    Recording(StepId, (StepId, Action)),
    Concluding,
    Ended,
}

/// What follows what was said last.
#[derive(Debug)]
enum Then {
    GoOn,
    Conclude(Answer),
    Stalled(String),
}

impl<P: Asks> Replay<P> {
    /// An agent of a task of which nothing is on record.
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

    /// Takes in what came next.
    pub fn take(&mut self, recorded: Recorded) {
        self.then = match recorded {
            Recorded::NewConversation => {
                self.talk.end_searches();
                self.talk.start_conversation();
                Then::GoOn
            }
            // It was paid for and brought nothing: the same is asked again.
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

    /// The answer with which what is on record leaves off.
    pub const fn answer(&self) -> Option<&Answer> {
        match &self.then {
            Then::Conclude(answer) => Some(answer),
            Then::GoOn | Then::Stalled(_) => None,
        }
    }

    /// Goes on behind what is on record. The next step gets the number `next_seq`.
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
    /// How often an answer did not fit its contract.
    pub const fn misfits(&self) -> u32 {
        self.talk.misfits
    }

    /// Returns the number of calls that the model has written as text since its last real one.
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

    /// Returns what has happened so far.
    pub fn turns(&self) -> &[Turn] {
        &self.talk.turns
    }

    /// Adds messages that have arrived during the current tool call.
    pub fn steer(&mut self, messages: &[Steering]) {
        self.talk
            .turns
            .extend(messages.iter().cloned().map(Turn::Steered));
    }

    /// Returns the latest text that the model wrote; empty if it wrote none.
    pub fn last_words(&self) -> &str {
        let mut texts = self.talk.turns.iter().rev().map(|turn| match turn {
            Turn::Reply(reply) => reply.text.trim(),
            _ => "",
        });
        texts.find(|text| !text.is_empty()).unwrap_or_default()
    }

    /// Returns the calls of a tool that directly follow the current step, with the ids that they will have.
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

    /// What words its questions.
    pub const fn prompts(&self) -> &P {
        &self.talk.prompts
    }

    /// The next thing to do, if any. Inputs that belong to no step under way are ignored: they are late.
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
            // The state stays as it is: ended.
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
    /// Takes a reply in: it asks for tools, or it is the answer.
    fn hear(&mut self, step_id: StepId, reply: &Arc<ModelReply>) -> Then {
        if reply.is_retried() {
            return Then::GoOn;
        }
        if reply.is_too_long() {
            // On replay under a smaller window, there may be nothing more to leave out.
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

    /// Takes the outcome of a tool in. One tool takes the answer itself, so that nothing is left to ask.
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
            // On other files, the same read, command or answer is not a repetition.
            self.searches.interrupt();
            self.stalls = StallDetector::default();
        }
        // A reply may hold the same call several times, once for each row of a table. They count as one call, which
        // ends with the last of them.
        let mut waiting = self.calls.iter();
        let is_asked_again = waiting.any(|next| next.tool == call.tool && next.args == call.args);
        let seen = if is_asked_again {
            None
        } else {
            self.stalls.called(call, &output.text)
        };
        // The next question tells the agent to answer. Its attempt ends only where it repeats the call after that.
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

    /// The answer that was given last, in a reply or by a call.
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

    /// Where searches find nothing new any more, has the next question tell the agent to answer. Once: an answer that
    /// is refused may need another search.
    fn end_searches(&mut self) {
        if self.searches.end() {
            self.turns.push(Turn::Enough);
        }
    }

    /// Starts a new conversation, unless a failed try has just done so.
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

    /// The step with this number: the next call that the last reply asked for, or another question to the model.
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
    /// The answer that a call of [`POST_ARTIFACT`] carries: its `body`, as text or as JSON.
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
    /// The loop goes on, unless the detector has seen that the agent has stalled.
    fn unless(seen: Option<String>) -> Self {
        seen.map_or(Self::GoOn, Self::Stalled)
    }
}

/// Whether a reply has no calls to run. Calls beside a refusal or a schema failure never run, and neither do those of a reply that
/// was cut off within their arguments.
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
