//! Copies journals from a data directory, with their exact bytes and hashes.

use std::collections::BTreeMap;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::ports::store::StoreError;
use anthill_store::journal::JournalHead;
use anthill_store::{ExportedFrame, SqliteStore};

use super::batch::{self, FrameRun, PreparedFrame};
use super::blobs::PackedBlob;
use super::rows::costs_array;
use super::{PgStore, heads};
use crate::columns::{bigint, job_id_param};

/// The author id of imported frames. It matches no node, so no node exports their traces.
const NO_AUTHOR: i64 = 0;

impl PgStore {
    /// Copies the frames of a journal that are not in the database yet, with their blobs. Returns the source journal's head.
    /// Fails if the database has a different journal under this ID. The job gets no owner and no wake time.
    pub async fn import(&self, source: &SqliteStore, job_id: JobId) -> Result<JournalHead, StoreError> {
        let mut stored = heads::load(&self.db, job_id).await?;
        let original = loop {
            let page = source.export(job_id, stored.last_seq + 1).await?;
            if page.frames.is_empty() {
                break page.head;
            }
            if stored.epoch < page.head.epoch {
                let sql = "WITH fence AS (
                               INSERT INTO anthill.jobs AS j (job_id, epoch) VALUES ($1, $2)
                               ON CONFLICT (job_id) DO UPDATE SET epoch = greatest(j.epoch, $2))
                           INSERT INTO anthill.journals (job_id) VALUES ($1) ON CONFLICT DO NOTHING";
                self.db
                    .execute(sql, &[&job_id_param(&job_id), &bigint(page.head.epoch)])
                    .await?;
                stored.epoch = page.head.epoch;
            }
            stored = self.copy(job_id, stored, page.frames).await?;
        };
        if !batch::is_stored(&self.db, job_id, original).await? {
            return Err(mismatch_error(job_id));
        }
        let failure = self.project(vec![job_id]).await?.remove(&job_id);
        failure.map_or(Ok(original), Err)
    }

    /// Copies the spending of the jobs that were removed from a data directory. It replaces an earlier copy with the same `origin`.
    pub async fn import_removed_costs(&self, source: &SqliteStore, origin: Digest) -> Result<(), StoreError> {
        let costs = source.removed_costs().await?.into_iter();
        let (hours, tenants, costs): (Vec<_>, Vec<_>, Vec<_>) = costs
            .map(|(hour, tenant, costs)| (bigint(hour.0), tenant.to_string(), costs_array(costs)))
            .collect();
        let sql = "INSERT INTO anthill.spending SELECT $1, hour, tenant, costs::numeric[] FROM unnest($2, $3, $4) s (hour, tenant, costs)
                   ON CONFLICT (job_id, hour, tenant) DO UPDATE SET costs = excluded.costs";
        self.db
            .execute(sql, &[&origin.as_bytes().as_slice(), &hours, &tenants, &costs])
            .await
            .map(drop)
    }

    /// Appends frames after a head, and returns the new head.
    async fn copy(
        &self,
        job_id: JobId,
        head: JournalHead,
        frames: Vec<ExportedFrame>,
    ) -> Result<JournalHead, StoreError> {
        let mut run = FrameRun::new(head);
        for ExportedFrame { raw, events, blobs } in frames {
            let mut packed = Vec::new();
            for blob in blobs {
                packed.push(PackedBlob::new(blob).await?);
            }
            run.push(PreparedFrame {
                header: raw.header,
                body: raw.body,
                events: events.into(),
                blobs: packed,
                needed: Vec::new(),
            });
            if run.after.head != raw.hash {
                return Err(mismatch_error(job_id));
            }
        }
        let after = run.after;
        let absent = batch::append(&self.db, NO_AUTHOR, &BTreeMap::from([(job_id, run)])).await?;
        if absent.is_empty() {
            Ok(after)
        } else {
            Err(mismatch_error(job_id))
        }
    }
}

fn mismatch_error(job_id: JobId) -> StoreError {
    let detail =
        format!("the database has a different journal of job {job_id}; migrate to an empty database");
    StoreError::Invalid { detail }
}
