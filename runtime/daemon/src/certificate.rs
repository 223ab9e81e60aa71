//! The certificate of a daemon, from the files that the configuration names.
//!
//! Other programs renew certificates, and tell no one. So the files are read again once a minute and whenever the configuration
//! is; what cannot be used changes nothing and is told. To be notified by the system was rejected: such files are often links
//! in folders that are mounted or exchanged as a whole.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_api::{Certificate, ServerTls};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use tokio::time::{self, MissedTickBehavior};
use tracing::{info, warn};

use crate::config::TlsConfig;
use crate::read_file::{self, Bound};
use crate::words;

/// How often the files are read.
const LOOK_EVERY: Duration = Duration::from_mins(1);

/// Most bytes of each of the two files.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Days before the end of a certificate from which on it is warned of.
const WARNING_DAYS: u64 = 14;

/// Milliseconds of a day.
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// The certificate that callers are shown. Clones are the same.
#[derive(Clone)]
pub(crate) struct DaemonCertificate {
    /// How connections are encrypted with it.
    pub(crate) tls: ServerTls,
    clock: Arc<dyn Clock>,
    state: Arc<Mutex<State>>,
}

/// What is known of the files.
struct State {
    files: TlsConfig,
    /// Why they cannot be used, as it was told; nothing where they can.
    problem: Option<UserError>,
}

/// A certificate with the files that it came from.
pub(crate) struct Renewal {
    files: TlsConfig,
    certificate: Certificate,
}

impl DaemonCertificate {
    /// Reads the files for a daemon that starts.
    pub(crate) fn open(files: TlsConfig, clock: Arc<dyn Clock>) -> Result<Self, UserError> {
        let certificate = certificate_of(&files, clock.now())?;
        Ok(Self {
            tls: ServerTls::new(certificate),
            clock,
            state: Arc::new(Mutex::new(State { files, problem: None })),
        })
    }

    /// Reads files that are to count from now on. They do when the answer is taken. Nothing is read anew where the certificate in use
    /// has ended and its files are the same: callers see that end, its warning stands, and other settings need not wait.
    pub(crate) fn read(&self, files: &TlsConfig) -> Result<Option<Renewal>, UserError> {
        match certificate_of(files, self.clock.now()) {
            Err(problem) if problem.code == &codes::CERTIFICATE_ENDED && self.state().files == *files => {
                Ok(None)
            }
            read => Ok(Some(Renewal {
                certificate: read?,
                files: files.clone(),
            })),
        }
    }

    /// Shows callers what was read. Answers whether it is another certificate.
    pub(crate) fn take(&self, renewal: Renewal) -> bool {
        let mut state = self.state();
        *state = State {
            files: renewal.files,
            problem: None,
        };
        self.tls.renew(renewal.certificate)
    }

    /// Takes over what other programs renew, as long as the daemon runs.
    pub(crate) async fn follow(self) {
        let mut rounds = time::interval(LOOK_EVERY);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            rounds.tick().await;
            let certificate = self.clone();
            // Had it panicked, the log would say so, and the next round tries again.
            let _ = tokio::task::spawn_blocking(move || certificate.look()).await;
        }
    }

    /// Reads the files, and tells once what is wrong with them.
    fn look(&self) {
        let files = self.state().files.clone();
        let read = certificate_of(&files, self.clock.now());
        let mut state = self.state();
        if state.files != files {
            // The configuration has named others in between, and they count already.
            return;
        }
        match read {
            Ok(certificate) => {
                state.problem = None;
                if self.tls.renew(certificate) {
                    info!("reloaded the TLS certificate");
                }
            }
            Err(problem) if state.problem.as_ref() == Some(&problem) => {}
            Err(problem) => {
                warn!(%problem, "cannot reload the TLS certificate; keeping the current one");
                state.problem = Some(problem);
            }
        }
    }

    /// What its operator has to see to.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let ending = ending(self.tls.ends(), self.clock.now());
        let problem = self.state().problem.as_ref().map(ToString::to_string);
        ending.into_iter().chain(problem).collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What is said of a certificate that ends soon, or has ended.
fn ending(ends: Timestamp, now: Timestamp) -> Option<String> {
    let left = ends.0.saturating_sub(now.0);
    let when = words::moment(ends);
    let remedy = codes::CERTIFICATE_ENDED.remedy;
    if left == 0 {
        return Some(format!("the TLS certificate expired at {when}: {remedy}"));
    }
    let days = left / DAY_MS;
    (days < WARNING_DAYS).then(|| {
        let days = words::counted(days, "day");
        format!("the TLS certificate expires in {days}, at {when}: {remedy}")
    })
}

/// Reads a certificate and its key, and refuses what no caller would trust.
fn certificate_of(files: &TlsConfig, now: Timestamp) -> Result<Certificate, UserError> {
    let TlsConfig { certificate, key } = files;
    read_file::demand_private(key, &codes::CERTIFICATE_INVALID)?;
    let read = Certificate::read(&bytes_of(certificate)?, &bytes_of(key)?).map_err(|error| {
        let files = format!("`{}` and `{}`", certificate.display(), key.display());
        invalid(&format!("{files}: {error}"))
    })?;
    if read.ends() <= now {
        let when = words::moment(read.ends());
        let message = format!("the certificate in `{}` expired at {when}", certificate.display());
        return Err(UserError::new(&codes::CERTIFICATE_ENDED, message));
    }
    Ok(read)
}

fn bytes_of(file: &Path) -> Result<Vec<u8>, UserError> {
    let bound = Bound {
        bytes_max: FILE_BYTES_MAX,
        begins: &[],
    };
    read_file::bytes(file, bound).map_err(|error| error.of(file, &codes::CERTIFICATE_INVALID))
}

fn invalid(message: &str) -> UserError {
    UserError::new(&codes::CERTIFICATE_INVALID, message)
}

#[cfg(test)]
mod tests;
