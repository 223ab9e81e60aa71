//! Stalled attempts: the context that the next agent receives, and the point at which the task fails.

use anthill_actors::worker::WorkerTask;

use super::*;
use crate::lead::machine::AgentTask;

const SEEN: &str = "it made the call `search` 4 times, with the same result each time";

fn stalled() -> AgentEvent {
    let failure = AgentFailure {
        reason: ReasonCode::Stalled,
        detail: SEEN.to_owned(),
        concerns_job: false,
    };
    AgentEvent::Failed { failure }
}

fn attempt(number: u32) -> AgentKey {
    AgentKey {
        attempt: number,
        ..worker("answer")
    }
}

/// What the last agent was started with, and the number of its first step.
fn last_worker(told: &Told) -> (&WorkerTask, u32) {
    let mut plans = told.steps.iter().filter_map(|step| match step {
        LeadAction::StartAgent(plan) => Some(plan),
        _ => None,
    });
    let plan = plans.next_back().expect("an agent was started");
    match &plan.task {
        AgentTask::Work(task) => (task, plan.next_seq),
        other => panic!("a worker is expected, not {other:?}"),
    }
}

/// A job of one agent that has taken a step, and reports that it got nowhere.
fn begun() -> Told {
    let mut told = Told::over(&[]);
    told.begin(BudgetLimits::default(), None);
    told.hear(templated(vec![node("answer", NodeKind::Agent, &[])]));
    reserved(&mut told, attempt(1), ONE_STEP);
    let (step, body) = taken(attempt(1), ONE_STEP);
    told.report(
        attempt(1),
        AgentEvent::StepTaken {
            step: Box::new(step),
            blobs: vec![body],
            edit: None,
            next: None,
        },
    );
    told
}

#[test]
fn next_attempt_gets_the_stall_reason_but_no_steps() {
    let mut told = begun();
    told.report(attempt(1), stalled());
    assert_eq!(told.started(), [attempt(1), attempt(2)]);
    let (task, next_seq) = last_worker(&told);
    assert_eq!((task.history.steps.len(), next_seq), (0, 1));
    let objections: Vec<_> = task
        .objections
        .iter()
        .map(|flaw| (flaw.reason, &*flaw.detail))
        .collect();
    assert_eq!(objections, [(ReasonCode::Stalled, SEEN)]);
}

#[test]
fn a_task_fails_after_its_last_attempt() {
    let mut told = begun();
    told.report(attempt(1), stalled());
    // A crash is one of its attempts as well.
    let agent = attempt(2);
    let detail = "it is gone".to_owned();
    told.hear(LeadInput::Crashed { agent, detail });
    let task_id = agent.task_id;
    told.hear(LeadInput::BackoffOver { task_id });
    assert_eq!(told.started().last(), Some(&attempt(3)));
    told.report(attempt(3), stalled());
    let job = told.lead.job();
    assert_eq!(
        (job.status, job.reason),
        (JobStatus::Failed, Some(ReasonCode::Stalled))
    );
    assert!(job.ledger.reserved().is_zero());
}

#[test]
fn task_limited_to_one_agent_fails_as_stalled() {
    let mut told = Told::over(&[]);
    told.begin(BudgetLimits::default(), None);
    let mut alone = node("answer", NodeKind::Agent, &[]);
    alone.budget.agents = Some(1);
    told.hear(templated(vec![alone]));
    told.report(attempt(1), stalled());
    assert_eq!(told.lead.job().reason, Some(ReasonCode::Stalled));
    assert_eq!(told.started(), [attempt(1)]);
}

/// The steps that circles have taken are missing in the last attempt: what ends it is no want of steps.
#[test]
fn steps_exhausted_by_loops_are_reported_as_a_stall() {
    let mut told = begun();
    told.report(attempt(1), stalled());
    told.report(attempt(2), failed(ReasonCode::BudgetExhausted(Dimension::Steps)));
    let job = told.lead.job();
    assert_eq!(job.reason, Some(ReasonCode::Stalled));
    assert!(job.detail.contains(SEEN), "{}", job.detail);
}

/// The node was stopped while an agent went round in circles; the next lead began its attempt with all of the circle.
#[test]
fn resumed_lead_also_restarts_a_stalled_task() {
    let mut first = begun();
    first.hear(LeadInput::Interrupt);
    first.report(attempt(1), stalled());
    first.hear(LeadInput::AgentsStopped);
    assert_eq!(first.started(), [attempt(1)]);
    let mut resumed = Told::over(&first.events);
    resumed.begin(BudgetLimits::default(), None);
    assert_eq!(resumed.started(), [attempt(2)]);
    let (task, _) = last_worker(&resumed);
    assert_eq!((task.history.steps.len(), task.objections.len()), (0, 1));
}
