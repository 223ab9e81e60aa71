//! The knowledge snapshots that running jobs read, and their persistence.
//!
//! A job's row identifies its [`KnowledgeSnapshot`]. The undo log that makes snapshots readable is written in the same batches
//! as the facts, so a job that resumes after a crash reads the same data as before. The number of snapshots, their age
//! and the size of the undo log are limited. The oldest snapshots are dropped first, and their jobs continue with
//! current knowledge.

use anthill_contracts::id::JobId;
use anthill_contracts::knowledge::recall::SnapshotRef;
use anthill_otp::mailbox::MailboxPermit;
use anthill_signals::base::KnowledgeSnapshot;

use super::persistence::{self, StoredSnapshots};
use super::{KnowledgeState, Reply};
use crate::metrics;

mod legacy;

/// Maximum number of jobs with a snapshot.
const JOBS_MAX: usize = 1024;

/// Maximum number of undo log records. Each takes about 500 bytes of memory.
const RECORDS_MAX: usize = 262_144;

/// Maximum age of a snapshot, in case its job never ends.
const AGE_MAX_MS: u64 = 30 * 24 * 60 * 60 * 1000;

impl KnowledgeState {
    /// Restores the snapshots of an earlier process, converting any in knowledge format 1.
    pub(super) fn restore_snapshots(&mut self, stored: StoredSnapshots) {
        for (job_id, snapshot) in stored.snapshots {
            self.base.pin(&snapshot);
            self.snapshots.insert(job_id, snapshot);
        }
        self.base.history().restore(stored.records);
        let mut jobs = Vec::new();
        let mut readable = Vec::new();
        for (cut, readers, facts) in legacy::decode_copies(&stored.copy_readers, &stored.copies) {
            match facts {
                Ok(facts) => {
                    jobs.push(readers);
                    readable.push((cut, facts));
                }
                Err(error) => {
                    tracing::warn!(
                        error,
                        "cannot read the knowledge snapshot from the start of a job"
                    );
                    metrics::record_damaged_rows(1);
                }
            }
        }
        for (snapshot, readers) in self.base.import_copies(readable).into_iter().zip(jobs) {
            for job_id in readers {
                self.base.pin(&snapshot);
                self.store_snapshot(job_id, snapshot);
            }
        }
        for key in stored.obsolete_keys {
            self.batch.put(key, None);
        }
    }

    /// Takes a snapshot for a job unless it has one.
    pub(super) fn on_take_snapshot(
        &mut self,
        job_id: JobId,
        reply: Reply<SnapshotRef>,
        permit: MailboxPermit,
    ) {
        let snapshot = self.snapshots.get(&job_id).copied().unwrap_or_else(|| {
            let snapshot = self.base.snapshot(self.now());
            self.store_snapshot(job_id, snapshot);
            snapshot
        });
        if self.snapshots.len() > JOBS_MAX {
            self.enforce_snapshot_limits();
        }
        self.reply_when_written(snapshot.cut, reply, permit, false);
    }

    fn store_snapshot(&mut self, job_id: JobId, snapshot: KnowledgeSnapshot) {
        let (key, value) = persistence::snapshot_row(job_id, &snapshot);
        self.batch.put_unsynced(key, Some(value));
        self.snapshots.insert(job_id, snapshot);
    }

    pub(super) fn release_snapshot(&mut self, job_id: JobId) {
        if let Some(snapshot) = self.snapshots.remove(&job_id) {
            self.base.release(&snapshot);
            self.batch.put_unsynced(persistence::snapshot_key(job_id), None);
        }
    }

    /// Releases the oldest snapshots until all limits are met.
    pub(super) fn enforce_snapshot_limits(&mut self) {
        let now = self.now();
        while let Some((at, job_id)) = self
            .snapshots
            .iter()
            .map(|(job_id, held)| (held.cut.at, *job_id))
            .min()
        {
            let is_over = self.snapshots.len() > JOBS_MAX
                || self.base.history().record_count() > RECORDS_MAX
                || now.saturating_sub(at.0) > AGE_MAX_MS;
            if !is_over {
                return;
            }
            tracing::warn!(%job_id, "the knowledge snapshot from the start of the job is no longer available");
            self.release_snapshot(job_id);
        }
    }

    /// Adds the undo log's changes to the next batch, which also contains the facts that caused them.
    pub(super) fn persist_undo_log(&mut self) {
        for (key, earlier) in self.base.history().take_unsaved() {
            self.batch.put_unsynced(
                persistence::record_key(key),
                earlier.as_ref().map(persistence::record_value),
            );
        }
    }
}

#[cfg(test)]
mod tests;
