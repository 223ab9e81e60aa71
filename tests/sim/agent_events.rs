//! Drives a lead's agents: handles their orders, model responses and tool calls.

use std::collections::BTreeSet;
use std::sync::Arc;

use anthill_actors::agent::{AgentCommand, AgentEvent, AgentFailure, AgentKey, AgentKind, AgentReport};
use anthill_actors::review::WorkSource;
use anthill_actors::stall;
use anthill_actors::step_agent::AgentHistory;
use anthill_actors::step_loop::{
    self, CompletedStep, LoopAction, LoopInput, NextAction, POST_ARTIFACT, StepAction, StepExchange,
};
use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ReceiptId, StepId, ToolCallId};
use anthill_contracts::job::artifact::{Review, Violation};
use anthill_contracts::job::plan::NodeKind;
use anthill_contracts::job::state::JobState;
use anthill_contracts::job::step::{StepKind, StepRecord};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::tool::{ToolCall, ToolOutput};
use anthill_supervisors::lead::machine::{AgentAssignment, AgentTask, LeadInput};

use crate::agent::{
    Agent, Answer, Asking, Mind, draw_output, draw_reply, is_taken, offers_tools, read, replay, request_of,
};
use crate::blackboard::BOARD_LOOK_MS;
use crate::coverage::Occasion;
use crate::external_system::Arrival;
use crate::faults::{Site, When};
use crate::knowledge::shown;
use crate::oracle::{Breach, Promise, ensure};
use crate::run::Sim;
use crate::scenario::TOOL_COST;
use crate::schedule::{AgentNo, Channel, Event, LeadNo};
use crate::tool_nodes::Caller;

impl Sim {
    /// Starts an agent. It knows of its task what it is given, and nothing else.
    pub(crate) fn start_agent(&mut self, lead: LeadNo, plan: &AgentAssignment) -> Result<(), Breach> {
        let Some(shell) = self.leads.get(&lead) else {
            return Ok(());
        };
        let key = plan.key;
        let job = shell.lead.job();
        let task = &job.tasks[&key.task_id];
        let past = past_of(&plan.task);
        let receipt_id = match key.kind {
            AgentKind::Worker => task.worker_receipt(key.task_id),
            AgentKind::Critic | AgentKind::Planner => ReceiptId::derive(key.task_id, key.kind.as_str()),
        };
        let shown = shown(job.receipt(receipt_id));
        // What a task was shown is let go of when it has ended well; one that begins anew after that is shown nothing.
        let is_let_go = task.base().times > 0 && job.receipt(receipt_id).is_none();
        self.asks_as_before(&past.steps, &shown)?;
        let seen = (!is_let_go).then(|| shown.clone());
        let (mind, first) = self.mind_of(plan, shown)?;
        let agent = Agent {
            key,
            lead,
            opening: task.base().times,
            node: shell.node,
            mind,
            under_way: None,
            circles: key.kind == AgentKind::Worker && self.more.one_in(self.swarm.manners.circles),
            round: plan.round,
            answer: None,
            wish: TOOL_COST,
            taken: None,
            receipt_id,
            seen,
            subject: match &plan.task {
                AgentTask::Review(task) => Some(task.subject.clone()),
                AgentTask::Plan(_) | AgentTask::Work(_) => None,
            },
        };
        let idles = is_idle(job, key);
        let asks = asks(&plan.task);
        self.born += 1;
        let no = self.born;
        self.agents.insert(no, agent);
        if idles {
            self.say_last(no, AgentEvent::Finished);
            return Ok(());
        }
        if !asks {
            let delay_ms = self.dice.between(0, self.swarm.manners.net_ms_max);
            self.schedule.after(delay_ms, Event::Concluded { agent: no });
            return Ok(());
        }
        let Some(first) = first else {
            return self.tell_caller(no, None);
        };
        self.perform_step(no, first);
        Ok(())
    }

