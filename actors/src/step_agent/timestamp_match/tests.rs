//! Tests of which timestamps may differ between two runs.

use super::*;

#[test]
fn only_current_timestamps_may_differ() {
    // 2026-12-30T23:02:00Z
    let now = Timestamp(1_798_671_720_000);
    for (request, expected) in [
        ("At 2026-12-30T23:01:59.5 do 7", true),
        ("At 2026-12-31 04:44 do 7", true),
        ("At 2026-12-31 do 7", true),
        ("At 2026-12-30T23:10:00 do 7", false),
        ("At Wed Dec 30 23:01:59 2026 do 7", true),
        ("At Wednesday, December 30th, 2026 at 11:01 PM do 7", true),
        ("At Wed, 30 Dec 2026 23:01:59 do 7", true),
        ("At 12/30/2026, 11:01:59 PM do 7", true),
        ("At 30.12.2026 do 7", true),
        ("At 1798671719.25 do 7", true),
        ("At 1798671719250 do 7", true),
        ("At 1798600000 do 7", false),
        ("At November 30, 2026 do 7", false),
        ("At Wed Dec 30 23:10:00 2026 do 7", false),
        ("At 2026-12-29 do 7", false),
        ("At 2026-12-30T23:01:59 do 8", false),
    ] {
        assert_eq!(
            time_change(
                "At 2026-12-01T10:00:00 do 7",
                request,
                JobPeriod { start: now, now }
            )
            .is_some(),
            expected,
            "{request}"
        );
    }
}

#[test]
fn a_recorded_timestamp_is_trusted_only_if_it_was_current() {
    use TimeChange::{Ambiguous, Clock, Stale};
    // From 2026-12-30T22:32:00Z until 23:02.
    let now = Timestamp(1_798_671_720_000);
    let start = Timestamp(now.0 - 30 * MINUTE_MS);
    for (recorded, request, expected) in [
        ("2026-12-30T22:40:00", "2026-12-30T23:01:59", Some(Clock)),
        ("12/30/2026, 10:40 PM", "12/30/2026, 11:01 PM", Some(Clock)),
        ("1798670000", "1798671719", Some(Clock)),
        ("2026-12-30 23:55", "2026-12-31 00:01", Some(Ambiguous)),
        ("2026-12-30", "2026-12-31", Some(Ambiguous)),
        ("22:40:07", "23:01:59", Some(Ambiguous)),
        ("2026-12-30T20:00:00", "2026-12-30T23:01:59", Some(Stale)),
        ("2019-03-01", "2026-12-30", Some(Stale)),
        ("1700000000", "1798671719", Some(Stale)),
        ("00:41:07", "02:16:30", None),
        ("22:40:07", "23:10:00", None),
        ("22:40", "23:01", None),
    ] {
        assert_eq!(
            time_change(recorded, request, JobPeriod { start, now }),
            expected,
            "{recorded}"
        );
    }
}
