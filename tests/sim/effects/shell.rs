//! The node around the lead: it starts leads from the durable journal, performs their steps, and crashes.

use std::sync::Arc;

use anthill_actors::agent::{AgentCommand, AgentKey};
use anthill_actors::dispatch::CallOrder;
use anthill_contracts::digest::Blob;
use anthill_contracts::id::{NodeId, ToolCallId};
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::policy::Rules;
use anthill_contracts::ports::sources::DocumentListing;
use anthill_store::{decode_events, encode_events};
use anthill_supervisors::lead::machine::{
    InputListing, Invalidation, JobRequest, Lead, LeadAction, LeadContext, LeadInput, LeadMutants, RunStart,
};

use super::oracle::{PARKED, STOPPED};
use super::scenario::roles;
use super::world::{Event, World};
use crate::oracle::{Breach, ensure};
use crate::schedule::{Channel, LeadNo};
use crate::store::{Outcome, Request, Work, Write};

/// A running lead.
#[derive(Debug)]
pub(super) struct Shell {
    pub(super) no: LeadNo,
    pub(super) lead: Lead<LeadMutants>,
    epoch: u64,
    began_ms: u64,
    is_flush_armed: bool,
    /// Whether it was cancelled or interrupted.
    pub(super) is_stopped: bool,
    /// The last writes of the agents that were killed.
    pub(super) killed: Vec<ToolCallId>,
}

impl World {
    pub(super) fn is_leading(&self, no: LeadNo) -> bool {
        self.shell.as_ref().is_some_and(|shell| shell.no == no)
    }

    /// Takes the job's lease, and returns its epoch.
    fn take_lease(&mut self) -> u64 {
        self.started += 1;
        self.request(Work::Lease);
        self.store.sync();
        match self.store.released().pop().map(|answer| answer.outcome) {
            Some(Outcome::Leased(lease)) => lease.epoch,
            outcome => unreachable!("a lease is always granted: {outcome:?}"),
        }
    }

    fn request(&mut self, work: Work) {
        let lead = self.shell.as_ref().map_or(self.started, |shell| shell.no);
        self.store.take(Request { lead, work }, self.now_ms());
    }

    /// Starts a lead over the durable journal.
    pub(super) fn begin(
        &mut self,
        invalid: Option<Invalidation>,
        request: Option<JobRequest>,
    ) -> Result<(), Breach> {
        let epoch = self.take_lease();
        let job = self.oracle.job.clone();
        let seq = self.store.frames().len() as u64;
        let rules: Arc<dyn Rules> = self.policy.clone();
        self.oracle.is_cancelled = false;
        self.shell = Some(Shell {
            no: self.started,
            lead: Lead::with_mutants(job, seq, Arc::clone(roles()), self.setup.bugs).with_rules(rules),
            epoch,
            began_ms: self.now_ms(),
            is_flush_armed: false,
            is_stopped: false,
            killed: Vec::new(),
        });
        self.feed(LeadInput::Start(RunStart {
            node_id: NodeId::new(1, 1),
            epoch,
            spec: Some(Arc::clone(&self.scenario.spec)),
            bundle: Vec::new(),
            topup: None,
            invalid,
            request,
        }))
    }

    /// Records an answer for a job without a lead, as a node does. A job that has not ended is left to be resumed.
    pub(super) fn note(&mut self, event: JobEvent, blob: Option<Blob>) -> Result<(), Breach> {
        let node_id = NodeId::new(1, 1);
        let epoch = self.take_lease();
        let paused = JobEvent::JobPaused {
            reason: ReasonCode::Interrupted,
            partial: None,
            wall_ms: 0,
            detail: String::new(),
            until: None,
            obstacle: None,
            provider: None,
        };
        let events = if self.oracle.job.status.is_terminal() {
            vec![event]
        } else {
            vec![JobEvent::LeadChanged { node_id, epoch }, event, paused]
        };
        self.append(
            epoch,
            self.store.frames().len() as u64 + 1,
            &events,
            Vec::from_iter(blob),
        );
        self.sync()
    }

    fn append(&mut self, epoch: u64, seq: u64, events: &[JobEvent], blobs: Vec<Blob>) {
        let body = encode_events(events).expect("events have an encoding");
        self.request(Work::Append {
            epoch,
            seq,
            body,
            blobs,
        });
    }

    pub(super) fn sync(&mut self) -> Result<(), Breach> {
        let writes = self.store.sync();
        self.audit(&writes)?;
        for answer in self.store.released() {
            let Outcome::Appended { seq, .. } = answer.outcome else {
                return Err(Breach::new("I7 fence", format!("the only lead got {answer:?}")));
            };
            let delay_ms = self.delay_ms();
            let input = Box::new(LeadInput::Appended { seq });
            self.schedule.send(
                Channel::FromStore(answer.lead),
                delay_ms,
                Event::Input(answer.lead, input),
            );
        }
        Ok(())
    }

    /// Shows frames that have become durable to the oracle.
    fn audit(&mut self, writes: &[Write]) -> Result<(), Breach> {
        for write in writes {
            let Write::Frame(frame, _) = write else { continue };
            for event in decode_events(&frame.body).expect("a durable frame decodes") {
                if self.setup.is_verbose {
                    eprintln!("       durable: {event:?}");
                }
                self.check_event(&event)?;
            }
        }
        self.check_ledger()
    }

