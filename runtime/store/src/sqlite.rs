//! The `SQLite` implementation of the store port: startup, shutdown, and dispatch to the writer, projector and readers.
//!
//! ```text
//! append ──> encode, compress ──> queue ──> writer thread ──> journal.db   (synchronous=FULL)
//!                                               └─ announces ──> projector thread ──> views.db
//! read ────> waits for the projector ──> blocking pool ──> read-only connections to both
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::{JobId, NodeId, TenantId};
use anthill_contracts::job::event::Frame;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::ports::calls::{CallFilter, CallRow, OpenCallCounts};
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::store::{
    Append, ArtifactRow, AuditReport, BlobStore, Close, DurabilityFuture, JobFilter, JobRow, JournalSnapshot,
    JournalStore, Lease, Memo, ModelCosts, OpenJobs, ReadModels, ReclaimedStorage, ScrubDepth, StepRow,
    StoreError, TaskRow,
};
use futures::future::BoxFuture;
use rusqlite::Connection;

use crate::blob_cache::BlobCache;
use crate::change_feed::JobAppends;
use crate::encoding::encode_events;
use crate::journal::{FrameHeader, check_snapshot, reused_outputs};
use crate::metrics;
use crate::sqlite::blobs::BlobFolder;
use crate::sqlite::directory::{DirectoryLock, JOURNAL_FILE, VIEWS_FILE};
use crate::sqlite::failure::{StoreHealth, read_failure, stopped_error};
use crate::sqlite::integrity::IntegrityChecker;
use crate::sqlite::projector::{Projector, ProjectorQueue, ReadScope};
use crate::sqlite::readers::{ProjectionStatus, ReaderPool, StoreReader};
use crate::sqlite::sweep::Sweep;
use crate::sqlite::writer::{JournalWriter, PreparedAppend, WriteAck, WriteOp, WriterHandle, WriterPorts};

mod audit;
pub mod backup;
mod blobs;
mod clean_shutdown;
mod control;
mod creation;
pub(crate) mod directory;
mod export;
pub(crate) mod failure;
mod formats;
mod frames;
mod integrity;
mod knowledge;
mod leases;
mod options;
mod packing;
mod projector;
mod readers;
mod removed_costs;
mod schema;
mod sweep;
mod views;
mod writer;

pub use control::{ControlDb, verify_audit_log};
pub use export::{ExportedFrame, ExportedPage};
pub use integrity::{CheckStage, Damage, check_integrity};
pub use knowledge::KnowledgeDb;
pub use options::StoreOptions;
pub use schema::check_formats;

/// If an append's blobs total more bytes than this, they are compressed on the blocking pool instead of the caller's
/// thread.
const PREPARE_INLINE_BYTES_MAX: usize = 32 * 1024;

/// Delay before a removal is retried when the writer's queue is full.
const REMOVAL_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A store that keeps journals, blobs and projections in one data directory.
pub struct SqliteStore {
    readers: Arc<ReaderPool>,
    blob_folder: Arc<BlobFolder>,
    path: String,
    /// Allows one audit at a time, because an audit reads everything and must not starve other readers.
    audit_lock: tokio::sync::Mutex<()>,
    writable: Option<WritableStore>,
}

/// The state that only a writable store has.
struct WritableStore {
    writer: WriterHandle,
    inbox: Arc<ProjectorQueue>,
    blob_cache: Arc<BlobCache>,
    health: Arc<StoreHealth>,
    sweep_lock: tokio::sync::Mutex<()>,
    clock: Arc<dyn Clock>,
    checker: Arc<IntegrityChecker>,
    has_damaged_views: AtomicBool,
    /// Whether the store has passed a full check, and nothing has suggested corruption since. The check may have run in this
    /// process or before a clean shutdown.
    is_checked: AtomicBool,
    was_clean: bool,
    threads: Mutex<Option<StoreThreads>>,
}

/// The store's threads and directory lock. The field order ensures that the lock is dropped last.
struct StoreThreads {
    writer: JoinHandle<Connection>,
    projector: JoinHandle<Option<Connection>>,
    lock: DirectoryLock,
}

