//! Simulated nodes and the shells of their leads: they claim the job, replay its journal, start the lead and perform
//! its actions.

use std::collections::VecDeque;
use std::sync::Arc;

use anthill_actors::agent::{AgentCommand, AgentFailure, AgentKey};
use anthill_actors::blackboard::board::BlackboardState;
use anthill_contracts::digest::Blob;
use anthill_contracts::id::NodeId;
use anthill_contracts::job::budget::{BudgetLimits, Millis, Usd};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::sources::DocumentListing;
use anthill_contracts::ports::store::{JobStatus, Lease};
use anthill_store::encode_events;
use anthill_store::journal::AppendRejection;
use anthill_supervisors::lead::budgeted_job::BudgetedJob;
use anthill_supervisors::lead::machine::{
    AgentAssignment, InputListing, JobRequest, Lead, LeadAction, LeadContext, LeadInput, LeadMutants,
    PersonAnswer, RunStart,
};

use crate::faults::{Site, When};
use crate::oracle::{Breach, Promise, ensure};
use crate::outputs::{expanded, look_into};
use crate::run::{End, Sim};
use crate::scenario::roles;
use crate::schedule::{Channel, Event, LeadNo};
use crate::store::{Answer, Outcome, Request, Work};

/// One node.
#[derive(Debug)]
pub(crate) struct Node {
    id: NodeId,
    /// What it does.
    pub(crate) state: NodeState,
    /// It is down until then.
    pub(crate) down_until_ms: u64,
    frozen_until_ms: u64,
    freezes_agents: bool,
}

/// What a node does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeState {
    /// Nothing.
    Idle,
    /// Waits for a lease.
    Claiming(LeadNo),
    /// Runs a lead.
    Leading(LeadNo),
}

impl Node {
    /// A node that does nothing yet.
    pub(crate) const fn new(id: NodeId) -> Self {
        Self {
            id,
            state: NodeState::Idle,
            down_until_ms: 0,
            frozen_until_ms: 0,
            freezes_agents: false,
        }
    }
}

/// A lead and what stands around it.
#[derive(Debug)]
pub(crate) struct LeadShell {
    pub(crate) lead: Lead<LeadMutants>,
    /// The blackboard, while it lives.
    pub(crate) board: Option<BlackboardState>,
    pub(crate) board_crashes: u32,
    pub(crate) node: usize,
    pub(crate) epoch: u64,
    /// The frame that is neither acknowledged nor refused.
    pub(crate) awaiting: VecDeque<u64>,
    /// The answer that stands in its first frame.
    began_with: Option<PersonAnswer>,
    /// Answers to which it has not replied.
    pub(crate) told: VecDeque<PersonAnswer>,
    began_ms: u64,
    must_cancel: bool,
}

impl Sim {
    /// The node that a lead belongs to, while it lives.
    fn node_of(&self, lead: LeadNo) -> Option<usize> {
        let runs = |state| state == NodeState::Claiming(lead) || state == NodeState::Leading(lead);
        self.nodes.iter().position(|node| runs(node.state))
    }

    /// Until when an event must wait for a frozen node.
    pub(crate) fn frozen_until(&self, event: &Event) -> Option<u64> {
        let agent = |agent| self.agents.get(agent).map(|agent| agent.node);
        let (node, is_agents) = match event {
            Event::Answer(Answer { lead, .. }) | Event::Unknown { lead } | Event::Input { lead, .. } => {
                (self.node_of(*lead)?, false)
            }
            Event::Order { agent: no, .. }
            | Event::Replied { agent: no, .. }
            | Event::ToolEnded { agent: no, .. }
            | Event::Concluded { agent: no } => (agent(no)?, true),
            Event::Claim { node } => (*node, false),
            _ => return None,
        };
        let node = &self.nodes[node];
        let frozen = node.frozen_until_ms > self.schedule.now_ms() && (!is_agents || node.freezes_agents);
        frozen.then_some(node.frozen_until_ms)
    }

