//! One history: the node around the lead, with its journal and its crashes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use anthill_actors::agent::{AgentCommand, AgentKey};
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::{JobId, NodeId, StepId};
use anthill_contracts::job::budget::BudgetLimits;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::sources::DocumentListing;
use anthill_store::{decode_events, encode_events};
use anthill_supervisors::lead::machine::{
    ChildOrder, InputListing, Lead, LeadAction, LeadContext, LeadInput, LeadMutants, RunStart,
};

use super::agents::Agent;
use super::oracle::Oracle;
use super::scenario::{draw, roles};
use super::tree::Tree;
use crate::oracle::{Breach, ensure};
use crate::rng::Dice;
use crate::scenario::Rarity;
use crate::schedule::{AgentNo, Channel, Schedule};

/// Maximum number of events in one history.
const EVENTS_MAX: u64 = 200_000;

/// Faults stop at this time.
const CALM_AT_MS: u64 = 10_000;

#[derive(Debug)]
pub(super) enum Event {
    /// The oldest frame becomes durable.
    Sync,
    Input(Box<LeadInput>),
    Order(AgentNo, AgentCommand),
    /// An agent's model call ends.
    Reply(AgentNo),
    /// One of a worker's model calls ends.
    WorkerReply(AgentNo, StepId),
    /// The child jobs advance, whether or not their parent has a lead.
    Tick,
}

#[derive(Debug)]
pub(super) struct World {
    spec: Arc<JobSpec>,
    plan: Plan,
    pub(super) seed: u64,
    pub(super) dice: Dice,
    /// Each event with the epoch of its lead, which it does not outlive.
    pub(super) schedule: Schedule<(u64, Event)>,
    pub(super) epoch: u64,
    pub(super) lead: Option<Lead<LeadMutants>>,
    bugs: LeadMutants,
    is_flush_armed: bool,
    unsynced: VecDeque<(Vec<JobEvent>, Vec<Blob>)>,
    pub(super) frames: u64,
    pub(super) blobs: BTreeMap<Digest, Blob>,
    pub(super) agents: BTreeMap<AgentNo, Agent>,
    pub(super) started: AgentNo,
    /// How rarely the node and an agent crash.
    crashes: [Rarity; 2],
    pub(super) oracle: Oracle,
    pub(super) tree: Tree,
}

impl World {
    /// Returns the node of a new child job.
    pub(super) fn child(&mut self, order: &ChildOrder) -> Result<Self, Breach> {
        let mut child = Self::new(self.dice.any(), false, self.bugs);
        child.seed = self.seed;
        child.crashes = self.crashes;
        child.oracle = Oracle::new(order.job_id);
        child.unsynced.push_back((order.opening.clone(), Vec::new()));
        child.sync()?;
        Ok(child)
    }

    pub(super) fn new(seed: u64, has_faults: bool, bugs: LeadMutants) -> Self {
        let mut dice = Dice::new(seed);
        let (spec, plan) = draw(&mut dice);
        let crashes = [dice.pick(&[300, 100, 40]), dice.pick(&[0, 40, 12])];
        Self {
            oracle: Oracle::new(JobId::new(1, u128::from(seed))),
            spec,
            plan,
            seed,
            dice,
            schedule: Schedule::default(),
            epoch: 0,
            lead: None,
            bugs,
            is_flush_armed: false,
            unsynced: VecDeque::new(),
            frames: 0,
            blobs: BTreeMap::new(),
            agents: BTreeMap::new(),
            started: 0,
            tree: Tree::default(),
            crashes: if has_faults { crashes } else { [0; 2] },
        }
    }

    pub(super) fn run(mut self) -> Result<Oracle, Breach> {
        for _ in 0..EVENTS_MAX {
            let job = &self.oracle.job;
            if self.lead.is_none() {
                if job.status.is_terminal() || matches!(job.reason, Some(ReasonCode::BudgetExhausted(_))) {
                    self.conclude_tree()?;
                    return self.oracle.concluded();
                }
                self.begin(None)?;
            }
            match self.schedule.next() {
                Some((_, (_, Event::Tick))) => self.tick()?,
                Some((_, (epoch, event))) if epoch == self.epoch => self.handle(event)?,
                Some(_) => {}
                None => break,
            }
        }
        let tasks = self
            .oracle
            .job
            .tasks
            .values()
            .filter(|task| !task.status.is_terminal());
        Err(Breach::new(
            "I20 liveness",
            format!("open: {:?}", tasks.collect::<Vec<_>>()),
        ))
    }

