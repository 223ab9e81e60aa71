//! Behaviour of a job that is about to pause.

use anthill_contracts::id::{ArtifactId, ToolCallId};
use anthill_contracts::job::artifact::{ArtifactVersion, ContentTrust, Review};
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::operations::{Hold, WorkScope};

use super::*;
use crate::lead::machine::journal::buffer::DeferredAction;

fn version(owner: TaskId, body: &Blob) -> ArtifactVersion {
    ArtifactVersion {
        artifact_id: ArtifactId::derive(owner, "brief"),
        name: "brief".to_owned(),
        version: 1,
        parent: None,
        body: body.digest(),
        bytes: 4,
        owner,
        key: ToolCallId::derive(StepId::derive(owner, 0), "post_artifact", "brief"),
        contract: "brief".to_owned(),
        model: "builtin/extract".to_owned(),
        trust: ContentTrust::Internal,
        change: None,
    }
}

/// A job with two reviewed tasks under way; a tool call of `refused` has just been refused.
fn exhausted() -> Told {
    let mut told = Told::over(&[]);
    let budget = BudgetLimits {
        tool_calls: Some(0),
        ..BudgetLimits::default()
    };
    told.begin(budget, None);
    let reviewed = |id: &str| PlanNode {
        review: true,
        ..node(id, NodeKind::Agent, &[])
    };
    told.hear(templated(vec![reviewed("answers"), reviewed("refused")]));
    for (node, tool_calls) in [("answers", 0), ("refused", 1)] {
        let amount = Amount {
            steps: 1,
            tool_calls,
            ..Amount::ZERO
        };
        let step_id = StepId::derive(worker(node).task_id, 0);
        told.report(
            worker(node),
            AgentEvent::Reserve(Reservation {
                step_id,
                amount,
                floor: None,
            }),
        );
    }
    told
}

fn post(told: &mut Told, node: &str) -> AgentKey {
    let from = worker(node);
    let body = Blob::new(b"body".to_vec());
    let version = Arc::new(version(from.task_id, &body));
    told.report(
        from,
        AgentEvent::Posted {
            edit: None,
            version,
            body,
            lessons: Vec::new(),
        },
    );
    AgentKey {
        kind: AgentKind::Critic,
        ..from
    }
}

fn accept(told: &mut Told, critic: AgentKey) {
    let artifact_id = ArtifactId::derive(critic.task_id, "brief");
    let review = Review {
        artifact_id,
        version: 1,
        round: 0,
        score_milli: Some(1000),
        merged_with: None,
        violations: Vec::new(),
    };
    told.report(critic, AgentEvent::Reviewed { review });
}

/// Answers that were paid for before the budget was used up were posted and never reviewed, so that the partial result
/// had nothing of them.
#[test]
fn finished_work_is_reviewed_before_the_partial_result() {
    let mut told = exhausted();
    let critic = post(&mut told, "answers");
    assert_eq!(told.started().last(), Some(&critic));
    told.report(
        worker("refused"),
        failed(ReasonCode::BudgetExhausted(Dimension::ToolCalls)),
    );
    accept(&mut told, critic);
    let reviewed = &told.lead.job().tasks[&critic.task_id];
    assert!(
        reviewed.status.is_terminal() && reviewed.reason.is_none(),
        "{reviewed:?}"
    );
    assert!(matches!(told.steps.last(), Some(LeadAction::Compose(_))));
    told.hear(LeadInput::PartialReady { body: None });
    assert_eq!(told.status(), JobStatus::Paused);
}

/// Agents that are being stopped leave nothing behind that would be begun.
#[test]
fn nothing_is_reviewed_when_time_is_up() {
    let mut told = exhausted();
    told.hear(LeadInput::WallTimeExhausted);
    let critic = post(&mut told, "answers");
    assert!(!told.started().contains(&critic));
}