impl SqliteStore {
    /// Opens a data directory with an exclusive lock, creating it if necessary.
    pub fn open(dir: &Path, clock: Arc<dyn Clock>, options: StoreOptions) -> Result<Self, StoreError> {
        let mut lock = directory::lock_journal(dir)?;
        schema::check_format(formats::JOURNAL, &lock.path)?;
        schema::check_format(formats::VIEWS, &lock.path)?;
        creation::create(&lock.path, VIEWS_FILE, views::set_up)?;
        // Create the journal last, because readers take its presence to mean that the store exists.
        creation::create(&lock.path, JOURNAL_FILE, |conn| schema::migrate(conn, 0))?;
        directory::sync(&lock.path)?;
        lock.record_holder()?;
        let blob_folder = Arc::new(BlobFolder::new(&lock.path));
        blob_folder.remove_unfinished()?;
        let health = Arc::new(StoreHealth::default());
        let inbox = Arc::new(ProjectorQueue::new(options.project_linger));
        let readers_max = options.readers_max;
        let ports = WriterPorts {
            health: Arc::clone(&health),
            projector: Arc::clone(&inbox),
            clock: Arc::clone(&clock),
        };
        let stamp = clean_shutdown::journal_stamp(&lock.path);
        let (writer, handle) = JournalWriter::open(&lock.path, options, ports)?;
        let projector = Projector::open(
            &lock.path,
            stamp.as_deref(),
            Arc::clone(&inbox),
            Arc::clone(&clock),
        )?;
        let was_clean = projector.was_clean;
        let readers = Arc::new(ReaderPool::new(
            lock.path.clone(),
            readers_max,
            Arc::clone(&blob_folder),
        ));
        let path = lock.path.display().to_string();
        let threads = StoreThreads {
            writer: spawn("anthill-store-writer", &path, move || writer.run())?,
            projector: spawn("anthill-store-projector", &path, move || projector.run())?,
            lock,
        };
        tracing::info!(path, "the store is open");
        let owner = WritableStore {
            writer: handle,
            inbox,
            blob_cache: Arc::default(),
            health,
            sweep_lock: tokio::sync::Mutex::default(),
            clock,
            checker: Arc::default(),
            has_damaged_views: AtomicBool::new(false),
            is_checked: AtomicBool::new(was_clean),
            was_clean,
            threads: Mutex::new(Some(threads)),
        };
        Ok(Self {
            readers,
            blob_folder,
            path,
            audit_lock: tokio::sync::Mutex::default(),
            writable: Some(owner),
        })
    }

    /// Opens a data directory for reading, even while another process writes to it. Takes no lock and creates nothing.
    pub fn open_read_only(dir: &Path) -> Result<Self, StoreError> {
        let path = directory::find(dir)?;
        let blob_folder = Arc::new(BlobFolder::new(&path));
        let readers_max = StoreOptions::default().readers_max;
        let readers = Arc::new(ReaderPool::new(
            path.clone(),
            readers_max,
            Arc::clone(&blob_folder),
        ));
        readers.warm_up()?;
        schema::check_format(formats::VIEWS, &path)?;
        Ok(Self {
            readers,
            blob_folder,
            path: path.display().to_string(),
            audit_lock: tokio::sync::Mutex::default(),
            writable: None,
        })
    }

    /// Whether a data directory has a journal.
    pub fn is_at(dir: &Path) -> bool {
        directory::find(dir).is_ok()
    }

    /// Returns the error that stopped the store from accepting writes, if any.
    pub fn failure(&self) -> Option<StoreError> {
        self.writable.as_ref()?.health.check_original().err()
    }

    /// Runs one stage of an integrity check of the data directory, on dedicated connections. Closing the store aborts
    /// it with an error.
    pub async fn check(&self, stage: CheckStage) -> Result<Option<Damage>, StoreError> {
        let owner = self.writable()?;
        let checker = Arc::clone(&owner.checker);
        let readers = Arc::clone(&self.readers);
        let (damage, of_views) = run_blocking(move || {
            let damage = checker.check(readers.dir(), stage)?;
            let of_views = match (stage, &damage) {
                (CheckStage::Pages, None) => checker.check_pages(readers.dir(), VIEWS_FILE)?,
                _ => None,
            };
            Ok((damage, of_views))
        })
        .await?;
        owner
            .has_damaged_views
            .fetch_or(of_views.is_some(), Ordering::Relaxed);
        if damage.is_some() || stage == CheckStage::Contents {
            owner.is_checked.store(damage.is_none(), Ordering::Relaxed);
        }
        Ok(damage)
    }

