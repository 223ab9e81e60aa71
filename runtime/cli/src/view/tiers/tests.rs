//! Costs by role, tier and model.

use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::ports::store::TierRow;

use super::*;

fn tier(model: &str, usd_micro: u64, outcome: TierOutcome) -> TierRow {
    TierRow {
        model: model.parse().expect("a model's name"),
        attempts: 1,
        spent: Amount {
            usd_micro,
            ..Amount::ZERO
        },
        outcome,
    }
}

fn task(number: u32, tiers: Vec<TierRow>) -> TaskRow {
    TaskRow {
        task_id: TaskId::derive(JobId::new(1, 1), "read", Some(number)),
        node: "read".to_owned(),
        label: None,
        status: TaskStatus::Succeeded,
        attempt: 1,
        reason: None,
        detail: None,
        spent: Amount::ZERO,
        reused: None,
        output: None,
        started_at: None,
        ended_at: None,
        model: None,
        score: None,
        estimated: false,
        role: Some("reader".to_owned()),
        tiers,
        question: None,
        level: DegradationLevel::Usual,
        child: None,
        attempt_at: None,
        dropped: false,
    }
}

#[test]
fn cost_per_result_includes_rejected_attempts() {
    let tasks = [
        task(0, vec![tier("a/small", 10, TierOutcome::Accepted)]),
        task(
            1,
            vec![
                tier("a/small", 20, TierOutcome::Refused),
                tier("a/large", 100, TierOutcome::Accepted),
            ],
        ),
        task(
            2,
            vec![
                tier("a/small", 30, TierOutcome::Refused),
                tier("a/large", 100, TierOutcome::Open),
            ],
        ),
        task(3, Vec::new()),
    ];
    let rows = summarize(&tasks);
    let told = rows.iter().map(|row| {
        let counts = [row.tasks, row.attempts, row.accepted];
        (row.tier, row.model.name(), counts, row.usd_micro_per_accepted)
    });
    assert_eq!(
        told.collect::<Vec<_>>(),
        [
            (1, "small", [3, 3, 1], Some(60)),
            (2, "large", [2, 2, 1], Some(200))
        ]
    );
}

#[test]
fn cost_per_result_is_absent_without_results() {
    let rows = summarize(&[task(0, vec![tier("a/small", 10, TierOutcome::Refused)])]);
    assert_eq!(rows[0].usd_micro_per_accepted, None);
    let text = tables::render(&table(&rows));
    assert!(text.ends_with("  -"), "{text}");
}
