//! Files that a naive parser reads in quadratic time are read in linear time.

use std::hint::black_box;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::reading;

/// How many times longer the large file is than the small one.
const FACTOR: usize = 16;

/// Limit on the ratio of their processor times: 16 is linear, 256 is quadratic.
const RATIO_MAX: u32 = 64;

/// Returns the processor time of this thread, which does not advance while other processes run.
fn thread_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("it is not negative")
}

fn check(name: &str, piece: &str, times: usize) {
    let [small, large] = [times / FACTOR, times].map(|times| {
        let text = piece.repeat(times);
        let before = thread_time();
        black_box(reading::passages(name, &text));
        thread_time().saturating_sub(before)
    });
    assert!(large < small * RATIO_MAX, "{name}: {small:?}, then {large:?}");
}

#[test]
fn repeated_unclosed_tags_take_linear_time() {
    check("title.html", "<title", 500_000);
}

#[test]
fn repeated_empty_quotes_take_linear_time() {
    check("quotes.csv", "\" ", 1_000_000);
}

#[test]
fn unclosed_cells_take_linear_time() {
    check("open.csv", "\"a\"b\"c,", 60_000);
}
