//! Tests that a job counts as waiting only if all its agents are waiting.

use anthill_contracts::ports::clock::SystemClock;

use super::*;

#[test]
fn a_job_is_waiting_only_if_all_agents_are() {
    let under_way = Arc::new(InFlightTracker::new(Arc::new(SystemClock::new())));
    let job_id = JobId::new(1, 1);
    let model = "far/m".parse().expect("a name");
    let check = |expected: bool, why: &str| assert_eq!(under_way.is_only_waiting(job_id), expected, "{why}");
    check(false, "it has no agent");
    let agents =
        [InFlightActivity::Agent, InFlightActivity::Agent].map(|agent| under_way.track(job_id, agent));
    let first = under_way.track(job_id, InFlightActivity::Wait);
    check(false, "the other one is at work");
    let second = under_way.track_request(job_id, &model);
    check(true, "both wait");
    second.set_phase(RequestPhase::Sent);
    check(false, "its request has gone out");
    second.set_phase(RequestPhase::AwaitingProvider);
    check(true, "it has to try again");
    drop((agents, first, second));
    assert!(
        under_way.lock().is_empty(),
        "nothing is left of a job that has ended"
    );
}
