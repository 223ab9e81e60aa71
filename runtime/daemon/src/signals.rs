//! The signals that ask a process to stop: from the keyboard, from a service manager, from a closed terminal. A first
//! one is obeyed in order; a second one asks for an end at once. A daemon needs no terminal, and takes that signal as daemons do:
//! it reads its configuration anew.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;

/// Exit code of a process that a signal ended.
pub const KILLED_EXIT: u8 = 130;

/// What a signal asks of a daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    /// To end.
    Stop,
    /// To read its configuration anew.
    Reload,
}

/// Every signal that means: stop.
pub struct Signals {
    keyboard: Signal,
    manager: Signal,
    terminal: Signal,
}

impl Signals {
    /// From now on these signals are heard here and end the process no longer by themselves.
    pub fn listen() -> Result<Self, UserError> {
        let open = || -> io::Result<Self> {
            Ok(Self {
                keyboard: signal(SignalKind::interrupt())?,
                manager: signal(SignalKind::terminate())?,
                terminal: signal(SignalKind::hangup())?,
            })
        };
        open().map_err(|error| {
            UserError::new(&codes::DEFECT, format!("cannot install signal handlers: {error}"))
        })
    }

    /// Waits for the next one.
    pub async fn next(&mut self) {
        tokio::select! {
            _ = self.keyboard.recv() => {}
            _ = self.manager.recv() => {}
            _ = self.terminal.recv() => {}
        }
    }

    /// Waits for the next one, as a daemon takes it.
    pub async fn next_request(&mut self) -> Request {
        tokio::select! {
            _ = self.keyboard.recv() => Request::Stop,
            _ = self.manager.recv() => Request::Stop,
            _ = self.terminal.recv() => Request::Reload,
        }
    }

    /// Waits for the next one that asks a daemon to end. One that asks for something else waits for its turn.
    pub async fn next_stop(&mut self) {
        tokio::select! {
            _ = self.keyboard.recv() => {}
            _ = self.manager.recv() => {}
        }
    }
}

/// Ends the process without waiting for anything: every acknowledged frame is on the disk already.
#[expect(
    clippy::disallowed_methods,
    reason = "the second signal asks for exactly this"
)]
pub fn kill_process() -> ! {
    std::process::exit(i32::from(KILLED_EXIT))
}