    /// What an agent works with, and the first step of a model's.
    fn mind_of(&self, plan: &AgentAssignment, shown: String) -> Result<(Mind, Option<LoopAction>), Breach> {
        let past = past_of(&plan.task);
        if let AgentTask::Work(work) = &plan.task
            && work.node.kind == NodeKind::Tool
        {
            let is_blind = self.setup.bugs.calls_again;
            let steps: &[StepRecord] = if is_blind { &[] } else { &past.steps };
            let caller = Caller::new(work, steps, plan.next_seq, &self.store)?;
            return Ok((Mind::Call(Box::new(caller)), None));
        }
        let model = plan.spec.model.clone();
        let replay = replay(past, Asking { model, shown }, plan.round, &self.store)?;
        let (machine, first) = replay.resume(plan.next_seq);
        Ok((Mind::Model(Box::new(machine)), Some(first)))
    }

    /// Before an agent takes a step, all that it is shown is on record.
    fn is_shown_what_is_on_record(&self, agent: &Agent) -> Result<(), Breach> {
        let on_record = shown(self.truth.receipts.exposed(agent.receipt_id));
        // A lead that has lost the job does not know what its successor has written down.
        let owner = self.owners.last_key_value().map(|(_, owner)| *owner);
        let passes = owner != Some(agent.lead) || self.setup.only_consequences;
        let is_so = agent.seen.as_ref().is_none_or(|seen| *seen == on_record);
        ensure(is_so || passes, "I14 replay", || {
            format!("{:?} is shown what is not on record", agent.key)
        })
    }

    /// An agent that goes on asks what was asked before it: its prompts show the same.
    fn asks_as_before(&self, own: &[StepRecord], shown: &str) -> Result<(), Breach> {
        let asked = own
            .iter()
            .filter(|step| matches!(step.kind, StepKind::Model { .. }));
        for step in asked {
            let request: String = read(&self.store, step.request)?;
            ensure(request == request_of(shown), "I14 replay", || {
                format!(
                    "{} was asked with other signals than its successors",
                    step.step_id
                )
            })?;
        }
        Ok(())
    }

    /// Every agent of a lead is gone.
    pub(crate) fn drop_agents(&mut self, lead: LeadNo) {
        self.agents.retain(|_, agent| agent.lead != lead);
    }

    /// Every agent of a lead is killed. Of some the lead hears one by one, before it hears that all are gone.
    pub(crate) fn stop_agents(&mut self, lead: LeadNo) {
        let keys: Vec<AgentKey> = self
            .agents
            .values()
            .filter(|agent| agent.lead == lead)
            .map(|agent| agent.key)
            .collect();
        self.drop_agents(lead);
        for key in keys {
            if self.dice.one_in(2) {
                self.say_crashed(lead, key);
            }
        }
    }

    pub(crate) fn crash_agent(&mut self, no: AgentNo) {
        let Some(agent) = self.agents.remove(&no) else {
            return;
        };
        let held = self
            .truth
            .fold
            .ledger
            .open_reservations()
            .any(|(task_id, _, _)| task_id == agent.key.task_id);
        self.damage.agent_with_grant += u64::from(held);
        self.say_crashed(agent.lead, agent.key);
    }

    /// The news of a death overtakes what the dead have said.
    fn say_crashed(&mut self, lead: LeadNo, agent: AgentKey) {
        let delay_ms = self.dice.between(0, self.swarm.manners.net_ms_max);
        self.input_after(
            lead,
            delay_ms,
            LeadInput::Crashed {
                agent,
                detail: "boom".to_owned(),
            },
        );
    }

    pub(crate) fn say(&mut self, no: AgentNo, event: AgentEvent) {
        let Some(agent) = self.agents.get(&no) else { return };
        let lead = agent.lead;
        let from = agent.key;
        let delay_ms = self.dice.between(0, self.swarm.manners.net_ms_max);
        let input = Box::new(LeadInput::Report(AgentReport { from, event }));
        self.schedule
            .send(Channel::ToLead(no), delay_ms, Event::Input { lead, input });
    }

