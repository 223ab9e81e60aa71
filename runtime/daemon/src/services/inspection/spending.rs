//! Sums up the spending of stored jobs by day, model and bundle.

use std::collections::BTreeMap;

use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::inspection::{BundleSpending, Spending};
use anthill_contracts::ports::store::{DailySpending, JobFilter, StoreError};
use anthill_store::Engine;

/// Number of jobs that are in memory at once.
const PAGE_JOBS: usize = 2000;

/// Maximum number of jobs that are read.
const JOBS_MAX: usize = 200_000;

const DAY_MS: u64 = 86_400_000;

/// Reads jobs of any age, because an old one may have been resumed.
pub(super) async fn read(
    store: &dyn Engine,
    caller: &Caller,
    now: Timestamp,
    days: u16,
) -> Result<Spending, StoreError> {
    let since = Timestamp((now.start_of_day().0 + DAY_MS).saturating_sub(u64::from(days) * DAY_MS));
    let mut filter = JobFilter {
        tenant: caller.tenant.clone(),
        rows_max: PAGE_JOBS,
        ..JobFilter::default()
    };
    let mut sums = BTreeMap::<_, (u64, u64)>::new();
    let mut count = 0;
    let is_incomplete = loop {
        let jobs = store.jobs(filter.clone()).await?;
        if jobs.is_empty() || count >= JOBS_MAX {
            break !jobs.is_empty();
        }
        count += jobs.len();
        filter.before = jobs.last().map(|job| job.job_id);
        for mut job in jobs.into_iter().filter(|job| job.updated_at >= since) {
            // An older version has written the row.
            if job.spending.is_empty() && !job.spent.of_models().is_zero() {
                for step in store.steps(job.job_id).await? {
                    DailySpending::add_to(&mut job.spending, step.at, Some(&step.kind), step.cost);
                }
            }
            for spent in job.spending.into_iter().filter(|spent| spent.day >= since) {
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
    Ok(Spending {
        since,
        rows: rows.collect(),
        is_incomplete,
    })
}
