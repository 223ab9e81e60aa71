//! Runs the future of a command on a Tokio runtime.

use std::io;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use rustix::process::Signal;
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

use crate::console::Failure;
use crate::open_files;

/// Runs a command that only reads, on this thread.
pub(crate) fn block_on<T>(future: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    open_files::prepare()?;
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| no_runtime(&error))?;
    runtime.block_on(outliving_size_limits(future))
}

/// Runs a command that works, on all cores.
pub(crate) fn block_on_all_cores<T>(future: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    open_files::prepare()?;
    let runtime = Builder::new_multi_thread()
        .enable_all()
        .thread_name("anthill-worker")
        .build()
        .map_err(|error| no_runtime(&error))?;
    runtime.block_on(outliving_size_limits(future))
}

/// A write beyond the size that a file may have (`ulimit -f`) is an error of that write, with a code and without a draft
/// left behind; unheard, its signal would end the process on the spot.
async fn outliving_size_limits<T>(future: impl Future<Output = T>) -> T {
    // Where it cannot be heard, the command runs as any other program does.
    let _heard = signal(SignalKind::from_raw(Signal::XFSZ.as_raw()));
    future.await
}

fn no_runtime(error: &io::Error) -> UserError {
    UserError::new(&codes::DEFECT, format!("cannot start the async runtime: {error}"))
}
