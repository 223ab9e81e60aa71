//! Extension facts are stored like all other facts, within their size limits.

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::FactOrigin;

use super::{EXTENSION_BYTES_MAX, EXTENSION_BYTES_PER_ORIGIN_MAX};
use crate::facts::fact::{
    EXTENSION_CONTENT_BYTES_MAX, ExtensionFact, Fact, Stamp, TombstoneReason, TombstoneTarget,
};
use crate::facts::replica::{FactMergeOutcome, OriginStream, Replica};
use crate::facts::writer::FactWriter;
use crate::params::Params;

const NOW: u64 = 1_700_000_000_000;

fn origin(node: u64) -> FactOrigin {
    FactOrigin { tenant: 1, node }
}

fn signal(number: u8) -> SignalId {
    SignalId::from_bytes([number; 16])
}

fn other(key: u64, content: &[u8]) -> ExtensionFact {
    ExtensionFact {
        kind: 7,
        at: NOW,
        about: Some(signal(1)),
        key: key.to_be_bytes().to_vec(),
        content: content.to_vec(),
    }
}

fn fact(node: u64, seq: u64, other: ExtensionFact) -> Fact {
    Fact::Other {
        origin: origin(node),
        stamp: Stamp { inc: 1, seq },
        other: Box::new(other),
    }
}

#[test]
fn larger_stamp_wins_in_any_order() {
    let old = fact(1, 1, other(1, b"old"));
    let new = fact(1, 2, other(1, b"new"));
    let mut replicas = [Replica::default(), Replica::default()];
    assert_eq!(replicas[0].merge(&old, NOW), FactMergeOutcome::New);
    assert_eq!(replicas[0].merge(&new, NOW), FactMergeOutcome::New);
    assert_eq!(replicas[1].merge(&new, NOW), FactMergeOutcome::New);
    assert_eq!(replicas[1].merge(&old, NOW), FactMergeOutcome::Known);
    assert_eq!(replicas[0].canonical_bytes(NOW), replicas[1].canonical_bytes(NOW));
    assert!(replicas[0].facts().eq([new.clone()]));
}

#[test]
fn kind_signal_key_and_origin_identify_an_entry() {
    let base = other(1, b"a");
    let apart = [
        (1, base.clone()),
        (2, base.clone()),
        (
            1,
            ExtensionFact {
                kind: 8,
                ..base.clone()
            },
        ),
        (
            1,
            ExtensionFact {
                about: None,
                ..base.clone()
            },
        ),
        (
            1,
            ExtensionFact {
                about: Some(signal(2)),
                ..base.clone()
            },
        ),
        (1, ExtensionFact { key: vec![], ..base }),
    ];
    let mut replica = Replica::default();
    for (place, (node, other)) in apart.iter().enumerate() {
        let fact = fact(*node, place as u64 + 1, other.clone());
        assert_eq!(replica.merge(fact, NOW), FactMergeOutcome::New);
    }
    assert_eq!(replica.unknown_fact_count(), apart.len());
}

#[test]
fn equivocation_is_detected_and_converges() {
    let one = fact(1, 1, other(1, b"one"));
    let two = fact(1, 1, other(1, b"another"));
    let mut replicas = [Replica::default(), Replica::default()];
    replicas[0].merge(&one, NOW);
    assert_eq!(replicas[0].merge(&two, NOW), FactMergeOutcome::Equivocation);
    replicas[1].merge(&two, NOW);
    assert_eq!(replicas[1].merge(&one, NOW), FactMergeOutcome::Equivocation);
    assert_eq!(replicas[0].canonical_bytes(NOW), replicas[1].canonical_bytes(NOW));
}

#[test]
fn old_facts_expire_and_future_facts_are_parked() {
    let params = Params::default();
    let late = NOW + 21 * params.slow_half_life_ms;
    let mut replica = Replica::new(&params);
    assert_eq!(
        replica.merge(fact(1, 1, other(1, b"a")), NOW - 61_000),
        FactMergeOutcome::Parked
    );
    assert_eq!(replica.unknown_fact_count(), 0);
    replica.collect_garbage(NOW);
    assert_eq!(replica.unknown_fact_count(), 1);
    assert_eq!(replica.live_facts(late).count(), 0);
    assert_eq!(replica.collect_garbage(late), 1);
    assert_eq!(replica.unknown_fact_count(), 0);
    assert_eq!(
        replica.merge(fact(1, 1, other(1, b"a")), late),
        FactMergeOutcome::Expired
    );
}

#[test]
fn later_value_never_expires_before_an_earlier_one() {
    let mut replica = Replica::default();
    let mut writer = FactWriter::resume(&replica, origin(1), 1);
    writer.write_extension(&mut replica, other(1, b"a"), NOW);
    // The clock is set back.
    let fact = writer
        .write_extension(&mut replica, other(1, b"b"), NOW - 5_000)
        .expect("small");
    assert_eq!((fact.time_ms(), fact.stamp().seq), (NOW, 2));
    let long = ExtensionFact {
        content: vec![0; EXTENSION_CONTENT_BYTES_MAX + 1],
        ..other(1, b"")
    };
    assert_eq!(writer.write_extension(&mut replica, long, NOW), None);
    assert_eq!(writer.stamp.seq, 2, "no count is spent on it");
}

