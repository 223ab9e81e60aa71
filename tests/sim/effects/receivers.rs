//! The receivers of writes, and the faulty network in front of them. They provide only the guarantees that their tool
//! definitions declare.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::{TaskId, ToolCallId};
use anthill_contracts::ports::tool::{EffectClass, ToolCall, WriteOutcome};
use serde_json::{Value, json};

use super::scenario::{LIFETIME_MS, SETTLE_MS, TIMEOUT_MS, tool_named};
use super::world::{Event, World};
use crate::oracle::Breach;
use crate::schedule::AgentNo;

/// One run of a task from its beginning. An agent that replays recorded steps continues the same run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RunId {
    pub(super) reopened: u32,
    pub(super) first_step: usize,
    /// The round of a program; a model keeps its conversation across rounds.
    pub(super) round: u32,
}

/// A write on its way. A receiver reads only its key and arguments; the rest is for the oracle.
#[derive(Debug, Clone)]
pub(super) struct WriteRequest {
    pub(super) key: ToolCallId,
    pub(super) args: Value,
    pub(super) sender: AgentNo,
    pub(super) sent_ms: u64,
    pub(super) task_id: TaskId,
    pub(super) run: RunId,
    pub(super) call_id: ToolCallId,
    /// The call as its agent asked for it.
    pub(super) call: ToolCall,
    /// How many effects of that call the task intends.
    pub(super) times_intended: usize,
    /// The round, if a model has asked for it.
    pub(super) model_round: Option<u32>,
}

impl WriteRequest {
    pub(super) fn class(&self) -> EffectClass {
        tool_named(&self.call.tool).effect
    }
}

/// A write that a receiver has applied. Its position among all effects is its result.
#[derive(Debug)]
pub(super) struct Effect {
    pub(super) request: WriteRequest,
    pub(super) applied_ms: u64,
    pub(super) is_undone: bool,
    /// The tasks that have tried to undo it, one per compensation.
    pub(super) undo_tasks: BTreeSet<TaskId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Down,
    RequestLost,
    ResponseLost,
    Rejected,
    /// The connection breaks, and the request is applied later.
    Late,
}

#[derive(Debug, Default)]
pub(super) struct Receivers {
    pub(super) effects: Vec<Effect>,
    /// Requests that have yet to arrive, by number.
    in_flight: BTreeMap<usize, (WriteRequest, Option<Fault>)>,
    sent: usize,
    /// The end of each tool's outage.
    down_until_ms: BTreeMap<String, u64>,
}

impl Receivers {
    /// Returns the number of a call's effect.
    pub(super) fn effect_of(&self, call_id: ToolCallId) -> Option<usize> {
        self.effects
            .iter()
            .position(|effect| effect.request.call_id == call_id)
    }

    pub(super) fn is_in_flight(&self, call_id: ToolCallId) -> bool {
        self.in_flight
            .values()
            .any(|(request, _)| request.call_id == call_id)
    }
}

/// Returns the number of the effect that a call with these arguments undoes.
pub(super) fn undone_by(args: &Value) -> Option<usize> {
    usize::try_from(args["undoes"].as_u64()?).ok()
}

/// Returns the result of the effect with this number.
pub(super) fn result_of(effect: usize) -> String {
    json!(effect).to_string()
}

impl World {
    fn draw_fault(&mut self, tool: &str) -> Option<Fault> {
        use Fault::{Down, Late, Rejected, RequestLost, ResponseLost};
        let now_ms = self.now_ms();
        if self
            .receivers
            .down_until_ms
            .get(tool)
            .is_some_and(|until_ms| now_ms < *until_ms)
        {
            return Some(Down);
        }
        let faults = [
            Down,
            Rejected,
            RequestLost,
            RequestLost,
            ResponseLost,
            ResponseLost,
            Late,
            Late,
        ];
        let fault = self
            .strikes(self.scenario.receiver_fault)
            .then(|| self.dice.pick(&faults));
        if fault == Some(Down) {
            let lasts_ms = if self.dice.one_in(12) {
                150_000
            } else {
                self.dice.between(1, 3_000)
            };
            self.receivers
                .down_until_ms
                .insert(tool.to_owned(), now_ms + lasts_ms);
        }
        fault
    }