    pub(super) fn handle(&mut self, event: Event) -> Result<(), Breach> {
        let is_calm = self.schedule.now_ms() >= CALM_AT_MS;
        let [node_crashes, agent_crashes] = self.crashes.map(|rarity| !is_calm && self.dice.one_in(rarity));
        match event {
            _ if node_crashes => self.crash()?,
            Event::Sync => {
                self.sync()?;
                self.send(
                    Channel::FromStore(0),
                    Event::Input(Box::new(LeadInput::Appended { seq: self.frames })),
                );
            }
            Event::Input(input) => self.feed(*input)?,
            Event::Tick => {}
            Event::Order(no, _) | Event::Reply(no) | Event::WorkerReply(no, _)
                if !self.agents.contains_key(&no) => {}
            Event::Order(no, _) | Event::Reply(no) | Event::WorkerReply(no, _) if agent_crashes => {
                self.end_agent(no);
            }
            Event::Order(no, order) => self.on_order(no, order),
            Event::Reply(no) => self.record_step(no, true),
            Event::WorkerReply(no, step_id) => self.on_worker_reply(no, step_id),
        }
        Ok(())
    }

    pub(super) fn begin(&mut self, topup: Option<BudgetLimits>) -> Result<(), Breach> {
        self.epoch += 1;
        self.tree.links.clear();
        self.is_flush_armed = false;
        self.lead = Some(Lead::with_mutants(
            self.oracle.job.clone(),
            self.frames,
            Arc::clone(roles()),
            self.bugs,
        ));
        self.feed(LeadInput::Start(RunStart {
            node_id: NodeId::new(1, 1),
            epoch: self.epoch,
            spec: Some(Arc::clone(&self.spec)),
            bundle: Vec::new(),
            topup,
            invalid: None,
            request: None,
        }))
    }

    fn sync(&mut self) -> Result<(), Breach> {
        let (events, blobs) = self.unsynced.pop_front().expect("a frame waits");
        self.frames += 1;
        self.blobs
            .extend(blobs.into_iter().map(|blob| (blob.digest(), blob)));
        let body = encode_events(&events).expect("events have an encoding");
        for event in decode_events(&body).expect("a frame decodes") {
            let is_whole = event
                .blob_digests()
                .iter()
                .all(|body| self.blobs.contains_key(body));
            ensure(is_whole, "I2 durable ack", || {
                format!("{event:?} names a missing blob")
            })?;
            self.oracle.take(&event, self.schedule.now_ms())?;
        }
        self.oracle
            .job
            .check()
            .map_err(|flaw| Breach::new("I11 audit", flaw))
    }

    /// Loses the lead, its agents, and the later ones of its unsynced frames.
    fn crash(&mut self) -> Result<(), Breach> {
        for _ in 0..self.dice.index(self.unsynced.len() + 1) {
            self.sync()?;
        }
        let mut lost = self.unsynced.drain(..).flat_map(|(events, _)| events);
        let job = &self.oracle.job;
        let waits = !job.waits.open(&job.tasks).is_empty();
        self.oracle.note_if(waits, "crash while a task waits");
        self.oracle.note_if(
            lost.any(|event| matches!(event, JobEvent::ResultSelected { .. })),
            "crash lost a selection",
        );
        self.lead = None;
        self.agents.clear();
        Ok(())
    }

    pub(super) fn send(&mut self, channel: Channel, event: Event) {
        self.schedule
            .send(channel, self.dice.between(1, 10), (self.epoch, event));
    }

    pub(super) fn input_after(&mut self, wait_ms: u64, input: LeadInput) {
        let delay_ms = wait_ms + self.dice.between(0, 10);
        self.schedule
            .after(delay_ms, (self.epoch, Event::Input(Box::new(input))));
    }

