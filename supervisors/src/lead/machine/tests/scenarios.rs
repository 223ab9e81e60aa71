//! Step-by-step regression tests for bugs that the simulator found. Its seeds cannot serve as such, because their
//! histories change whenever it is extended.

use anthill_actors::agent::{AgentCommand, AgentEvent, AgentKey, AgentKind, AgentReport, Reservation};
use anthill_actors::planner::PROPOSALS_MAX;
use anthill_contracts::id::{JobId, NodeId, StepId};
use anthill_contracts::job::budget::{Amount, Millis};
use anthill_contracts::job::plan::{NodeKind, PlanNode};
use anthill_contracts::job::step::{StepKind, StepPhase, StepRecord};
use anthill_contracts::ports::model::TokenCountSource;
use anthill_contracts::ports::store::JobStatus;

use super::*;
use crate::lead::machine::tasks::phases::TaskPhase;

/// A lead whose journal is always durable, with everything that it ever said.
struct Told {
    lead: Lead,
    /// What its next steps are given.
    cx: LeadContext,
    events: Vec<JobEvent>,
    steps: Vec<LeadAction>,
}

impl Told {
    /// A lead over earlier events.
    fn over(earlier: &[JobEvent]) -> Self {
        let mut job = BudgetedJob::new(JobId::new(1, 1));
        for event in earlier {
            job.apply(event);
        }
        Self {
            lead: Lead::new(job, 0, Arc::clone(crate::testing::roles())),
            cx: LeadContext::default(),
            events: Vec::new(),
            steps: Vec::new(),
        }
    }

    fn begin(&mut self, budget: BudgetLimits, topup: Option<BudgetLimits>) {
        self.begin_job(
            serde_json::json!({"name": "t", "goal": "why?", "budget": budget}),
            topup,
        );
    }

    fn begin_job(&mut self, spec: serde_json::Value, topup: Option<BudgetLimits>) {
        let node_id = NodeId::new(1, 1);
        let epoch = self.lead.job().epoch + 1;
        let spec = Some(Arc::new(serde_json::from_value(spec).expect("the spec is valid")));
        self.hear(LeadInput::Start(RunStart {
            node_id,
            epoch,
            spec,
            bundle: Vec::new(),
            topup,
            invalid: None,
            request: None,
        }));
        let items = Vec::new();
        let body = Blob::new(b"listing".to_vec());
        let listed = Ok(InputListing {
            items,
            documents: 0,
            body,
            texts: VecDeque::new(),
        });
        self.hear(LeadInput::InputsListed { listed });
    }

    fn hear(&mut self, input: LeadInput) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let mut out = Vec::new();
            self.lead.step(self.cx, input, &mut out);
            assert_eq!(self.lead.check(), Ok(()));
            for step in out {
                match step {
                    LeadAction::Append { seq, events, .. } => {
                        self.events.extend(events.iter().cloned());
                        inputs.push_back(LeadInput::Appended { seq });
                    }
                    LeadAction::LookUpMemo(lookup) => {
                        let task_id = lookup.task_id;
                        inputs.push_back(LeadInput::MemoLookedUp {
                            task_id,
                            key: None,
                            memo: None,
                        });
                    }
                    LeadAction::PinSnapshot { .. } => {
                        inputs.push_back(LeadInput::SnapshotPinned { cut: None });
                    }
                    LeadAction::Recall { key, .. } => {
                        inputs.push_back(LeadInput::Recalled { key, receipt: None });
                    }
                    other => self.steps.push(other),
                }
            }
        }
    }

    fn report(&mut self, from: AgentKey, event: AgentEvent) {
        self.hear(LeadInput::Report(AgentReport { from, event }));
    }

    fn started(&self) -> Vec<AgentKey> {
        let started = self.steps.iter().filter_map(|step| match step {
            LeadAction::StartAgent(plan) => Some(plan.key),
            _ => None,
        });
        started.collect()
    }

    fn status(&self) -> JobStatus {
        self.lead.job().status
    }
}

fn node(id: &str, kind: NodeKind, deps: &[&str]) -> PlanNode {
    PlanNode {
        role: Some("generalist".to_owned()),
        deps: deps.iter().map(|dep| (*dep).to_owned()).collect(),
        ..PlanNode::new(id, kind)
    }
}

fn templated(nodes: Vec<PlanNode>) -> LeadInput {
    let plan = Some((Plan::from_iter(nodes), "template:test".to_owned()));
    LeadInput::PlanMade {
        plan,
        reasons: Vec::new(),
    }
}

