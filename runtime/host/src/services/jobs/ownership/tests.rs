//! The jobs that a daemon resumes by itself.

use anthill_kit::jobs::job_row;

use super::*;

#[test]
fn daemon_resumes_jobs_that_need_no_intervention() {
    let now = Timestamp(100);
    let check = |status, reason, (submitter, until): (Option<&str>, Option<u64>), expected| {
        let row = JobRow {
            status,
            reason,
            submitter: submitter.map(str::to_owned),
            until: until.map(Timestamp),
            ..job_row()
        };
        assert_eq!(should_auto_resume(&row, now), expected, "{row:?}");
    };
    let daemon = Some("key ci");
    let paused = |reason, until, expected| check(JobStatus::Paused, Some(reason), (daemon, until), expected);
    check(JobStatus::Running, None, (daemon, None), true);
    paused(ReasonCode::Interrupted, None, true);
    paused(ReasonCode::Held, None, true);
    paused(ReasonCode::ModelError, None, false);
    paused(ReasonCode::Unanswered, None, false);
    paused(ReasonCode::Unanswered, Some(100), true);
    paused(ReasonCode::Unanswered, Some(101), false);
    check(
        JobStatus::Failed,
        Some(ReasonCode::ModelError),
        (daemon, None),
        false,
    );
    for status in [JobStatus::Running, JobStatus::Paused] {
        check(status, Some(ReasonCode::Interrupted), (None, Some(1)), false);
    }
}