    /// Whether the store was opened with a valid clean-shutdown marker. Only a large store that closes without known
    /// damage writes the marker, and any later change to the journal invalidates it.
    pub fn was_closed_cleanly(&self) -> bool {
        self.writable.as_ref().is_some_and(|owner| owner.was_clean)
    }

    /// Whether a check has found the projections damaged. Closing the store then discards them, and opening it rebuilds them.
    pub fn has_damaged_views(&self) -> bool {
        let owner = self.writable.as_ref();
        owner.is_some_and(|owner| owner.has_damaged_views.load(Ordering::Relaxed))
    }

    /// Returns whether a read has failed in a way that suggests corruption, and resets the flag. Only a
    /// [check](Self::check) can confirm it.
    pub fn take_suspicion(&self) -> bool {
        let is_suspect = self.readers.is_suspect.swap(false, Ordering::Relaxed);
        if let Some(owner) = &self.writable {
            owner.is_checked.fetch_and(!is_suspect, Ordering::Relaxed);
        }
        is_suspect
    }

    /// Waits until the projections are up to date. Returns `false` if they cannot be updated, in which case reads fall
    /// back to slowly folding the journal.
    pub async fn sync_projections(&self) -> bool {
        match &self.writable {
            Some(owner) => owner.inbox.wait_for_round().await,
            None => false,
        }
    }

    /// Waits until all previously enqueued writes are durable.
    pub async fn flush(&self) -> Result<(), StoreError> {
        self.write(WriteOp::Probe).await.map(drop)
    }

    /// Starts tracking appends for [`Self::take_appends`]. Jobs whose last frame was appended at or after `since` are marked
    /// as changed at once.
    pub async fn start_change_feed(&self, since: Timestamp) -> Result<(), StoreError> {
        let growth = &self.writable()?.inbox.change_feed;
        // Start tracking before the query, so that no append is missed in between.
        growth.start();
        growth.publish(self.changed_since(since).await?, &[]);
        Ok(())
    }

    /// Returns the jobs whose last frame was appended at or after `since`.
    pub async fn changed_since(&self, since: Timestamp) -> Result<Vec<JobId>, StoreError> {
        self.readers
            .run(move |reader| leases::changed_since(&reader.journal, since).map_err(read_failure))
            .await
    }

    /// Returns the jobs appended to since the last call, or `None` on the first call or if there were too many.
    pub fn take_changed(&self) -> Option<BTreeSet<JobId>> {
        self.writable.as_ref()?.inbox.change_feed.take_ids()
    }

    /// Waits until a job has been appended to since the last call of [`Self::take_appends`].
    pub async fn wait_for_appends(&self) {
        match &self.writable {
            Some(owner) => owner.inbox.change_feed.wait().await,
            None => std::future::pending().await,
        }
    }

    /// Returns the jobs appended to since the last call, with their new frames if these are still in memory.
    pub fn take_appends(&self) -> JobAppends {
        let owner = self.writable.as_ref();
        owner.map_or_default(|owner| owner.inbox.change_feed.take())
    }

    /// Returns the bytes that the journal database uses, which [`StoreOptions::database_bytes_max`] limits.
    pub async fn database_bytes(&self) -> Result<u64, StoreError> {
        let counting = self
            .readers
            .run(|reader| schema::database_bytes(&reader.journal).map_err(read_failure));
        counting.await
    }

    /// Returns the jobs that have a journal, except those with a corrupt lease.
    pub async fn job_ids(&self) -> Result<BTreeSet<JobId>, StoreError> {
        let leases = self.readers.run(StoreReader::leases_with_frames).await?;
        Ok(leases.iter().map(|lease| lease.job_id).collect())
    }

    pub(crate) async fn tenants(&self) -> Result<BTreeSet<TenantId>, StoreError> {
        self.readers.run(StoreReader::tenants).await
    }

