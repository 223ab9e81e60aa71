//! Simulated agents that call a model and the lead's tools. Their steps and results depend only on their task.

use std::sync::Arc;

use anthill_actors::agent::{AgentCommand, AgentEvent, AgentFailure, AgentKey, AgentReport, Reservation};
use anthill_actors::dispatch::{CallIntent, CallOrder};
use anthill_contracts::digest::Blob;
use anthill_contracts::id::{ArtifactId, StepId, TaskId, ToolCallId};
use anthill_contracts::job::artifact::{ArtifactVersion, ContentTrust, Review};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::step::{StepKind, StepPhase, StepRecord};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::model::TokenCountSource;
use anthill_contracts::ports::tool::ToolCall;
use anthill_supervisors::lead::machine::{AgentAssignment, AgentTask, LeadInput};
use serde_json::{Value, json};

use super::workers::{WORKER_ROLE, Worker};
use super::world::{Event, World};
use crate::agent::blob_of;
use crate::rng::Dice;
use crate::scenario::TOOL_COST;
use crate::schedule::{AgentNo, Channel};

/// Output tokens that a model call reserves, and that it uses.
pub(super) const TOKENS: (u64, u64) = (100, 40);

/// A running agent.
#[derive(Debug)]
pub(super) struct Agent {
    pub(super) key: AgentKey,
    /// Its tool calls; `None` asks the model.
    script: Vec<Option<ToolCall>>,
    /// Its work; `None` fails.
    answer: Option<String>,
    pub(super) seq: u32,
    /// Its calls, if it is a worker.
    pub(super) worker: Option<Worker>,
    pub(super) is_asking: bool,
    is_relay: bool,
}

impl Agent {
    fn step_id(&self) -> StepId {
        StepId::derive(self.key.task_id, self.seq)
    }

    fn call(&self) -> Option<(ToolCallId, ToolCall)> {
        self.call_at(self.seq)
    }

    fn call_at(&self, seq: u32) -> Option<(ToolCallId, ToolCall)> {
        let call = self.script.get(seq as usize)?.clone()?;
        Some((
            ToolCallId::derive(StepId::derive(self.key.task_id, seq), &call.tool, ""),
            call,
        ))
    }
}

pub(super) const fn model_call(tokens_out: u64) -> Amount {
    Amount {
        tokens_out,
        steps: 1,
        ..Amount::ZERO
    }
}

fn script_of(role: &str, dice: &mut Dice) -> Vec<Option<ToolCall>> {
    let parts = dice.between(1, 3);
    let mut call = |tool: &str, mut args: Value| {
        if tool != "leader" && tool != "append_artifact" {
            args["wait_seconds"] = dice.pick(&[0.2, 600.0, 600.0]).into();
        }
        let call = String::new();
        let tool = tool.to_owned();
        Some(ToolCall { call, tool, args })
    };
    match role {
        "scribe" => vec![
            None,
            call("append_artifact", json!({ "name": "log", "text": "ENTRY" })),
            call("lock", json!({ "name": "door", "hold_seconds": 0.3 })),
            None,
        ],
        "parent" | "chief" | "sublead" => {
            let calls = (0..parts).map(|_| call("delegate", json!({ "task": "a part" })));
            [None].into_iter().chain(calls).chain([None]).collect()
        }
        "watcher" => vec![call("subscribe", json!({ "node": "n0", "item": "a" })), None],
        "peer" => vec![
            call("lock", json!({ "name": "door", "hold_seconds": 0.3 })),
            None,
            call("lock", json!({ "name": "door", "release": true })),
            call("leader", json!({ "name": "group" })),
            call("barrier", json!({ "name": "meet", "parties": 3 })),
            call("vote", json!({ "name": "way", "voters": 3, "choice": "CHOICE" })),
        ],
        _ => vec![None],
    }
}

impl World {
    fn dice_of(&self, task_id: TaskId) -> Dice {
        let bytes = task_id.as_bytes().iter();
        Dice::new(bytes.fold(self.seed, |seed, byte| seed.rotate_left(8) ^ u64::from(*byte)))
    }

