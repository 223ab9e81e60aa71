//! Escalation of tasks to larger models, and the cases in which none takes over.

use anthill_contracts::id::{JobId, ReceiptId};
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::job::state::TaskState;
use anthill_contracts::knowledge::signal::worker_receipt;
use anthill_contracts::ports::store::TierOutcome;

use super::*;
use crate::lead::machine::journal::buffer::JournalBuffer;
use crate::lead::machine::tasks::escalation::{ModelEscalation, STEPS_FOR_NEXT_MODEL};

/// The models of the job's list, small to large.
const MODELS: [&str; 3] = ["a/small", "a/medium", "a/large"];

/// A world in which the work of the first models of a list is always rejected.
fn world(documents: u32, weak_models: usize) -> World {
    let mut world = World::new(documents, BudgetLimits::default());
    world.spec.routing.models = MODELS.map(|name| name.parse().expect("a model's name")).into();
    world.behaviour.weak_models = weak_models;
    world
}

fn reader(index: u32) -> TaskId {
    TaskId::derive(JobId::new(1, 1), "read", Some(index))
}

fn count(world: &World, kind: &str) -> usize {
    kinds(world).iter().filter(|found| **found == kind).count()
}

/// The models that have worked on a task, and what became of their work.
fn tiers(task: &TaskState) -> Vec<(String, TierOutcome)> {
    let tiers = task.tiers().into_iter();
    tiers.map(|tier| (tier.model.to_string(), tier.outcome)).collect()
}

#[test]
fn task_escalates_after_rejection_in_every_round() {
    let mut world = world(2, 1);
    let lead = world.run();
    assert_eq!(lead.job().status, JobStatus::Succeeded);
    let expected = [
        ("a/small".to_owned(), TierOutcome::Refused),
        ("a/medium".to_owned(), TierOutcome::Accepted),
    ];
    assert_eq!(tiers(&lead.job().tasks[&reader(0)]), expected);
    assert_eq!(
        lead.job().tasks[&reader(0)].spent.steps,
        4,
        "three rounds of the one, and one of the other"
    );
    assert_eq!(count(&world, "task_escalated"), 3, "two readers and the writer");
    assert_eq!(count(&world, "task_failed"), 0);
}

/// `job show` and the metrics left these tasks out, and said of the first model that none of its work was accepted.
#[test]
fn accepted_work_is_attributed_even_without_routing() {
    let changes: [fn(&mut World); 3] = [
        |world| world.spec.knowledge.used = false,
        |world| world.knows = false,
        |world| world.level = DegradationLevel::SmallModels,
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut world = world(1, 0);
        change(&mut world);
        let lead = world.run();
        let expected = [("a/small".to_owned(), TierOutcome::Accepted)];
        assert_eq!(tiers(&lead.job().tasks[&reader(0)]), expected, "change {number}");
    }
}

#[test]
fn task_fails_when_the_last_model_is_rejected() {
    let mut world = world(1, MODELS.len());
    let lead = world.run();
    assert_eq!(
        (lead.job().status, lead.job().reason),
        (JobStatus::Failed, Some(ReasonCode::CriticRejected))
    );
    let expected = MODELS.map(|model| (model.to_owned(), TierOutcome::Refused));
    assert_eq!(tiers(&lead.job().tasks[&reader(0)]), expected);
}

#[test]
fn each_model_is_judged_by_its_own_work() {
    let mut world = world(1, 1);
    world.run();
    let told: BTreeMap<ReceiptId, Vec<u16>> = world
        .concluded
        .iter()
        .map(|(receipt_id, outcomes, _)| {
            let scores = outcomes.iter().map(|outcome| outcome.score_milli);
            (*receipt_id, scores.collect())
        })
        .collect();
    let small = worker_receipt(reader(0), 0);
    let medium = worker_receipt(reader(0), 1);
    assert_eq!((&told[&small][..], &told[&medium][..]), (&[0][..], &[1000][..]));
    assert!(world.refused.contains(&small) && !world.refused.contains(&medium));
    assert_eq!(world.concluded.len(), told.len(), "each run is told once");
}

#[test]
fn resumed_job_continues_with_the_escalated_model() {
    let mut whole = world(1, 1);
    let expected = whole.run().job().spent;
    for frames in 1..whole.journal.len() {
        let mut world = World::resumed(&whole, frames);
        world.behaviour.weak_models = 1;
        let lead = world.run();
        assert_eq!(lead.job().status, JobStatus::Succeeded, "after {frames} frames");
        assert_eq!(
            lead.job().spent.steps,
            expected.steps,
            "nothing is done twice after {frames} frames"
        );
        assert_eq!(count(&world, "task_escalated"), 2, "after {frames} frames");
        let credited = world.journal.iter().flatten().filter_map(|event| match event {
            JobEvent::SignalCredited { receipt_id, .. } => Some(*receipt_id),
            _ => None,
        });
        let credited: Vec<ReceiptId> = credited.collect();
        let distinct: BTreeSet<&ReceiptId> = credited.iter().collect();
        assert_eq!(
            (credited.len(), distinct.len()),
            (5, 5),
            "a plan and two models of reader and writer, after {frames} frames"
        );
    }
}

