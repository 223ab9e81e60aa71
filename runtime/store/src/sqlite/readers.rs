//! A small pool of read-only connections, and queries whose results do not depend on the projector's
//! progress. The one exception is a memo lookup, which may miss work that the requesting job has just
//! finished.
//!
//! In the writing process, a read has already waited for the projector and trusts the tables. Any other read, from a
//! second process or after a projector failure, compares the cursor with the journal head, and folds a lagging job's
//! journal in memory. That costs one pass over the journal and is always correct.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::event::Frame;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::{
    ArtifactRow, JobFilter, JobRow, JournalSnapshot, Memo, ModelCosts, OpenJobs, StepRow, StoreError, TaskRow,
};
use rusqlite::{Connection, OptionalExtension};
use tokio::sync::Semaphore;

use crate::fold::{JobFold, MemoEntry, ProjectionDelta, join_reviews};
use crate::journal::snapshot_hash;
use crate::listing::jobs_max;
use crate::sqlite::blobs::{self, BlobFolder};
use crate::sqlite::failure::{read_failure, stopped_error};
use crate::sqlite::leases::{self, LeaseRow};
use crate::sqlite::removed_costs;
use crate::sqlite::views::{HourlyCosts, RowRange};
use crate::sqlite::{frames, schema, views};

mod calls;

/// Whether the projections are known to contain everything that a read must see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProjectionStatus {
    CaughtUp,
    /// The projections may be stale, corrupt or missing.
    MaybeStale,
}

/// A pool of read-only connections.
#[derive(Debug)]
pub(crate) struct ReaderPool {
    dir: PathBuf,
    permits: Semaphore,
    idle: Mutex<Vec<StoreReader>>,
    closed: AtomicBool,
    folder: Arc<BlobFolder>,
    /// Set when a read fails in a way that suggests damage.
    pub(crate) is_suspect: AtomicBool,
}

