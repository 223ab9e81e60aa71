//! Each instant is queued once, across restarts and changes of summer time.

use super::*;

const MINUTE: u64 = 60_000;

fn at(text: &str) -> Timestamp {
    Timestamp(
        text.parse::<jiff::Timestamp>()
            .expect("valid test data")
            .as_millisecond()
            .try_into()
            .expect("valid test data"),
    )
}

/// Returns the instants of three days in Berlin. The row is reloaded each minute, and the daemon is down during `down`.
fn fired(cron: &str, from: &str, down: std::ops::Range<Timestamp>) -> Vec<String> {
    let schedule = CronSchedule::new(cron, "Europe/Berlin").expect("valid test data");
    let mut row = b"{}".to_vec();
    let mut instants = Vec::new();
    let minutes = (0..3 * 24 * 60).map(|minute| Timestamp(at(from).0 + minute * MINUTE + 300));
    for now in minutes.filter(|now| !down.contains(now)) {
        let mut table: Timetable = serde_json::from_slice(&row).expect("valid test data");
        table.advance(&schedule, Overlap::Skip, false, now);
        instants.extend(
            table
                .queued
                .pop_front()
                .map(|instant| instant.to_string()[5..16].to_owned()),
        );
        row = serde_json::to_vec(&table).expect("valid test data");
    }
    instants
}

#[test]
fn a_time_in_the_missing_hour_runs_after_the_gap() {
    let instants = fired("30 2 * * *", "2027-03-27T00:00Z", Timestamp(0)..Timestamp(0));
    assert_eq!(instants, ["03-27T01:30", "03-28T01:00", "03-29T00:30"]);
}

#[test]
fn repeated_hour_fires_once_despite_restarts() {
    let from = "2027-10-30T00:00Z";
    let change = at("2027-10-31T00:00Z").0;
    for (stop, start) in [(0, 0), (20, 40), (20, 70), (20, 100), (31, 70), (31, 90)] {
        let down = Timestamp(change + stop * MINUTE)..Timestamp(change + start * MINUTE);
        assert_eq!(
            fired("30 2 * * *", from, down.clone()),
            ["10-30T00:30", "10-31T00:30", "11-01T01:30"]
        );
        assert_eq!(fired("30 2,14 * * *", from, down).len(), 6);
    }
    assert_eq!(fired("30 * * * *", from, Timestamp(0)..Timestamp(0)).len(), 72);
}

#[test]
fn missed_instants_count_as_one() {
    let down = at("2027-01-01T01:10Z")..at("2027-01-03T23:10Z");
    assert_eq!(
        fired("0 * * * *", "2027-01-01T00:00Z", down),
        ["01-01T01:00", "01-01T02:00"]
    );
}

#[test]
fn overlapping_instants_are_skipped_or_queued() {
    let schedule = CronSchedule::new("* * * * *", "UTC").expect("valid test data");
    for (overlap, queued) in [(Overlap::Skip, 0), (Overlap::Queue, QUEUED_MAX)] {
        let mut table = Timetable::default();
        let skipped = (0..=150)
            .filter(|minute| table.advance(&schedule, overlap, true, Timestamp(minute * MINUTE)))
            .count();
        assert_eq!((table.queued.len(), skipped), (queued, 150 - queued));
    }
}

#[test]
fn a_new_expression_or_an_earlier_clock_fires_nothing() {
    let mut table = Timetable::default();
    let hourly = CronSchedule::new("0 * * * *", "UTC").expect("valid test data");
    table.advance(
        &CronSchedule::new("0 0 1 1 *", "UTC").expect("valid test data"),
        Overlap::Skip,
        false,
        Timestamp(MINUTE),
    );
    for minute in [200, 100, 181] {
        table.advance(&hourly, Overlap::Skip, false, Timestamp(minute * MINUTE));
    }
    assert!(table.queued.is_empty());
}

#[test]
fn a_weekday_step_reaches_sunday() {
    let from_friday = |weekdays: &str| {
        let cron = format!("0 12 * * {weekdays}");
        fired(&cron, "2027-01-08T00:00:00Z", Timestamp(0)..Timestamp(0))
    };
    for weekdays in ["1/2", "MON/2", "2,5/2", "1-7/2", "sun/5", "*/5"] {
        assert_eq!(
            from_friday(weekdays),
            ["01-08T11:00", "01-10T11:00"],
            "{weekdays}"
        );
    }
    assert_eq!(from_friday("1-6/2"), ["01-08T11:00"]);
}
