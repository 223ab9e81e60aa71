//! Unread documents are reported and retried, and work on changed documents is invalidated.

use anthill_actors::agent::AgentKind;
use anthill_contracts::id::{JobId, StepId, TaskId};

use super::*;
use crate::lead::machine::plan::rework::REWORKS_MAX;

fn reader(index: u32) -> TaskId {
    TaskId::derive(JobId::new(1, 1), "read", Some(index))
}

fn writer() -> TaskId {
    TaskId::derive(JobId::new(1, 1), "brief", None)
}

/// A world in which the readers of some documents fail.
fn world(documents: u32, troubles: &[(u32, ReasonCode)]) -> World {
    let mut world = World::new(documents, BudgetLimits::default());
    world.behaviour.readers_are_optional = true;
    world.behaviour.troubles = troubles.iter().copied().collect();
    world
}

/// The same job, resumed behind everything that it has written.
fn resumed(before: &World) -> World {
    let mut world = World::resumed(before, before.journal.len());
    world.behaviour.readers_are_optional = true;
    world
}

fn steps_of(world: &World, task: TaskId) -> usize {
    let is_of = |event: &&JobEvent| match event {
        JobEvent::StepRecorded { task_id, .. } => *task_id == task,
        _ => false,
    };
    world.journal.iter().flatten().filter(is_of).count()
}

fn assert_no_step_twice(world: &World) {
    let mut seen: BTreeSet<StepId> = BTreeSet::new();
    for event in world.journal.iter().flatten() {
        if let JobEvent::StepRecorded { step, .. } = event {
            assert!(seen.insert(step.step_id), "{} is paid for twice", step.step_id);
        }
    }
}

#[test]
fn failed_document_gives_a_partial_result_with_reason() {
    let cases = [
        (
            ReasonCode::Poison,
            "not read: 1 of 3 documents (1 crashed its reader)",
        ),
        (
            ReasonCode::InputChanged,
            "not read: 1 of 3 documents (1 changed or deleted)",
        ),
        (
            ReasonCode::InputUnreadable,
            "not read: 1 of 3 documents (1 not readable)",
        ),
    ];
    for (reason, words) in cases {
        let mut world = world(3, &[(1, reason)]);
        let lead = world.run();
        let job = lead.job();
        assert_eq!(
            (job.status, job.reason, job.detail.as_str()),
            (JobStatus::Paused, Some(ReasonCode::DocumentsUnread), words)
        );
        assert!(job.output.is_some(), "the rest has a result");
    }
    let mut world = world(4, &[(0, ReasonCode::Poison), (2, ReasonCode::InputChanged)]);
    let lead = world.run();
    assert_eq!(
        lead.job().detail,
        "not read: 2 of 4 documents (1 changed or deleted, 1 crashed its reader)"
    );
}

#[test]
fn resume_retries_only_unread_documents_and_rewrites_the_brief() {
    let mut first = world(3, &[(1, ReasonCode::Poison)]);
    first.run();
    let mut second = resumed(&first);
    let lead = second.run();
    assert_eq!(lead.job().status, JobStatus::Succeeded);
    let steps = [reader(0), reader(1), reader(2), writer()].map(|task| steps_of(&second, task));
    assert_eq!(
        steps,
        [1, 1, 1, 2],
        "what was read is not read again, the brief is written anew"
    );
    assert_no_step_twice(&second);
    // Whatever frame a crash leaves last, the job comes to the same end and pays for nothing twice.
    for frames in first.journal.len()..second.journal.len() {
        let mut third = World::resumed(&second, frames);
        third.behaviour.readers_are_optional = true;
        let lead = third.run();
        assert_eq!(lead.job().status, JobStatus::Succeeded, "after {frames} frames");
        assert_no_step_twice(&third);
        assert_eq!(steps_of(&third, writer()), 2, "after {frames} frames");
    }
}

