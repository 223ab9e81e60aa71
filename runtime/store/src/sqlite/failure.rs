//! Conversion of `SQLite` and I/O errors into store errors, and the flag that stops the store after a failed write.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::OnceLock;

use anthill_contracts::fault::is_out_of_descriptors;
use anthill_contracts::ports::store::StoreError;
use rusqlite::ErrorCode;

/// The store's health. The first failed write stops the store until it is reopened.
///
/// After a failed sync the operating system may drop the dirty pages and report success from then on. Later writes
/// cannot be trusted until the store has been reopened and has read the journal back.
#[derive(Debug, Default)]
pub(crate) struct StoreHealth {
    first_failure: OnceLock<StoreError>,
}

impl StoreHealth {
    /// Stops the store. Only the first failure is retained, because later ones are its consequences.
    pub(crate) fn stop(&self, failure: StoreError) {
        let detail = failure.to_string();
        let code = failure.code();
        if self.first_failure.set(failure).is_ok() {
            tracing::error!(
                code = code.id,
                detail,
                remedy = code.remedy,
                "the store stopped after a failed write"
            );
        }
    }

    /// Fails if the store has stopped.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        match self.first_failure.get() {
            Some(failure) => Err(error_after(failure)),
            None => Ok(()),
        }
    }

    /// Like [`Self::check`], but returns the original failure instead of a generic `Stopped` error.
    pub(crate) fn check_original(&self) -> Result<(), StoreError> {
        self.first_failure.get().cloned().map_or(Ok(()), Err)
    }

    /// Returns the error for waiting callers once the writer has exited.
    pub(crate) fn closed_error(&self) -> StoreError {
        let closed = || stopped_error("the store is closed".to_owned());
        self.first_failure.get().map_or_else(closed, error_after)
    }
}

/// Returns the error for calls made after `failure` has stopped the store.
fn error_after(failure: &StoreError) -> StoreError {
    match failure {
        StoreError::Stopped { .. } | StoreError::JournalGone { .. } => failure.clone(),
        _ => stopped_error(failure.to_string()),
    }
}

/// Builds the error of a store that accepts no more writes.
pub(crate) const fn stopped_error(detail: String) -> StoreError {
    StoreError::Stopped { detail }
}

/// Classifies a failed write as a full disk, corruption or an unknown failure.
pub(crate) fn write_failure(error: &rusqlite::Error) -> StoreError {
    match error.sqlite_error_code() {
        Some(ErrorCode::DiskFull) => StoreError::DiskFull {
            detail: error.to_string(),
        },
        Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => corrupt_error(error),
        _ => StoreError::Stopped {
            detail: error.to_string(),
        },
    }
}

/// Classifies a failed read as corruption, unless the process is out of file descriptors. A read can fail for lack of
/// descriptors because a large sort needs a temporary file.
#[expect(clippy::needless_pass_by_value, reason = "it stands in `map_err`")]
pub(crate) fn read_failure(error: rusqlite::Error) -> StoreError {
    let anywhere = Path::new("/");
    match error.sqlite_error_code() {
        Some(ErrorCode::CannotOpen) if lacks_descriptors(anywhere) => descriptors_exhausted(anywhere),
        _ => corrupt_error(&error),
    }
}

/// Whether this process is out of file descriptors. `SQLite` does not report why it could not open a file, so this
/// probes by opening `path`.
pub(crate) fn lacks_descriptors(path: &Path) -> bool {
    File::open(path).is_err_and(|error| is_out_of_descriptors(&error))
}

pub(crate) fn descriptors_exhausted(path: &Path) -> StoreError {
    StoreError::DescriptorsExhausted {
        path: path.display().to_string(),
    }
}

/// Classifies an I/O error in the data directory.
pub(crate) fn io_failure(path: &Path, error: &io::Error) -> StoreError {
    if is_out_of_descriptors(error) {
        return descriptors_exhausted(path);
    }
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge => {
            StoreError::DiskFull {
                detail: format!("`{}`: {error}", path.display()),
            }
        }
        _ => StoreError::NotWritable {
            path: path.display().to_string(),
            detail: error.to_string(),
        },
    }
}

pub(crate) fn corrupt_error(error: &rusqlite::Error) -> StoreError {
    StoreError::Corrupt {
        detail: error.to_string(),
    }
}
