//! Keeps the total memory of all child processes within the limit of the container or service.
//!
//! At a cgroup's limit, Kubernetes kills every process of the container, and the job that caused it then fails over to
//! the next node. To prevent that, a thread kills the largest child first. It sees every child, including MCP servers
//! and document readers. A separate cgroup for the children would be exact, but containers are not always allowed to
//! create one.

use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::Duration;
use std::{fs, thread};

use rustix::process::{Pid, Signal, kill_process, setpriority_process};

use crate::traces::HIGHEST_PRIORITY;
use crate::watchdog::{ProcessStat, ids, kill_reasons, list_processes, resident_bytes, with_descendants};

const MIB: u64 = 1024 * 1024;

/// One part in this many of the cgroup's memory limit is kept free.
const RESERVE_DIVISOR: u64 = 8;

/// No child is killed if the children's total memory use is below the memory limit divided by this value.
const NEGLIGIBLE_DIVISOR: u64 = 16;

/// The fastest expected memory growth. Each check is scheduled before growth at this rate could exhaust the free memory.
const GROWTH_BYTES_PER_MS: u64 = 8 * MIB;

const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The pause between checks while memory is low but the children are not the cause.
const PAUSE_WITHOUT_CULPRIT: Duration = Duration::from_millis(100);

/// Cgroup v1 reports a number above this if there is no limit.
const UNLIMITED: u64 = 1 << 60;

/// The entries of `memory.stat` that the kernel cannot reclaim, for cgroup v2 and then v1.
const UNRECLAIMABLE: [&str; 7] = [
    "anon",
    "shmem",
    "kernel_stack",
    "pagetables",
    "slab_unreclaimable",
    "total_rss",
    "total_shmem",
];

/// A cgroup with a memory limit.
#[derive(Debug, PartialEq, Eq)]
struct Cgroup {
    directory: PathBuf,
    limit_bytes: u64,
}

impl Cgroup {
    /// Returns the cgroup whose memory limit applies to this process.
    fn current() -> Option<Self> {
        let memberships = fs::read_to_string("/proc/self/cgroup").ok()?;
        Self::tightest(Path::new("/sys/fs/cgroup"), &memberships)
    }

    /// Returns the cgroup with the lowest limit among a process's cgroup and its ancestors. A container may see only
    /// the root.
    fn tightest(mount: &Path, memberships: &str) -> Option<Self> {
        let path_for = |controller: &str| {
            memberships.lines().find_map(|line| {
                let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
                let is_wanted = controllers.split(',').any(|name| name == controller);
                is_wanted.then_some(Path::new(path))
            })
        };
        let (root, path, limit_file) = match path_for("memory") {
            Some(path) => (mount.join("memory"), path, "memory.limit_in_bytes"),
            None => (mount.to_owned(), path_for("")?, "memory.max"),
        };
        let limited = path.ancestors().filter_map(|ancestor| {
            let directory = root.join(ancestor);
            let limit = fs::read_to_string(directory.join(limit_file)).ok()?;
            let limit_bytes = limit.trim().parse().ok().filter(|bytes| *bytes < UNLIMITED)?;
            Some(Self {
                directory,
                limit_bytes,
            })
        });
        limited.min_by_key(|cgroup| cgroup.limit_bytes)
    }

    /// Returns the free bytes, excluding the reserve (see `RESERVE_DIVISOR`). The page cache counts as free.
    fn free_bytes(&self) -> u64 {
        let statistics = fs::read_to_string(self.directory.join("memory.stat")).unwrap_or_default();
        let entries = statistics.lines().filter_map(|line| line.split_once(' '));
        let counted = entries.filter(|(name, _)| UNRECLAIMABLE.contains(name));
        // Cgroup v1 lists `shmem` as well as `total_shmem`, which includes it.
        let is_version_1 = statistics.contains("total_rss ");
        let counted = counted.filter(|(name, _)| name.starts_with("total_") == is_version_1);
        let used: u64 = counted.filter_map(|(_, bytes)| bytes.parse::<u64>().ok()).sum();
        (self.limit_bytes - self.limit_bytes / RESERVE_DIVISOR).saturating_sub(used)
    }
}

/// Returns the memory limit of this process's container or service in MiB, if it has one.
pub fn memory_limit_mib() -> Option<u64> {
    Cgroup::current().map(|cgroup| cgroup.limit_bytes / MIB)
}

/// Starts a thread that kills the largest child of this process whenever its container or service is about to run out
/// of memory. Does nothing without a limit. Any child may be killed, so only the application that owns the process
/// should call this.
pub fn guard_memory() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        let Some(cgroup) = Cgroup::current() else { return };
        // The thread ends with the process.
        let builder = thread::Builder::new().name("memory".to_owned());
        if let Err(error) = builder.spawn(move || run_guard(cgroup)) {
            tracing::warn!(%error, "the total memory of child processes is not monitored");
        }
    });
}

fn run_guard(mut cgroup: Cgroup) {
    // Only a privileged process may raise its priority.
    let _ = setpriority_process(None, HIGHEST_PRIORITY);
    loop {
        let pause = match cgroup.free_bytes() {
            0 => kill_largest_child(cgroup.limit_bytes),
            free => Duration::from_millis(free / GROWTH_BYTES_PER_MS),
        };
        thread::park_timeout(pause.clamp(PAUSE_MIN, PAUSE_MAX));
        // A running container can be resized.
        cgroup = Cgroup::current().unwrap_or(cgroup);
    }
}

/// Kills the largest child with its descendants, and returns the pause before the next check.
fn kill_largest_child(limit_bytes: u64) -> Duration {
    let all = list_processes();
    let children = all.iter().filter(|process| process.is_own_child());
    let sized: Vec<(i32, Vec<ProcessStat>)> = children
        .map(|child| {
            (
                child.id,
                with_descendants(&all, |process| process.belongs_to(child)),
            )
        })
        .collect();
    let total: u64 = sized.iter().map(|(_, family)| resident_bytes(family)).sum();
    let largest = sized.iter().max_by_key(|(_, family)| resident_bytes(family));
    let Some((child, family)) = largest.filter(|_| total >= limit_bytes / NEGLIGIBLE_DIVISOR) else {
        return PAUSE_WITHOUT_CULPRIT;
    };
    let limit_mib = limit_bytes / MIB;
    if let Some(reason) = kill_reasons().get(child) {
        let _ = reason.set(format!(
            "the most memory when the container's {limit_mib} MiB ran out"
        ));
    }
    let killed = ids(family);
    for process in &killed {
        // It may have exited already.
        let _ = kill_process(*process, Signal::KILL);
    }
    let used_mib = resident_bytes(family) / MIB;
    tracing::warn!(
        used_mib,
        limit_mib,
        "killed the largest child process because the container's memory is nearly used up"
    );
    wait_for_exit(&killed);
    PAUSE_MIN
}

/// Waits briefly for killed processes to exit. Their memory counts until then, so checking too early would
/// kill the next largest child too.
fn wait_for_exit(killed: &[Pid]) {
    for _ in 0..PAUSE_MAX.as_millis() / PAUSE_MIN.as_millis() {
        let mut living = list_processes();
        living.retain(|process| !process.is_zombie);
        if !ids(&living).iter().any(|process| killed.contains(process)) {
            return;
        }
        thread::park_timeout(PAUSE_MIN);
    }
}

#[cfg(test)]
mod tests;
