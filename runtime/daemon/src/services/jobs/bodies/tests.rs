//! Tests of the limits on the cached index of each job's blobs.

use super::*;

fn job(number: usize) -> JobId {
    JobId::new(1, number as u128)
}

fn remembered(bodies: &Bodies) -> Vec<JobId> {
    let jobs = bodies.0.lock().expect("no test panics with it");
    jobs.iter().map(|known| known.job_id).collect()
}

#[test]
fn the_job_of_the_oldest_question_is_forgotten() {
    let bodies = Bodies::default();
    for number in 0..JOBS_MAX {
        bodies.of(job(number));
    }
    bodies.of(job(0));
    bodies.of(job(JOBS_MAX));
    let expected: Vec<JobId> = (2..JOBS_MAX).chain([0, JOBS_MAX]).map(job).collect();
    assert_eq!(remembered(&bodies), expected);
}

#[test]
fn jobs_with_many_addresses_leave_room_for_few() {
    let bodies = Bodies::default();
    bodies.of(job(1)).size.store(ADDRESSES_MAX, Ordering::Relaxed);
    bodies.of(job(2));
    assert_eq!(remembered(&bodies), [job(1), job(2)]);
    bodies.of(job(2)).size.store(1, Ordering::Relaxed);
    bodies.of(job(3));
    assert_eq!(remembered(&bodies), [job(2), job(3)]);
    bodies.of(job(3)).size.store(ADDRESSES_MAX + 1, Ordering::Relaxed);
    bodies.of(job(3));
    assert_eq!(remembered(&bodies), [job(3)], "the last one stays");
}
