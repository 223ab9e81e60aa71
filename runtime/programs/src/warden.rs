//! Watches how much of the machine programs take, ends those that take too much, and kills processes that outlive their
//! program.
//!
//! Limits of the operating system hold one process each, and a program may start many. So a thread looks at all processes
//! of each program together, four times a second, and at once when the machine's count of processes or its free memory
//! moves fast. It costs two reads of small files fifty times a second, and ends with the last program.
//!
//! A process can leave the group of its program and lose its parent between two looks; then it is found by its
//! [traces](crate::traces). Such processes also outlive their program. The same thread looks for them after the program's
//! end, at most four times a second, because an actor must not wait for that.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use std::{fs, io, thread};

use anthill_contracts::ports::program::Permits;
use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Pid, Signal, kill_process, kill_process_group, setpriority_process};

use crate::traces::{HIGHEST, Traces, mark_of};

/// How often it is looked whether something moves fast.
const GLANCE: Duration = Duration::from_millis(20);

/// Glances between two looks at every program, and between two sweeps.
const GLANCES_PER_LOOK: u32 = 12;

/// New processes and threads of the whole machine since the last look that are a reason for the next.
const FAST_PROCESSES: u64 = 64;

/// Memory that is gone since the last look, in KiB, that is a reason for the next.
const FAST_MEMORY_KIB: u64 = 256 * 1024;

/// Most files of a program that are counted; one with more has too many.
const FILES_MAX: usize = 100_000;

const MIB: u64 = 1024 * 1024;

/// Programs that are watched.
type Programs = Vec<Arc<Watched>>;

/// What a program took too much of, once it was ended for that.
pub(crate) type Excess = Arc<OnceLock<String>>;

/// The id of a process and the moment at which it began: ids are given again, and both together are not.
type Life = (i32, u64);

/// Receives the reason why a program of any warden was killed, by the ID of its first process.
static REASONS: Mutex<BTreeMap<i32, Excess>> = Mutex::new(BTreeMap::new());

/// One program that is watched.
struct Watched {
    group: Pid,
    may: Permits,
    /// The directories whose size counts.
    written: Vec<PathBuf>,
    /// The free space on their disks when one of them first could not be read.
    free_bytes: OnceLock<u64>,
    excess: Excess,
    traces: Traces,
    /// Its processes at the last look: one that loses its parent after that is still known.
    seen: Mutex<BTreeSet<Life>>,
    /// Strays of which it is known that they are not its own.
    foreign: Mutex<BTreeSet<Life>>,
}

/// Watches programs.
#[derive(Default)]
pub(crate) struct Warden {
    watched: Mutex<Rounds>,
    /// What the thread waits on between its rounds.
    pause: Condvar,
}

#[derive(Default)]
struct Rounds {
    programs: Vec<Arc<Watched>>,
    /// Programs that have ended, and may have left something behind.
    ended: Vec<Arc<Watched>>,
    /// Whether a thread makes its rounds.
    is_on: bool,
}

/// A process as the operating system shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) id: i32,
    parent: i32,
    group: i32,
    session: i32,
    /// Whether it has ended, and its parent has not reaped it.
    pub(crate) is_zombie: bool,
    /// When it began, in ticks of the machine's clock.
    began: u64,
    threads: u64,
    /// Time of processors, with that of child processes that it has reaped.
    cpu_ticks: u64,
    pages: u64,
}

/// What the processes of a program take together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Taken {
    threads: u64,
    /// In ticks, because whole seconds would hide up to one of them.
    cpu_ticks: u64,
    memory: u64,
}

impl Process {
    const fn life(&self) -> Life {
        (self.id, self.began)
    }

    /// Returns whether the current process is its parent.
    pub(crate) fn is_own_child(&self) -> bool {
        self.parent == std::process::id().cast_signed()
    }

    /// Returns whether it is `leader`, or in the group that `leader` has started.
    pub(crate) const fn belongs_to(&self, leader: &Self) -> bool {
        self.id == leader.id || self.group == leader.id
    }
}

impl Warden {
    /// Watches a program until it is dropped.
    pub(crate) fn watch(
        self: &Arc<Self>,
        group: Pid,
        may: &Permits,
        written: Vec<PathBuf>,
        traces: Traces,
    ) -> Excess {
        let excess = Excess::default();
        reasons().insert(group.as_raw_nonzero().get(), Arc::clone(&excess));
        let mut rounds = self.lock();
        rounds.programs.push(Arc::new(Watched {
            group,
            may: may.clone(),
            written,
            free_bytes: OnceLock::new(),
            excess: Arc::clone(&excess),
            traces,
            seen: Mutex::default(),
            foreign: Mutex::default(),
        }));
        if !rounds.is_on {
            let warden = Arc::clone(self);
            let builder = thread::Builder::new().name("warden".to_owned());
            let started = builder.spawn(move || warden.make_rounds());
            // Without a thread the limits of single processes are left.
            if let Err(error) = &started {
                tracing::warn!(%error, "the total resource usage of programs is not monitored");
            }
            rounds.is_on = started.is_ok();
        }
        excess
    }

