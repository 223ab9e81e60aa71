//! Tests of crash loop detection: jobs that crash the daemon are identified, and unrelated crashes blame no job.

use std::collections::BTreeSet;

use anthill_contracts::id::TenantId;

use super::*;

const HOUR: Duration = Duration::from_hours(1);

/// Jobs that end the daemon, each this long after it went on.
type Deadly = BTreeMap<JobId, Duration>;

fn job(number: usize) -> JobId {
    JobId::new(1 + number as u64, 1)
}

fn open(job_id: JobId, progress: u64) -> ResumableJob {
    ResumableJob {
        job_id,
        tenant: TenantId::default(),
        progress,
        deaths: Some(0),
    }
}

/// What is on record when a daemon dies, because its power fails or over a deadly job; nothing where it lives on.
fn died(
    mut start: StartupRecord,
    order: ResumePlan,
    power_fails: Duration,
    deadly: &Deadly,
) -> Option<StartupRecord> {
    let mut groups = order.groups;
    let mut now = Duration::ZERO;
    let mut end = power_fails;
    while let Some(group) = groups.pop_front() {
        let next = now + start.start_next_group(&groups);
        start.add_resumed(group.iter().filter_map(resume_mark).collect());
        let ends = group.iter().filter_map(|job| deadly.get(&job.job_id));
        end = ends.fold(end, |end, after| end.min(now + *after));
        if end < next {
            while now + next_checkpoint(start.lived) <= end {
                start.lived = next_checkpoint(start.lived);
            }
            return Some(start);
        }
        now = next;
    }
    None
}

/// Starts daemons over jobs none of which gets on, until one lives. Answers how many have died, and which jobs were left to a
/// person.
fn search(jobs: usize, deadly: &Deadly) -> (usize, BTreeSet<JobId>) {
    let mut last = StartupRecord::default();
    let mut left = BTreeSet::new();
    for deaths in 0..100 {
        let waiting = (0..jobs).map(job).filter(|job_id| !left.contains(job_id));
        let (start, order) = last.after_crash(waiting.map(|job_id| open(job_id, 0)).collect());
        left.extend(order.quarantined);
        match died(start, order, Duration::MAX, deadly) {
            Some(record) => last = record,
            None => return (deaths, left),
        }
    }
    panic!("the search comes to no end");
}

#[test]
fn jobs_that_crash_the_daemon_are_found_despite_delays() {
    let check = |jobs: usize, deadly: &[(usize, Duration)]| {
        let deadly: Deadly = deadly
            .iter()
            .map(|(number, after)| (job(*number), *after))
            .collect();
        let (deaths, left) = search(jobs, &deadly);
        assert!(left.iter().eq(deadly.keys()), "{left:?} of {jobs} jobs");
        // It is suspected, each further death halves the suspects, and the last one is put to the test.
        let halvings = jobs.next_power_of_two().ilog2();
        let deaths_max = deadly.len() * (SUSPECT_DEATHS + halvings + 1) as usize;
        assert!(
            deaths <= deaths_max,
            "{deaths} deaths over {deadly:?} of {jobs} jobs"
        );
    };
    let at_once = Duration::ZERO;
    let soon = HOUR / 6;
    let late = 20 * HOUR;
    check(20, &[]);
    for after in [at_once, soon, late] {
        check(1, &[(0, after)]);
        check(10, &[(7, after)]);
        check(1000, &[(400, after)]);
        check(2, &[(0, after), (1, after)]);
        check(1000, &[(3, after), (900, after)]);
    }
    check(10, &[(2, soon), (7, at_once)]);
    check(1000, &[(3, at_once), (900, soon)]);
}

#[test]
fn occasional_power_loss_quarantines_no_job() {
    const HOURS: [u32; 8] = [3, 1, 4, 1, 5, 9, 2, 6];
    let check = |jobs: usize, done: fn(u64) -> u64, may_wait: bool| {
        let mut last = StartupRecord::default();
        for (start, hours) in (0..).zip(HOURS.repeat(10)) {
            let open = (0..jobs).map(|number| open(job(number), done(start)));
            let (record, order) = last.after_crash(open.collect());
            assert_eq!(order.quarantined, None, "start {start} of {jobs} jobs");
            assert!(
                may_wait || order.groups.len() == 1,
                "start {start} of {jobs} jobs"
            );
            let record = died(record, order, hours * HOUR, &Deadly::new());
            last = record.expect("the power fails");
        }
    };
    check(20, |start| start, false);
    // Not even where none of them ever gets on.
    check(1, |_| 0, true);
    check(20, |_| 0, true);
}

#[test]
fn the_record_of_a_start_fits_its_row() {
    let marks = (0..=MARKS_MAX).map(|number| (job(number), u64::MAX, u32::MAX));
    let mut start = StartupRecord {
        patience: STABLE_UPTIME,
        lived: STABLE_UPTIME,
        last: Some(job(0)),
        ..StartupRecord::default()
    };
    start.add_resumed(marks.collect());
    assert_eq!(start.on.len(), MARKS_MAX);
    let value = rmp_serde::to_vec(&start).expect("it can be written");
    assert!(value.len() < ControlRow::VALUE_BYTES_MAX, "{}", value.len());
    assert_eq!(rmp_serde::from_slice::<StartupRecord>(&value).ok(), Some(start));
}
