//! Loads and reloads the daemon's TLS certificate.
//!
//! External programs renew certificates without notice, so the files are re-read once a minute and on every
//! configuration reload. Unusable files are reported and the current certificate stays in use. File system
//! notifications are not used, because these files are often links in directories that are mounted or swapped as a
//! whole.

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
use crate::display;
use crate::read_file::{self, FileConstraints};

const POLL_INTERVAL: Duration = Duration::from_mins(1);

/// Maximum size of the certificate file and of the key file.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// The number of days before expiry at which warnings start.
const WARNING_DAYS: u64 = 14;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// The certificate that the daemon presents to clients. Clones share their state.
#[derive(Clone)]
pub(crate) struct DaemonCertificate {
    /// The TLS server configuration that uses this certificate.
    pub(crate) tls: ServerTls,
    clock: Arc<dyn Clock>,
    state: Arc<Mutex<CertificateState>>,
}

/// The configured files and the result of the last reload.
struct CertificateState {
    files: TlsConfig,
    /// The last reported reason why the files are unusable, or `None` if they are usable.
    problem: Option<UserError>,
}

/// A loaded certificate and the files that it came from.
pub(crate) struct CertificateRenewal {
    files: TlsConfig,
    certificate: Certificate,
}

impl DaemonCertificate {
    /// Loads the certificate at startup.
    pub(crate) fn open(files: TlsConfig, clock: Arc<dyn Clock>) -> Result<Self, UserError> {
        let certificate = load_certificate(&files, clock.now())?;
        Ok(Self {
            tls: ServerTls::new(certificate),
            clock,
            state: Arc::new(Mutex::new(CertificateState { files, problem: None })),
        })
    }

    /// Reads `files` for a configuration reload. Nothing changes until the result is applied.
    ///
    /// Returns `None` if the certificate has expired and the paths are unchanged, so that an expired
    /// certificate does not prevent other settings from reloading. Clients are still served that certificate,
    /// and the expiry warning remains.
    pub(crate) fn read(&self, files: &TlsConfig) -> Result<Option<CertificateRenewal>, UserError> {
        match load_certificate(files, self.clock.now()) {
            Err(problem) if problem.code == &codes::CERTIFICATE_ENDED && self.state().files == *files => {
                Ok(None)
            }
            read => Ok(Some(CertificateRenewal {
                certificate: read?,
                files: files.clone(),
            })),
        }
    }

    /// Starts serving a loaded certificate. Returns whether it differs from the previous one.
    pub(crate) fn apply(&self, renewal: CertificateRenewal) -> bool {
        let mut state = self.state();
        *state = CertificateState {
            files: renewal.files,
            problem: None,
        };
        self.tls.renew(renewal.certificate)
    }

    /// Polls the files for renewals for as long as the daemon runs.
    pub(crate) async fn watch_files(self) {
        let mut rounds = time::interval(POLL_INTERVAL);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            rounds.tick().await;
            let certificate = self.clone();
            // A panic is already logged, and the next tick tries again.
            let _ = tokio::task::spawn_blocking(move || certificate.reload()).await;
        }
    }

    /// Reloads the files. A persistent problem is logged only once.
    fn reload(&self) {
        let files = self.state().files.clone();
        let read = load_certificate(&files, self.clock.now());
        let mut state = self.state();
        if state.files != files {
            // A configuration reload has switched to other files in the meantime.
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

    /// Returns warnings for the operator about expiry or unusable files.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let ending = expiry_warning(self.tls.expires_at(), self.clock.now());
        let problem = self.state().problem.as_ref().map(ToString::to_string);
        ending.into_iter().chain(problem).collect()
    }

    fn state(&self) -> MutexGuard<'_, CertificateState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns a warning if a certificate has expired or is about to.
fn expiry_warning(ends: Timestamp, now: Timestamp) -> Option<String> {
    let left = ends.0.saturating_sub(now.0);
    let when = display::timestamp(ends);
    let remedy = codes::CERTIFICATE_ENDED.remedy;
    if left == 0 {
        return Some(format!("the TLS certificate expired at {when}: {remedy}"));
    }
    let days = left / DAY_MS;
    (days < WARNING_DAYS).then(|| {
        let days = display::count_with_noun(days, "day");
        format!("the TLS certificate expires in {days}, at {when}: {remedy}")
    })
}

/// Reads a certificate and its key, and rejects one that no client would trust.
fn load_certificate(files: &TlsConfig, now: Timestamp) -> Result<Certificate, UserError> {
    let TlsConfig { certificate, key } = files;
    read_file::ensure_private(key, &codes::CERTIFICATE_INVALID)?;
    let read = Certificate::from_pem(&read_pem(certificate)?, &read_pem(key)?).map_err(|error| {
        let files = format!("`{}` and `{}`", certificate.display(), key.display());
        invalid(&format!("{files}: {error}"))
    })?;
    if read.expires_at() <= now {
        let when = display::timestamp(read.expires_at());
        let message = format!("the certificate in `{}` expired at {when}", certificate.display());
        return Err(UserError::new(&codes::CERTIFICATE_ENDED, message));
    }
    Ok(read)
}

fn read_pem(file: &Path) -> Result<Vec<u8>, UserError> {
    let bound = FileConstraints {
        bytes_max: FILE_BYTES_MAX,
        prefix: &[],
    };
    read_file::bytes(file, bound).map_err(|error| error.to_user_error(file, &codes::CERTIFICATE_INVALID))
}

fn invalid(message: &str) -> UserError {
    UserError::new(&codes::CERTIFICATE_INVALID, message)
}

#[cfg(test)]
mod tests;