    /// A program has ended.
    pub(crate) fn forget(&self, group: Pid) {
        reasons().remove(&group.as_raw_nonzero().get());
        let mut rounds = self.lock();
        let place = rounds.programs.iter().position(|program| program.group == group);
        if let Some(place) = place {
            let program = rounds.programs.swap_remove(place);
            // Without the thread, nothing would ever take it off the list.
            if rounds.is_on {
                rounds.ended.push(program);
            }
        }
    }

    /// Kills at once what ended programs have left behind, because the thread ends with this process.
    pub(crate) fn finish(&self) {
        let ended = self.lock().ended.clone();
        if !ended.is_empty() {
            self.sweep(&ended, &processes());
        }
    }

    fn lock(&self) -> MutexGuard<'_, Rounds> {
        self.watched.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn make_rounds(&self) {
        // Where a program starts thousands of others, each look would come too late. Who may not do this is held by the
        // limit on processes of a user instead, which does not bind those who may.
        let _ = setpriority_process(None, HIGHEST);
        let mut before = glance();
        let mut glances = 0;
        // The first sweep does not wait.
        let mut since_sweep = GLANCES_PER_LOOK;
        while let Some((programs, ended)) = self.pause() {
            let now = glance();
            glances += 1;
            since_sweep = since_sweep.saturating_add(1);
            let is_fast = now.0.saturating_sub(before.0) > FAST_PROCESSES
                || before.1.saturating_sub(now.1) > FAST_MEMORY_KIB;
            let is_look = is_fast || glances >= GLANCES_PER_LOOK;
            let is_sweep = !ended.is_empty() && since_sweep >= GLANCES_PER_LOOK;
            if !is_look && !is_sweep {
                continue;
            }
            let processes = processes();
            if is_look {
                before = now;
                glances = 0;
                look_at_all(&programs, &processes);
            }
            if is_sweep {
                since_sweep = 0;
                self.sweep(&ended, &processes);
            }
        }
    }

    /// Waits for the next glance, and answers with the programs that run and those that have ended; with nothing where
    /// none is left.
    fn pause(&self) -> Option<(Programs, Programs)> {
        let waited = self.pause.wait_timeout(self.lock(), GLANCE);
        let (mut rounds, _) = waited.unwrap_or_else(PoisonError::into_inner);
        rounds.is_on = !rounds.programs.is_empty() || !rounds.ended.is_empty();
        rounds
            .is_on
            .then(|| (rounds.programs.clone(), rounds.ended.clone()))
    }

    /// Kills what these programs have left behind, and forgets those that have left nothing.
    fn sweep(&self, ended: &[Arc<Watched>], processes: &[Process]) {
        let suspects = suspects(processes);
        let marks = if ended.iter().all(|program| program.traces.insider.is_some()) {
            BTreeMap::new()
        } else {
            marks(&suspects)
        };
        let mut clean = ended.to_vec();
        clean.retain(|program| sweep_after(program, &suspects, &marks) == 0);
        let is_clean = |program: &Arc<Watched>| clean.iter().any(|clean| Arc::ptr_eq(clean, program));
        self.lock().ended.retain(|program| !is_clean(program));
    }
}

/// Returns where the memory guard records why it killed a program.
pub(crate) fn reasons() -> MutexGuard<'static, BTreeMap<i32, Excess>> {
    REASONS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Processes and threads of the whole machine.
pub(crate) fn tasks() -> u64 {
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let tasks = load
        .split_whitespace()
        .nth(3)
        .and_then(|tasks| tasks.split('/').nth(1));
    tasks.and_then(|tasks| tasks.parse().ok()).unwrap_or(0)
}

/// Processes and threads of the machine, and its free memory in KiB.
fn glance() -> (u64, u64) {
    let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let free = memory.lines().find_map(|line| line.strip_prefix("MemAvailable:"));
    let free = free.and_then(|free| free.split_whitespace().next()?.parse().ok());
    (tasks(), free.unwrap_or(0))
}

pub(crate) fn processes() -> Vec<Process> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let numbered = entries.filter(|entry| entry.file_name().as_encoded_bytes()[0].is_ascii_digit());
    let stats = numbered.filter_map(|entry| fs::read(entry.path().join("stat")).ok());
    // A process chooses its own name, which need not be text. It must not escape by that.
    stats
        .filter_map(|stat| parse(&String::from_utf8_lossy(&stat)))
        .collect()
}

