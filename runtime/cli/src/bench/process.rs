//! CPU time and memory usage of processes, as reported by the kernel.
//!
//! For this process, a clock gives the CPU time in nanoseconds, including exited threads. Safe code cannot read such a
//! clock for another process, and the kernel's per-process total has a resolution of 10 ms, so its threads' times are
//! summed instead.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;

use rustix::time::{ClockId, clock_gettime};

/// The name of this process in `/proc`.
const PROC_SELF: &str = "self";

/// Returns this process's CPU time, user plus system.
pub(super) fn cpu_seconds() -> f64 {
    clock_seconds(ClockId::ProcessCPUTime)
}

/// Returns the calling thread's CPU time.
pub(super) fn thread_cpu_seconds() -> f64 {
    clock_seconds(ClockId::ThreadCPUTime)
}

fn clock_seconds(clock: ClockId) -> f64 {
    let spent = clock_gettime(clock);
    spent.tv_sec as f64 + spent.tv_nsec as f64 / 1e9
}

/// A snapshot of the CPU time of this process and one other.
pub(super) struct CpuTimes {
    own: f64,
    /// CPU seconds of each thread of the other process.
    threads: BTreeMap<OsString, f64>,
}

impl CpuTimes {
    /// Takes a snapshot. The other process counts as zero if `/proc` has no data for it.
    pub(super) fn capture(process: &str) -> Self {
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

    /// Returns the CPU seconds that both processes have used since `before`. A thread of the other process that has
    /// exited in between counts as zero, because threads exit only after a long idle time.
    pub(super) fn since(&self, before: &Self) -> f64 {
        self.own - before.own + self.other_since(before)
    }

    /// Like [`Self::since`], but only for the other process.
    pub(super) fn other_since(&self, before: &Self) -> f64 {
        let further = self.threads.iter().map(|(thread, seconds)| {
            let known = before.threads.get(thread).copied();
            seconds - known.unwrap_or_default()
        });
        further.sum()
    }
}

/// Returns this process's resident memory, or 0 if it is unavailable.
pub(super) fn resident_bytes() -> f64 {
    resident_bytes_of(PROC_SELF)
}

/// Like [`resident_bytes`], but for the process with this PID.
pub(super) fn resident_bytes_of(process: &str) -> f64 {
    status_bytes(process, "VmRSS:")
}

/// Returns this process's peak resident memory, or 0 if it is unavailable.
pub(super) fn peak_bytes() -> f64 {
    peak_bytes_of(PROC_SELF)
}

/// Like [`peak_bytes`], but for the process with this PID.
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
