//! The lead runs jobs, and resumes them from every frame of their journals.

mod escalation;
mod invalidation;
mod knowledge_snapshot;
mod learning;
mod repairs;
mod scenarios;
mod texts;
mod world;

use anthill_contracts::job::plan::Plan;
use std::collections::BTreeSet;

use anthill_contracts::job::budget::{BudgetLimits, Dimension, Usd};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::ports::store::JobStatus;
use world::{Behaviour, World};

use super::*;

fn kinds(world: &World) -> Vec<&'static str> {
    world.journal.iter().flatten().map(JobEvent::kind).collect()
}

#[test]
fn a_job_runs_from_its_spec_to_its_result() {
    let mut world = World::new(3, BudgetLimits::default());
    let lead = world.run();
    assert_eq!(lead.job().status, JobStatus::Succeeded);
    assert!(lead.job().output.is_some());
    assert_eq!(lead.check(), Ok(()));
    let count = |kind: &str| kinds(&world).iter().filter(|found| **found == kind).count();
    assert_eq!(count("step_recorded"), 4, "three readers and one writer");
    assert_eq!(
        count("artifact_reviewed"),
        5,
        "each artifact once, and the brief again at the end"
    );
    assert_eq!(count("task_succeeded"), 6);
    assert_eq!(kinds(&world).first(), Some(&"job_submitted"));
    assert_eq!(kinds(&world).last(), Some(&"job_succeeded"));
}

#[test]
fn resuming_from_any_frame_repeats_no_step() {
    let mut whole = World::new(4, BudgetLimits::default());
    let expected = whole.run().job().output;
    for frames in 1..whole.journal.len() {
        let mut world = World::resumed(&whole, frames);
        let lead = world.run();
        assert_eq!(lead.job().output, expected, "after {frames} frames");
        let steps: Vec<_> = world
            .journal
            .iter()
            .flatten()
            .filter_map(|event| match event {
                JobEvent::StepRecorded { step, .. } => Some(step.step_id),
                _ => None,
            })
            .collect();
        let distinct: BTreeSet<_> = steps.iter().collect();
        assert_eq!((steps.len(), distinct.len()), (5, 5), "after {frames} frames");
        assert_eq!(lead.check(), Ok(()));
    }
}

#[test]
fn exhausted_budget_pauses_and_a_top_up_resumes() {
    let mut world = World::new(
        6,
        BudgetLimits {
            steps: Some(3),
            ..BudgetLimits::default()
        },
    );
    let lead = world.run();
    assert_eq!(lead.job().status, JobStatus::Paused);
    assert_eq!(
        lead.job().reason,
        Some(ReasonCode::BudgetExhausted(Dimension::Steps))
    );
    assert!(lead.job().output.is_some(), "a partial result");
    assert_eq!(lead.job().spent.steps, 3);

    let mut resumed = World::resumed(&world, world.journal.len());
    resumed.topup = Some(BudgetLimits {
        steps: Some(100),
        ..BudgetLimits::default()
    });
    let lead = resumed.run();
    assert_eq!(lead.job().status, JobStatus::Succeeded);
    assert_eq!(lead.job().spent.steps, 7);
    assert_eq!(lead.check(), Ok(()));
}

#[test]
fn money_is_reserved_before_it_is_spent() {
    let mut world = World::new(
        5,
        BudgetLimits {
            usd: Some(Usd(2_500)),
            ..BudgetLimits::default()
        },
    );
    world.behaviour.cost.usd_micro = 1_000;
    let lead = world.run();
    assert_eq!(
        lead.job().reason,
        Some(ReasonCode::BudgetExhausted(Dimension::Usd))
    );
    assert!(lead.job().spent.usd_micro <= 2_500);
    assert!(lead.job().ledger.reserved().is_zero(), "nothing stays set aside");
}

/// Each process that died with a call under way had its provider asked again, for the money that was set aside once.
#[test]
fn in_flight_call_is_charged_after_a_crash() {
    let limits = BudgetLimits {
        usd: Some(Usd(2_500)),
        ..BudgetLimits::default()
    };
    let mut whole = World::new(1, limits);
    whole.behaviour.cost.usd_micro = 1_000;
    whole.behaviour.asks = true;
    assert_eq!(whole.run().job().status, JobStatus::Succeeded, "two steps");
    let is_asked = |events: &Vec<JobEvent>| events.iter().any(|event| event.kind() == "step_asked");
    let first = whole.journal.iter().position(is_asked);
    let mut world = World::resumed(&whole, first.expect("a step was taken") + 1);
    world.behaviour = whole.behaviour.clone();
    let lead = world.run();
    let exhausted = Some(ReasonCode::BudgetExhausted(Dimension::Usd));
    assert_eq!(
        (lead.job().reason, lead.job().spent.usd_micro),
        (exhausted, 2_000)
    );
}

