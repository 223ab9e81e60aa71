//! The journal audit: verifies every hash chain from its first frame to its head, and every blob that it references.
//!
//! It cannot detect that a journal was truncated *together with* its lease row by an attacker who can compute
//! the row's seal. That would take a copy of the head that is stored elsewhere.

use std::collections::HashSet;
use std::ops::ControlFlow;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::job::chain::predecessor;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::store::{AuditReport, HashChainViolation, StoreError};

use crate::journal::WalkError;
use crate::sqlite::failure::read_failure;
use crate::sqlite::frames;
use crate::sqlite::leases::{self, LeaseRow};
use crate::sqlite::readers::{StoreReader, load_snapshot};
use crate::sqlite::schema;

/// Maximum number of blobs remembered as verified, so that shared ones are read only once. Beyond it, some are read
/// again.
const VERIFIED_BLOBS_MAX: usize = 1_000_000;

/// Number of jobs listed per query.
const PAGE_JOBS: i64 = 1000;

/// Verifies all jobs and returns the violations. To save memory, it may read shared blobs repeatedly.
pub(crate) fn find_violations(
    reader: &StoreReader,
    is_wanted: &dyn Fn() -> bool,
) -> Result<Vec<HashChainViolation>, StoreError> {
    let mut audit = JournalAuditor {
        reader,
        is_wanted,
        verified_blobs: HashSet::new(),
        report: AuditReport::default(),
    };
    audit.verify_all(HashSet::clear)?;
    Ok(audit.report.flaws)
}

/// Verifies one job, or all of them. Stops early once `is_wanted` returns `false`.
pub(crate) fn verify(
    reader: &StoreReader,
    job_id: Option<JobId>,
    is_wanted: &dyn Fn() -> bool,
) -> Result<AuditReport, StoreError> {
    let mut audit = JournalAuditor {
        reader,
        is_wanted,
        verified_blobs: HashSet::new(),
        report: AuditReport::default(),
    };
    match job_id {
        Some(job_id) => match leases::load(&reader.journal, job_id) {
            Ok(Some(_)) => audit.verify_job(job_id)?,
            Ok(None) => return Err(StoreError::NoJob { job_id }),
            Err(error) => audit.report_violation(job_id, 0, &error),
        },
        None => audit.verify_all(|_| ())?,
    }
    Ok(audit.report)
}

/// Remembers a blob as verified, first clearing the set if it is full.
fn mark_verified(sound: &mut HashSet<Digest>, digest: Digest) {
    if sound.len() >= VERIFIED_BLOBS_MAX {
        sound.clear();
    }
    sound.insert(digest);
}

struct JournalAuditor<'a> {
    reader: &'a StoreReader,
    is_wanted: &'a dyn Fn() -> bool,
    verified_blobs: HashSet<Digest>,
    report: AuditReport,
}