    /// A node stops for a while and does not know it.
    pub(crate) fn freeze(&mut self, node: usize) {
        let for_ms = self.dice.between(50, 3_000);
        // What waits for the end of an earlier stop must not be overtaken by what comes after this one.
        let until_ms = self.schedule.now_ms() + for_ms;
        self.nodes[node].frozen_until_ms = self.nodes[node].frozen_until_ms.max(until_ms);
        self.nodes[node].freezes_agents = self.dice.one_in(2);
        if self.nodes.len() > 1 && self.dice.one_in(2) {
            // Somebody notices, and gives the job to another node.
            let delay_ms = self.dice.between(1, for_ms);
            let other = (node + 1) % self.nodes.len();
            self.damage.takeovers += u64::from(matches!(self.nodes[node].state, NodeState::Leading(_)));
            self.schedule.after(delay_ms, Event::Claim { node: other });
        }
    }

    /// A node asks for the job's lease.
    pub(crate) fn on_claim(&mut self, node: usize) -> Result<(), Breach> {
        let is_down = self.nodes[node].down_until_ms > self.schedule.now_ms();
        if is_down || self.over.is_some() || self.nodes[node].state != NodeState::Idle {
            return Ok(());
        }
        if self.strikes(Site::Claim, When::Before) {
            return self.crash_node(node);
        }
        self.born += 1;
        let lead = self.born;
        self.nodes[node].state = NodeState::Claiming(lead);
        self.send_request(Request {
            lead,
            work: Work::Lease,
        });
        if self.strikes(Site::Claim, When::After) {
            self.crash_node(node)
        } else {
            Ok(())
        }
    }

    fn send_request(&mut self, request: Request) {
        let delay_ms = self.net_ms();
        let generation = self.store.generation;
        self.schedule.send(
            Channel::ToStore(request.lead),
            delay_ms,
            Event::Request { generation, request },
        );
    }

    /// The lead of a node is gone, and its agents with it.
    pub(crate) fn drop_lead(&mut self, node: usize) {
        if let NodeState::Leading(lead) = self.nodes[node].state {
            if let Some(shell) = self.leads.remove(&lead) {
                self.untold.extend(shell.began_with.into_iter().chain(shell.told));
            }
            self.drop_agents(lead);
        }
        self.nodes[node].state = NodeState::Idle;
    }

    /// A lead whose request has an unknown outcome stops; the journal knows.
    pub(crate) fn on_unknown(&mut self, lead: LeadNo) {
        let Some(node) = self.node_of(lead) else { return };
        self.drop_lead(node);
        let delay_ms = self.dice.between(1, 200);
        self.schedule.after(delay_ms, Event::Claim { node });
    }

    /// The store has answered.
    pub(crate) fn on_answer(&mut self, answer: &Answer) -> Result<(), Breach> {
        let lead = answer.lead;
        let Some(node) = self.node_of(lead) else {
            return Ok(());
        };
        match answer.outcome {
            Outcome::Leased(lease) => {
                let owner = self.owners.insert(lease.epoch, lead);
                ensure(owner.is_none(), "I6 one owner per epoch", || {
                    format!("epoch {} has two owners", lease.epoch)
                })?;
                self.hear(Promise::Lease(lease.epoch))?;
                self.begin(node, lead, lease)
            }
            Outcome::Appended { seq, hash } => {
                if self.strikes(Site::Ack, When::Before) {
                    return self.crash_node(node);
                }
                self.hear(Promise::Frame { seq, hash })?;
                if let Some(shell) = self.leads.get_mut(&lead) {
                    let next = shell.awaiting.pop_front();
                    ensure(next == Some(seq), "I2 durable ack", || {
                        format!("{seq} is acknowledged, and {next:?} is next")
                    })?;
                    if let Some(answer) = shell.began_with.take() {
                        self.hear(Promise::Answered(answer))?;
                    }
                }
                self.feed(lead, LeadInput::Appended { seq })?;
                let lives = self.leads.contains_key(&lead);
                if lives && self.strikes(Site::Ack, When::After) {
                    self.crash_node(node)
                } else {
                    Ok(())
                }
            }
            Outcome::Refused(verdict) => self.on_refused(node, lead, verdict),
        }
    }