/// The steps of a circle, as an agent takes them that makes one call again and again.
const CIRCLE: usize = 8;

/// A world in which the first models of a list go round in circles of this many steps.
fn circling(models: usize, steps: usize) -> World {
    let mut world = world(1, 0);
    world.behaviour.circling_models = models;
    world.behaviour.circle_steps = steps;
    world
}

/// The small model made one call again and again, in each of its three attempts. These took all the steps of the task,
/// so that the next model was named and never asked.
#[test]
fn looping_model_escalates_immediately() {
    let mut whole = circling(1, CIRCLE);
    let expected = [
        ("a/small".to_owned(), TierOutcome::Refused),
        ("a/medium".to_owned(), TierOutcome::Accepted),
    ];
    let lead = whole.run();
    assert_eq!(lead.job().status, JobStatus::Succeeded);
    assert_eq!(tiers(&lead.job().tasks[&reader(0)]), expected);
    let steps = lead.job().spent.steps;
    assert_eq!(steps, 2 * (CIRCLE as u64 + 1), "a circle and an answer, twice");
    assert_eq!(count(&whole, "task_retried"), 0);
    for frames in 1..whole.journal.len() {
        let mut world = World::resumed(&whole, frames);
        world.behaviour = whole.behaviour.clone();
        let lead = world.run();
        assert_eq!(
            tiers(&lead.job().tasks[&reader(0)]),
            expected,
            "after {frames} frames"
        );
        assert_eq!(lead.job().spent.steps, steps, "after {frames} frames");
    }
}

/// A circle of many calls is seen late, or never.
#[test]
fn last_steps_are_reserved_for_the_next_model() {
    let mut world = circling(1, usize::MAX);
    let lead = world.run();
    assert_eq!(lead.job().status, JobStatus::Succeeded);
    let task = &lead.job().tasks[&reader(0)];
    let steps_max = u64::from(world.spec.work.steps_per_task_max);
    assert_eq!(task.spent.steps, steps_max - STEPS_FOR_NEXT_MODEL + 1);
    assert_eq!(task.refused_tiers[0].escalation.reason, ReasonCode::Stalled);
}

#[test]
fn looping_models_share_one_step_limit() {
    let mut world = circling(MODELS.len(), CIRCLE);
    let lead = world.run();
    assert_eq!(
        (lead.job().status, lead.job().reason),
        (JobStatus::Failed, Some(ReasonCode::Stalled))
    );
    let task = &lead.job().tasks[&reader(0)];
    assert_eq!(task.tiers().len(), MODELS.len(), "each was asked");
    assert_eq!(task.spent.steps, u64::from(world.spec.work.steps_per_task_max));
}

/// What the small model had lost counted on: the first crash of the next one was called poison.
#[test]
fn each_model_gets_its_own_attempts() {
    let mut world = world(1, 1);
    world.behaviour.crashes = world.spec.work.attempts_max - 1;
    let lead = world.run();
    assert_eq!(lead.job().status, JobStatus::Succeeded, "{}", lead.job().detail);
    assert_eq!(count(&world, "task_retried"), 4, "two with each model");
}

/// What a larger model takes a task over for.
const HANDED_ON: [ReasonCode; 9] = [
    ReasonCode::CriticRejected,
    ReasonCode::ContractViolation,
    ReasonCode::QuoteNotFound,
    ReasonCode::ClaimUncited,
    ReasonCode::TooLong,
    ReasonCode::OpinionRejected,
    ReasonCode::CheckRejected,
    ReasonCode::Invalidated,
    ReasonCode::Stalled,
];

/// A job up to the first answer of the reader's model.
fn asked(whole: &World) -> BudgetedJob {
    let mut job = BudgetedJob::new(JobId::new(1, 1));
    let mut events = whole.journal.iter().flatten();
    let mut is_asked = false;
    while !is_asked {
        let event = events.next().expect("a step is recorded");
        is_asked = matches!(event, JobEvent::StepRecorded { .. });
        job.apply(event);
    }
    job
}

