//! Tests of comparing two jobs: differences show both values, and equal subjects are only named.

use anthill_contracts::digest::Blob;
use anthill_contracts::id::{ArtifactId, ReceiptId, StepId};
use anthill_contracts::job::artifact::Review;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::event::Escalation;
use anthill_contracts::job::plan::NodeKind;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::knowledge::signal::{Arm, BundleClass, Exposure, Polarity, SelectionReason};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::model::TokenCountSource;
use anthill_contracts::ports::store::{JobScore, ScoreSum};
use anthill_kit::jobs::job_row;

use super::*;
use crate::services::jobs::TEXT_CHARS_MAX;

/// A node that a reader works on.
fn node(id: &str) -> PlanNode {
    PlanNode {
        role: Some("reader".to_owned()),
        ..PlanNode::new(id, NodeKind::Agent)
    }
}

/// A job of which this is known.
fn sheet(row: &JobRow, events: &[JobEvent]) -> ComparisonSummary {
    let mut account = ComparisonSummaryBuilder::new(row.job_id);
    for event in events {
        account.apply(event);
    }
    account.build(row, &Bundle::default())
}

fn planned(nodes: impl IntoIterator<Item = PlanNode>) -> JobEvent {
    JobEvent::PlanProposed {
        plan: nodes.into_iter().collect(),
        author: "spec".to_owned(),
    }
}

/// The task of `read` asks a model, and its work is accepted.
fn worked(model: &str) -> [JobEvent; 2] {
    let task_id = TaskId::derive(job_row().job_id, "read", None);
    let digest = Blob::new(b"body".to_vec()).digest();
    let step = StepRecord {
        step_id: StepId::derive(task_id, 0),
        seq: 0,
        phase: StepPhase::Work,
        round: 0,
        kind: StepKind::Model {
            model: model.to_owned(),
            counted: TokenCountSource::Provider,
            alias: None,
        },
        request: digest,
        answer: digest,
        cost: Amount::ZERO,
        details: None,
    };
    let review = Review {
        artifact_id: ArtifactId::derive(task_id, "report"),
        version: 1,
        round: 0,
        violations: Vec::new(),
        score_milli: None,
        merged_with: None,
    };
    [
        JobEvent::StepRecorded { task_id, step },
        JobEvent::ArtifactReviewed { task_id, review },
    ]
}

/// The agent of `read` is shown this lesson and not another one, and is given the smallest model of a list.
fn taught(lesson: &str) -> JobEvent {
    let row = job_row();
    let task_id = TaskId::derive(row.job_id, "read", None);
    let exposure = |text: &str, kept: bool| Exposure {
        signal: SignalId::of_parts(&[text.as_bytes()]),
        propensity_milli: 900,
        kept,
        chosen: SelectionReason::Drawn,
        tokens: 4,
        polarity: Polarity::Do,
        body: SignalBody::Text {
            text: text.to_owned(),
        },
        credit_milli: None,
        mean_micro: 1,
    };
    let receipt = Box::new(Receipt {
        receipt_id: ReceiptId::derive(task_id, "worker"),
        job_id: row.job_id,
        task_id,
        tenant: row.tenant,
        scope: "read/text".parse().expect("a scope"),
        bundle: BundleClass::default(),
        arm: Arm::Treated,
        exposures: vec![exposure(lesson, true), exposure("Withheld.", false)],
        at: Timestamp(1),
        model: Some("cloud/small".parse().expect("a model")),
        weighed: Vec::new(),
        external: None,
        task: None,
    });
    JobEvent::SignalExposed { task_id, receipt }
}

/// A subject, its part, and what each job has there.
type Told<'a> = (ComparisonAspect, Option<&'a str>, [Option<&'a str>; 2]);

fn differences(comparison: &JobComparison) -> Vec<Told<'_>> {
    let different = comparison.different.iter();
    let told = different.map(|known| {
        let values = known.values.each_ref().map(Option::as_deref);
        (known.subject, known.part.as_deref(), values)
    });
    told.collect()
}

#[test]
fn identical_jobs_have_no_differences() {
    let events = [vec![planned([node("read")])], worked("builtin/extract").into()].concat();
    let sheets = [sheet(&job_row(), &events), sheet(&job_row(), &events)];
    let comparison = compare([job_row(), job_row()], &sheets);
    assert_eq!(comparison.equal, ComparisonAspect::ALL);
    assert!(comparison.different.is_empty() && comparison.more == 0);
}