    fn respond(&mut self, request: &WriteRequest, outcome: WriteOutcome) {
        let times_out = matches!(outcome, WriteOutcome::Unknown(_)) && self.dice.one_in(3);
        let delay_ms = if times_out { TIMEOUT_MS } else { self.delay_ms() };
        self.schedule
            .after(delay_ms, Event::Outcome(request.sender, outcome));
    }

    pub(super) fn send(&mut self, request: WriteRequest) {
        let fault = self.draw_fault(&request.call.tool);
        let delay_ms = match fault {
            Some(Fault::Down) => {
                self.occasions.note("receiver down");
                return self.respond(&request, WriteOutcome::NotSent("no connection".to_owned()));
            }
            Some(Fault::RequestLost) => {
                self.occasions.note("request lost");
                return self.respond(&request, WriteOutcome::Unknown("no response".to_owned()));
            }
            Some(Fault::Late) => {
                self.respond(&request, WriteOutcome::Unknown("connection broken".to_owned()));
                // A keyed write arrives within its time limit, which the lead counts from the dispatch.
                let is_keyed = request.class() == EffectClass::IdempotentWrite;
                self.dice
                    .between(1, if is_keyed { TIMEOUT_MS / 2 } else { SETTLE_MS })
            }
            _ => self.delay_ms(),
        };
        self.receivers.sent += 1;
        self.receivers
            .in_flight
            .insert(self.receivers.sent, (request, fault));
        self.schedule.after(delay_ms, Event::Arrival(self.receivers.sent));
    }

    pub(super) fn on_arrival(&mut self, number: usize) -> Result<(), Breach> {
        let (request, fault) = self
            .receivers
            .in_flight
            .remove(&number)
            .expect("a request arrives once");
        self.check_arrival(&request)?;
        if fault == Some(Fault::Rejected) {
            self.occasions.note("request rejected");
            self.respond(&request, WriteOutcome::NoEffect("rejected".to_owned()));
            return Ok(());
        }
        let is_keyed = request.class() == EffectClass::IdempotentWrite;
        let remembered = self.receivers.effects.iter().position(|effect| {
            is_keyed && effect.request.key == request.key && self.now_ms() < effect.applied_ms + LIFETIME_MS
        });
        self.occasions
            .note_if(remembered.is_some(), "resend deduplicated");
        let effect = match remembered {
            Some(effect) => effect,
            None => self.apply(&request)?,
        };
        match fault {
            None => self.respond(&request, WriteOutcome::Done(result_of(effect))),
            Some(Fault::ResponseLost) => {
                self.occasions.note("response lost");
                self.respond(&request, WriteOutcome::Unknown("no response".to_owned()));
            }
            Some(_) => {}
        }
        Ok(())
    }

    fn apply(&mut self, request: &WriteRequest) -> Result<usize, Breach> {
        self.check_effect(request)?;
        let occasions = &mut self.occasions;
        occasions.note(&format!("applied {}", request.class().as_str()));
        occasions.note_if(request.args != request.call.args, "applied with edited arguments");
        occasions.note_if(
            !self.agents.contains_key(&request.sender),
            "applied after its sender was gone",
        );
        if let Some(undone) = undone_by(&request.args) {
            occasions.note("applied undo");
            self.receivers.effects[undone].is_undone = true;
        }
        self.receivers.effects.push(Effect {
            request: request.clone(),
            applied_ms: self.schedule.now_ms(),
            is_undone: false,
            undo_tasks: BTreeSet::new(),
        });
        Ok(self.receivers.effects.len() - 1)
    }

    pub(super) fn probe(&mut self, request: &WriteRequest) {
        let found = self
            .receivers
            .effects
            .iter()
            .position(|effect| effect.request.key == request.key);
        let outcome = match (self.draw_fault(&request.call.tool), found) {
            (Some(_), _) => WriteOutcome::Unknown("the probe failed".to_owned()),
            (None, Some(effect)) => {
                self.occasions.note("probe found the write");
                WriteOutcome::Done(result_of(effect))
            }
            (None, None) => {
                let is_late = self.receivers.is_in_flight(request.call_id);
                self.occasions.note_if(is_late, "probe missed a late write");
                WriteOutcome::NoEffect(String::new())
            }
        };
        self.respond(request, outcome);
    }
}
