//! Query results stay the same if the projections are lost, corrupted or swapped.

use std::collections::BTreeMap;

use anthill_conformance::{Lead, samples};
use anthill_contracts::digest::Digest;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::calls::{CallFilter, CallRow};
use anthill_contracts::ports::store::{
    ArtifactRow, Close, JobFilter, JobRow, JournalStore, Memo, ModelCosts, ReadModels, StepRow, TaskRow,
};

use super::*;
use crate::sqlite::directory::{JOURNAL_FILE, VIEWS_FILE};

const JOBS: u128 = 3;

/// Everything that can be read of the projections.
type Rows = (
    Vec<JobRow>,
    Vec<Vec<TaskRow>>,
    Vec<Vec<StepRow>>,
    Vec<Vec<ArtifactRow>>,
    Option<Memo>,
    BTreeMap<TenantId, ModelCosts>,
    Vec<CallRow>,
);

async fn rows(store: &SqliteStore) -> Rows {
    let mut tasks = Vec::new();
    let mut steps = Vec::new();
    let mut artifacts = Vec::new();
    for number in 0..JOBS {
        tasks.push(store.tasks(job(number)).await.expect("a read"));
        steps.push(store.steps(job(number)).await.expect("a read"));
        artifacts.push(store.artifacts(job(number)).await.expect("a read"));
    }
    let memo = store
        .memo(
            samples::asker(),
            samples::spec("default").tenant,
            Digest::of(b"memo"),
        )
        .await
        .expect("a read");
    (
        store.jobs(JobFilter::default()).await.expect("a read"),
        tasks,
        steps,
        artifacts,
        memo,
        store.spent(Timestamp(0)).await.expect("a read"),
        store.calls(CallFilter::default()).await.expect("a read"),
    )
}

/// A closed store with some jobs in which everything happened, and its rows.
async fn written(dir: &Path) -> Rows {
    let store = Arc::new(open(dir));
    let handle: Arc<dyn Store> = store.clone();
    for number in 0..JOBS {
        let mut lead = Lead::take(&handle, job(number)).await;
        for _ in 0..=number {
            for event in samples::events() {
                lead.append(vec![event], Vec::new()).await;
            }
        }
    }
    let rows = rows(&store).await;
    assert_eq!(rows.0.len(), 3);
    assert!(rows.4.is_some() && rows.2.iter().all(|steps| !steps.is_empty()));
    assert_eq!(rows.5.len(), 1, "one tenant has spent something");
    assert_eq!(rows.6.len(), 6, "each job has a write and its replay");
    rows
}

#[tokio::test]
async fn rows_are_unchanged_after_deleting_the_projections() {
    let folder = tempfile::tempdir().expect("a folder");
    let expected = written(folder.path()).await;
    std::fs::remove_file(folder.path().join(VIEWS_FILE)).expect("it is deleted");
    let reader = SqliteStore::open_read_only(folder.path()).expect("it opens");
    assert_eq!(rows(&reader).await, expected, "folded from the journal");
    drop(reader);
    assert_eq!(rows(&open(folder.path())).await, expected, "projected anew");
}

#[tokio::test]
async fn rows_are_unchanged_after_corrupting_the_projections() {
    let folder = tempfile::tempdir().expect("a folder");
    let expected = written(folder.path()).await;
    let views = folder.path().join(VIEWS_FILE);
    std::fs::write(&views, "scribble".repeat(3_000)).expect("it is overwritten");
    let reader = SqliteStore::open_read_only(folder.path()).expect("it opens");
    assert_eq!(rows(&reader).await, expected, "folded from the journal");
    drop(reader);
    assert_eq!(rows(&open(folder.path())).await, expected, "projected anew");
    for change in [
        "PRAGMA user_version = 7",
        "UPDATE jobs SET row = '{}'; UPDATE tasks SET row = 'no json'; UPDATE calls SET row = '{}'",
        "DELETE FROM cursors; DELETE FROM tasks",
        "UPDATE cursors SET seq = 2, head = zeroblob(32)",
        "UPDATE cursors SET seq = 100000",
    ] {
        tamper(folder.path(), VIEWS_FILE)
            .execute_batch(change)
            .expect("it is changed");
        assert_eq!(rows(&open(folder.path())).await, expected, "{change}");
    }
}

