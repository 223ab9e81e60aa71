//! Synchronization between readers and the projector's rounds.

use anthill_contracts::digest::Digest;
use anthill_contracts::job::event::Frame;
use anthill_contracts::ports::clock::Timestamp;

use super::*;

fn job() -> JobId {
    JobId::new(1, 1)
}

#[tokio::test]
async fn a_reader_waits_for_a_round_that_began_after_it() {
    let inbox = Inbox::new(Duration::from_hours(1));
    assert!(inbox.caught_up(Wanted::All).await, "nothing was announced");
    inbox.announce([job()], 1, None);
    let mut waiting = std::pin::pin!(inbox.caught_up(Wanted::Job(job())));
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
async fn a_reader_that_comes_during_a_round_waits_for_the_next() {
    let inbox = Inbox::new(Duration::ZERO);
    inbox.announce([job()], 1, None);
    let (_, waiters) = inbox.next_round().expect("a round");
    inbox.announce([job()], 1, None);
    let mut waiting = std::pin::pin!(inbox.caught_up(Wanted::Job(job())));
    assert!(futures::poll!(&mut waiting).is_pending());
    inbox.end_round(&[], waiters);
    assert!(futures::poll!(&mut waiting).is_pending());
    let (jobs, waiters) = inbox.next_round().expect("a round");
    assert_eq!(jobs, [job()]);
    inbox.end_round(&[], waiters);
    assert!(waiting.await);
}

#[tokio::test]
async fn a_job_that_was_given_up_is_read_from_its_journal() {
    let inbox = Inbox::new(Duration::ZERO);
    inbox.announce([job()], 1, None);
    let (_, waiters) = inbox.next_round().expect("a round");
    inbox.end_round(&[job()], waiters);
    assert!(!inbox.caught_up(Wanted::Job(job())).await);
    assert!(!inbox.caught_up(Wanted::All).await);
    assert!(inbox.caught_up(Wanted::Job(JobId::new(1, 2))).await);
}

#[tokio::test]
async fn a_dead_projector_keeps_no_caller_waiting() {
    let inbox = Arc::new(Inbox::new(Duration::ZERO));
    inbox.announce([job()], 1, None);
    let mut waiting = std::pin::pin!(inbox.caught_up(Wanted::All));
    assert!(futures::poll!(&mut waiting).is_pending());
    let thread = std::thread::Builder::new().spawn({
        let inbox = Arc::clone(&inbox);
        move || {
            let _ending = Ending(inbox);
            panic!("a defect of the projector");
        }
    });
    thread.expect("a thread").join().expect_err("it panics");
    assert!(!waiting.await);
    assert!(!inbox.caught_up(Wanted::All).await);
    assert!(!inbox.works().await);
}

#[tokio::test]
async fn a_projector_without_work_says_that_it_lives() {
    let inbox = Inbox::new(Duration::from_hours(1));
    let mut asked = std::pin::pin!(inbox.works());
    assert!(futures::poll!(&mut asked).is_pending());
    let (jobs, waiters) = inbox.next_round().expect("a waiter ends the lingering");
    assert!(jobs.is_empty());
    inbox.end_round(&[], waiters);
    assert!(asked.await);
}

#[test]
fn a_closed_inbox_ends_after_what_was_announced() {
    let inbox = Inbox::new(Duration::from_hours(1));
    inbox.announce([job()], 1, None);
    inbox.close();
    let (jobs, waiters) = inbox.next_round().expect("what was announced comes first");
    assert_eq!(jobs, [job()]);
    inbox.end_round(&[], waiters);
    assert!(inbox.next_round().is_none());
}

#[test]
fn folds_above_the_bounds_are_not_kept() {
    for (jobs, tasks, is_over) in [
        (KEPT_JOBS_MAX, KEPT_TASKS_MAX, false),
        (KEPT_JOBS_MAX + 1, 0, true),
        (2, KEPT_TASKS_MAX + 1, true),
        (1, KEPT_TASKS_MAX + 1, false),
    ] {
        assert_eq!(is_surplus(jobs, tasks), is_over, "{jobs} jobs, {tasks} tasks");
    }
}

#[test]
fn frames_above_the_bound_wait_for_the_next_transaction() {
    let mut round = Round {
        fold: JobFold::new(job()),
        delta: Delta::default(),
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
    assert_eq!(round.take(frame(1)), ControlFlow::Continue(()));
    assert_eq!(round.take(frame(2)), ControlFlow::Break(()));
    assert_eq!(round.frames, ROUND_FRAMES_MAX);
}

#[tokio::test]
async fn a_memo_lookup_waits_only_for_its_own_key() {
    let inbox = Inbox::new(Duration::ZERO);
    let [key, other] = [b"a", b"b"].map(|name| Digest::of(name));
    let waits = |key| {
        let asker = JobId::new(1, 2);
        !inbox.lock().is_caught_up(Wanted::Memo { asker, key })
    };
    let task_id = anthill_contracts::id::TaskId::planning(job());
    let frame = Appended {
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
fn the_frame_that_crosses_the_memory_limit_is_the_last_one_kept() {
    let inbox = Inbox::new(Duration::ZERO);
    let frames = [(1, 10), (2, FRESH_BYTES_MAX), (3, 10)].map(|(seq, bytes)| Appended {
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
    let fresh = inbox.take_fresh();
    let kept: Vec<_> = fresh[&job()].iter().map(|frame| frame.header.seq).collect();
    assert_eq!(kept, [1, 2]);
}

#[test]
fn larger_folds_are_kept_longer_without_use() {
    let unused = |tasks, seconds| is_unused(tasks, Duration::from_secs(seconds));
    assert_eq!([unused(1, 4), unused(1, 5)], [false, true]);
    assert_eq!([unused(60_000, 59), unused(60_000, 60)], [false, true]);
}

#[tokio::test]
async fn a_scrub_during_a_retry_waits_for_the_round_that_removes_its_rows() {
    let inbox = Inbox::new(Duration::ZERO);
    let [failed, removed] = [1, 2].map(|number| JobId::new(1, number));
    inbox.announce([failed], 1, None);
    inbox.next_round().expect("a round");
    inbox.fail_round();
    assert!(!inbox.caught_up(Wanted::All).await);
    let (jobs, waiters) = inbox.next_round().expect("a retry");
    assert_eq!(jobs, [failed]);

    inbox.announce([removed], 0, None);
    assert!(inbox.scrub(Scrub::Full).await.is_err());
    inbox.end_round(&[], waiters);
    assert!(inbox.lock().due_scrubs.is_empty());
    assert_eq!(inbox.next_round().expect("a round").0, [removed]);
    assert_eq!(inbox.lock().due_scrubs.len(), 1);
}

#[tokio::test]
async fn a_postponed_scrub_runs_before_the_store_closes() {
    let inbox = Inbox::new(Duration::ZERO);
    inbox.fail_round();
    assert!(inbox.scrub(Scrub::Full).await.is_err());
    inbox.end_round(&[], Vec::new());
    inbox.close();
    inbox.next_round().expect("a round");
    assert_eq!(inbox.lock().due_scrubs.len(), 1);
    assert!(inbox.next_round().is_none());
}
