//! What the system says of this process. Only Linux does, but for the limit of open files.
//!
//! The usual crate for that was looked at: it brings two dozen others, and wants a C library to be built on macOS.

use std::fs;

use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

use super::{CPU_SECONDS, MAX_FDS, OPEN_FDS, RESIDENT_MEMORY_BYTES, START_TIME_SECONDS, THREADS};

/// The figures that can be read now, by the names of their metrics.
pub(super) fn figures() -> impl Iterator<Item = (&'static str, f64)> {
    // Without a limit there may be any number of files, and any large figure says so.
    let files_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let files = fs::read_dir("/proc/self/fd").ok();
    let files = files.map(|files| (OPEN_FDS, files.count() as f64));
    let stat = fs::read_to_string("/proc/self/stat").ok();
    let of_stat = stat.and_then(|stat| read(&stat, boot_time().unwrap_or_default()));
    let figures = [(MAX_FDS, files_max as f64)].into_iter().chain(files);
    figures.chain(of_stat.into_iter().flatten())
}

/// When the system has started, in seconds since 1970.
fn boot_time() -> Option<f64> {
    let stat = fs::read_to_string("/proc/stat").ok()?;
    let line = stat.lines().find_map(|line| line.strip_prefix("btime "))?;
    line.trim().parse().ok()
}

/// Reads the line `/proc/PID/stat`.
fn read(stat: &str, boot_time: f64) -> Option<[(&'static str, f64); 4]> {
    // The name of the program stands in parentheses, and may hold any character.
    let (_, rest) = stat.rsplit_once(") ")?;
    let fields: Vec<&str> = rest.split_whitespace().collect();
    // The manual counts them from 1, with the process's id and name before them.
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