    pub(super) fn crash_node(&mut self) -> Result<(), Breach> {
        if self.setup.is_verbose {
            eprintln!("       the node crashes instead");
        }
        let unsynced = self.store.unsynced();
        let (survived, _) = self.store.crash(&mut self.dice);
        self.occasions
            .note_if(survived.len() < unsynced, "crash lost a frame");
        let is_sending = self.agents.values().any(|agent| agent.is_sending);
        self.occasions.note_if(is_sending, "crash with a write in flight");
        self.shell = None;
        self.agents.clear();
        self.down_until_ms = self.now_ms() + self.dice.pick(&[0, 0, 300, 6_000]);
        self.audit(&survived)
    }

    /// Steps the lead, and performs what it returns.
    pub(super) fn feed(&mut self, input: LeadInput) -> Result<(), Breach> {
        let now_ms = self.now_ms();
        let Some(shell) = &mut self.shell else {
            return Ok(());
        };
        let cx = LeadContext {
            run_ms: now_ms - shell.began_ms,
            random: self.dice.any(),
            now: Timestamp(now_ms),
            ..LeadContext::default()
        };
        shell.is_flush_armed &= !matches!(input, LeadInput::Flush);
        let mut steps = Vec::new();
        shell.lead.step(cx, input, &mut steps);
        let job = shell.lead.job();
        let parked = self
            .agents
            .values()
            .find(|agent| job.tasks[&agent.key.task_id].is_parked);
        ensure(parked.is_none(), PARKED, || format!("{parked:?} still runs"))?;
        if shell.lead.has_buffered_events() && !std::mem::replace(&mut shell.is_flush_armed, true) {
            let wait_ms = self.delay_ms();
            self.input_after(wait_ms, LeadInput::Flush);
        }
        steps.sort_by_key(|step| matches!(step, LeadAction::End));
        steps.into_iter().try_for_each(|step| self.perform(step))
    }

    pub(super) fn input_after(&mut self, delay_ms: u64, input: LeadInput) {
        if let Some(shell) = &self.shell {
            self.schedule
                .after(delay_ms, Event::Input(shell.no, Box::new(input)));
        }
    }

    fn perform(&mut self, step: LeadAction) -> Result<(), Breach> {
        let delay_ms = self.delay_ms();
        match step {
            LeadAction::Append { seq, events, blobs } => {
                let shell = self.shell.as_ref().expect("only a lead appends");
                self.schedule.after(delay_ms, Event::Sync(shell.no));
                self.append(shell.epoch, seq, &events, blobs);
            }
            LeadAction::ListInputs => {
                let documents = Vec::new();
                let skipped = Vec::new();
                let listed = InputListing::from_listing(&DocumentListing { documents, skipped });
                self.input_after(delay_ms, LeadInput::InputsListed { listed });
            }
            LeadAction::LoadTexts(_) => unreachable!("these jobs have no documents"),
            LeadAction::MakePlan(_) => {
                let plan = Some((self.scenario.plan.clone(), "sim".to_owned()));
                let reasons = Vec::new();
                self.input_after(delay_ms, LeadInput::PlanMade { plan, reasons });
            }
            LeadAction::LookUpMemo(lookup) => {
                let task_id = lookup.task_id;
                let key = None;
                let memo = None;
                self.input_after(delay_ms, LeadInput::MemoLookedUp { task_id, key, memo });
            }
            LeadAction::StartAgent(plan) => self.start_agent(&plan)?,
            LeadAction::SendCommand(key, order) => self.tell(key, order, delay_ms)?,
            LeadAction::ArmBackoff { task_id, wait_ms } => {
                self.input_after(wait_ms, LeadInput::BackoffOver { task_id });
            }
            LeadAction::ArmExpiry { wait_ms } => self.input_after(wait_ms, LeadInput::ExpiryDue),
            LeadAction::Reply(outcome) => self.occasions.note_if(outcome.is_err(), "answer refused"),
            LeadAction::StopAgents => {
                self.agents.clear();
                self.input_after(delay_ms, LeadInput::AgentsStopped);
            }
            LeadAction::End => self.end()?,
            LeadAction::OpenBlackboard { .. } | LeadAction::ShowVersion(_) | LeadAction::StopWaiting(_) => {}
            step => unreachable!("these jobs have no budget, knowledge, conditions or planner: {step:?}"),
        }
        Ok(())
    }

    fn tell(&mut self, key: AgentKey, order: AgentCommand, delay_ms: u64) -> Result<(), Breach> {
        let is_stopped = self.shell.as_ref().is_some_and(|shell| shell.is_stopped);
        let is_write = matches!(order, AgentCommand::Call(CallOrder::Write { .. }));
        ensure(!(is_stopped && is_write), STOPPED, || {
            format!("{key:?} is ordered to write")
        })?;
        if let Some((&no, _)) = self.agents.iter().find(|(_, agent)| agent.key == key) {
            self.schedule
                .send(Channel::ToAgent(no), delay_ms, Event::Order(no, order));
        }
        Ok(())
    }

    fn end(&mut self) -> Result<(), Breach> {
        let shell = self.shell.take().expect("only a lead ends");
        let job = shell.lead.job();
        job.check().map_err(|flaw| Breach::new("I11 audit", flaw))?;
        ensure(self.agents.is_empty(), PARKED, || {
            format!("{:?} outlive their lead", self.agents)
        })?;
        // A lead that stops at once may not have heard of a kill.
        let killed = shell.killed.iter().filter(|_| !shell.is_stopped);
        let mut killed = killed.filter_map(|call_id| job.calls.get(*call_id));
        let open = killed.find(|entry| entry.state == CallState::Prepared);
        ensure(open.is_none(), STOPPED, || {
            format!("a killed write would be resent: {open:?}")
        })
    }
}
