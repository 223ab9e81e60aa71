//! The watchdog: kills programs that exceed their resource limits, and processes that outlive their program.
//!
//! The operating system's limits apply per process, and a program may spawn many. So a thread scans all processes of
//! each program four times a second, and at once if the machine's process count or free memory changes quickly.
//! Detecting that costs two small file reads fifty times a second. The thread exits with the last program.
//!
//! A process can leave its program's group and lose its parent between two scans. It is then found by its
//! [traces](crate::traces). Such processes survive the kill of the group, so the same thread sweeps for them
//! after the program ends, at most four times a second. No actor has to wait for the sweep.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use std::{fs, io, thread};

use anthill_contracts::ports::program::Permits;
use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Pid, Signal, kill_process, kill_process_group, setpriority_process};

use crate::traces::{HIGHEST_PRIORITY, ProcessTraces, read_mark};

/// The interval for sampling the machine's process count and free memory.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The number of polls between two scans of all programs, and between two sweeps.
const POLLS_PER_SCAN: u32 = 12;

/// An early scan is triggered if the machine's process and thread count has grown by this much since the last
/// scan.
const EARLY_SCAN_PROCESSES: u64 = 64;

/// An early scan is triggered if free memory has dropped by this much since the last scan.
const EARLY_SCAN_MEMORY_KIB: u64 = 256 * 1024;

/// Maximum number of files that a program may have in its directories.
const FILES_MAX: usize = 100_000;

const MIB: u64 = 1024 * 1024;

type WatchedPrograms = Vec<Arc<WatchedProgram>>;

/// A description of the limit for which a program was killed. Unset until it is killed.
pub(crate) type KillReason = Arc<OnceLock<String>>;

/// A process ID and start time. IDs are reused, but the pair is unique.
type ProcessIdentity = (i32, u64);

/// The kill reasons of the programs of all watchdogs, keyed by the ID of their first process.
static KILL_REASONS: Mutex<BTreeMap<i32, KillReason>> = Mutex::new(BTreeMap::new());

struct WatchedProgram {
    group: Pid,
    may: Permits,
    /// The directories that count towards the disk limit.
    written: Vec<PathBuf>,
    /// The free space on the disks that hold `written`, at the time when an unreadable directory was first found there.
    free_bytes: OnceLock<u64>,
    excess: KillReason,
    traces: ProcessTraces,
    /// The program's processes at the last scan, so that one that loses its parent later is still recognized.
    seen: Mutex<BTreeSet<ProcessIdentity>>,
    /// Orphan processes (see `find_strays`) that need not be checked against this program again.
    foreign: Mutex<BTreeSet<ProcessIdentity>>,
}

/// Enforces the resource limits of running programs from a background thread.
#[derive(Default)]
pub(crate) struct Watchdog {
    state: Mutex<WatchdogState>,
    /// Used by the thread to wait between polls.
    pause: Condvar,
}

#[derive(Default)]
struct WatchdogState {
    programs: Vec<Arc<WatchedProgram>>,
    /// Programs that have ended and may have left processes behind.
    ended: Vec<Arc<WatchedProgram>>,
    is_running: bool,
}

/// A process as described by `/proc/PID/stat`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProcessStat {
    pub(crate) id: i32,
    parent: i32,
    group: i32,
    session: i32,
    /// Whether the process has exited but has not been reaped.
    pub(crate) is_zombie: bool,
    /// The start time, in clock ticks since boot.
    start_ticks: u64,
    threads: u64,
    /// CPU time, including that of reaped children.
    cpu_ticks: u64,
    pages: u64,
}

/// The combined resource usage of a program's processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct ProgramUsage {
    threads: u64,
    /// In ticks, because whole seconds would hide up to a second of usage.
    cpu_ticks: u64,
    memory: u64,
}

impl ProcessStat {
    const fn identity(&self) -> ProcessIdentity {
        (self.id, self.start_ticks)
    }

    /// Whether this is a child of the current process.
    pub(crate) fn is_own_child(&self) -> bool {
        self.parent == std::process::id().cast_signed()
    }

    /// Whether this is `leader` or a member of the group that `leader` started.
    pub(crate) const fn belongs_to(&self, leader: &Self) -> bool {
        self.id == leader.id || self.group == leader.id
    }
}

