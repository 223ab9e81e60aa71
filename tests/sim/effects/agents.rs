//! Simulated agents that follow the lead's orders on tool calls, and resume from their recorded steps.
//!
//! A program follows its task's script, which may contain the same write twice; after a restart it may deviate. A model
//! picks writes from the script at random, so it often repeats one by mistake. A `tool` node and an undo each make one
//! call.

use std::sync::Arc;

use anthill_actors::agent::{AgentCommand, AgentEvent, AgentFailure, AgentKey, AgentReport, Reservation};
use anthill_actors::dispatch::{CallIntent, CallOrder};
use anthill_actors::review::ReviewSubject;
use anthill_actors::worker::WorkerTask;
use anthill_contracts::digest::Blob;
use anthill_contracts::id::{ArtifactId, StepId, ToolCallId};
use anthill_contracts::job::artifact::{ArtifactVersion, ContentTrust, Review, Violation};
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::step::{StepKind, StepPhase, StepRecord};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::model::TokenCountSource;
use anthill_contracts::ports::operations::{Hold, WorkScope};
use anthill_contracts::ports::tool::{ToolCall, WriteOutcome, WriteStep, canonical_json};
use anthill_supervisors::lead::machine::{AgentAssignment, AgentTask, LeadInput};
use serde_json::{Value, json};

use super::policy::AMOUNT_MAX;
use super::receivers::{RunId, WriteRequest, undone_by};
use super::scenario::WRITES;
use super::world::{Event, World};
use crate::agent::{blob_of, read};
use crate::oracle::Breach;
use crate::rng::Dice;
use crate::scenario::TOOL_COST;
use crate::schedule::{AgentNo, Channel};

/// A tool that only reads, and that no rule applies to.
const READ: &str = "look";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mind {
    Model,
    Program,
    OneCall,
}

/// One step of an agent.
#[derive(Debug, Clone)]
enum Action {
    /// The model replies with this call.
    Reply(ToolCall),
    Call(ToolCall),
}

/// A running worker.
#[derive(Debug)]
pub(super) struct Agent {
    pub(super) key: AgentKey,
    mind: Mind,
    run: RunId,
    round: u32,
    script: Vec<ToolCall>,
    /// The recorded steps of this round, and whether each succeeded.
    past: Vec<(Action, bool)>,
    seq: u32,
    action: Option<Action>,
    /// Whether it has chosen no step yet.
    is_fresh: bool,
    /// Whether its send or probe is in flight.
    pub(super) is_sending: bool,
    /// The last write that it has sent or probed.
    last_write: Option<ToolCallId>,
}

impl Agent {
    const fn call(&self) -> Option<&ToolCall> {
        match &self.action {
            Some(Action::Call(call)) => Some(call),
            _ => None,
        }
    }

    fn step_id(&self) -> StepId {
        StepId::derive(self.key.task_id, self.seq)
    }

    fn call_id(&self, call: &ToolCall) -> ToolCallId {
        ToolCallId::derive(self.step_id(), &call.tool, &canonical_json(&call.args))
    }

    fn writes_made(&self) -> usize {
        let is_write =
            |(action, _): &&(Action, bool)| matches!(action, Action::Call(call) if call.tool != READ);
        self.past.iter().filter(is_write).count()
    }

    /// Returns how many effects of a call its task intends.
    fn times_intended(&self, call: &ToolCall) -> usize {
        match self.mind {
            Mind::Program => self.script.iter().filter(|other| *other == call).count().max(1),
            Mind::Model | Mind::OneCall => 1,
        }
    }
}

fn call_of(tool: &str, args: Value) -> ToolCall {
    ToolCall {
        call: String::new(),
        tool: tool.to_owned(),
        args,
    }
}