    pub(crate) async fn jobs_without_journal(&self, jobs: Vec<JobId>) -> Result<BTreeSet<JobId>, StoreError> {
        let reading = self.readers.run(move |reader| {
            let is_missing = |job_id: &JobId| {
                leases::load(&reader.journal, *job_id)
                    .is_ok_and(|lease| lease.is_none_or(|lease| lease.head.last_seq == 0))
            };
            Ok(jobs.iter().copied().filter(is_missing).collect())
        });
        reading.await
    }

    fn writable(&self) -> Result<&WritableStore, StoreError> {
        self.writable.as_ref().ok_or_else(|| StoreError::NotWritable {
            path: self.path.clone(),
            detail: "it was opened read-only".to_owned(),
        })
    }

    /// Encodes an append before it is queued, so that the writer thread only has to write.
    async fn prepare(&self, append: Append) -> Result<PreparedAppend, StoreError> {
        let folder = Arc::clone(&self.blob_folder);
        if is_prepared_inline(&append.blobs) {
            return prepare(&folder, &append);
        }
        run_blocking(move || prepare(&folder, &append)).await
    }

    async fn write(&self, op: WriteOp) -> Result<WriteAck, StoreError> {
        self.writable()?.writer.submit(op).await
    }

    /// Records costs that belong to no job. They are stored in the same table as the costs of removed jobs.
    pub(crate) async fn add_costs(&self, costs: views::HourlyCosts) -> Result<(), StoreError> {
        self.write_low_priority(|| WriteOp::AddCosts(costs.clone())).await
    }

    /// Erases deleted data from the journal and projection files.
    pub(crate) async fn scrub(&self, depth: ScrubDepth) -> Result<(), StoreError> {
        let journal = self.write(WriteOp::Scrub(depth)).await;
        self.writable()?.inbox.scrub(depth).await.and(journal.map(drop))
    }

    /// Opens a sweep, which scans the journals for space that can be freed.
    async fn open_sweep(&self) -> Result<Sweep, StoreError> {
        let readers = Arc::clone(&self.readers);
        let folder = Arc::clone(&self.blob_folder);
        run_blocking(move || Sweep::open(readers.dir(), folder)).await
    }

    /// Submits a removal to the writer. While the queue is full, waits and retries so that appends take priority.
    async fn write_low_priority(
        &self,
        removal: impl Fn() -> WriteOp + Send + Sync,
    ) -> Result<(), StoreError> {
        loop {
            match self.write(removal()).await {
                Err(StoreError::Busy { .. }) => tokio::time::sleep(REMOVAL_RETRY_DELAY).await,
                removed => return removed.map(drop),
            }
        }
    }

    /// Waits for the projector, if there is one, and returns whether the projections are known to be current.
    async fn wait_for_projector(&self, scope: ReadScope) -> ProjectionStatus {
        let caught_up = match &self.writable {
            Some(owner) => owner.inbox.wait_until_current(scope).await,
            None => false,
        };
        if caught_up {
            ProjectionStatus::CaughtUp
        } else {
            ProjectionStatus::MaybeStale
        }
    }
}

impl Drop for SqliteStore {
    fn drop(&mut self) {
        // The failure has been logged. A caller that needs to handle it calls `close` itself.
        let _ = self.close();
    }
}

impl Close for SqliteStore {
    fn close(&self) -> Result<(), StoreError> {
        self.readers.close();
        let Some(owner) = &self.writable else {
            return Ok(());
        };
        owner.checker.cancel();
        self.blob_folder.close();
        owner.blob_cache.clear();
        owner.inbox.tails.clear();
        owner.writer.close();
        let threads = owner
            .threads
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        let Some(StoreThreads {
            writer,
            projector,
            lock,
        }) = threads
        else {
            return owner.health.check_original();
        };
        let journal = writer.join();
        if journal.is_err() {
            owner
                .health
                .stop(stopped_error("the writer thread panicked".to_owned()));
            owner.inbox.close();
        }
        let views = projector.join().unwrap_or_else(|_| {
            tracing::error!("the projector thread panicked");
            None
        });
        drop(journal);
        let is_sound = owner.health.check_original().is_ok()
            && !self.take_suspicion()
            && owner.is_checked.load(Ordering::Relaxed);
        if let Some(views) = views.filter(|_| is_sound)
            && let Err(error) = clean_shutdown::mark(&views, &lock.path)
        {
            tracing::warn!(%error, "cannot record the clean shutdown, so the next start reads all jobs");
        }
        if self.has_damaged_views() {
            projector::remove_tables(&lock.path);
        }
        tracing::info!(path = self.path, "the store is closed");
        drop(lock);
        owner.health.check_original()
    }
}