impl Watchdog {
    /// Watches a program until [`Self::forget`] is called for its group.
    pub(crate) fn watch(
        self: &Arc<Self>,
        group: Pid,
        may: &Permits,
        written: Vec<PathBuf>,
        traces: ProcessTraces,
    ) -> KillReason {
        let excess = KillReason::default();
        kill_reasons().insert(group.as_raw_nonzero().get(), Arc::clone(&excess));
        let mut rounds = self.lock();
        rounds.programs.push(Arc::new(WatchedProgram {
            group,
            may: may.clone(),
            written,
            free_bytes: OnceLock::new(),
            excess: Arc::clone(&excess),
            traces,
            seen: Mutex::default(),
            foreign: Mutex::default(),
        }));
        if !rounds.is_running {
            let warden = Arc::clone(self);
            let builder = thread::Builder::new().name("warden".to_owned());
            let started = builder.spawn(move || warden.run());
            // Without the thread, only the per-process limits apply.
            if let Err(error) = &started {
                tracing::warn!(%error, "the total resource usage of programs is not monitored");
            }
            rounds.is_running = started.is_ok();
        }
        excess
    }

    /// Stops watching a program that has ended, and schedules a sweep for its leftover processes.
    pub(crate) fn forget(&self, group: Pid) {
        kill_reasons().remove(&group.as_raw_nonzero().get());
        let mut rounds = self.lock();
        let place = rounds.programs.iter().position(|program| program.group == group);
        if let Some(place) = place {
            let program = rounds.programs.swap_remove(place);
            // If the watchdog thread is not running, nothing would ever remove the program from `ended`.
            if rounds.is_running {
                rounds.ended.push(program);
            }
        }
    }

    /// Kills the leftover processes of ended programs immediately. Called at shutdown, when the watchdog
    /// thread may not get to sweep again.
    pub(crate) fn finish(&self) {
        let ended = self.lock().ended.clone();
        if !ended.is_empty() {
            self.sweep(&ended, &list_processes());
        }
    }

    fn lock(&self) -> MutexGuard<'_, WatchdogState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self) {
        // At normal priority, scans would come too late for a program that spawns thousands of processes. If raising
        // the priority is not permitted, the per-user process limit applies instead. Privileged users are exempt from
        // that limit.
        let _ = setpriority_process(None, HIGHEST_PRIORITY);
        let mut before = sample_system();
        let mut glances = 0;
        // Run the first sweep without delay.
        let mut since_sweep = POLLS_PER_SCAN;
        while let Some((programs, ended)) = self.wait_for_poll() {
            let now = sample_system();
            glances += 1;
            since_sweep = since_sweep.saturating_add(1);
            let is_fast = now.0.saturating_sub(before.0) > EARLY_SCAN_PROCESSES
                || before.1.saturating_sub(now.1) > EARLY_SCAN_MEMORY_KIB;
            let is_look = is_fast || glances >= POLLS_PER_SCAN;
            let is_sweep = !ended.is_empty() && since_sweep >= POLLS_PER_SCAN;
            if !is_look && !is_sweep {
                continue;
            }
            let processes = list_processes();
            if is_look {
                before = now;
                glances = 0;
                scan_programs(&programs, &processes);
            }
            if is_sweep {
                since_sweep = 0;
                self.sweep(&ended, &processes);
            }
        }
    }

    /// Waits for the next poll. Returns the running and the ended programs, or `None` if there are none.
    fn wait_for_poll(&self) -> Option<(WatchedPrograms, WatchedPrograms)> {
        let waited = self.pause.wait_timeout(self.lock(), POLL_INTERVAL);
        let (mut rounds, _) = waited.unwrap_or_else(PoisonError::into_inner);
        rounds.is_running = !rounds.programs.is_empty() || !rounds.ended.is_empty();
        rounds
            .is_running
            .then(|| (rounds.programs.clone(), rounds.ended.clone()))
    }

    /// Kills the leftover processes of the `ended` programs, and forgets the programs that have none.
    fn sweep(&self, ended: &[Arc<WatchedProgram>], processes: &[ProcessStat]) {
        let suspects = leftover_candidates(processes);
        let marks = if ended.iter().all(|program| program.traces.insider.is_some()) {
            BTreeMap::new()
        } else {
            read_marks(&suspects)
        };
        let mut clean = ended.to_vec();
        clean.retain(|program| kill_leftovers(program, &suspects, &marks) == 0);
        let is_clean = |program: &Arc<WatchedProgram>| clean.iter().any(|clean| Arc::ptr_eq(clean, program));
        self.lock().ended.retain(|program| !is_clean(program));
    }
}

/// Locks the table in which the memory guard records why it killed a program.
pub(crate) fn kill_reasons() -> MutexGuard<'static, BTreeMap<i32, KillReason>> {
    KILL_REASONS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the number of processes and threads on the machine.