    fn on_refused(&mut self, node: usize, lead: LeadNo, verdict: AppendRejection) -> Result<(), Breach> {
        let epoch = self.leads.get(&lead).map_or(0, |shell| shell.epoch);
        let lost = matches!(verdict, AppendRejection::Fenced { current } if current > epoch);
        ensure(lost || self.setup.only_consequences, "I7 fence", || {
            format!("the owner of epoch {epoch} was refused: {verdict:?}")
        })?;
        self.damage.late_wakeups += u64::from(self.nodes[node].frozen_until_ms > 0);
        self.drop_lead(node);
        Ok(())
    }

    /// Remembers what somebody was told, and looks at once whether it is so.
    pub(crate) fn hear(&mut self, promise: Promise) -> Result<(), Breach> {
        if !self.setup.only_consequences {
            self.truth.keeps(&promise)?;
        }
        self.truth.promise(promise);
        Ok(())
    }

    /// A lead reads the journal and begins, or finds that nothing is to do.
    fn begin(&mut self, node: usize, no: LeadNo, lease: Lease) -> Result<(), Breach> {
        let mut job = BudgetedJob::new(self.job_id);
        self.store.events().for_each(|event| job.apply(&event));
        if self.dice.one_in(4) {
            self.same_fold(&job, "a recovered lead")?;
        }
        self.nodes[node].state = NodeState::Idle;
        if job.status.is_terminal() || self.over.is_some() {
            return Ok(());
        }
        let mut topup = None;
        if let (JobStatus::Paused, Some(ReasonCode::BudgetExhausted(_))) = (job.status, job.reason) {
            if self.topups == 0 {
                self.over = Some(End::Denied);
                return Ok(());
            }
            self.topups -= 1;
            topup = Some(more(
                &self.swarm.job.spec.budget,
                self.swarm.manners.topups - self.topups,
            ));
        }
        if job.status == JobStatus::Paused && job.reason.is_some_and(ReasonCode::ends_partial) {
            if self.retries == 0 {
                self.over = Some(End::Partial);
                return Ok(());
            }
            self.retries -= 1;
        }
        let invalid = self.draw_invalid(&job);
        let answer = match invalid {
            Some(_) => None,
            None => self.answer_to_begin_with(&job)?,
        };
        if invalid.is_none() && answer.is_none() && self.stays_paused(&job) {
            return Ok(());
        }
        let spec = job.spec.is_none().then(|| Arc::new(self.swarm.job.spec.clone()));
        let lead = Lead::with_mutants(
            job,
            self.store.frames().len() as u64,
            Arc::clone(roles()),
            self.setup.bugs.lead,
        );
        let (epoch, began_ms) = (lease.epoch, self.schedule.now_ms());
        let shell = LeadShell {
            lead,
            board: None,
            board_crashes: 0,
            node,
            epoch,
            awaiting: VecDeque::new(),
            began_with: answer.clone(),
            told: VecDeque::new(),
            began_ms,
            must_cancel: false,
        };
        self.leads.insert(no, shell);
        self.leads_begun += 1;
        self.nodes[node].state = NodeState::Leading(no);
        let node_id = self.nodes[node].id;
        let begin = LeadInput::Start(RunStart {
            node_id,
            epoch,
            spec,
            bundle: Vec::new(),
            topup,
            invalid,
            request: answer.map(JobRequest::Answer),
        });
        self.feed(no, begin)
    }

    /// Somebody wishes something of whoever leads.
    pub(crate) fn on_wish(&mut self, wish: LeadInput) -> Result<(), Breach> {
        let Some((no, shell)) = self.leads.iter_mut().next_back() else {
            return Ok(());
        };
        let is_open = shell.lead.job().status == JobStatus::Running;
        shell.must_cancel |= is_open && matches!(wish, LeadInput::Cancel);
        let no = *no;
        self.feed(no, wish)
    }