#[test]
fn fact_is_removed_with_its_signal_origin_or_tenant() {
    let targets = [
        (TombstoneTarget::Signal(signal(1)), TombstoneReason::Erasure, true),
        (
            TombstoneTarget::Signal(signal(1)),
            TombstoneReason::Quarantine,
            false,
        ),
        (
            TombstoneTarget::Signal(signal(2)),
            TombstoneReason::Erasure,
            false,
        ),
        (
            TombstoneTarget::Origin(origin(1)),
            TombstoneReason::Equivocation,
            true,
        ),
        (TombstoneTarget::Origin(origin(1)), TombstoneReason::Erasure, true),
        (
            TombstoneTarget::Origin(origin(2)),
            TombstoneReason::Erasure,
            false,
        ),
        (TombstoneTarget::Tenant(1), TombstoneReason::Quarantine, true),
    ];
    for (target, why, goes) in targets {
        let said = fact(1, 1, other(1, b"a"));
        // The tombstone comes after it, or before.
        let mut after = Replica::default();
        after.merge(&said, NOW);
        FactWriter::resume(&after, FactOrigin { tenant: 9, node: 9 }, 1)
            .write_tombstone(&mut after, target, why, NOW);
        assert_eq!(
            after.unknown_fact_count(),
            usize::from(!goes),
            "{target:?} {why:?}"
        );
        let mut before = Replica::default();
        FactWriter::resume(&before, FactOrigin { tenant: 9, node: 9 }, 1).write_tombstone(
            &mut before,
            target,
            why,
            NOW,
        );
        let merged = before.merge(&said, NOW);
        assert_eq!(merged == FactMergeOutcome::Revoked, goes, "{target:?} {why:?}");
        assert_eq!(before.canonical_bytes(NOW), after.canonical_bytes(NOW));
        let stream = OriginStream {
            origin: origin(1),
            inc: 1,
        };
        assert_eq!(before.versions()[&stream], 1, "it is not asked for again");
    }
}

#[test]
fn total_size_is_limited() {
    let content = vec![7; EXTENSION_CONTENT_BYTES_MAX];
    let mut replica = Replica::default();
    let mut fill = |node: u64, from: u64| {
        let mut seq = from;
        loop {
            seq += 1;
            match replica.merge(fact(node, seq, other(seq, &content)), NOW) {
                FactMergeOutcome::New => {}
                FactMergeOutcome::Full => return (seq - from - 1, replica.rejected_count()),
                merged => panic!("{merged:?}"),
            }
        }
    };
    let one = usize::try_from(fill(1, 0).0).expect("small");
    assert!(one * EXTENSION_CONTENT_BYTES_MAX <= EXTENSION_BYTES_PER_ORIGIN_MAX);
    assert!((one + 1) * (EXTENSION_CONTENT_BYTES_MAX + 256) > EXTENSION_BYTES_PER_ORIGIN_MAX);
    let mut all = one;
    for node in 2..=4 {
        all += usize::try_from(fill(node, 0).0).expect("small");
    }
    assert!(all * EXTENSION_CONTENT_BYTES_MAX <= EXTENSION_BYTES_MAX);
    let (more, refused) = fill(5, 0);
    assert!(more < 8, "{more} of a fifth");
    assert_eq!(refused, 5, "all of them are counted");
    // A value that replaces another takes its room, and what has gone leaves it.
    let again = fact(1, 10_000, other(1, &content));
    assert_eq!(replica.merge(again, NOW), FactMergeOutcome::New);
    assert_eq!(
        replica.merge(fact(5, 10_001, other(9, &content)), NOW),
        FactMergeOutcome::Full
    );
    let signal = TombstoneTarget::Signal(signal(1));
    FactWriter::resume(&replica, origin(9), 1).write_tombstone(
        &mut replica,
        signal,
        TombstoneReason::Erasure,
        NOW,
    );
    assert_eq!(replica.unknown_fact_count(), 0);
    let elsewhere = ExtensionFact {
        about: None,
        ..other(1, &content)
    };
    assert_eq!(
        replica.merge(fact(5, 10_002, elsewhere), NOW),
        FactMergeOutcome::New
    );
}

#[test]
fn non_extension_kinds_are_rejected() {
    let mut replica = Replica::default();
    for kind in [0, 1, 6, 255] {
        let refused = fact(
            1,
            1,
            ExtensionFact {
                kind,
                ..other(1, b"a")
            },
        );
        assert_eq!(replica.merge(refused, NOW), FactMergeOutcome::Full);
    }
    assert_eq!((replica.unknown_fact_count(), replica.rejected_count()), (0, 4));
}
