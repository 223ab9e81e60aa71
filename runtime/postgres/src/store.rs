//! Journals, blobs and read models in the database that the nodes of a cluster share.
//!
//! ```text
//! append ──> encode, compress ──> queue ──> writer ──> anthill.append ──> backlog ──> projector ──> anthill.project
//! read ────> has the projector catch up with the jobs in anthill.unprojected ──> tables
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::{JobId, NodeId, TenantId};
use anthill_contracts::job::event::{BASE_FORMAT, Frame};
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::cluster::StoreFuture;
use anthill_contracts::ports::store::{
    Append, AuditReport, BlobStore, Close, DurabilityFuture, JournalSnapshot, JournalStore, Lease,
    ModelCosts, ReclaimedStorage, StoreError,
};
use anthill_store::journal::{AppendRejection, FrameHeader, reused_outputs};
use anthill_store::metrics::{REMOVED_BYTES, REMOVED_JOBS};
use anthill_store::{Engine, JobAppends, encode_events};
use futures::future::BoxFuture;
use metrics::counter;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tracing::warn;

use self::batch::PreparedFrame;
use self::blobs::PackedBlob;
use self::projector::{ProjectionFailures, ProjectionRequest, Projector};
use self::writer::{AppendQueue, PgWriter, PgWriterState};
use crate::Database;
use crate::columns::{self, bigint, job_id_param, read_u64, single_row};

mod audit;
mod backlog;
mod batch;
mod blobs;
mod frames;
mod heads;
mod import;
mod projector;
#[cfg(test)]
mod rates;
mod rows;
mod views;
mod writer;

/// Capacity of the projector's request queue. Further readers wait.
const REQUESTS_MAX: usize = 1024;

/// Maximum number of files in the bundle file cache, and maximum size of each.
const BUNDLE_FILES_MAX: usize = 256;
const BUNDLE_FILE_BYTES_MAX: usize = 64 * 1024;

/// A handle to the store. Appends wait through an outage on every handle; other calls wait only if the handle is
/// [patient](Self::patient). The writer and the projector stop when the last handle is dropped.
#[derive(Clone)]
pub struct PgStore {
    db: Database,
    shared: Arc<PgStoreInner>,
}

struct PgStoreInner {
    /// The database handles that wait out an outage: one for callers, and one for the writer.
    patient: [Database; 2],
    clock: Arc<dyn Clock>,
    /// The id that marks the frames written by this node. It stays the same across restarts.
    author: i64,
    writer_state: Arc<PgWriterState>,
    queue: AppendQueue,
    requests: mpsc::Sender<ProjectionRequest>,
    /// A cache of compressed bundle files, because the first frame of every job includes its bundle's files again.
    bundle_files: Mutex<BTreeMap<Digest, PackedBlob>>,
    _tasks: JoinSet<()>,
}

impl PgStore {
    /// Starts this node's writer and projector on the current runtime. `db` must not come from `Database::patient`.
    pub fn open(db: &Database, clock: Arc<dyn Clock>, node_name: &str) -> Self {
        let digest = Digest::of(node_name.as_bytes());
        let author = i64::from_le_bytes(std::array::from_fn(|index| digest.as_bytes()[index]));
        let writer_state = Arc::<PgWriterState>::default();
        let (queue, queued) = AppendQueue::new();
        let (requests, requested) = mpsc::channel(REQUESTS_MAX);
        let writer = PgWriter {
            db: db.with_reserved_pool().patient(),
            clock: Arc::clone(&clock),
            author,
            written: Arc::clone(&writer_state),
        };
        let patient = [db.patient(), writer.db.clone()];
        let mut tasks = JoinSet::new();
        tasks.spawn(writer.run(queued));
        tasks.spawn(
            Projector::new(db.clone(), Arc::clone(&clock), Arc::clone(&writer_state.backlog)).run(requested),
        );
        let shared = PgStoreInner {
            patient,
            clock,
            author,
            writer_state,
            queue,
            requests,
            bundle_files: Mutex::default(),
            _tasks: tasks,
        };
        Self {
            db: db.clone(),
            shared: Arc::new(shared),
        }
    }

    /// Returns a handle whose calls wait out a database outage, unless the store is closed first.
    #[must_use]
    pub fn patient(&self) -> Self {
        Self {
            db: self.shared.patient[0].clone(),
            shared: Arc::clone(&self.shared),
        }
    }

    /// Waits until the read models include all current frames of these jobs.
    async fn project(&self, jobs: Vec<JobId>) -> Result<ProjectionFailures, StoreError> {
        let stopped = || StoreError::Stopped {
            detail: "the projector has ended".to_owned(),
        };
        let request = || async {
            let (reply, outcome) = oneshot::channel();
            let request = ProjectionRequest {
                jobs: jobs.clone(),
                reply,
            };
            self.shared.requests.send(request).await.map_err(|_| stopped())?;
            outcome.await.map_err(|_| stopped())?
        };
        self.db.retry(request).await
    }

