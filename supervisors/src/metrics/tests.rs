//! Metrics for rare events that no test of a running daemon triggers.

use anthill_kit::recorded::Recorded;

use super::*;

#[test]
fn rare_events_have_their_own_counters() {
    let recorded = Recorded::begin();
    job_not_resumed();
    recorded.check("anthill_supervisors_left_jobs_total 1");
    job_failed_over();
    recorded.check("anthill_supervisors_failovers_total 1");
    set_jobs_unclaimed(3);
    recorded.check("anthill_supervisors_unclaimed_jobs 3");
    collection_failed();
    recorded.check("anthill_supervisors_failed_collections_total 1");
    init_role(&TenantId::default(), "digger", 2);
    recorded.check("anthill_supervisors_tier_runs_total{role=\"digger\",tier=\"2\",outcome=\"refused\"} 0");
    record_quarantines(1);
    recorded.check("anthill_supervisors_quarantines_total{strategy=\"one_for_one\",kind=\"worker\"} 1");
    recall_timed_out("worker");
    recorded.check("anthill_supervisors_recall_timeouts_total{agent=\"worker\"} 1");
}

#[test]
fn only_deliberate_pauses_count_as_planned() {
    let recorded = Recorded::begin();
    for reason in [
        ReasonCode::Held,
        ReasonCode::DocumentsUnread,
        ReasonCode::ModelError,
    ] {
        job_ended(
            &TenantId::default(),
            JobStatus::Paused,
            Some(reason),
            Duration::ZERO,
        );
    }
    recorded.check("anthill_supervisors_job_runs_total{tenant=\"default\",status=\"paused\"} 3");
    recorded.check("anthill_supervisors_planned_pauses_total{tenant=\"default\"} 1");
}