/// Two jobs paused seconds after their provider was back: a call of each had waited in vain, and the others were answered.
#[test]
fn job_continues_if_its_provider_recovers_while_pausing() {
    let away = || AgentEvent::Failed {
        failure: AgentFailure {
            reason: ReasonCode::ModelError,
            detail: "AH0305: out of order".to_owned(),
            concerns_job: true,
        },
    };
    let closing = || {
        let mut told = Told::over(&[]);
        told.begin(BudgetLimits::default(), None);
        told.hear(templated(vec![
            node("late", NodeKind::Agent, &[]),
            node("answer", NodeKind::Agent, &[]),
        ]));
        told.report(worker("late"), away());
        told
    };
    let mut told = closing();
    post(&mut told, "answer");
    let again = AgentKey {
        attempt: 2,
        ..worker("late")
    };
    assert_eq!(told.started().last(), Some(&again));
    told.report(again, away());
    assert_eq!(told.status(), JobStatus::Paused, "nothing has come since");

    let mut told = closing();
    told.hear(LeadInput::Drain);
    post(&mut told, "answer");
    assert_eq!(told.lead.job().reason, Some(ReasonCode::Interrupted));

    let mut told = closing();
    told.hear(LeadInput::WallTimeExhausted);
    post(&mut told, "answer");
    assert_eq!(
        told.status(),
        JobStatus::Paused,
        "agents are told nothing any more"
    );
}

/// The wall time ended with the last task on its way: the job paused with all of its work done.
#[test]
fn job_succeeds_if_it_finishes_while_pausing() {
    let mut told = Told::over(&[]);
    told.begin(BudgetLimits::default(), None);
    told.hear(templated(vec![node("answer", NodeKind::Agent, &[])]));
    told.hear(LeadInput::WallTimeExhausted);
    told.report(worker("answer"), AgentEvent::Finished);
    told.hear(LeadInput::AgentsStopped);
    assert_eq!(told.status(), JobStatus::Succeeded);
}

