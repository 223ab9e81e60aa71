//! Tests of a task's state across escalations to larger models.

use super::*;
use crate::job::event::Escalation;
use crate::ports::store::TierOutcome;

fn model(name: &str) -> ModelName {
    name.parse().expect("a model's name")
}

fn escalated(task_id: TaskId, [from, to]: [&str; 2]) -> JobEvent {
    let escalation = Escalation {
        from: model(from),
        to: model(to),
        reason: ReasonCode::CriticRejected,
        detail: "a flaw".to_owned(),
    };
    JobEvent::TaskEscalated { task_id, escalation }
}

/// A reader whose work by the small model was refused after one step.
fn refused_once() -> JobState {
    let mut job = submitted();
    let task_id = reader(0);
    for event in [
        started(task_id, 1),
        step(task_id, 0),
        escalated(task_id, ["a/small", "a/large"]),
    ] {
        job.apply(&event);
    }
    job
}

#[test]
fn escalation_resets_steps_without_raising_limits() {
    let job = refused_once();
    let task = &job.tasks[&reader(0)];
    assert_eq!(
        (task.status, task.current_steps().len()),
        (TaskStatus::Pending, 0)
    );
    assert_eq!(task.steps_of_tier(0).len(), 1);
    assert_eq!(task.steps_of_tier(1).len(), 0);
    assert_eq!(task.base().spent, Amount::ZERO, "its limits are not raised");
    assert_eq!(task.model.as_deref(), Some(&model("a/large")));
    assert_eq!(job.nodes[0].running, 0);
    assert_eq!(job.check(), Ok(()));
}

#[test]
fn each_tier_reports_its_attempts_and_cost() {
    let mut job = refused_once();
    let task_id = reader(0);
    for event in [
        started(task_id, 2),
        step(task_id, 1),
        JobEvent::TaskRetried {
            task_id,
            attempt: 2,
            detail: String::new(),
            reason: None,
        },
        started(task_id, 3),
        step(task_id, 2),
        succeeded(task_id, "x"),
    ] {
        job.apply(&event);
    }
    let tiers = job.tasks[&task_id].tiers();
    let told = tiers
        .iter()
        .map(|tier| (tier.model.name(), tier.attempts, tier.spent.steps, tier.outcome));
    assert_eq!(
        told.collect::<Vec<_>>(),
        [
            ("small", 1, 1, TierOutcome::Refused),
            ("large", 2, 2, TierOutcome::Accepted)
        ]
    );
    assert!(
        job.tasks[&reader(1)].tiers().is_empty(),
        "no model was chosen for it"
    );
}

/// Two attempts were lost with the small model, so that the large one had a single one left.
#[test]
fn attempts_count_per_model_and_agents_per_task() {
    let mut job = submitted();
    let task_id = reader(0);
    let retried = |attempt, reason| JobEvent::TaskRetried {
        task_id,
        attempt,
        detail: "seen".to_owned(),
        reason,
    };
    for event in [
        started(task_id, 1),
        retried(1, None),
        started(task_id, 2),
        step(task_id, 0),
        retried(2, Some(ReasonCode::Stalled)),
        started(task_id, 3),
        step(task_id, 1),
        escalated(task_id, ["a/small", "a/large"]),
    ] {
        job.apply(&event);
    }
    let task = &job.tasks[&task_id];
    assert_eq!((task.lost_attempts(), task.lost_agents()), (0, 3));
    assert_eq!((task.stalls.len(), task.steps_of_model()), (0, 0));
    for event in [started(task_id, 4), step(task_id, 2), retried(4, None)] {
        job.apply(&event);
    }
    let task = &job.tasks[&task_id];
    assert_eq!((task.lost_attempts(), task.lost_agents()), (1, 4));
    assert_eq!(task.steps_of_model(), 1);
    job.apply(&reopened(task_id));
    let task = &job.tasks[&task_id];
    assert_eq!((task.lost_agents(), task.steps_of_model()), (0, 0));
}

#[test]
fn previous_models_stall_is_kept_until_reopening() {
    let mut job = refused_once();
    let task_id = reader(0);
    assert_eq!(
        job.tasks[&task_id].stall_before(),
        None,
        "its work was refused, and it got somewhere"
    );
    let JobEvent::TaskEscalated { mut escalation, .. } = escalated(task_id, ["a/large", "a/huge"]) else {
        unreachable!()
    };
    escalation.reason = ReasonCode::Stalled;
    job.apply(&JobEvent::TaskEscalated { task_id, escalation });
    assert_eq!(job.tasks[&task_id].stall_before(), Some("a flaw"));
    job.apply(&reopened(task_id));
    assert_eq!(job.tasks[&task_id].stall_before(), None);
}

#[test]
fn a_reopened_task_keeps_its_escalated_model() {
    let mut job = refused_once();
    let task_id = reader(0);
    assert_eq!(job.tasks[&task_id].lost_agents(), 1);
    job.apply(&succeeded(task_id, "x"));
    job.apply(&escalated(task_id, ["a/large", "a/huge"]));
    assert_eq!(
        job.tasks[&task_id].refused_tiers.len(),
        1,
        "it has ended, so nothing is handed on"
    );
    job.apply(&reopened(task_id));
    let task = &job.tasks[&task_id];
    assert_eq!(task.model.as_deref(), Some(&model("a/large")));
    assert_eq!((task.refused_tiers.len(), task.lost_agents()), (1, 0));
}

/// The fold of a task had neither stalled attempts nor refused models nor a level once: its array ended three entries earlier.
#[test]
fn a_snapshot_without_refused_models_still_decodes() {
    let job = submitted();
    let task = &job.tasks[&reader(0)];
    let mut packed = rmp_serde::to_vec(task).expect("a task encodes");
    assert_eq!(packed[0], 0xdc, "an array whose length has two bytes");
    packed[2] -= 6;
    let added = packed.split_off(packed.len() - 6);
    assert_eq!(
        added,
        [0x90, 0x90, 0, 0x90, 0xc2, 0xc2],
        "empty lists, the default level and false"
    );
    let decoded: TaskState = rmp_serde::from_slice(&packed).expect("an older task decodes");
    assert_eq!(&decoded, task);
}