impl World {
    pub(super) fn start_agent(&mut self, plan: &AgentAssignment) -> Result<(), Breach> {
        self.started += 1;
        let no = self.started;
        let key = plan.key;
        let work = match &plan.task {
            AgentTask::Work(work) => work,
            AgentTask::Review(task) => {
                let review = self.draw_review(&task.subject, plan.round);
                self.report(no, key, AgentEvent::Reviewed { review });
                return Ok(());
            }
            AgentTask::Plan(_) => unreachable!("no model plans these jobs"),
        };
        let mind = match work.node.role.as_deref() {
            Some("model") => Mind::Model,
            Some("program") => Mind::Program,
            _ => Mind::OneCall,
        };
        let shell = self.shell.as_ref().expect("only a lead starts agents");
        let base = shell.lead.job().tasks[&key.task_id].base();
        let run = RunId {
            reopened: base.times,
            first_step: base.steps,
            round: if mind == Mind::Model { 0 } else { plan.round },
        };
        self.check_start(key.task_id, run)?;
        let steps = work.history.steps.iter().filter(|step| step.round == plan.round);
        let agent = Agent {
            key,
            mind,
            run,
            round: plan.round,
            script: self.script_of(work)?,
            past: steps.map(|step| self.recorded(step)).collect::<Result<_, _>>()?,
            seq: plan.next_seq,
            action: None,
            is_fresh: true,
            is_sending: false,
            last_write: None,
        };
        if let Some(effect) = undone_by(&agent.script[0].args) {
            self.receivers.effects[effect].undo_tasks.insert(key.task_id);
        }
        self.agents.insert(no, agent);
        self.choose_step(no);
        Ok(())
    }

    fn draw_review(&mut self, subject: &ReviewSubject, round: u32) -> Review {
        let flaw = self.strikes(self.scenario.mischief).then(|| Violation {
            reason: ReasonCode::QuoteNotFound,
            detail: String::new(),
        });
        Review {
            artifact_id: subject.artifact_id,
            version: subject.version(),
            round,
            violations: Vec::from_iter(flaw),
            score_milli: None,
            merged_with: None,
        }
    }

    /// Returns the writes of a task, which are the same for each of its agents.
    fn script_of(&self, work: &WorkerTask) -> Result<Vec<ToolCall>, Breach> {
        if let (Some(tool), Some(args), Some(result)) = (
            &work.node.tool,
            work.node_outputs.get("args"),
            work.node_outputs.get("result"),
        ) {
            let args: Value = read(&self.store, args.body)?;
            let undoes: Value = read(&self.store, result.body)?;
            return Ok(vec![call_of(
                tool,
                json!({"amount": args["amount"], "undoes": undoes}),
            )]);
        }
        let bytes = work.task_id.as_bytes().iter();
        let mut dice = Dice::new(bytes.fold(0, |seed, byte| seed << 8 | u64::from(*byte)));
        let length = if work.node.tool.is_some() {
            1
        } else {
            dice.between(1, 4)
        };
        let mut script: Vec<ToolCall> = Vec::new();
        for order in 0..length {
            let tool = work.node.tool.as_deref().unwrap_or(dice.pick(&WRITES));
            let call = call_of(
                tool,
                json!({"order": order, "amount": dice.between(1, AMOUNT_MAX)}),
            );
            script.push(script.last().filter(|_| dice.one_in(5)).cloned().unwrap_or(call));
        }
        Ok(script)
    }

    fn recorded(&self, step: &StepRecord) -> Result<(Action, bool), Breach> {
        let call = read(&self.store, step.request)?;
        Ok(match step.kind {
            StepKind::Model { .. } => (Action::Reply(call), true),
            StepKind::Tool { ok, .. } => (Action::Call(call), ok),
        })
    }

    fn agent(&mut self, no: AgentNo) -> &mut Agent {
        self.agents.get_mut(&no).expect("only running agents get events")
    }

    /// Reserves an agent's next step, or ends the agent.
    fn choose_step(&mut self, no: AgentNo) {
        let misbehaves = self.strikes(self.scenario.mischief);
        let choice = self.dice.index(12);
        let agent = self.agent(no);
        let deviates = std::mem::take(&mut agent.is_fresh) && misbehaves && agent.mind == Mind::Program;
        let action = match (
            agent.mind,
            agent.past.last(),
            agent.script.get(agent.writes_made()),
        ) {
            (_, Some((Action::Reply(call), _)), _) => Action::Call(call.clone()),
            (Mind::OneCall, Some((_, false)), _) => return self.fail(no, ReasonCode::ProgramFailed),
            (Mind::Model, Some(_), _) if misbehaves && choice < 6 => {
                return self.fail(no, ReasonCode::Stalled);
            }
            (Mind::Program, Some(_), _) if misbehaves && choice < 2 => {
                return self.fail(no, ReasonCode::ProgramFailed);
            }
            (_, _, None) => return self.post(no),
            (Mind::Model, ..) => Action::Reply(agent.script[choice % agent.script.len()].clone()),
            _ if deviates && choice < 4 => return self.post(no),
            _ if deviates && choice < 9 => Action::Call(call_of(READ, json!({}))),
            (_, _, Some(call)) if deviates => {
                let args = json!({"other": agent.writes_made(), "amount": call.args["amount"]});
                Action::Call(call_of(&call.tool, args))
            }
            (_, _, Some(call)) => Action::Call(call.clone()),
        };
        agent.action = Some(action);
        let wanted = Reservation {
            step_id: agent.step_id(),
            amount: TOOL_COST,
            floor: None,
        };
        self.occasions.note_if(deviates, "program deviated");
        self.say(no, AgentEvent::Reserve(wanted));
    }

