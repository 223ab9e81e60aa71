//! Tests of the statistics on running, waiting, paused and idle jobs.

use anthill_contracts::job::budget::{Amount, BudgetLimits, Usd};
use anthill_contracts::ports::operations::PeriodLimits;

use super::*;

fn tenant(name: &str) -> TenantId {
    name.parse().expect("it is a name")
}

fn led(number: u64, (progress_counter, is_waiting): (u64, bool)) -> RunningJob {
    RunningJob {
        job_id: JobId::new(number, 1),
        tenant: tenant("census"),
        progress_counter,
        is_waiting,
    }
}

fn seen(open: &[(Option<ReasonCode>, u64)], running_jobs: Vec<RunningJob>) -> CensusSample {
    let open = open
        .iter()
        .map(|(reason, jobs)| ((tenant("census"), *reason), *jobs));
    let running = running_jobs.iter().filter(|job| !job.is_waiting).count() as u64;
    let activity = activity::TenantActivity {
        running,
        ..Default::default()
    };
    CensusSample {
        tenants: BTreeSet::from([tenant("idle")]),
        at: Timestamp(9_000),
        running_jobs,
        totals: CensusTotals {
            open: open.collect(),
            active: [(tenant("census"), activity)].into(),
            ..CensusTotals::default()
        },
    }
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[test]
fn jobs_are_counted_by_activity() {
    let mut census = Census::default();
    let open = [
        (None, 3),
        (Some(ReasonCode::Held), 4),
        (Some(ReasonCode::Unanswered), 5),
        (Some(ReasonCode::Interrupted), 6),
        (Some(ReasonCode::Poison), 1),
    ];
    census.update(
        &seen(&open, vec![led(1, (1, false)), led(2, (1, true))]),
        seconds(0),
    );
    // One runs, one waits for its turn, and one for room.
    assert_eq!(census.stats["census"].jobs, [1, 2, 7, 4, 5]);
    assert_eq!(census.stats["idle"], TenantGauges::default());
    census.update(&seen(&[], Vec::new()), seconds(5));
    assert_eq!(
        census.stats["census"],
        TenantGauges::default(),
        "it has no more jobs"
    );
}

#[test]
fn open_calls_are_counted_until_settled() {
    let calls = OpenCallCounts {
        waiting: 3,
        waiting_since: Some(Timestamp(2_000)),
        in_doubt: 2,
    };
    let open = [
        (Some(ReasonCode::AwaitingApproval), 1),
        (Some(ReasonCode::EffectInDoubt), 1),
    ];
    let mut round = seen(&open, Vec::new());
    round.totals.calls.insert(tenant("census"), calls);
    let mut census = Census::default();
    census.update(&round, seconds(0));
    let figures = census.stats["census"];
    assert_eq!((figures.approvals, figures.approval_age), (3, seconds(7)));
    assert_eq!(
        (figures.in_doubt, figures.jobs[OpenJobState::Asking as usize]),
        (2, 2)
    );
    census.update(&seen(&[], Vec::new()), seconds(2));
    assert_eq!(census.stats["census"], TenantGauges::default());
}

#[test]
fn idle_time_grows_only_without_writes_or_waits() {
    let mut census = Census::default();
    let mut check = |at: u64, job: (u64, bool), expected: u64| {
        census.update(&seen(&[], vec![led(1, job), led(at, (at, false))]), seconds(at));
        assert_eq!(census.stats["census"].longest_stall, seconds(expected), "at {at}");
    };
    check(10, (7, false), 0);
    check(40, (7, false), 30);
    check(50, (7, true), 0);
    check(60, (7, false), 10);
    check(70, (8, false), 0);
}

#[test]
fn jobs_without_progress_for_half_an_hour_are_stuck() {
    let mut census = Census::default();
    for (at, expected) in [(0, 0), (1800, 0), (1801, 2)] {
        let jobs = [(1, 7, false), (2, 7, false), (3, 7, true), (4, at, false)];
        let jobs = jobs.map(|(number, signs, only_waits)| led(number, (signs, only_waits)));
        census.update(&seen(&[], jobs.into()), seconds(at));
        assert_eq!(census.stats["census"].stuck, expected, "at {at}");
    }
}

#[test]
fn budget_utilization_is_reported_per_period() {
    let limits = |usd| BudgetLimits {
        usd: Some(Usd(usd)),
        ..BudgetLimits::default()
    };
    let spent = Amount {
        usd_micro: 30,
        ..Amount::ZERO
    };
    let statement = SpendingStatement {
        today: spent,
        month: spent,
        budget: PeriodLimits {
            day: limits(40),
            month: limits(300),
            ..PeriodLimits::default()
        },
        ..SpendingStatement::default()
    };
    let mut census = Census::default();
    let mut round = seen(&[], Vec::new());
    round.totals.statements.insert(tenant("census"), statement);
    census.update(&round, seconds(0));
    let used = census.stats["census"].budget_used;
    assert_eq!(format!("{used:.2?}"), "[0.00, 0.75, 0.10]");
}