/// A line of `/proc/ID/stat`. The name of the program, in brackets, may hold anything.
fn parse(stat: &str) -> Option<Process> {
    let (id, _) = stat.split_once(" (")?;
    let (_, rest) = stat.rsplit_once(") ")?;
    let fields: Vec<&str> = rest.split(' ').collect();
    let number = |place: usize| fields.get(place)?.trim().parse::<u64>().ok();
    let ticks: Option<u64> = (11..=14).map(number).sum();
    Some(Process {
        id: id.parse().ok()?,
        parent: fields.get(1)?.parse().ok()?,
        group: fields.get(2)?.parse().ok()?,
        session: fields.get(3)?.parse().ok()?,
        // Where only its first thread has ended, it shows the same state and runs on.
        is_zombie: fields.first() == Some(&"Z") && number(17)? <= 1,
        began: number(19)?,
        threads: number(17)?,
        cpu_ticks: ticks?,
        pages: number(21)?,
    })
}

/// These processes, and all that they have started.
pub(crate) fn families(processes: &[Process], is_first: impl Fn(&Process) -> bool) -> Vec<Process> {
    let mut by_parent: BTreeMap<i32, Vec<&Process>> = BTreeMap::new();
    for process in processes {
        by_parent.entry(process.parent).or_default().push(process);
    }
    let mut open: Vec<&Process> = processes.iter().filter(|process| is_first(process)).collect();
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

/// The processes of a program: its group, those that were seen as its own before, and what they have started.
fn of_program(group: i32, seen: &BTreeSet<Life>, processes: &[Process]) -> Vec<Process> {
    families(processes, |process| {
        process.group == group || seen.contains(&process.life())
    })
}

/// The processes that ended programs may have left behind: those in the session of this process, which no program can
/// leave.
fn suspects(processes: &[Process]) -> Vec<Process> {
    let own = std::process::id().cast_signed();
    let session = processes
        .iter()
        .find(|process| process.id == own)
        .map(|own| own.session);
    let is_suspect =
        |process: &&Process| process.id != own && !process.is_zombie && Some(process.session) == session;
    processes.iter().filter(is_suspect).copied().collect()
}

/// The marks of these processes, by their ids.
fn marks(processes: &[Process]) -> BTreeMap<i32, String> {
    let marked = processes
        .iter()
        .filter_map(|process| Some((process.id, mark_of(process.id)?)));
    marked.collect()
}

pub(crate) fn ids(processes: &[Process]) -> Vec<Pid> {
    let ids = processes.iter().filter_map(|process| Pid::from_raw(process.id));
    ids.collect()
}

/// Kills what an ended program has left behind, and says how many processes that were.
fn sweep_after(program: &Watched, suspects: &[Process], marks: &BTreeMap<i32, String>) -> usize {
    if let Some(insider) = &program.traces.insider {
        return insider.kill(ids(suspects));
    }
    let seen = program.seen.lock().unwrap_or_else(PoisonError::into_inner);
    let left = families(suspects, |process| {
        seen.contains(&process.life()) || marks.get(&process.id) == Some(&program.traces.mark)
    });
    ids(&left)
        .into_iter()
        .filter(|process| kill_process(*process, Signal::KILL).is_ok())
        .count()
}

fn taken(processes: &[Process]) -> Taken {
    let sum = |count: fn(&Process) -> u64| processes.iter().map(count).sum::<u64>();
    Taken {
        threads: sum(|process| process.threads),
        cpu_ticks: sum(|process| process.cpu_ticks),
        memory: resident_bytes(processes),
    }
}

/// Returns the resident memory of these processes. Shared pages count once for each.
pub(crate) fn resident_bytes(processes: &[Process]) -> u64 {
    processes.iter().map(|process| process.pages).sum::<u64>() * page_size() as u64
}

/// What of this is too much; the memory as counted by `exactly` where the quick count is above.
fn excess(taken: Taken, may: &Permits, exactly: impl FnOnce() -> u64) -> Option<String> {
    let memory_max = u64::from(may.memory_mib) * MIB;
    if taken.threads > may.processes.into() {
        return Some(format!("more than {} processes and threads", may.processes));
    }
    if taken.cpu_ticks > u64::from(may.cpu_seconds) * clock_ticks_per_second() {
        return Some(format!("more than {} s of CPU time", may.cpu_seconds));
    }
    // What processes share is in the quick count of each.
    (taken.memory > memory_max && exactly() > memory_max)
        .then(|| format!("more than {} MiB of memory", may.memory_mib))
}

impl Watched {
    /// Its processes, with these that were found otherwise.
    fn own(&self, processes: &[Process], found: &[Process]) -> Vec<Process> {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.extend(found.iter().map(Process::life));
        let own = of_program(self.group.as_raw_nonzero().get(), &seen, processes);
        *seen = own.iter().map(Process::life).collect();
        own
    }

    /// Those of these strays that are its own. Each is asked about once.
    fn among(&self, strays: &[Process]) -> Vec<Process> {
        let mut foreign = self.foreign.lock().unwrap_or_else(PoisonError::into_inner);
        let mut asked = strays.to_vec();
        asked.retain(|stray| !foreign.contains(&stray.life()));
        if asked.is_empty() {
            return asked;
        }
        match self
            .traces
            .insider
            .as_ref()
            .map(|insider| insider.own(ids(&asked)))
        {
            // The next look asks again.
            Some(None) => return Vec::new(),
            Some(Some(own)) => {
                asked.retain(|stray| own.iter().any(|id| id.as_raw_nonzero().get() == stray.id));
            }
            None => asked.retain(|stray| mark_of(stray.id).as_ref() == Some(&self.traces.mark)),
        }
        *foreign = strays.iter().map(Process::life).collect();
        asked
    }
}

/// Processes of this session that are not known as those of any program, and have lost their parent, or may have: it is none of
/// them, or it is an older process that takes in orphans.
fn strays(processes: &[Process], known: &BTreeSet<i32>, since: u64) -> Vec<Process> {
    let mut strays = suspects(processes);
    strays.retain(|process| process.began >= since && !known.contains(&process.id));
    let parents: BTreeSet<i32> = strays.iter().map(|process| process.id).collect();
    strays.retain(|process| !parents.contains(&process.parent));
    strays
}

fn look_at_all(programs: &[Arc<Watched>], processes: &[Process]) {
    let all: Vec<Vec<Process>> = programs
        .iter()
        .map(|program| program.own(processes, &[]))
        .collect();
    let known = all.iter().flatten().map(|process| process.id).collect();
    // No process of a program is older than the program.
    let since = all.iter().flatten().map(|process| process.began).min();
    let strays = strays(processes, &known, since.unwrap_or_default());
    for (program, own) in programs.iter().zip(all) {
        match program.among(&strays).as_slice() {
            [] => look(program, &own),
            found => look(program, &program.own(processes, found)),
        }
    }
}

/// Ends a program whose processes take too much.
fn look(program: &Watched, own: &[Process]) {
    let rollup = |process: &Process| fs::read_to_string(format!("/proc/{}/smaps_rollup", process.id));
    let exactly = || {
        own.iter()
            .map(|process| own_memory(process, rollup(process)))
            .sum()
    };
    let disk = || {
        too_much_in(
            &program.written,
            nameless_bytes(own),
            program.may.disk_mib,
            FILES_MAX,
            || growth(program),
        )
    };
    let Some(excess) = excess(taken(own), &program.may, exactly).or_else(disk) else {
        return;
    };
    // Who asks how it has ended finds the reason there already.
    let _ = program.excess.set(excess);
    let _ = kill_process_group(program.group, Signal::KILL);
    for process in ids(own) {
        let _ = kill_process(process, Signal::KILL);
    }
}

/// The memory of a process in bytes, with its share of what others use, too, by its `smaps_rollup`. A process can have the
/// system refuse that, and must not escape its limit by it: then all its pages count, which are told of each process.
fn own_memory(process: &Process, rollup: io::Result<String>) -> u64 {
    let rollup = match rollup {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            return process.pages * page_size() as u64;
        }
        // Any other error means that it has ended.
        rollup => rollup.unwrap_or_default(),
    };
    let share = rollup.lines().find_map(|line| line.strip_prefix("Pss:"));
    let kib = share.and_then(|share| share.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or(0) * 1024
}

/// Bytes of the files that these processes have removed and hold open.
fn nameless_bytes(processes: &[Process]) -> u64 {
    let listed = |process: &Process| fs::read_dir(format!("/proc/{}/fd", process.id)).ok();
    let open = processes.iter().filter_map(listed).flatten().flatten();
    let files = open.filter_map(|entry| fs::metadata(entry.path()).ok());
    let nameless = files.filter(|file| file.is_file() && file.nlink() == 0);
    let each: BTreeMap<(u64, u64), u64> = nameless
        .map(|file| ((file.dev(), file.ino()), file.blocks() * 512))
        .collect();
    each.values().sum()
}

/// Returns by how many bytes the disk of a program has filled since this was first asked. Tests of permissions lock their own
/// directories, and this bounds what they can hide there.
fn growth(program: &Watched) -> u64 {
    let disks = program.written.iter().flat_map(rustix::fs::statvfs);
    let free: BTreeMap<u64, u64> = disks
        .map(|disk| (disk.f_fsid, disk.f_bfree * disk.f_frsize))
        .collect();
    let free = free.values().sum();
    program.free_bytes.get_or_init(|| free).saturating_sub(free)
}

/// What of some folders' files is too much, beside some bytes elsewhere: their bytes, or their number.
fn too_much_in(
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
            // Of the entry itself: a link leads elsewhere.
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
