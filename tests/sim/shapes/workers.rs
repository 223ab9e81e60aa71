//! Workers that make several concurrent model calls, using the production program loop.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use anthill_actors::agent::{AgentCommand, AgentEvent, Reservation};
use anthill_actors::program_loop::{ProgramLoop, ProgramRequest, ReplayDecision, ReplayEntry, ReplayLog};
use anthill_actors::step_loop::StepAction;
use anthill_contracts::digest::Blob;
use anthill_contracts::id::{StepId, TaskId};
use anthill_contracts::job::protocol::RuntimeMessage;
use anthill_contracts::job::step::StepRecord;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::model::ModelReply;

use super::agents::{TOKENS, asked, failed, model_call, taken};
use super::world::{Event, World};
use crate::agent::blob_of;
use crate::rng::Dice;
use crate::schedule::AgentNo;

/// The role that workers run.
pub(super) const WORKER_ROLE: &str = "fan";

/// The model calls of one run of a worker.
#[derive(Debug)]
pub(super) struct Worker {
    machine: ProgramLoop,
    /// The requests that have no reservation.
    waiting: VecDeque<(Blob, StepAction)>,
    /// The others, each with whether it was reserved beside another.
    reserved: BTreeMap<StepId, (Blob, bool)>,
    /// The steps that are not durable yet.
    recorded: BTreeSet<StepId>,
    /// The report with which it ends once its calls have.
    last: Option<AgentEvent>,
}

impl Worker {
    /// Starts a run, which makes its requests in a random order and replays those on record.
    pub(super) fn new(
        task_id: TaskId,
        calls: u64,
        past: &[StepRecord],
        next_seq: u32,
        dice: &mut Dice,
    ) -> Self {
        let answered = |step: &StepRecord| ReplayEntry {
            seq: step.seq,
            request: step.request,
            body: step.request,
            answer: RuntimeMessage::from(&ModelReply::default()),
            call: None,
        };
        let record = ReplayLog {
            answers: past.iter().map(answered).collect(),
            ..ReplayLog::default()
        };
        let mut machine = ProgramLoop::new(task_id, next_seq, record);
        let mut requests: Vec<Blob> = (0..calls).map(|number| blob_of(&(task_id, number))).collect();
        requests.sort_by_cached_key(|_| dice.any());
        let wanted = ProgramRequest::Model(Arc::default());
        let live = requests.into_iter().filter_map(|request| {
            loop {
                match machine.match_request(&wanted, request.digest()) {
                    ReplayDecision::Replay(_) => return None,
                    ReplayDecision::RunLive(action) => return Some((request, action)),
                    ReplayDecision::Mismatch(_) => {}
                }
            }
        });
        Self {
            waiting: live.collect(),
            machine,
            reserved: BTreeMap::new(),
            recorded: BTreeSet::new(),
            last: None,
        }
    }
}

impl World {
    fn worker(&mut self, no: AgentNo) -> &mut Worker {
        let agent = self.agents.get_mut(&no).expect("only running agents get orders");
        agent.worker.as_mut().expect("it is a worker")
    }

    /// Asks for the reservations of the waiting calls, or ends a worker that has none left.
    pub(super) fn continue_worker(&mut self, no: AgentNo) {
        while let worker = self.worker(no)
            && worker.last.is_none()
            && let Some((request, action)) = worker.waiting.pop_front()
        {
            let step_id = worker.machine.start_step(action);
            let is_beside = !worker.reserved.is_empty();
            worker.reserved.insert(step_id, (request, is_beside));
            let wanted = Reservation {
                step_id,
                amount: model_call(TOKENS.0),
                floor: None,
            };
            self.say(
                no,
                if is_beside {
                    AgentEvent::ReserveConcurrent(wanted)
                } else if no.is_multiple_of(2) {
                    AgentEvent::ReserveRead(wanted)
                } else {
                    AgentEvent::Reserve(wanted)
                },
            );
        }
        let worker = self.worker(no);
        if worker.reserved.is_empty() {
            match worker.last.take() {
                Some(last) => self.say(no, last),
                None if worker.recorded.is_empty() => self.conclude(no),
                None => {}
            }
        }
    }

    pub(super) fn on_worker_order(&mut self, no: AgentNo, order: &AgentCommand) {
        let task_id = self.agents[&no].key.task_id;
        let worker = self.worker(no);
        match *order {
            AgentCommand::Granted(step_id) => self.say(no, AgentEvent::SendingRequest(step_id)),
            AgentCommand::MaySend(step_id) => {
                let (request, is_beside) = worker.reserved[&step_id].clone();
                self.oracle.note_if(is_beside, "calls in flight together");
                self.oracle.bill(task_id, TOKENS.1);
                self.oracle.ask(request.digest());
                let reply = (self.epoch, Event::WorkerReply(no, step_id));
                self.schedule.after(self.dice.between(1, 300), reply);
            }
            AgentCommand::Refused(step_id, dimension) => {
                let action = worker.machine.on_granted(step_id).expect("the step has begun");
                worker.machine.cancel_step(step_id);
                let (request, is_beside) = worker.reserved.remove(&step_id).expect("it was asked for");
                if is_beside {
                    worker.waiting.push_back((request, action));
                } else {
                    worker.last = Some(failed(ReasonCode::BudgetExhausted(dimension)));
                }
                if worker.reserved.is_empty() {
                    self.continue_worker(no);
                }
                self.oracle.note_if(is_beside, "a call waits for its own task");
            }
            AgentCommand::Durable(step_id) => {
                worker.recorded.remove(&step_id);
                if worker.reserved.is_empty() {
                    self.continue_worker(no);
                }
            }
            _ => unreachable!("workers never ask for {order:?}"),
        }
    }

    pub(super) fn on_worker_reply(&mut self, no: AgentNo, step_id: StepId) {
        let worker = self.worker(no);
        let (seq, _) = worker.machine.finish_step(step_id).expect("the step has begun");
        let (request, _) = worker.reserved.remove(&step_id).expect("it was reserved");
        worker.recorded.insert(step_id);
        self.agents.get_mut(&no).expect("it runs").seq = seq + 1;
        self.say(no, taken(step_id, seq, asked(), request));
        self.continue_worker(no);
    }
}