/// The first step of an agent, with the one body of its question and answer.
fn taken(agent: AgentKey, cost: Amount) -> (StepRecord, Blob) {
    let body = Blob::new(b"answer".to_vec());
    let step = StepRecord {
        step_id: StepId::derive(agent.task_id, 0),
        seq: 0,
        phase: StepPhase::Work,
        round: 0,
        kind: StepKind::Model {
            model: "test".to_owned(),
            counted: TokenCountSource::Provider,
            alias: None,
        },
        request: body.digest(),
        answer: body.digest(),
        cost,
        details: None,
    };
    (step, body)
}

fn failed(reason: ReasonCode) -> AgentEvent {
    let failure = AgentFailure {
        reason,
        detail: String::new(),
        concerns_job: false,
    };
    AgentEvent::Failed { failure }
}

fn worker(node: &str) -> AgentKey {
    let task_id = TaskId::derive(JobId::new(1, 1), node, None);
    AgentKey {
        task_id,
        attempt: 1,
        kind: AgentKind::Worker,
    }
}

/// A loop of n steps waited for 2 n syncs: one for each record and one for each reservation.
#[test]
fn step_and_next_reservation_share_a_frame() {
    let mut told = Told::over(&[]);
    told.begin(BudgetLimits::default(), None);
    told.hear(templated(vec![node("answer", NodeKind::Agent, &[])]));
    let from = worker("answer");
    let amount = Amount {
        steps: 1,
        ..Amount::ZERO
    };
    let step_id = StepId::derive(from.task_id, 0);
    told.report(
        from,
        AgentEvent::Reserve(Reservation {
            step_id,
            amount,
            floor: None,
        }),
    );
    let frames = told.lead.seq();
    let orders = told.steps.len();
    let (step, body) = taken(from, amount);
    let next_id = StepId::derive(from.task_id, 1);
    let next = Some(Reservation {
        step_id: next_id,
        amount,
        floor: None,
    });
    told.report(
        from,
        AgentEvent::StepTaken {
            step: Box::new(step),
            blobs: vec![body],
            edit: None,
            next,
        },
    );
    assert_eq!(told.lead.seq(), frames + 1);
    let orders = told.steps[orders..].iter().map(|step| match step {
        LeadAction::SendCommand(_, order) => order.clone(),
        other => panic!("an order is expected, not {other:?}"),
    });
    let expected = [AgentCommand::Durable(step_id), AgentCommand::Granted(next_id)];
    assert_eq!(orders.collect::<Vec<_>>(), expected);
}

#[test]
fn a_local_read_takes_one_frame_unless_it_is_slow() {
    for (is_slow, frames_per_step) in [(false, 1), (true, 2)] {
        let mut told = Told::over(&[]);
        told.begin(BudgetLimits::default(), None);
        told.hear(templated(vec![node("answer", NodeKind::Agent, &[])]));
        let from = worker("answer");
        let amount = Amount {
            steps: 1,
            ..Amount::ZERO
        };
        let step_id = StepId::derive(from.task_id, 0);
        let frames = told.lead.seq();
        told.report(
            from,
            AgentEvent::ReserveRead(Reservation {
                step_id,
                amount,
                floor: None,
            }),
        );
        let granted = told.steps.last();
        assert!(
            matches!(granted, Some(LeadAction::SendCommand(_, AgentCommand::Granted(id))) if *id == step_id)
        );
        assert_eq!((told.lead.seq(), told.lead.has_buffered_events()), (frames, true));
        if is_slow {
            told.hear(LeadInput::Flush);
        }
        let (step, body) = taken(from, amount);
        told.report(
            from,
            AgentEvent::StepTaken {
                step: Box::new(step),
                blobs: vec![body],
                edit: None,
                next: None,
            },
        );
        assert_eq!(told.lead.seq(), frames + frames_per_step);
        assert!(told.lead.is_synced() && !told.lead.has_buffered_events());
    }
}