    pub(crate) fn say_last(&mut self, no: AgentNo, news: AgentEvent) {
        self.say(no, news);
        let Some(agent) = self.agents.remove(&no) else {
            return;
        };
        // It may still die on its way out.
        if self.is_stormy() && self.dice.one_in(self.swarm.weather.agent_crash) {
            self.say_crashed(agent.lead, agent.key);
        }
    }

    pub(crate) fn fail(&mut self, no: AgentNo, reason: ReasonCode, concerns_job: bool) {
        let failure = AgentFailure {
            reason,
            detail: String::new(),
            concerns_job,
        };
        self.say_last(no, AgentEvent::Failed { failure });
    }

    fn step_agent(&mut self, no: AgentNo, input: LoopInput) -> Result<(), Breach> {
        match self.agents.get_mut(&no).map(|agent| &mut agent.mind) {
            None => {}
            Some(Mind::Call(_)) => return self.step_caller(no, input),
            Some(Mind::Model(machine)) => {
                if let Some(step) = machine.step(input) {
                    self.perform_step(no, step);
                }
            }
        }
        Ok(())
    }

    fn perform_step(&mut self, no: AgentNo, step: LoopAction) {
        let Some(agent) = self.agents.get_mut(&no) else {
            return;
        };
        match step {
            LoopAction::Reserve(step_id, action) => {
                let wanted = agent.worst_case(step_id, &action, &mut self.dice);
                self.say(no, AgentEvent::Reserve(wanted));
            }
            LoopAction::Execute(step_id, action) => self.take_step(no, step_id, action),
            LoopAction::Record(taken) => self.record(no, *taken),
            LoopAction::Conclude(answer) => self.look_at(no, &answer),
            LoopAction::Exhausted(_, dimension) => {
                self.fail(no, ReasonCode::BudgetExhausted(dimension), false);
            }
            LoopAction::Stalled(seen) => self.stall(no, seen),
        }
    }

    /// An agent has got nowhere, and says what it has repeated.
    fn stall(&mut self, no: AgentNo, seen: String) {
        let failure = stall::stall_failure(seen);
        self.say_last(no, AgentEvent::Failed { failure });
    }

    /// An agent does what is paid for.
    pub(crate) fn take_step(&mut self, no: AgentNo, step_id: StepId, action: StepAction) {
        if let Some(agent) = self.agents.get_mut(&no) {
            agent.under_way = Some(action.clone());
        }
        match action {
            StepAction::CallModel(request) => {
                if !offers_tools(&request) {
                    self.truth.attempts.met.note(Occasion::Enough);
                }
                self.say(no, AgentEvent::SendingRequest(step_id));
            }
            StepAction::CallTool(call, key) => self.call_tool(no, step_id, &call, key),
        }
    }

    /// The request of an agent goes out to its model.
    fn ask_model(&mut self, no: AgentNo, step_id: StepId) -> Result<(), Breach> {
        let times = self.outside.ask(step_id);
        self.hear(Promise::Asked(step_id, times))?;
        let delay_ms = self.dice.between(1, self.swarm.manners.model_ms_max);
        self.schedule
            .after(delay_ms, Event::Replied { agent: no, step_id });
        Ok(())
    }

    /// An agent looks at its answer.
    fn look_at(&mut self, no: AgentNo, answer: &step_loop::AgentAnswer) {
        if let Some(agent) = self.agents.get_mut(&no) {
            agent.answer = Some(Answer::of(answer));
        }
        let delay_ms = self.dice.between(0, self.swarm.manners.net_ms_max);
        self.schedule.after(delay_ms, Event::Concluded { agent: no });
    }

    fn call_tool(&mut self, no: AgentNo, step_id: StepId, call: &ToolCall, key: ToolCallId) {
        let Some(agent) = self.agents.get(&no) else { return };
        let key = if self.setup.bugs.key_per_attempt {
            ToolCallId::derive(step_id, &format!("{}#{}", call.tool, agent.key.attempt), "")
        } else {
            key
        };
        let task_id = agent.key.task_id;
        let opening = agent.opening;
        let delay_ms = self.net_ms();
        let event = if call.tool == POST_ARTIFACT {
            Event::ToolEnded {
                agent: no,
                step_id,
                ok: is_taken(call),
            }
        } else {
            let arrival = Arrival {
                task_id,
                opening,
                step_id,
                key,
            };
            Event::Arrival { agent: no, arrival }
        };
        self.schedule.after(delay_ms, event);
    }

