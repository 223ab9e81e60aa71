//! A store wrapper that injects faults.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::{JobId, NodeId, TenantId};
use anthill_contracts::job::event::Frame;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::ports::calls::{CallFilter, CallRow, OpenCallCounts};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::{
    Append, ArtifactRow, AuditReport, BlobStore, Close, DurabilityFuture, JobFilter, JobRow, JournalSnapshot,
    JournalStore, Lease, Memo, ModelCosts, OpenJobs, ReadModels, ReclaimedStorage, StepRow, Store,
    StoreError, TaskRow,
};
use futures::future::BoxFuture;

type Answer<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

/// What is wrong with the store.
#[derive(Clone, Copy)]
pub(super) enum Whim {
    /// Every frame with a number that five divides is refused a few times, because the queue is full.
    Busy,
    /// An append of this frame panics, once.
    PanicsAt(u64),
    /// The same, and the node has lost its lease by then.
    LosesLeaseAt(u64),
    /// A body that this frame takes over from another job has just been removed with it.
    LacksBodyAt(u64),
}

/// A store in front of another one.
pub(super) struct Fickle {
    pub(super) store: Arc<dyn Store>,
    pub(super) whim: Whim,
    pub(super) shown: AtomicU32,
}

impl Fickle {
    pub(super) fn before(store: Arc<dyn Store>, whim: Whim) -> Arc<Self> {
        Arc::new(Self {
            store,
            whim,
            shown: AtomicU32::new(0),
        })
    }

    fn refuses(&self, seq: u64) -> Option<StoreError> {
        match self.whim {
            Whim::Busy if seq.is_multiple_of(5) => {
                let shown = self.shown.fetch_add(1, Ordering::Relaxed);
                (shown % 3 != 2).then_some(StoreError::Busy { queue_max: 1 })
            }
            Whim::PanicsAt(at) | Whim::LosesLeaseAt(at) if at == seq => {
                let shown = self.shown.fetch_add(1, Ordering::Relaxed);
                assert!(shown > 0, "the store is mad");
                None
            }
            Whim::LacksBodyAt(at) if at == seq => {
                let is_first = self.shown.fetch_add(1, Ordering::Relaxed) == 0;
                let digest = Digest::of(b"removed");
                is_first.then_some(StoreError::NoBlob { digest })
            }
            _ => None,
        }
    }
}

impl Close for Fickle {
    fn close(&self) -> Result<(), StoreError> {
        self.store.close()
    }
}

impl JournalStore for Fickle {
    fn take_lease(&self, job_id: JobId, holder: NodeId) -> Answer<'_, Lease> {
        if matches!(self.whim, Whim::LosesLeaseAt(_)) && self.shown.load(Ordering::Relaxed) > 0 {
            self.shown.fetch_add(1, Ordering::Relaxed);
            return Box::pin(std::future::ready(Err(StoreError::LeaseLost)));
        }
        self.store.take_lease(job_id, holder)
    }

    fn enqueue(&self, append: Append) -> Answer<'_, DurabilityFuture> {
        Box::pin(async move {
            match self.refuses(append.seq) {
                Some(error) => Err(error),
                None => self.store.enqueue(append).await,
            }
        })
    }

    fn frames(&self, job_id: JobId, from_seq: u64, frames_max: usize) -> Answer<'_, Vec<Frame>> {
        self.store.frames(job_id, from_seq, frames_max)
    }

    fn put_snapshot(&self, job_id: JobId, snapshot: JournalSnapshot) -> Answer<'_, ()> {
        self.store.put_snapshot(job_id, snapshot)
    }

    fn snapshot(&self, job_id: JobId) -> Answer<'_, Option<JournalSnapshot>> {
        self.store.snapshot(job_id)
    }

    fn verify(&self, job_id: Option<JobId>) -> Answer<'_, AuditReport> {
        self.store.verify(job_id)
    }

    fn remove(&self, job_id: JobId, last_seq: u64) -> Answer<'_, ()> {
        self.store.remove(job_id, last_seq)
    }
}

impl BlobStore for Fickle {
    fn blob(&self, digest: Digest) -> Answer<'_, Blob> {
        self.store.blob(digest)
    }

    fn sweep(&self) -> Answer<'_, ReclaimedStorage> {
        self.store.sweep()
    }

    fn would_free(&self, jobs: Vec<JobId>) -> Answer<'_, ReclaimedStorage> {
        self.store.would_free(jobs)
    }
}

impl ReadModels for Fickle {
    fn calls(&self, filter: CallFilter) -> Answer<'_, Vec<CallRow>> {
        self.store.calls(filter)
    }

    fn open_calls(&self) -> Answer<'_, BTreeMap<TenantId, OpenCallCounts>> {
        self.store.open_calls()
    }

    fn memo(&self, asker: JobId, tenant: TenantId, key: Digest) -> Answer<'_, Option<Memo>> {
        self.store.memo(asker, tenant, key)
    }

    fn jobs(&self, filter: JobFilter) -> Answer<'_, Vec<JobRow>> {
        self.store.jobs(filter)
    }

    fn job(&self, job_id: JobId) -> Answer<'_, Option<JobRow>> {
        self.store.job(job_id)
    }

    fn plan(&self, job_id: JobId) -> Answer<'_, Plan> {
        self.store.plan(job_id)
    }

    fn tasks_at(&self, job_id: JobId, positions: Range<u64>) -> Answer<'_, Vec<TaskRow>> {
        self.store.tasks_at(job_id, positions)
    }

    fn steps_at(&self, job_id: JobId, positions: Range<u64>) -> Answer<'_, Vec<StepRow>> {
        self.store.steps_at(job_id, positions)
    }

    fn artifacts_at(&self, job_id: JobId, positions: Range<u64>) -> Answer<'_, Vec<ArtifactRow>> {
        self.store.artifacts_at(job_id, positions)
    }

    fn spent(&self, since: Timestamp) -> Answer<'_, BTreeMap<TenantId, ModelCosts>> {
        self.store.spent(since)
    }

    fn open_jobs(&self) -> Answer<'_, OpenJobs> {
        self.store.open_jobs()
    }

    fn sizes(&self, tenant: TenantId) -> Answer<'_, BTreeMap<JobId, u64>> {
        self.store.sizes(tenant)
    }
}