/// The quota was used up while another worker's call was under way; the call was paid for and its answer lost.
#[test]
fn in_flight_call_is_recorded_despite_exhausted_quota() {
    let mut told = Told::over(&[]);
    told.begin(BudgetLimits::default(), None);
    let nodes = vec![
        node("one", NodeKind::Agent, &[]),
        node("other", NodeKind::Agent, &[]),
        node("third", NodeKind::Agent, &[]),
    ];
    told.hear(templated(nodes));
    let (one, other, third) = (worker("one"), worker("other"), worker("third"));
    let amount = Amount {
        steps: 1,
        ..Amount::ZERO
    };
    let step_id = StepId::derive(other.task_id, 0);
    told.report(
        other,
        AgentEvent::Reserve(Reservation {
            step_id,
            amount,
            floor: None,
        }),
    );
    let failure = AgentFailure {
        reason: ReasonCode::ModelError,
        detail: "AH0308: the quota of this month is used up".to_owned(),
        concerns_job: true,
    };
    told.report(
        one,
        AgentEvent::Failed {
            failure: failure.clone(),
        },
    );
    assert_eq!(told.status(), JobStatus::Running, "a call is under way");
    assert!(
        !told
            .steps
            .iter()
            .any(|step| matches!(step, LeadAction::StopAgents))
    );
    let refused = StepId::derive(third.task_id, 0);
    told.report(
        third,
        AgentEvent::Reserve(Reservation {
            step_id: refused,
            amount,
            floor: None,
        }),
    );
    let last = told.steps.last();
    let is_refused = matches!(last, Some(LeadAction::SendCommand(key, AgentCommand::Refused(id, _))) if *key == third && *id == refused);
    assert!(is_refused, "nothing more is asked: {last:?}");
    told.report(third, failed(ReasonCode::BudgetExhausted(Dimension::Steps)));
    let (step, body) = taken(other, amount);
    told.report(
        other,
        AgentEvent::StepTaken {
            step: Box::new(step),
            blobs: vec![body],
            edit: None,
            next: None,
        },
    );
    told.report(other, AgentEvent::Failed { failure });
    let job = told.lead.job();
    assert_eq!(
        (job.status, job.reason, job.detail.as_str()),
        (
            JobStatus::Paused,
            Some(ReasonCode::ModelError),
            "AH0308: the quota of this month is used up"
        )
    );
    assert_eq!(job.spent.steps, 1, "the answer that was paid for is on record");
    assert!(
        job.tasks.values().all(|task| !task.status.is_terminal()),
        "each is tried again"
    );
}

/// The provider failed while a cancelled job's agents were being stopped; the job ended paused.
#[test]
fn cancel_takes_precedence_over_provider_failure() {
    let mut told = Told::over(&[]);
    told.begin(BudgetLimits::default(), None);
    told.hear(templated(vec![node("answer", NodeKind::Agent, &[])]));
    told.hear(LeadInput::Cancel);
    let failure = AgentFailure {
        reason: ReasonCode::ModelError,
        detail: String::new(),
        concerns_job: true,
    };
    told.report(worker("answer"), AgentEvent::Failed { failure });
    told.hear(LeadInput::AgentsStopped);
    assert_eq!(told.status(), JobStatus::Cancelled);
}

/// A resumed lead launched an empty map before the broken node that it needs, because it comes first in the plan, and
/// took it for sound.
#[test]
fn resumed_lead_starts_no_dependents_of_failed_tasks() {
    let mut first = Told::over(&[]);
    first.begin(BudgetLimits::default(), None);
    first.hear(templated(vec![
        node("again", NodeKind::Map, &["empty"]),
        node("empty", NodeKind::Map, &["answer"]),
        node("answer", NodeKind::Agent, &[]),
        node("other", NodeKind::Agent, &[]),
        node("last", NodeKind::Reduce, &["again", "other"]),
    ]));
    first.report(worker("answer"), failed(ReasonCode::ContractViolation));
    first.hear(LeadInput::Flush);
    let mut resumed = Told::over(&first.events);
    resumed.begin(BudgetLimits::default(), None);
    let other = AgentKey {
        attempt: 2,
        ..worker("other")
    };
    assert_eq!(resumed.started(), [other]);
    resumed.report(other, AgentEvent::Finished);
    assert_eq!(
        resumed.started(),
        [other],
        "`last` needs what `answer` did not give"
    );
    assert_eq!(resumed.status(), JobStatus::Failed);
}

