//! Tests that a job's knowledge snapshot survives restarts, is shared by jobs that start on the same version, and is
//! limited.

use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::TenantId;
use anthill_contracts::knowledge::recall::RecallRequest;
use anthill_contracts::knowledge::signal::{Receipt, SignalBody};
use anthill_contracts::ports::clock::SystemClock;
use anthill_contracts::ports::knowledge::{Knowledge as _, KnowledgeError};
use anthill_signals::base::Revocation;
use anthill_signals::facts::fact::TombstoneReason;
use anthill_store::MemoryKnowledge;

use super::*;
use crate::persistence::StoredKnowledge;
use crate::tests::{ask, builtin, conclusion, kill};
use crate::{KnowledgeArguments, KnowledgeHandle};

async fn start(store: &Arc<MemoryKnowledge>, builtins: &[&str]) -> (KnowledgeHandle, ractor::ActorCell) {
    let store = Arc::clone(store);
    let arguments = KnowledgeArguments {
        builtins: builtins.iter().map(|name| builtin(name)).collect(),
        ..KnowledgeArguments::new(store, Arc::new(SystemClock::new()), 42)
    };
    let handle = KnowledgeHandle::unbound(&arguments);
    let (cell, _) = handle.spawn(arguments).await.expect("it starts");
    (handle, cell)
}

const NAMES: [&str; 3] = ["lead", "centrality", "frequency"];

fn job(number: u64) -> JobId {
    JobId::new(number, 1 << 40)
}

/// What the reader of a document asks in a job that began at this moment.
fn asked(job_id: JobId, document: u32, cut: SnapshotRef) -> RecallRequest {
    let task_id = anthill_contracts::id::TaskId::derive(job_id, "read", Some(document));
    RecallRequest {
        job_id,
        task_id,
        receipt_id: anthill_contracts::id::ReceiptId::derive(task_id, "worker"),
        seed: Digest::of(&document.to_le_bytes()),
        cut: Some(cut),
        ..ask(document)
    }
}

async fn shown(handle: &KnowledgeHandle, job_id: JobId, cut: SnapshotRef) -> Vec<Vec<SignalBody>> {
    let mut shown = Vec::new();
    for document in 0..20 {
        let receipt = handle
            .recall(asked(job_id, document, cut))
            .await
            .expect("a receipt");
        shown.push(bodies(receipt));
    }
    shown
}

fn bodies(receipt: Receipt) -> Vec<SignalBody> {
    let exposures = receipt.exposures.into_iter();
    exposures.map(|exposure| exposure.body).collect()
}

/// Teaches with runs of other jobs.
async fn teach(handle: &KnowledgeHandle, first: u32) {
    for number in first..first + 20 {
        let receipt = handle.recall(ask(number)).await.expect("a receipt");
        let ended = conclusion(&receipt);
        handle.conclude(ended).await.expect("it is durable");
    }
}

async fn kept(store: &MemoryKnowledge) -> StoredSnapshots {
    StoredKnowledge::load(store).await.expect("rows").snapshots
}

#[tokio::test]
async fn a_job_keeps_its_snapshot_across_restarts() {
    let store = Arc::new(MemoryKnowledge::default());
    let (handle, cell) = start(&store, &NAMES).await;
    teach(&handle, 0).await;
    let cut = handle.cut(job(1)).await.expect("it is held");
    assert_eq!(handle.cut(job(1)).await, Ok(cut), "asking again changes nothing");
    let half: Vec<_> = shown(&handle, job(1), cut).await;
    teach(&handle, 1_000).await;
    let later = handle.cut(job(2)).await.expect("it is held");
    assert_ne!(later.digest, cut.digest, "more is known by now");
    kill(cell).await;
    let (handle, _) = start(&store, &NAMES).await;
    assert_eq!(handle.cut(job(1)).await, Ok(cut));
    // As another agent of the same tasks, so that no receipt is on record.
    let mut again = Vec::new();
    for document in 0..20 {
        let mut ask = asked(job(1), document, cut);
        ask.receipt_id = anthill_contracts::id::ReceiptId::derive(ask.task_id, "another agent");
        again.push(bodies(handle.recall(ask).await.expect("a receipt")));
    }
    assert_eq!(again, half);
    let now = shown(&handle, job(2), later).await;
    assert_ne!(now, half, "another job draws by what is known later");
}

