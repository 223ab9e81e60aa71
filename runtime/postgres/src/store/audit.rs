//! The audit: walks each journal's hash chain from its first frame, and reads every blob that it references.
//!
//! A truncated journal is detected by comparing its end with the last projected frame.

use std::collections::HashSet;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::job::chain::predecessor;
use anthill_contracts::job::event::{Frame, JobEvent};
use anthill_contracts::ports::store::{AuditReport, HashChainViolation, StoreError};
use anthill_store::journal::{ChainCorruption, JournalHead, WalkError};

use super::{blobs, frames};
use crate::Database;
use crate::columns::{self, job_id_param};

/// Maximum number of verified blobs that are remembered, so that shared ones are read once.
const VERIFIED_MAX: usize = 1_000_000;

/// Verifies one job, or all jobs if `job_id` is `None`.
pub(super) async fn verify(db: &Database, job_id: Option<JobId>) -> Result<AuditReport, StoreError> {
    let mut audit = Audit {
        db,
        verified: HashSet::new(),
        report: AuditReport::default(),
    };
    let sql = "SELECT job_id FROM anthill.journals WHERE $1 IS NULL OR job_id = $1 ORDER BY job_id";
    let rows = db.query(sql, &[&job_id.as_ref().map(job_id_param)]).await?;
    if let Some(job_id) = job_id.filter(|_| rows.is_empty()) {
        return Err(StoreError::NoJob { job_id });
    }
    for row in rows {
        audit.verify_job(columns::job_id(&row, 0)?).await?;
    }
    Ok(audit.report)
}

struct Audit<'a> {
    db: &'a Database,
    verified: HashSet<Digest>,
    report: AuditReport,
}

impl Audit<'_> {
    async fn verify_job(&mut self, job_id: JobId) -> Result<(), StoreError> {
        let Some(witness) = self.projected_head(job_id).await? else {
            return Ok(());
        };
        self.report.jobs += 1;
        let mut at = 0;
        let ChainCorruption { seq, detail } = match self.walk(job_id, &witness, &mut at).await {
            Ok(()) => return Ok(()),
            Err(WalkError::Corrupt(violation)) => violation,
            Err(WalkError::Store(error @ (StoreError::Corrupt { .. } | StoreError::NoBlob { .. }))) => {
                ChainCorruption::new(at, &error.to_string())
            }
            Err(WalkError::Store(error)) => return Err(error),
        };
        // Do not report a job that was removed during the walk.
        if self.projected_head(job_id).await?.is_some() {
            self.report.flaws.push(HashChainViolation { job_id, seq, detail });
        }
        Ok(())
    }

    /// Returns a `JournalHead` for a job's last projected frame. Its epoch is set to the maximum, so that the audit still
    /// accepts frames that are written after a concurrent takeover.
    async fn projected_head(&self, job_id: JobId) -> Result<Option<JournalHead>, StoreError> {
        let sql = "SELECT $2, seq, head FROM anthill.journals WHERE job_id = $1";
        let rows = self.db.query(sql, &[&job_id_param(&job_id), &i64::MAX]).await?;
        rows.first().map(columns::read_head).transpose()
    }

    /// Checks a journal and its snapshot. Keeps `at` set to the sequence number of the current frame.
    async fn walk(&mut self, job_id: JobId, witness: &JournalHead, at: &mut u64) -> Result<(), WalkError> {
        loop {
            let rows = frames::fetch_rows(self.db, job_id, *at + 1, frames::PAGE_FRAMES).await;
            let mut page = Vec::new();
            let decoded = frames::decode(
                job_id,
                *at + 1,
                &rows.map_err(WalkError::Store)?,
                witness,
                &mut page,
            );
            for frame in &page {
                *at = frame.seq;
                self.verify_frame(frame).await.map_err(WalkError::Store)?;
            }
            decoded.inspect_err(|_| *at += 1)?;
            if page.len() < frames::PAGE_FRAMES {
                break;
            }
        }
        if *at < witness.last_seq {
            return Err(WalkError::Corrupt(ChainCorruption::new(
                *at + 1,
                "the frame was acknowledged but is missing",
            )));
        }
        frames::snapshot(self.db, job_id)
            .await
            .map(drop)
            .map_err(WalkError::Store)
    }

    async fn verify_frame(&mut self, frame: &Frame) -> Result<(), StoreError> {
        self.report.frames += 1;
        self.report.events += frame.events.len() as u64;
        for last in frame.events.iter().flat_map(JobEvent::chains) {
            // A link of a blob chain counts as verified only once all its predecessors have been read too.
            let mut read = Vec::new();
            let mut link = Some(*last);
            while let Some(digest) = link.filter(|digest| !self.verified.contains(digest)) {
                link = predecessor(&blobs::read(self.db, digest).await?);
                read.push(digest);
            }
            self.report.blobs += read.len() as u64;
            self.verified.extend(read);
        }
        let digests: Vec<Digest> = frame.events.iter().flat_map(JobEvent::blob_digests).collect();
        for digest in digests {
            if self.verified.len() >= VERIFIED_MAX {
                self.verified.clear();
            }
            if !self.verified.contains(&digest) {
                blobs::read(self.db, digest).await?;
                self.verified.insert(digest);
                self.report.blobs += 1;
            }
        }
        Ok(())
    }
}