    async fn prepare(&self, append: Append) -> Result<PreparedFrame, StoreError> {
        let header = FrameHeader::from_append(&append)?;
        let needed = reused_outputs(&append);
        let files = || {
            self.shared
                .bundle_files
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        let mut blobs = Vec::new();
        for blob in append.blobs {
            let is_cached = header.seq == 1 && blob.bytes().len() <= BUNDLE_FILE_BYTES_MAX;
            if let Some(packed) = is_cached.then(|| files().get(&blob.digest()).cloned()).flatten() {
                blobs.push(packed);
                continue;
            }
            let packed = PackedBlob::new(blob).await?;
            if is_cached {
                let mut files = files();
                if files.len() >= BUNDLE_FILES_MAX {
                    files.clear();
                }
                files.insert(packed.blob.digest(), packed.clone());
            }
            blobs.push(packed);
        }
        let body = encode_events(&append.events)?;
        // Job admission already rejects features that need a newer format. This check keeps a feature that
        // admission missed from breaking older nodes.
        if body[0] > BASE_FORMAT && body[0] > self.shared.patient[0].active_format().await? {
            let detail = format!("format {} is not active: run `anthill node finalize`", body[0]);
            return Err(StoreError::Invalid { detail });
        }
        Ok(PreparedFrame {
            header,
            body,
            events: append.events,
            blobs,
            needed,
        })
    }
}

impl Close for PgStore {
    /// Rejects further appends and stops all waiting for the database. It does not block; use [`Engine::flush`] to
    /// wait for the queue.
    fn close(&self) -> Result<(), StoreError> {
        self.shared.queue.close();
        self.shared.patient.iter().for_each(Database::make_prompt);
        Ok(())
    }
}

impl JournalStore for PgStore {
    fn take_lease(&self, job_id: JobId, holder: NodeId) -> StoreFuture<'_, Lease> {
        let PgStoreInner {
            writer_state, clock, ..
        } = &*self.shared;
        Box::pin(
            writer_state
                .heads
                .take_lease(&self.db, job_id, holder, clock.now()),
        )
    }

    fn enqueue(&self, append: Append) -> StoreFuture<'_, DurabilityFuture> {
        Box::pin(async move { self.shared.queue.push(Some(self.prepare(append).await?)).await })
    }

    fn frames(&self, job_id: JobId, from_seq: u64, frames_max: usize) -> StoreFuture<'_, Vec<Frame>> {
        Box::pin(frames::read(&self.db, job_id, from_seq, frames_max))
    }

    fn put_snapshot(&self, job_id: JobId, snapshot: JournalSnapshot) -> StoreFuture<'_, ()> {
        Box::pin(async move { frames::put_snapshot(&self.db, job_id, &snapshot).await })
    }

    fn snapshot(&self, job_id: JobId) -> StoreFuture<'_, Option<JournalSnapshot>> {
        Box::pin(async move {
            match frames::snapshot(&self.db, job_id).await {
                Err(error @ StoreError::Corrupt { .. }) => {
                    warn!(%job_id, %error, "ignoring a damaged snapshot");
                    Ok(None)
                }
                outcome => outcome,
            }
        })
    }

    fn verify(&self, job_id: Option<JobId>) -> StoreFuture<'_, AuditReport> {
        Box::pin(audit::verify(&self.db, job_id))
    }

    fn remove(&self, job_id: JobId, last_seq: u64) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            // Project first, because the record of the job's spending outlives the job and must be complete.
            // A damaged journal is removed anyway.
            if let Some(error @ StoreError::TooNew { .. }) = self.project(vec![job_id]).await?.remove(&job_id)
            {
                return Err(error);
            }
            let rows = self
                .db
                .query(
                    "SELECT anthill.remove_job($1, $2)",
                    &[&job_id_param(&job_id), &bigint(last_seq)],
                )
                .await?;
            let last = single_row(&rows)
                .get::<_, Option<i64>>(0)
                .ok_or(StoreError::NoJob { job_id })?
                .cast_unsigned();
            if last != last_seq {
                return Err(AppendRejection::OutOfOrder { last }.into_store_error(job_id, 0, last_seq));
            }
            self.shared.writer_state.heads.forget(job_id);
            counter!(REMOVED_JOBS).increment(1);
            Ok(())
        })
    }
}

impl BlobStore for PgStore {
    fn blob(&self, digest: Digest) -> StoreFuture<'_, Blob> {
        match self.shared.writer_state.recent.get(digest) {
            Some(blob) => Box::pin(std::future::ready(Ok(blob))),
            None => Box::pin(blobs::read(&self.db, digest)),
        }
    }

    fn sweep(&self) -> StoreFuture<'_, ReclaimedStorage> {
        Box::pin(async move {
            let freed = blobs::sweep(&self.db, self.shared.clock.now().start_of_month()).await?;
            self.shared.writer_state.recent.clear();
            counter!(REMOVED_BYTES).increment(freed.bytes);
            Ok(freed)
        })
    }

    fn would_free(&self, jobs: Vec<JobId>) -> StoreFuture<'_, ReclaimedStorage> {
        Box::pin(async move { blobs::would_free(&self.db, &jobs).await })
    }
}

