//! The reaper: a shell that kills the remaining programs if this process dies abruptly.
//!
//! It waits for its input to close, which happens however this process ends, and then kills the process
//! groups listed in an unlinked file. Maintaining the file takes one write when a program starts and one when
//! it ends, and wakes no process. If `/proc` is available, the reaper also finds processes that have left
//! their group, both by their parents and by the [`MARK`] variable that they inherit.
//!
//! A parent-death signal is not used, because it does not reach grandchildren and needs unsafe code.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::process::{Pid, Signal, kill_process_group};

/// The environment variable that marks a program and all its descendants.
pub(crate) const MARK: &str = "ANTHILL_KEEPER";

/// The reaper's shell script.
///
/// It ignores terminal signals so that it can finish its work, and reads the list of groups from the file
/// that is open as its standard output. It finds all descendants before killing any, because orphans are
/// reparented. It searches for the mark several times, because a marked process may be spawning others.
const SCRIPT: &str = r#"
trap '' HUP INT TERM
read -r nothing
mark=$1 groups=
while read -r group; do
    groups="$groups $group"
done <&1
# The id of each process, of its parent and of its group; between them stands its name, which may hold anything.
all=$(sed -n 's/^\([0-9]*\) (.*) . \([0-9]*\) \([0-9]*\) .*/\1 \2 \3/p' /proc/[0-9]*/stat)
family=" $groups " grows=1
while [ "$grows" ]; do
    grows=
    set -- $all
    while [ "$#" -gt 2 ]; do
        case $family in
        *" $1 "*) ;;
        *" $2 "* | *" $3 "*) family="$family$1 " grows=1 ;;
        esac
        shift 3
    done
done
for group in $groups; do
    kill -KILL "-$group" 2>/dev/null
done
for process in $family; do
    kill -KILL "$process" 2>/dev/null
done
for round in 1 2 3 4 5; do
    marked=$(grep -lsF "$mark" /proc/[0-9]*/environ)
    [ "$marked" ] || break
    for file in $marked; do
        process=${file#/proc/}
        kill -KILL "${process%/environ}" 2>/dev/null
    done
done
"#;

/// The fixed length of a line in the list: a group ID or spaces, and a newline.
const LINE_BYTES: usize = 12;

/// Tracks the live process groups and runs the reaper shell.
pub(crate) struct Reaper {
    /// The directory in which the list file is created.
    folder: PathBuf,
    state: Mutex<ReaperState>,
}

#[derive(Default)]
struct ReaperState {
    /// The live groups, indexed by their line in the list.
    live: Vec<Option<Pid>>,
    shell: Option<ReaperShell>,
    /// The prefix of every program's `MARK` value. It stays the same if the shell is restarted.
    mark: Option<String>,
}

struct ReaperShell {
    process: Child,
    list: File,
}

impl Reaper {
    /// Creates a reaper. `folder` must exist by the time the first program starts.
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self {
            folder,
            state: Mutex::default(),
        }
    }

    /// Starts the shell unless it is running, and returns the prefix for `MARK` values. Call it before starting a
    /// program.
    pub(crate) fn ensure_running(&self) -> io::Result<String> {
        let mut kept = self.lock();
        // The shell may have been killed externally.
        let is_there = |shell: &mut ReaperShell| matches!(shell.process.try_wait(), Ok(None));
        if let (true, Some(mark)) = (kept.shell.as_mut().is_some_and(is_there), &kept.mark) {
            return Ok(mark.clone());
        }
        let list = tempfile::tempfile_in(&self.folder)?;
        let mark = match &kept.mark {
            Some(mark) => mark.clone(),
            None => mark_prefix(&list)?,
        };
        kept.shell = Some(ReaperShell::start(list, &mark)?);
        kept.mark = Some(mark.clone());
        (0..kept.live.len()).try_for_each(|line| kept.write(line))?;
        Ok(mark)
    }

    /// Returns the shell's process ID. Like this process, the shell is outside the sandbox, so programs must be unable
    /// to send it a signal.
    pub(crate) fn shell_pid(&self) -> Option<Pid> {
        let kept = self.lock();
        kept.shell.as_ref().map(|shell| Pid::from_child(&shell.process))
    }

    /// Adds a process group to the list.
    pub(crate) fn register(&self, group: Pid) -> io::Result<()> {
        let mut kept = self.lock();
        let free = kept.live.iter().position(Option::is_none);
        let line = free.unwrap_or_else(|| {
            kept.live.push(None);
            kept.live.len() - 1
        });
        kept.live[line] = Some(group);
        kept.write(line)
    }

    /// Kills the remaining processes of a group and removes it from the list.
    pub(crate) fn kill_group(&self, group: Pid) {
        // This fails only if no process is left.
        let _ = kill_process_group(group, Signal::KILL);
        let mut kept = self.lock();
        if let Some(line) = kept.live.iter().position(|known| *known == Some(group)) {
            kept.live[line] = None;
            // If there is no list, the next program creates one.
            let _ = kept.write(line);
        }
    }

    fn lock(&self) -> MutexGuard<'_, ReaperState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ReaperState {
    fn write(&self, line: usize) -> io::Result<()> {
        let group = self.live[line].map_or_else(String::new, |group| group.as_raw_nonzero().to_string());
        let text = format!("{group:width$}\n", width = LINE_BYTES - 1);
        let list = self.shell.as_ref().map(|shell| &shell.list);
        let list = list.ok_or(io::ErrorKind::NotFound)?;
        list.write_all_at(text.as_bytes(), (line * LINE_BYTES) as u64)
    }
}

impl ReaperShell {
    fn start(list: File, mark: &str) -> io::Result<Self> {
        let process = Command::new("/bin/sh")
            .args(["-c", SCRIPT, "keeper", &format!("{MARK}={mark}")])
            .env_clear()
            .env("PATH", "/usr/bin:/bin")
            .current_dir("/")
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(list.try_clone()?)
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { process, list })
    }
}

impl Drop for ReaperShell {
    fn drop(&mut self) {
        drop(self.process.stdin.take());
        // The shell has nothing left to do, and nothing else would reap it.
        let _ = self.process.wait();
    }
}

/// Returns a prefix for `MARK` values that is unique on this machine for as long as the file `list` exists.
fn mark_prefix(list: &File) -> io::Result<String> {
    let about = list.metadata()?;
    Ok(format!("{}-{}-{}.", std::process::id(), about.dev(), about.ino()))
}
