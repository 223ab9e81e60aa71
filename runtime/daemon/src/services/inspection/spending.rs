//! Sums the spending of stored jobs by day, model and bundle.

use std::collections::BTreeMap;

use anthill_contracts::id::JobId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::inspection::{BundleSpending, SpendingReport};
use anthill_contracts::ports::store::{DailySpending, JobFilter, Store, StoreError};
use anthill_store::fold::{JobFold, ProjectionDelta};

/// The number of jobs read per page.
const PAGE_JOBS: usize = if cfg!(test) { 2 } else { 2000 };

/// Maximum number of jobs that are read.
const JOBS_MAX: usize = 100 * PAGE_JOBS;

/// Maximum number of journals read to compute spending. Only jobs whose row an older version wrote need this.
const OLD_ROWS_MAX: usize = 2000;

const DAY_MS: u64 = 86_400_000;

/// Returns the spending of the last `days` days. Jobs of any age are read, because an old job may have been resumed.
pub(super) async fn read(
    store: &dyn Store,
    caller: &Caller,
    now: Timestamp,
    days: u16,
) -> Result<SpendingReport, StoreError> {
    let since = Timestamp((now.start_of_day().0 + DAY_MS).saturating_sub(u64::from(days) * DAY_MS));
    let mut filter = JobFilter {
        tenant: caller.tenant.clone(),
        rows_max: PAGE_JOBS,
        ..JobFilter::default()
    };
    let mut sums = BTreeMap::<_, (u64, u64)>::new();
    let mut count = 0;
    let mut old_rows = 0;
    let is_incomplete = loop {
        let jobs = store.jobs(filter.clone()).await?;
        if jobs.is_empty() || count >= JOBS_MAX {
            break !jobs.is_empty() || old_rows > OLD_ROWS_MAX;
        }
        count += jobs.len();
        filter.before = jobs.last().map(|job| job.job_id);
        for mut job in jobs.into_iter().filter(|job| job.updated_at >= since) {
            if job.spending.is_none() && !job.spent.model_usage().is_zero() {
                old_rows += 1;
                if old_rows <= OLD_ROWS_MAX {
                    job.spending = spending_from_journal(store, job.job_id).await?;
                }
            }
            for spent in job
                .spending
                .into_iter()
                .flatten()
                .filter(|spent| spent.day >= since)
            {
                let (tokens, usd_micro) = sums
                    .entry((spent.day, spent.model, job.bundle.clone()))
                    .or_default();
                *tokens = tokens.saturating_add(spent.tokens);
                *usd_micro = usd_micro.saturating_add(spent.usd_micro);
            }
        }
    };
    let rows = sums
        .into_iter()
        .map(|((day, model, bundle), (tokens, usd_micro))| BundleSpending {
            bundle: bundle.unwrap_or_default(),
            spent: DailySpending {
                day,
                model,
                tokens,
                usd_micro,
            },
        });
    Ok(SpendingReport {
        since,
        rows: rows.collect(),
        is_incomplete,
    })
}

async fn spending_from_journal(
    store: &dyn Store,
    job_id: JobId,
) -> Result<Option<Vec<DailySpending>>, StoreError> {
    let mut fold = JobFold::new(job_id);
    loop {
        let frames = store.frames(job_id, fold.seq() + 1, 512).await?;
        if frames.is_empty() {
            return Ok(fold.job_row().and_then(|job| job.spending));
        }
        for frame in frames {
            fold.apply(frame, &mut ProjectionDelta::default());
        }
    }
}

#[cfg(test)]
mod tests;
