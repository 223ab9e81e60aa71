//! Tests of the limits on the cached index of each job's blobs.

use super::*;

fn job(number: usize) -> JobId {
    JobId::new(1, number as u128)
}

fn remembered(bodies: &JobBlobIndex) -> Vec<JobId> {
    let jobs = bodies.0.lock().expect("no test panics with it");
    jobs.iter().map(|known| known.job_id).collect()
}

#[test]
fn least_recently_used_job_is_evicted() {
    let bodies = JobBlobIndex::default();
    for number in 0..JOBS_MAX {
        bodies.entry(job(number));
    }
    bodies.entry(job(0));
    bodies.entry(job(JOBS_MAX));
    let expected: Vec<JobId> = (2..JOBS_MAX).chain([0, JOBS_MAX]).map(job).collect();
    assert_eq!(remembered(&bodies), expected);
}

#[test]
fn jobs_are_evicted_at_the_address_limit() {
    let bodies = JobBlobIndex::default();
    bodies.entry(job(1)).size.store(ADDRESSES_MAX, Ordering::Relaxed);
    bodies.entry(job(2));
    assert_eq!(remembered(&bodies), [job(1), job(2)]);
    bodies.entry(job(2)).size.store(1, Ordering::Relaxed);
    bodies.entry(job(3));
    assert_eq!(remembered(&bodies), [job(2), job(3)]);
    bodies
        .entry(job(3))
        .size
        .store(ADDRESSES_MAX + 1, Ordering::Relaxed);
    bodies.entry(job(3));
    assert_eq!(remembered(&bodies), [job(3)], "the last one stays");
}