    pub(super) fn feed(&mut self, input: LeadInput) -> Result<(), Breach> {
        let lead = self.lead.as_mut().expect("only a running lead has events");
        let now_ms = self.schedule.now_ms();
        let cx = LeadContext {
            run_ms: now_ms,
            random: self.dice.any(),
            now: Timestamp(now_ms),
            ..LeadContext::default()
        };
        self.is_flush_armed &= !matches!(input, LeadInput::Flush);
        let mut steps = Vec::new();
        lead.step(cx, input, &mut steps);
        if lead.has_buffered_events() && !std::mem::replace(&mut self.is_flush_armed, true) {
            self.input_after(0, LeadInput::Flush);
        }
        steps.sort_by_key(|step| matches!(step, LeadAction::End));
        steps.into_iter().try_for_each(|step| self.perform(step))
    }

    fn agent_of(&self, key: AgentKey) -> Option<AgentNo> {
        self.agents
            .iter()
            .find_map(|(no, agent)| (agent.key == key).then_some(*no))
    }

    fn perform(&mut self, step: LeadAction) -> Result<(), Breach> {
        match step {
            LeadAction::Append { events, blobs, .. } => {
                self.unsynced.push_back((events, blobs));
                self.send(Channel::FromStore(1), Event::Sync);
            }
            LeadAction::ListInputs => {
                let listed = InputListing::from_listing(&DocumentListing {
                    documents: Vec::new(),
                    skipped: Vec::new(),
                });
                self.input_after(0, LeadInput::InputsListed { listed });
            }
            LeadAction::MakePlan(_) => {
                let plan = Some((self.plan.clone(), "sim".to_owned()));
                self.input_after(
                    0,
                    LeadInput::PlanMade {
                        plan,
                        reasons: Vec::new(),
                    },
                );
            }
            LeadAction::LookUpMemo(lookup) => {
                let (task_id, key, memo) = (lookup.task_id, None, None);
                self.input_after(0, LeadInput::MemoLookedUp { task_id, key, memo });
            }
            LeadAction::QueryInputs(reading) => {
                let is_whole = reading.digests().all(|body| self.blobs.contains_key(&body));
                ensure(is_whole, "I2 durable ack", || {
                    format!("{reading:?} names a missing blob")
                })?;
                let found = Ok(reading.evaluate(&self.blobs));
                self.input_after(0, LeadInput::InputsQueried { reading, found });
            }
            LeadAction::Child(order) => self.link(order),
            LeadAction::StartAgent(plan) => self.start_agent(&plan),
            LeadAction::SendCommand(key, order) => {
                if let Some(no) = self.agent_of(key) {
                    self.send(Channel::ToAgent(no), Event::Order(no, order));
                }
            }
            LeadAction::StopAgent(key) => {
                Oracle::check_stopped(
                    self.lead.as_ref().expect("only a lead stops agents").job(),
                    key.task_id,
                )?;
                if let Some(no) = self.agent_of(key) {
                    self.oracle
                        .note_if(self.agents[&no].is_asking, "cancelled during a call");
                    self.end_agent(no);
                }
            }
            LeadAction::StopAgents => {
                self.agents.clear();
                self.input_after(0, LeadInput::AgentsStopped);
            }
            LeadAction::ArmBackoff { task_id, wait_ms } => {
                self.input_after(wait_ms, LeadInput::BackoffOver { task_id });
            }
            LeadAction::ArmExpiry { wait_ms } => self.input_after(wait_ms, LeadInput::ExpiryDue),
            LeadAction::Compose(_) => self.input_after(0, LeadInput::PartialReady { body: None }),
            LeadAction::End => {
                ensure(self.agents.is_empty(), "no agent outlives its lead", || {
                    format!("{:?}", self.agents)
                })?;
                self.lead = None;
            }
            LeadAction::OpenBlackboard { .. }
            | LeadAction::ShowVersion(_)
            | LeadAction::StopWaiting(_)
            | LeadAction::Reply(_) => {}
            step => unreachable!("these jobs have no documents, knowledge or planner: {step:?}"),
        }
        Ok(())
    }
}
