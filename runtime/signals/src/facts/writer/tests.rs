//! The distance between two write counters.

use super::*;

#[test]
fn writes_are_counted_from_the_writers_last_start() {
    let start = seq_at_start(1_790_000_000_000);
    let next = seq_at_start(1_790_000_000_001);
    for (earlier, later, expected) in [
        (5, 5, 0),
        (5, 9, 4),
        (9, 5, 0),
        (start + 5, start + 9, 4),
        // What it wrote before it started again is not known.
        (5, start + 9, 9),
        (start + 5, next + 9, 9),
    ] {
        assert_eq!(writes_between(earlier, later), expected, "{earlier} to {later}");
    }
}
