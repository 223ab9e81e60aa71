//! Metrics derived from journal events, including work that finished on superseded inputs.

use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ArtifactId, JobId, StepId, ToolCallId};
use anthill_contracts::job::artifact::{ArtifactVersion, ContentTrust, ProposedChange};
use anthill_contracts::job::call::{CallDecision, PolicyDecision};
use anthill_contracts::ports::tool::EffectClass;
use anthill_kit::recorded::Recorded;

use super::*;

/// A job with a task that has proposed a change to the version `base` of an artifact.
fn proposed() -> (JobState, TaskId, ArtifactId) {
    let job_id = JobId::new(1, 1);
    let task_id = TaskId::planning(job_id);
    let artifact_id = ArtifactId::derive(task_id, "text");
    let version = Arc::new(ArtifactVersion {
        artifact_id,
        name: "text".to_owned(),
        version: 1,
        parent: None,
        body: Digest::of(b"proposal"),
        bytes: 8,
        owner: task_id,
        key: ToolCallId::derive(StepId::derive(task_id, 1), "post_artifact", ""),
        contract: "text".to_owned(),
        model: "test".to_owned(),
        trust: ContentTrust::Internal,
        change: Some(Box::new(ProposedChange {
            owner: task_id,
            base: Digest::of(b"base"),
            by: task_id,
        })),
    });
    let mut job = JobState::new(job_id);
    job.apply(&JobEvent::TaskStarted { task_id, attempt: 1 });
    job.apply(&JobEvent::ArtifactPosted { task_id, version });
    (job, task_id, artifact_id)
}

#[test]
fn decisions_outcomes_and_expiries_are_counted() {
    let recorded = Recorded::begin();
    let (mut job, task_id, _) = proposed();
    let call_id = ToolCallId::derive(StepId::derive(task_id, 2), "refund", "{}");
    let call = Box::new(CallDecision {
        call_id,
        seq: 2,
        tool: "refund".to_owned(),
        effect: EffectClass::Irreversible,
        arguments: Digest::of(b"{}"),
        reason: None,
        decision: PolicyDecision::Ask,
        rule: None,
        message: String::new(),
        approval: None,
        undoes: None,
        normalized: None,
        once: None,
    });
    let settled =
        [CallState::Expired, CallState::InDoubt, CallState::Allowed].map(|state| JobEvent::CallSettled {
            task_id,
            call_id,
            state,
            result: None,
            detail: String::new(),
            by: None,
        });
    for event in [JobEvent::CallDecided { task_id, call }].iter().chain(&settled) {
        job.apply(event);
        count_call(&job, event);
    }
    recorded.check("anthill_supervisors_policy_decisions_total{decision=\"ask\"} 1");
    recorded.check("anthill_supervisors_approvals_total{answer=\"expired\"} 1");
    recorded.check("anthill_supervisors_effects_total{class=\"irreversible\",outcome=\"in_doubt\"} 1");
}

#[test]
fn proposals_to_an_older_version_are_counted() {
    let (job, task_id, artifact_id) = proposed();
    for (merged_with, expected) in [(None, 0), (Some("base"), 0), (Some("newer"), 1)] {
        let review = Review {
            artifact_id,
            version: 1,
            round: 0,
            violations: Vec::new(),
            score_milli: None,
            merged_with: merged_with.map(|text| Digest::of(text.as_bytes())),
        };
        let events = [JobEvent::ArtifactReviewed { task_id, review }];
        assert_eq!(superseded_results(&job, &events), expected, "{merged_with:?}");
    }
}

#[test]
fn tasks_finishing_on_stale_inputs_are_counted() {
    let (job, task_id, _) = proposed();
    let ended = JobEvent::TaskSucceeded {
        task_id,
        output: None,
        reused: None,
        memo: None,
    };
    let reopened = JobEvent::TaskReopened { task_id, item: None };
    let changed = JobEvent::InputsChanged { paths: Vec::new() };
    assert_eq!(superseded_results(&job, std::slice::from_ref(&ended)), 0);
    assert_eq!(superseded_results(&job, &[ended, reopened]), 1);
    assert_eq!(superseded_results(&job, &[changed]), 1);
}
