//! Tests of a link to a misbehaving peer.

use std::time::Duration;

use anthill_kit::recorded::Recorded;
use tokio::io::{AsyncReadExt as _, duplex};
use tokio::time;

use super::{CLOSE_TIMEOUT, Outbox, QUEUED_BYTES_MAX, QUEUED_FRAMES_MAX, run_connection};
use crate::LinkClass;
use crate::frame::{self, FACTS_BYTES_MAX, LinkFrame};

#[test]
fn the_queue_is_limited_in_frames_and_bytes() {
    let recorded = Recorded::begin();
    let check = |frame: &LinkFrame, expected: usize| {
        let (outbox, _open, _queue) = Outbox::new(LinkClass::Facts);
        let taken = (0..2 * QUEUED_FRAMES_MAX).filter(|_| outbox.push(frame)).count();
        assert_eq!(taken, expected);
    };
    check(&LinkFrame::Ping(0), QUEUED_FRAMES_MAX);
    let dropped = format!("anthill_cluster_dropped_frames_total{{class=\"facts\"}} {QUEUED_FRAMES_MAX}");
    recorded.check(&dropped);
    let longest = LinkFrame::Facts(vec![0; FACTS_BYTES_MAX]);
    check(&longest, QUEUED_BYTES_MAX / longest.encode().len());
    check(&LinkFrame::Facts(vec![0; FACTS_BYTES_MAX + 1]), 0);
}

#[tokio::test(start_paused = true)]
async fn stalled_peer_catches_up_from_a_bounded_queue() {
    let (near, mut far) = duplex(64 * 1024);
    let (outbox, open, queue) = Outbox::new(LinkClass::Facts);
    let carrying = run_connection(near, queue, |_| Ok(()));
    let sending = async {
        let mut sent = 0;
        for _ in 0..3 {
            // Each round fills the queue, and the connection takes what it can meanwhile.
            while outbox.push(&LinkFrame::Facts(vec![1; 10_000])) {
                sent += 1;
            }
            time::sleep(Duration::from_secs(1)).await;
        }
        assert!(sent < 2 * QUEUED_BYTES_MAX / 10_000, "{sent} frames wait");
        for _ in 0..sent {
            let received = frame::read(&mut far, LinkClass::Facts).await;
            let received = received.expect("the connection is open");
            assert_eq!(received.frame, Ok(LinkFrame::Facts(vec![1; 10_000])));
        }
        assert!(outbox.push(&LinkFrame::Ping(1)));
        drop((outbox, open));
        // What waits when a link is closed still arrives.
        let last = frame::read(&mut far, LinkClass::Facts).await;
        assert_eq!(last.expect("it was sent").frame, Ok(LinkFrame::Ping(1)));
        assert_eq!(far.read(&mut [0]).await.expect("it has ended"), 0);
    };
    tokio::join!(carrying, sending);
}

#[tokio::test(start_paused = true)]
async fn closing_does_not_hang_on_a_stalled_peer() {
    let (near, _far) = duplex(1024);
    let (outbox, open, queue) = Outbox::new(LinkClass::Facts);
    assert!(outbox.push(&LinkFrame::Facts(vec![0; 10_000])));
    drop((outbox, open));
    let carrying = run_connection(near, queue, |_| Ok(()));
    let ended = time::timeout(2 * CLOSE_TIMEOUT, carrying).await;
    assert!(ended.is_ok());
}
