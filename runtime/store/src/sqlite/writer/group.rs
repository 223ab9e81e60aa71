//! Applies a group of write operations within one transaction.
//!
//! A group updates the writer's cached heads directly. That is safe because a failed group stops the writer, which
//! discards any head that is ahead of the disk.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, NodeId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::store::{JournalSnapshot, Lease, StoreError};
use rusqlite::{Connection, params};

use super::{GroupCommitReport, PreparedAppend, WriteAck, WriteOp, WriteResult};
use crate::journal::{AppendRejection, JournalHead, frame_hash, snapshot_hash};
use crate::sqlite::blobs::{self, PreparedBlob};
use crate::sqlite::failure::write_failure;
use crate::sqlite::leases::{self, LeaseRow};
use crate::sqlite::removed_costs;
use crate::sqlite::sweep::{self, SweepBatch};
use crate::sqlite::views::HourlyCosts;
use crate::tail::AppendedFrame;

/// Approximate overhead of a row beyond its payload, including its index entries.
const ROW_BYTES: u64 = 100;

/// A pending update of a job's lease row.
struct LeaseUpdate {
    /// The epoch and last sequence number that the row still holds.
    before: (u64, u64),
    /// Approximate number of bytes that the group has added to the job.
    bytes: u64,
}

/// A group commit in progress. In its methods' results, the inner error rejects one operation, and the outer error is a
/// disk failure that stops the writer.
pub(super) struct WriteGroup<'a> {
    conn: &'a Connection,
    heads: &'a mut HashMap<JobId, LeaseRow>,
    /// Whether a sweep may delete blobs.
    has_removed: &'a mut bool,
    lease_updates: HashMap<JobId, LeaseUpdate>,
    report: GroupCommitReport,
}

impl<'a> WriteGroup<'a> {
    pub(super) fn new(
        conn: &'a Connection,
        heads: &'a mut HashMap<JobId, LeaseRow>,
        has_removed: &'a mut bool,
    ) -> Self {
        Self {
            conn,
            heads,
            has_removed,
            lease_updates: HashMap::new(),
            report: GroupCommitReport::default(),
        }
    }

    /// Executes one operation. Its result is valid only once the transaction is durable.
    pub(super) fn apply(&mut self, op: WriteOp) -> Result<WriteResult, StoreError> {
        let answer = match op {
            WriteOp::Append(append) => self.append(&append)?,
            WriteOp::TakeLease { job_id, holder } => self.take_lease(job_id, holder)?,
            WriteOp::PutSnapshot { job_id, snapshot } => self.put_snapshot(job_id, &snapshot)?,
            WriteOp::Remove {
                job_id,
                last_seq,
                costs,
            } => self.remove(job_id, last_seq, &costs)?,
            WriteOp::AddCosts(costs) => {
                removed_costs::add_all(self.conn, &[costs]).map_err(|error| write_failure(&error))?;
                Ok(WriteAck::Done)
            }
            WriteOp::Sweep(piece) => self.sweep(&piece)?,
            WriteOp::Probe | WriteOp::Scrub(_) => Ok(WriteAck::Done),
        };
        self.report.rejected += u64::from(answer.is_err());
        Ok(answer)
    }

    /// Updates the lease rows. As a final fencing check, each must still hold the epoch and sequence number
    /// that this writer expects.
    pub(super) fn finish(mut self) -> Result<GroupCommitReport, StoreError> {
        for (job_id, LeaseUpdate { before, bytes }) in std::mem::take(&mut self.lease_updates) {
            let lease = self.heads.get(&job_id).expect("a job that moved has a head");
            let updated = leases::update(self.conn, lease, before, bytes);
            if !updated.map_err(|error| write_failure(&error))? {
                let detail = format!("the lease row of job {job_id} was modified externally");
                return Err(StoreError::Corrupt { detail });
            }
            self.report.jobs.push(job_id);
        }
        Ok(self.report)
    }

