//! Tests that the journal fold applies every event, counts correctly and detects inconsistencies.

use super::*;
use crate::id::{NodeId, StepId};
use crate::job::step::{StepKind, StepPhase};
use crate::ports::model::TokenCountSource;

mod scores;
mod tiers;

/// A job that reads two documents and writes about them.
fn submitted() -> JobState {
    let mut job = JobState::new(JobId::new(1, 1));
    let spec = serde_json::json!({
        "name": "t", "goal": "why?", "shape": "plan",
        "plan": {"nodes": [
            {"id": "read", "kind": "map", "role": "reader", "items": ["a", "b"]},
            {"id": "answer", "kind": "agent", "role": "generalist", "deps": ["read"]},
        ]},
    });
    let spec: JobSpec = serde_json::from_value(spec).expect("the spec is valid");
    let plan = spec.plan.clone().expect("the spec has a plan");
    job.apply(&JobEvent::JobSubmitted { spec: Arc::new(spec) });
    job.apply(&taken_over(1));
    job.apply(&JobEvent::PlanProposed {
        plan,
        author: "spec".to_owned(),
    });
    job.apply(&JobEvent::NodeExpanded {
        node: "read".to_owned(),
        items: ["a", "b"].map(item).to_vec(),
    });
    job
}

fn item(label: &str) -> Arc<MapItem> {
    Arc::new(MapItem::inline(label))
}

fn taken_over(epoch: u64) -> JobEvent {
    JobEvent::LeadChanged {
        node_id: NodeId::new(1, 1),
        epoch,
    }
}

fn reader(index: u32) -> TaskId {
    TaskId::derive(JobId::new(1, 1), "read", Some(index))
}

fn started(task_id: TaskId, attempt: u32) -> JobEvent {
    JobEvent::TaskStarted { task_id, attempt }
}

fn succeeded(task_id: TaskId, output: &str) -> JobEvent {
    JobEvent::TaskSucceeded {
        task_id,
        output: Some(Digest::of(output.as_bytes())),
        reused: None,
        memo: None,
    }
}

fn reopened(task_id: TaskId) -> JobEvent {
    JobEvent::TaskReopened { task_id, item: None }
}

fn step(task_id: TaskId, seq: u32) -> JobEvent {
    let step = StepRecord {
        step_id: StepId::derive(task_id, seq),
        seq,
        phase: StepPhase::Work,
        round: 0,
        kind: StepKind::Model {
            model: "test".to_owned(),
            counted: TokenCountSource::Provider,
            alias: None,
        },
        request: Digest::of(b"q"),
        answer: Digest::of(b"a"),
        cost: Amount {
            steps: 1,
            ..Amount::ZERO
        },
        details: None,
    };
    JobEvent::StepRecorded { task_id, step }
}

#[test]
fn apply_returns_the_changed_tasks() {
    let mut job = submitted();
    // The plan's only single task came first.
    assert_eq!(job.apply(&started(reader(1), 1)), [2]);
    assert_eq!(job.apply(&taken_over(2)), [2], "it does not run any more");
    assert_eq!(job.tasks[2].status, TaskStatus::Pending);
    assert_eq!(job.apply(&started(reader(1), 2)), [2]);
    assert_eq!(job.apply(&succeeded(reader(1), "x")), [2]);
    assert_eq!(
        job.apply(&succeeded(reader(1), "y")),
        [0; 0],
        "it has ended before"
    );
    assert_eq!((job.spent.agents, job.tasks[2].spent.agents), (2, 2));
    assert_eq!(job.check(), Ok(()));
}

#[test]
fn steps_of_a_stalled_attempt_are_not_replayed() {
    let mut job = submitted();
    let retried = |attempt, reason| JobEvent::TaskRetried {
        task_id: reader(0),
        attempt,
        detail: "seen".to_owned(),
        reason,
    };
    for event in [
        started(reader(0), 1),
        step(reader(0), 0),
        retried(1, None),
        started(reader(0), 2),
        step(reader(0), 1),
    ] {
        job.apply(&event);
    }
    assert_eq!(
        job.tasks[&reader(0)].current_steps().len(),
        2,
        "a crash leaves them"
    );
    job.apply(&retried(2, Some(ReasonCode::Stalled)));
    job.apply(&started(reader(0), 3));
    job.apply(&step(reader(0), 2));
    let task = &job.tasks[&reader(0)];
    assert_eq!((task.current_steps().len(), task.steps.len()), (1, 3));
    assert_eq!((task.crashes, task.lost_attempts(), task.base().times), (1, 2, 0));
    assert_eq!(
        (task.stalls.as_slice(), job.check()),
        (&["seen".to_owned()][..], Ok(()))
    );
    job.apply(&reopened(reader(0)));
    assert_eq!(job.tasks[&reader(0)].lost_attempts(), 0, "it has fresh attempts");
}

#[test]
fn job_state_round_trips_through_a_snapshot() {
    let mut job = submitted();
    for event in [
        started(reader(0), 1),
        step(reader(0), 0),
        succeeded(reader(0), "x"),
    ] {
        job.apply(&event);
    }
    let packed = rmp_serde::to_vec(&job).expect("the fold encodes");
    let again: JobState = rmp_serde::from_slice(&packed).expect("the fold decodes");
    assert_eq!(rmp_serde::to_vec(&again).expect("it encodes again"), packed);
    assert_eq!(again.tasks.position(&reader(0)), Some(1), "tasks are found again");
}

#[test]
fn a_reader_without_history_counts_the_same() {
    let mut whole = submitted();
    let mut slim = JobState {
        keeps_history: false,
        ..whole.clone()
    };
    for event in [
        started(reader(0), 1),
        step(reader(0), 0),
        succeeded(reader(0), "x"),
    ] {
        assert_eq!(whole.apply(&event), slim.apply(&event));
    }
    let known = &whole.tasks[&reader(0)];
    let counted = &slim.tasks[&reader(0)];
    assert_eq!((known.steps.len(), counted.steps.len()), (1, 0));
    assert_eq!((known.spent, known.status), (counted.spent, counted.status));
    assert_eq!((whole.spent, &whole.nodes), (slim.spent, &slim.nodes));
}

#[test]
fn reopening_a_task_outdates_its_dependents() {
    let mut job = submitted();
    let answer = TaskId::derive(job.job_id, "answer", None);
    for event in [
        succeeded(reader(0), "x"),
        succeeded(reader(1), "x"),
        started(answer, 1),
        reopened(reader(0)),
    ] {
        job.apply(&event);
    }
    assert!(job.tasks[&answer].outdated);
    assert_eq!((job.nodes[0].succeeded, job.nodes[1].outdated), (1, 1));
    assert_eq!(job.succeeded, 1, "the reader begins anew");
    assert_eq!(job.check(), Ok(()));
    job.apply(&reopened(answer));
    assert!(!job.tasks[&answer].outdated && !job.tasks[&answer].has_begun());
    assert_eq!(job.check(), Ok(()));
}

#[test]
fn a_gap_in_the_steps_is_found() {
    let mut job = submitted();
    job.apply(&step(reader(0), 1));
    assert!(job.check().is_err());
}
