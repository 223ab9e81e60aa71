//! Sweeps that are interrupted at any point, and appends that reuse blobs that a sweep is about to remove.

use anthill_conformance::{Lead, samples};
use anthill_contracts::digest::Blob;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::event::Reuse;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::clock::SystemClock;
use anthill_contracts::ports::store::{BlobStore, Close, JournalStore, Store};

use super::*;
use crate::sqlite::writer::WriteOp;
use crate::sqlite::{SqliteStore, StoreOptions};

fn open(dir: &Path) -> Arc<SqliteStore> {
    let store = SqliteStore::open(dir, Arc::new(SystemClock::new()), StoreOptions::default());
    Arc::new(store.expect("the store opens"))
}

fn job(number: u128) -> JobId {
    JobId::new(1, number)
}

/// A task that ends with this output.
fn output(body: &Blob, reused: Option<Reuse>) -> Vec<JobEvent> {
    vec![JobEvent::TaskSucceeded {
        task_id: TaskId::derive(job(0), &body.digest().to_string(), None),
        output: Some(body.digest()),
        reused,
        memo: None,
    }]
}

/// Writes down a job with these bodies, one to a frame.
async fn write(store: &Arc<SqliteStore>, number: u128, bodies: &[&Blob]) -> Lead {
    let handle: Arc<dyn Store> = Arc::clone(store) as _;
    let mut lead = Lead::take(&handle, job(number)).await;
    for body in bodies {
        lead.append(output(body, None), vec![Blob::clone(body)]).await;
    }
    lead
}

/// The files of large bodies.
fn files(dir: &Path) -> usize {
    let folders = std::fs::read_dir(dir.join("blobs")).expect("there are large bodies");
    let folders = folders.map(|folder| folder.expect("an entry").path());
    folders
        .map(|folder| std::fs::read_dir(folder).expect("a folder").count())
        .sum()
}

#[tokio::test]
async fn interrupted_sweep_is_safe_and_resumable() {
    let folder = tempfile::tempdir().expect("a folder");
    let dir = folder.path();
    let bodies: Vec<Blob> = (0..=BATCH_ROWS)
        .map(|number| samples::body(&number.to_string()))
        .collect();
    let [own, shared] = b"os".map(|letter| Blob::new(vec![letter; 300_000]));
    let store = open(dir);
    drop(write(&store, 2, &[&shared, &bodies[0]]).await);
    let mut lead = write(&store, 1, &[&own, &shared]).await;
    // One frame more than fits a piece, handed in ahead so that they share their syncs.
    let mut under_way = Vec::new();
    for body in &bodies {
        lead.seq += 1;
        let frame = lead.frame(lead.epoch, lead.seq, output(body, None), vec![body.clone()]);
        under_way.push(store.enqueue(frame).await.expect("the queue has room"));
    }
    for durable in under_way {
        durable.await.expect("it is durable");
    }
    let full = store.database_bytes().await.expect("it is counted");
    store.remove(job(1), lead.seq).await.expect("it is removed");
    // The frames of the removed job are still there, and a new one must not come to lie among them.
    drop(write(&store, 3, &[&bodies[1]]).await);
    drop((lead, store));
    let mut pieces = 0;
    loop {
        // As after a kill: nothing is known but what was committed.
        let store = open(dir);
        assert_eq!(store.verify(None).await.expect("an audit").flaws, [], "{pieces}");
        let mut sweep = Sweep::open(dir, Arc::clone(&store.blob_folder)).expect("it opens");
        let Some(piece) = sweep.next_batch().expect("all journals are read") else {
            break;
        };
        store.write(WriteOp::Sweep(piece)).await.expect("it is removed");
        pieces += 1;
    }
    assert!(pieces >= 4, "frames and bodies go in {pieces} pieces");
    assert_eq!(files(dir), 2, "rows go before files");
    let store = open(dir);
    store.sweep().await.expect("it ends");
    assert_eq!(files(dir), 1);
    let used = store.database_bytes().await.expect("it is counted");
    assert!(used < full, "there is room for others: {used} of {full} bytes");
    for (body, stays) in [
        (&own, false),
        (&shared, true),
        (&bodies[0], true),
        (&bodies[1], true),
        (&bodies[2], false),
    ] {
        assert_eq!(store.blob(body.digest()).await.is_ok(), stays);
    }
    assert_eq!(store.verify(None).await.expect("an audit").flaws, []);
}