/// Somebody cancelled while the partial result was being put together; the job ended paused.
#[test]
fn a_cancel_is_not_lost_while_a_partial_result_is_composed() {
    let mut told = Told::over(&[]);
    let budget = BudgetLimits {
        steps: Some(1),
        ..BudgetLimits::default()
    };
    told.begin(budget, None);
    told.hear(templated(vec![
        node("done", NodeKind::Agent, &[]),
        node("answer", NodeKind::Agent, &[]),
    ]));
    post(&mut told, "done");
    let from = worker("answer");
    let amount = Amount {
        steps: 2,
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
    told.report(from, failed(ReasonCode::BudgetExhausted(Dimension::Steps)));
    assert!(matches!(told.steps.last(), Some(LeadAction::Compose(_))));
    told.hear(LeadInput::Cancel);
    told.hear(LeadInput::PartialReady { body: None });
    assert_eq!(told.status(), JobStatus::Cancelled);
}

const ONE_STEP: Amount = Amount {
    steps: 1,
    ..Amount::ZERO
};

/// A job whose `answer` is on its way when its node is about to stop; `after` builds on it.
fn draining() -> Told {
    let mut told = Told::over(&[]);
    told.begin(BudgetLimits::default(), None);
    told.hear(templated(vec![
        node("answer", NodeKind::Agent, &[]),
        node("after", NodeKind::Agent, &["answer"]),
    ]));
    let from = worker("answer");
    let amount = ONE_STEP;
    let step_id = StepId::derive(from.task_id, 0);
    told.report(
        from,
        AgentEvent::Reserve(Reservation {
            step_id,
            amount,
            floor: None,
        }),
    );
    told.hear(LeadInput::Drain);
    assert_eq!(told.status(), JobStatus::Running);
    told
}

fn stops_agents(told: &Told) -> bool {
    told.steps
        .iter()
        .any(|step| matches!(step, LeadAction::StopAgents))
}

#[test]
fn draining_job_records_in_flight_steps_but_starts_none() {
    let mut told = draining();
    let from = worker("answer");
    let (step, body) = taken(from, ONE_STEP);
    let next_id = StepId::derive(from.task_id, 1);
    let answered = AgentEvent::StepTaken {
        step: Box::new(step),
        blobs: vec![body],
        edit: None,
        next: Some(Reservation {
            step_id: next_id,
            amount: ONE_STEP,
            floor: None,
        }),
    };
    told.report(from, answered);
    let refused = AgentCommand::Refused(next_id, Dimension::Steps);
    assert!(matches!(told.steps.last(), Some(LeadAction::SendCommand(_, order)) if *order == refused));
    told.report(from, failed(ReasonCode::BudgetExhausted(Dimension::Steps)));
    let job = told.lead.job();
    assert_eq!(
        (job.status, job.reason),
        (JobStatus::Paused, Some(ReasonCode::Interrupted))
    );
    assert_eq!(job.tasks[&from.task_id].steps.len(), 1);
    assert!(!stops_agents(&told) && job.ledger.reserved().is_zero());
}

/// A job counted as running until each of its agents had had its turn, only to be refused its first step.
#[test]
fn pausing_job_cancels_agents_waiting_for_a_slot() {
    let spared = |told: &Told| -> BTreeSet<AgentKey> {
        let spared = told.steps.iter().filter_map(|step| match step {
            LeadAction::StopWaiting(agent) => Some(*agent),
            _ => None,
        });
        spared.collect()
    };
    let mut told = Told::over(&[]);
    told.begin(BudgetLimits::default(), None);
    told.hear(templated(vec![node("answer", NodeKind::Agent, &[])]));
    assert!(spared(&told).is_empty());
    told.hear(LeadInput::Drain);
    assert_eq!(spared(&told), BTreeSet::from([worker("answer")]));
    // What is paid for is still reviewed.
    let mut told = exhausted();
    let critic = post(&mut told, "answers");
    assert_eq!(told.started().last(), Some(&critic));
    assert_eq!(spared(&told), BTreeSet::from(["answers", "refused"].map(worker)));
}

/// Its start was still on its way to the disk when the others were told.
#[test]
fn agent_started_while_pausing_stops_waiting_for_a_slot() {
    let mut told = draining();
    told.steps.clear();
    let late = worker("answer");
    told.lead.journal.defer(DeferredAction::Start(late));
    told.hear(LeadInput::Drain);
    assert!(matches!(
        &told.steps[..],
        [LeadAction::StartAgent(plan), LeadAction::StopWaiting(agent)] if plan.key == late && *agent == late
    ));
}

#[test]
fn job_succeeds_if_it_finishes_while_draining() {
    let mut told = Told::over(&[]);
    told.begin(BudgetLimits::default(), None);
    told.hear(templated(vec![node("answer", NodeKind::Agent, &[])]));
    told.hear(LeadInput::Drain);
    told.report(worker("answer"), AgentEvent::Finished);
    assert_eq!(told.status(), JobStatus::Succeeded);
}

#[test]
fn draining_job_can_be_interrupted_or_cancelled() {
    for (request, expected) in [
        (LeadInput::Interrupt, JobStatus::Paused),
        (LeadInput::Cancel, JobStatus::Cancelled),
    ] {
        let mut told = draining();
        told.hear(request);
        assert!(stops_agents(&told));
        told.hear(LeadInput::Drain);
        told.hear(LeadInput::AgentsStopped);
        assert_eq!(told.status(), expected);
    }
}

/// The next daemon knows from it whether the job would only meet the same again.
#[test]
fn held_work_pauses_the_job_with_its_blocker() {
    let obstacle = Blocker::Hold(Hold {
        scope: WorkScope::Role("generalist".to_owned()),
        tenant: None,
        by: "ops".to_owned(),
        because: String::new(),
        since: Timestamp(1),
        warning: None,
    });
    let mut told = Told::over(&[]);
    told.begin(BudgetLimits::default(), None);
    told.hear(templated(vec![node("answer", NodeKind::Agent, &[])]));
    told.report(worker("answer"), AgentEvent::Blocked(Box::new(obstacle.clone())));
    let job = told.lead.job();
    let paused = (JobStatus::Paused, Some(ReasonCode::Held));
    assert_eq!((job.status, job.reason), paused);
    assert_eq!(job.obstacle.as_deref(), Some(&obstacle));
}