pub(crate) fn system_task_count() -> u64 {
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let tasks = load
        .split_whitespace()
        .nth(3)
        .and_then(|tasks| tasks.split('/').nth(1));
    tasks.and_then(|tasks| tasks.parse().ok()).unwrap_or(0)
}

/// Returns the machine's number of processes and threads, and its free memory in KiB.
fn sample_system() -> (u64, u64) {
    let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let free = memory.lines().find_map(|line| line.strip_prefix("MemAvailable:"));
    let free = free.and_then(|free| free.split_whitespace().next()?.parse().ok());
    (system_task_count(), free.unwrap_or(0))
}

pub(crate) fn list_processes() -> Vec<ProcessStat> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let numbered = entries.filter(|entry| entry.file_name().as_encoded_bytes()[0].is_ascii_digit());
    let stats = numbered.filter_map(|entry| fs::read(entry.path().join("stat")).ok());
    // A process chooses its own name, and must not evade the scan with one that is not UTF-8.
    stats
        .filter_map(|stat| parse(&String::from_utf8_lossy(&stat)))
        .collect()
}

/// Parses `/proc/PID/stat`. The command name in parentheses may contain any character.
fn parse(stat: &str) -> Option<ProcessStat> {
    let (id, _) = stat.split_once(" (")?;
    let (_, rest) = stat.rsplit_once(") ")?;
    let fields: Vec<&str> = rest.split(' ').collect();
    let number = |place: usize| fields.get(place)?.trim().parse::<u64>().ok();
    let ticks: Option<u64> = (11..=14).map(number).sum();
    Some(ProcessStat {
        id: id.parse().ok()?,
        parent: fields.get(1)?.parse().ok()?,
        group: fields.get(2)?.parse().ok()?,
        session: fields.get(3)?.parse().ok()?,
        // A process whose main thread has exited also shows state `Z`, but its other threads keep running.
        is_zombie: fields.first() == Some(&"Z") && number(17)? <= 1,
        start_ticks: number(19)?,
        threads: number(17)?,
        cpu_ticks: ticks?,
        pages: number(21)?,
    })
}

/// Returns the processes that match `is_first` and all their descendants.
pub(crate) fn with_descendants(
    processes: &[ProcessStat],
    is_first: impl Fn(&ProcessStat) -> bool,
) -> Vec<ProcessStat> {
    let mut by_parent: BTreeMap<i32, Vec<&ProcessStat>> = BTreeMap::new();
    for process in processes {
        by_parent.entry(process.parent).or_default().push(process);
    }
    let mut open: Vec<&ProcessStat> = processes.iter().filter(|process| is_first(process)).collect();
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    while let Some(process) = open.pop() {
        if seen.insert(process.id) {
            found.push(*process);
            open.extend(by_parent.get(&process.id).into_iter().flatten());
        }
    }
    found
}

/// Returns a program's processes: its group, the ones in `seen`, and their descendants.
fn program_processes(
    group: i32,
    seen: &BTreeSet<ProcessIdentity>,
    processes: &[ProcessStat],
) -> Vec<ProcessStat> {
    with_descendants(processes, |process| {
        process.group == group || seen.contains(&process.identity())
    })
}

/// Returns the processes that ended programs may have left behind: every other live process in this process's session.
/// The session is enough, because no program can leave it.
fn leftover_candidates(processes: &[ProcessStat]) -> Vec<ProcessStat> {
    let own = std::process::id().cast_signed();
    let session = processes
        .iter()
        .find(|process| process.id == own)
        .map(|own| own.session);
    let is_suspect =
        |process: &&ProcessStat| process.id != own && !process.is_zombie && Some(process.session) == session;
    processes.iter().filter(is_suspect).copied().collect()
}

/// Returns the value of the `MARK` variable of each process that has one, by process ID.
fn read_marks(processes: &[ProcessStat]) -> BTreeMap<i32, String> {
    let marked = processes
        .iter()
        .filter_map(|process| Some((process.id, read_mark(process.id)?)));
    marked.collect()
}

pub(crate) fn ids(processes: &[ProcessStat]) -> Vec<Pid> {
    let ids = processes.iter().filter_map(|process| Pid::from_raw(process.id));
    ids.collect()
}