#[tokio::test]
async fn shared_snapshot_is_dropped_with_its_last_job() {
    let store = Arc::new(MemoryKnowledge::default());
    let (handle, cell) = start(&store, &NAMES).await;
    let all = futures::future::join_all((0..40).map(|number| handle.cut(job(number)))).await;
    let first = all[0].clone().expect("it is held");
    assert!(all.iter().all(|cut| *cut == Ok(first)), "{all:?}");
    let rows = kept(&store).await;
    assert_eq!((rows.snapshots.len(), rows.records.len()), (40, 0));
    teach(&handle, 0).await;
    let other = handle.cut(job(99)).await.expect("it is held");
    assert_ne!(other, first);
    assert!(!kept(&store).await.records.is_empty());
    for number in 0..40 {
        handle.release(job(number));
    }
    // Whatever is asked next is answered behind what was let go of.
    handle.cut(job(99)).await.expect("it is held");
    let rows = kept(&store).await;
    assert_eq!((rows.snapshots.len(), rows.records.len()), (1, 0));
    let gone = handle.recall(asked(job(3), 1, first)).await;
    assert_eq!(gone, Err(KnowledgeError::CutGone));
    kill(cell).await;
}

#[tokio::test]
async fn revocation_applies_to_earlier_snapshots() {
    let store = Arc::new(MemoryKnowledge::default());
    let (handle, _) = start(&store, &NAMES).await;
    let cut = handle.cut(job(1)).await.expect("it is held");
    let mut signal = None;
    for document in 0..20 {
        let receipt = handle
            .recall(asked(job(1), document, cut))
            .await
            .expect("a receipt");
        signal = signal.or(receipt.exposures.first().map(|exposure| exposure.signal));
    }
    let signal = signal.expect("something is shown");
    let tenant = TenantId::default();
    let revoked = handle
        .revoke(Revocation::Signal(signal), TombstoneReason::Quarantine, &tenant)
        .await;
    revoked.expect("it is durable");
    for document in 20..80 {
        let receipt = handle
            .recall(asked(job(1), document, cut))
            .await
            .expect("a receipt");
        assert!(receipt.exposures.iter().all(|exposure| exposure.signal != signal));
    }
}

#[tokio::test]
async fn a_snapshot_survives_a_change_of_the_builtin_signals() {
    let store = Arc::new(MemoryKnowledge::default());
    let (handle, cell) = start(&store, &NAMES).await;
    let cut = handle.cut(job(1)).await.expect("it is held");
    kill(cell).await;
    let (handle, _) = start(&store, &NAMES[..2]).await;
    assert_eq!(handle.cut(job(1)).await, Ok(cut));
    for number in 1..=20 {
        let receipt = handle
            .recall(asked(job(1), number, cut))
            .await
            .expect("a receipt");
        let shown = format!("{:?}", receipt.exposures);
        assert!(!shown.contains(NAMES[2]), "a removed signal is shown: {shown}");
    }
}

#[tokio::test]
async fn oldest_snapshot_is_evicted_at_the_limit() {
    let store = Arc::new(MemoryKnowledge::default());
    let (handle, _) = start(&store, &NAMES).await;
    let cut = handle.cut(job(0)).await.expect("it is held");
    for number in 1..=JOBS_MAX as u64 {
        handle.cut(job(number)).await.expect("it is held");
    }
    assert_eq!(
        handle.recall(asked(job(0), 1, cut)).await,
        Err(KnowledgeError::CutGone)
    );
    handle.recall(asked(job(1), 1, cut)).await.expect("a receipt");
}
