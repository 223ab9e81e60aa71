//! Tests with more than one page of receipts, issued at different times or within one millisecond.

use std::future::ready;
use std::sync::Arc;

use anthill_contracts::id::{ReceiptId, SignalId, TaskId};
use anthill_contracts::knowledge::signal::Receipt;
use anthill_contracts::ports::knowledge::Knowledge as _;
use anthill_store::MemoryKnowledge;

use super::*;
use crate::exposed_runs;
use crate::persistence::receipt_row;
use crate::tests::{ask, start};

/// Several full pages and a partial one.
const RECEIPTS: u32 = 2510;

/// A store whose receipts belong to two jobs in turn, this many to a millisecond, and a signal that all of them name.
async fn filled(per_ms: u32) -> (MemoryKnowledge, SignalId) {
    let (handle, _running) = start(Arc::new(MemoryKnowledge::default())).await;
    // Some runs are shown nothing.
    let mut runs = 0..;
    let (sample, signal) = loop {
        let asked = ask(runs.next().expect("there is no last number"));
        let sample = handle.recall(asked).await.expect("a receipt");
        let shown = sample.exposures.iter().find(|exposure| exposure.kept);
        if let Some(signal) = shown.map(|exposure| exposure.signal) {
            break (sample, signal);
        }
    };
    let row = |number: u32| {
        let job_id = JobId::new(1, u128::from(number % 2));
        receipt_row(&Receipt {
            receipt_id: ReceiptId::derive(TaskId::derive(job_id, "read", Some(number)), "worker"),
            job_id,
            at: Timestamp(u64::from(number / per_ms)),
            ..sample.clone()
        })
    };
    let batch = KnowledgeBatch {
        issued: (0..RECEIPTS).map(row).collect(),
        ..KnowledgeBatch::default()
    };
    let store = MemoryKnowledge::default();
    store.commit(batch).await.expect("it is kept");
    (store, signal)
}

#[tokio::test]
async fn only_receipts_of_deleted_jobs_are_collected() {
    for per_ms in [1, 7, RECEIPTS] {
        let (store, signal) = filled(per_ms).await;
        let jobs = async || {
            let runs = exposed_runs(&store, &[signal]).await.expect("they are read");
            runs.iter().map(|run| run.job_id).collect::<Vec<_>>()
        };
        let gone_among = |jobs: Vec<JobId>| {
            ready(Ok(jobs
                .into_iter()
                .filter(|job_id| *job_id == JobId::new(1, 0))
                .collect()))
        };
        let expected = delete_expired_receipts(&store, &ReceiptExpiry::default(), gone_among, true)
            .await
            .expect("they are read");
        assert_eq!(
            (expected.0, jobs().await.len()),
            (1255, 2510),
            "{per_ms} a millisecond"
        );
        assert_eq!(
            delete_expired_receipts(&store, &ReceiptExpiry::default(), gone_among, false).await,
            Ok(expected)
        );
        assert_eq!(jobs().await, vec![JobId::new(1, 1); 1255]);
    }
}

#[tokio::test]
async fn expiry_spares_exempt_jobs_and_tolerates_corrupt_receipts() {
    let (store, signal) = filled(1).await;
    let damaged = |at: u8| ReceiptRow {
        receipt_id: ReceiptId::from_bytes([at; 16]),
        at: Timestamp(at.into()),
        receipt: Vec::new(),
        conclusion: None,
    };
    let batch = KnowledgeBatch {
        issued: vec![damaged(99), damaged(100)],
        ..KnowledgeBatch::default()
    };
    store.commit(batch).await.expect("it is stored");
    let exempt = JobId::new(1, 0);
    let expiry = ReceiptExpiry {
        before: Timestamp(100),
        exempt: BTreeSet::from([exempt]),
    };
    let collected = delete_expired_receipts(&store, &expiry, |_| ready(Ok(BTreeSet::new())), false).await;
    assert_eq!(collected.map(|(receipts, _)| receipts), Ok(50 + 1));
    let runs = exposed_runs(&store, &[signal]).await.expect("they are read");
    let of_exempt = runs.iter().filter(|run| run.job_id == exempt).count();
    assert_eq!((of_exempt, runs.len()), (1255, 2460));
}