/// Kills the leftover processes of an ended program and returns their number.
fn kill_leftovers(
    program: &WatchedProgram,
    suspects: &[ProcessStat],
    marks: &BTreeMap<i32, String>,
) -> usize {
    if let Some(insider) = &program.traces.insider {
        return insider.kill(ids(suspects));
    }
    let seen = program.seen.lock().unwrap_or_else(PoisonError::into_inner);
    let left = with_descendants(suspects, |process| {
        seen.contains(&process.identity()) || marks.get(&process.id) == Some(&program.traces.mark)
    });
    ids(&left)
        .into_iter()
        .filter(|process| kill_process(*process, Signal::KILL).is_ok())
        .count()
}

fn total_usage(processes: &[ProcessStat]) -> ProgramUsage {
    let sum = |count: fn(&ProcessStat) -> u64| processes.iter().map(count).sum::<u64>();
    ProgramUsage {
        threads: sum(|process| process.threads),
        cpu_ticks: sum(|process| process.cpu_ticks),
        memory: resident_bytes(processes),
    }
}

/// Returns the resident memory of these processes. Shared pages count once for each.
pub(crate) fn resident_bytes(processes: &[ProcessStat]) -> u64 {
    processes.iter().map(|process| process.pages).sum::<u64>() * page_size() as u64
}

/// Describes the first exceeded limit, if any. `exactly` measures the memory precisely, and is called only if the quick
/// estimate exceeds the limit.
fn exceeded_limit(usage: ProgramUsage, may: &Permits, exactly: impl FnOnce() -> u64) -> Option<String> {
    let memory_max = u64::from(may.memory_mib) * MIB;
    if usage.threads > may.processes.into() {
        return Some(format!("more than {} processes and threads", may.processes));
    }
    if usage.cpu_ticks > u64::from(may.cpu_seconds) * clock_ticks_per_second() {
        return Some(format!("more than {} s of CPU time", may.cpu_seconds));
    }
    // The quick estimate counts shared pages once per process.
    (usage.memory > memory_max && exactly() > memory_max)
        .then(|| format!("more than {} MiB of memory", may.memory_mib))
}

impl WatchedProgram {
    /// Updates and returns the program's processes. `found` adds the orphans that were identified as this program's.
    fn update_processes(&self, processes: &[ProcessStat], found: &[ProcessStat]) -> Vec<ProcessStat> {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.extend(found.iter().map(ProcessStat::identity));
        let own = program_processes(self.group.as_raw_nonzero().get(), &seen, processes);
        *seen = own.iter().map(ProcessStat::identity).collect();
        own
    }

    /// Returns those of the orphan processes in `strays` that belong to this program. Each is checked only once.
    fn claim_strays(&self, strays: &[ProcessStat]) -> Vec<ProcessStat> {
        let mut foreign = self.foreign.lock().unwrap_or_else(PoisonError::into_inner);
        let mut asked = strays.to_vec();
        asked.retain(|stray| !foreign.contains(&stray.identity()));
        if asked.is_empty() {
            return asked;
        }
        match self
            .traces
            .insider
            .as_ref()
            .map(|insider| insider.identify(ids(&asked)))
        {
            // The insider timed out, so the next scan tries again.
            Some(None) => return Vec::new(),
            Some(Some(own)) => {
                asked.retain(|stray| own.iter().any(|id| id.as_raw_nonzero().get() == stray.id));
            }
            None => asked.retain(|stray| read_mark(stray.id).as_ref() == Some(&self.traces.mark)),
        }
        *foreign = strays.iter().map(ProcessStat::identity).collect();
        asked
    }
}

/// Returns possible orphans: processes in this session that started at or after `since`, are not `known`, and whose
/// parent is not such a process. The parent need not be PID 1, because any older process may adopt orphans.
fn find_strays(processes: &[ProcessStat], known: &BTreeSet<i32>, since: u64) -> Vec<ProcessStat> {
    let mut strays = leftover_candidates(processes);
    strays.retain(|process| process.start_ticks >= since && !known.contains(&process.id));
    let parents: BTreeSet<i32> = strays.iter().map(|process| process.id).collect();
    strays.retain(|process| !parents.contains(&process.parent));
    strays
}

fn scan_programs(programs: &[Arc<WatchedProgram>], processes: &[ProcessStat]) {
    let all: Vec<Vec<ProcessStat>> = programs
        .iter()
        .map(|program| program.update_processes(processes, &[]))
        .collect();
    let known = all.iter().flatten().map(|process| process.id).collect();
    // No process of a program is older than the program.
    let since = all.iter().flatten().map(|process| process.start_ticks).min();
    let strays = find_strays(processes, &known, since.unwrap_or_default());
    for (program, own) in programs.iter().zip(all) {
        match program.claim_strays(&strays).as_slice() {
            [] => enforce_limits(program, &own),
            found => enforce_limits(program, &program.update_processes(processes, found)),
        }
    }
}

