//! The operations that a daemon needs of its store beyond the ports that jobs use: health probes, and following journals.

use std::collections::BTreeSet;
use std::ops::Range;

use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::cluster::Stored;
use anthill_contracts::ports::store::{Costs, Scrub, Store, StoreError};
use futures::future::BoxFuture;

use crate::{Grown, SqliteStore};

/// A store that a daemon runs on.
pub trait Engine: Store {
    /// Returns the failure after which the store must be reopened, if any.
    fn failure(&self) -> Option<StoreError>;

    /// Waits until the read models include this process's appends. Returns `false` if they cannot be updated.
    fn projects(&self) -> BoxFuture<'_, bool>;

    /// Waits until everything that was enqueued before is durable.
    fn writes(&self) -> Stored<'_, ()>;

    /// Starts to note the jobs that this process appends to, for [`Self::grown`], and notes the jobs whose last frame is from this
    /// time or later.
    fn follow(&self, since: Timestamp) -> Stored<'_, ()>;

    /// Waits until a job has grown since the last call of [`Self::grown`].
    fn grows(&self) -> BoxFuture<'_, ()>;

    /// Returns the jobs that have grown since the last call, with their new frames if these are still in memory.
    fn grown(&self) -> Grown;

    /// Returns the jobs whose last frame, from any process, is from this time or later, and possibly some more. Each has the number of
    /// its last frame, if that is known.
    fn changed_since(&self, since: Timestamp) -> Stored<'_, Vec<(JobId, Option<u64>)>>;

    /// Returns the jobs that have grown since the last call, if the store knows them without a search. It has one caller.
    fn take_changed(&self) -> Option<BTreeSet<JobId>> {
        None
    }

    /// Returns the numbers of those of these frames that a node with another name appended.
    fn foreign_frames(&self, _job_id: JobId, _seqs: Range<u64>) -> Stored<'_, BTreeSet<u64>> {
        Box::pin(async { Ok(BTreeSet::new()) })
    }

    /// Adds costs that belong to no job to a tenant's spending in the hour that starts then.
    fn book(&self, hour: Timestamp, tenant: TenantId, costs: Costs) -> Stored<'_, ()>;

    /// Clears the store's own files of what was removed. A database server does that itself.
    fn scrub(&self, _depth: Scrub) -> Stored<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Returns the tenants that have jobs. A tenant whose first job has just started may be missing.
    fn tenants(&self) -> Stored<'_, BTreeSet<TenantId>>;

    /// Returns those of these jobs that certainly have no journal. A new or damaged journal counts as one.
    fn without_journal(&self, jobs: Vec<JobId>) -> Stored<'_, BTreeSet<JobId>>;
}

impl Engine for SqliteStore {
    fn scrub(&self, depth: Scrub) -> Stored<'_, ()> {
        Box::pin(self.scrub(depth))
    }

    fn book(&self, hour: Timestamp, tenant: TenantId, costs: Costs) -> Stored<'_, ()> {
        Box::pin(self.book((hour, tenant, costs)))
    }

    fn failure(&self) -> Option<StoreError> {
        self.failure()
    }

    fn projects(&self) -> BoxFuture<'_, bool> {
        Box::pin(self.projects())
    }

    fn writes(&self) -> Stored<'_, ()> {
        Box::pin(self.writes())
    }

    fn follow(&self, since: Timestamp) -> Stored<'_, ()> {
        Box::pin(self.follow(since))
    }

    fn grows(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.grows())
    }

    fn grown(&self) -> Grown {
        self.grown()
    }

    fn changed_since(&self, since: Timestamp) -> Stored<'_, Vec<(JobId, Option<u64>)>> {
        Box::pin(async move {
            let jobs = self.changed_since(since).await?;
            Ok(jobs.into_iter().map(|job_id| (job_id, None)).collect())
        })
    }

    fn take_changed(&self) -> Option<BTreeSet<JobId>> {
        self.take_changed()
    }

    fn tenants(&self) -> Stored<'_, BTreeSet<TenantId>> {
        Box::pin(self.tenants())
    }

    fn without_journal(&self, jobs: Vec<JobId>) -> Stored<'_, BTreeSet<JobId>> {
        Box::pin(self.without_journal(jobs))
    }
}
