//! A job's recalls and outcome reports. A job does not wait for an unavailable knowledge actor.

use anthill_actors::agent::{AgentKey, AgentKind};
use anthill_contracts::id::{JobId, ReceiptId};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::knowledge::signal::{
    EvidenceClass, Polarity, Proposal, ScoredOutcome, SignalBody, Trigger,
};
use anthill_contracts::ports::clock::Timestamp;

use super::world::receipt;
use super::*;

fn count(world: &World, kind: &str) -> usize {
    kinds(world).iter().filter(|found| **found == kind).count()
}

/// The outcomes that were credited, one for each receipt.
fn credited(world: &World) -> BTreeMap<ReceiptId, Option<ScoredOutcome>> {
    let mut credited = BTreeMap::new();
    for event in world.journal.iter().flatten() {
        if let JobEvent::SignalCredited {
            receipt_id, outcome, ..
        } = event
        {
            let earlier = credited.insert(*receipt_id, outcome.clone());
            assert!(earlier.is_none(), "{receipt_id} is credited twice");
        }
    }
    credited
}

fn exposed(world: &World) -> Vec<ReceiptId> {
    let exposed = world.journal.iter().flatten().filter_map(|event| match event {
        JobEvent::SignalExposed { receipt, .. } => Some(receipt.receipt_id),
        _ => None,
    });
    exposed.collect()
}

fn reader(index: u32) -> ReceiptId {
    let task_id = TaskId::derive(JobId::new(1, 1), "read", Some(index));
    ReceiptId::derive(task_id, "worker")
}

fn score(world: &World, receipt_id: ReceiptId) -> Option<(u16, EvidenceClass)> {
    let outcome = credited(world).remove(&receipt_id)?;
    outcome.map(|outcome| (outcome.score_milli, outcome.class))
}

#[test]
fn every_model_agent_gets_a_receipt_and_credit() {
    let mut world = World::new(3, BudgetLimits::default());
    assert_eq!(world.run().job().status, JobStatus::Succeeded);
    assert_eq!(exposed(&world).len(), 5, "a plan, three readers and a writer");
    assert_eq!(credited(&world).len(), 5);
    assert_eq!(score(&world, reader(1)), Some((1000, EvidenceClass::Verifier)));
    let planner = ReceiptId::derive(TaskId::planning(JobId::new(1, 1)), "planner");
    assert_eq!(
        score(&world, planner),
        Some((1000, EvidenceClass::Verifier)),
        "the final review's score"
    );
    let last = kinds(&world).pop();
    assert_eq!(last, Some("job_succeeded"), "nothing is credited after the end");
}

#[test]
fn resumed_job_reuses_receipts_and_credits_once() {
    let mut whole = World::new(3, BudgetLimits::default());
    whole.run();
    for frames in 1..whole.journal.len() {
        let mut world = World::resumed(&whole, frames);
        world.run();
        let shown = exposed(&world);
        let distinct: BTreeSet<_> = shown.iter().collect();
        assert_eq!((shown.len(), distinct.len()), (5, 5), "after {frames} frames");
        assert_eq!(credited(&world).len(), 5, "after {frames} frames");
    }
}

#[test]
fn job_succeeds_when_knowledge_is_unavailable() {
    let mut world = World::new(3, BudgetLimits::default());
    world.knows = false;
    assert_eq!(world.run().job().status, JobStatus::Succeeded);
    assert_eq!(count(&world, "signal_exposed"), 0);
    assert!(world.concluded.is_empty());
}

#[test]
fn disabled_knowledge_is_neither_read_nor_updated() {
    let mut world = World::new(3, BudgetLimits::default());
    world.spec.knowledge.used = false;
    assert_eq!(world.run().job().status, JobStatus::Succeeded);
    assert_eq!(count(&world, "signal_exposed"), 0);
    assert!(world.concluded.is_empty());
}