/// Kills a program if its processes exceed a limit.
fn enforce_limits(program: &WatchedProgram, own: &[ProcessStat]) {
    let rollup = |process: &ProcessStat| fs::read_to_string(format!("/proc/{}/smaps_rollup", process.id));
    let exactly = || {
        own.iter()
            .map(|process| proportional_memory(process, rollup(process)))
            .sum()
    };
    let disk = || {
        exceeded_disk_limit(
            &program.written,
            deleted_file_bytes(own),
            program.may.disk_mib,
            FILES_MAX,
            || disk_growth(program),
        )
    };
    let Some(excess) = exceeded_limit(total_usage(own), &program.may, exactly).or_else(disk) else {
        return;
    };
    // Set the reason before killing, so that it is available when the exit is observed.
    let _ = program.excess.set(excess);
    let _ = kill_process_group(program.group, Signal::KILL);
    for process in ids(own) {
        let _ = kill_process(process, Signal::KILL);
    }
}

/// Returns a process's proportional set size in bytes, from its `smaps_rollup`.
///
/// A process can make that file unreadable. All its resident pages are counted in that case, so that it cannot evade
/// its limit.
fn proportional_memory(process: &ProcessStat, rollup: io::Result<String>) -> u64 {
    let rollup = match rollup {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            return process.pages * page_size() as u64;
        }
        // Any other error means that the process has exited.
        rollup => rollup.unwrap_or_default(),
    };
    let share = rollup.lines().find_map(|line| line.strip_prefix("Pss:"));
    let kib = share.and_then(|share| share.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or(0) * 1024
}

/// Returns the size of the deleted files that `processes` still hold open.
fn deleted_file_bytes(processes: &[ProcessStat]) -> u64 {
    let listed = |process: &ProcessStat| fs::read_dir(format!("/proc/{}/fd", process.id)).ok();
    let open = processes.iter().filter_map(listed).flatten().flatten();
    let files = open.filter_map(|entry| fs::metadata(entry.path()).ok());
    let nameless = files.filter(|file| file.is_file() && file.nlink() == 0);
    let each: BTreeMap<(u64, u64), u64> = nameless
        .map(|file| ((file.dev(), file.ino()), file.blocks() * 512))
        .collect();
    each.values().sum()
}

/// Returns how much the free space on a program's disks has shrunk since the first call. This is an upper bound on the
/// data in directories that the program has made unreadable (tests of file permissions do that).
fn disk_growth(program: &WatchedProgram) -> u64 {
    let disks = program.written.iter().flat_map(rustix::fs::statvfs);
    let free: BTreeMap<u64, u64> = disks
        .map(|disk| (disk.f_fsid, disk.f_bfree * disk.f_frsize))
        .collect();
    let free = free.values().sum();
    program.free_bytes.get_or_init(|| free).saturating_sub(free)
}

/// Describes the exceeded disk limit, if any. Checks the number of files in `folders`, and their size plus `bytes`.
fn exceeded_disk_limit(
    folders: &[PathBuf],
    mut bytes: u64,
    mib_max: u32,
    files_max: usize,
    growth: impl Fn() -> u64,
) -> Option<String> {
    let is_hidden = |error: &io::Error| match error.kind() {
        io::ErrorKind::PermissionDenied => growth() > u64::from(mib_max) * MIB,
        kind => kind == io::ErrorKind::InvalidFilename,
    };
    let hidden = || Some("files in a directory that cannot be measured".to_owned());
    let too_large =
        |bytes| (bytes > u64::from(mib_max) * MIB).then(|| format!("more than {mib_max} MiB in files"));
    let mut files = 0;
    let mut open = folders.to_vec();
    while let Some(folder) = open.pop() {
        let entries = match fs::read_dir(folder) {
            Err(error) if is_hidden(&error) => return hidden(),
            entries => entries,
        };
        for entry in entries.into_iter().flatten().flatten() {
            // This does not follow symlinks.
            let about = match entry.metadata() {
                Ok(about) => about,
                Err(error) if is_hidden(&error) => return hidden(),
                Err(_) => continue,
            };
            if about.is_dir() {
                open.push(entry.path());
            }
            bytes += about.blocks() * 512;
            files += 1;
            if files > files_max {
                return too_large(bytes).or_else(|| Some(format!("more than {files_max} files")));
            }
        }
    }
    too_large(bytes)
}

#[cfg(test)]
mod tests;
