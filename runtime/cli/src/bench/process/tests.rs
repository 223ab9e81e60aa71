//! Tests that CPU time is counted once, even if threads exit.

use super::*;

fn at(own: f64, threads: &[(&str, f64)]) -> CpuTimes {
    let threads = threads.iter().map(|(id, seconds)| (OsString::from(id), *seconds));
    CpuTimes {
        own,
        threads: threads.collect(),
    }
}

/// What an ended thread had taken before was once taken off the work that went on behind it.
#[test]
fn an_exited_thread_does_not_reduce_cpu_time() {
    let before = at(1.0, &[("7", 2.0), ("8", 4.0)]);
    let after = at(1.5, &[("8", 4.25), ("9", 0.5)]);
    assert!((after.since(&before) - 1.25).abs() < 1e-9);
}
