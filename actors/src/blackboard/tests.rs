//! Tests that a blackboard's handle keeps working across restarts of the blackboard.

use std::cell::Cell;

use super::board::tests::version;
use super::*;

/// Longest wait for a death.
const PATIENCE: Duration = Duration::from_secs(30);

/// Has blackboards, and does nothing when one dies.
struct Parent;

impl Actor for Parent {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<()>,
        _: ractor::SupervisionEvent,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        Ok(())
    }
}

#[tokio::test]
async fn a_request_waits_for_the_restarted_blackboard() {
    let (parent, _) = Actor::spawn(None, Parent, ()).await.expect("it starts");
    let handle = BlackboardHandle::default();
    let first = version(0, 1, None, b"one");
    let open = || handle.open(vec![Arc::clone(&first)], parent.get_cell());
    let board = open().await.expect("it starts");
    // What follows nothing that is known here shows that something is missing, and ends it.
    let gap = version(0, 7, Some(b"six"), b"seven");
    handle.record(gap).expect("it is told");
    board.wait(Some(PATIENCE)).await.expect("it dies");

    let second = version(0, 2, Some(b"one"), b"two");
    let (history, posted, opened) = tokio::join!(
        handle.history(first.artifact_id),
        handle.post(Arc::clone(&second)),
        open()
    );
    assert!(opened.is_ok());
    assert_eq!((history, posted), (Ok(vec![first]), Ok(second)));
    parent.stop(None);
}

#[tokio::test(start_paused = true)]
async fn a_request_times_out_without_a_blackboard() {
    let handle = BlackboardHandle::default();
    let artifact_id = version(0, 1, None, b"one").artifact_id;
    let mut asked = std::pin::pin!(handle.history(artifact_id));
    let second = Duration::from_secs(1);
    let early = tokio::time::timeout(CALL_TIME_MAX.saturating_sub(second), asked.as_mut()).await;
    assert!(early.is_err(), "a blackboard may still come");
    let late = tokio::time::timeout(2 * second, asked).await;
    assert_eq!(
        late,
        Ok(Err(BlackboardError::Unavailable(MailboxError::TimedOut)))
    );
}

#[tokio::test]
async fn request_that_keeps_crashing_the_blackboard_fails() {
    let (parent, _) = Actor::spawn(None, Parent, ()).await.expect("it starts");
    let handle = BlackboardHandle::default();
    let first = version(0, 1, None, b"one");
    let opened = handle.open(vec![Arc::clone(&first)], parent.get_cell()).await;
    opened.expect("it starts");
    let cases = [
        (CRASHES_MAX - 1, true, Ok(vec![Arc::clone(&first)])),
        (CRASHES_MAX, true, Err(MailboxError::Closed)),
        // It has only waited behind what they died of.
        (CRASHES_MAX, false, Ok(vec![Arc::clone(&first)])),
        (5 * CRASHES_MAX, false, Ok(vec![Arc::clone(&first)])),
    ];
    for (deaths, is_taken, expected) in cases {
        let asked = Cell::new(0);
        let answer = handle.request(|reply| {
            asked.set(asked.get() + 1);
            if asked.get() > deaths {
                let artifact_id = first.artifact_id;
                return BlackboardMessage::History { artifact_id, reply };
            }
            // To who asks, a reply that is dropped is a death.
            drop(is_taken.then(move || reply.start()));
            let version = Arc::clone(&first);
            BlackboardMessage::Record { version }
        });
        assert_eq!(answer.await, expected, "after {deaths} deaths");
    }
    parent.stop(None);
}

#[tokio::test]
async fn queued_messages_are_limited() {
    let (parent, _) = Actor::spawn(None, Parent, ()).await.expect("it starts");
    let handle = BlackboardHandle::default();
    let first = version(0, 1, None, b"one");
    let opened = handle.open(vec![Arc::clone(&first)], parent.get_cell()).await;
    opened.expect("it starts");
    // The blackboard shares this test's thread, so it handles nothing before the next `await`.
    for _ in 0..MAILBOX_CAPACITY {
        assert_eq!(handle.record(Arc::clone(&first)), Ok(()));
    }
    assert_eq!(handle.record(first), Err(MailboxError::Busy));
    parent.stop(None);
}

#[test]
fn appending_is_limited_to_four_mebibytes() {
    let text = "a\n".repeat(2 * 1024 * 1024 - 1);
    let artifact = edits::ArtifactText {
        name: "log",
        version: 1,
        text: &text,
        schema: None,
    };
    assert_eq!(
        ["b", "bb"].map(|line| artifact.with_entry(&line.into(), None).is_ok()),
        [true, false]
    );
}
