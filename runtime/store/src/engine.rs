//! The store operations that a daemon needs beyond the ports that jobs use, such as health probes and the change feed.

use std::collections::BTreeSet;
use std::ops::Range;

use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::cluster::StoreFuture;
use anthill_contracts::ports::store::{ModelCosts, ScrubDepth, Store, StoreError};
use futures::future::BoxFuture;

use crate::{JobAppends, SqliteStore};

/// A storage engine that a daemon can run on.
pub trait Engine: Store {
    /// Returns the failure after which the store must be reopened, if any.
    fn failure(&self) -> Option<StoreError>;

    /// Waits until the read models include this process's appends. Returns `false` if they cannot be updated.
    fn sync_projections(&self) -> BoxFuture<'_, bool>;

    /// Waits until all previously enqueued writes are durable.
    fn flush(&self) -> StoreFuture<'_, ()>;

    /// Starts tracking the jobs that this process appends to, for [`Self::take_appends`]. Jobs whose last frame was appended
    /// at or after `since` are marked as changed at once.
    fn start_change_feed(&self, since: Timestamp) -> StoreFuture<'_, ()>;

    /// Waits until a job has been appended to since the last call of [`Self::take_appends`].
    fn wait_for_appends(&self) -> BoxFuture<'_, ()>;

    /// Returns the jobs appended to since the last call, with their new frames if these are still in memory.
    fn take_appends(&self) -> JobAppends;

    /// Returns the jobs that any process has appended to at or after `since`. The result may include other jobs too. Each
    /// job comes with the sequence number of its last frame, if known.
    fn changed_since(&self, since: Timestamp) -> StoreFuture<'_, Vec<(JobId, Option<u64>)>>;

    /// Returns the jobs appended to since the last call, if the store knows them without a query. Supports only one
    /// consumer.
    fn take_changed(&self) -> Option<BTreeSet<JobId>> {
        None
    }

    /// Returns the sequence numbers, within the range, of the frames that were appended under another node name.
    fn foreign_frames(&self, _job_id: JobId, _seqs: Range<u64>) -> StoreFuture<'_, BTreeSet<u64>> {
        Box::pin(async { Ok(BTreeSet::new()) })
    }

    /// Adds costs that belong to no job to a tenant's spending in the hour that starts at `hour`.
    fn add_costs(&self, hour: Timestamp, tenant: TenantId, costs: ModelCosts) -> StoreFuture<'_, ()>;

    /// Erases deleted data from the store's files. Does nothing by default, because a database server does this itself.
    fn scrub(&self, _depth: ScrubDepth) -> StoreFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Returns the tenants that have jobs. A tenant whose first job has just started may be missing.
    fn tenants(&self) -> StoreFuture<'_, BTreeSet<TenantId>>;

    /// Returns the subset of `jobs` that certainly have no journal. Jobs with a new or corrupt journal are not
    /// included.
    fn jobs_without_journal(&self, jobs: Vec<JobId>) -> StoreFuture<'_, BTreeSet<JobId>>;
}

impl Engine for SqliteStore {
    fn scrub(&self, depth: ScrubDepth) -> StoreFuture<'_, ()> {
        Box::pin(self.scrub(depth))
    }

    fn add_costs(&self, hour: Timestamp, tenant: TenantId, costs: ModelCosts) -> StoreFuture<'_, ()> {
        Box::pin(self.add_costs((hour, tenant, costs)))
    }

    fn failure(&self) -> Option<StoreError> {
        self.failure()
    }

    fn sync_projections(&self) -> BoxFuture<'_, bool> {
        Box::pin(self.sync_projections())
    }

    fn flush(&self) -> StoreFuture<'_, ()> {
        Box::pin(self.flush())
    }

    fn start_change_feed(&self, since: Timestamp) -> StoreFuture<'_, ()> {
        Box::pin(self.start_change_feed(since))
    }

    fn wait_for_appends(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.wait_for_appends())
    }

    fn take_appends(&self) -> JobAppends {
        self.take_appends()
    }

    fn changed_since(&self, since: Timestamp) -> StoreFuture<'_, Vec<(JobId, Option<u64>)>> {
        Box::pin(async move {
            let jobs = self.changed_since(since).await?;
            Ok(jobs.into_iter().map(|job_id| (job_id, None)).collect())
        })
    }

    fn take_changed(&self) -> Option<BTreeSet<JobId>> {
        self.take_changed()
    }

    fn tenants(&self) -> StoreFuture<'_, BTreeSet<TenantId>> {
        Box::pin(self.tenants())
    }

    fn jobs_without_journal(&self, jobs: Vec<JobId>) -> StoreFuture<'_, BTreeSet<JobId>> {
        Box::pin(self.jobs_without_journal(jobs))
    }
}
