//! Synchronization between readers and the projector's rounds.

use anthill_contracts::digest::Digest;
use anthill_contracts::job::event::Frame;
use anthill_contracts::ports::clock::Timestamp;

use super::*;

fn job() -> JobId {
    JobId::new(1, 1)
}

#[tokio::test]
async fn reader_waits_for_a_round_started_after_it() {
    let inbox = ProjectorQueue::new(Duration::from_hours(1));
    assert!(
        inbox.wait_until_current(ReadScope::All).await,
        "nothing was announced"
    );
    inbox.announce([job()], 1, None);
    let mut waiting = std::pin::pin!(inbox.wait_until_current(ReadScope::Job(job())));
    assert!(futures::poll!(&mut waiting).is_pending());
    let (jobs, waiters) = inbox.next_round().expect("a waiter ends the lingering");
    assert_eq!(jobs, [job()]);
    assert!(
        futures::poll!(&mut waiting).is_pending(),
        "the round is in progress"
    );
    inbox.end_round(&[], waiters);
    assert!(waiting.await);
}

#[tokio::test]
async fn reader_arriving_mid_round_waits_for_the_next() {
    let inbox = ProjectorQueue::new(Duration::ZERO);
    inbox.announce([job()], 1, None);
    let (_, waiters) = inbox.next_round().expect("a round");
    inbox.announce([job()], 1, None);
    let mut waiting = std::pin::pin!(inbox.wait_until_current(ReadScope::Job(job())));
    assert!(futures::poll!(&mut waiting).is_pending());
    inbox.end_round(&[], waiters);
    assert!(futures::poll!(&mut waiting).is_pending());
    let (jobs, waiters) = inbox.next_round().expect("a round");
    assert_eq!(jobs, [job()]);
    inbox.end_round(&[], waiters);
    assert!(waiting.await);
}

#[tokio::test]
async fn abandoned_job_is_never_reported_as_caught_up() {
    let inbox = ProjectorQueue::new(Duration::ZERO);
    inbox.announce([job()], 1, None);
    let (_, waiters) = inbox.next_round().expect("a round");
    inbox.end_round(&[job()], waiters);
    assert!(!inbox.wait_until_current(ReadScope::Job(job())).await);
    assert!(!inbox.wait_until_current(ReadScope::All).await);
    assert!(inbox.wait_until_current(ReadScope::Job(JobId::new(1, 2))).await);
}

#[tokio::test]
async fn dead_projector_releases_its_waiters() {
    let inbox = Arc::new(ProjectorQueue::new(Duration::ZERO));
    inbox.announce([job()], 1, None);
    let mut waiting = std::pin::pin!(inbox.wait_until_current(ReadScope::All));
    assert!(futures::poll!(&mut waiting).is_pending());
    let thread = std::thread::Builder::new().spawn({
        let inbox = Arc::clone(&inbox);
        move || {
            let _ending = ProjectorExitGuard(inbox);
            panic!("a defect of the projector");
        }
    });
    thread.expect("a thread").join().expect_err("it panics");
    assert!(!waiting.await);
    assert!(!inbox.wait_until_current(ReadScope::All).await);
    assert!(!inbox.wait_for_round().await);
}

#[tokio::test]
async fn idle_projector_passes_the_liveness_check() {
    let inbox = ProjectorQueue::new(Duration::from_hours(1));
    let mut asked = std::pin::pin!(inbox.wait_for_round());
    assert!(futures::poll!(&mut asked).is_pending());
    let (jobs, waiters) = inbox.next_round().expect("a waiter ends the lingering");
    assert!(jobs.is_empty());
    inbox.end_round(&[], waiters);
    assert!(asked.await);
}

#[test]
fn closed_inbox_drains_announced_jobs_first() {
    let inbox = ProjectorQueue::new(Duration::from_hours(1));
    inbox.announce([job()], 1, None);
    inbox.close();
    let (jobs, waiters) = inbox.next_round().expect("what was announced comes first");
    assert_eq!(jobs, [job()]);
    inbox.end_round(&[], waiters);
    assert!(inbox.next_round().is_none());
}

#[test]
fn fold_cache_is_limited_by_jobs_and_tasks() {
    for (jobs, tasks, is_over) in [
        (CACHED_JOBS_MAX, CACHED_TASKS_MAX, false),
        (CACHED_JOBS_MAX + 1, 0, true),
        (2, CACHED_TASKS_MAX + 1, true),
        (1, CACHED_TASKS_MAX + 1, false),
    ] {
        assert_eq!(
            exceeds_cache_limits(jobs, tasks),
            is_over,
            "{jobs} jobs, {tasks} tasks"
        );
    }
}

