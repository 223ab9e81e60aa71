//! What a process has used, as the kernel counts it.
//!
//! Of this process a clock tells the processor time to the nanosecond, ended threads included. For another one the kernel has no
//! such clock that safe code can read, and its sum for the process goes by ticks of ten milliseconds; so its threads are asked.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;

use rustix::time::{ClockId, clock_gettime};

/// This process, among those of which the kernel tells.
const OWN: &str = "self";

/// Seconds of processor time of this process, user and system together.
pub(super) fn cpu_seconds() -> f64 {
    seconds_of(ClockId::ProcessCPUTime)
}

/// The same of the thread that asks.
pub(super) fn thread_cpu_seconds() -> f64 {
    seconds_of(ClockId::ThreadCPUTime)
}

fn seconds_of(clock: ClockId) -> f64 {
    let spent = clock_gettime(clock);
    spent.tv_sec as f64 + spent.tv_nsec as f64 / 1e9
}

/// The processor time of this process and of another one, at a moment.
pub(super) struct CpuTimes {
    own: f64,
    /// Of each thread of the other one.
    threads: BTreeMap<OsString, f64>,
}

impl CpuTimes {
    /// That of now. Nothing is known of the other one where the kernel does not tell.
    pub(super) fn beside(process: &str) -> Self {
        let threads = fs::read_dir(format!("/proc/{process}/task"));
        let threads = threads.into_iter().flatten().flatten().filter_map(|thread| {
            let text = fs::read_to_string(thread.path().join("schedstat")).ok()?;
            let nanoseconds = text.split_whitespace().next()?.parse::<f64>().ok()?;
            Some((thread.file_name(), nanoseconds / 1e9))
        });
        Self {
            threads: threads.collect(),
            own: cpu_seconds(),
        }
    }

    /// Seconds that both have taken since an earlier moment. A thread that has ended since then was idle for long, and takes
    /// nothing back of what it had done before.
    pub(super) fn since(&self, before: &Self) -> f64 {
        self.own - before.own + self.of_other_since(before)
    }

    /// Returns the same for the other process alone.
    pub(super) fn of_other_since(&self, before: &Self) -> f64 {
        let further = self.threads.iter().map(|(thread, seconds)| {
            let known = before.threads.get(thread).copied();
            seconds - known.unwrap_or_default()
        });
        further.sum()
    }
}

/// Bytes of memory that this process holds; 0 where the kernel does not tell.
pub(super) fn resident_bytes() -> f64 {
    resident_bytes_of(OWN)
}

/// The same of the process with this number.
pub(super) fn resident_bytes_of(process: &str) -> f64 {
    status_bytes(process, "VmRSS:")
}

/// The most memory that this process has held so far, in bytes; 0 where the kernel does not tell.
pub(super) fn peak_bytes() -> f64 {
    peak_bytes_of(OWN)
}

/// The same of the process with this number.
pub(super) fn peak_bytes_of(process: &str) -> f64 {
    status_bytes(process, "VmHWM:")
}

fn status_bytes(process: &str, key: &str) -> f64 {
    let Ok(text) = fs::read_to_string(format!("/proc/{process}/status")) else {
        return 0.0;
    };
    let line = text.lines().find_map(|line| line.strip_prefix(key));
    let kib = line.and_then(|rest| rest.split_whitespace().next()?.parse::<f64>().ok());
    kib.unwrap_or_default() * 1024.0
}

#[cfg(test)]
mod tests;
