//! Finds the jobs that garbage collection may remove, without loading the others into memory.

use std::collections::BTreeMap;

use anthill_contracts::codes;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::budget::Millis;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::{JobFilter, JobRow, JobStatus, StoreError};
use anthill_store::Engine;

use super::{Collector, CollectorArguments, PAGE_ROWS};
use crate::config::ServeConfig;

/// For each tenant that must free disk space: the bytes to free, and the sizes of its jobs.
pub(super) type Surpluses = BTreeMap<TenantId, (u64, BTreeMap<JobId, u64>)>;

/// A job that may be removed, with the fields that determine its retention.
pub(super) struct RemovalCandidate {
    pub(super) job_id: JobId,
    pub(super) seq: u64,
    pub(super) updated_at: Timestamp,
    /// Whether the job paused with a partial result.
    pub(super) is_partial: bool,
    pub(super) parent: Option<JobId>,
}

/// A paginated scan of the jobs with certain statuses.
pub(super) struct JobPages(Vec<JobFilter>);

impl JobPages {
    pub(super) fn new(is_wanted: impl Fn(&JobStatus) -> bool, before: Option<JobId>) -> Self {
        let filter = |state| JobFilter {
            state: Some(state),
            before,
            rows_max: PAGE_ROWS,
            ..JobFilter::default()
        };
        Self(
            JobStatus::ALL
                .into_iter()
                .filter(is_wanted)
                .map(filter)
                .rev()
                .collect(),
        )
    }

    pub(super) async fn next_page(&mut self, store: &dyn Engine) -> Result<Option<Vec<JobRow>>, StoreError> {
        while let Some(filter) = self.0.last_mut() {
            let page = store.jobs(filter.clone()).await?;
            if let Some(last) = page.last() {
                filter.before = Some(last.job_id);
                return Ok(Some(page));
            }
            self.0.pop();
        }
        Ok(None)
    }
}

impl Collector {
    /// Adds the tenants that must free disk space. After an error the result may be incomplete, but no surplus is
    /// overstated.
    pub(super) async fn find_surpluses(&self, surpluses: &mut Surpluses) -> Result<(), StoreError> {
        let CollectorArguments { store, disk, .. } = &self.arguments;
        if !disk.has_quotas() {
            return Ok(());
        }
        // In a cluster, listing jobs also waits for the frames of other nodes.
        store.jobs(JobFilter::default()).await?;
        let is_current = store.sync_projections().await;
        for tenant in store.tenants().await? {
            if disk.surplus(&tenant).await? == 0 {
                continue;
            }
            let mut sizes = store.sizes(tenant.clone()).await?;
            if !is_current {
                // Stale read models still count removed jobs. Exclude them, or each round would remove
                // further jobs to free the same bytes again.
                let removed = store
                    .jobs_without_journal(sizes.keys().copied().collect())
                    .await?;
                sizes.retain(|job_id, _| !removed.contains(job_id));
            }
            let bytes = disk.surplus_at(&tenant, sizes.values().sum());
            surpluses.insert(tenant, (bytes, sizes));
        }
        is_current.then_some(()).ok_or_else(|| StoreError::Stopped {
            detail: "the read models cannot be updated".to_owned(),
        })
    }

    /// Returns the jobs that may be deleted, by tenant. These are the ended jobs and, if `serve.keep.partial` is set,
    /// partial ones. A job that is too young to expire is included only if its tenant must free space or its parent is gone.
    pub(super) async fn removal_candidates(
        &self,
        serve: &ServeConfig,
        surpluses: &Surpluses,
        now: Timestamp,
    ) -> Result<BTreeMap<TenantId, Vec<RemovalCandidate>>, StoreError> {
        let store = &*self.arguments.store;
        // A job ID starts with its creation time, and a job cannot end before that. Child job IDs sort before all
        // others.
        let cutoff = |own: Option<Millis>| {
            let keep = serve
                .keep
                .partial
                .into_iter()
                .fold(own.unwrap_or(serve.keep.jobs), Millis::min);
            JobId::new(now.0.saturating_sub(keep.0), 0)
        };
        let cutoffs = serve.tenants.values().map(|tenant| cutoff(tenant.keep));
        let before = surpluses
            .is_empty()
            .then_some(cutoffs.fold(cutoff(None), JobId::max));
        let mut pages = JobPages::new(
            |state| state.is_terminal() || serve.keep.partial.is_some(),
            before,
        );
        let mut ended: BTreeMap<TenantId, Vec<RemovalCandidate>> = BTreeMap::new();
        while let Some(page) = pages.next_page(store).await? {
            let parents = page.iter().filter_map(JobRow::parent).collect();
            let removed_parents = store.jobs_without_journal(parents).await?;
            // Retain a job with a write in doubt, because its journal is the only record of that write.
            for job in page.into_iter().filter(|job| job.effects.in_doubt == 0) {
                let parent = job.parent();
                let root = parent.unwrap_or(job.job_id);
                let is_due = root < cutoff(serve.tenant(&job.tenant).keep)
                    || surpluses.contains_key(&job.tenant)
                    || removed_parents.contains(&root);
                let is_partial = job.code() == Some(&codes::JOB_PARTIAL)
                    || (job.status == JobStatus::Paused && job.reason.is_some_and(ReasonCode::ends_partial));
                if is_due && (job.status.is_terminal() || is_partial) {
                    ended.entry(job.tenant).or_default().push(RemovalCandidate {
                        job_id: job.job_id,
                        seq: job.seq,
                        updated_at: job.updated_at,
                        is_partial,
                        parent,
                    });
                }
            }
        }
        Ok(ended)
    }
}