#[tokio::test]
async fn append_rescues_blobs_from_a_pending_sweep() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = open(folder.path());
    let small = samples::body("small");
    let large = Blob::new(vec![b'l'; 300_000]);
    let lead = write(&store, 1, &[&small, &large]).await;
    store.remove(job(1), lead.seq).await.expect("it is removed");
    let mut sweep = Sweep::open(folder.path(), Arc::clone(&store.blob_folder)).expect("it opens");
    let bodies = loop {
        let piece = sweep.next_batch().expect("all journals are read");
        let piece = piece.expect("two bodies are to go");
        if matches!(piece, SweepBatch::Blobs(_)) {
            break piece;
        }
        store.write(WriteOp::Sweep(piece)).await.expect("it is removed");
    };
    // Every journal was looked through, and none named them.
    drop(write(&store, 2, &[&small, &large]).await);
    store
        .write(WriteOp::Sweep(bodies))
        .await
        .expect("it is carried out");
    sweep.finish().expect("files are looked through");
    // It has nothing in memory.
    let reader = SqliteStore::open_read_only(folder.path()).expect("it opens");
    for body in [small, large] {
        assert_eq!(reader.blob(body.digest()).await, Ok(body));
    }
    assert_eq!(store.verify(None).await.expect("an audit").flaws, []);
}

/// As when a sweep is dropped while the writer has its last piece, and another one begins.
#[tokio::test]
async fn repeated_sweep_batch_spares_a_later_job() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = open(folder.path());
    let body = samples::body("body");
    let lead = write(&store, 1, &[&body]).await;
    store.remove(job(1), lead.seq).await.expect("it is removed");
    let mut sweep = Sweep::open(folder.path(), Arc::clone(&store.blob_folder)).expect("it opens");
    let piece = sweep.next_batch().expect("all journals are read");
    let piece = piece.expect("a frame is to go");
    store
        .write(WriteOp::Sweep(piece.clone()))
        .await
        .expect("it is removed");
    // It has the number of the first one.
    drop(write(&store, 2, &[&body]).await);
    store
        .write(WriteOp::Sweep(piece))
        .await
        .expect("nothing is left to remove");
    let frames = store.frames(job(2), 1, 10).await.expect("its journal is whole");
    assert_eq!(frames.len(), 1);
}

#[tokio::test]
async fn sweep_stops_with_its_store() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = open(folder.path());
    let lead = write(&store, 1, &[&samples::body("body")]).await;
    store.remove(job(1), lead.seq).await.expect("it is removed");
    let mut sweep = Sweep::open(folder.path(), Arc::clone(&store.blob_folder)).expect("it opens");
    store.close().expect("it has stored everything");
    let next = sweep.next_batch();
    assert!(matches!(next, Err(StoreError::Stopped { .. })), "{next:?}");
}

#[tokio::test]
async fn reuse_of_a_swept_output_is_rejected() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = open(folder.path());
    let [gone, stays] = ["gone", "stays"].map(samples::body);
    let lead = write(&store, 1, &[&gone, &stays]).await;
    let mut other = write(&store, 2, &[&stays]).await;
    store.remove(job(1), lead.seq).await.expect("it is removed");
    store.sweep().await.expect("it ends");
    let reuse = |task_id| Reuse {
        job_id: job(1),
        task_id,
        saved: samples::cost(),
        score: None,
    };
    let takes_over = |body: &Blob| output(body, Some(reuse(samples::reader(0))));
    let refused = other.try_append(other.epoch, other.seq + 1, takes_over(&gone), Vec::new());
    let digest = gone.digest();
    assert_eq!(refused.await, Err(StoreError::NoBlob { digest }));
    other.append(takes_over(&stays), Vec::new()).await;
}

/// A bundle is named by the spec of its job, and names its files itself.
#[tokio::test]
async fn bundle_files_are_retained_while_a_job_uses_them() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = open(folder.path());
    let file = samples::body("#!/bin/sh\n");
    let bundle = Bundle {
        name: "todo".to_owned(),
        files: [("run.sh".to_owned(), file.digest())].into(),
        ..Bundle::default()
    };
    let body = Blob::new(serde_json::to_vec(&bundle).expect("it is JSON"));
    let spec = JobSpec {
        bundle: Some(BundleRef::Kept {
            name: "todo".to_owned(),
            address: body.digest(),
        }),
        ..samples::spec("default")
    };
    let submitted = vec![JobEvent::JobSubmitted { spec: Arc::new(spec) }];
    let mut leads = Vec::new();
    for number in [1, 2] {
        let mut lead = write(&store, number, &[]).await;
        lead.append(submitted.clone(), vec![body.clone(), file.clone()])
            .await;
        leads.push(lead);
    }
    for (lead, freed) in leads.iter().zip([0, 2]) {
        store.remove(lead.job_id, lead.seq).await.expect("it is removed");
        assert_eq!(store.sweep().await.expect("it ends").bodies, freed);
    }
}