impl ReaderPool {
    pub(crate) fn new(dir: PathBuf, readers_max: usize, folder: Arc<BlobFolder>) -> Self {
        let permits = Semaphore::new(readers_max.max(1));
        Self {
            dir,
            permits,
            idle: Mutex::default(),
            closed: AtomicBool::new(false),
            is_suspect: AtomicBool::new(false),
            folder,
        }
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Runs a read on the blocking pool.
    pub(crate) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&StoreReader) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let _permit = self.permits.acquire().await.map_err(|_| closed_error())?;
        let pool = Arc::clone(self);
        let task = tokio::task::spawn_blocking(move || {
            let reader = pool.take()?;
            let answer = read(&reader);
            pool.put_back(reader);
            answer
        });
        let answer = task.await.unwrap_or_else(|_| Err(closed_error()));
        if matches!(
            answer,
            Err(StoreError::Corrupt { .. } | StoreError::NoBlob { .. })
        ) {
            self.is_suspect.store(true, Ordering::Relaxed);
        }
        answer
    }

    /// Closes the idle connections and rejects further reads.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
        self.permits.close();
        self.lock().clear();
    }

    /// Opens one reader and adds it to the pool, so that an unreadable directory is detected immediately.
    pub(crate) fn warm_up(&self) -> Result<(), StoreError> {
        let reader = self.take()?;
        self.put_back(reader);
        Ok(())
    }

    fn take(&self) -> Result<StoreReader, StoreError> {
        let idle = self.lock().pop();
        match idle {
            Some(reader) => Ok(reader),
            None => StoreReader::open(&self.dir, Arc::clone(&self.folder)),
        }
    }

    fn put_back(&self, reader: StoreReader) {
        let mut idle = self.lock();
        if !self.closed.load(Ordering::SeqCst) {
            idle.push(reader);
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<StoreReader>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn closed_error() -> StoreError {
    StoreError::Stopped {
        detail: "the store is closed".to_owned(),
    }
}

/// A pair of read-only connections, to the journal and the projections.
#[derive(Debug)]
pub(crate) struct StoreReader {
    pub(crate) journal: Connection,
    pub(crate) folder: Arc<BlobFolder>,
    views: Option<Connection>,
}

/// A whole journal, folded in memory.
struct FoldedJournal {
    fold: JobFold,
    delta: ProjectionDelta,
}

impl StoreReader {
    pub(crate) fn open(dir: &Path, folder: Arc<BlobFolder>) -> Result<Self, StoreError> {
        let journal = schema::open_journal_read_only(dir)?;
        let views = schema::open_views_read_only(dir)
            .ok()
            .filter(views::has_current_schema);
        Ok(Self {
            journal,
            folder,
            views,
        })
    }

    /// Returns up to `frames_max` frames, starting at sequence number `from`.
    pub(crate) fn frames(
        &self,
        job_id: JobId,
        from: u64,
        frames_max: usize,
    ) -> Result<Vec<Frame>, StoreError> {
        let tx = self.begin()?;
        let Some(lease) = leases::load(&tx, job_id)? else {
            return Ok(Vec::new());
        };
        let mut found = Vec::new();
        if frames_max == 0 {
            return Ok(found);
        }
        let walked = frames::walk(&tx, &lease, from.max(1), |frame| {
            found.push(frame);
            Ok(if found.len() < frames_max {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            })
        });
        walked.map_err(|error| error.into_store_error(job_id))?;
        Ok(found)
    }

    /// Returns the newest snapshot. A corrupt one is ignored, because the journal contains everything that was in it.
    pub(crate) fn snapshot(&self, job_id: JobId) -> Result<Option<JournalSnapshot>, StoreError> {
        let tx = self.begin()?;
        let Some(lease) = leases::load(&tx, job_id)? else {
            return Ok(None);
        };
        match load_snapshot(&tx, &lease) {
            Ok(snapshot) => Ok(snapshot),
            Err(error) => {
                tracing::warn!(%job_id, %error, "ignoring a damaged snapshot");
                Ok(None)
            }
        }
    }

    pub(crate) fn blob(&self, digest: Digest) -> Result<Blob, StoreError> {
        blobs::read(&self.journal, &self.folder, digest)
    }

    pub(crate) fn job(&self, job_id: JobId, tables: ProjectionStatus) -> Result<Option<JobRow>, StoreError> {
        self.query_or_fold(
            job_id,
            tables,
            |views| views::job(views, job_id),
            |folded| folded.fold.job_row(),
        )
    }

    pub(crate) fn plan(&self, job_id: JobId, tables: ProjectionStatus) -> Result<Plan, StoreError> {
        self.query_or_fold(
            job_id,
            tables,
            |views| views::plan(views, job_id),
            |folded| folded.fold.plan(),
        )
    }

    pub(crate) fn tasks(
        &self,
        range: RowRange<'_>,
        tables: ProjectionStatus,
    ) -> Result<Vec<TaskRow>, StoreError> {
        let folded = |folded: FoldedJournal| rows_at((0..).zip(folded.fold.task_rows()), range.1);
        self.query_or_fold(range.0, tables, |views| views::tasks(views, range), folded)
    }

    pub(crate) fn steps(
        &self,
        range: RowRange<'_>,
        tables: ProjectionStatus,
    ) -> Result<Vec<StepRow>, StoreError> {
        let folded = |folded: FoldedJournal| rows_at(folded.delta.steps, range.1);
        self.query_or_fold(range.0, tables, |views| views::steps(views, range), folded)
    }

    pub(crate) fn artifacts(
        &self,
        range: RowRange<'_>,
        tables: ProjectionStatus,
    ) -> Result<Vec<ArtifactRow>, StoreError> {
        let folded = |folded: FoldedJournal| {
            let ProjectionDelta {
                mut artifacts,
                reviews,
                ..
            } = folded.delta;
            artifacts.retain(|(position, _)| range.1.contains(position));
            join_reviews(artifacts, reviews)
        };
        self.query_or_fold(range.0, tables, |views| views::artifacts(views, range), folded)
    }

    /// Returns the jobs that match `filter`, newest first.
    pub(crate) fn jobs(
        &self,
        filter: &JobFilter,
        tables: ProjectionStatus,
    ) -> Result<Vec<JobRow>, StoreError> {
        let rows_max = jobs_max(filter);
        if tables == ProjectionStatus::CaughtUp
            && let Some(rows) = self.query_views(|views| views::jobs(views, filter, rows_max))
        {
            return Ok(rows);
        }
        let lagging = self.lagging_leases()?;
        let listed = self.query_views(|views| views::jobs(views, filter, rows_max + lagging.len()));
        let to_fold = if listed.is_some() {
            lagging
        } else {
            self.leases_with_frames()?
        };
        let is_folded = |row: &JobRow| to_fold.iter().any(|lease| lease.job_id == row.job_id);
        let mut rows = listed.unwrap_or_default();
        rows.retain(|row| !is_folded(row) && !self.is_removed(row.job_id));
        for lease in &to_fold {
            // One corrupt journal must not hide all the others. Reading that job directly reports the error.
            let Some(folded) = self.fold_unless_damaged(lease.job_id)? else {
                continue;
            };
            rows.extend(folded.fold.job_row().filter(|row| matches_filter(filter, row)));
        }
        rows.sort_by_key(|row| std::cmp::Reverse(row.job_id));
        rows.truncate(rows_max);
        Ok(rows)
    }

    /// Returns the newest memo under `key`.
    pub(crate) fn memo(
        &self,
        tenant: &TenantId,
        key: Digest,
        tables: ProjectionStatus,
    ) -> Result<Option<Memo>, StoreError> {
        let find = |views: &Connection| views::memo(views, tenant, key);
        if tables == ProjectionStatus::CaughtUp
            && let Some(entry) = self.query_views(find)
        {
            return Ok(entry.map(|entry| entry.memo));
        }
        // List the lagging jobs before querying the tables, so that a memo that is projected in between is
        // found in one or the other.
        let lagging = self.lagging_leases()?;
        let listed = self.query_views(find);
        let to_fold = if listed.is_some() {
            lagging
        } else {
            self.leases_with_frames()?
        };
        let mut found: Vec<MemoEntry> = listed.flatten().into_iter().collect();
        found.retain(|entry| !self.is_removed(entry.memo.job_id));
        for lease in to_fold {
            let Ok(Some(folded)) = self.fold(lease.job_id) else {
                continue;
            };
            let fitting = |entry: &MemoEntry| entry.tenant == *tenant && entry.key == key;
            found.extend(folded.delta.memos.into_iter().filter(fitting));
        }
        let newest = found
            .into_iter()
            .max_by_key(|entry| (entry.at, entry.memo.job_id, entry.memo.task_id));
        Ok(newest.map(|entry| entry.memo))
    }

    /// Returns each tenant's spending since `since`, which is the start of an hour.
    pub(crate) fn spent(
        &self,
        since: Timestamp,
        tables: ProjectionStatus,
    ) -> Result<BTreeMap<TenantId, ModelCosts>, StoreError> {
        // List the lagging jobs before querying the tables, so that costs that are projected in between are
        // counted once.
        let lagging = match tables {
            ProjectionStatus::CaughtUp => Vec::new(),
            ProjectionStatus::MaybeStale => self.lagging_leases()?,
        };
        let mut without: BTreeSet<JobId> = lagging.iter().map(|lease| lease.job_id).collect();
        if tables == ProjectionStatus::MaybeStale {
            // Exclude removed jobs that are still in the tables, because their spending is added below.
            let listed = self.query_views(views::cursors).unwrap_or_default().into_iter();
            without.extend(
                listed
                    .map(|(job_id, _)| job_id)
                    .filter(|job_id| self.is_removed(*job_id)),
            );
        }
        let (mut spent, to_fold) = match self.query_views(|views| views::spent_since(views, since, &without))
        {
            Some(spent) => (spent, lagging),
            None => (BTreeMap::new(), self.leases_with_frames()?),
        };
        for lease in to_fold {
            // One corrupt journal must not block the jobs of all tenants.
            let Some(FoldedJournal { fold, .. }) = self.fold_unless_damaged(lease.job_id)? else {
                continue;
            };
            let costs = fold.costs(since..);
            if let Some(tenant) = fold.tenant().filter(|_| !costs.is_zero()) {
                let sum = spent.entry(tenant.clone()).or_default();
                *sum = sum.plus(costs);
            }
        }
        for (tenant, costs) in removed_costs::spent_since(&self.journal, since).map_err(read_failure)? {
            let sum = spent.entry(tenant).or_default();
            *sum = sum.plus(costs);
        }
        Ok(spent)
    }

    /// Returns a job's hourly costs since `since`, which is the start of an hour. Returns an empty list if
    /// its journal is corrupt, so that the job can still be removed.
    pub(crate) fn costs(&self, job_id: JobId, since: Timestamp) -> Vec<HourlyCosts> {
        let listed = self.query_or_fold(
            job_id,
            ProjectionStatus::MaybeStale,
            |views| views::hourly_costs(views, job_id, since),
            |FoldedJournal { fold, delta }| {
                let hours = delta.hours.range(since..);
                let costs =
                    |hour: &Timestamp| Some((*hour, fold.tenant()?.clone(), fold.costs(*hour..=*hour)));
                hours.filter_map(costs).collect()
            },
        );
        let mut costs = listed.unwrap_or_default();
        costs.retain(|(_, _, costs)| !costs.is_zero());
        costs
    }

    /// Fails if the job's journal has a frame written by a newer version.
    pub(crate) fn check_not_newer(&self, job_id: JobId) -> Result<(), StoreError> {
        let tx = self.begin()?;
        leases::load(&tx, job_id)?.map_or(Ok(()), |lease| frames::check_not_newer(&tx, &lease))
    }

    /// Counts the unfinished jobs from the projections alone, because folding every journal on each call would take too
    /// long.
    pub(crate) fn open_jobs(&self) -> Result<OpenJobs, StoreError> {
        views::open_jobs(self.views_connection()?).map_err(read_failure)
    }

    /// Returns the approximate size in bytes of each job of a tenant, from the projections alone.
    pub(crate) fn sizes(&self, tenant: &TenantId) -> Result<BTreeMap<JobId, u64>, StoreError> {
        views::sizes(self.views_connection()?, tenant).map_err(read_failure)
    }

    /// Returns the total size of a tenant's jobs, and their number.
    pub(crate) fn total_size(&self, tenant: &TenantId) -> Result<(u64, u64), StoreError> {
        views::total_size(self.views_connection()?, tenant).map_err(read_failure)
    }

    /// Returns the tenants that have jobs in the projections.
    pub(crate) fn tenants(&self) -> Result<BTreeSet<TenantId>, StoreError> {
        views::tenants(self.views_connection()?).map_err(read_failure)
    }

    fn views_connection(&self) -> Result<&Connection, StoreError> {
        let tables = self.views.as_ref();
        tables.ok_or_else(|| stopped_error("`views.db` is unavailable".to_owned()))
    }

    /// Starts a read transaction on the journal, so that heads and frames are consistent.
    pub(crate) fn begin(&self) -> Result<rusqlite::Transaction<'_>, StoreError> {
        self.journal.unchecked_transaction().map_err(read_failure)
    }

    fn query_or_fold<T: Default>(
        &self,
        job_id: JobId,
        tables: ProjectionStatus,
        listed: impl Fn(&Connection) -> rusqlite::Result<T>,
        folded: impl Fn(FoldedJournal) -> T,
    ) -> Result<T, StoreError> {
        if (tables == ProjectionStatus::CaughtUp || self.is_projected(job_id)?)
            && let Some(rows) = self.query_views(listed)
        {
            return Ok(rows);
        }
        Ok(self.fold(job_id)?.map_or_default(folded))
    }

    /// Runs a query on the projections. Returns `None` if they cannot be read.
    fn query_views<T>(&self, listed: impl Fn(&Connection) -> rusqlite::Result<T>) -> Option<T> {
        match listed(self.views.as_ref()?) {
            Ok(rows) => Some(rows),
            Err(error) => {
                tracing::warn!(%error, "failed to read `views.db`; replaying the journal instead");
                None
            }
        }
    }

    /// Whether a job was removed, even if the projections still contain it.
    fn is_removed(&self, job_id: JobId) -> bool {
        matches!(leases::load(&self.journal, job_id), Ok(None))
    }

    fn is_projected(&self, job_id: JobId) -> Result<bool, StoreError> {
        let Some(lease) = leases::load(&self.journal, job_id)? else {
            // The projections may still contain a removed job, so use the journal.
            return Ok(false);
        };
        let cursor = self.query_views(|views| views::cursor(views, job_id)).flatten();
        Ok(cursor.is_some_and(|cursor| (cursor.seq, cursor.head) == (lease.head.last_seq, lease.head.head)))
    }

    /// Returns the leases of the jobs whose projections are out of date.
    fn lagging_leases(&self) -> Result<Vec<LeaseRow>, StoreError> {
        let cursors: HashMap<_, _> = self
            .query_views(views::cursors)
            .unwrap_or_default()
            .into_iter()
            .collect();
        let mut leases = self.leases_with_frames()?;
        leases.retain(|lease| {
            let cursor = cursors.get(&lease.job_id).map(|cursor| (cursor.seq, cursor.head));
            cursor != Some((lease.head.last_seq, lease.head.head))
        });
        Ok(leases)
    }

    /// Returns the leases of the jobs that have a journal. Skips corrupt lease rows, which are reported when their job
    /// is read directly.
    pub(crate) fn leases_with_frames(&self) -> Result<Vec<LeaseRow>, StoreError> {
        let leases = leases::load_all(&self.journal)?
            .into_iter()
            .filter_map(Result::ok);
        Ok(leases.filter(|lease| lease.head.last_seq > 0).collect())
    }

    /// Folds a journal, or returns `None` for a corrupt one. A journal from a newer version is an error, because it is
    /// intact and must not be omitted.
    fn fold_unless_damaged(&self, job_id: JobId) -> Result<Option<FoldedJournal>, StoreError> {
        match self.fold(job_id) {
            Err(error @ StoreError::TooNew { .. }) => Err(error),
            folded => Ok(folded.ok().flatten()),
        }
    }

    fn fold(&self, job_id: JobId) -> Result<Option<FoldedJournal>, StoreError> {
        let tx = self.begin()?;
        let Some(lease) = leases::load(&tx, job_id)? else {
            return Ok(None);
        };
        let mut folded = FoldedJournal {
            fold: JobFold::new(job_id),
            delta: ProjectionDelta::default(),
        };
        let walked = frames::walk(&tx, &lease, 1, |frame| {
            folded.fold.apply(frame, &mut folded.delta);
            Ok(ControlFlow::Continue(()))
        });
        walked.map_err(|error| error.into_store_error(job_id))?;
        Ok(Some(folded))
    }
}

/// Selects the rows whose positions are in `positions`.
fn rows_at<T>(rows: impl IntoIterator<Item = (u64, T)>, positions: &Range<u64>) -> Vec<T> {
    let wanted = rows
        .into_iter()
        .filter(|(position, _)| positions.contains(position));
    wanted.map(|(_, row)| row).collect()
}

/// Loads a job's snapshot and verifies its checksum.
pub(crate) fn load_snapshot(
    conn: &Connection,
    lease: &LeaseRow,
) -> Result<Option<JournalSnapshot>, StoreError> {
    let sql = "SELECT seq, state, hash FROM snapshots WHERE job_no = ?1";
    let mut statement = conn.prepare_cached(sql).map_err(read_failure)?;
    let row = statement
        .query_row([lease.job_no], |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?)))
        .optional();
    let Some((seq, state, hash)): Option<(u64, Vec<u8>, [u8; 32])> = row.map_err(read_failure)? else {
        return Ok(None);
    };
    if Digest::from_bytes(hash) == snapshot_hash(lease.job_id, seq, &state) && seq <= lease.head.last_seq {
        return Ok(Some(JournalSnapshot { seq, state }));
    }
    let detail = format!("checksum mismatch in the snapshot of job {}", lease.job_id);
    Err(StoreError::Corrupt { detail })
}

fn matches_filter(filter: &JobFilter, row: &JobRow) -> bool {
    filter.tenant.as_ref().is_none_or(|tenant| *tenant == row.tenant)
        && filter.state.is_none_or(|state| state == row.status)
        && filter.before.is_none_or(|before| row.job_id < before)
        && !(filter.skips_calls && row.job_id.is_call())
        && filter.forks_of.is_none_or(|parent| {
            let fork = row.provenance.as_ref().and_then(|provenance| provenance.fork);
            fork.is_some_and(|fork| fork.parent == parent)
        })
}

#[cfg(test)]
mod tests;