#[test]
fn reused_work_needs_no_recall() {
    let mut world = World::new(3, BudgetLimits::default());
    world.behaviour.remembers = true;
    world.run();
    assert_eq!(exposed(&world).len(), 1, "the planner alone");
}

#[test]
fn next_lead_resends_unacknowledged_outcomes() {
    let budget = BudgetLimits {
        steps: Some(2),
        ..BudgetLimits::default()
    };
    let mut world = World::new(4, budget);
    world.acknowledges = false;
    assert_eq!(world.run().job().status, JobStatus::Paused);
    assert!(!world.concluded.is_empty());
    assert_eq!(count(&world, "signal_credited"), 0);
    let mut resumed = World::resumed(&world, world.journal.len());
    resumed.topup = Some(BudgetLimits {
        steps: Some(100),
        ..BudgetLimits::default()
    });
    assert_eq!(resumed.run().job().status, JobStatus::Succeeded);
    assert_eq!(credited(&resumed).len(), exposed(&resumed).len());
}

#[test]
fn revised_work_counts_as_a_failure_and_keeps_its_lessons() {
    let mut world = World::new(1, BudgetLimits::default());
    world.behaviour.rejections = 1;
    world.behaviour.lessons = [Polarity::Do, Polarity::Avoid, Polarity::Do, Polarity::Do]
        .map(lesson)
        .to_vec();
    world.run();
    let (_, outcomes, proposals) = world
        .concluded
        .iter()
        .find(|(receipt_id, ..)| *receipt_id == reader(0))
        .expect("the reader is concluded");
    assert_eq!(
        *proposals,
        [Polarity::Do, Polarity::Avoid, Polarity::Do].map(lesson)
    );
    let scores: Vec<_> = outcomes
        .iter()
        .map(|outcome| (outcome.class, outcome.score_milli > 0))
        .collect();
    assert_eq!(
        scores,
        [
            (EvidenceClass::Verifier, false),
            (EvidenceClass::SelfReport, true)
        ]
    );
}

/// The frame with which the first version of a job is posted, counted from 1.
fn first_posted(world: &World) -> usize {
    let posts = |event: &JobEvent| matches!(event, JobEvent::ArtifactPosted { .. });
    let frame = world.journal.iter().position(|frame| frame.iter().any(posts));
    frame.expect("a version is posted") + 1
}

/// A lead that died between a version and its review took along what the version's author had learned.
#[test]
fn proposed_lessons_survive_a_lead_restart() {
    let mut whole = World::new(2, BudgetLimits::default());
    whole.behaviour.lessons = [Polarity::Do, Polarity::Avoid].map(lesson).to_vec();
    whole.run();
    for frames in first_posted(&whole)..whole.journal.len() {
        // Its agents have learned nothing more.
        let mut world = World::resumed(&whole, frames);
        world.run();
        for (receipt_id, _, proposals) in &world.concluded {
            let has_posted = |event: &JobEvent| match event {
                JobEvent::ArtifactPosted { task_id, .. } => {
                    ReceiptId::derive(*task_id, "worker") == *receipt_id
                }
                _ => false,
            };
            let expected: &[Proposal] = if whole.journal[..frames].iter().flatten().any(has_posted) {
                &[lesson(Polarity::Do), lesson(Polarity::Avoid)]
            } else {
                &[]
            };
            assert_eq!(proposals, expected, "{receipt_id} after {frames} frames");
        }
    }
}