    fn append(&mut self, append: &PreparedAppend) -> Result<WriteResult, StoreError> {
        let header = &append.header;
        let head = self.head(header.job_id)?;
        if let Err(verdict) = head
            .map_or(JournalHead::EMPTY, |lease| lease.head)
            .admit(header.epoch, header.seq)
        {
            return Ok(Err(verdict.into_store_error(
                header.job_id,
                header.epoch,
                header.seq,
            )));
        }
        if let Some(digest) = self
            .missing_reused_output(append)
            .map_err(|error| write_failure(&error))?
        {
            return Ok(Err(StoreError::NoBlob { digest }));
        }
        self.track_update(header.job_id);
        let lease = self
            .heads
            .get_mut(&header.job_id)
            .expect("an admitted frame has a lease");
        let hash = frame_hash(lease.head.head, header, &append.body);
        let sql = "INSERT INTO frames (id, epoch, at, body, hash) VALUES (?1, ?2, ?3, ?4, ?5)";
        let key = lease.frame_key(header.seq);
        lease.head.advance(header, hash);
        let stored = append.packed.as_ref().unwrap_or(&append.body);
        let row = params![key, header.epoch, header.at.0, stored, hash.as_bytes()];
        let inserted = self
            .conn
            .prepare_cached(sql)
            .and_then(|mut statement| statement.execute(row));
        inserted.map_err(|error| write_failure(&error))?;
        let mut size = ROW_BYTES + stored.len() as u64;
        for blob in &append.blobs {
            let is_new = blobs::insert(self.conn, blob).map_err(|error| write_failure(&error))?;
            // Add the blob to the job's size. A shared blob counts toward every job that includes it, so that it is
            // still counted after one of those jobs is removed. The exception is the first frame, which includes the
            // bundle's files: many jobs share those, so its blobs count only if they are new, unless the job has a
            // workspace or a table.
            if is_new || header.seq > 1 || append.events.iter().any(JobEvent::brings_workspace) {
                size += ROW_BYTES + blob.disk_bytes() as u64;
            }
            self.report.blob_bytes += blob.stored_bytes() as u64;
            self.report.file_guards.extend(blob.file_guard());
        }
        self.lease_updates
            .get_mut(&header.job_id)
            .expect("it was remembered above")
            .bytes += size;
        self.retain_blobs(append).map_err(|error| write_failure(&error))?;
        self.report.appended.push(AppendedFrame {
            header: *header,
            hash,
            events: Arc::clone(&append.events),
            bytes: append.body.len(),
        });
        self.report.frames += 1;
        self.report.frame_bytes += stored.len() as u64;
        Ok(Ok(WriteAck::Done))
    }

    /// Returns a reused output whose blob no longer exists, if any. Its job may have been removed since the caller looked it
    /// up.
    fn missing_reused_output(&self, append: &PreparedAppend) -> rusqlite::Result<Option<Digest>> {
        if *self.has_removed {
            for digest in &append.reused_outputs {
                if !blobs::exists(self.conn, *digest)? {
                    return Ok(Some(*digest));
                }
            }
        }
        Ok(None)
    }

    /// Prevents the sweep from deleting the blobs that an append references, even if a job's removal made them candidates.
    fn retain_blobs(&self, append: &PreparedAppend) -> rusqlite::Result<()> {
        if *self.has_removed {
            let brought = append.blobs.iter().map(PreparedBlob::digest);
            for digest in brought.chain(append.reused_outputs.iter().copied()) {
                sweep::remove_from_released(self.conn, digest)?;
            }
        }
        Ok(())
    }

