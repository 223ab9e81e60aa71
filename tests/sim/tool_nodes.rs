//! Agents of `tool` nodes: the production program loop, running a program that makes one tool call and no model calls.
//!
//! The program matches the runtime's in the relevant respects: it repeats a call whose outcome is unknown, and a known,
//! journaled outcome becomes its output.

use std::sync::Arc;

use anthill_actors::agent::{AgentEvent, Reservation};
use anthill_actors::program_loop::{ProgramLoop, ProgramRequest, ReplayDecision, ReplayEntry, ReplayLog};
use anthill_actors::step_loop::{LoopInput, StepAction, StepExchange};
use anthill_actors::worker::WorkerTask;
use anthill_contracts::digest::Blob;
use anthill_contracts::id::{StepId, TaskId};
use anthill_contracts::job::plan::NodeKind;
use anthill_contracts::job::protocol;
use anthill_contracts::job::step::{StepKind, StepRecord};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::tool::{ToolCall, ToolOutput};
use serde_json::json;

use crate::agent::{Answer, Mind, blob_of, read};
use crate::coverage::Occasion;
use crate::external_system::Arrival;
use crate::oracle::{Breach, ensure};
use crate::run::Sim;
use crate::scenario::{RATES, TOOL_COST};
use crate::schedule::{AgentNo, Event};
use crate::store::SimStore;

/// How often the call of a node is made where its outcome stays unknown.
const CALLS_MAX: u32 = 4;

/// The program of a `tool` node.
#[derive(Debug)]
pub(crate) struct Caller {
    machine: ProgramLoop,
    call: Arc<ToolCall>,
    /// How often it has asked for its call.
    times: u32,
    /// What it is told once the step behind it is durable.
    told: Option<(StepId, protocol::RuntimeMessage)>,
}

/// What it wants when it was told something.
enum CallerStep {
    /// To take this step.
    Take(StepId),
    /// To hand in this outcome.
    Finish(String),
    /// To end without one.
    Fail,
}

impl Caller {
    /// The program of a task with these steps on record.
    pub(crate) fn new(
        work: &WorkerTask,
        steps: &[StepRecord],
        next_seq: u32,
        store: &SimStore,
    ) -> Result<Self, Breach> {
        let mut past = ReplayLog::default();
        for step in steps {
            let output: ToolOutput = read(store, step.answer)?;
            if !output.is_unknown {
                past.answers.push(ReplayEntry {
                    seq: step.seq,
                    request: step.request,
                    body: step.request,
                    answer: told(&output),
                    call: None,
                });
            }
        }
        let made: Vec<String> = work
            .node_outputs
            .values()
            .map(|made| made.body.to_string())
            .collect();
        let call = ToolCall {
            call: String::new(),
            tool: RATES.to_owned(),
            args: json!({ "of": made }),
        };
        Ok(Self {
            machine: ProgramLoop::new(work.task_id, next_seq, past),
            call: Arc::new(call),
            times: 0,
            told: None,
        })
    }

    /// Goes on with the outcome of its call, where it has made one.
    fn go_on(&mut self, mut outcome: Option<protocol::RuntimeMessage>) -> Result<CallerStep, Breach> {
        loop {
            match outcome {
                Some(protocol::RuntimeMessage::Result { ok: true, text, .. }) => {
                    return Ok(CallerStep::Finish(text));
                }
                Some(_) if self.times >= CALLS_MAX => return Ok(CallerStep::Fail),
                _ => self.times += 1,
            }
            let wanted = ProgramRequest::Tool {
                call: Arc::clone(&self.call),
                writes: false,
            };
            match self.machine.match_request(&wanted, blob_of(&*self.call).digest()) {
                ReplayDecision::Replay(answer) => outcome = Some(answer),
                ReplayDecision::RunLive(action) => {
                    return Ok(CallerStep::Take(self.machine.start_step(action)));
                }
                ReplayDecision::Mismatch(mismatch) => {
                    let detail = format!("a call with other arguments stands on record: {mismatch:?}");
                    return Err(Breach::new("I14 replay", detail));
                }
            }
        }
    }
}

/// The outcome of a call as a program is told it.
fn told(output: &ToolOutput) -> protocol::RuntimeMessage {
    protocol::RuntimeMessage::Result {
        ok: output.ok,
        text: output.text.clone(),
        unknown: output.is_unknown,
        note: output.note.clone(),
    }
}

