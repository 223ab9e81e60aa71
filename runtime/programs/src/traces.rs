//! Finding a program's processes after they have left its process group.
//!
//! A process can leave its group, lose its parent, and spawn others with an empty environment. But it cannot leave its
//! program's Landlock domain, and the kernel allows signals only within that domain. So a thread in the same domain,
//! the *insider*, can identify the program's processes: they are the ones that it can signal. The insider is the thread
//! that spawned the program. On kernels too old to restrict signals, the fallback is a mark in each process's
//! environment, which the process can remove.
//!
//! This process is not made a subreaper. It would have to reap every orphan, and it cannot distinguish an exited orphan
//! from a child whose exit code other code here is waiting for.

use std::fs;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, kill_process, setpriority_process, test_kill_process};

use crate::reaper::MARK;

/// The timeout for a reply from an `Insider` thread.
const REPLY_TIMEOUT: Duration = Duration::from_millis(50);

/// The nice value of the highest scheduling priority.
pub(crate) const HIGHEST_PRIORITY: i32 = -20;

/// The means of identifying one program's processes.
pub(crate) struct ProcessTraces {
    /// The value of the processes' [`MARK`] variable.
    pub(crate) mark: String,
    /// `None` if the kernel cannot restrict signals.
    pub(crate) insider: Option<Insider>,
}

/// A handle to one of this process's threads that runs in a program's Landlock domain. Dropping it ends the thread.
pub(crate) struct Insider {
    requests: SyncSender<InsiderRequest>,
}

/// A request to identify, and optionally signal, a program's processes.
struct InsiderRequest {
    processes: Vec<Pid>,
    /// The signal to send to the program's processes, or `None` to only identify them.
    signal: Option<Signal>,
    /// Receives the IDs of those processes that belong to the program. Each request has its own channel, so that a late
    /// reply is never mistaken for the reply to another request.
    reply: SyncSender<Vec<Pid>>,
}

/// The request loop that the thread runs while its [`Insider`] exists.
pub(crate) struct InsiderLoop {
    requests: Receiver<InsiderRequest>,
}

impl Insider {
    /// Creates an insider for the current thread, which must already be confined and must then run the returned
    /// [`InsiderLoop`].
    ///
    /// Returns `None` if the thread can signal `outside`, a process outside the sandbox, because it would then mistake
    /// every process for the program's.
    pub(crate) fn for_current_thread(outside: Pid) -> Option<(Self, InsiderLoop)> {
        if test_kill_process(outside) != Err(Errno::PERM) {
            return None;
        }
        let (requests, asking) = sync_channel(1);
        Some((Self { requests }, InsiderLoop { requests: asking }))
    }

    /// Kills those of `processes` that belong to the program, and returns how many. Returns 1 if the thread does not
    /// reply in time, because some may remain.
    pub(crate) fn kill(&self, processes: Vec<Pid>) -> usize {
        self.request(processes, Some(Signal::KILL))
            .map_or(1, |killed| killed.len())
    }

    /// Returns those of `processes` that belong to the program, or `None` if the thread does not reply in time.
    pub(crate) fn identify(&self, processes: Vec<Pid>) -> Option<Vec<Pid>> {
        self.request(processes, None)
    }

    /// Sends a request with a short timeout. The watchdog must not block on the insider, which may compete for the CPU
    /// with thousands of the program's processes.
    fn request(&self, processes: Vec<Pid>, signal: Option<Signal>) -> Option<Vec<Pid>> {
        let (reply, replied) = sync_channel(1);
        let request = InsiderRequest {
            processes,
            signal,
            reply,
        };
        if let Err(TrySendError::Full(_)) = self.requests.try_send(request) {
            return None;
        }
        match replied.recv_timeout(REPLY_TIMEOUT) {
            Ok(own) => Some(own),
            Err(RecvTimeoutError::Timeout) => None,
            // An insider that has exited finds no processes.
            Err(RecvTimeoutError::Disconnected) => Some(Vec::new()),
        }
    }
}

impl InsiderLoop {
    /// Serves requests until the [`Insider`] is dropped.
    pub(crate) fn run(self) {
        // The program has already started, so it does not inherit this priority. If raising it is not permitted, the
        // per-user process limit applies instead.
        let _ = setpriority_process(None, HIGHEST_PRIORITY);
        // Exclude this process: its threads can always signal each other, so it would look like one of the
        // program's.
        let own = getpid();
        for mut request in self.requests {
            let reaches = |process: Pid| match request.signal {
                Some(signal) => kill_process(process, signal).is_ok(),
                None => test_kill_process(process).is_ok(),
            };
            request
                .processes
                .retain(|process| *process != own && reaches(*process));
            // The watchdog may have stopped waiting.
            let _ = request.reply.send(request.processes);
        }
    }
}

/// Returns the value of a process's [`MARK`] variable, if it can be read from `/proc`.
pub(crate) fn read_mark(process: i32) -> Option<String> {
    let read = |of: PathBuf| {
        fs::read(of.join("environ"))
            .ok()
            .filter(|bytes| !bytes.is_empty())
    };
    // If the main thread has exited, only the other threads show the environment.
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