/// The planner failed while the job was about to pause; the resumed job began the ended task again.
#[test]
fn failed_planning_is_not_restarted() {
    let mut first = Told::over(&[]);
    let wall = |seconds: u64| BudgetLimits {
        wall: Some(Millis(seconds * 1000)),
        ..BudgetLimits::default()
    };
    first.begin(wall(1), None);
    first.hear(LeadInput::PlanMade {
        plan: None,
        reasons: Vec::new(),
    });
    first.hear(LeadInput::WallTimeExhausted);
    let planner = AgentKey {
        task_id: TaskId::planning(JobId::new(1, 1)),
        attempt: 1,
        kind: AgentKind::Planner,
    };
    first.report(planner, failed(ReasonCode::ContractViolation));
    first.hear(LeadInput::AgentsStopped);
    assert_eq!(first.status(), JobStatus::Paused);
    let mut resumed = Told::over(&first.events);
    resumed.begin(wall(1), Some(wall(60)));
    assert_eq!(resumed.status(), JobStatus::Failed);
    assert_eq!(resumed.started(), []);
}

fn reserved(told: &mut Told, from: AgentKey, amount: Amount) {
    let step_id = StepId::derive(from.task_id, 0);
    told.report(
        from,
        AgentEvent::Reserve(Reservation {
            step_id,
            amount,
            floor: None,
        }),
    );
}

const ONE_STEP: Amount = Amount {
    steps: 1,
    ..Amount::ZERO
};

const ONE_TOOL_CALL: Amount = Amount {
    tool_calls: 1,
    ..ONE_STEP
};

/// A cancelled job kept what was set aside for its steps under way.
#[test]
fn cancelled_job_releases_its_reservations() {
    let mut told = Told::over(&[]);
    told.begin(BudgetLimits::default(), None);
    told.hear(templated(vec![node("answer", NodeKind::Agent, &[])]));
    reserved(&mut told, worker("answer"), ONE_STEP);
    told.hear(LeadInput::Cancel);
    told.hear(LeadInput::AgentsStopped);
    assert_eq!(told.status(), JobStatus::Cancelled);
    assert!(told.lead.job().ledger.reserved().is_zero());
}

/// A call counted as unspent whose agent had crashed or was stopped, and one as spent that had only waited for its turn when its
/// process died.
#[test]
fn only_sent_requests_are_charged_however_agents_end() {
    let amount = Amount {
        usd_micro: 7,
        ..ONE_STEP
    };
    let crashed = |id| LeadInput::Crashed {
        agent: worker(id),
        detail: String::new(),
    };
    let ends = [
        ("crash", vec![crashed("asks"), crashed("waits")]),
        ("cancel", vec![LeadInput::Cancel, LeadInput::AgentsStopped]),
        ("stop", vec![LeadInput::Interrupt, LeadInput::AgentsStopped]),
        ("kill", Vec::new()),
    ];
    for (end, inputs) in ends {
        let mut told = Told::over(&[]);
        told.begin(BudgetLimits::default(), None);
        let nodes = ["asks", "waits"].map(|id| node(id, NodeKind::Agent, &[]));
        told.hear(templated(nodes.into()));
        reserved(&mut told, worker("asks"), amount);
        reserved(&mut told, worker("waits"), amount);
        let step_id = StepId::derive(worker("asks").task_id, 0);
        told.report(worker("asks"), AgentEvent::SendingRequest(step_id));
        let last = told.steps.last();
        let may_ask =
            matches!(last, Some(LeadAction::SendCommand(_, AgentCommand::MaySend(id))) if *id == step_id);
        assert!(may_ask, "{last:?}");
        if end == "kill" {
            told = Told::over(&told.events);
            told.begin(BudgetLimits::default(), None);
        }
        for input in inputs {
            told.hear(input);
        }
        assert_eq!(told.lead.job().spent.usd_micro, 7, "after a {end}");
    }
}

#[test]
fn claimed_work_has_one_holder_until_that_one_fails() {
    let claim = |told: &mut Told, id: &str, name: &str| {
        // After a crash or a restart it is another attempt.
        let attempt = told.lead.job().tasks[&worker(id).task_id].attempt;
        let from = AgentKey {
            attempt,
            ..worker(id)
        };
        let step_id = StepId::derive(from.task_id, 0);
        told.report(from, AgentEvent::Claim(step_id, name.to_owned()));
        match told.steps.last() {
            Some(LeadAction::SendCommand(to, AgentCommand::Claimed(_, is_won))) if *to == from => *is_won,
            last => panic!("{id} is not answered: {last:?}"),
        }
    };
    let mut told = Told::over(&[]);
    told.begin(BudgetLimits::default(), None);
    let nodes = ["one", "two"].map(|id| PlanNode {
        optional: true,
        ..node(id, NodeKind::Agent, &[])
    });
    told.hear(templated(nodes.into()));
    assert!(claim(&mut told, "one", "roof"));
    assert!(!claim(&mut told, "two", "roof"));
    assert!(claim(&mut told, "two", "cellar"));

    let mut told = Told::over(&told.events);
    told.begin(BudgetLimits::default(), None);
    assert!(!claim(&mut told, "two", "roof"), "the next lead knows");
    assert!(claim(&mut told, "one", "roof"), "its holder may ask again");
    let failure = AgentFailure {
        reason: ReasonCode::ProgramFailed,
        detail: String::new(),
        concerns_job: false,
    };
    let from = AgentKey {
        attempt: 2,
        ..worker("one")
    };
    told.report(from, AgentEvent::Failed { failure });
    assert!(claim(&mut told, "two", "roof"), "it was given back");
}

