//! Buffering for slow watchers, and the events that wake a watcher.

use std::pin::pin;
use std::sync::atomic::AtomicUsize;
use std::task::{Context, Poll, Wake, Waker};

use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::clock::SystemClock;
use anthill_kit::jobs::append_frames;
use anthill_store::{SqliteStore, StoreOptions};

use super::*;

#[test]
fn slow_watcher_loses_live_updates_over_the_limit() {
    let progress = JobProgress::default();
    let mut live = progress.live.subscribe();
    let task_id = TaskId::derive(JobId::new(1, 1), "read", None);
    for _ in 0..=LIVE_MAX {
        progress.send_delta(task_id, ModelDelta::Text("ant".to_owned()));
    }
    assert!(matches!(live.try_recv(), Err(TryRecvError::Lagged(1))));
    assert_eq!(std::iter::from_fn(|| live.try_recv().ok()).count(), LIVE_MAX);
}

/// Counts how often it is woken.
#[derive(Default)]
struct Woken(AtomicUsize);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// For each run of a daemon two wait for its end. That frames woke them took as much of the processor as the request that had
/// begun the run.
#[test]
fn frames_do_not_wake_waiters_for_the_end() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = SqliteStore::open(
        folder.path(),
        Arc::new(SystemClock::new()),
        StoreOptions::default(),
    );
    let store: Arc<dyn Store> = Arc::new(store.expect("the store opens"));
    let progress = JobProgress::default();
    let watch = |from_seq| JobWatch::new(JobId::new(1, 1), Arc::clone(&store), &progress, from_seq);
    let mut of_end = watch(1);
    let mut behind_all = watch(u64::MAX);
    let woken = Arc::<Woken>::default();
    let waker = Waker::from(Arc::clone(&woken));
    let mut cx = Context::from_waker(&waker);
    let mut end = pin!(of_end.end());
    let mut update = pin!(behind_all.next());
    assert!(end.as_mut().poll(&mut cx).is_pending());
    assert!(update.as_mut().poll(&mut cx).is_pending());
    for seq in 1..=30 {
        progress.mark_durable(seq);
    }
    assert_eq!(woken.0.load(Ordering::Relaxed), 0);
    progress.mark_ended(JobEnd::from_error(UserError::new(
        &codes::DEFECT,
        "it stops here",
    )));
    assert_eq!(woken.0.load(Ordering::Relaxed), 2);
    assert!(end.as_mut().poll(&mut cx).is_ready());
    assert!(update.as_mut().poll(&mut cx).is_ready());
}

#[tokio::test(start_paused = true)]
async fn pacing_delays_reads_but_not_live_updates_or_the_end() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = SqliteStore::open(
        folder.path(),
        Arc::new(SystemClock::new()),
        StoreOptions::default(),
    );
    let store: Arc<dyn Store> = Arc::new(store.expect("the store opens"));
    let job_id = JobId::new(1, 1);
    let progress = JobProgress::default();
    let mut watch = JobWatch::new(job_id, Arc::clone(&store), &progress, 1).paced();
    let append = async |seq| {
        let frame = (vec![JobEvent::JobCancelled { wall_ms: seq }], Vec::new());
        append_frames(&*store, job_id, [frame]).await;
        progress.mark_durable(seq);
    };
    append(1).await;
    assert!(matches!(watch.next().await, Ok(Some(JobUpdate::Events(_)))));
    append(2).await;
    assert!(futures::poll!(pin!(watch.next())).is_pending());
    // Dropping that call has ended the pause.
    assert!(matches!(watch.next().await, Ok(Some(JobUpdate::Events(_)))));
    append(3).await;
    progress.send_delta(TaskId::planning(job_id), ModelDelta::Text("ant".to_owned()));
    let polled = futures::poll!(pin!(watch.next()));
    assert!(matches!(polled, Poll::Ready(Ok(Some(JobUpdate::Events(_))))));
    append(4).await;
    assert!(matches!(watch.next().await, Ok(Some(JobUpdate::Live { .. }))));
    let mut next = pin!(watch.next());
    assert!(futures::poll!(&mut next).is_pending());
    progress.mark_ended(JobEnd::from_error(UserError::new(
        &codes::DEFECT,
        "it stops here",
    )));
    // The last frame is in memory, and the clock stands still.
    let polled = futures::poll!(&mut next);
    assert!(matches!(polled, Poll::Ready(Ok(Some(JobUpdate::Events(frame)))) if frame.seq == 4));
}
