//! Tests that a job counts as waiting only if all its agents are waiting.

use anthill_contracts::ports::clock::SystemClock;

use super::*;

#[test]
fn a_job_only_waits_while_none_of_its_agents_is_at_work() {
    let under_way = Arc::new(UnderWay::new(Arc::new(SystemClock::new())));
    let job_id = JobId::new(1, 1);
    let model = "far/m".parse().expect("a name");
    let check = |expected: bool, why: &str| assert_eq!(under_way.only_waits(job_id), expected, "{why}");
    check(false, "it has no agent");
    let agents = [Activity::Agent, Activity::Agent].map(|agent| under_way.begin(job_id, agent));
    let first = under_way.begin(job_id, Activity::Wait);
    check(false, "the other one is at work");
    let second = under_way.ask(job_id, &model);
    check(true, "both wait");
    second.is_now(Phase::Out);
    check(false, "its request has gone out");
    second.is_now(Phase::Provider);
    check(true, "it has to try again");
    drop((agents, first, second));
    assert!(
        under_way.lock().is_empty(),
        "nothing is left of a job that has ended"
    );
}