    fn remove(
        &mut self,
        job_id: JobId,
        last_seq: u64,
        costs: &[HourlyCosts],
    ) -> Result<WriteResult, StoreError> {
        let Some(lease) = self.head(job_id)? else {
            return Ok(Err(StoreError::NoJob { job_id }));
        };
        let job_no = lease.job_no;
        let last = lease.head.last_seq;
        if last != last_seq {
            return Ok(Err(
                AppendRejection::OutOfOrder { last }.into_store_error(job_id, 0, last_seq)
            ));
        }
        leases::remove(self.conn, job_no).map_err(|error| write_failure(&error))?;
        removed_costs::add_all(self.conn, costs).map_err(|error| write_failure(&error))?;
        self.heads.remove(&job_id);
        // The job may have been leased in this same group, but it no longer has a row to update.
        self.lease_updates.remove(&job_id);
        *self.has_removed = true;
        self.report.has_removed = true;
        self.report.jobs.push(job_id);
        Ok(Ok(WriteAck::Done))
    }

    fn sweep(&mut self, batch: &SweepBatch) -> Result<WriteResult, StoreError> {
        sweep::delete_batch(self.conn, batch).map_err(|error| write_failure(&error))?;
        self.report.removal_bytes += batch.log_bytes();
        Ok(Ok(WriteAck::Done))
    }

    fn take_lease(&mut self, job_id: JobId, holder: NodeId) -> Result<WriteResult, StoreError> {
        if self.head(job_id)?.is_some() {
            self.track_update(job_id);
        } else {
            let mut head = JournalHead::EMPTY;
            head.grant();
            let lease =
                leases::insert(self.conn, job_id, holder, head).map_err(|error| write_failure(&error))?;
            self.heads.insert(job_id, lease);
            return Ok(Ok(WriteAck::Leased(Lease {
                epoch: head.epoch,
                last_seq: 0,
            })));
        }
        let lease = self.heads.get_mut(&job_id).expect("the head was loaded above");
        lease.holder = holder;
        let epoch = lease.head.grant();
        Ok(Ok(WriteAck::Leased(Lease {
            epoch,
            last_seq: lease.head.last_seq,
        })))
    }

    fn put_snapshot(&mut self, job_id: JobId, snapshot: &JournalSnapshot) -> Result<WriteResult, StoreError> {
        let Some(lease) = self.head(job_id)? else {
            return Ok(Err(StoreError::NoJob { job_id }));
        };
        let job_no = lease.job_no;
        let last = lease.head.last_seq;
        if snapshot.seq > last {
            return Ok(Err(AppendRejection::OutOfOrder { last }.into_store_error(
                job_id,
                0,
                snapshot.seq,
            )));
        }
        let sql = "INSERT INTO snapshots (job_no, seq, state, hash) VALUES (?1, ?2, ?3, ?4)
                   ON CONFLICT (job_no) DO UPDATE SET seq = excluded.seq, state = excluded.state, hash = excluded.hash
                   WHERE excluded.seq >= snapshots.seq";
        let hash = snapshot_hash(job_id, snapshot.seq, &snapshot.state);
        let row = params![job_no, snapshot.seq, snapshot.state, hash.as_bytes()];
        let written = self
            .conn
            .prepare_cached(sql)
            .and_then(|mut statement| statement.execute(row));
        written.map_err(|error| write_failure(&error))?;
        self.report.blob_bytes += snapshot.state.len() as u64;
        Ok(Ok(WriteAck::Done))
    }

    /// Returns the job's lease row from the cache, loading it if necessary.
    fn head(&mut self, job_id: JobId) -> Result<Option<&LeaseRow>, StoreError> {
        match self.heads.entry(job_id) {
            Entry::Occupied(entry) => Ok(Some(entry.into_mut())),
            Entry::Vacant(entry) => Ok(leases::load(self.conn, job_id)?.map(|lease| &*entry.insert(lease))),
        }
    }

    fn track_update(&mut self, job_id: JobId) {
        let head = self.heads.get(&job_id).map(|lease| lease.head);
        let head = head.expect("only a job with a lease moves");
        self.lease_updates.entry(job_id).or_insert(LeaseUpdate {
            before: (head.epoch, head.last_seq),
            bytes: 0,
        });
    }
}