    pub(crate) fn input_after(&mut self, lead: LeadNo, delay_ms: u64, input: LeadInput) {
        self.schedule.after(
            delay_ms,
            Event::Input {
                lead,
                input: Box::new(input),
            },
        );
    }

    /// A lead hears something.
    pub(crate) fn on_input(&mut self, lead: LeadNo, input: LeadInput) -> Result<(), Breach> {
        let Some(shell) = self.leads.get(&lead) else {
            return Ok(());
        };
        let node = shell.node;
        let is_report = matches!(input, LeadInput::Report(_));
        if is_report && self.strikes(Site::Report, When::Before) {
            return self.crash_node(node);
        }
        self.feed(lead, input)?;
        let lives = self.leads.contains_key(&lead);
        if is_report && lives && self.strikes(Site::Report, When::After) {
            return self.crash_node(node);
        }
        Ok(())
    }

    /// Steps a lead and does what it says.
    fn feed(&mut self, no: LeadNo, input: LeadInput) -> Result<(), Breach> {
        let Some(shell) = self.leads.get_mut(&no) else {
            return Ok(());
        };
        let cx = LeadContext {
            run_ms: self.schedule.now_ms() - shell.began_ms,
            random: self.dice.any(),
            now: Timestamp(self.schedule.now_ms()),
            ..LeadContext::default()
        };
        if let LeadInput::RunReported {
            receipt_id,
            is_acknowledged: false,
        } = input
        {
            self.truth.receipts.give_up(receipt_id);
        }
        self.truth.attempts.hear(shell.epoch, &input);
        let mut out = Vec::new();
        shell.lead.step(cx, input, &mut out);
        if !self.setup.only_consequences {
            shell
                .lead
                .check()
                .map_err(|flaw| Breach::new("I8 budget", format!("the lead says: {flaw}")))?;
            let board = shell
                .board
                .as_ref()
                .map_or(Ok(()), BlackboardState::check_invariants);
            board.map_err(|flaw| Breach::new("I9 artifacts", flaw))?;
        }
        if shell.lead.has_buffered_events() {
            let wait_ms = self.dice.between(0, 100);
            self.input_after(no, wait_ms, LeadInput::Flush);
        }
        // Agents wait for no turn here, and a step that is performed draws from the dice.
        out.retain(|step| !matches!(step, LeadAction::StopWaiting(_)));
        // A shell does all that it is told before it ends.
        out.sort_by_key(|step| matches!(step, LeadAction::End));
        for step in out {
            if !self.leads.contains_key(&no) {
                return Ok(());
            }
            self.perform(no, step)?;
        }
        self.compare(no)
    }

    /// A lead that waits for nothing is what its journal says it is.
    fn compare(&mut self, no: LeadNo) -> Result<(), Breach> {
        // What a lead believes is not seen from outside.
        if !self.dice.one_in(10) || self.setup.only_consequences {
            return Ok(());
        }
        let Some(shell) = self.leads.get(&no) else {
            return Ok(());
        };
        let is_owner = self
            .owners
            .last_key_value()
            .is_some_and(|(_, owner)| *owner == no);
        let is_waiting = !shell.awaiting.is_empty() || shell.lead.has_buffered_events();
        if !is_owner || is_waiting || shell.lead.seq() != self.truth.last_seq() {
            return Ok(());
        }
        self.compared += 1;
        self.same_fold(shell.lead.job(), "a live lead")
    }

    fn same_fold(&self, job: &BudgetedJob, who: &str) -> Result<(), Breach> {
        let bytes = |job: &BudgetedJob| rmp_serde::to_vec(job).expect("the fold has an encoding");
        ensure(bytes(job) == bytes(&self.truth.fold), "I11 audit", || {
            let own = job.ledger.reserved();
            let truth = self.truth.fold.ledger.reserved();
            format!("{who} is not the fold of the journal (reserved {own:?}, and by the journal {truth:?})")
        })
    }

