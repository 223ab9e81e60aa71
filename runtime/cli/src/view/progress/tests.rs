//! Tests of folding a job's frames into its progress.

use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ArtifactId, NodeId, StepId};
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::event::{Escalation, Reuse};
use anthill_contracts::job::plan::{MapItem, PlanNode};
use anthill_contracts::job::step::{StepKind, StepPhase, StepRecord};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::model::TokenCountSource;

use super::*;

fn job() -> JobId {
    JobId::new(1, 1)
}

fn frame(seq: u64, events: Vec<JobEvent>) -> Frame {
    Frame {
        job_id: job(),
        seq,
        epoch: 1,
        at: Timestamp(0),
        events,
        hash: Digest::of(b""),
    }
}

fn node(id: &str, kind: &str) -> PlanNode {
    serde_json::from_value(serde_json::json!({ "id": id, "kind": kind })).expect("a node")
}

fn planned() -> ProgressTracker {
    let mut progress = ProgressTracker::default();
    let plan = Plan::from_iter([node("documents", "documents"), node("read", "map")]);
    let items = ["a.md", "b.md"].map(MapItem::inline);
    progress.apply(&frame(
        1,
        vec![JobEvent::PlanProposed {
            plan,
            author: "spec".to_owned(),
        }],
    ));
    progress.apply(&frame(
        2,
        vec![JobEvent::NodeExpanded {
            node: "read".to_owned(),
            items: items.map(Arc::new).to_vec(),
        }],
    ));
    progress
}

fn read(index: u32) -> TaskId {
    TaskId::derive(job(), "read", Some(index))
}

fn step(task_id: TaskId, tokens_in: u64) -> JobEvent {
    let step = StepRecord {
        step_id: StepId::derive(task_id, 0),
        seq: 0,
        phase: StepPhase::Work,
        round: 0,
        kind: StepKind::Model {
            model: "builtin/extract".to_owned(),
            counted: TokenCountSource::Provider,
            alias: None,
        },
        request: Digest::of(b"q"),
        answer: Digest::of(b"a"),
        cost: Amount {
            tokens_in,
            ..Amount::ZERO
        },
        details: None,
    };
    JobEvent::StepRecorded { task_id, step }
}

fn succeeded(task_id: TaskId, reused: Option<Reuse>) -> JobEvent {
    JobEvent::TaskSucceeded {
        task_id,
        output: None,
        reused,
        memo: None,
    }
}

#[test]
fn a_node_counts_running_and_ended_tasks() {
    let mut progress = planned();
    assert_eq!(progress.nodes()[1].total, Some(2));
    let first = read(0);
    let second = read(1);
    progress.apply(&frame(
        3,
        vec![
            JobEvent::TaskStarted {
                task_id: first,
                attempt: 1,
            },
            step(first, 70),
        ],
    ));
    assert_eq!(progress.running(), 1);
    let saved = Amount {
        tokens_in: 30,
        ..Amount::ZERO
    };
    let reuse = Reuse {
        job_id: JobId::new(0, 0),
        task_id: second,
        saved,
        score: None,
    };
    let notes = progress.apply(&frame(
        4,
        vec![succeeded(first, None), succeeded(second, Some(reuse))],
    ));
    let read = &progress.nodes()[1];
    let ends = notes.len();
    assert_eq!((read.succeeded, read.reused, read.running, ends), (2, 1, 0, 2));
    assert_eq!(progress.spent().tokens_in, 70);
    assert_eq!(progress.saved().tokens_in, 30);
    let ProgressNote::TaskEnded(end) = &notes[1] else {
        panic!("a task ended: {notes:?}")
    };
    assert_eq!(
        (end.task.as_str(), end.position, end.reused),
        ("read b.md", (2, Some(2)), true)
    );
}

#[test]
fn a_second_attempt_is_not_a_second_task() {
    let mut progress = planned();
    let start = |attempt| JobEvent::TaskStarted {
        task_id: read(0),
        attempt,
    };
    progress.apply(&frame(3, vec![start(1), start(2)]));
    assert_eq!(progress.running(), 1);
}