    /// A call reaches the outside, whether or not its agent still lives.
    pub(crate) fn on_arrival(&mut self, no: AgentNo, arrival: Arrival) -> Result<(), Breach> {
        let lives = self.agents.contains_key(&no);
        if lives && self.strikes(Site::Tool, When::Before) {
            self.crash_agent(no);
            return Ok(());
        }
        self.is_open_call(&arrival)?;
        self.outside.arrive(&arrival)?;
        if !self.is_local_read(arrival.task_id, arrival.step_id) {
            self.hear(Promise::Called(arrival.step_id))?;
        }
        if lives && self.strikes(Site::Tool, When::After) {
            self.crash_agent(no);
            return Ok(());
        }
        let delay_ms = self.net_ms();
        let ended = Event::ToolEnded {
            agent: no,
            step_id: arrival.step_id,
            ok: true,
        };
        self.schedule.after(delay_ms, ended);
        Ok(())
    }

    /// A tool ends. What it has seen of the world differs from call to call.
    pub(crate) fn on_tool_ended(&mut self, no: AgentNo, step_id: StepId, ok: bool) -> Result<(), Breach> {
        let nonce = self.dice.any();
        let is_stormy = self.is_stormy();
        let Some(agent) = self.agents.get(&no) else {
            return Ok(());
        };
        let Some(StepAction::CallTool(call, _)) = &agent.under_way else {
            return Ok(());
        };
        let may_be_lost = is_stormy && agent.makes_call();
        let output = if may_be_lost && self.more.one_in(self.swarm.manners.lost_calls) {
            ToolOutput::unknown(nonce.to_string())
        } else {
            draw_output(call, ok, nonce, &mut self.more)
        };
        self.step_agent(no, LoopInput::ToolEnded(step_id, Arc::new(output)))
    }

    pub(crate) fn on_replied(&mut self, no: AgentNo, step_id: StepId) -> Result<(), Breach> {
        if !self.agents.contains_key(&no) {
            return Ok(());
        }
        if self.strikes(Site::Model, When::Before) {
            self.crash_agent(no);
            return Ok(());
        }
        let is_stormy = self.is_stormy();
        if is_stormy && self.dice.one_in(self.swarm.manners.provider_failure) {
            self.fail(no, ReasonCode::ModelError, true);
            return Ok(());
        }
        let Some(agent) = self.agents.get(&no) else {
            return Ok(());
        };
        let manners = &self.swarm.manners;
        let reply = draw_reply(agent.key.kind, manners, &mut self.dice);
        // A filter that withholds an answer says nothing of other tasks, and nothing of the work.
        let may_be_withheld = is_stormy && agent.key.kind == AgentKind::Worker;
        if may_be_withheld && self.more.one_in(manners.withheld) {
            self.fail(no, ReasonCode::AnswerRefused, false);
            return Ok(());
        }
        let reply = agent.reply_of(reply, manners, is_stormy, &mut self.more);
        self.step_agent(no, LoopInput::Replied(step_id, Arc::new(reply)))?;
        if self.strikes(Site::Model, When::After) {
            self.crash_agent(no);
        }
        Ok(())
    }