    pub(super) fn on_order(&mut self, no: AgentNo, order: AgentCommand) -> Result<(), Breach> {
        match order {
            AgentCommand::Granted(_) if self.agent(no).call().is_some_and(|call| call.tool != READ) => {
                self.state_intent(no);
            }
            AgentCommand::Granted(_) => self.record_step(no, Ok(())),
            AgentCommand::Refused(_, dimension) => self.fail(no, ReasonCode::BudgetExhausted(dimension)),
            AgentCommand::Durable(_) => self.choose_step(no),
            AgentCommand::Call(CallOrder::Wait(wait_ms)) => self.schedule.after(wait_ms, Event::Wake(no)),
            AgentCommand::Call(CallOrder::Stop) => self.say(no, AgentEvent::Stopped),
            AgentCommand::Call(CallOrder::Write { step, key, edit }) => {
                self.write(no, step, key, edit.as_deref());
            }
            AgentCommand::Call(
                CallOrder::Return { output, stored } | CallOrder::Replay { output, stored, .. },
            ) => {
                stored
                    .map(|digest| read::<Value>(&self.store, digest))
                    .transpose()?;
                let agent = &self.agents[&no];
                let call = agent.call().expect("an order concerns a call");
                self.check_result(agent.key.task_id, agent.call_id(call), call, &output)?;
                self.record_step(no, if output.ok { Ok(()) } else { Err(output.text) });
            }
            order => unreachable!("these agents never ask for {order:?}"),
        }
        Ok(())
    }

    pub(super) fn state_intent(&mut self, no: AgentNo) {
        let agent = self.agent(no);
        let call = agent.call().expect("only a call has an intent");
        let intent = CallIntent {
            routes: std::collections::BTreeMap::new(),
            loaded: None,
            following: Vec::new(),
            declared_step: None,
            call_id: agent.call_id(call),
            call: Arc::new(call.clone()),
            reason: "the script says so".to_owned(),
            refusal: None,
            question: None,
        };
        self.say(no, AgentEvent::CallRequested(Arc::new(intent)));
        self.invite_intervention();
    }

    /// Sometimes has an operator intervene within the next few messages.
    fn invite_intervention(&mut self) {
        if self.strikes(self.scenario.intervention) {
            let delay_ms = self.dice.between(0, 2 * self.scenario.delay_ms_max);
            self.schedule.after(delay_ms, Event::Intervention);
        }
    }

    fn write(&mut self, no: AgentNo, step: WriteStep, key: ToolCallId, edit: Option<&Value>) {
        let sent_ms = self.now_ms();
        let agent = self.agent(no);
        agent.is_sending = true;
        let call = agent.call().expect("an order concerns a call");
        let request = WriteRequest {
            key,
            args: edit.unwrap_or(&call.args).clone(),
            sender: no,
            sent_ms,
            task_id: agent.key.task_id,
            run: agent.run,
            call_id: agent.call_id(call),
            call: call.clone(),
            times_intended: agent.times_intended(call),
            model_round: (agent.mind == Mind::Model).then_some(agent.round),
        };
        agent.last_write = Some(request.call_id);
        match step {
            WriteStep::Send => self.send(request),
            WriteStep::Probe => self.probe(&request),
        }
        self.invite_intervention();
    }

    pub(super) fn on_outcome(&mut self, no: AgentNo, outcome: WriteOutcome) {
        self.agent(no).is_sending = false;
        self.say(no, AgentEvent::WriteAttempted(outcome));
    }

