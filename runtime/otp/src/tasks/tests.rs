//! Supervision of tasks that panic, return or run forever.

use std::future::pending;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anthill_contracts::ports::clock::SystemClock;
use tokio::time::{sleep, timeout};

use super::*;

/// How often a task was begun.
type Lives = Arc<AtomicU32>;

/// A task that panics this often and then goes on for ever, beside one that never does.
async fn started(panics: u32) -> (TaskSupervisor, [Lives; 2]) {
    let lives = [Lives::default(), Lives::default()];
    let live = |panics: u32| {
        move |lives: Lives| async move {
            assert!(
                lives.fetch_add(1, Ordering::SeqCst) >= panics,
                "it is told to panic"
            );
            pending::<()>().await;
        }
    };
    let tasks = TaskSupervisorBuilder::new("test", Arc::new(SystemClock::new()))
        .task("sound", Arc::clone(&lives[0]), live(0))
        .task("broken", Arc::clone(&lives[1]), live(panics));
    let supervisor = tasks.start().await.expect("they start");
    sleep(Duration::from_secs(1)).await;
    (supervisor, lives)
}

fn counts(lives: &[Lives; 2]) -> [u32; 2] {
    lives.each_ref().map(|lives| lives.load(Ordering::SeqCst))
}

#[tokio::test(start_paused = true)]
async fn panicking_task_restarts_without_its_sibling() {
    let (supervisor, lives) = started(3).await;
    assert_eq!((counts(&lives), supervisor.has_ended()), ([1, 4], false));
}

#[tokio::test(start_paused = true)]
async fn supervisor_gives_up_after_repeated_panics() {
    let (supervisor, lives) = started(u32::MAX).await;
    assert_eq!((counts(&lives), supervisor.has_ended()), ([1, 4], true));
    supervisor.wait_until_ended().await;
}

#[tokio::test(start_paused = true)]
async fn tasks_end_with_their_owner() {
    let (supervisor, lives) = started(0).await;
    drop(supervisor);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(lives.each_ref().map(Arc::strong_count), [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn supervisor_ends_when_its_last_task_returns() {
    let tasks = TaskSupervisorBuilder::new("test", Arc::new(SystemClock::new()))
        .task("quick", Duration::ZERO, sleep)
        .task("slow", Duration::from_secs(10), sleep);
    let supervisor = tasks.start().await.expect("they start");
    let within = |seconds| timeout(Duration::from_secs(seconds), supervisor.wait_until_ended());
    assert!(within(9).await.is_err());
    assert!(within(2).await.is_ok());
}