impl JournalAuditor<'_> {
    /// Verifies all jobs. `trim` is called after each page of jobs, and may shrink the set of verified blobs.
    fn verify_all(&mut self, trim: fn(&mut HashSet<Digest>)) -> Result<(), StoreError> {
        let mut after = i64::MIN;
        loop {
            let (page, last) = leases::load_page(&self.reader.journal, after, PAGE_JOBS)?;
            let is_last = i64::try_from(page.len()) != Ok(PAGE_JOBS);
            for lease in page {
                if !(self.is_wanted)() {
                    return Ok(());
                }
                match lease {
                    Ok(lease) => self.verify_unless_removed(lease.job_id)?,
                    Err((job_id, error)) => self.report_violation(job_id, 0, &error),
                }
            }
            if is_last {
                return self.check_orphan_frames();
            }
            after = last;
            trim(&mut self.verified_blobs);
        }
    }

    /// Verifies a job, and discards its violations if the job was removed meanwhile. This is needed because a removed job's
    /// blob files can disappear while its frames are still visible.
    fn verify_unless_removed(&mut self, job_id: JobId) -> Result<(), StoreError> {
        let errors = self.report.flaws.len();
        self.verify_job(job_id)?;
        if self.report.flaws.len() > errors && matches!(leases::load(&self.reader.journal, job_id), Ok(None))
        {
            self.report.flaws.truncate(errors);
        }
        Ok(())
    }

    /// Verifies one job in a single read transaction, so that a concurrent writer does not interfere.
    fn verify_job(&mut self, job_id: JobId) -> Result<(), StoreError> {
        let tx = self.reader.begin()?;
        let lease = match leases::load(&tx, job_id) {
            Ok(Some(lease)) => lease,
            Ok(None) => return Ok(()),
            Err(error) => {
                self.report_violation(job_id, 0, &error);
                return Ok(());
            }
        };
        self.report.jobs += 1;
        let mut at = 1;
        let mut broken_body = None;
        let walked = frames::walk(&tx, &lease, 1, |frame| {
            at = frame.seq;
            self.report.frames += 1;
            self.report.events += frame.events.len() as u64;
            let mut chains = frame.events.iter().flat_map(JobEvent::chains);
            let mut bodies = frame.events.iter().flat_map(JobEvent::blob_digests);
            broken_body = chains
                .find_map(|last| self.check_blob_chain(*last).err())
                .or_else(|| bodies.find_map(|digest| self.check_blob(digest).err()));
            Ok(if broken_body.is_some() || !(self.is_wanted)() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            })
        });
        match (walked, broken_body) {
            (Err(WalkError::Corrupt(flaw)), _) => self.report_violation(job_id, flaw.seq, &flaw.detail),
            (Err(WalkError::Store(error @ StoreError::TooNew { .. })), _) => return Err(error),
            (Err(WalkError::Store(error)), _) | (Ok(()), Some(error)) => {
                self.report_violation(job_id, at, &error);
            }
            (Ok(()), None) => self.check_tail_and_snapshot(&tx, &lease)?,
        }
        Ok(())
    }

    /// Checks that no frames follow the head, and that the snapshot is intact.
    fn check_tail_and_snapshot(
        &mut self,
        tx: &rusqlite::Connection,
        lease: &LeaseRow,
    ) -> Result<(), StoreError> {
        let last = frames::last_stored_seq(tx, lease)?;
        if last > lease.head.last_seq {
            self.report_violation(
                lease.job_id,
                lease.head.last_seq + 1,
                &"the frame was never acknowledged",
            );
        } else if let Err(error) = load_snapshot(tx, lease) {
            self.report_violation(lease.job_id, lease.head.last_seq, &error);
        }
        Ok(())
    }

    /// Verifies a chain of blobs from `last` backwards, and stops at the first blob that is already verified.
    fn check_blob_chain(&mut self, last: Digest) -> Result<(), StoreError> {
        let mut read = Vec::new();
        let mut link = Some(last);
        while let Some(digest) = link.filter(|digest| !self.verified_blobs.contains(digest)) {
            link = predecessor(&self.reader.blob(digest)?);
            read.push(digest);
        }
        self.report.blobs += read.len() as u64;
        for digest in read {
            mark_verified(&mut self.verified_blobs, digest);
        }
        Ok(())
    }

    fn check_blob(&mut self, digest: Digest) -> Result<(), StoreError> {
        if self.verified_blobs.contains(&digest) {
            return Ok(());
        }
        self.reader.blob(digest)?;
        self.report.blobs += 1;
        mark_verified(&mut self.verified_blobs, digest);
        Ok(())
    }

    /// Reports frames whose job has no lease row although the job was never removed. This means that the row was deleted.
    /// The frames are reported under the all-zero job ID.
    fn check_orphan_frames(&mut self) -> Result<(), StoreError> {
        let journal = &self.reader.journal;
        let removed = match schema::user_version(journal).map_err(read_failure)? {
            1 => "",
            _ => "UNION ALL SELECT job_no FROM removed",
        };
        let sql = format!(
            "SELECT count(*), min(id & 4294967295) FROM frames
             WHERE id >> 32 NOT IN (SELECT job_no FROM leases {removed})"
        );
        let strays = journal.query_row(&sql, [], |row| Ok((row.get(0)?, row.get(1)?)));
        let (count, first): (u64, Option<u64>) = strays.map_err(read_failure)?;
        if count > 0 {
            let detail = format!("{count} frames belong to no job: the lease row is missing");
            self.report_violation(JobId::from_bytes([0; 16]), first.unwrap_or(0), &detail);
        }
        Ok(())
    }

    fn report_violation(&mut self, job_id: JobId, seq: u64, detail: &dyn std::fmt::Display) {
        self.report.flaws.push(HashChainViolation {
            job_id,
            seq,
            detail: detail.to_string(),
        });
    }
}

#[cfg(test)]
mod tests;