    fn record_step(&mut self, no: AgentNo, outcome: Result<(), String>) {
        let agent = self.agent(no);
        let ok = outcome.is_ok();
        let action = agent.action.take().expect("a step was reserved");
        let (kind, request) = match &action {
            Action::Reply(call) => {
                let model = "sim/chance".to_owned();
                let counted = TokenCountSource::Provider;
                let alias = None;
                (
                    StepKind::Model {
                        model,
                        counted,
                        alias,
                    },
                    blob_of(call),
                )
            }
            Action::Call(call) => {
                let call_id = agent.call_id(call);
                let tool = call.tool.clone();
                (StepKind::Tool { call_id, tool, ok }, blob_of(call))
            }
        };
        let answer = blob_of(&outcome.err());
        let step = Box::new(StepRecord {
            step_id: agent.step_id(),
            seq: agent.seq,
            phase: StepPhase::Work,
            round: agent.round,
            kind,
            request: request.digest(),
            answer: answer.digest(),
            cost: TOOL_COST,
            details: None,
        });
        agent.past.push((action, ok));
        agent.seq += 1;
        let blobs = vec![request, answer];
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

    fn post(&mut self, no: AgentNo) {
        let shell = self.shell.as_ref().expect("an agent has a lead");
        let agent = &self.agents[&no];
        let owner = agent.key.task_id;
        let body = Blob::new(format!("work of agent {no}").into_bytes());
        let newest = shell.lead.job().tasks[&owner].versions.last();
        let version = Arc::new(ArtifactVersion {
            artifact_id: ArtifactId::derive(owner, "work"),
            name: "work".to_owned(),
            version: newest.map_or(0, |newest| newest.version) + 1,
            parent: newest.map(|newest| newest.body),
            body: body.digest(),
            bytes: body.bytes().len() as u64,
            owner,
            key: ToolCallId::derive(agent.step_id(), "post", &no.to_string()),
            contract: "text".to_owned(),
            model: "sim/chance".to_owned(),
            trust: ContentTrust::Internal,
            change: None,
        });
        let lessons = Vec::new();
        self.say(
            no,
            AgentEvent::Posted {
                edit: None,
                version,
                body,
                lessons,
            },
        );
    }

    fn fail(&mut self, no: AgentNo, reason: ReasonCode) {
        let failure = AgentFailure {
            reason,
            detail: String::new(),
            concerns_job: false,
        };
        self.say(no, AgentEvent::Failed { failure });
    }

    /// Ends an agent without a last report. The news may overtake its earlier reports.
    pub(super) fn crash_agent(&mut self, no: AgentNo) {
        let Some(agent) = self.agents.remove(&no) else {
            return;
        };
        self.occasions
            .note_if(agent.is_sending, "agent crashed with a write in flight");
        let delay_ms = self.delay_ms();
        let detail = "simulated".to_owned();
        self.input_after(
            delay_ms,
            LeadInput::Crashed {
                agent: agent.key,
                detail,
            },
        );
    }

    /// Cuts off every agent, as an operator's kill does.
    pub(super) fn kill_agents(&mut self) {
        let hold = Hold {
            scope: WorkScope::Effects,
            tenant: None,
            by: "ann".to_owned(),
            because: String::new(),
            since: Timestamp(self.now_ms()),
            warning: None,
        };
        for (no, agent) in std::mem::take(&mut self.agents) {
            self.occasions
                .note_if(agent.is_sending, "kill with a write in flight");
            if let Some(shell) = &mut self.shell {
                shell.killed.extend(agent.last_write);
            }
            self.report(
                no,
                agent.key,
                AgentEvent::Blocked(Box::new(Blocker::Hold(hold.clone()))),
            );
        }
    }

    fn say(&mut self, no: AgentNo, news: AgentEvent) {
        let from = self.agent(no).key;
        if news.is_final() {
            self.agents.remove(&no);
        }
        self.report(no, from, news);
    }

    fn report(&mut self, no: AgentNo, from: AgentKey, event: AgentEvent) {
        let delay_ms = self.delay_ms();
        let input = Box::new(LeadInput::Report(AgentReport { from, event }));
        let lead = self.shell.as_ref().expect("an agent has a lead").no;
        self.schedule
            .send(Channel::ToLead(no), delay_ms, Event::Input(lead, input));
    }
}
