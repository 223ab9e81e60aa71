//! Admission of appends, checked against a model, and the coverage of the hash chain.

use std::collections::HashSet;

use proptest::prelude::*;

use super::*;

fn header() -> FrameHeader {
    FrameHeader {
        job_id: JobId::new(1, 1),
        seq: 1,
        epoch: 1,
        at: Timestamp(1),
    }
}

fn check(head: JournalHead, epoch: u64, seq: u64, expected: Result<(), AppendRejection>) {
    assert_eq!(
        head.admit(epoch, seq),
        expected,
        "epoch {epoch}, frame {seq} after {head:?}"
    );
}

#[test]
fn only_the_next_frame_of_the_owner_is_admitted() {
    let head = JournalHead {
        epoch: 3,
        last_seq: 7,
        head: GENESIS,
    };
    check(head, 3, 8, Ok(()));
    check(head, 2, 8, Err(AppendRejection::Fenced { current: 3 }));
    check(head, 4, 8, Err(AppendRejection::Fenced { current: 3 }));
    check(head, 3, 7, Err(AppendRejection::OutOfOrder { last: 7 }));
    check(head, 3, 9, Err(AppendRejection::OutOfOrder { last: 7 }));
    check(head, 2, 9, Err(AppendRejection::Fenced { current: 3 }));
}

#[test]
fn an_empty_journal_has_no_owner() {
    check(
        JournalHead::EMPTY,
        0,
        1,
        Err(AppendRejection::Fenced { current: 0 }),
    );
    let mut head = JournalHead::EMPTY;
    assert_eq!(head.grant(), 1);
    check(head, 1, 1, Ok(()));
}

#[test]
fn append_beyond_the_maximum_sequence_is_rejected() {
    let head = JournalHead {
        epoch: 1,
        last_seq: SEQ_MAX,
        head: GENESIS,
    };
    check(
        head,
        1,
        SEQ_MAX + 1,
        Err(AppendRejection::OutOfOrder { last: SEQ_MAX }),
    );
}

#[test]
fn the_chain_covers_every_part() {
    let base = header();
    let hashes = [
        frame_hash(GENESIS, &base, b"body"),
        frame_hash(Digest::of(b"other"), &base, b"body"),
        frame_hash(
            GENESIS,
            &FrameHeader {
                job_id: JobId::new(1, 2),
                ..base
            },
            b"body",
        ),
        frame_hash(GENESIS, &FrameHeader { seq: 2, ..base }, b"body"),
        frame_hash(GENESIS, &FrameHeader { epoch: 2, ..base }, b"body"),
        frame_hash(
            GENESIS,
            &FrameHeader {
                at: Timestamp(2),
                ..base
            },
            b"body",
        ),
        frame_hash(GENESIS, &base, b"bodY"),
        frame_hash(GENESIS, &base, b"body "),
    ];
    let distinct: HashSet<_> = hashes.iter().collect();
    assert_eq!(distinct.len(), hashes.len());
    assert_ne!(
        hashes[0],
        Digest::of(b"body"),
        "the chain has a domain of its own"
    );
}

#[test]
fn ack_gate_releases_nothing_before_the_sync() {
    let mut gate = AckGate::default();
    gate.hold(1);
    gate.hold(2);
    assert_eq!(gate.release_synced(), [1, 2]);
    gate.hold(3);
    assert_eq!(gate.release_failed(), [3]);
    assert!(
        gate.release_synced().is_empty(),
        "what failed is never acknowledged later"
    );
}

proptest! {
    /// Whatever is granted and tried, admitted frames are numbered without gaps and their epochs never fall.
    #[test]
    fn admitted_frames_have_one_owner_at_a_time(tries in prop::collection::vec((0_u64..6, 0_u64..12, any::<bool>()), 1..200)) {
        let mut head = JournalHead::EMPTY;
        let mut admitted: Vec<(u64, u64)> = Vec::new();
        for (epoch, seq, grants) in tries {
            if grants {
                let before = head.epoch;
                prop_assert!(head.grant() > before);
            }
            if head.admit(epoch, seq).is_ok() {
                head.advance(&FrameHeader { seq, epoch, ..header() }, Digest::of(&seq.to_le_bytes()));
                admitted.push((epoch, seq));
            }
        }
        prop_assert!(admitted.iter().map(|frame| frame.1).eq(1..=admitted.len() as u64));
        prop_assert!(admitted.is_sorted_by_key(|frame| frame.0));
        prop_assert!(admitted.iter().all(|frame| frame.0 > 0));
    }
}