/// A document changed under its critic. Tried again, its task took over what an earlier job had made of it, and that
/// was told as the success of advice and warnings that had come with the lost work.
#[test]
fn lessons_of_lost_work_are_discarded() {
    let mut whole = World::new(1, BudgetLimits::default());
    whole.behaviour.lessons = [Polarity::Do, Polarity::Avoid].map(lesson).to_vec();
    whole.run();
    // Taken over, or done again by a worker that learns nothing.
    for is_taken_over in [true, false] {
        let mut world = World::resumed(&whole, first_posted(&whole));
        world.journal.push(vec![
            JobEvent::TaskFailed {
                task_id: TaskId::derive(JobId::new(1, 1), "read", Some(0)),
                reason: ReasonCode::InputChanged,
                detail: String::new(),
            },
            JobEvent::JobPaused {
                reason: ReasonCode::DocumentsUnread,
                partial: None,
                wall_ms: 1,
                detail: String::new(),
                until: None,
                obstacle: None,
                provider: None,
            },
        ]);
        world.behaviour.remembers = is_taken_over;
        world.acknowledges = false;
        let lead = world.run();
        let mut tasks = lead.job().tasks.values();
        let task = tasks.find(|task| task.item.is_some()).expect("a reader");
        assert_eq!(
            (task.status, task.reused.is_some()),
            (TaskStatus::Succeeded, is_taken_over)
        );
        assert_eq!(
            lead.job().receipts[&reader(0)].proposals,
            [],
            "a later lead would tell them"
        );
    }
}

#[test]
fn lessons_of_unreviewed_work_are_not_reported() {
    let mut world = World::new(1, BudgetLimits::default());
    world.behaviour.lessons = vec![lesson(Polarity::Do)];
    world.run();
    let task_id = TaskId::derive(JobId::new(1, 1), "read", Some(0));
    let cancelled = [
        JobEvent::TaskCancelled {
            task_id,
            reason: ReasonCode::Cancelled,
        },
        JobEvent::JobCancelled { wall_ms: 1 },
    ];
    let mut job = BudgetedJob::new(JobId::new(1, 1));
    let frames = &world.journal[..first_posted(&world)];
    frames
        .iter()
        .flatten()
        .chain(&cancelled)
        .for_each(|event| job.apply(event));
    assert_eq!(
        job.receipts[&reader(0)].proposals,
        [lesson(Polarity::Do)],
        "on record"
    );
    let unreported = unacknowledged_reports(job, Timestamp(7));
    let end = unreported.iter().find(|end| end.receipt.receipt_id == reader(0));
    let end = end.expect("the knowledge was not told");
    assert_eq!((&end.outcomes[..], &end.proposals[..]), (&[][..], &[][..]));
}

/// What a job had to teach was given up when the knowledge did not answer before its end.
#[test]
fn outcomes_from_the_journal_match_the_leads_reports() {
    type Mischief = fn(&mut World);
    let mischief: [(&str, Mischief); 6] = [
        ("nothing", |_| ()),
        ("mended work", |world| world.behaviour.rejections = 1),
        ("refused work", |world| world.behaviour.rejections = 3),
        ("poison", |world| world.behaviour.crashes = 3),
        ("a refused plan", |world| {
            world.plan_reasons = vec!["no end".to_owned()];
        }),
        ("a cancelled job", |world| world.cancel_after_frames = Some(6)),
    ];
    for (name, befall) in mischief {
        let mut world = World::new(3, BudgetLimits::default());
        world.acknowledges = false;
        world.behaviour.lessons = [Polarity::Do, Polarity::Avoid].map(lesson).to_vec();
        befall(&mut world);
        let lead = world.run();
        assert!(lead.job().status.is_terminal(), "{name}: {}", lead.job().status);
        let timeless = |outcomes: &[ScoredOutcome]| -> Vec<(u16, EvidenceClass)> {
            outcomes
                .iter()
                .map(|outcome| (outcome.score_milli, outcome.class))
                .collect()
        };
        let told: BTreeMap<_, _> = world
            .concluded
            .iter()
            .map(|(id, outcomes, proposals)| (*id, (timeless(outcomes), proposals.clone())))
            .collect();
        let unreported: BTreeMap<_, _> = unacknowledged_reports(lead.job().clone(), Timestamp(7))
            .into_iter()
            .map(|end| (end.receipt.receipt_id, (timeless(&end.outcomes), end.proposals)))
            .collect();
        assert!(!told.is_empty(), "{name}");
        assert_eq!(unreported, told, "{name}");
    }
    let mut world = World::new(3, BudgetLimits::default());
    let lead = world.run();
    assert!(
        unacknowledged_reports(lead.job().clone(), Timestamp(7)).is_empty(),
        "all was acknowledged"
    );
}