    fn record(&mut self, no: AgentNo, taken: CompletedStep) {
        let Some(agent) = self.agents.get_mut(&no) else {
            return;
        };
        let of = (taken.step_id, taken.seq);
        let (step, blobs) = agent.record_of(of, &taken.outcome, &mut self.dice);
        let step = Box::new(step);
        match taken.next {
            NextAction::Step(next_id, action) => {
                let next = Some(agent.worst_case(next_id, &action, &mut self.dice));
                self.say(
                    no,
                    AgentEvent::StepTaken {
                        step,
                        blobs,
                        edit: None,
                        next,
                    },
                );
            }
            NextAction::Conclude(answer) => {
                let next = None;
                self.say(
                    no,
                    AgentEvent::StepTaken {
                        step,
                        blobs,
                        edit: None,
                        next,
                    },
                );
                self.look_at(no, &answer);
            }
            NextAction::Stalled(seen) => {
                let next = None;
                self.say(
                    no,
                    AgentEvent::StepTaken {
                        step,
                        blobs,
                        edit: None,
                        next,
                    },
                );
                self.stall(no, seen);
            }
        }
    }

    /// Tells the lead of a step after which the agent does not know yet what it wants.
    pub(crate) fn keep(&mut self, no: AgentNo, of: (StepId, u32), outcome: &StepExchange) {
        let Some(agent) = self.agents.get_mut(&no) else {
            return;
        };
        let (step, blobs) = agent.record_of(of, outcome, &mut self.dice);
        let step = Box::new(step);
        let next = None;
        self.say(
            no,
            AgentEvent::StepTaken {
                step,
                blobs,
                edit: None,
                next,
            },
        );
    }

    pub(crate) fn on_order(&mut self, no: AgentNo, order: &AgentCommand) -> Result<(), Breach> {
        let Some(agent) = self.agents.get(&no) else {
            return Ok(());
        };
        let taken = agent.taken;
        let task_id = agent.key.task_id;
        if matches!(order, AgentCommand::Granted(_) | AgentCommand::GrantedLess(..)) {
            self.is_shown_what_is_on_record(agent)?;
        }
        if self.strikes(Site::Order, When::Before) {
            self.crash_agent(no);
            return Ok(());
        }
        let input = match *order {
            AgentCommand::Granted(step_id) => {
                if !self.is_local_read(task_id, step_id) {
                    self.hear(Promise::Granted(step_id))?;
                }
                LoopInput::Granted(step_id)
            }
            AgentCommand::GrantedLess(step_id, amount) => {
                self.hear(Promise::Granted(step_id))?;
                if let Some(agent) = self.agents.get_mut(&no) {
                    agent.wish = amount;
                }
                LoopInput::Granted(step_id)
            }
            AgentCommand::Refused(step_id, dimension) => LoopInput::Denied(step_id, dimension),
            AgentCommand::MaySend(step_id) => return self.ask_model(no, step_id),
            AgentCommand::Claimed(..) => unreachable!("no simulated agent claims work"),
            AgentCommand::Call(_) => unreachable!("only the agents of `effects` submit calls"),
            AgentCommand::Durable(step_id) => {
                if let Some((_, answer)) = taken.filter(|(taken, _)| *taken == step_id) {
                    self.hear(Promise::Recorded(step_id, answer))?;
                }
                LoopInput::Durable(step_id)
            }
        };
        self.step_agent(no, input)?;
        if self.strikes(Site::Order, When::After) {
            self.crash_agent(no);
        }
        Ok(())
    }

    /// An agent has looked at its answer, or at the work that it reviews.
    pub(crate) fn on_concluded(&mut self, no: AgentNo) -> Result<(), Breach> {
        if self.finds_change(no) {
            return Ok(());
        }
        let Some(agent) = self.agents.get(&no) else {
            return Ok(());
        };
        if agent.answer.as_ref().is_some_and(|answer| !answer.fits) {
            if agent.misfits() < self.swarm.job.spec.review.rounds {
                return self.step_agent(no, LoopInput::InvalidAnswer(Vec::new()));
            }
            self.fail(no, ReasonCode::ContractViolation, false);
            return Ok(());
        }
        match agent.key.kind {
            AgentKind::Worker => return self.post(no),
            AgentKind::Planner => {
                let proposal = Ok(self.swarm.job.plan.clone());
                self.say_last(
                    no,
                    AgentEvent::Planned {
                        proposal,
                        author: "sim/chance".to_owned(),
                    },
                );
            }
            AgentKind::Critic => self.review(no),
        }
        Ok(())
    }

