//! Behaviour of the change feed when its consumer falls behind.

use super::*;
use crate::journal::{FrameHeader, GENESIS};

#[test]
fn frames_over_the_buffer_limit_are_dropped() {
    let growth = ChangeFeed::default();
    growth.start();
    let note = |number, seq, bytes| {
        let job_id = JobId::new(1, number);
        let at = Timestamp(seq);
        let events = Arc::from([JobEvent::JobCancelled { wall_ms: seq }]);
        let header = FrameHeader {
            job_id,
            seq,
            epoch: 1,
            at,
        };
        let frame = AppendedFrame {
            header,
            hash: GENESIS,
            events,
            bytes,
        };
        growth.publish([job_id], &[frame]);
    };
    let check = |expected: &[&[u64]]| {
        let seqs = |frames: Vec<NewFrame>| frames.iter().map(|frame| frame.seq).collect();
        let kept: Vec<Vec<u64>> = growth.take().into_values().map(seqs).collect();
        assert_eq!(kept, expected);
    };
    note(1, 1, BYTES_MAX - 2);
    note(2, 1, 1);
    note(1, 2, 1);
    check(&[&[1, 2], &[1]]);
    note(1, 3, BYTES_MAX);
    note(2, 2, 1);
    // Without the one before it, it is of no use.
    note(2, 3, 0);
    check(&[&[], &[]]);
    note(1, 4, 1);
    check(&[&[4]]);
}