impl JournalStore for SqliteStore {
    fn take_lease(&self, job_id: JobId, holder: NodeId) -> BoxFuture<'_, Result<Lease, StoreError>> {
        Box::pin(async move {
            match self.write(WriteOp::TakeLease { job_id, holder }).await? {
                WriteAck::Leased(lease) => Ok(lease),
                WriteAck::Done => unreachable!("a lease is answered with a lease"),
            }
        })
    }

    fn enqueue(&self, append: Append) -> BoxFuture<'_, Result<DurabilityFuture, StoreError>> {
        Box::pin(async move {
            let owner = self.writable()?;
            owner.health.check()?;
            let recent = Arc::clone(&owner.blob_cache);
            let blobs = append.blobs.clone();
            let prepared = self
                .prepare(append)
                .await
                .inspect_err(|error| stop_unless_invalid(&owner.health, error))?;
            let work = WriteOp::Append(prepared);
            let durable = owner.writer.enqueue(work)?;
            Ok(Box::pin(async move { durable.await.map(|_| recent.insert(blobs)) }) as DurabilityFuture)
        })
    }

    fn frames(
        &self,
        job_id: JobId,
        from_seq: u64,
        frames_max: usize,
    ) -> BoxFuture<'_, Result<Vec<Frame>, StoreError>> {
        Box::pin(async move {
            let tails = self.writable.as_ref().map(|owner| &owner.inbox.tails);
            if let Some(frames) = tails.and_then(|tails| tails.take(job_id, from_seq, frames_max)) {
                return Ok(frames);
            }
            let reading = self
                .readers
                .run(move |reader| reader.frames(job_id, from_seq, frames_max));
            let frames = reading.await?;
            if let Some(tails) = tails.filter(|_| (1..frames_max).contains(&frames.len())) {
                tails.follow(job_id);
            }
            Ok(frames)
        })
    }

    fn put_snapshot(
        &self,
        job_id: JobId,
        snapshot: JournalSnapshot,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            check_snapshot(&snapshot)?;
            self.write(WriteOp::PutSnapshot { job_id, snapshot })
                .await
                .map(drop)
        })
    }

    fn snapshot(&self, job_id: JobId) -> BoxFuture<'_, Result<Option<JournalSnapshot>, StoreError>> {
        Box::pin(self.readers.run(move |reader| reader.snapshot(job_id)))
    }

    fn verify(&self, job_id: Option<JobId>) -> BoxFuture<'_, Result<AuditReport, StoreError>> {
        Box::pin(async move {
            let _turn = self.audit_lock.lock().await;
            // Dropping this future drops the token, which stops the audit. It could otherwise delay process exit by
            // minutes.
            let caller = Arc::new(());
            let waiting = Arc::downgrade(&caller);
            let walking = self
                .readers
                .run(move |reader| audit::verify(reader, job_id, &|| waiting.strong_count() > 0));
            let report = walking.await;
            drop(caller);
            let has_flaws = report.as_ref().is_ok_and(|report| !report.flaws.is_empty());
            self.readers.is_suspect.fetch_or(has_flaws, Ordering::Relaxed);
            report
        })
    }

    fn remove(&self, job_id: JobId, last_seq: u64) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            // Budgets count spending from the start of the month.
            let since = self.writable()?.clock.now().start_of_month();
            let looking = self.readers.run(move |reader| {
                // Report a corrupt row here, because it would stop the writer.
                leases::load(&reader.journal, job_id)?;
                reader.check_not_newer(job_id)?;
                Ok(reader.costs(job_id, since))
            });
            let costs = looking.await?;
            let removal = || WriteOp::Remove {
                job_id,
                last_seq,
                costs: costs.clone(),
            };
            self.write_low_priority(removal).await?;
            ::metrics::counter!(metrics::REMOVED_JOBS).increment(1);
            Ok(())
        })
    }
}

