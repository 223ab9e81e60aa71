//! Process statistics from the operating system. Except for the open file limit, they are available only on Linux.
//!
//! The usual crate for process metrics is not used, because it adds two dozen dependencies and needs a C
//! library to be built on macOS.

use std::fs;

use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

use super::{CPU_SECONDS, MAX_FDS, OPEN_FDS, RESIDENT_MEMORY_BYTES, START_TIME_SECONDS, THREADS};

/// Returns the available statistics as pairs of metric name and value.
pub(super) fn sample() -> impl Iterator<Item = (&'static str, f64)> {
    // Report an unlimited number of files as a very large value.
    let files_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let files = fs::read_dir("/proc/self/fd").ok();
    let files = files.map(|files| (OPEN_FDS, files.count() as f64));
    let stat = fs::read_to_string("/proc/self/stat").ok();
    let of_stat = stat.and_then(|stat| parse_stat(&stat, boot_time().unwrap_or_default()));
    let stats = [(MAX_FDS, files_max as f64)].into_iter().chain(files);
    stats.chain(of_stat.into_iter().flatten())
}

/// Returns the system's boot time, in seconds since the Unix epoch.
fn boot_time() -> Option<f64> {
    let stat = fs::read_to_string("/proc/stat").ok()?;
    let line = stat.lines().find_map(|line| line.strip_prefix("btime "))?;
    line.trim().parse().ok()
}

/// Parses the contents of `/proc/PID/stat`.
fn parse_stat(stat: &str, boot_time: f64) -> Option<[(&'static str, f64); 4]> {
    // The program name is in parentheses and may contain any character.
    let (_, rest) = stat.rsplit_once(") ")?;
    let fields: Vec<&str> = rest.split_whitespace().collect();
    // `proc(5)` numbers the fields from 1, and the first two are the PID and the name.
    let field = |number: usize| fields.get(number - 3)?.parse::<f64>().ok();
    let ticks = clock_ticks_per_second() as f64;
    Some([
        (CPU_SECONDS, (field(14)? + field(15)?) / ticks),
        (THREADS, field(20)?),
        (START_TIME_SECONDS, boot_time + field(22)? / ticks),
        (RESIDENT_MEMORY_BYTES, field(24)? * page_size() as f64),
    ])
}

#[cfg(test)]
mod tests;