impl Engine for PgStore {
    fn add_costs(&self, hour: Timestamp, tenant: TenantId, costs: ModelCosts) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            let sql = "INSERT INTO anthill.spending AS s VALUES ('', $1, $2, $3::text::numeric[])
                       ON CONFLICT (job_id, hour, tenant) DO UPDATE SET costs = anthill.add_costs(s.costs, excluded.costs)";
            let costs = rows::costs_array(costs);
            self.db
                .execute(sql, &[&bigint(hour.0), &tenant.as_str(), &costs.as_str()])
                .await
                .map(drop)
        })
    }

    fn failure(&self) -> Option<StoreError> {
        let has_ended = self.shared.queue.has_writer_ended() || self.shared.requests.is_closed();
        has_ended.then(|| StoreError::Stopped {
            detail: "its writer or its projector has panicked".to_owned(),
        })
    }

    fn sync_projections(&self) -> BoxFuture<'_, bool> {
        // An outage is not a failure here, because the projector recovers from it.
        Box::pin(async move {
            let outcome = self.project(self.shared.writer_state.backlog.jobs()).await;
            !matches!(outcome, Err(StoreError::Stopped { .. }))
        })
    }

    fn flush(&self) -> StoreFuture<'_, ()> {
        Box::pin(async move { self.shared.queue.push(None).await?.await })
    }

    fn start_change_feed(&self, since: Timestamp) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            let growth = &self.shared.writer_state.growth;
            growth.start();
            let sql = "SELECT job_id FROM (SELECT job_id FROM anthill.journals WHERE at >= $1 UNION TABLE anthill.unprojected) j
                       WHERE (SELECT true FROM anthill.frames f WHERE f.job_id = j.job_id AND at >= $1 AND author = $2 LIMIT 1)";
            let rows = self
                .db
                .query(sql, &[&bigint(since.0), &self.shared.author])
                .await?;
            let jobs: Result<Vec<_>, _> = rows.iter().map(|row| columns::job_id(row, 0)).collect();
            growth.publish(jobs?, &[]);
            Ok(())
        })
    }

    fn wait_for_appends(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.shared.writer_state.growth.wait())
    }

    fn take_appends(&self) -> JobAppends {
        self.shared.writer_state.growth.take()
    }

    fn changed_since(&self, since: Timestamp) -> StoreFuture<'_, Vec<(JobId, Option<u64>)>> {
        Box::pin(async move {
            let sql = "SELECT * FROM anthill.changed_since($1)";
            let rows = self.db.query(sql, &[&bigint(since.0)]).await?;
            let seqs = rows
                .iter()
                .map(|row| row.get::<_, Option<i64>>(1).map(i64::cast_unsigned));
            let jobs = rows.iter().zip(seqs);
            jobs.map(|(row, seq)| Ok((columns::job_id(row, 0)?, seq)))
                .collect()
        })
    }

    fn foreign_frames(&self, job_id: JobId, seqs: Range<u64>) -> StoreFuture<'_, BTreeSet<u64>> {
        Box::pin(async move {
            let sql = "SELECT seq FROM anthill.frames WHERE job_id = $1 AND seq >= $2 AND seq < $3 AND author <> $4";
            let start = bigint(seqs.start);
            let end = bigint(seqs.end);
            let rows = self
                .db
                .query(sql, &[&job_id_param(&job_id), &start, &end, &self.shared.author])
                .await?;
            Ok(rows.iter().map(|row| read_u64(row, 0)).collect())
        })
    }

    fn tenants(&self) -> StoreFuture<'_, BTreeSet<TenantId>> {
        Box::pin(async move {
            let sql = "SELECT DISTINCT tenant FROM anthill.journals WHERE tenant IS NOT NULL";
            let rows = self.db.query(sql, &[]).await?;
            Ok(rows
                .iter()
                .filter_map(|row| row.get::<_, &str>(0).parse().ok())
                .collect())
        })
    }

    fn jobs_without_journal(&self, jobs: Vec<JobId>) -> StoreFuture<'_, BTreeSet<JobId>> {
        Box::pin(async move {
            let sql = "SELECT unnest($1) EXCEPT SELECT job_id FROM anthill.journals WHERE job_id = ANY ($1) AND seq > 0
                       EXCEPT SELECT job_id FROM anthill.frames WHERE job_id = ANY ($1) AND seq = 1";
            let rows = self
                .db
                .query(sql, &[&columns::array_param(&jobs, job_id_param)])
                .await?;
            rows.iter().map(|row| columns::job_id(row, 0)).collect()
        })
    }
}

#[cfg(test)]
mod tests;
