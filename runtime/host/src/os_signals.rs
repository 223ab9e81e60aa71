//! Handling of the OS signals that stop a process: `SIGINT`, `SIGTERM` and `SIGHUP`. The first signal received starts a
//! graceful shutdown, and a second requests an immediate exit. A daemon has no terminal, so by convention `SIGHUP`
//! reloads its configuration instead of stopping it.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;

/// The exit code of a process that a signal ended.
pub const KILLED_EXIT: u8 = 130;

/// The action that a signal requests of a daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SignalAction {
    /// Shut down.
    Stop,
    /// Reload the configuration.
    Reload,
}

/// Listeners for all signals that stop a process.
pub struct OsSignals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
}

impl OsSignals {
    /// Installs the handlers, after which these signals no longer terminate the process.
    pub fn listen() -> Result<Self, UserError> {
        let open = || -> io::Result<Self> {
            Ok(Self {
                interrupt: signal(SignalKind::interrupt())?,
                terminate: signal(SignalKind::terminate())?,
                hangup: signal(SignalKind::hangup())?,
            })
        };
        open().map_err(|error| {
            UserError::new(&codes::DEFECT, format!("cannot install signal handlers: {error}"))
        })
    }

    /// Waits for any of the signals.
    pub async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = self.hangup.recv() => {}
        }
    }

    /// Waits for a signal, and returns its meaning for a daemon.
    pub async fn next_request(&mut self) -> SignalAction {
        tokio::select! {
            _ = self.interrupt.recv() => SignalAction::Stop,
            _ = self.terminate.recv() => SignalAction::Stop,
            _ = self.hangup.recv() => SignalAction::Reload,
        }
    }

    /// Waits for a signal that stops a daemon. A `SIGHUP` stays pending.
    pub async fn next_stop(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

/// Exits immediately, which is safe because every acknowledged frame is already on disk.
#[expect(
    clippy::disallowed_methods,
    reason = "the second signal asks for exactly this"
)]
pub fn exit_immediately() -> ! {
    std::process::exit(i32::from(KILLED_EXIT))
}
