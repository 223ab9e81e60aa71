//! Tests of a job's final summary and exit code.

use anthill_contracts::job::budget::Dimension;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::operations::{Hold, WorkScope};
use anthill_kit::jobs::job_row;

use super::*;

fn row(status: JobStatus, reason: Option<ReasonCode>, detail: &str) -> JobRow {
    JobRow {
        status,
        reason,
        detail: Some(detail.to_owned()),
        ..job_row()
    }
}

#[test]
fn the_exit_code_follows_from_how_the_job_ended() {
    let check = |status, reason, detail, expected| {
        let exit = Summary::new((&row(status, reason, detail), &CliInvocation::default()), None).exit;
        assert_eq!(exit, expected, "{status} {reason:?} {detail}");
    };
    let exhausted = Some(ReasonCode::BudgetExhausted(Dimension::Usd));
    check(JobStatus::Succeeded, None, "", 0);
    check(JobStatus::Failed, Some(ReasonCode::CriticRejected), "", 1);
    check(JobStatus::Cancelled, None, "", 1);
    check(JobStatus::Paused, exhausted, "", 3);
    check(
        JobStatus::Paused,
        Some(ReasonCode::ModelError),
        "AH0303: the provider refused the key",
        5,
    );
    check(JobStatus::Paused, Some(ReasonCode::Interrupted), "", 130);
    check(JobStatus::Paused, Some(ReasonCode::DocumentsUnread), "", 3);
    check(JobStatus::Paused, Some(ReasonCode::Unanswered), "", 3);
    check(JobStatus::Paused, Some(ReasonCode::DescriptorsExhausted), "", 4);
    check(JobStatus::Paused, Some(ReasonCode::SecretMissing), "", 4);
    check(JobStatus::Paused, Some(ReasonCode::ProgramFailed), "", 4);
    check(JobStatus::Failed, Some(ReasonCode::ProgramFailed), "", 1);
    check(JobStatus::Paused, Some(ReasonCode::InputChanged), "", 1);
    check(JobStatus::Failed, Some(ReasonCode::InputUnreadable), "", 2);
}

#[test]
fn the_providers_own_code_is_kept() {
    let code = |detail| {
        let job = row(JobStatus::Paused, Some(ReasonCode::ModelError), detail);
        job.code().map(|code| code.id)
    };
    assert_eq!(
        code("AH0303: the provider `some` refused the key"),
        Some("AH0303")
    );
    assert_eq!(code("task read a.md: AH0307: it is too long"), Some("AH0307"));
    assert_eq!(code("it went away"), Some("AH0305"));
}

#[test]
fn resume_is_suggested_only_for_resumable_jobs() {
    let resume =
        |status, reason| Summary::new((&row(status, reason, ""), &CliInvocation::default()), None).resume;
    let id = JobId::new(1, 1);
    assert_eq!(resume(JobStatus::Succeeded, None), None);
    assert_eq!(
        resume(
            JobStatus::Paused,
            Some(ReasonCode::BudgetExhausted(Dimension::Wall))
        ),
        Some(format!("anthill job resume {id} --budget wall=LIMIT"))
    );
    assert_eq!(
        resume(JobStatus::Paused, Some(ReasonCode::Interrupted)),
        Some(format!("anthill job resume {id}"))
    );
    let hold = Hold {
        scope: WorkScope::All,
        tenant: None,
        by: "ops".to_owned(),
        because: String::new(),
        since: Timestamp(1),
        warning: None,
    };
    let paused = JobRow {
        obstacle: Some(Box::new(Blocker::Hold(hold))),
        ..row(JobStatus::Paused, Some(ReasonCode::Held), "")
    };
    let summary = Summary::new((&paused, &CliInvocation::default()), None);
    assert_eq!(
        (summary.resume, summary.next),
        (None, format!("anthill job why {id}"))
    );
}

/// To look at a job that had taken 335 ms told of 8 ms: those of the look.
#[test]
fn elapsed_time_is_the_jobs_wall_time() {
    let spent = Amount {
        wall_ms: 335,
        ..Amount::ZERO
    };
    let ended = JobRow { spent, ..job_row() };
    assert_eq!(
        Summary::new((&ended, &CliInvocation::default()), None).elapsed_ms,
        335
    );
}

#[test]
fn a_job_with_unread_documents_is_partial() {
    assert_eq!(
        status_label(JobStatus::Paused, Some(ReasonCode::DocumentsUnread)),
        "partial"
    );
    assert_eq!(
        status_label(JobStatus::Paused, Some(ReasonCode::Interrupted)),
        "paused"
    );
    assert_eq!(status_label(JobStatus::Succeeded, None), "succeeded");
}

#[test]
fn an_empty_partial_brief_speaks_only_of_what_was_read() {
    let describe = |status| describe_result(&ResultSummary::new(&Brief::default(), Vec::new(), status));
    assert!(describe(JobStatus::Paused).contains("in what was read"));
    assert!(!describe(JobStatus::Succeeded).contains("in what was read"));
}

#[test]
fn files_over_the_limit_are_only_counted() {
    let mut names = vec!["a.md".to_owned(); FILES_SHOWN_MAX];
    assert_eq!(abbreviate_list(&names), names);
    names.push("b.md".to_owned());
    let shown = abbreviate_list(&names);
    assert_eq!(shown.len(), FILES_SHOWN_MAX + 1);
    assert_eq!(shown[FILES_SHOWN_MAX], "and 1 more, see brief.json");
}
