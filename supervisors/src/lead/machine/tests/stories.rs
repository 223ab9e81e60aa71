//! Step-by-step regression tests for bugs that the simulator found. Its seeds cannot serve as such, because their
//! histories change whenever it is extended.

use anthill_actors::agent::{AgentCommand, AgentEvent, AgentKey, AgentKind, AgentReport, Reservation};
use anthill_actors::planner::PROPOSALS_MAX;
use anthill_contracts::id::{JobId, NodeId, StepId};
use anthill_contracts::job::budget::{Amount, Millis};
use anthill_contracts::job::plan::{NodeKind, PlanNode};
use anthill_contracts::job::step::{Phase, StepKind, StepRecord};
use anthill_contracts::ports::model::Counted;
use anthill_contracts::ports::store::JobStatus;

use super::*;
use crate::lead::machine::phases::TaskPhase;

/// A lead whose journal is always durable, with everything that it ever said.
struct Told {
    lead: Lead,
    /// What its next steps are given.
    cx: Cx,
    events: Vec<JobEvent>,
    steps: Vec<LeadStep>,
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
            cx: Cx::default(),
            events: Vec::new(),
            steps: Vec::new(),
        }
    }

    fn begin(&mut self, budget: Limits, topup: Option<Limits>) {
        let spec = serde_json::json!({"name": "t", "goal": "why?", "budget": budget});
        let node_id = NodeId::new(1, 1);
        let epoch = self.lead.job().epoch + 1;
        let spec = Some(Arc::new(serde_json::from_value(spec).expect("the spec is valid")));
        self.hear(LeadInput::Begin(RunStart {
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
        let listed = Ok(Listed {
            items,
            documents: 0,
            body,
            texts: VecDeque::new(),
        });
        self.hear(LeadInput::Listed { listed });
    }

    fn hear(&mut self, input: LeadInput) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let mut out = Vec::new();
            self.lead.step(self.cx, input, &mut out);
            assert_eq!(self.lead.check(), Ok(()));
            for step in out {
                match step {
                    LeadStep::Append { seq, events, .. } => {
                        self.events.extend(events.iter().cloned());
                        inputs.push_back(LeadInput::Appended { seq });
                    }
                    LeadStep::LookUp(lookup) => {
                        let task_id = lookup.task_id;
                        inputs.push_back(LeadInput::MemoLookedUp {
                            task_id,
                            key: None,
                            memo: None,
                        });
                    }
                    LeadStep::TakeCut { .. } => inputs.push_back(LeadInput::CutTaken { cut: None }),
                    LeadStep::Recall { key, .. } => {
                        inputs.push_back(LeadInput::Recalled { key, receipt: None });
                    }
                    other => self.steps.push(other),
                }
            }
        }
    }

    fn report(&mut self, from: AgentKey, news: AgentEvent) {
        self.hear(LeadInput::Report(AgentReport { from, news }));
    }

    fn started(&self) -> Vec<AgentKey> {
        let started = self.steps.iter().filter_map(|step| match step {
            LeadStep::StartAgent(plan) => Some(plan.key),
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
    LeadInput::Templated {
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
        phase: Phase::Work,
        round: 0,
        kind: StepKind::Model {
            model: "test".to_owned(),
            counted: Counted::Provider,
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
fn the_record_of_a_step_and_the_reservation_of_the_next_share_a_frame() {
    let mut told = Told::over(&[]);
    told.begin(Limits::default(), None);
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
            bodies: vec![body],
            edit: None,
            next,
        },
    );
    assert_eq!(told.lead.seq(), frames + 1);
    let orders = told.steps[orders..].iter().map(|step| match step {
        LeadStep::Tell(_, order) => order.clone(),
        other => panic!("an order is expected, not {other:?}"),
    });
    let expected = [AgentCommand::Durable(step_id), AgentCommand::Granted(next_id)];
    assert_eq!(orders.collect::<Vec<_>>(), expected);
}

#[test]
fn a_local_read_takes_one_frame_unless_it_is_slow() {
    for (is_slow, frames_per_step) in [(false, 1), (true, 2)] {
        let mut told = Told::over(&[]);
        told.begin(Limits::default(), None);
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
        assert!(matches!(granted, Some(LeadStep::Tell(_, AgentCommand::Granted(id))) if *id == step_id));
        assert_eq!((told.lead.seq(), told.lead.has_buffered_events()), (frames, true));
        if is_slow {
            told.hear(LeadInput::Flush);
        }
        let (step, body) = taken(from, amount);
        told.report(
            from,
            AgentEvent::StepTaken {
                step: Box::new(step),
                bodies: vec![body],
                edit: None,
                next: None,
            },
        );
        assert_eq!(told.lead.seq(), frames + frames_per_step);
        assert!(told.lead.is_settled() && !told.lead.has_buffered_events());
    }
}

/// The quota was used up while another worker's call was under way; the call was paid for and its answer lost.
#[test]
fn what_is_paid_for_is_recorded_though_the_account_is_empty() {
    let mut told = Told::over(&[]);
    told.begin(Limits::default(), None);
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
    assert!(!told.steps.iter().any(|step| matches!(step, LeadStep::StopAgents)));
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
    let is_refused = matches!(last, Some(LeadStep::Tell(key, AgentCommand::Refused(id, _))) if *key == third && *id == refused);
    assert!(is_refused, "nothing more is asked: {last:?}");
    told.report(third, failed(ReasonCode::BudgetExhausted(Dimension::Steps)));
    let (step, body) = taken(other, amount);
    told.report(
        other,
        AgentEvent::StepTaken {
            step: Box::new(step),
            bodies: vec![body],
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
fn a_cancel_is_not_lost_to_a_provider_that_fails() {
    let mut told = Told::over(&[]);
    told.begin(Limits::default(), None);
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
fn a_resumed_lead_builds_on_nothing_that_is_broken() {
    let mut first = Told::over(&[]);
    first.begin(Limits::default(), None);
    first.hear(templated(vec![
        node("again", NodeKind::Map, &["empty"]),
        node("empty", NodeKind::Map, &["answer"]),
        node("answer", NodeKind::Agent, &[]),
        node("other", NodeKind::Agent, &[]),
        node("last", NodeKind::Reduce, &["again", "other"]),
    ]));
    first.report(worker("answer"), failed(ReasonCode::ContractViolation));
    let mut resumed = Told::over(&first.events);
    resumed.begin(Limits::default(), None);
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
fn planning_that_has_failed_is_not_begun_again() {
    let mut first = Told::over(&[]);
    let wall = |seconds: u64| Limits {
        wall: Some(Millis(seconds * 1000)),
        ..Limits::default()
    };
    first.begin(wall(1), None);
    first.hear(LeadInput::Templated {
        plan: None,
        reasons: Vec::new(),
    });
    first.hear(LeadInput::WallOver);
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
fn a_cancelled_job_gives_its_reservations_back() {
    let mut told = Told::over(&[]);
    told.begin(Limits::default(), None);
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
fn only_what_a_model_was_asked_for_is_spent_whatever_ends_its_agent() {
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
        told.begin(Limits::default(), None);
        let nodes = ["asks", "waits"].map(|id| node(id, NodeKind::Agent, &[]));
        told.hear(templated(nodes.into()));
        reserved(&mut told, worker("asks"), amount);
        reserved(&mut told, worker("waits"), amount);
        let step_id = StepId::derive(worker("asks").task_id, 0);
        told.report(worker("asks"), AgentEvent::Asks(step_id));
        let last = told.steps.last();
        let may_ask = matches!(last, Some(LeadStep::Tell(_, AgentCommand::MayAsk(id))) if *id == step_id);
        assert!(may_ask, "{last:?}");
        if end == "kill" {
            told = Told::over(&told.events);
            told.begin(Limits::default(), None);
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
        told.report(from, AgentEvent::Claims(step_id, name.to_owned()));
        match told.steps.last() {
            Some(LeadStep::Tell(to, AgentCommand::Claimed(_, is_won))) if *to == from => *is_won,
            last => panic!("{id} is not answered: {last:?}"),
        }
    };
    let mut told = Told::over(&[]);
    told.begin(Limits::default(), None);
    let nodes = ["one", "two"].map(|id| PlanNode {
        optional: true,
        ..node(id, NodeKind::Agent, &[])
    });
    told.hear(templated(nodes.into()));
    assert!(claim(&mut told, "one", "roof"));
    assert!(!claim(&mut told, "two", "roof"));
    assert!(claim(&mut told, "two", "cellar"));

    let mut told = Told::over(&told.events);
    told.begin(Limits::default(), None);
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
fn the_wall_stops_calls_that_were_let_end() {
    let mut told = Told::over(&[]);
    let budget = Limits {
        tool_calls: Some(0),
        ..Limits::default()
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
    told.hear(LeadInput::WallOver);
    assert!(matches!(told.steps.last(), Some(LeadStep::StopAgents)));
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
fn the_first_reason_for_a_pause_stands() {
    let mut told = Told::over(&[]);
    let budget = Limits {
        tool_calls: Some(0),
        ..Limits::default()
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
fn a_job_that_stops_begins_no_planner() {
    let mut told = Told::over(&[]);
    let begin = LeadInput::Begin(RunStart {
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
    let unplanned = LeadInput::Templated {
        plan: None,
        reasons: Vec::new(),
    };
    told.hear(unplanned);
    assert_eq!(told.lead.job().spent.agents, 0);
}

/// A job was interrupted when its last proposal had been refused; the resumed job asked for one more.
#[test]
fn no_proposal_follows_the_last_one() {
    let mut earlier = Told::over(&[]);
    earlier.begin(Limits::default(), None);
    earlier.events.extend((1..=PROPOSALS_MAX).map(|proposal| {
        let reasons = vec!["it has a cycle".to_owned()];
        JobEvent::PlanRefused { proposal, reasons }
    }));
    let mut resumed = Told::over(&earlier.events);
    resumed.begin(Limits::default(), None);
    assert_eq!(resumed.status(), JobStatus::Failed);
    assert_eq!(resumed.started(), []);
}

/// Many workers set their worst cases aside at once; the first that found no room paused a job that had spent nothing.
#[test]
fn a_worst_case_set_aside_for_others_is_waited_for() {
    let mut told = Told::over(&[]);
    let budget = Limits {
        tokens_out: Some(100),
        ..Limits::default()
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
            |step| matches!(step, LeadStep::Tell(_, AgentCommand::Granted(granted)) if *granted == step_id),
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
fn a_wait_for_budget_ends_with_the_steps_under_way() {
    let mut told = Told::over(&[]);
    let budget = Limits {
        steps: Some(1),
        ..Limits::default()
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
        .any(|step| matches!(step, LeadStep::Tell(_, AgentCommand::Refused(..))));
    assert!(refused);
    told.report(
        worker("waits"),
        failed(ReasonCode::BudgetExhausted(Dimension::Steps)),
    );
    assert_eq!(told.status(), JobStatus::Paused);
}

#[test]
fn as_many_frames_are_under_way_as_the_bound_allows() {
    let mut lead = Lead::new(
        BudgetedJob::new(JobId::new(1, 1)),
        0,
        Arc::clone(crate::testing::roles()),
    );
    let mut appended = |input: LeadInput| {
        let mut out = Vec::new();
        lead.step(Cx::default(), input, &mut out);
        let frames = out.into_iter().filter_map(|step| match step {
            LeadStep::Append { seq, .. } => Some(seq),
            _ => None,
        });
        frames.collect::<Vec<u64>>()
    };
    let spec = serde_json::json!({"name": "t", "goal": "why?"});
    let begin = LeadInput::Begin(RunStart {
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
        LeadInput::WallOver,
    ];
    let frames: Vec<u64> = inputs.into_iter().flat_map(&mut appended).collect();
    let most = FRAMES_AHEAD_MAX as u64;
    assert_eq!(frames, (1..=most).collect::<Vec<_>>());
    assert_eq!(appended(LeadInput::Appended { seq: 1 }), [most + 1]);
}

mod closing;
mod proposals;
mod questions;
mod stalls;