#[test]
fn a_new_lead_resets_the_running_count() {
    let mut progress = planned();
    progress.apply(&frame(
        3,
        vec![JobEvent::TaskStarted {
            task_id: read(0),
            attempt: 1,
        }],
    ));
    let event = JobEvent::LeadChanged {
        node_id: NodeId::new(0, 0),
        epoch: 2,
    };
    let notes = progress.apply(&frame(4, vec![event]));
    assert_eq!(progress.running(), 0);
    assert_eq!(
        notes,
        [ProgressNote::Resumed {
            job_id: job(),
            epoch: 2
        }]
    );
    progress.apply(&frame(
        5,
        vec![JobEvent::TaskStarted {
            task_id: read(0),
            attempt: 2,
        }],
    ));
    assert_eq!(progress.running(), 1);
}

#[test]
fn escalated_task_is_not_running_until_restarted() {
    let mut progress = planned();
    let start = |attempt| JobEvent::TaskStarted {
        task_id: read(0),
        attempt,
    };
    let escalation = Escalation {
        from: "a/small".parse().expect("a model's name"),
        to: "a/large".parse().expect("a model's name"),
        reason: ReasonCode::CriticRejected,
        detail: String::new(),
    };
    let from = escalation.from.clone();
    let escalated = JobEvent::TaskEscalated {
        task_id: read(0),
        escalation,
    };
    let notes = progress.apply(&frame(3, vec![start(1), escalated]));
    let note = ProgressNote::Escalated {
        task: "read a.md".to_owned(),
        from,
        reason: ReasonCode::CriticRejected,
    };
    assert_eq!((notes, progress.running()), (vec![note], 0));
    progress.apply(&frame(4, vec![start(2)]));
    assert_eq!(progress.running(), 1);
}

/// Work was told to be sent back in the last round as well, after which its task fails or another model has its turn.
#[test]
fn only_revisable_work_is_shown_as_returned() {
    let first = read(0);
    let second = read(1);
    let refused = |task_id| JobEvent::ArtifactReviewed {
        task_id,
        review: Review {
            artifact_id: ArtifactId::derive(task_id, "findings"),
            version: 1,
            round: 0,
            violations: vec![Violation {
                reason: ReasonCode::TooLong,
                detail: String::new(),
            }],
            score_milli: None,
            merged_with: None,
        },
    };
    let failed = |task_id| JobEvent::TaskFailed {
        task_id,
        reason: ReasonCode::CriticRejected,
        detail: String::new(),
    };
    let escalated = |task_id| JobEvent::TaskEscalated {
        task_id,
        escalation: Escalation {
            from: "a/small".parse().expect("a model's name"),
            to: "a/large".parse().expect("a model's name"),
            reason: ReasonCode::CriticRejected,
            detail: String::new(),
        },
    };
    for (behind, told) in [
        (None, "read a.md: returned for revision (too_long)"),
        (
            Some(failed(second)),
            "read a.md: returned for revision (too_long)",
        ),
        (Some(failed(first)), "read a.md: rejected (too_long)"),
        (Some(escalated(first)), "read a.md: rejected (too_long)"),
    ] {
        let events = [refused(first)].into_iter().chain(behind).collect();
        let notes = planned().apply(&frame(3, events));
        assert_eq!(view::lines::format_note(&notes[0]), told);
    }
}

#[test]
fn a_reopened_task_is_counted_once() {
    let mut progress = planned();
    let ended = JobEvent::TaskFailed {
        task_id: read(0),
        reason: ReasonCode::InputChanged,
        detail: String::new(),
    };
    progress.apply(&frame(3, vec![ended.clone()]));
    let failed = |progress: &ProgressTracker| progress.nodes()[1].failed;
    assert_eq!(failed(&progress), 1);
    let reopened = JobEvent::TaskReopened {
        task_id: read(0),
        item: None,
    };
    progress.apply(&frame(4, vec![reopened]));
    assert_eq!(failed(&progress), 0);
    progress.apply(&frame(5, vec![ended]));
    assert_eq!(failed(&progress), 1);
}