    /// Whether an agent that works on a brief, or reviews one, finds that a document is not what it was.
    fn finds_change(&mut self, no: AgentNo) -> bool {
        let is_drawn = self.is_stormy() && self.dice.one_in(self.swarm.manners.change);
        // The call of a `tool` node reads no document.
        let may_find = |agent: &&Agent| is_drawn && !agent.makes_call();
        let Some(agent) = self.agents.get(&no).filter(may_find) else {
            return false;
        };
        let job = self.leads.get(&agent.lead).map(|shell| shell.lead.job());
        let works_on_brief = job
            .and_then(|job| Some((job.tasks.get(&agent.key.task_id)?, job)))
            .is_some_and(|(task, _)| task.path().is_none() && agent.key.kind != AgentKind::Planner);
        let is_noop = job.is_some_and(|job| is_idle(job, agent.key));
        let reads = self
            .swarm
            .job
            .plan
            .nodes
            .iter()
            .any(|node| node.role.as_deref() == Some("reader"));
        if !works_on_brief || is_noop || !reads {
            return false;
        }
        // A folder that is copied anew changes in several places at once.
        let several = self.dice.between(1, 3);
        let paths: BTreeSet<String> = (0..several).map(|_| self.change_document()).collect();
        let paths = paths.into_iter().collect();
        self.say_last(no, AgentEvent::InputsChanged { paths });
        true
    }

    /// Somebody writes into a document: it has other content now, and may have other parts.
    fn change_document(&mut self) -> String {
        let documents = &mut self.swarm.job.documents;
        let chosen = self.dice.index(documents.len());
        let document = &mut documents[chosen];
        let parts = self.dice.between(1, 3);
        document.digest = Digest::of(format!("{} {}", document.path, self.dice.any()).as_bytes());
        document.bytes = parts;
        document.cuts = (1..parts).collect();
        document.path.clone()
    }

    fn review(&mut self, no: AgentNo) {
        let Some(agent) = self.agents.get(&no) else { return };
        let subject = agent.subject.as_ref().expect("a critic has something to review");
        let board = self.leads.get(&agent.lead).and_then(|shell| shell.board.as_ref());
        let body = match (&subject.work, board) {
            (WorkSource::Reused(body, _), _) => *body,
            (WorkSource::Posted(number), Some(board)) => {
                board.history(subject.artifact_id)[*number as usize - 1].body
            }
            (WorkSource::Posted(_), None) => {
                self.schedule.after(BOARD_LOOK_MS, Event::Concluded { agent: no });
                return;
            }
        };
        // The checks look at the body alone, so they say the same every time.
        let checked = body.as_bytes()[0] % 16 != 0;
        let accepted = checked && agent.answer.as_ref().is_none_or(|answer| answer.accepts);
        let flaw = Violation {
            reason: ReasonCode::QuoteNotFound,
            detail: "not there".to_owned(),
        };
        let review = Review {
            artifact_id: subject.artifact_id,
            version: subject.version(),
            round: agent.round,
            violations: if accepted { Vec::new() } else { vec![flaw] },
            score_milli: Some(1000),
            merged_with: None,
        };
        self.say_last(no, AgentEvent::Reviewed { review });
    }
}

/// Whether an agent has nothing to do but to say so.
fn is_idle(job: &JobState, key: AgentKey) -> bool {
    let node = job.node_of(key.task_id).map(|(_, node)| node);
    key.kind == AgentKind::Worker && node.is_some_and(|node| !node.has_agent())
}

/// Whether an agent asks a model.
fn asks(task: &AgentTask) -> bool {
    match task {
        AgentTask::Plan(_) | AgentTask::Work(_) => true,
        AgentTask::Review(task) => task.wants_opinion,
    }
}

/// What an agent has done already.
pub(crate) const fn past_of(task: &AgentTask) -> &AgentHistory {
    match task {
        AgentTask::Plan(task) => &task.past,
        AgentTask::Work(task) => &task.history,
        AgentTask::Review(task) => &task.past,
    }
}