#[test]
fn each_difference_lists_values_unique_to_each_job() {
    let reviewed = PlanNode {
        review: true,
        ..node("read")
    };
    let dear = JobRow {
        spent: Amount {
            usd_micro: 1_500_000,
            ..Amount::ZERO
        },
        ..job_row()
    };
    let first = [vec![planned([node("read")])], worked("builtin/extract").into()].concat();
    let second = [
        vec![planned([reviewed, node("sum-up")])],
        worked("cloud/large").into(),
    ]
    .concat();
    let sheets = [sheet(&job_row(), &first), sheet(&dear, &second)];
    let comparison = compare([job_row(), dear], &sheets);
    let expected = [
        (
            ComparisonAspect::Plan,
            Some("read"),
            [Some(""), Some("review true")],
        ),
        (
            ComparisonAspect::Plan,
            Some("sum-up"),
            [None, Some("kind \"agent\"; role \"reader\"")],
        ),
        (
            ComparisonAspect::Models,
            Some("reader"),
            [Some("builtin/extract"), Some("cloud/large")],
        ),
        (ComparisonAspect::Cost, None, [Some("$0.00"), Some("$1.50")]),
    ];
    assert_eq!(differences(&comparison), expected);
    let is_equal = |subject: &ComparisonAspect| comparison.equal.contains(subject);
    assert!(
        [
            ComparisonAspect::Goal,
            ComparisonAspect::Verdicts,
            ComparisonAspect::Tokens
        ]
        .iter()
        .all(is_equal)
    );
}

#[test]
fn lessons_larger_models_and_scores_are_compared() {
    let escalated = JobEvent::TaskEscalated {
        task_id: TaskId::derive(job_row().job_id, "read", None),
        escalation: Escalation {
            from: "cloud/small".parse().expect("a model"),
            to: "cloud/large".parse().expect("a model"),
            reason: ReasonCode::CriticRejected,
            detail: String::new(),
        },
    };
    let with = ScoreSum {
        tasks: 2,
        sum_milli: 1500,
    };
    let scored = JobRow {
        score: Some(JobScore {
            with,
            ..JobScore::default()
        }),
        ..job_row()
    };
    let first = [planned([node("read")]), taught("Look twice."), escalated];
    let second = [planned([node("read")]), taught("Look once.")];
    let sheets = [sheet(&scored, &first), sheet(&job_row(), &second)];
    let expected = [
        (
            ComparisonAspect::Models,
            Some("reader"),
            [
                Some("cloud/large on 1, rejected on 0; cloud/small on 1, rejected on 1"),
                Some("cloud/small on 1, rejected on 0"),
            ],
        ),
        (
            ComparisonAspect::Lessons,
            Some("reader"),
            [Some("Look twice."), Some("Look once.")],
        ),
        (ComparisonAspect::Score, None, [Some("0.750 over 2 tasks"), None]),
    ];
    assert_eq!(differences(&compare([scored, job_row()], &sheets)), expected);
}

/// They were called equal when only the beginnings of long texts were compared.
#[test]
fn goals_are_compared_beyond_their_displayed_prefix() {
    let asked = |last: &str| JobRow {
        goal: "why ".repeat(TEXT_CHARS_MAX) + last,
        ..job_row()
    };
    let jobs = ["here", "there"].map(asked);
    let sheets = jobs.each_ref().map(|row| sheet(row, &[]));
    let comparison = compare(jobs, &sheets);
    assert_eq!(comparison.different.len(), 1, "{comparison:?}");
    assert!(!comparison.equal.contains(&ComparisonAspect::Goal));
}

#[test]
fn differences_over_the_limit_are_only_counted() {
    let nodes = (0..JobComparison::DIFFERENCES_MAX + 7).map(|number| {
        let part = Some(format!("n{number}"));
        ((ComparisonAspect::Plan, part), vec!["kind".to_owned()])
    });
    let sheets = [nodes.collect::<ComparisonSummary>(), ComparisonSummary::new()];
    let comparison = compare([job_row(), job_row()], &sheets);
    let told = (comparison.different.len(), comparison.more);
    assert_eq!(told, (JobComparison::DIFFERENCES_MAX, 7));
    assert!(!comparison.equal.contains(&ComparisonAspect::Plan));
}