impl BlobStore for SqliteStore {
    fn blob(&self, digest: Digest) -> BoxFuture<'_, Result<Blob, StoreError>> {
        let recent = self
            .writable
            .as_ref()
            .and_then(|owner| owner.blob_cache.get(digest));
        match recent {
            Some(blob) => Box::pin(std::future::ready(Ok(blob))),
            None => Box::pin(self.readers.run(move |reader| reader.blob(digest))),
        }
    }

    fn sweep(&self) -> BoxFuture<'_, Result<ReclaimedStorage, StoreError>> {
        Box::pin(async move {
            let owner = self.writable()?;
            // Sweeps must not overlap: each would treat the blobs that the other has listed as still
            // referenced.
            let _turn = owner.sweep_lock.lock().await;
            let mut sweep = self.open_sweep().await?;
            loop {
                let looking = run_blocking(move || {
                    let piece = sweep.next_batch()?;
                    Ok((sweep, piece))
                });
                let (looked, piece) = looking.await?;
                sweep = looked;
                let Some(piece) = piece else { break };
                self.write_low_priority(|| WriteOp::Sweep(piece.clone())).await?;
            }
            // Deleted blobs must not remain in the cache.
            owner.blob_cache.clear();
            let freed = run_blocking(move || sweep.finish()).await?;
            ::metrics::counter!(metrics::REMOVED_BYTES).increment(freed.bytes);
            Ok(freed)
        })
    }

    fn would_free(&self, jobs: Vec<JobId>) -> BoxFuture<'_, Result<ReclaimedStorage, StoreError>> {
        Box::pin(async move {
            let sweep = self.open_sweep().await?;
            run_blocking(move || sweep.would_free(&jobs)).await
        })
    }
}

impl ReadModels for SqliteStore {
    fn memo(
        &self,
        asker: JobId,
        tenant: TenantId,
        key: Digest,
    ) -> BoxFuture<'_, Result<Option<Memo>, StoreError>> {
        Box::pin(async move {
            let tables = self.wait_for_projector(ReadScope::Memo { asker, key }).await;
            self.readers
                .run(move |reader| reader.memo(&tenant, key, tables))
                .await
        })
    }

    fn jobs(&self, filter: JobFilter) -> BoxFuture<'_, Result<Vec<JobRow>, StoreError>> {
        Box::pin(async move {
            let tables = self.wait_for_projector(ReadScope::All).await;
            self.readers.run(move |reader| reader.jobs(&filter, tables)).await
        })
    }

    fn job(&self, job_id: JobId) -> BoxFuture<'_, Result<Option<JobRow>, StoreError>> {
        Box::pin(async move {
            let tables = self.wait_for_projector(ReadScope::Job(job_id)).await;
            self.readers.run(move |reader| reader.job(job_id, tables)).await
        })
    }

    fn plan(&self, job_id: JobId) -> BoxFuture<'_, Result<Plan, StoreError>> {
        Box::pin(async move {
            let tables = self.wait_for_projector(ReadScope::Job(job_id)).await;
            self.readers.run(move |reader| reader.plan(job_id, tables)).await
        })
    }

    fn tasks_at(
        &self,
        job_id: JobId,
        positions: Range<u64>,
    ) -> BoxFuture<'_, Result<Vec<TaskRow>, StoreError>> {
        Box::pin(async move {
            let tables = self.wait_for_projector(ReadScope::Job(job_id)).await;
            self.readers
                .run(move |reader| reader.tasks((job_id, &positions), tables))
                .await
        })
    }

    fn steps_at(
        &self,
        job_id: JobId,
        positions: Range<u64>,
    ) -> BoxFuture<'_, Result<Vec<StepRow>, StoreError>> {
        Box::pin(async move {
            let tables = self.wait_for_projector(ReadScope::Job(job_id)).await;
            self.readers
                .run(move |reader| reader.steps((job_id, &positions), tables))
                .await
        })
    }

    fn artifacts_at(
        &self,
        job_id: JobId,
        positions: Range<u64>,
    ) -> BoxFuture<'_, Result<Vec<ArtifactRow>, StoreError>> {
        Box::pin(async move {
            let tables = self.wait_for_projector(ReadScope::Job(job_id)).await;
            self.readers
                .run(move |reader| reader.artifacts((job_id, &positions), tables))
                .await
        })
    }

    fn calls(&self, filter: CallFilter) -> BoxFuture<'_, Result<Vec<CallRow>, StoreError>> {
        Box::pin(async move {
            let tables = self
                .wait_for_projector(filter.job_id.map_or(ReadScope::All, ReadScope::Job))
                .await;
            self.readers.run(move |reader| reader.calls(filter, tables)).await
        })
    }

    fn open_calls(&self) -> BoxFuture<'_, Result<BTreeMap<TenantId, OpenCallCounts>, StoreError>> {
        Box::pin(async move {
            let tables = self.wait_for_projector(ReadScope::All).await;
            self.readers.run(move |reader| reader.open_calls(tables)).await
        })
    }

    fn spent(&self, since: Timestamp) -> BoxFuture<'_, Result<BTreeMap<TenantId, ModelCosts>, StoreError>> {
        Box::pin(async move {
            let tables = self.wait_for_projector(ReadScope::All).await;
            self.readers.run(move |reader| reader.spent(since, tables)).await
        })
    }

    fn open_jobs(&self) -> BoxFuture<'_, Result<OpenJobs, StoreError>> {
        Box::pin(self.readers.run(StoreReader::open_jobs))
    }

    fn total_size(&self, tenant: TenantId) -> BoxFuture<'_, Result<(u64, u64), StoreError>> {
        Box::pin(self.readers.run(move |reader| reader.total_size(&tenant)))
    }

    fn sizes(&self, tenant: TenantId) -> BoxFuture<'_, Result<BTreeMap<JobId, u64>, StoreError>> {
        Box::pin(self.readers.run(move |reader| reader.sizes(&tenant)))
    }
}

