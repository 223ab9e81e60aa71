//! Keeper: a shell that kills what is left of programs when this process dies without a word.
//!
//! It waits for the end of its input, which the operating system sees to whatever ended this process, and then kills
//! the process groups that a file without a name lists as alive. The file costs one write for a program that begins and
//! one for its end, and wakes no process. Where the operating system shows what processes there are, it also finds
//! those that have left their group: by their parents, and by their [mark](MARK), which those carry that had just
//! begun. The choice rejected was a signal on the parent's death: it reaches no grandchild, and needs unsafe code.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::process::{Pid, Signal, kill_process_group};

/// The variable that every process inherits from the program that was started here.
pub(crate) const MARK: &str = "ANTHILL_KEEPER";

/// Signals that reach a whole terminal must not end it before its work is done. The list is its output, which it reads.
/// It finds all descendants before it kills any process, because the children of a dead process get another parent.
/// It looks for the mark several times, because a marked process may be starting others at this moment.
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

/// Bytes of one line of the list: a number or spaces, and the end of the line.
const LINE_BYTES: usize = 12;

/// Knows which process groups live.
pub(crate) struct Keeper {
    /// Where the list is kept.
    folder: PathBuf,
    kept: Mutex<Kept>,
}

#[derive(Default)]
struct Kept {
    /// The groups that live, each in its line.
    live: Vec<Option<Pid>>,
    shell: Option<Shell>,
    /// How the marks of all programs begin, whatever becomes of the shell.
    mark: Option<String>,
}

struct Shell {
    process: Child,
    list: File,
}

impl Keeper {
    /// A keeper that keeps its list in this folder, which exists when the first program starts.
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self {
            folder,
            kept: Mutex::default(),
        }
    }

    /// Starts the shell unless it runs, before a program begins, and answers with how the value of its mark must begin.
    pub(crate) fn watch(&self) -> io::Result<String> {
        let mut kept = self.lock();
        // It may have been ended from outside.
        let is_there = |shell: &mut Shell| matches!(shell.process.try_wait(), Ok(None));
        if let (true, Some(mark)) = (kept.shell.as_mut().is_some_and(is_there), &kept.mark) {
            return Ok(mark.clone());
        }
        let list = tempfile::tempfile_in(&self.folder)?;
        let mark = match &kept.mark {
            Some(mark) => mark.clone(),
            None => mark_of(&list)?,
        };
        kept.shell = Some(Shell::start(list, &mark)?);
        kept.mark = Some(mark.clone());
        (0..kept.live.len()).try_for_each(|line| kept.write(line))?;
        Ok(mark)
    }

    /// The shell that watches. It runs as this process does, so that no program may reach it.
    pub(crate) fn shell(&self) -> Option<Pid> {
        let kept = self.lock();
        kept.shell.as_ref().map(|shell| Pid::from_child(&shell.process))
    }

    /// Takes a process group into its care.
    pub(crate) fn take(&self, group: Pid) -> io::Result<()> {
        let mut kept = self.lock();
        let free = kept.live.iter().position(Option::is_none);
        let line = free.unwrap_or_else(|| {
            kept.live.push(None);
            kept.live.len() - 1
        });
        kept.live[line] = Some(group);
        kept.write(line)
    }

    /// Kills what is left of a process group, and forgets it.
    pub(crate) fn end(&self, group: Pid) {
        // No process is left where this fails, and that is what is wanted.
        let _ = kill_process_group(group, Signal::KILL);
        let mut kept = self.lock();
        if let Some(line) = kept.live.iter().position(|known| *known == Some(group)) {
            kept.live[line] = None;
            // Without a list the next program begins another one.
            let _ = kept.write(line);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Kept {
    fn write(&self, line: usize) -> io::Result<()> {
        let group = self.live[line].map_or_else(String::new, |group| group.as_raw_nonzero().to_string());
        let text = format!("{group:width$}\n", width = LINE_BYTES - 1);
        let list = self.shell.as_ref().map(|shell| &shell.list);
        let list = list.ok_or(io::ErrorKind::NotFound)?;
        list.write_all_at(text.as_bytes(), (line * LINE_BYTES) as u64)
    }
}

impl Shell {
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

impl Drop for Shell {
    fn drop(&mut self) {
        drop(self.process.stdin.take());
        // It has nothing left to do, and its exit code would be taken nowhere else.
        let _ = self.process.wait();
    }
}

/// A value that no other keeper on this machine has: its list is there as long as it is.
fn mark_of(list: &File) -> io::Result<String> {
    let about = list.metadata()?;
    Ok(format!("{}-{}-{}.", std::process::id(), about.dev(), about.ino()))
}
