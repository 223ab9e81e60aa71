//! Tests of disk quotas: whether a tenant's usage lets jobs start and continue, or has them removed.

use anthill_contracts::id::JobId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::clock::SystemClock;
use anthill_contracts::ports::store::{JobFilter, ReadModels as _};
use anthill_kit::jobs::append_frames;
use anthill_store::{SqliteStore, StoreOptions};
use serde_json::json;

use super::*;

#[test]
fn fill_level_and_surplus_follow_the_usage() {
    let check = |taken: u64, fill: QuotaLevel, too_much: u64| {
        let decided = (QuotaLevel::from_usage(taken, 100), surplus(taken, 100));
        assert_eq!(decided, (fill, too_much), "{taken} of 100 bytes");
    };
    check(0, QuotaLevel::Free, 0);
    check(75, QuotaLevel::Free, 0);
    check(99, QuotaLevel::Free, 24);
    check(100, QuotaLevel::Full, 25);
    check(124, QuotaLevel::Full, 49);
    check(125, QuotaLevel::Over, 50);
}

#[test]
fn usage_cache_lifetime_depends_on_jobs_and_headroom() {
    let seconds = |jobs: u64, room_mib: u64| {
        let usage = UsageReading {
            at: Duration::ZERO,
            bytes: 1 << 30,
            jobs,
        };
        usage
            .lifetime(Some(usage.bytes + (room_mib << 20)), CHECK_MS_PER_JOB)
            .as_secs()
    };
    assert_eq!(seconds(10, 10_000), 1);
    assert_eq!(seconds(2000, 10_000), 100);
    assert_eq!(seconds(100_000, 160), 10);
    assert_eq!(seconds(100_000, 0), 1);
}

#[tokio::test]
async fn a_full_quota_blocks_no_other_tenant() {
    let folder = tempfile::tempdir().expect("a folder");
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let store = SqliteStore::open(folder.path(), Arc::clone(&clock), StoreOptions::default());
    let store = Arc::new(store.expect("it opens"));
    let [acme, shop] = ["acme", "shop"].map(|name| name.parse::<TenantId>().expect("a tenant"));
    let spec = json!({ "name": "ants", "goal": "Where do ants go?", "tenant": "acme" });
    let submitted = JobEvent::JobSubmitted {
        spec: Arc::new(serde_json::from_value(spec).expect("a job")),
    };
    append_frames(&*store, JobId::new(1, 1), [(vec![submitted], Vec::new())]).await;
    // A list waits until all that was written can be found.
    let mut jobs = store.jobs(JobFilter::default()).await.expect("a read");
    let mut held = jobs.pop().expect("it is there");
    held.reason = Some(ReasonCode::Held);

    let disk = DiskQuotaTracker::new(DiskQuotas::default(), store, clock);
    assert_eq!(disk.check_new_job(&acme).await, Ok(()), "nothing is limited");
    let mut quotas = DiskQuotas {
        default_quota: Some(1),
        ..DiskQuotas::default()
    };
    disk.set_quotas(quotas.clone());
    let refused = disk
        .check_new_job(&acme)
        .await
        .expect_err("it takes more than a byte");
    assert_eq!(refused.code, &codes::TENANT_FULL);
    let obstacle = disk
        .check_running_job(&acme)
        .await
        .expect_err("it takes far more");
    assert!(obstacle.to_string().starts_with("AH0714: "), "{obstacle}");
    // Each hour it began its agents anew, to be refused the same.
    assert!(disk.would_pause_again(&held));
    assert_eq!(
        (
            disk.check_new_job(&shop).await,
            disk.check_running_job(&shop).await
        ),
        (Ok(()), Ok(()))
    );

    quotas.tenants.insert(acme.clone(), 1_000_000);
    disk.set_quotas(quotas);
    assert_eq!(
        (
            disk.check_new_job(&acme).await,
            disk.check_running_job(&acme).await
        ),
        (Ok(()), Ok(()))
    );
    assert!(!disk.would_pause_again(&held), "there is room");
}
