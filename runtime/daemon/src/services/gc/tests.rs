//! Tests of garbage collection by age and by disk quota, on backdated data.

use std::fs::{self, File};
use std::path::Path;
use std::time::SystemTime;

use anthill_actors::gate::disk::DiskQuotas;
use anthill_contracts::digest::Blob;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::spec::JobSpec;
use anthill_kit::jobs::append_frames;
use anthill_store::{SqliteStore, StoreOptions};
use serde_json::{Value, json};

use super::*;
use crate::services::test_journal::{Journal, store_with};

#[test]
fn a_job_is_removed_by_age_or_quota() {
    let check = |(age, keep): (u64, u64), surplus: u64, expected: Option<RemovalReason>| {
        let cause = removal_reason(Millis(age), Millis(keep), surplus);
        assert_eq!(
            cause, expected,
            "{age} ms old, kept for {keep}, {surplus} bytes too many"
        );
    };
    check((2, 3), 0, None);
    check((3, 3), 0, Some(RemovalReason::Age));
    check((3, 3), 1, Some(RemovalReason::Age));
    check((2, 3), 1, Some(RemovalReason::DiskQuota));
}

async fn jobs_left(collector: &Collector) -> Result<BTreeSet<JobId>, UserError> {
    let all: BTreeSet<JobId> = (0..9).map(|number| JobId::new(1, number)).collect();
    let gone = collector
        .arguments
        .store
        .jobs_without_journal(all.iter().copied().collect())
        .await?;
    Ok(&all - &gone)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_round_loads_only_removable_jobs() {
    let folder = tempfile::tempdir().expect("a folder");
    let now = boot::clock().now();
    let id = |number| JobId::new(now.0 - 5000, number);
    let mut journals = vec![Journal::child(id(0), "orphan")];
    for (number, tenant) in (1..).zip(["brief", "full", "roomy", "unnamed"]) {
        journals.extend([
            Journal::new(id(number), tenant),
            Journal::child(id(number), tenant),
        ]);
    }
    journals.iter_mut().for_each(Journal::cancel);
    drop(store_with(folder.path(), journals).await);
    let mut config = Config::default();
    config.data.dir = folder.path().to_owned();
    let tenants = "brief.keep = '1s'\nfull.jobs_bytes_max = 1\nroomy.jobs_bytes_max = 1000000";
    config.serve.tenants = toml::from_str(tenants).expect("valid settings");
    let checked = with_offline_collector(&config, async |collector| {
        let mut surpluses = Surpluses::new();
        collector.find_surpluses(&mut surpluses).await?;
        let ended = collector
            .removal_candidates(&config.serve, &surpluses, now)
            .await?;
        let held: Vec<_> = ended
            .iter()
            .map(|(tenant, jobs)| (tenant.as_str(), jobs.len()))
            .collect();
        assert_eq!(held, [("brief", 2), ("full", 2), ("orphan", 1)]);

        collector.arguments.disk.set_quotas(DiskQuotas {
            default_quota: Some(1),
            ..DiskQuotas::default()
        });
        Ok(collector.collect(false).await?.jobs)
    });
    assert_eq!(
        checked.await,
        Ok(9),
        "the usual quota covers tenants without settings"
    );
}

fn submitted(inputs: &Value) -> JobEvent {
    let spec = json!({ "name": "ants", "goal": "Where do ants go?", "inputs": inputs });
    let spec: JobSpec = serde_json::from_value(spec).expect("the spec is complete");
    JobEvent::JobSubmitted { spec: Arc::new(spec) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_data_is_removed_unless_pinned_or_needed() {
    let folder = tempfile::tempdir().expect("a folder");
    let dir = folder.path().canonicalize().expect("a folder");
    let [needed, unused] = ["a", "b"].map(|letter| {
        let upload = dir.join("uploads/default").join(letter.repeat(64));
        fs::create_dir_all(&upload).expect("a folder");
        fs::write(upload.join("ants.md"), "Ants").expect("a document");
        let aged = File::open(&upload).and_then(|folder| folder.set_modified(SystemTime::UNIX_EPOCH));
        aged.expect("its owner may");
        upload
    });
    let laid_out = dir.join("programs/b3-0");
    fs::create_dir_all(&laid_out).expect("a folder");
    fs::write(laid_out.join("say"), "echo").expect("a program");
    let ended = JobId::new(1, 1);
    let open = JobId::new(1, 2);
    let result = Blob::new(*b"They go home.");
    let succeeded = JobEvent::JobSucceeded {
        output: Some(result.digest()),
        wall_ms: 1,
    };
    let store = SqliteStore::open(&dir, boot::clock(), StoreOptions::default()).expect("it opens");
    let events = vec![submitted(&json!([{ "path": unused }])), succeeded];
    append_frames(&store, ended, [(events, vec![result])]).await;
    let reads = json!([{ "path": needed.join("ants.md") }]);
    append_frames(&store, open, [(vec![submitted(&reads)], Vec::new())]).await;
    drop(store);

    let mut config = Config::default();
    config.data.dir = dir;
    let rounds = with_offline_collector(&config, async |collector| {
        let owner = Caller::owner();
        collector.set_keep_marker(&owner, ended, true).await?;
        let operator = Caller::owner().of_tenant(TenantId::default());
        let operator = operator.expect("the owner sees it");
        for is_kept in [true, false] {
            let kept = collector.set_keep_marker(&operator, ended, is_kept).await;
            assert_eq!(kept.is_ok(), is_kept, "only who has kept it for all lets it go");
        }
        let kept = collector.collect(true).await?;
        collector.set_keep_marker(&owner, ended, false).await?;
        let expected = collector.collect(true).await?;
        let removed = collector.collect(false).await?;
        Ok([kept, expected, removed, collector.collect(false).await?])
    });
    let [kept, expected, removed, rest] = rounds.await.expect("the rounds end");
    assert_eq!((kept.jobs, kept.bodies, kept.uploads, kept.kept), (0, 0, 0, 1));
    assert_eq!((removed.jobs, removed.bodies, removed.uploads), (1, 1, 1));
    assert_eq!((removed.program_folders, laid_out.exists()), (1, false));
    assert_eq!(removed, expected);
    assert_eq!(rest, Collection::default());
    assert!(needed.exists() && !unused.exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_with_an_effect_in_doubt_is_never_removed() {
    let folder = tempfile::tempdir().expect("a folder");
    let journals = [(1, CallState::InDoubt), (2, CallState::Done)].map(|(number, state)| {
        let mut journal = Journal::new(JobId::new(1, number), "shop");
        journal.write(state, &json!({}), "");
        journal.cancel();
        journal
    });
    drop(store_with(folder.path(), journals).await);
    let mut config = Config::default();
    config.data.dir = folder.path().to_owned();
    let left = with_offline_collector(&config, async |collector| {
        collector.collect(false).await?;
        jobs_left(collector).await
    });
    let left = left.await.expect("the round ends");
    assert_eq!(Vec::from_iter(left), [JobId::new(1, 1)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partial_jobs_are_removed_only_with_a_retention_period() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = SqliteStore::open(folder.path(), boot::clock(), StoreOptions::default()).expect("it opens");
    let reasons = [
        "documents_unread",
        "budget_exhausted:usd",
        "writer_failed",
        "unanswered",
        "model_error",
    ];
    for (number, reason) in (0..).zip(reasons) {
        let paused = JobEvent::JobPaused {
            reason: reason.parse().expect("a reason"),
            partial: None,
            wall_ms: 1,
            detail: String::new(),
            until: None,
            obstacle: None,
            provider: None,
        };
        let events = vec![submitted(&json!([])), paused];
        append_frames(&store, JobId::new(1, number), [(events, Vec::new())]).await;
    }
    drop(store);
    let mut config = Config::default();
    config.data.dir = folder.path().to_owned();
    for (partial, expected) in [
        (None, 0..5),
        (Some(Millis(u64::MAX)), 0..5),
        (Some(Millis(1)), 3..5),
    ] {
        config.serve.keep.partial = partial;
        let left = with_offline_collector(&config, async |collector| {
            collector.collect(false).await?;
            jobs_left(collector).await
        });
        let expected = expected.map(|number| JobId::new(1, number)).collect();
        assert_eq!(left.await, Ok(expected), "{partial:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_keeps_and_finds_its_upload_after_the_data_has_moved() {
    let folder = tempfile::tempdir().expect("a folder");
    let below = Path::new("uploads/default").join("a".repeat(64));
    let upload = folder.path().join(&below);
    fs::create_dir_all(&upload).expect("a folder");
    fs::write(upload.join("ants.md"), "Ants").expect("a document");
    let aged = File::open(&upload).and_then(|folder| folder.set_modified(SystemTime::UNIX_EPOCH));
    aged.expect("its owner may");
    // The name of a container's volume looks like that of an upload.
    let former = folder.path().join("volumes").join("b".repeat(64)).join(below);
    let event = submitted(&json!([{ "path": former.join("ants.md") }]));
    let store = SqliteStore::open(folder.path(), boot::clock(), StoreOptions::default()).expect("it opens");
    append_frames(&store, JobId::new(1, 1), [(vec![event.clone()], Vec::new())]).await;
    drop(store);

    let mut config = Config::default();
    config.data.dir = folder.path().to_owned();
    let collected = with_offline_collector(&config, async |collector| collector.collect(false).await).await;
    assert_eq!(collected.map(|collection| collection.uploads), Ok(0));
    let JobEvent::JobSubmitted { spec } = event else {
        panic!("expected a submission");
    };
    assert!(boot::open_sources(&spec, folder.path()).is_ok());
    let foreign = JobSpec {
        tenant: "web".parse().expect("a tenant"),
        ..JobSpec::clone(&spec)
    };
    assert!(boot::open_sources(&foreign, folder.path()).is_err());
}