#[test]
fn repeated_failure_keeps_the_result_without_rewriting() {
    let mut first = world(3, &[(1, ReasonCode::ContractViolation)]);
    let before = first.run().job().clone();
    let mut second = resumed(&first);
    second.behaviour.troubles = first.behaviour.troubles.clone();
    let lead = second.run();
    let after = lead.job();
    assert_eq!((after.reason, &after.detail), (before.reason, &before.detail));
    assert_eq!(after.output, before.output);
    assert_eq!(
        steps_of(&second, writer()),
        1,
        "there is nothing new to write about"
    );
    assert_eq!(after.tasks[&reader(1)].attempt, 2, "it was tried");
}

#[test]
fn relisted_document_is_read_in_its_new_form() {
    for (parts, expected) in [(1, 3), (3, 5)] {
        let mut first = world(3, &[(1, ReasonCode::InputChanged)]);
        first.run();
        let mut second = resumed(&first);
        second.behaviour.relisted.insert(1, parts);
        let lead = second.run();
        assert_eq!(lead.job().status, JobStatus::Succeeded, "{parts} parts");
        let read = &lead.job().nodes[1].tasks;
        assert_eq!(read.len(), expected, "{parts} parts");
        let item = lead.job().tasks[&reader(1)].item.as_ref().expect("a document");
        let slice = item.document.as_ref().expect("a document");
        let content = [&1_u32.to_le_bytes()[..], b"new"].concat();
        assert_eq!(slice.digest, Digest::of(&content));
    }
}

#[test]
fn a_document_that_became_shorter_has_no_task_left_over() {
    let mut first = world(3, &[(1, ReasonCode::Poison)]);
    first.behaviour.relisted.insert(1, 3);
    first.run();
    let mut second = resumed(&first);
    let lead = second.run();
    assert_eq!(lead.job().status, JobStatus::Succeeded);
    let tasks = lead.job().nodes[1].tasks.iter();
    let outputs = tasks.filter(|id| lead.job().tasks[*id].output.is_some());
    assert_eq!(outputs.count(), 3, "one for each document that is there");
}

/// The part that a shorter document no longer has kept the content of the longer one, so that each further resume took the
/// document for changed and read it again.
#[test]
fn a_document_that_became_shorter_is_read_once() {
    let mut first = world(3, &[(2, ReasonCode::Poison)]);
    first.behaviour.relisted.insert(1, 3);
    first.run();
    let mut second = resumed(&first);
    second.behaviour.troubles = first.behaviour.troubles.clone();
    second.run();
    let mut third = resumed(&second);
    third.behaviour.troubles = first.behaviour.troubles.clone();
    let read_before = steps_of(&second, reader(1));
    third.run();
    assert_eq!(steps_of(&third, reader(1)), read_before);
}

#[test]
fn a_document_that_is_gone_stays_unread() {
    let mut first = world(3, &[(1, ReasonCode::InputChanged)]);
    first.run();
    let mut second = resumed(&first);
    second.behaviour.gone.insert(1);
    let lead = second.run();
    assert_eq!(lead.job().reason, Some(ReasonCode::DocumentsUnread));
    assert_eq!(steps_of(&second, writer()), 1);
    let mut third = resumed(&second);
    assert_eq!(
        third.run().job().status,
        JobStatus::Succeeded,
        "it is there again"
    );
}

/// A document that had been read was deleted before the job was resumed for another; the brief cited what could not be
/// looked up any more, and the job failed for good.
#[test]
fn resume_discards_work_on_deleted_documents() {
    let mut first = world(3, &[(2, ReasonCode::Poison)]);
    first.run();
    let mut second = resumed(&first);
    second.behaviour.gone.insert(1);
    let lead = second.run();
    assert_eq!(
        lead.job().detail,
        "not read: 1 of 3 documents (1 changed or deleted)"
    );
    assert_eq!(lead.job().outputs_of(1).len(), 2, "of the other two");
    assert_eq!(steps_of(&second, writer()), 2, "the brief is written anew");
}

#[test]
fn resume_rereads_changed_documents() {
    let mut first = world(3, &[(2, ReasonCode::Poison)]);
    first.run();
    let mut second = resumed(&first);
    second.behaviour.relisted.insert(0, 2);
    let lead = second.run();
    assert_eq!(lead.job().status, JobStatus::Succeeded);
    assert_eq!(
        lead.job().outputs_of(1).len(),
        4,
        "two parts of the one, and two others"
    );
    assert_eq!(
        steps_of(&second, reader(1)),
        1,
        "what is as it was is not read again"
    );
    assert_no_step_twice(&second);
}

