//! Traces: how the processes of one program are found after they have left its process group.
//!
//! A process can leave its group, lose its parent, and start others with an empty environment. It never leaves the
//! Landlock domain in which its program began, and the kernel lets it signal processes of that domain and no others. So
//! a thread in the same domain, the insider, can tell the program's processes from all others: it can signal them. It is
//! the thread that has started the program.
//! Where the kernel is too old to restrict signals, each process carries a mark in its environment, which it can
//! remove.
//!
//! Rejected: to make this process a subreaper, the parent of all orphans. It would have to reap each of them, and a
//! process that has ended does not show whether it was an orphan, or one for whose exit code other code here waits.

use std::fs;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, kill_process, setpriority_process, test_kill_process};

use crate::keeper::MARK;

/// How long an insider may take to answer.
const PATIENCE: Duration = Duration::from_millis(50);

/// The highest priority.
pub(crate) const HIGHEST: i32 = -20;

/// How the processes of one program are known.
pub(crate) struct Traces {
    /// The value of their mark.
    pub(crate) mark: String,
    /// `None` where the kernel cannot tell.
    pub(crate) insider: Option<Insider>,
}

/// A thread of this process in the Landlock domain of a program. It ends when this is dropped.
pub(crate) struct Insider {
    asked: SyncSender<Request>,
}

/// What the thread is asked.
struct Request {
    processes: Vec<Pid>,
    /// What is sent to those that are the program's; nothing to find them only.
    signal: Option<Signal>,
    /// Takes those that are. Each request has its own, so that a late answer is never taken for that of another one.
    reply: SyncSender<Vec<Pid>>,
}

/// What the thread does as long as its [`Insider`] is there.
pub(crate) struct Duty {
    asked: Receiver<Request>,
}

impl Insider {
    /// Makes an insider of this thread, which is confined already, once it does its [`Duty`]. `None` where it can signal
    /// the process `outside`, which is not confined with it: it would take every process for one of the program's.
    pub(crate) fn here(outside: Pid) -> Option<(Self, Duty)> {
        if test_kill_process(outside) != Err(Errno::PERM) {
            return None;
        }
        let (asked, asking) = sync_channel(1);
        Some((Self { asked }, Duty { asked: asking }))
    }

    /// Kills those of these processes that are the program's, and returns their number; at least one where the insider has
    /// not answered in time.
    pub(crate) fn kill(&self, processes: Vec<Pid>) -> usize {
        self.ask(processes, Some(Signal::KILL))
            .map_or(1, |killed| killed.len())
    }

    /// Those of these processes that are the program's; nothing where the insider has not answered in time.
    pub(crate) fn own(&self, processes: Vec<Pid>) -> Option<Vec<Pid>> {
        self.ask(processes, None)
    }

    /// The thread that watches all programs must not wait long for this one, which may have no higher priority than thousands
    /// of processes that its program has started.
    fn ask(&self, processes: Vec<Pid>, signal: Option<Signal>) -> Option<Vec<Pid>> {
        let (reply, replied) = sync_channel(1);
        let request = Request {
            processes,
            signal,
            reply,
        };
        if let Err(TrySendError::Full(_)) = self.asked.try_send(request) {
            return None;
        }
        match replied.recv_timeout(PATIENCE) {
            Ok(own) => Some(own),
            Err(RecvTimeoutError::Timeout) => None,
            // An insider that is gone finds nothing any more.
            Err(RecvTimeoutError::Disconnected) => Some(Vec::new()),
        }
    }
}

impl Duty {
    /// Does what the insider is asked for, until it is dropped.
    pub(crate) fn fulfil(self) {
        // The program has begun, and does not inherit it. Without the right to it, the limit on processes of a user binds.
        let _ = setpriority_process(None, HIGHEST);
        // The threads of one process can always signal each other.
        let own = getpid();
        for mut request in self.asked {
            let reaches = |process: Pid| match request.signal {
                Some(signal) => kill_process(process, signal).is_ok(),
                None => test_kill_process(process).is_ok(),
            };
            request
                .processes
                .retain(|process| *process != own && reaches(*process));
            // The warden may have stopped waiting.
            let _ = request.reply.send(request.processes);
        }
    }
}

/// The value of the mark that a process carries, where the operating system shows it.
pub(crate) fn mark_of(process: i32) -> Option<String> {
    let read = |of: PathBuf| {
        fs::read(of.join("environ"))
            .ok()
            .filter(|bytes| !bytes.is_empty())
    };
    // Where its first thread has ended, only the others show it.
    let of_threads = || {
        let threads = fs::read_dir(format!("/proc/{process}/task")).ok()?;
        threads.flatten().find_map(|thread| read(thread.path()))
    };
    let environment = read(format!("/proc/{process}").into()).or_else(of_threads)?;
    let mut variables = environment.split(|byte| *byte == 0);
    let mark = variables.find_map(|variable| variable.strip_prefix(MARK.as_bytes())?.strip_prefix(b"="))?;
    String::from_utf8(mark.to_vec()).ok()
}

#[cfg(test)]
mod tests;
