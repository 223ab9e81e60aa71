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
        ("At 23:01:59 do 7", true),
        ("At 23:10:00 do 7", false),
        ("At 23:01 do 7", false),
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
            is_similar("At 2026-12-01T10:00:00 do 7", request, now),
            expected,
            "{request}"
        );
    }
}
