//! The run registry: starting runs, remembering outcomes that were not journaled, and rejecting runs after closing.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;

use super::*;

fn job(number: usize) -> JobId {
    JobId::new(1, number as u128)
}

fn begin(runs: &RunRegistry, job_id: JobId) -> Result<RunHandle, RegisterRunError> {
    runs.register(job_id, &TenantId::default())
}

fn broken() -> JobEnd {
    JobEnd::from_error(UserError::new(&codes::DISK_FULL, "the disk is full"))
}

#[test]
fn unjournaled_outcome_is_remembered_until_the_next_run() {
    let runs = RunRegistry::default();
    let lead = begin(&runs, job(1)).ok().expect("it begins").job_progress;
    lead.mark_ended(broken());
    assert_eq!(runs.unjournaled_end(job(1)), None, "it is told by the run itself");
    let otherwise = UserError::new(&codes::DEFECT, "its lead said nothing");
    runs.remove(job(1), JobEnd::from_error(otherwise));
    assert_eq!(
        runs.unjournaled_end(job(1)),
        Some(broken()),
        "the first end stands"
    );
    assert!(begin(&runs, job(1)).is_ok());
    assert_eq!(runs.unjournaled_end(job(1)), None);
}

#[test]
fn oldest_outcome_is_evicted_at_the_limit() {
    let runs = RunRegistry::default();
    for number in 0..=UNJOURNALED_ENDS_MAX {
        assert!(begin(&runs, job(number)).is_ok());
        runs.remove(job(number), broken());
    }
    assert_eq!(runs.unjournaled_end(job(0)), None);
    assert!((1..=UNJOURNALED_ENDS_MAX).all(|number| runs.unjournaled_end(job(number)).is_some()));
}

#[test]
fn close_rejects_new_runs_and_keeps_existing_ones() {
    let runs = RunRegistry::default();
    assert!(begin(&runs, job(1)).is_ok());
    runs.close();
    assert!(matches!(begin(&runs, job(2)), Err(RegisterRunError::Closed)));
    assert!(matches!(
        begin(&runs, job(1)),
        Err(RegisterRunError::AlreadyRunning(_))
    ));
    assert_eq!(runs.all().len(), 1);
}