/// Another model might have done the work, or done it better.
#[test]
fn degraded_task_neither_escalates_nor_reports_outcomes() {
    let mut failing = world(1, 1);
    failing.level = DegradationLevel::SmallModels;
    let lead = failing.run();
    assert_eq!(lead.job().reason, Some(ReasonCode::CriticRejected));
    let counts = ["task_degraded", "task_escalated"].map(|kind| count(&failing, kind));
    assert_eq!(counts, [1, 0]);

    let mut whole = world(1, 0);
    whole.level = DegradationLevel::SmallModels;
    whole.run();
    let mut events = whole.journal.iter().flatten();
    let is_kept = |event: &JobEvent| matches!(event, JobEvent::TaskSucceeded { memo: Some(_), .. });
    assert!(!events.any(is_kept), "no other job takes the work over");
    for world in [&failing, &whole] {
        let mut told = world.concluded.iter();
        assert!(told.len() > 1 && told.all(|(_, outcomes, _)| outcomes.is_empty()));
    }
    // Once all goes on as usual, a larger model may take the task over again.
    for (level, hands_on) in [
        (DegradationLevel::OwnSources, false),
        (DegradationLevel::FewerAgents, true),
    ] {
        let mut record = JournalBuffer::new(asked(&whole), 0);
        record.degradation = level;
        let mut ladder = ModelEscalation {
            journal: &mut record,
            roles: crate::testing::roles(),
            mutants: LeadMutants::default(),
        };
        let is_taken = ladder.escalate(reader(0), ReasonCode::CriticRejected, "");
        assert_eq!(is_taken, hands_on, "{level:?}");
    }
}

/// A model's own doubt, a provider that fails and a used-up budget end a task, or the job, as ever. That an agent went
/// round in circles is a verdict as well.
#[test]
fn only_verdicts_on_the_work_cause_escalation() {
    let mut whole = world(1, 0);
    whole.run();
    let job = asked(&whole);
    let exhausted = ReasonCode::BudgetExhausted(Dimension::Steps);
    for reason in ReasonCode::PLAIN.iter().copied().chain([exhausted]) {
        let mut record = JournalBuffer::new(job.clone(), 0);
        let mut ladder = ModelEscalation {
            journal: &mut record,
            roles: crate::testing::roles(),
            mutants: LeadMutants::default(),
        };
        let hands_on = HANDED_ON.contains(&reason);
        assert_eq!(ladder.escalate(reader(0), reason, ""), hands_on, "{reason}");
    }
}

#[test]
fn escalation_does_not_raise_the_budget() {
    let mut one_agent = world(1, 1);
    one_agent.agents_per_reader = Some(1);
    let lead = one_agent.run();
    assert_eq!(lead.job().reason, Some(ReasonCode::CriticRejected));
    assert_eq!(count(&one_agent, "task_escalated"), 0);

    // Two crashes and a refusal of the one, a crash of the other.
    let mut four_agents = world(1, 1);
    four_agents.behaviour.crashes = 2;
    four_agents.agents_per_reader = Some(4);
    let lead = four_agents.run();
    assert_eq!(
        lead.job().reason,
        Some(ReasonCode::BudgetExhausted(Dimension::Agents))
    );
    assert_eq!(lead.job().tasks[&reader(0)].spent.agents, 4);

    let mut three_steps = world(1, 1);
    three_steps.spec.work.steps_per_task_max = 3;
    let lead = three_steps.run();
    assert_eq!(lead.job().reason, Some(ReasonCode::CriticRejected));
    assert_eq!(
        count(&three_steps, "task_escalated"),
        0,
        "the first model has used them up"
    );
}

#[test]
fn next_model_sees_rejected_work_only_with_show_failed() {
    let mut withheld = world(1, 1);
    withheld.run();
    assert!(withheld.shown_refused.is_empty());

    let mut shown = world(1, 1);
    shown.spec.routing.show_failed = true;
    let lead = shown.run();
    let refused = shown.shown_refused.first().expect("the reader is shown it");
    assert_eq!(
        refused.step,
        lead.job().tasks[&reader(0)].steps[2],
        "the last answer of the model before"
    );
    assert_eq!(refused.violations[0].reason, ReasonCode::QuoteNotFound);
}

/// A model that went round in circles has left no answer, but what was seen of it can be told.
#[test]
fn next_model_sees_a_stall_only_with_show_failed() {
    for show_failed in [false, true] {
        let mut world = circling(1, CIRCLE);
        world.spec.routing.show_failed = show_failed;
        world.run();
        assert!(world.shown_refused.is_empty());
        assert_eq!(world.told_stalls > 0, show_failed);
    }
}

#[test]
fn outcomes_are_reported_by_role_and_tier() {
    let mut world = world(1, 1);
    let lead = world.run();
    let events = world.journal.iter().flatten();
    let mut told: Vec<_> = events
        .filter_map(|event| tier_outcome(lead.job(), event))
        .collect();
    told.sort_by_key(|(role, tier, _)| (*role, *tier));
    assert_eq!(
        told,
        [
            ("reader", 1, TierOutcome::Refused),
            ("reader", 2, TierOutcome::Accepted),
            ("writer", 1, TierOutcome::Refused),
            ("writer", 2, TierOutcome::Accepted)
        ]
    );
}
