//! The starter: a thread with a seccomp filter that spawns the threads which start programs.
//!
//! Those threads inherit its filter. Loading a filter takes the kernel half a millisecond, during which no
//! other thread of the process can be started or signaled. The filter is the same for many programs, so it is
//! loaded only once.

use std::io;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;

use seccompiler::BpfProgram;

/// The stack size of a thread that starts one program.
const STACK_BYTES: usize = 256 * 1024;

/// Maximum number of program starts that wait for a thread. Further callers block until there is room.
const QUEUE_MAX: usize = 64;

type Work = Box<dyn FnOnce() + Send>;

/// A thread that holds a seccomp filter and spawns other threads, which inherit it. It exits when this is dropped.
pub(super) struct Starter {
    queue: SyncSender<Work>,
    is_filtered: bool,
}

impl Starter {
    /// Starts the thread and loads `filters` in order.
    pub(super) fn new(filters: Vec<BpfProgram>) -> io::Result<Self> {
        let (queue, coming) = sync_channel::<Work>(QUEUE_MAX);
        let (ready, readiness) = sync_channel(1);
        let starter = thread::Builder::new().name("starter".to_owned());
        starter.spawn(move || {
            let mut filters = filters.iter();
            // A kernel without seccomp is not an error. It only enforces less, like one without Landlock.
            let is_filtered = filters.all(|filter| seccompiler::apply_filter(filter).is_ok());
            if ready.send(is_filtered).is_ok() {
                coming.into_iter().for_each(start);
            }
        })?;
        let is_filtered = readiness.recv().map_err(io::Error::other)?;
        Ok(Self { queue, is_filtered })
    }

    pub(super) const fn is_filtered(&self) -> bool {
        self.is_filtered
    }

    /// Runs `work` on a new thread, or drops it if no thread can be started.
    pub(super) fn run(&self, work: Work) {
        // If the starter thread is gone, the work is dropped too.
        let _ = self.queue.send(work);
    }
}

/// Runs the work on a new thread, which inherits the filters of this one.
pub(super) fn start(work: Work) {
    // The thread stays in the program's sandbox and becomes its `Insider`.
    let insider = thread::Builder::new().name("insider".to_owned());
    if let Err(error) = insider.stack_size(STACK_BYTES).spawn(work) {
        tracing::warn!(%error, "failed to create a thread to start a program");
    }
}