impl Sim {
    /// Whether a step of a `tool` node calls a built-in tool, which has no effect and may run before its reservation is durable.
    pub(crate) fn is_local_read(&self, task_id: TaskId, step_id: StepId) -> bool {
        let node = self.truth.fold.node_of(task_id);
        node.is_some_and(|(_, node)| node.kind == NodeKind::Tool) && step_id.as_bytes()[15].is_multiple_of(2)
    }

    fn caller(&mut self, no: AgentNo) -> Option<&mut Caller> {
        match &mut self.agents.get_mut(&no)?.mind {
            Mind::Call(caller) => Some(caller),
            Mind::Model(_) => None,
        }
    }

    /// Tells the program of a `tool` node how its call has ended, if it has made one, and does what it wants then.
    pub(crate) fn tell_caller(
        &mut self,
        no: AgentNo,
        outcome: Option<protocol::RuntimeMessage>,
    ) -> Result<(), Breach> {
        let Some(caller) = self.caller(no) else {
            return Ok(());
        };
        let is_first = outcome.is_none();
        match caller.go_on(outcome)? {
            CallerStep::Take(step_id) => {
                let wanted = Reservation {
                    step_id,
                    amount: TOOL_COST,
                    floor: None,
                };
                let news = if self.is_local_read(self.agents[&no].key.task_id, step_id) {
                    AgentEvent::ReserveRead(wanted)
                } else {
                    AgentEvent::Reserve(wanted)
                };
                self.say(no, news);
            }
            CallerStep::Finish(text) => {
                if is_first {
                    self.truth.attempts.met.note(Occasion::CallReadBack);
                }
                self.hand_in(no, &text);
            }
            CallerStep::Fail => self.fail(no, ReasonCode::ProgramFailed, false),
        }
        Ok(())
    }

    /// The outcome of a call is the work of its node.
    fn hand_in(&mut self, no: AgentNo, text: &str) {
        let step_id = self.caller(no).map(|caller| caller.machine.next_step_id());
        if let (Some(agent), Some(step_id)) = (self.agents.get_mut(&no), step_id) {
            agent.answer = Some(Answer {
                step_id,
                body: Blob::new(format!("result {text}").into_bytes()),
                fits: true,
                accepts: true,
            });
        }
        let delay_ms = self.dice.between(0, self.swarm.manners.net_ms_max);
        self.schedule.after(delay_ms, Event::Concluded { agent: no });
    }

    /// Something happens to the program of a `tool` node.
    pub(crate) fn step_caller(&mut self, no: AgentNo, input: LoopInput) -> Result<(), Breach> {
        let Some(caller) = self.caller(no) else {
            return Ok(());
        };
        match input {
            LoopInput::Granted(step_id) => {
                if let Some(action) = caller.machine.on_granted(step_id) {
                    self.take_step(no, step_id, action);
                }
            }
            LoopInput::Denied(_, dimension) => self.fail(no, ReasonCode::BudgetExhausted(dimension), false),
            LoopInput::ToolEnded(step_id, output) => {
                if let Some((seq, StepAction::CallTool(call, key))) = caller.machine.finish_step(step_id) {
                    caller.told = Some((step_id, told(&output)));
                    self.keep(no, (step_id, seq), &StepExchange::Tool(call, key, output));
                }
            }
            LoopInput::Durable(step_id) => {
                if let Some((_, outcome)) = caller.told.take_if(|(awaited, _)| *awaited == step_id) {
                    return self.tell_caller(no, Some(outcome));
                }
            }
            LoopInput::Replied(..) | LoopInput::InvalidAnswer(_) => {}
        }
        Ok(())
    }

    /// A call of a `tool` node whose outcome is on record is never made again, whatever has crashed. One that was under
    /// way may arrive twice, as the same step.
    pub(crate) fn is_open_call(&self, arrival: &Arrival) -> Result<(), Breach> {
        let job = &self.truth.fold;
        let task_id = arrival.task_id;
        let node = job.node_of(task_id).map(|(_, node)| node);
        let task = job.tasks.get(&task_id);
        let Some(task) = task.filter(|_| node.is_some_and(|node| node.kind == NodeKind::Tool)) else {
            return Ok(());
        };
        let is_known = task.steps.iter().any(|step| step.step_id == arrival.step_id);
        let mut own = task.current_steps().iter();
        let answered = own.find(|step| matches!(step.kind, StepKind::Tool { ok: true, .. }));
        ensure(is_known || answered.is_none(), "I31 calls", || {
            format!("{task_id} makes its call again: {answered:?} holds the outcome")
        })
    }
}
