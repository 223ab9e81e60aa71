//! Failed writes stop the store; full queues and rejected requests do not.

use anthill_contracts::ports::store::{Close, JournalStore, ReadModels};
use futures::future::join_all;

use super::*;
use crate::sqlite::directory::JOURNAL_FILE;

fn tick(number: u64) -> Vec<JobEvent> {
    vec![JobEvent::PlanRefused {
        proposal: 1,
        reasons: vec![format!("{number} {}", "x".repeat(2_000))],
    }]
}

#[tokio::test]
async fn a_full_disk_stops_the_store_and_loses_nothing() {
    let folder = tempfile::tempdir().expect("a folder");
    let small = StoreOptions {
        database_bytes_max: Some(200_000),
        ..StoreOptions::default()
    };
    let store = open_with(folder.path(), small).expect("it opens");
    let epoch = store.take_lease(job(1), node()).await.expect("a lease").epoch;
    let mut acked = 0;
    let failure = loop {
        match store.append(frame(job(1), epoch, acked + 1, tick(acked))).await {
            Ok(()) => acked += 1,
            Err(failure) => break failure,
        }
    };
    assert!(matches!(failure, StoreError::DiskFull { .. }), "{failure:?}");
    assert!(acked > 10, "{acked} frames fitted");
    assert_eq!(store.failure(), Some(failure));
    let bytes = store.database_bytes().await.expect("it is counted");
    assert!((150_000..=200_000).contains(&bytes), "{bytes}");
    for later in [
        store.append(frame(job(1), epoch, acked + 1, tick(1))).await,
        store.take_lease(job(2), node()).await.map(drop),
    ] {
        assert!(matches!(later, Err(StoreError::Stopped { .. })), "{later:?}");
    }
    assert_eq!(
        store
            .frames(job(1), 1, usize::MAX)
            .await
            .expect("reads go on")
            .len() as u64,
        acked
    );
    assert!(
        matches!(store.close(), Err(StoreError::DiskFull { .. })),
        "closing tells why it had stopped"
    );
    drop(store);
    let store = open(folder.path());
    let lease = store.take_lease(job(1), node()).await.expect("a lease");
    assert_eq!(
        (lease.epoch, lease.last_seq),
        (epoch + 1, acked),
        "nothing acknowledged is gone, nothing invented"
    );
    store
        .append(frame(job(1), lease.epoch, acked + 1, tick(acked)))
        .await
        .expect("there is room again");
    assert_eq!(store.verify(None).await.expect("an audit").flaws, []);
}

#[tokio::test]
async fn failed_group_commit_fails_all_its_appends() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = open(folder.path());
    let mut epochs = Vec::new();
    for number in 0..8 {
        epochs.push(
            store
                .take_lease(job(number), node())
                .await
                .expect("a lease")
                .epoch,
        );
    }
    let conn = tamper(folder.path(), JOURNAL_FILE);
    let trigger =
        "CREATE TRIGGER broken BEFORE INSERT ON frames BEGIN SELECT RAISE(ABORT, 'the disk is on fire'); END";
    conn.execute_batch(trigger).expect("a trigger");
    let appends = (0..8)
        .zip(&epochs)
        .map(|(number, epoch)| store.append(frame(job(number), *epoch, 1, tick(1))));
    for answer in join_all(appends).await {
        let told = matches!(&answer, Err(StoreError::Stopped { detail }) if detail.contains("on fire"));
        assert!(told, "{answer:?}");
    }
    conn.execute_batch("DROP TRIGGER broken")
        .expect("the cause is gone");
    let later = store.append(frame(job(1), 1, 1, tick(1))).await;
    assert!(
        matches!(later, Err(StoreError::Stopped { .. })),
        "a stopped store stays stopped: {later:?}"
    );
    drop((store, conn));
    let store = open(folder.path());
    store
        .append(frame(job(1), 1, 1, tick(1)))
        .await
        .expect("a new process goes on under the same lease");
}

