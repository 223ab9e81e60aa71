//! Tests of the scores that count toward a job's score, and that the sum matches its tasks.

use super::*;
use crate::id::ToolCallId;
use crate::job::artifact::ContentTrust;
use crate::job::document::DocumentSlice;
use crate::job::spec::KnownAnswer;
use crate::knowledge::signal::EvidenceClass;
use crate::ports::store::JobScore;

/// A job whose two readers have documents; the answers to some are known.
fn reading(answered: &[&str]) -> JobState {
    let mut job = submitted();
    let mut spec = JobSpec::clone(job.spec.as_ref().expect("it was submitted"));
    let known = answered.iter().map(|document| KnownAnswer {
        document: (*document).to_owned(),
        quotes: vec!["so it is".to_owned()],
    });
    spec.review.answers = known.collect();
    job.apply(&JobEvent::JobSubmitted { spec: Arc::new(spec) });
    for (index, path) in ["a.md", "b.md"].into_iter().enumerate() {
        let item = MapItem {
            document: Some(DocumentSlice {
                path: path.to_owned(),
                digest: Digest::of(b""),
                start: 0,
                end: 0,
            }),
            ..MapItem::clone(&item(path))
        };
        let task_id = reader(u32::try_from(index).expect("a small number"));
        job.apply(&JobEvent::TaskReopened {
            task_id,
            item: Some(Arc::new(item)),
        });
    }
    job
}

/// Reads a score off a review of what the task has posted.
fn reviewed(job: &mut JobState, task_id: TaskId, score_milli: Option<u32>) {
    let artifact_id = ArtifactId::derive(task_id, "findings");
    let version = job.tasks[&task_id].versions.len();
    let version = u32::try_from(version).expect("a small number") + 1;
    job.apply(&JobEvent::ArtifactPosted {
        task_id,
        version: Arc::new(ArtifactVersion {
            artifact_id,
            name: "findings".to_owned(),
            version,
            parent: None,
            body: Digest::of(b"body"),
            bytes: 4,
            owner: task_id,
            key: ToolCallId::derive(StepId::derive(task_id, version), "post", "{}"),
            contract: "findings".to_owned(),
            model: "none".to_owned(),
            trust: ContentTrust::External,
            change: None,
        }),
    });
    job.apply(&JobEvent::ArtifactReviewed {
        task_id,
        review: Review {
            artifact_id,
            version,
            round: 0,
            violations: Vec::new(),
            score_milli,
            merged_with: None,
        },
    });
}

#[test]
fn known_answer_scores_replace_check_scores() {
    let mut job = reading(&["a.md"]);
    reviewed(&mut job, reader(1), Some(900));
    assert!(!job.scores.of_job().expect("a check's score").by_answers);
    reviewed(&mut job, reader(0), Some(200));
    let score = job.scores.of_job().expect("a score");
    assert!(score.by_answers);
    assert_eq!((score.unaided.tasks, score.unaided.sum_milli), (1, 200));
    let other = job.tasks[&reader(1)].score.expect("a check's score");
    assert_eq!(other.class, EvidenceClass::Verifier);
}

#[test]
fn a_later_score_replaces_an_earlier_one() {
    let mut job = reading(&[]);
    for score in [Some(300), Some(0), None, Some(700)] {
        reviewed(&mut job, reader(0), score);
        let now = job.tasks[&reader(0)]
            .score
            .map(|score| u32::from(score.score_milli));
        assert_eq!(now, score);
        let sum = job.scores.of_job().map_or(0, |job| job.unaided.sum_milli);
        assert_eq!(sum, u64::from(score.unwrap_or(0)));
    }
    job.apply(&reopened(reader(0)));
    assert_eq!(job.scores.of_job(), None, "its work no longer stands");
}

#[test]
fn only_failures_that_judge_the_work_are_scored() {
    let failed = |task_id: TaskId, reason: ReasonCode| JobEvent::TaskFailed {
        task_id,
        reason,
        detail: String::new(),
    };
    let mut job = reading(&[]);
    let answer = TaskId::derive(job.job_id, "answer", None);
    job.apply(&failed(reader(0), ReasonCode::CriticRejected));
    job.apply(&failed(reader(1), ReasonCode::Poison));
    job.apply(&failed(answer, ReasonCode::CriticRejected));
    let scores: Vec<bool> = job.tasks.values().map(|task| task.score.is_some()).collect();
    assert_eq!(scores, [false, true, false], "a task without work has none");
    assert_eq!(job.scores.of_job().map(JobScore::tasks), Some(1));
}