/// Whether these blobs are small enough to compress on the caller's thread.
fn is_prepared_inline(blobs: &[Blob]) -> bool {
    let bytes: usize = blobs.iter().map(|blob| blob.bytes().len()).sum();
    bytes <= PREPARE_INLINE_BYTES_MAX
}

fn prepare(folder: &BlobFolder, append: &Append) -> Result<PreparedAppend, StoreError> {
    let header = FrameHeader::from_append(append)?;
    let body = encode_events(&append.events)?;
    // The first frame includes the bundle, which many jobs share.
    let is_shared = append.seq == 1 && !append.events.iter().any(JobEvent::brings_workspace);
    let blobs = append
        .blobs
        .iter()
        .map(|blob| {
            if is_shared {
                folder.prepare_shared(blob)
            } else {
                folder.prepare(blob)
            }
        })
        .collect::<Result<_, _>>()?;
    Ok(PreparedAppend {
        header,
        packed: packing::pack_frame(&body),
        body,
        events: Arc::clone(&append.events),
        blobs,
        reused_outputs: reused_outputs(append),
    })
}

/// Runs disk I/O on the blocking pool.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    let worked = tokio::task::spawn_blocking(work).await;
    worked.unwrap_or_else(|error| Err(stopped_error(error.to_string())))
}

/// Stops the store unless `error` only reports invalid input. Failing to persist a blob counts as a failed write.
fn stop_unless_invalid(health: &StoreHealth, error: &StoreError) {
    if !matches!(error, StoreError::Invalid { .. }) {
        health.stop(error.clone());
    }
}

fn spawn<T: Send + 'static>(
    name: &str,
    path: &str,
    body: impl FnOnce() -> T + Send + 'static,
) -> Result<JoinHandle<T>, StoreError> {
    let spawned = std::thread::Builder::new().name(name.to_owned()).spawn(body);
    spawned.map_err(|error| StoreError::NotWritable {
        path: path.to_owned(),
        detail: error.to_string(),
    })
}

// Former names, for backward compatibility.
#[doc(hidden)]
impl SqliteStore {
    pub async fn projects(&self) -> bool {
        self.sync_projections().await
    }

    pub async fn writes(&self) -> Result<(), StoreError> {
        self.flush().await
    }

    pub async fn follow(&self, since: Timestamp) -> Result<(), StoreError> {
        self.start_change_feed(since).await
    }

    pub async fn grows(&self) {
        self.wait_for_appends().await;
    }

    pub fn grown(&self) -> JobAppends {
        self.take_appends()
    }
}

#[cfg(test)]
mod tests;
