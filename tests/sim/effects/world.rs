//! One history: its state, its events, and the loop that runs them.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_actors::agent::AgentCommand;
use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::ports::tool::WriteOutcome;
use anthill_supervisors::lead::machine::{CallAnswer, LeadInput, LeadMutants};

use super::agents::Agent;
use super::coverage::Occasions;
use super::oracle::Oracle;
use super::policy::ChangingPolicy;
use super::receivers::Receivers;
use super::scenario::Scenario;
use super::shell::Shell;
use crate::oracle::{Breach, ensure};
use crate::rng::Dice;
use crate::scenario::Rarity;
use crate::schedule::{AgentNo, LeadNo, Schedule};
use crate::store::{self, SimStore};

/// Virtual time within which a job must end once faults have stopped.
const END_MS_MAX: u64 = 1_200_000;

/// Maximum number of events in one history.
const EVENTS_MAX: u64 = 100_000;

/// The history to run.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Setup {
    pub(super) seed: u64,
    pub(super) bugs: LeadMutants,
    /// Whether only harm at a receiver counts: a write that is repeated or not permitted.
    pub(super) only_consequences: bool,
    /// Whether to print what happens.
    pub(super) is_verbose: bool,
}

/// The outcome of a history.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Report {
    /// The hash chain's head, which covers the whole journal.
    head: Option<Digest>,
    pub(super) occasions: Occasions,
}

#[derive(Debug)]
pub(super) enum Event {
    /// The journal syncs.
    Sync(LeadNo),
    Input(LeadNo, Box<LeadInput>),
    Order(AgentNo, AgentCommand),
    /// An agent's wait is over, and it states its intent again.
    Wake(AgentNo),
    /// The request with this number reaches its receiver.
    Arrival(usize),
    /// An agent's send or probe ends.
    Outcome(AgentNo, WriteOutcome),
    /// An operator cancels, kills or interrupts.
    Intervention,
    /// People look at the job.
    Look,
    /// An approver's answer reaches the node.
    Answer(CallAnswer),
}

#[derive(Debug)]
pub(super) struct World {
    pub(super) setup: Setup,
    pub(super) scenario: Scenario,
    pub(super) policy: Arc<ChangingPolicy>,
    pub(super) dice: Dice,
    pub(super) schedule: Schedule<Event>,
    pub(super) store: SimStore,
    pub(super) shell: Option<Shell>,
    pub(super) agents: BTreeMap<AgentNo, Agent>,
    pub(super) receivers: Receivers,
    pub(super) oracle: Oracle,
    pub(super) occasions: Occasions,
    /// Number of leads and agents started so far.
    pub(super) started: u32,
    /// The node is down until this time.
    pub(super) down_until_ms: u64,
    /// How many more invalidations and compensations people may ask for.
    pub(super) requests_left: u64,
}

impl World {
    pub(super) fn new(setup: Setup) -> Self {
        let mut dice = Dice::new(setup.seed);
        let scenario = Scenario::draw(&mut dice);
        let job_id = JobId::new(1, u128::from(setup.seed));
        Self {
            setup,
            policy: Arc::new(ChangingPolicy::draw(&mut dice, scenario.calm_at_ms)),
            scenario,
            schedule: Schedule::default(),
            store: SimStore::new(job_id, store::Bugs::default()),
            shell: None,
            agents: BTreeMap::new(),
            receivers: Receivers::default(),
            oracle: Oracle::new(job_id),
            occasions: Occasions::default(),
            started: 0,
            down_until_ms: 0,
            requests_left: dice.pick(&[0, 1, 3]),
            dice,
        }
    }

    pub(super) fn run(mut self) -> Result<Report, Breach> {
        self.schedule.after(0, Event::Look);
        let mut events = 0;
        while let Some((_, event)) = self.schedule.next() {
            events += 1;
            let is_late =
                matches!(event, Event::Look) && self.now_ms() > self.scenario.calm_at_ms + END_MS_MAX;
            ensure(!is_late && events < EVENTS_MAX, "I20 liveness", || {
                let job = &self.oracle.job;
                format!(
                    "faults are over, and the job is {} ({:?})",
                    job.status, job.reason
                )
            })?;
            if self.setup.is_verbose && !matches!(event, Event::Look) {
                eprintln!("{:>6} {event:?}", self.now_ms());
            }
            self.policy.set_time(self.now_ms());
            self.handle(event)?;
        }
        self.check_ledger()?;
        for entry in self.oracle.job.calls.entries() {
            self.occasions.note(&format!("call {}", entry.state));
        }
        self.occasions.note(&format!("ended {}", self.oracle.job.status));
        Ok(Report {
            head: self.store.frames().last().map(|frame| frame.hash),
            occasions: self.occasions,
        })
    }

    fn handle(&mut self, event: Event) -> Result<(), Breach> {
        match event {
            Event::Sync(lead) | Event::Input(lead, _) if !self.is_leading(lead) => {}
            Event::Sync(_) | Event::Input(..) if self.strikes(self.scenario.node_crash) => {
                self.crash_node()?;
            }
            Event::Sync(_) => self.sync()?,
            Event::Input(_, input) => self.feed(*input)?,
            Event::Order(no, _) | Event::Wake(no) | Event::Outcome(no, _)
                if !self.agents.contains_key(&no) => {}
            Event::Outcome(..) if self.strikes(self.scenario.node_crash / 4) => self.crash_node()?,
            Event::Order(no, _) | Event::Outcome(no, _) if self.strikes(self.scenario.agent_crash) => {
                self.crash_agent(no);
            }
            Event::Order(no, order) => self.on_order(no, order)?,
            Event::Wake(no) => self.state_intent(no),
            Event::Outcome(no, outcome) => self.on_outcome(no, outcome),
            Event::Arrival(number) => self.on_arrival(number)?,
            Event::Intervention => self.intervene()?,
            Event::Look => self.look()?,
            Event::Answer(answer) => self.deliver(answer)?,
        }
        Ok(())
    }

    pub(super) const fn now_ms(&self) -> u64 {
        self.schedule.now_ms()
    }

    /// Draws whether a fault of this rarity happens now.
    pub(super) fn strikes(&mut self, rarity: Rarity) -> bool {
        self.now_ms() < self.scenario.calm_at_ms && self.dice.one_in(rarity)
    }

    /// Draws the delay of a message.
    pub(super) fn delay_ms(&mut self) -> u64 {
        self.dice.between(1, self.scenario.delay_ms_max)
    }
}
