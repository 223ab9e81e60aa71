//! Limits on replaying the outcomes of earlier jobs, and on how long a stopping node waits for the replay.

use anthill_contracts::id::{ReceiptId, TaskId, TenantId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::knowledge::signal::{Arm, BundleClass};
use anthill_contracts::ports::clock::SystemClock;
use anthill_contracts::ports::knowledge::{KnowledgeBatch, KnowledgeStore as _, ReceiptRow};
use anthill_kit::jobs::append_frames;
use anthill_kit::recorded::Recorded;
use anthill_knowledge::KnowledgeArguments;
use anthill_store::{MemoryKnowledge, SqliteStore, StoreOptions};
use futures::future::join_all;

use super::*;

/// A receipt of which no end is known, as it is kept.
fn open(number: usize) -> ReceiptRow {
    let job_id = JobId::new(1, 1);
    let task_id = TaskId::derive(job_id, "read", None);
    let receipt = Receipt {
        receipt_id: ReceiptId::derive(task_id, &number.to_string()),
        job_id,
        task_id,
        tenant: TenantId::default(),
        scope: "read".parse().expect("a scope"),
        bundle: BundleClass::default(),
        arm: Arm::Treated,
        exposures: Vec::new(),
        at: Timestamp(1),
        model: None,
        weighed: Vec::new(),
        external: None,
        task: None,
    };
    ReceiptRow {
        receipt_id: receipt.receipt_id,
        at: receipt.at,
        receipt: rmp_serde::to_vec(&receipt).expect("a receipt is plain data"),
        conclusion: None,
    }
}

#[tokio::test]
async fn number_of_scanned_receipts_is_limited() {
    let store = Arc::new(MemoryKnowledge::default());
    let batch = KnowledgeBatch {
        issued: (0..=RECEIPTS_MAX).map(open).collect(),
        ..KnowledgeBatch::default()
    };
    store.commit(batch).await.expect("it is in memory");
    let arguments = KnowledgeArguments::new(store, Arc::new(SystemClock::new()), 1);
    let knowledge = KnowledgeHandle::unbound(&arguments);
    let jobs = open_receipts(&knowledge, Timestamp(2)).await;
    let jobs = jobs.expect("it is in memory");
    assert_eq!((jobs.len(), jobs[0].1.len()), (1, RECEIPTS_MAX));
}

#[test]
fn replay_gives_up_after_repeated_failures() {
    let recorded = Recorded::begin();
    let mut tally = ReplayCounts::default();
    let failed = Err(KnowledgeError::Away);
    let deleted = Err(KnowledgeError::Refused {
        detail: String::new(),
    });
    for _ in 1..DROPPED_MAX {
        assert!(tally.record(&Ok(())) && tally.record(&failed) && tally.record(&deleted));
    }
    assert!(!tally.record(&failed));
    let told = DROPPED_MAX - 1;
    recorded.check(&format!("anthill_supervisors_caught_up_conclusions_total {told}"));
    let given_up = format!("{{occasion=\"opening\"}} {DROPPED_MAX}");
    recorded.check(&format!(
        "anthill_supervisors_given_up_conclusions_total{given_up}"
    ));
}

#[tokio::test(start_paused = true)]
async fn shutdown_wait_is_limited() {
    let second = Duration::from_secs(1);
    for (work, expected) in [
        (END_TIME_MAX.saturating_sub(second), true),
        (END_TIME_MAX + second, false),
    ] {
        let (done, mut is_done) = tokio::sync::oneshot::channel();
        let mut task = JoinSet::new();
        task.spawn(async move {
            tokio::time::sleep(work).await;
            let _ = done.send(());
        });
        OutcomeReplay(Arc::new(Mutex::new(task))).stop().await;
        assert_eq!(is_done.try_recv().is_ok(), expected, "{work:?} of work");
    }
}

/// Submits a job and cancels it.
async fn cancel(store: &SqliteStore, job_id: JobId) {
    let spec = serde_json::json!({ "name": "ants", "goal": "How do ants find food?" });
    let spec = Arc::new(serde_json::from_value(spec).expect("the spec is complete"));
    let events = vec![
        JobEvent::JobSubmitted { spec },
        JobEvent::JobCancelled { wall_ms: 1 },
    ];
    append_frames(store, job_id, [(events, Vec::new())]).await;
}

#[tokio::test]
async fn number_of_replayed_jobs_is_limited() {
    let folder = tempfile::tempdir().expect("a folder");
    let clock = Arc::new(SystemClock::new());
    let store = SqliteStore::open(folder.path(), clock, StoreOptions::default()).expect("the store opens");
    let jobs: Vec<JobId> = (0..=JOBS_MAX as u128)
        .map(|number| JobId::new(1, number))
        .collect();
    join_all(jobs.iter().map(|job_id| cancel(&store, *job_id))).await;
    // The store knows nothing of the first one, which counts for none.
    let unknown = JobId::new(2, 1);
    let open = [unknown]
        .into_iter()
        .chain(jobs)
        .map(|job_id| (job_id, Vec::new()));
    assert_eq!(finished_jobs(&store, open.collect()).await.len(), JOBS_MAX);
}