#[test]
fn round_stops_at_the_frame_limit() {
    let mut round = JobProjection {
        fold: JobFold::new(job()),
        delta: ProjectionDelta::default(),
        cursor: None,
        frames: ROUND_FRAMES_MAX - 2,
        diverged: false,
    };
    let frame = |seq: u64| Frame {
        job_id: job(),
        seq,
        epoch: 1,
        at: Timestamp(seq),
        events: Vec::new(),
        hash: Digest::of(b""),
    };
    assert_eq!(round.apply(frame(1)), ControlFlow::Continue(()));
    assert_eq!(round.apply(frame(2)), ControlFlow::Break(()));
    assert_eq!(round.frames, ROUND_FRAMES_MAX);
}

#[tokio::test]
async fn a_memo_lookup_waits_only_for_its_own_key() {
    let inbox = ProjectorQueue::new(Duration::ZERO);
    let [key, other] = [b"a", b"b"].map(|name| Digest::of(name));
    let waits = |key| {
        let asker = JobId::new(1, 2);
        !inbox.lock().is_caught_up(ReadScope::Memo { asker, key })
    };
    let task_id = anthill_contracts::id::TaskId::planning(job());
    let frame = AppendedFrame {
        header: crate::journal::FrameHeader {
            job_id: job(),
            seq: 1,
            epoch: 1,
            at: Timestamp(1),
        },
        hash: key,
        events: Arc::new([JobEvent::TaskSucceeded {
            task_id,
            output: None,
            reused: None,
            memo: Some(key),
        }]),
        bytes: 1,
    };
    inbox.announce([job()], 1, Some(&[frame]));
    assert_eq!([waits(key), waits(other)], [true, false]);
    let (_, waiters) = inbox.next_round().expect("a round");
    assert!(waits(key), "the round is in progress");
    inbox.end_round(&[], waiters);
    inbox.announce([job()], 1, Some(&[]));
    assert!(!waits(key));
    inbox.announce([job()], 1, None);
    assert!(waits(other), "a removal may change any memo");
}

#[test]
fn buffering_stops_after_crossing_the_memory_limit() {
    let inbox = ProjectorQueue::new(Duration::ZERO);
    let frames = [(1, 10), (2, BUFFERED_BYTES_MAX), (3, 10)].map(|(seq, bytes)| AppendedFrame {
        header: crate::journal::FrameHeader {
            job_id: job(),
            seq,
            epoch: 1,
            at: Timestamp(1),
        },
        hash: Digest::of(b""),
        events: Arc::new([]),
        bytes,
    });
    inbox.announce([job()], 3, Some(&frames));
    let fresh = inbox.take_buffered();
    let kept: Vec<_> = fresh[&job()].iter().map(|frame| frame.header.seq).collect();
    assert_eq!(kept, [1, 2]);
}

#[test]
fn larger_idle_folds_stay_cached_longer() {
    let unused = |tasks, seconds| is_idle_too_long(tasks, Duration::from_secs(seconds));
    assert_eq!([unused(1, 4), unused(1, 5)], [false, true]);
    assert_eq!([unused(60_000, 59), unused(60_000, 60)], [false, true]);
}

#[tokio::test]
async fn scrub_during_a_retry_waits_for_row_removal() {
    let inbox = ProjectorQueue::new(Duration::ZERO);
    let [failed, removed] = [1, 2].map(|number| JobId::new(1, number));
    inbox.announce([failed], 1, None);
    inbox.next_round().expect("a round");
    inbox.fail_round();
    assert!(!inbox.wait_until_current(ReadScope::All).await);
    let (jobs, waiters) = inbox.next_round().expect("a retry");
    assert_eq!(jobs, [failed]);

    inbox.announce([removed], 0, None);
    assert!(inbox.scrub(ScrubDepth::Full).await.is_err());
    inbox.end_round(&[], waiters);
    assert!(inbox.lock().due_scrubs.is_empty());
    assert_eq!(inbox.next_round().expect("a round").0, [removed]);
    assert_eq!(inbox.lock().due_scrubs.len(), 1);
}

#[tokio::test]
async fn a_postponed_scrub_runs_before_the_store_closes() {
    let inbox = ProjectorQueue::new(Duration::ZERO);
    inbox.fail_round();
    assert!(inbox.scrub(ScrubDepth::Full).await.is_err());
    inbox.end_round(&[], Vec::new());
    inbox.close();
    inbox.next_round().expect("a round");
    assert_eq!(inbox.lock().due_scrubs.len(), 1);
    assert!(inbox.next_round().is_none());
}