#[test]
fn rejected_work_scores_zero_and_proposes_avoid_lessons() {
    let mut world = World::new(1, BudgetLimits::default());
    world.behaviour.rejections = 3;
    world.behaviour.lessons = [Polarity::Do, Polarity::Avoid].map(lesson).to_vec();
    assert_eq!(world.run().job().status, JobStatus::Failed);
    assert_eq!(score(&world, reader(0)), Some((0, EvidenceClass::Verifier)));
    let (_, _, proposals) = world
        .concluded
        .iter()
        .find(|(receipt_id, ..)| *receipt_id == reader(0))
        .expect("the reader is concluded");
    assert_eq!(proposals.len(), 1);
    assert_eq!(proposals[0].polarity, Polarity::Avoid);
}

#[test]
fn crashes_and_cancellations_yield_no_outcome() {
    let mut world = World::new(2, BudgetLimits::default());
    world.behaviour.crashes = 3;
    world.run();
    assert_eq!(credited(&world).get(&reader(0)), Some(&None), "it was poison");

    let mut world = World::new(4, BudgetLimits::default());
    world.cancel_after_frames = Some(5);
    assert_eq!(world.run().job().status, JobStatus::Cancelled);
    assert_eq!(credited(&world).len(), exposed(&world).len());
}

#[test]
fn unrequested_recall_reply_is_ignored() {
    let mut world = World::new(1, BudgetLimits::default());
    world.spec.shape = anthill_contracts::job::spec::Shape::Named("map_reduce_verify".to_owned());
    let mut lead = world.run();
    let key = AgentKey {
        task_id: TaskId::planning(JobId::new(1, 1)),
        attempt: 1,
        kind: AgentKind::Planner,
    };
    let mut out = Vec::new();
    let late = LeadInput::Recalled {
        key,
        receipt: Some(Box::new(receipt(key))),
    };
    lead.step(LeadContext::default(), late, &mut out);
    assert!(out.is_empty(), "it was not asked for");
}

fn lesson(polarity: Polarity) -> Proposal {
    Proposal {
        polarity,
        body: SignalBody::Text {
            text: "Read the end first.".to_owned(),
        },
        trigger: Trigger::default(),
        parents: Vec::new(),
        source: String::new(),
    }
}

#[test]
fn conclusions_always_include_the_cost_of_their_steps() {
    let costly = |world: &mut World| {
        world.behaviour.cost = Amount {
            tokens_in: 700,
            tokens_out: 30,
            ..Amount::ZERO
        };
    };
    let mut whole = World::new(3, BudgetLimits::default());
    costly(&mut whole);
    let job = whole.run().job().spent;
    let spent: BTreeMap<_, _> = whole.spent.iter().copied().collect();
    let of = |receipt_id| spent[&receipt_id].expect("a run that was made");
    let reader = of(reader(1));
    assert!(reader.tokens_in >= 700 && reader.tokens_out >= 30, "{reader:?}");
    let planner = of(ReceiptId::derive(TaskId::planning(JobId::new(1, 1)), "planner"));
    assert_eq!(
        (planner.tokens_in, planner.tokens_out),
        (job.tokens_in, job.tokens_out),
        "a plan costs what its job costs"
    );
    for frames in 1..whole.journal.len() {
        let mut world = World::resumed(&whole, frames);
        costly(&mut world);
        world.run();
        for (receipt_id, told) in &world.spent {
            assert_eq!(
                Some(told),
                spent.get(receipt_id),
                "{receipt_id} after {frames} frames"
            );
        }
    }
}
