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
fn a_tenant_meets_its_quota_by_degrees() {
    let check = |taken: u64, fill: Fill, too_much: u64| {
        let decided = (Fill::of(taken, 100), surplus(taken, 100));
        assert_eq!(decided, (fill, too_much), "{taken} of 100 bytes");
    };
    check(0, Fill::Free, 0);
    check(75, Fill::Free, 0);
    check(99, Fill::Free, 24);
    check(100, Fill::Full, 25);
    check(124, Fill::Full, 49);
    check(125, Fill::Over, 50);
}

#[test]
fn many_jobs_are_summed_less_often_unless_the_quota_is_near() {
    let seconds = |jobs: u64, room_mib: u64| {
        let usage = Usage {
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
async fn a_tenant_that_fills_its_quota_stands_in_the_way_of_no_other() {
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

    let disk = Disk::new(DiskQuotas::default(), store, clock);
    assert_eq!(disk.admit(&acme).await, Ok(()), "nothing is limited");
    let mut quotas = DiskQuotas {
        usual: Some(1),
        ..DiskQuotas::default()
    };
    disk.set_quotas(quotas.clone());
    let refused = disk.admit(&acme).await.expect_err("it takes more than a byte");
    assert_eq!(refused.code, &codes::TENANT_FULL);
    let obstacle = disk.go_on(&acme).await.expect_err("it takes far more");
    assert!(obstacle.to_string().starts_with("AH0714: "), "{obstacle}");
    // Each hour it began its agents anew, to be refused the same.
    assert!(disk.stop_again(&held));
    assert_eq!(
        (disk.admit(&shop).await, disk.go_on(&shop).await),
        (Ok(()), Ok(()))
    );

    quotas.tenants.insert(acme.clone(), 1_000_000);
    disk.set_quotas(quotas);
    assert_eq!(
        (disk.admit(&acme).await, disk.go_on(&acme).await),
        (Ok(()), Ok(()))
    );
    assert!(!disk.stop_again(&held), "there is room");
}
