//! What the service manager hears of a daemon: that it is ready, reads its configuration anew, stops, and lives.
//!
//! The manager, such as systemd, names a socket and takes one datagram for each change, as `sd_notify(3)` has it. That is
//! less than a crate for it would ask of a reader, so the few lines are our own. A process that no manager has started says
//! nothing. Sockets without a file, which old managers had, are left out.
//!
//! A start asks for no more time than the manager gives it: from within, one that hangs looks like one that takes long. What a
//! start has done by its end is kept, and the next one goes on there.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tracing::warn;

use crate::config;

/// How long a manager may take to hear something: it holds nothing up.
const HEARS_WITHIN: Duration = Duration::from_millis(100);

/// The way to the service manager, if there is one. Clones are the same way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Manager {
    socket: Option<PathBuf>,
    /// How long it waits for a sign of life before it ends the process.
    patience: Option<Duration>,
}

impl Manager {
    /// The manager that the environment names.
    pub(crate) fn of_environment() -> Self {
        Self::named_by(&config::environment())
    }

    /// The manager that these variables name.
    pub(crate) fn named_by(variables: &BTreeMap<String, OsString>) -> Self {
        let number = |name: &str| variables.get(name)?.to_str()?.parse::<u64>().ok();
        // A process that the watched one has started inherits its variables.
        let is_watched = number("WATCHDOG_PID").is_none_or(|id| id == u64::from(std::process::id()));
        let patience = number("WATCHDOG_USEC").filter(|micros| is_watched && *micros > 0);
        let socket = variables.get("NOTIFY_SOCKET").map(PathBuf::from);
        Self {
            socket: socket.filter(|path| path.is_absolute()),
            patience: patience.map(Duration::from_micros),
        }
    }

    /// How often it wants a sign of life: twice before its patience ends. `None` where it does not watch.
    pub(crate) fn beat(&self) -> Option<Duration> {
        self.patience.map(|patience| patience / 2)
    }

    /// The daemon does what it is there for.
    pub(crate) fn ready(&self) {
        self.tell("READY=1");
    }

    /// The daemon reads its configuration anew, until it is ready again.
    pub(crate) fn reloading(&self) {
        let now = clock_gettime(ClockId::Monotonic);
        let micros = now.tv_nsec / 1000;
        self.tell(&format!("RELOADING=1\nMONOTONIC_USEC={}{micros:06}", now.tv_sec));
    }

    /// The daemon is about to end.
    pub(crate) fn stopping(&self) {
        self.tell("STOPPING=1");
    }

    /// How the daemon is, for people.
    pub(crate) fn status(&self, status: &str) {
        self.tell(&format!("STATUS={status}"));
    }

    /// The daemon lives; told where the manager watches.
    pub(crate) fn alive(&self) {
        if self.patience.is_some() {
            self.tell("WATCHDOG=1");
        }
    }

    fn tell(&self, state: &str) {
        let Some(path) = &self.socket else { return };
        let told = UnixDatagram::unbound().and_then(|socket| {
            socket.set_write_timeout(Some(HEARS_WITHIN))?;
            socket.send_to(state.as_bytes(), path)
        });
        if let Err(error) = told {
            warn!(%error, state, "cannot notify the service manager");
        }
    }
}

#[cfg(test)]
mod tests;