    pub(super) fn start_agent(&mut self, plan: &AgentAssignment) {
        self.started += 1;
        let (no, key, mut dice) = (self.started, plan.key, self.dice_of(plan.key.task_id));
        let work = match &plan.task {
            AgentTask::Work(work) => work,
            AgentTask::Review(task) => {
                let review = Review {
                    artifact_id: task.subject.artifact_id,
                    version: task.subject.version(),
                    round: plan.round,
                    violations: Vec::new(),
                    score_milli: Some(dice.pick(&[300, 600, 1_000])),
                    merged_with: None,
                };
                return self.report(no, key, AgentEvent::Reviewed { review });
            }
            AgentTask::Plan(_) => unreachable!("no model plans these jobs"),
        };
        let role = work.node.role.as_deref().unwrap_or_default();
        let mut script = script_of(role, &mut dice);
        let answer = match role {
            "picker" => json!({ "choice": dice.between(0, 3) }).to_string(),
            _ => dice.pick(&["a", "a", "b", "c"]).to_owned(),
        };
        for choice in script
            .iter_mut()
            .flatten()
            .filter_map(|call| call.args.get_mut("choice"))
        {
            *choice = answer.as_str().into();
        }
        for text in script
            .iter_mut()
            .flatten()
            .filter_map(|call| call.args.get_mut("text"))
        {
            *text = key.task_id.to_string().into();
        }
        let relayed = self
            .lead
            .as_ref()
            .and_then(|lead| lead.job().children.call_of(key.task_id));
        if let Some(relayed) = relayed {
            script = vec![None; plan.next_seq as usize];
            script.push(Some(ToolCall {
                call: String::new(),
                tool: relayed.tool.clone(),
                args: relayed.args.clone().into(),
            }));
        }
        let fails = work.node.part.is_some() && dice.one_in(8);
        let agent = Agent {
            key,
            script,
            answer: (!fails).then_some(answer),
            seq: plan.next_seq,
            worker: (role == WORKER_ROLE).then(|| {
                Worker::new(
                    key.task_id,
                    dice.between(2, 6),
                    &work.history.steps,
                    plan.next_seq,
                    &mut self.dice,
                )
            }),
            is_asking: false,
            is_relay: relayed.is_some(),
        };
        self.agents.insert(no, agent);
        self.next_step(no);
    }

    fn next_step(&mut self, no: AgentNo) {
        let agent = &self.agents[&no];
        if agent.worker.is_some() {
            return self.continue_worker(no);
        }
        let Some(call) = agent.script.get(agent.seq as usize) else {
            return self.conclude(no);
        };
        let amount = if call.is_some() {
            TOOL_COST
        } else {
            model_call(TOKENS.0)
        };
        let wanted = Reservation {
            step_id: agent.step_id(),
            amount,
            floor: None,
        };
        self.say(no, AgentEvent::Reserve(wanted));
    }

    pub(super) fn conclude(&mut self, no: AgentNo) {
        let agent = &self.agents[&no];
        let news = match &agent.answer {
            _ if agent.is_relay => AgentEvent::Stopped,
            Some(answer) => posted(agent, answer),
            None => failed(ReasonCode::ContractViolation),
        };
        self.say(no, news);
    }

    pub(super) fn on_order(&mut self, no: AgentNo, order: AgentCommand) {
        let agent = self.agents.get_mut(&no).expect("only running agents get orders");
        if agent.worker.is_some() {
            return self.on_worker_order(no, &order);
        }
        match (order, agent.call()) {
            (AgentCommand::Granted(_), Some((call_id, call))) => {
                let following = (agent.seq + 1..)
                    .map_while(|seq| agent.call_at(seq).filter(|(_, call)| call.tool == "delegate"));
                let intent = CallIntent {
                    routes: std::collections::BTreeMap::new(),
                    loaded: None,
                    following: following.collect(),
                    call_id,
                    call: Arc::new(call),
                    declared_step: None,
                    reason: String::new(),
                    refusal: None,
                    question: None,
                };
                self.say(no, AgentEvent::CallRequested(Arc::new(intent)));
            }
            (AgentCommand::Granted(step_id), None) => self.say(no, AgentEvent::SendingRequest(step_id)),
            (AgentCommand::MaySend(_), _) => {
                agent.is_asking = true;
                self.oracle.bill(agent.key.task_id, TOKENS.1);
                self.schedule
                    .after(self.dice.between(1, 300), (self.epoch, Event::Reply(no)));
            }
            (AgentCommand::Refused(_, dimension), _) => {
                self.oracle.note_if(true, "refused by a budget");
                self.say(no, failed(ReasonCode::BudgetExhausted(dimension)));
            }
            (AgentCommand::Durable(_), _) => self.next_step(no),
            (AgentCommand::Call(CallOrder::Stop), _) => self.say(no, AgentEvent::Stopped),
            (AgentCommand::Call(CallOrder::Return { output, .. }), _) => self.record_step(no, output.ok),
            (AgentCommand::Call(CallOrder::Recorded(_)), _) => self.record_step(no, true),
            (order, _) => unreachable!("these agents never ask for {order:?}"),
        }
    }

