//! The change feed, which reports new frames across all jobs.

use anthill_contracts::ports::store::JournalStore;

use super::*;
use crate::NewFrame;

#[tokio::test]
async fn feed_reports_new_frames_and_recently_changed_jobs() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let store = open(folder.path());
    let old = Timestamp(1_000);
    let new = Timestamp(2_000);
    let append = async |number, seq, at| {
        let lease = store.take_lease(job(number), node()).await.expect("a lease");
        let frame = Append {
            at,
            ..result_frame(job(number), lease.epoch, seq)
        };
        store.append(frame).await.expect("it is durable");
    };
    append(1, 1, old).await;
    append(2, 1, old).await;
    append(2, 2, new).await;
    assert!(
        store.take_appends().is_empty(),
        "nothing is noted that no one follows"
    );
    store.start_change_feed(new).await.expect("it is read");
    let grown = || {
        let seqs = |(job_id, frames): (JobId, Vec<NewFrame>)| {
            let seqs = frames.iter().map(|frame| frame.seq);
            (job_id, seqs.collect::<Vec<u64>>())
        };
        store.take_appends().into_iter().map(seqs).collect::<Vec<_>>()
    };
    store.wait_for_appends().await;
    assert_eq!(grown(), [(job(2), vec![])], "what was there before is to be read");
    append(3, 1, old).await;
    append(1, 2, new).await;
    append(1, 3, new).await;
    store.wait_for_appends().await;
    assert_eq!(grown(), [(job(1), vec![2, 3]), (job(3), vec![1])]);
    assert!(store.take_appends().is_empty());
}

#[tokio::test]
async fn cached_tail_matches_the_database() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let store = open(folder.path());
    let epoch = store.take_lease(job(1), node()).await.expect("a lease").epoch;
    let append = async |seq| {
        store
            .append(result_frame(job(1), epoch, seq))
            .await
            .expect("it is durable");
    };
    let read = async |from_seq, frames_max| {
        store
            .frames(job(1), from_seq, frames_max)
            .await
            .expect("it is read")
    };
    append(1).await;
    assert_eq!(read(1, 10).await.len(), 1);
    for seq in 2..=5 {
        append(seq).await;
    }
    let tails = &store.writable.as_ref().expect("it may write").inbox.tails;
    let from_memory = tails.take(job(1), 3, 2).expect("they are in memory");
    assert!(tails.take(job(1), 3, 2).is_none(), "each is handed out once");
    assert_eq!(from_memory, read(3, 2).await);
    store.remove(job(1), 5).await.expect("it is removed");
    assert_eq!(read(5, 10).await, []);
}