#[tokio::test]
async fn failed_blob_write_stops_the_store() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = open(folder.path());
    let epoch = store.take_lease(job(1), node()).await.expect("a lease").epoch;
    std::fs::write(folder.path().join("blobs"), "in the way").expect("a file where a folder should be");
    let large = Append {
        blobs: vec![Blob::new(vec![7; 300_000])],
        ..frame(job(1), epoch, 1, tick(1))
    };
    assert!(store.append(large).await.is_err());
    let later = store.append(frame(job(1), epoch, 1, tick(1))).await;
    assert!(matches!(later, Err(StoreError::Stopped { .. })), "{later:?}");
    assert!(store.frames(job(1), 1, 10).await.expect("reads go on").is_empty());
}

/// The writer is held up by a lock on the file, as a slow disk would.
#[tokio::test]
async fn full_queue_rejects_new_writes_and_completes_queued_ones() {
    let folder = tempfile::tempdir().expect("a folder");
    let options = StoreOptions {
        queue_max: 4,
        batch_max: 1,
        ..StoreOptions::default()
    };
    let store = open_with(folder.path(), options).expect("it opens");
    let conn = tamper(folder.path(), JOURNAL_FILE);
    conn.execute_batch("BEGIN IMMEDIATE").expect("the lock");
    let mut leases = futures::stream::FuturesUnordered::new();
    let mut busy = 0;
    for number in 0..10 {
        let mut lease = store.take_lease(job(number), node());
        match futures::future::poll_immediate(&mut lease).await {
            Some(Err(StoreError::Busy { queue_max: 4 })) => busy += 1,
            Some(other) => panic!("nothing else can be answered yet: {other:?}"),
            None => leases.push(lease),
        }
    }
    assert!(
        (5..=6).contains(&busy),
        "the writer holds one, the queue four more: {busy} refused"
    );
    conn.execute_batch("ROLLBACK").expect("the lock is free");
    while let Some(lease) = futures::StreamExt::next(&mut leases).await {
        lease.expect("what was taken is done");
    }
    store
        .take_lease(job(20), node())
        .await
        .expect("there is room again");
}

#[tokio::test]
async fn bytes_in_the_queue_are_bounded_too() {
    let folder = tempfile::tempdir().expect("a folder");
    let options = StoreOptions {
        queue_bytes_max: 5_000,
        batch_max: 1,
        ..StoreOptions::default()
    };
    let store = open_with(folder.path(), options).expect("it opens");
    // One frame for each of six jobs: whichever is refused, the others stay in order.
    let mut frames = Vec::new();
    for number in 1..=6 {
        let epoch = store
            .take_lease(job(number), node())
            .await
            .expect("a lease")
            .epoch;
        frames.push(frame(job(number), epoch, 1, tick(1)));
    }
    let conn = tamper(folder.path(), JOURNAL_FILE);
    conn.execute_batch("BEGIN IMMEDIATE").expect("the lock");
    // The writer takes one; of the others two fit.
    let appends = frames.into_iter().map(|frame| store.append(frame));
    let (answers, ()) = futures::join!(join_all(appends), async {
        conn.execute_batch("ROLLBACK").expect("the lock is free");
    });
    let busy = answers
        .iter()
        .filter(|answer| matches!(answer, Err(StoreError::Busy { .. })))
        .count();
    let done = answers.iter().filter(|answer| answer.is_ok()).count();
    assert!(busy >= 1 && done >= 2 && busy + done == 6, "{answers:?}");
    let large = JobEvent::PlanRefused {
        proposal: 1,
        reasons: vec!["x".repeat(50_000)],
    };
    let epoch = store.take_lease(job(7), node()).await.expect("a lease").epoch;
    store
        .append(frame(job(7), epoch, 1, vec![large]))
        .await
        .expect("one that is too large passes alone");
}

#[tokio::test]
async fn closed_store_returns_stopped() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = open(folder.path());
    store.close().expect("a clean end");
    store.close().expect("closing twice is fine");
    assert!(matches!(
        store.take_lease(job(1), node()).await,
        Err(StoreError::Stopped { .. })
    ));
    assert!(matches!(store.job(job(1)).await, Err(StoreError::Stopped { .. })));
    let names: Vec<_> = std::fs::read_dir(folder.path())
        .expect("the folder")
        .flatten()
        .map(|entry| entry.file_name())
        .collect();
    assert!(
        !names.iter().any(|name| name.to_string_lossy().ends_with("-wal")),
        "nothing is left to recover: {names:?}"
    );
    open(folder.path());
}
