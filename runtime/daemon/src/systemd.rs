//! Notifies a service manager such as systemd of readiness, reloads, shutdown and liveness.
//!
//! The `sd_notify(3)` protocol is one datagram per state change, which is simpler to implement here than to take from a
//! crate. Nothing is sent if no service manager started the process. Abstract sockets, which old managers used, are not
//! supported.
//!
//! Startup never requests a timeout extension, because the process cannot distinguish a hang from a slow
//! start. Startup progress is persisted, so after a timeout the next start resumes it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tracing::warn;

use crate::config;

/// The write timeout of a notification, so that a slow manager cannot block the daemon.
const SEND_TIMEOUT: Duration = Duration::from_millis(100);

/// A handle for notifying the service manager, if there is one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SystemdNotifier {
    socket: Option<PathBuf>,
    /// The time without a keep-alive after which the manager kills the process.
    watchdog_timeout: Option<Duration>,
}

impl SystemdNotifier {
    pub(crate) fn from_environment() -> Self {
        Self::from_variables(&config::environment())
    }

    pub(crate) fn from_variables(variables: &BTreeMap<String, OsString>) -> Self {
        let number = |name: &str| variables.get(name)?.to_str()?.parse::<u64>().ok();
        // Children of the watched process inherit its variables.
        let is_watched = number("WATCHDOG_PID").is_none_or(|id| id == u64::from(std::process::id()));
        let patience = number("WATCHDOG_USEC").filter(|micros| is_watched && *micros > 0);
        let socket = variables.get("NOTIFY_SOCKET").map(PathBuf::from);
        Self {
            socket: socket.filter(|path| path.is_absolute()),
            watchdog_timeout: patience.map(Duration::from_micros),
        }
    }

    /// Returns the interval between keep-alives, which is half the watchdog timeout, or `None` if the watchdog is off.
    pub(crate) fn watchdog_interval(&self) -> Option<Duration> {
        self.watchdog_timeout.map(|patience| patience / 2)
    }

    pub(crate) fn notify_ready(&self) {
        self.send("READY=1");
    }

    /// Reports a configuration reload, which lasts until the daemon reports readiness again.
    pub(crate) fn notify_reloading(&self) {
        let now = clock_gettime(ClockId::Monotonic);
        let micros = now.tv_nsec / 1000;
        self.send(&format!("RELOADING=1\nMONOTONIC_USEC={}{micros:06}", now.tv_sec));
    }

    pub(crate) fn notify_stopping(&self) {
        self.send("STOPPING=1");
    }

    /// Reports a human-readable status.
    pub(crate) fn notify_status(&self, status: &str) {
        self.send(&format!("STATUS={status}"));
    }

    /// Sends a keep-alive if the watchdog is enabled.
    pub(crate) fn ping_watchdog(&self) {
        if self.watchdog_timeout.is_some() {
            self.send("WATCHDOG=1");
        }
    }

    fn send(&self, state: &str) {
        let Some(path) = &self.socket else { return };
        let told = UnixDatagram::unbound().and_then(|socket| {
            socket.set_write_timeout(Some(SEND_TIMEOUT))?;
            socket.send_to(state.as_bytes(), path)
        });
        if let Err(error) = told {
            warn!(%error, state, "cannot notify the service manager");
        }
    }
}

#[cfg(test)]
mod tests;