#[tokio::test]
async fn projections_of_another_journal_are_ignored() {
    let folder = tempfile::tempdir().expect("a folder");
    let other = tempfile::tempdir().expect("another");
    let expected = written(folder.path()).await;
    let store: Arc<dyn Store> = Arc::new(open(other.path()));
    // The same jobs with other content, and a job that the first store never had.
    for number in 0..=JOBS {
        let mut lead = Lead::take(&store, job(number)).await;
        for _ in 0..30 {
            let submitted = JobEvent::JobSubmitted {
                spec: Arc::new(samples::spec("other")),
            };
            lead.append(vec![submitted], Vec::new()).await;
        }
    }
    drop(store);
    std::fs::copy(other.path().join(VIEWS_FILE), folder.path().join(VIEWS_FILE)).expect("it is put there");
    assert_eq!(rows(&open(folder.path())).await, expected);
}

#[tokio::test]
async fn a_damaged_journal_hides_no_other_job() {
    let folder = tempfile::tempdir().expect("a folder");
    written(folder.path()).await;
    std::fs::remove_file(folder.path().join(VIEWS_FILE)).expect("it is deleted");
    let change = format!("UPDATE frames SET at = 0 WHERE id = {}", 2_u64 << 32 | 3);
    tamper(folder.path(), JOURNAL_FILE)
        .execute_batch(&change)
        .expect("it is changed");
    let store = open(folder.path());
    let listed = store.jobs(JobFilter::default()).await.expect("a read");
    let ids: Vec<_> = listed.iter().map(|row| row.job_id).collect();
    assert_eq!(ids, [job(2), job(0)]);
    let asked = store.job(job(1)).await;
    assert!(
        matches!(&asked, Err(StoreError::Corrupt { detail }) if detail.contains("frame 3")),
        "{asked:?}"
    );
    assert!(store.job(job(2)).await.expect("a read").is_some());
}

#[tokio::test]
async fn a_long_journal_is_projected_in_several_rounds() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = open(folder.path());
    let epoch = store.take_lease(job(1), node()).await.expect("a lease").epoch;
    let frames = 21_000;
    for first in (1..=frames).step_by(1_000) {
        let appends = (first..first + 1_000).map(|seq| store.append(result_frame(job(1), epoch, seq)));
        for done in futures::future::join_all(appends).await {
            done.expect("it is durable");
        }
    }
    store.close().expect("a clean end");
    drop(store);
    std::fs::remove_file(folder.path().join(VIEWS_FILE)).expect("it is deleted");
    let store = open(folder.path());
    assert_eq!(
        store.tasks(job(1)).await.expect("a read").len() as u64,
        frames + 1
    );
}

/// Checks and closes a store, and returns whether it had the mark of a clean shutdown.
async fn check(dir: &Path) -> bool {
    let store = open(dir);
    store
        .check(crate::CheckStage::Contents)
        .await
        .expect("it is checked");
    store.was_closed_cleanly()
}

#[tokio::test]
async fn a_clean_shutdown_counts_only_for_the_same_undamaged_files() {
    let folder = tempfile::tempdir().expect("a folder");
    let dir = folder.path();
    assert!(
        !check(dir).await && !check(dir).await,
        "a small store has no mark"
    );
    tamper(dir, VIEWS_FILE)
        .execute_batch("CREATE TABLE filler AS SELECT zeroblob(9000000)")
        .expect("it grows");
    assert!(!check(dir).await && check(dir).await);
    let marked = std::fs::read(dir.join(VIEWS_FILE)).expect("it is read");
    let expected = written(dir).await;
    assert_eq!(rows(&open(dir)).await, expected);

    // The samples lack their blobs, so this check finds damage.
    assert!(check(dir).await);
    for _ in 0..2 {
        assert!(!open(dir).was_closed_cleanly());
    }

    std::fs::write(dir.join(VIEWS_FILE), marked).expect("the older tables return");
    let store = open(dir);
    assert!(!store.was_closed_cleanly());
    assert_eq!(rows(&store).await, expected);
}

#[tokio::test]
async fn totals_match_the_journals_after_a_removal() {
    let folder = tempfile::tempdir().expect("a folder");
    let before = written(folder.path()).await;
    let store = open(folder.path());
    store
        .remove(before.0[0].job_id, before.0[0].seq)
        .await
        .expect("it is removed");
    let spent = store.spent(Timestamp(0)).await;
    drop(store);
    std::fs::remove_file(folder.path().join(VIEWS_FILE)).expect("it is deleted");
    let reader = SqliteStore::open_read_only(folder.path()).expect("it opens");
    assert_eq!(reader.spent(Timestamp(0)).await, spent);
}

#[tokio::test]
async fn an_audit_reaches_the_jobs_after_its_first_page() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = open(folder.path());
    for first in (0..1100).step_by(100) {
        let leases = (first..first + 100).map(|number| store.take_lease(job(number), node()));
        futures::future::try_join_all(leases)
            .await
            .expect("they are taken");
    }
    assert_eq!(store.verify(None).await.map(|report| report.jobs), Ok(1100));
}
