//! Starter: a thread that is held to a filter of system calls, and starts others.
//!
//! They inherit the filter. To load one takes the kernel half a millisecond, in which no other thread of the process can be
//! started or signalled. The filter is the same for every program, so it is loaded once.

use std::io;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;

use seccompiler::BpfProgram;

/// Bytes of the stack of a thread that starts one program.
const STACK_BYTES: usize = 256 * 1024;

/// Most programs in the queue for a thread; one more waits for a place there.
const QUEUE: usize = 64;

/// What a thread does.
type Work = Box<dyn FnOnce() + Send>;

/// Starts threads that are held to a filter. Its own thread ends when this is dropped.
pub(super) struct Starter {
    works: SyncSender<Work>,
    is_filtered: bool,
}

impl Starter {
    /// With these filters, loaded in this order.
    pub(super) fn new(filters: Vec<BpfProgram>) -> io::Result<Self> {
        let (works, coming) = sync_channel::<Work>(QUEUE);
        let (ready, readiness) = sync_channel(1);
        let starter = thread::Builder::new().name("starter".to_owned());
        starter.spawn(move || {
            let mut filters = filters.iter();
            // A kernel without filters is one that holds less, as one without Landlock is.
            let is_filtered = filters.all(|filter| seccompiler::apply_filter(filter).is_ok());
            if ready.send(is_filtered).is_ok() {
                coming.into_iter().for_each(start);
            }
        })?;
        let is_filtered = readiness.recv().map_err(io::Error::other)?;
        Ok(Self { works, is_filtered })
    }

    /// Whether its threads are held to the filters.
    pub(super) const fn is_filtered(&self) -> bool {
        self.is_filtered
    }

    /// Does this on a thread of its own. Where none can be started, it is dropped.
    pub(super) fn run(&self, work: Work) {
        // What is not taken is dropped as well.
        let _ = self.works.send(work);
    }
}

/// Runs the work on a new thread, which inherits the filters of this one.
pub(super) fn start(work: Work) {
    // It stays in the program's confinement and becomes its insider.
    let insider = thread::Builder::new().name("insider".to_owned());
    if let Err(error) = insider.stack_size(STACK_BYTES).spawn(work) {
        tracing::warn!(%error, "failed to create a thread to start a program");
    }
}