    pub(super) fn record_step(&mut self, no: AgentNo, ok: bool) {
        let agent = self.agents.get_mut(&no).expect("only running agents take steps");
        let called = agent
            .call()
            .map(|(call_id, ToolCall { tool, .. })| (StepKind::Tool { call_id, tool, ok }, TOOL_COST));
        let news = taken(
            agent.step_id(),
            agent.seq,
            called.unwrap_or_else(asked),
            blob_of(&agent.seq),
        );
        agent.seq += 1;
        agent.is_asking = false;
        self.say(no, news);
    }

    /// Ends an agent without a last report. The news may overtake its earlier reports.
    pub(super) fn end_agent(&mut self, no: AgentNo) {
        if let Some(Agent { key: agent, .. }) = self.agents.remove(&no) {
            self.input_after(
                0,
                LeadInput::Crashed {
                    agent,
                    detail: "simulated".to_owned(),
                },
            );
        }
    }

    pub(super) fn say(&mut self, no: AgentNo, news: AgentEvent) {
        let from = self.agents[&no].key;
        if news.is_final() {
            self.agents.remove(&no);
        }
        self.report(no, from, news);
    }

    fn report(&mut self, no: AgentNo, from: AgentKey, event: AgentEvent) {
        self.send(
            Channel::ToLead(no),
            Event::Input(Box::new(LeadInput::Report(AgentReport { from, event }))),
        );
    }
}

fn posted(agent: &Agent, answer: &str) -> AgentEvent {
    let owner = agent.key.task_id;
    let body = Blob::new(answer.as_bytes().to_vec());
    let version = Arc::new(ArtifactVersion {
        artifact_id: ArtifactId::derive(owner, "work"),
        name: "work".to_owned(),
        version: 1,
        parent: None,
        body: body.digest(),
        bytes: answer.len() as u64,
        owner,
        key: ToolCallId::derive(agent.step_id(), "post", ""),
        contract: "text".to_owned(),
        model: "sim/chance".to_owned(),
        trust: ContentTrust::Internal,
        change: None,
    });
    AgentEvent::Posted {
        edit: None,
        version,
        body,
        lessons: Vec::new(),
    }
}

/// Returns the kind and the cost of a model call.
pub(super) fn asked() -> (StepKind, Amount) {
    let kind = StepKind::Model {
        model: "sim/chance".to_owned(),
        counted: TokenCountSource::Provider,
        alias: None,
    };
    (kind, model_call(TOKENS.1))
}

pub(super) fn taken(step_id: StepId, seq: u32, (kind, cost): (StepKind, Amount), body: Blob) -> AgentEvent {
    let step = Box::new(StepRecord {
        step_id,
        seq,
        phase: StepPhase::Work,
        round: 0,
        kind,
        request: body.digest(),
        answer: body.digest(),
        cost,
        details: None,
    });
    AgentEvent::StepTaken {
        step,
        blobs: vec![body],
        edit: None,
        next: None,
    }
}

pub(super) fn failed(reason: ReasonCode) -> AgentEvent {
    let detail = String::new();
    let concerns_job = false;
    AgentEvent::Failed {
        failure: AgentFailure {
            reason,
            detail,
            concerns_job,
        },
    }
}