    fn perform(&mut self, no: LeadNo, step: LeadAction) -> Result<(), Breach> {
        let delay_ms = self.dice.between(0, self.swarm.manners.net_ms_max);
        match step {
            LeadAction::Append { seq, events, blobs } => return self.append(no, seq, (&events, blobs)),
            LeadAction::ListInputs => {
                let listed = self.draw_listing();
                self.input_after(no, delay_ms, LeadInput::InputsListed { listed });
            }
            LeadAction::LoadTexts(_) => unreachable!("the simulated documents are plain text"),
            LeadAction::QueryInputs(reading) => {
                let found = Ok(look_into(&reading));
                self.input_after(no, delay_ms, LeadInput::InputsQueried { reading, found });
            }
            LeadAction::MakePlan(_) => {
                let job = &self.swarm.job;
                let plan = (!job.by_model).then(|| (expanded(&job.plan), "template:sim".to_owned()));
                let reasons = Vec::new();
                self.input_after(no, delay_ms, LeadInput::PlanMade { plan, reasons });
            }
            LeadAction::ValidatePlan(proposal) => {
                let refused = self.dice.one_in(self.swarm.manners.bad_plan);
                let validated = LeadInput::PlanValidated {
                    plan: expanded(&proposal.plan),
                    author: proposal.author,
                    reasons: refused.then(|| "not like this".to_owned()).into_iter().collect(),
                };
                self.input_after(no, delay_ms, validated);
            }
            LeadAction::LookUpMemo(lookup) => {
                let found = self.look_up(no, &lookup)?;
                self.input_after(no, delay_ms, found);
            }
            LeadAction::PinSnapshot { .. } => self.take_cut(no),
            LeadAction::Recall { key, request, .. } => {
                self.asks_for_its_kind(no, key, &request)?;
                self.recall(no, key, &request);
            }
            LeadAction::ReportRun(report) => return self.conclude(no, &report.receipt, &report.outcomes),
            LeadAction::OpenBlackboard { versions } => return self.open_board(no, versions),
            LeadAction::ShowVersion(version) => return self.show_version(no, &version),
            LeadAction::StartAgent(plan) => return self.start(no, &plan),
            LeadAction::SendCommand(key, order) => self.tell(no, key, order),
            LeadAction::ArmWallTimer { left_ms } => {
                self.input_after(no, left_ms, LeadInput::WallTimeExhausted);
            }
            LeadAction::ArmBackoff { task_id, wait_ms } => {
                self.input_after(no, wait_ms, LeadInput::BackoffOver { task_id });
            }
            LeadAction::ArmExpiry { wait_ms } => self.input_after(no, wait_ms, LeadInput::ExpiryDue),
            LeadAction::Reply(outcome) => return self.on_reply(no, &outcome),
            LeadAction::StopWaiting(_) => {}
            LeadAction::StopAgent(_) => unreachable!("these plans have no attempts or subtasks"),
            LeadAction::StopAgents => {
                self.stop_agents(no);
                self.input_after(no, delay_ms, LeadInput::AgentsStopped);
            }
            LeadAction::Compose(partial) => {
                self.shows_what_stands(no, &partial)?;
                let body = (!self.dice.one_in(4)).then(|| Blob::new(b"what there is".to_vec()));
                self.input_after(no, delay_ms, LeadInput::PartialReady { body });
            }
            LeadAction::Child(_) | LeadAction::MakePatch { .. } => {
                unreachable!("no simulated job has a child or a workspace")
            }
            LeadAction::End => return self.on_end(no),
        }
        Ok(())
    }

