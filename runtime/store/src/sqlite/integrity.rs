//! Read-only integrity checks of a data directory, which can run while a process writes to it.
//!
//! Rows of `control.db` and `knowledge.db` that fail their own checksums do not count as damage, because their readers
//! skip and report them individually.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::store::{HashChainViolation, StoreError};
use rusqlite::{Connection, ErrorCode, InterruptHandle};

use crate::sqlite::blobs::{self, BlobFolder};
use crate::sqlite::directory::{CONTROL_FILE, JOURNAL_FILE, KNOWLEDGE_FILE, open_failure};
use crate::sqlite::failure::{descriptors_exhausted, lacks_descriptors, read_failure, stopped_error};
use crate::sqlite::readers::StoreReader;
use crate::sqlite::{audit, schema};

/// The databases that cannot be rebuilt.
pub(crate) const DATABASES: [&str; 3] = [JOURNAL_FILE, KNOWLEDGE_FILE, CONTROL_FILE];

/// A stage of an integrity check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckStage {
    /// The pages and indexes of every database.
    Pages,
    /// The hash chain of every job, and every blob. This takes longer.
    Contents,
}

/// The first damage that a check found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// The kind of damage. It contains no job ID or path, so it can be shown to any caller.
    pub summary: String,
    /// The exact location, for the operator.
    pub detail: String,
}

impl From<Damage> for StoreError {
    fn from(Damage { summary, detail }: Damage) -> Self {
        let detail = format!("{summary}: {detail}");
        Self::Corrupt { detail }
    }
}

/// Runs integrity checks, and can be cancelled from another thread.
#[derive(Default)]
pub(crate) struct IntegrityChecker {
    is_cancelled: AtomicBool,
    running: Mutex<Option<InterruptHandle>>,
}

impl IntegrityChecker {
    /// Makes the running check and all later ones fail.
    pub(crate) fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::SeqCst);
        if let Some(running) = &*self.running.lock().unwrap_or_else(PoisonError::into_inner) {
            running.interrupt();
        }
    }

    /// Runs one stage. An error means that the check could not be completed.
    pub(crate) fn check(&self, dir: &Path, stage: CheckStage) -> Result<Option<Damage>, StoreError> {
        let found = match stage {
            CheckStage::Pages => {
                let mut found = DATABASES.iter().map(|file| self.check_pages(dir, file));
                found.find_map(Result::transpose).transpose()
            }
            CheckStage::Contents => self.check_contents(dir),
        };
        // Cancellation and a lack of file descriptors both make reads fail on an intact store.
        self.check_not_cancelled()?;
        if lacks_descriptors(dir) {
            return Err(descriptors_exhausted(dir));
        }
        found
    }

    /// Checks the pages of one database, if it exists.
    pub(crate) fn check_pages(&self, dir: &Path, file: &str) -> Result<Option<Damage>, StoreError> {
        self.check_not_cancelled()?;
        let path = dir.join(file);
        if !path.exists() {
            return Ok(None);
        }
        let verdict = schema::open_read_only(&path).and_then(|conn| {
            self.register_interrupt_handle(&conn);
            schema::first_corrupt_page(&conn)
        });
        let detail = match verdict {
            Ok(None) => return Ok(None),
            Ok(Some(flaw)) => flaw,
            Err(error) => match error.sqlite_error_code() {
                Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => error.to_string(),
                _ => return Err(open_failure(dir, &error)),
            },
        };
        let summary = format!("`{file}` has corrupt pages");
        Ok(Some(Damage { summary, detail }))
    }

    fn check_contents(&self, dir: &Path) -> Result<Option<Damage>, StoreError> {
        if !dir.join(JOURNAL_FILE).exists() {
            return Ok(None);
        }
        let detail = match self.first_violation(dir) {
            Err(StoreError::Corrupt { detail }) => Some(detail),
            error => error?,
        };
        Ok(detail.map(|detail| Damage {
            summary: "a journal frame or a blob is missing or damaged".to_owned(),
            detail,
        }))
    }

    fn first_violation(&self, dir: &Path) -> Result<Option<String>, StoreError> {
        let reader = StoreReader::open(dir, Arc::new(BlobFolder::new(dir)))?;
        self.register_interrupt_handle(&reader.journal);
        let errors = audit::find_violations(&reader, &|| self.check_not_cancelled().is_ok())?;
        if let Some(error) = errors.iter().find(|error| self.is_reproducible(&reader, error)) {
            return Ok(Some(format!(
                "job {}, frame {}: {}",
                error.job_id, error.seq, error.detail
            )));
        }
        self.read_blobs(&reader).map(|()| None)
    }

    /// Whether a second audit of the job also fails. The first may have hit a transient error, such as a lack of file
    /// descriptors.
    pub(crate) fn is_reproducible(&self, reader: &StoreReader, violation: &HashChainViolation) -> bool {
        let again = audit::verify(reader, Some(violation.job_id), &|| {
            self.check_not_cancelled().is_ok()
        });
        !again.is_ok_and(|report| report.flaws.is_empty())
    }

    /// Reads every blob. This is needed because the audit covers only blobs that events reference, and so misses bundle
    /// files.
    fn read_blobs(&self, reader: &StoreReader) -> Result<(), StoreError> {
        let mut after = 0;
        loop {
            let page = blobs_after(&reader.journal, after).map_err(read_failure)?;
            let Some(&(last, _)) = page.last() else {
                return Ok(());
            };
            after = last;
            for (_, digest) in page {
                self.check_not_cancelled()?;
                // A sweep may remove the row and its file during the read.
                if reader.blob(digest).is_err()
                    && blobs::exists(&reader.journal, digest).map_err(read_failure)?
                {
                    reader.blob(digest)?;
                }
            }
        }
    }

    fn register_interrupt_handle(&self, conn: &Connection) {
        *self.running.lock().unwrap_or_else(PoisonError::into_inner) = Some(conn.get_interrupt_handle());
    }

    fn check_not_cancelled(&self) -> Result<(), StoreError> {
        if self.is_cancelled.load(Ordering::SeqCst) {
            return Err(stopped_error("the store is closed".to_owned()));
        }
        Ok(())
    }
}

fn blobs_after(conn: &Connection, after: i64) -> rusqlite::Result<Vec<(i64, Digest)>> {
    let sql = "SELECT blob_no, digest FROM blobs WHERE blob_no > ?1 ORDER BY blob_no LIMIT 1000";
    let mut statement = conn.prepare_cached(sql)?;
    let rows = statement.query_map([after], |row| Ok((row.get(0)?, Digest::from_bytes(row.get(1)?))))?;
    rows.collect()
}

/// Runs both stages, and fails with the first damage found. Blocks on disk I/O.
pub fn check_integrity(dir: &Path) -> Result<(), StoreError> {
    schema::check_formats(dir)?;
    let checker = IntegrityChecker::default();
    for stage in [CheckStage::Pages, CheckStage::Contents] {
        if let Some(damage) = checker.check(dir, stage)? {
            return Err(damage.into());
        }
    }
    Ok(())
}
