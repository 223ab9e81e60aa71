//! The run registry: starting runs, remembering outcomes that were not journaled, and rejecting runs after closing.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;

use super::*;

fn job(number: usize) -> JobId {
    JobId::new(1, number as u128)
}

fn begin(runs: &Runs, job_id: JobId) -> Result<Run, NotBegun> {
    runs.begin(job_id, &TenantId::default())
}

fn broken() -> JobEnd {
    JobEnd::broken(UserError::new(&codes::DISK_FULL, "the disk is full"))
}

#[test]
fn an_end_that_no_journal_tells_is_remembered_until_the_next_run() {
    let runs = Runs::default();
    let lead = begin(&runs, job(1)).ok().expect("it begins").job_progress;
    lead.ended(broken());
    assert_eq!(runs.untold_end(job(1)), None, "it is told by the run itself");
    let otherwise = UserError::new(&codes::DEFECT, "its lead said nothing");
    runs.over(job(1), JobEnd::broken(otherwise));
    assert_eq!(runs.untold_end(job(1)), Some(broken()), "the first end stands");
    assert!(begin(&runs, job(1)).is_ok());
    assert_eq!(runs.untold_end(job(1)), None);
}

#[test]
fn the_oldest_of_too_many_ends_is_forgotten() {
    let runs = Runs::default();
    for number in 0..=UNTOLD_ENDS_MAX {
        assert!(begin(&runs, job(number)).is_ok());
        runs.over(job(number), broken());
    }
    assert_eq!(runs.untold_end(job(0)), None);
    assert!((1..=UNTOLD_ENDS_MAX).all(|number| runs.untold_end(job(number)).is_some()));
}

#[test]
fn no_run_begins_after_the_close_and_those_before_it_go_on() {
    let runs = Runs::default();
    assert!(begin(&runs, job(1)).is_ok());
    runs.close();
    assert!(matches!(begin(&runs, job(2)), Err(NotBegun::Closed)));
    assert!(matches!(begin(&runs, job(1)), Err(NotBegun::Earlier(_))));
    assert_eq!(runs.all().len(), 1);
}