    fn append(&mut self, no: LeadNo, seq: u64, content: (&[JobEvent], Vec<Blob>)) -> Result<(), Breach> {
        let Some(shell) = self.leads.get_mut(&no) else {
            return Ok(());
        };
        let node = shell.node;
        let epoch = shell.epoch;
        if self.strikes(Site::Append, When::Before) {
            return self.crash_node(node);
        }
        let body = encode_events(content.0).map_err(|error| Breach::new("I11 audit", error.to_string()))?;
        if let Some(shell) = self.leads.get_mut(&no) {
            let earlier = shell.awaiting.back().copied();
            ensure(
                earlier.is_none_or(|earlier| earlier + 1 == seq),
                "I2 durable ack",
                || format!("{seq} follows {earlier:?}, which is under way"),
            )?;
            shell.awaiting.push_back(seq);
        }
        self.send_request(Request {
            lead: no,
            work: Work::Append {
                epoch,
                seq,
                body,
                blobs: content.1,
            },
        });
        if self.strikes(Site::Append, When::After) {
            self.crash_node(node)
        } else {
            Ok(())
        }
    }

    fn start(&mut self, no: LeadNo, plan: &AgentAssignment) -> Result<(), Breach> {
        let Some(node) = self.leads.get(&no).map(|shell| shell.node) else {
            return Ok(());
        };
        if self.strikes(Site::Start, When::Before) {
            return self.crash_node(node);
        }
        self.is_told_all(no, plan)?;
        self.start_agent(no, plan)?;
        if self.strikes(Site::Start, When::After) {
            self.crash_node(node)
        } else {
            Ok(())
        }
    }

    fn tell(&mut self, no: LeadNo, key: AgentKey, order: AgentCommand) {
        let agent = self
            .agents
            .iter()
            .rev()
            .find(|(_, agent)| agent.lead == no && agent.key == key);
        let Some(agent) = agent.map(|(agent, _)| *agent) else {
            return;
        };
        let delay_ms = self.dice.between(0, self.swarm.manners.net_ms_max);
        self.schedule
            .send(Channel::ToAgent(agent), delay_ms, Event::Order { agent, order });
    }

    fn on_end(&mut self, no: LeadNo) -> Result<(), Breach> {
        let Some(shell) = self.leads.get(&no) else {
            return Ok(());
        };
        let status = shell.lead.job().status;
        let output = shell.lead.job().output;
        let node = shell.node;
        let forgot = shell.must_cancel && !status.is_terminal();
        ensure(!forgot, "I20 liveness", || format!("a cancelled job is {status}"))?;
        if status.is_terminal() {
            self.hear(Promise::Ended(status, output))?;
        }
        self.drop_lead(node);
        if !status.is_terminal() {
            let delay_ms = self.dice.between(1, 1_000);
            self.schedule.after(delay_ms, Event::Claim { node });
        }
        Ok(())
    }

    fn draw_listing(&mut self) -> Result<InputListing, AgentFailure> {
        if self.is_stormy() && self.dice.one_in(self.swarm.manners.provider_failure) {
            let detail = "the folder is gone".to_owned();
            return Err(AgentFailure {
                reason: ReasonCode::InputChanged,
                detail,
                concerns_job: true,
            });
        }
        InputListing::from_listing(&DocumentListing {
            documents: self.swarm.job.documents.clone(),
            skipped: Vec::new(),
        })
    }
}

/// Limits so much higher that the operator believes them to be enough.
fn more(limits: &BudgetLimits, times: u32) -> BudgetLimits {
    let factor = 4u64.pow(times);
    BudgetLimits {
        tokens_in: limits.tokens_in.map(|limit| limit * factor),
        tokens_out: limits.tokens_out.map(|limit| limit * factor),
        usd: limits.usd.map(|limit| Usd(limit.0 * factor)),
        tool_calls: limits.tool_calls.map(|limit| limit * factor),
        steps: limits.steps.map(|limit| limit * factor),
        wall: limits.wall.map(|limit| Millis(limit.0 * factor)),
        agents: limits.agents.map(|limit| limit * factor),
        search_steps: limits.search_steps.map(|limit| limit * factor),
    }
}