#[test]
fn document_changed_during_writing_or_review_is_excluded() {
    for (kind, briefs) in [(AgentKind::Worker, 1), (AgentKind::Critic, 2)] {
        let mut world = world(3, &[]);
        world.behaviour.changes = vec![(kind, vec!["d1".to_owned()])];
        let lead = world.run();
        let job = lead.job();
        assert_eq!(
            (job.reason, job.detail.as_str()),
            (
                Some(ReasonCode::DocumentsUnread),
                "not read: 1 of 3 documents (1 changed or deleted)"
            ),
            "{kind:?}"
        );
        assert_eq!(job.tasks[&reader(1)].reason, Some(ReasonCode::InputChanged));
        assert_eq!(job.outputs_of(1).len(), 2, "nothing of it is left to write about");
        assert_eq!(steps_of(&world, writer()), briefs, "{kind:?}");
        for frames in 1..world.journal.len() {
            let mut again = World::resumed(&world, frames);
            again.behaviour.readers_are_optional = true;
            again.behaviour.relisted.insert(1, 1);
            let lead = again.run();
            assert!(lead.job().output.is_some(), "{kind:?} after {frames} frames");
            assert_no_step_twice(&again);
        }
    }
}

#[test]
fn document_changed_before_the_last_check_is_excluded() {
    let mut world = world(3, &[]);
    let verify = (AgentKind::Critic, vec!["d0".to_owned()]);
    world.behaviour.changes = vec![(AgentKind::Worker, vec!["d2".to_owned()]), verify];
    let lead = world.run();
    assert_eq!(
        lead.job().detail,
        "not read: 2 of 3 documents (2 changed or deleted)"
    );
    assert_eq!(lead.job().outputs_of(1).len(), 1);
}

#[test]
fn constantly_changing_documents_pause_the_job() {
    let mut world = world(9, &[]);
    let change = |number: u32| (AgentKind::Critic, vec![format!("d{number}")]);
    world.behaviour.changes = (0..8).map(change).collect();
    let lead = world.run();
    assert_eq!(
        (lead.job().status, lead.job().reason),
        (JobStatus::Paused, Some(ReasonCode::InputChanged))
    );
    assert_eq!(steps_of(&world, writer()), 4, "the first brief, and three more");
    let mut second = resumed(&world);
    assert_eq!(second.run().job().reason, Some(ReasonCode::DocumentsUnread));
}

#[test]
fn brief_rewrites_are_limited() {
    let cases = [
        (REWORKS_MAX, ReasonCode::DocumentsUnread),
        (REWORKS_MAX + 1, ReasonCode::InputChanged),
    ];
    for (changes, reason) in cases {
        let mut world = world(REWORKS_MAX + 2, &[]);
        let change = |number: u32| (AgentKind::Critic, vec![format!("d{number}")]);
        world.behaviour.changes = (0..changes).map(change).collect();
        assert_eq!(world.run().job().reason, Some(reason), "{changes} changes");
        assert_eq!(steps_of(&world, writer()), 1 + REWORKS_MAX as usize);
    }
}

#[test]
fn job_fails_if_every_document_changed() {
    let mut world = world(2, &[]);
    let both = vec!["d0".to_owned(), "d1".to_owned()];
    world.behaviour.changes = vec![(AgentKind::Critic, both)];
    let lead = world.run();
    assert_eq!(
        (lead.job().status, lead.job().reason),
        (JobStatus::Failed, Some(ReasonCode::InputChanged))
    );
}

#[test]
fn reopened_task_gets_fresh_limits() {
    let mut first = world(2, &[]);
    first.behaviour.cost.tokens_in = 10;
    first.spec.work.steps_per_task_max = 1;
    first.behaviour.changes = vec![(AgentKind::Critic, vec!["d1".to_owned()])];
    let lead = first.run();
    assert_eq!(
        lead.job().reason,
        Some(ReasonCode::DocumentsUnread),
        "the second brief fits too"
    );
    assert_eq!(lead.job().spent.tokens_in, 40, "two readers, two briefs");
}
