//! The journal audit: verifies every hash chain from its first frame to its head, and every blob that it references.
//!
//! It cannot detect that a journal was truncated *together with* its lease row by an attacker who can compute the seal.
//! Only a head stored elsewhere reveals that.

use std::collections::HashSet;
use std::ops::ControlFlow;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::job::chain::predecessor;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::store::{AuditFlaw, AuditReport, StoreError};

use crate::journal::WalkError;
use crate::sqlite::failure::read_failure;
use crate::sqlite::frames;
use crate::sqlite::leases::{self, LeaseRow};
use crate::sqlite::readers::{Reader, load_snapshot};
use crate::sqlite::schema;

/// Maximum number of blobs remembered as verified, so that shared ones are read only once. Beyond it, some are read
/// again.
const KNOWN_SOUND_MAX: usize = 1_000_000;

/// Number of jobs listed per query.
const PAGE_JOBS: i64 = 1000;

/// Verifies all jobs and returns the violations. To save memory, it may read shared blobs repeatedly.
pub(crate) fn flaws(reader: &Reader, is_wanted: &dyn Fn() -> bool) -> Result<Vec<AuditFlaw>, StoreError> {
    let mut audit = Audit {
        reader,
        is_wanted,
        sound: HashSet::new(),
        report: AuditReport::default(),
    };
    audit.walk_all(HashSet::clear)?;
    Ok(audit.report.flaws)
}

/// Verifies one job, or all of them. Stops early once `is_wanted` returns `false`.
pub(crate) fn verify(
    reader: &Reader,
    job_id: Option<JobId>,
    is_wanted: &dyn Fn() -> bool,
) -> Result<AuditReport, StoreError> {
    let mut audit = Audit {
        reader,
        is_wanted,
        sound: HashSet::new(),
        report: AuditReport::default(),
    };
    match job_id {
        Some(job_id) => match leases::load(&reader.journal, job_id) {
            Ok(Some(_)) => audit.walk(job_id)?,
            Ok(None) => return Err(StoreError::NoJob { job_id }),
            Err(error) => audit.flaw(job_id, 0, &error),
        },
        None => audit.walk_all(|_| ())?,
    }
    Ok(audit.report)
}

/// Remembers a blob as verified, first clearing the set if it is full.
fn remember(sound: &mut HashSet<Digest>, digest: Digest) {
    if sound.len() >= KNOWN_SOUND_MAX {
        sound.clear();
    }
    sound.insert(digest);
}

struct Audit<'a> {
    reader: &'a Reader,
    is_wanted: &'a dyn Fn() -> bool,
    sound: HashSet<Digest>,
    report: AuditReport,
}

impl Audit<'_> {
    /// Verifies all jobs. `trim` is called after each page of jobs, and may shrink the set of verified blobs.
    fn walk_all(&mut self, trim: fn(&mut HashSet<Digest>)) -> Result<(), StoreError> {
        let mut after = i64::MIN;
        loop {
            let (page, last) = leases::load_page(&self.reader.journal, after, PAGE_JOBS)?;
            let is_last = i64::try_from(page.len()) != Ok(PAGE_JOBS);
            for lease in page {
                if !(self.is_wanted)() {
                    return Ok(());
                }
                match lease {
                    Ok(lease) => self.walk_unless_removed(lease.job_id)?,
                    Err((job_id, error)) => self.flaw(job_id, 0, &error),
                }
            }
            if is_last {
                return self.look_for_strays();
            }
            after = last;
            trim(&mut self.sound);
        }
    }

    /// Verifies a job, and discards its violations if it was removed meanwhile: its blob files can disappear while its
    /// frames are still visible.
    fn walk_unless_removed(&mut self, job_id: JobId) -> Result<(), StoreError> {
        let flaws = self.report.flaws.len();
        self.walk(job_id)?;
        if self.report.flaws.len() > flaws && matches!(leases::load(&self.reader.journal, job_id), Ok(None)) {
            self.report.flaws.truncate(flaws);
        }
        Ok(())
    }

    /// Verifies one job in a single read transaction, so that a concurrent writer does not interfere.
    fn walk(&mut self, job_id: JobId) -> Result<(), StoreError> {
        let tx = self.reader.begin()?;
        let lease = match leases::load(&tx, job_id) {
            Ok(Some(lease)) => lease,
            Ok(None) => return Ok(()),
            Err(error) => {
                self.flaw(job_id, 0, &error);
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
            let mut bodies = frame.events.iter().flat_map(JobEvent::bodies);
            broken_body = chains
                .find_map(|last| self.check_chain(*last).err())
                .or_else(|| bodies.find_map(|digest| self.check_body(digest).err()));
            Ok(if broken_body.is_some() || !(self.is_wanted)() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            })
        });
        match (walked, broken_body) {
            (Err(WalkError::Flaw(flaw)), _) => self.flaw(job_id, flaw.seq, &flaw.detail),
            (Err(WalkError::Store(error @ StoreError::TooNew { .. })), _) => return Err(error),
            (Err(WalkError::Store(error)), _) | (Ok(()), Some(error)) => self.flaw(job_id, at, &error),
            (Ok(()), None) => self.check_ends(&tx, &lease)?,
        }
        Ok(())
    }

    /// Checks that no frames follow the head, and that the snapshot is intact.
    fn check_ends(&mut self, tx: &rusqlite::Connection, lease: &LeaseRow) -> Result<(), StoreError> {
        let last = frames::last_stored(tx, lease)?;
        if last > lease.head.last_seq {
            self.flaw(
                lease.job_id,
                lease.head.last_seq + 1,
                &"the frame was never acknowledged",
            );
        } else if let Err(error) = load_snapshot(tx, lease) {
            self.flaw(lease.job_id, lease.head.last_seq, &error);
        }
        Ok(())
    }

    /// Verifies a chain of blobs backwards, up to the first that is already verified.
    fn check_chain(&mut self, last: Digest) -> Result<(), StoreError> {
        let mut read = Vec::new();
        let mut link = Some(last);
        while let Some(digest) = link.filter(|digest| !self.sound.contains(digest)) {
            link = predecessor(&self.reader.blob(digest)?);
            read.push(digest);
        }
        self.report.blobs += read.len() as u64;
        for digest in read {
            remember(&mut self.sound, digest);
        }
        Ok(())
    }

    fn check_body(&mut self, digest: Digest) -> Result<(), StoreError> {
        if self.sound.contains(&digest) {
            return Ok(());
        }
        self.reader.blob(digest)?;
        self.report.blobs += 1;
        remember(&mut self.sound, digest);
        Ok(())
    }

    /// Reports frames whose job has no lease row and was not removed, which means that the row was deleted. They are
    /// reported under the all-zero job ID.
    fn look_for_strays(&mut self) -> Result<(), StoreError> {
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
            self.flaw(JobId::from_bytes([0; 16]), first.unwrap_or(0), &detail);
        }
        Ok(())
    }

    fn flaw(&mut self, job_id: JobId, seq: u64, detail: &dyn std::fmt::Display) {
        self.report.flaws.push(AuditFlaw {
            job_id,
            seq,
            detail: detail.to_string(),
        });
    }
}

#[cfg(test)]
mod tests;