#[test]
fn crashing_worker_is_retried_then_quarantined() {
    let mut world = World::new(2, BudgetLimits::default());
    world.behaviour.crashes = 2;
    assert_eq!(
        world.run().job().status,
        JobStatus::Succeeded,
        "the third attempt works"
    );

    let mut world = World::new(2, BudgetLimits::default());
    world.behaviour.crashes = 3;
    let lead = world.run();
    assert_eq!(lead.job().status, JobStatus::Failed);
    assert_eq!(lead.job().reason, Some(ReasonCode::Poison));
    assert_eq!(lead.check(), Ok(()));
}

/// The plan's own remedy holds: the job goes on without the document.
#[test]
fn stalled_optional_reader_is_retried_then_skipped() {
    let mut world = World::new(3, BudgetLimits::default());
    world.behaviour.readers_are_optional = true;
    world.behaviour.troubles.insert(1, ReasonCode::Stalled);
    let lead = world.run();
    assert_eq!(lead.job().reason, Some(ReasonCode::DocumentsUnread));
    let detail = "not read: 1 of 3 documents (1 with a stalled reader)";
    assert_eq!(lead.job().detail, detail);
    let retried = kinds(&world).into_iter().filter(|kind| *kind == "task_retried");
    assert_eq!(retried.count(), 2);
}

#[test]
fn rejected_work_is_revised_for_limited_rounds() {
    let mut world = World::new(1, BudgetLimits::default());
    world.behaviour.rejections = 2;
    assert_eq!(world.run().job().status, JobStatus::Succeeded);

    let mut world = World::new(1, BudgetLimits::default());
    world.behaviour.rejections = 3;
    let lead = world.run();
    assert_eq!(
        (lead.job().status, lead.job().reason),
        (JobStatus::Failed, Some(ReasonCode::CriticRejected))
    );
}

#[test]
fn earlier_work_is_reused() {
    let mut world = World::new(3, BudgetLimits::default());
    world.behaviour.remembers = true;
    let lead = world.run();
    assert_eq!(lead.job().status, JobStatus::Succeeded);
    assert_eq!(lead.job().spent.steps, 0, "nothing is done twice");
    assert!(!kinds(&world).contains(&"step_recorded"));
}

#[test]
fn cancelling_ends_every_task() {
    let mut world = World::new(8, BudgetLimits::default());
    world.cancel_after_frames = Some(5);
    let lead = world.run();
    assert_eq!(lead.job().status, JobStatus::Cancelled);
    assert!(lead.job().tasks.values().all(|task| task.status.is_terminal()));
    assert!(
        lead.job()
            .tasks
            .values()
            .any(|task| task.status == TaskStatus::Cancelled)
    );
}

#[test]
fn a_provider_that_is_down_pauses_the_job() {
    let mut world = World::new(3, BudgetLimits::default());
    world.behaviour = Behaviour {
        provider_down: true,
        ..Behaviour::default()
    };
    let lead = world.run();
    assert_eq!(
        (lead.job().status, lead.job().reason),
        (JobStatus::Paused, Some(ReasonCode::ModelError))
    );

    let mut resumed = World::resumed(&world, world.journal.len());
    assert_eq!(resumed.run().job().status, JobStatus::Succeeded);
}

#[test]
fn an_invalid_plan_spends_nothing() {
    let mut world = World::new(2, BudgetLimits::default());
    world.plan_reasons = vec!["`a` depends on itself".to_owned()];
    let lead = world.run();
    assert_eq!(
        (lead.job().status, lead.job().reason),
        (JobStatus::Failed, Some(ReasonCode::PlanInvalid))
    );
    assert_eq!((lead.job().spent.steps, lead.job().spent.agents), (0, 0));
}

#[test]
fn no_message_is_sent_before_its_frame_is_durable() {
    let mut world = World::new(2, BudgetLimits::default());
    world.run();
    assert!(world.told_early.is_empty(), "{:?}", world.told_early);
}

/// A worker's end once overtook the start of its critic; the shell said that all agents were gone, and the lead forgot
/// the critic whose start was still held back. Its review was then ignored, and the job hung.
#[test]
fn job_succeeds_despite_spurious_agents_stopped_inputs() {
    let mut world = World::new(3, BudgetLimits::default());
    world.stops_agents_often = true;
    assert_eq!(world.run().job().status, JobStatus::Succeeded);
}

#[test]
fn plan_node_agent_limit_applies_to_each_task() {
    let mut world = World::new(1, BudgetLimits::default());
    world.behaviour.crashes = 1;
    world.agents_per_reader = Some(1);
    let lead = world.run();
    assert_eq!(
        lead.job().reason,
        Some(ReasonCode::BudgetExhausted(Dimension::Agents))
    );
}

#[test]
fn started_agents_finish_after_the_agent_limit() {
    let limits = BudgetLimits {
        agents: Some(3),
        ..BudgetLimits::default()
    };
    let mut world = World::new(6, limits);
    let lead = world.run();
    assert_eq!(
        lead.job().reason,
        Some(ReasonCode::BudgetExhausted(Dimension::Agents))
    );
    assert_eq!(lead.job().spent.steps, 3, "three agents, a step each");
    assert!(lead.job().output.is_some(), "a partial result");
}
