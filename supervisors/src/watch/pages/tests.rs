//! Watchers read the same frames, regardless of their current page and the cache's contents.

use anthill_contracts::digest::Digest;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::clock::{SystemClock, Timestamp};
use anthill_kit::jobs::append_frames;
use anthill_store::{SqliteStore, StoreOptions};
use futures::FutureExt as _;

use super::*;

fn event() -> JobEvent {
    JobEvent::PlanRefused {
        proposal: 1,
        reasons: Vec::new(),
    }
}

/// Appends this many frames to the journal of a job.
async fn append(store: &dyn Store, job_id: JobId, frames: usize) {
    let frame = |_| (vec![event()], Vec::new());
    append_frames(store, job_id, (0..frames).map(frame)).await;
}

#[tokio::test]
async fn a_page_is_read_once_and_grows_with_the_journal() {
    let folder = tempfile::tempdir().expect("a folder");
    let clock = Arc::new(SystemClock::new());
    let store = SqliteStore::open(folder.path(), clock, StoreOptions::default());
    let store = store.expect("the store opens");
    let job_id = JobId::new(1, 1);
    let last = FRAMES_MAX as u64;
    append(&store, job_id, FRAMES_MAX - 1).await;

    let pages = FramePageCache::default();
    let read = async |from_seq| {
        let read = pages.read(&store, job_id, from_seq).await;
        read.expect("the journal can be read")
    };
    let numbers = |read: VecDeque<Arc<SharedFrame>>| read.iter().map(|frame| frame.seq).collect::<Vec<_>>();
    let first = read(1).await;
    assert!(Arc::ptr_eq(&first[4], &read(5).await[0]), "it was read before");
    assert_eq!(numbers(first), (1..last).collect::<Vec<_>>());
    assert_eq!(numbers(read(last).await), [0; 0], "there is no such frame yet");

    append(&store, job_id, 2).await;
    assert_eq!(numbers(read(last).await), [last], "the page ends with it");
    assert_eq!(numbers(read(last + 1).await), [last + 1]);
    assert_eq!(read(1).await.len(), FRAMES_MAX);
}

#[test]
fn oldest_pages_are_evicted_at_the_limit() {
    let pages = FramePageCache::default();
    let keep = |page: u64, events: usize| {
        let seq = 1 + page * FRAMES_MAX as u64;
        let frame = Frame {
            job_id: JobId::new(1, 1),
            seq,
            epoch: 1,
            at: Timestamp(1),
            events: vec![event(); events],
            hash: Digest::of(b"a frame"),
        };
        pages.insert(seq, vec![frame]);
        let kept = pages.lock_pages();
        kept.iter()
            .map(|page| page.first_seq / FRAMES_MAX as u64)
            .collect::<Vec<_>>()
    };
    assert_eq!(keep(0, EVENTS_MAX / 2), [0]);
    assert_eq!(keep(1, EVENTS_MAX / 2), [0, 1]);
    assert_eq!(keep(2, 1), [1, 2]);
    assert_eq!(
        keep(3, 2 * EVENTS_MAX),
        [3],
        "the newest one is kept whatever it holds"
    );
}

#[test]
fn pages_live_as_long_as_a_watcher_reads() {
    let common = SharedPageCache::default();
    let one = common.get_or_create();
    let other = common.clone().get_or_create();
    assert!(Arc::ptr_eq(&one, &other));
    one.insert(1, Vec::new());
    drop((one, other));
    assert!(
        common.get_or_create().lock_pages().is_empty(),
        "these are new ones"
    );
}

#[tokio::test]
async fn watchers_yield_only_when_there_are_many() {
    let common = SharedPageCache::default();
    let mut watchers = vec![common.get_or_create()];
    while watchers.len() <= THROTTLE_PERMITS {
        let waited = watchers[0].throttle().now_or_never();
        assert!(waited.is_some(), "{} watchers", watchers.len());
        watchers.push(common.get_or_create());
    }
    assert!(watchers[0].throttle().now_or_never().is_none());
    watchers[0].throttle().await;
}