/// The calls of a job whose tokens were used up were let end; one never did, and the wall time meant nothing any more.
#[test]
fn time_limit_aborts_calls_that_a_pause_awaits() {
    let mut told = Told::over(&[]);
    let budget = BudgetLimits {
        tool_calls: Some(0),
        ..BudgetLimits::default()
    };
    told.begin(budget, None);
    told.hear(templated(vec![
        node("hangs", NodeKind::Agent, &[]),
        node("other", NodeKind::Agent, &[]),
    ]));
    reserved(&mut told, worker("hangs"), ONE_STEP);
    reserved(&mut told, worker("other"), ONE_TOOL_CALL);
    told.report(
        worker("other"),
        failed(ReasonCode::BudgetExhausted(Dimension::ToolCalls)),
    );
    assert_eq!(told.status(), JobStatus::Running);
    told.hear(LeadInput::WallTimeExhausted);
    assert!(matches!(told.steps.last(), Some(LeadAction::StopAgents)));
    told.hear(LeadInput::AgentsStopped);
    told.hear(LeadInput::PartialReady { body: None });
    assert_eq!(
        told.lead.job().reason,
        Some(ReasonCode::BudgetExhausted(Dimension::ToolCalls))
    );
}

/// The provider went away while the calls of a job without budget were let end: the pause lost its reason, and with it
/// the partial result.
#[test]
fn first_pause_reason_wins() {
    let mut told = Told::over(&[]);
    let budget = BudgetLimits {
        tool_calls: Some(0),
        ..BudgetLimits::default()
    };
    told.begin(budget, None);
    told.hear(templated(vec![
        node("fails", NodeKind::Agent, &[]),
        node("other", NodeKind::Agent, &[]),
    ]));
    reserved(&mut told, worker("fails"), ONE_STEP);
    reserved(&mut told, worker("other"), ONE_TOOL_CALL);
    let failure = AgentFailure {
        reason: ReasonCode::ModelError,
        detail: String::new(),
        concerns_job: true,
    };
    told.report(worker("fails"), AgentEvent::Failed { failure });
    told.report(
        worker("other"),
        failed(ReasonCode::BudgetExhausted(Dimension::ToolCalls)),
    );
    let first = ReasonCode::BudgetExhausted(Dimension::ToolCalls);
    assert_eq!(told.lead.job().reason, Some(first));
}

/// A model was asked for a plan while the job was being cancelled: an agent was charged that never began.
#[test]
fn stopping_job_starts_no_planner() {
    let mut told = Told::over(&[]);
    let begin = LeadInput::Start(RunStart {
        node_id: NodeId::new(1, 1),
        epoch: 1,
        spec: Some(Arc::new(
            serde_json::from_value(serde_json::json!({"name": "t", "goal": "why?"}))
                .expect("the spec is valid"),
        )),
        bundle: Vec::new(),
        topup: None,
        invalid: None,
        request: None,
    });
    told.hear(begin);
    told.lead
        .phases
        .enter(worker("answer").task_id, TaskPhase::Working(worker("answer")));
    told.hear(LeadInput::Cancel);
    let unplanned = LeadInput::PlanMade {
        plan: None,
        reasons: Vec::new(),
    };
    told.hear(unplanned);
    assert_eq!(told.lead.job().spent.agents, 0);
}

