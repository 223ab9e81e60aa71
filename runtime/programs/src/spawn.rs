//! Retries the start of a program whose file is busy. A file that was just written may still be open in a process that is
//! being started at the same time.

use std::io;
use std::net::TcpListener;

use tokio::process::Child;
use tokio::task::JoinSet;

/// A process that has just started.
pub(crate) struct Spawned {
    pub(crate) child: Child,
    /// The listener for its proxy, if it has a host list.
    pub(crate) listener: Option<TcpListener>,
    /// The tasks that serve its sandbox.
    pub(crate) tasks: JoinSet<()>,
}

/// Most tries to start a program whose file is busy.
pub(crate) const TRIES_MAX: u32 = 50;

/// Tries something again as long as a file that it needs is busy.
pub(crate) fn until_free<T>(mut start: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let mut tries = 1;
    loop {
        match start() {
            Err(error) if error.kind() == io::ErrorKind::ExecutableFileBusy && tries < TRIES_MAX => {
                tries += 1;
                std::thread::yield_now();
            }
            started => return started,
        }
    }
}
