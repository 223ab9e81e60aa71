//! Retries spawning a program whose executable is busy (`ETXTBSY`). A newly written file may still be open in another
//! process that is being spawned at the same time.

use std::io;
use std::net::TcpListener;

use tokio::process::Child;
use tokio::task::JoinSet;

/// A process that has just started.
pub(crate) struct SpawnedChild {
    pub(crate) child: Child,
    /// The proxy's listener, if the program has a host list.
    pub(crate) listener: Option<TcpListener>,
    /// The tasks that serve the program's sandbox.
    pub(crate) tasks: JoinSet<()>,
}

/// Maximum number of attempts to spawn a program whose executable is busy.
pub(crate) const ATTEMPTS_MAX: u32 = 50;

/// Retries `start` while it fails because the executable is busy, up to [`ATTEMPTS_MAX`] attempts.
pub(crate) fn retry_while_busy<T>(mut start: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let mut tries = 1;
    loop {
        match start() {
            Err(error) if error.kind() == io::ErrorKind::ExecutableFileBusy && tries < ATTEMPTS_MAX => {
                tries += 1;
                std::thread::yield_now();
            }
            started => return started,
        }
    }
}