/// A job was interrupted when its last proposal had been refused; the resumed job asked for one more.
#[test]
fn job_fails_after_the_last_plan_proposal() {
    let mut earlier = Told::over(&[]);
    earlier.begin(BudgetLimits::default(), None);
    earlier.events.extend((1..=PROPOSALS_MAX).map(|proposal| {
        let reasons = vec!["it has a cycle".to_owned()];
        JobEvent::PlanRefused { proposal, reasons }
    }));
    let mut resumed = Told::over(&earlier.events);
    resumed.begin(BudgetLimits::default(), None);
    assert_eq!(resumed.status(), JobStatus::Failed);
    assert_eq!(resumed.started(), []);
}

/// Many workers set their worst cases aside at once; the first that found no room paused a job that had spent nothing.
#[test]
fn reservation_waits_for_budget_reserved_by_others() {
    let mut told = Told::over(&[]);
    let budget = BudgetLimits {
        tokens_out: Some(100),
        ..BudgetLimits::default()
    };
    told.begin(budget, None);
    told.hear(templated(vec![
        node("first", NodeKind::Agent, &[]),
        node("second", NodeKind::Agent, &[]),
    ]));
    let worst = Amount {
        tokens_out: 90,
        ..ONE_STEP
    };
    reserved(&mut told, worker("first"), worst);
    reserved(&mut told, worker("second"), worst);
    let granted = |told: &Told, node: &str| {
        let step_id = StepId::derive(worker(node).task_id, 0);
        told.steps.iter().any(
            |step| matches!(step, LeadAction::SendCommand(_, AgentCommand::Granted(granted)) if *granted == step_id),
        )
    };
    assert!(granted(&told, "first") && !granted(&told, "second"));
    told.report(worker("first"), failed(ReasonCode::ModelError));
    assert!(granted(&told, "second"), "the first one's share has come back");
    told.report(worker("second"), AgentEvent::Finished);
    assert_eq!(told.lead.job().reason, Some(ReasonCode::ModelError));
}

/// Whoever waits for budget is answered when none can come back any more.
#[test]
fn budget_wait_ends_when_no_step_is_in_flight() {
    let mut told = Told::over(&[]);
    let budget = BudgetLimits {
        steps: Some(1),
        ..BudgetLimits::default()
    };
    told.begin(budget, None);
    told.hear(templated(vec![
        node("crashes", NodeKind::Agent, &[]),
        node("waits", NodeKind::Agent, &[]),
    ]));
    reserved(&mut told, worker("crashes"), ONE_STEP);
    reserved(&mut told, worker("waits"), ONE_STEP);
    let agent = worker("crashes");
    let detail = "it is gone".to_owned();
    told.hear(LeadInput::Crashed { agent, detail });
    let refused = told
        .steps
        .iter()
        .any(|step| matches!(step, LeadAction::SendCommand(_, AgentCommand::Refused(..))));
    assert!(refused);
    told.report(
        worker("waits"),
        failed(ReasonCode::BudgetExhausted(Dimension::Steps)),
    );
    assert_eq!(told.status(), JobStatus::Paused);
}

#[test]
fn frames_in_flight_are_limited() {
    let mut lead = Lead::new(
        BudgetedJob::new(JobId::new(1, 1)),
        0,
        Arc::clone(crate::testing::roles()),
    );
    let mut appended = |input: LeadInput| {
        let mut out = Vec::new();
        lead.step(LeadContext::default(), input, &mut out);
        let frames = out.into_iter().filter_map(|step| match step {
            LeadAction::Append { seq, .. } => Some(seq),
            _ => None,
        });
        frames.collect::<Vec<u64>>()
    };
    let spec = serde_json::json!({"name": "t", "goal": "why?", "inputs": [{"path": "documents"}]});
    let begin = LeadInput::Start(RunStart {
        node_id: NodeId::new(1, 1),
        epoch: 1,
        spec: Some(Arc::new(serde_json::from_value(spec).expect("the spec is valid"))),
        bundle: Vec::new(),
        topup: None,
        invalid: None,
        request: None,
    });
    // Each of them is something to record, and no frame is durable yet.
    let inputs = [
        begin,
        templated(vec![node("answer", NodeKind::Agent, &[])]),
        LeadInput::WallTimeExhausted,
    ];
    let frames: Vec<u64> = inputs.into_iter().flat_map(&mut appended).collect();
    let most = FRAMES_AHEAD_MAX as u64;
    assert_eq!(frames, (1..=most).collect::<Vec<_>>());
    assert_eq!(appended(LeadInput::Appended { seq: 1 }), [most + 1]);
}

mod coalescing;
mod pausing;
mod proposals;
mod questions;
mod stalls;
