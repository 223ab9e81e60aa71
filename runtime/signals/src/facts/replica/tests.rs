//! One example of each merge rule, and the speed and memory targets that merging must meet.

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::{
    BundleClass, FactOrigin, Polarity, Signal, SignalBody, Trigger, Visibility,
};
use anthill_contracts::ports::clock::Timestamp;

use super::{
    CLAIMS_MAX, ENTRIES_PER_STREAM_MAX, FUTURE_MS_MAX, FactMergeOutcome, LogItem, ORIGINS_PER_KEY_MAX,
    OriginStream, PARKED_MAX, Replica,
};
use crate::facts::fact::{
    CellKey, EvidenceCell, EvidenceSums, Fact, ScopeId, Stamp, TombstoneReason, TombstoneTarget,
};
use crate::facts::writer::FactWriter;
use crate::params::Params;

const NOW: u64 = 1_700_000_000_000;

fn origin(node: u64) -> FactOrigin {
    FactOrigin { tenant: 1, node }
}

fn key(number: u64) -> CellKey {
    let mut bytes = [7; 16];
    bytes[..8].copy_from_slice(&number.to_be_bytes());
    CellKey {
        signal: SignalId::from_bytes(bytes),
        scope: ScopeId(number),
        bundle: BundleClass::default(),
    }
}

fn cell_fact(node: u64, number: u64, seq: u64, runs: u32) -> Fact {
    let slow = EvidenceSums {
        n: runs << 16,
        y: 0,
        adv: 0,
    };
    Fact::Cell {
        origin: origin(node),
        key: key(number),
        cell: EvidenceCell {
            stamp: Stamp { inc: 1, seq },
            at: NOW,
            slow,
            era: 200,
            ..EvidenceCell::default()
        },
    }
}

fn stream(node: u64) -> OriginStream {
    OriginStream {
        origin: origin(node),
        inc: 1,
    }
}

#[test]
fn a_pushed_fact_does_not_hide_the_gap_before_it() {
    let mut replica = Replica::default();
    assert_eq!(replica.merge(cell_fact(1, 3, 3, 1), NOW), FactMergeOutcome::New);
    assert_eq!(replica.versions().get(&stream(1)), None);
    assert_eq!(replica.merge(cell_fact(1, 1, 1, 1), NOW), FactMergeOutcome::New);
    assert_eq!(replica.versions()[&stream(1)], 1);
    assert_eq!(replica.merge(cell_fact(1, 2, 2, 1), NOW), FactMergeOutcome::New);
    assert_eq!(
        replica.versions()[&stream(1)],
        3,
        "the early one counts when its turn comes"
    );
}

#[test]
fn proof_is_dropped_with_its_fact() {
    let mut replica = Replica::default();
    let keep = |replica: &mut Replica, fact: &Fact| replica.store_proof(fact, [1_u8, 2, 3].into());
    let first = cell_fact(1, 1, 1, 1);
    let second = cell_fact(1, 1, 2, 1);
    assert!(!keep(&mut replica, &first), "it is not held");
    replica.merge(&first, NOW);
    assert!(keep(&mut replica, &first));
    assert!(replica.proof(&first).is_some());
    replica.merge(&second, NOW);
    assert!(replica.proof(&first).is_none() && replica.proof(&second).is_none());
    // Of two values under one count the same one stays, whichever comes first, and only what vouches for that one.
    let other = cell_fact(1, 1, 2, 9);
    for (held, late) in [(&second, &other), (&other, &second)] {
        let mut replica = Replica::default();
        replica.merge(held, NOW);
        keep(&mut replica, held);
        assert_eq!(replica.merge(late, NOW), FactMergeOutcome::Equivocation);
        assert_eq!(replica.proof(held).is_some(), replica.contains(held));
    }
}

#[test]
fn truncated_delta_has_no_gaps_and_skips_overwritten_facts() {
    let mut ours = Replica::default();
    let mut writer = FactWriter::resume(&ours, origin(1), 1);
    for number in [1, 2, 3, 1] {
        writer.update_cell(&mut ours, key(number), NOW, |cell| cell.total += 1);
    }
    let mut theirs = Replica::default();
    let mut rounds = 0;
    while theirs.versions() != ours.versions() {
        let delta = ours.delta(&theirs.versions(), 1);
        assert_eq!(delta.facts.len(), 1);
        theirs.merge_delta(delta, NOW, |_, merged| assert_eq!(merged, FactMergeOutcome::New));
        rounds += 1;
    }
    assert_eq!(rounds, 3, "the first value of key 1 is not sent");
    assert_eq!(theirs.canonical_bytes(NOW), ours.canonical_bytes(NOW));
}

#[test]
fn replicas_resolve_equivocation_identically() {
    let one = cell_fact(1, 1, 1, 5);
    let two = cell_fact(1, 1, 1, 6);
    let mut replicas = [Replica::default(), Replica::default()];
    replicas[0].merge(one.clone(), NOW);
    assert_eq!(
        replicas[0].merge(two.clone(), NOW),
        FactMergeOutcome::Equivocation
    );
    replicas[1].merge(two, NOW);
    assert_eq!(replicas[1].merge(one, NOW), FactMergeOutcome::Equivocation);
    assert_eq!(replicas[0].canonical_bytes(NOW), replicas[1].canonical_bytes(NOW));
}

#[test]
fn reused_sequence_number_is_equivocation() {
    let mut replica = Replica::default();
    replica.merge(cell_fact(1, 1, 1, 5), NOW);
    assert_eq!(
        replica.merge(cell_fact(1, 2, 1, 5), NOW),
        FactMergeOutcome::Equivocation
    );
}

#[test]
fn expired_facts_are_rejected_and_collected() {
    let params = Params::default();
    let late = NOW + 21 * params.slow_half_life_ms;
    let mut replica = Replica::new(&params);
    replica.merge(cell_fact(1, 1, 1, 5), NOW);
    assert_eq!(replica.collect_garbage(NOW), 0);
    assert_eq!(replica.collect_garbage(late), 1);
    assert_eq!(
        replica.merge(cell_fact(1, 1, 1, 5), late),
        FactMergeOutcome::Expired
    );
    assert_eq!(
        replica.versions()[&stream(1)],
        1,
        "no node asks again for what has faded"
    );
    assert_eq!(replica.cell_count(), 0);
}

#[test]
fn future_facts_are_parked_until_due() {
    let mut replica = Replica::default();
    let early = NOW - 61_000;
    assert_eq!(
        replica.merge(cell_fact(1, 1, 1, 5), early),
        FactMergeOutcome::Parked
    );
    assert_eq!(replica.cell_count(), 0);
    replica.collect_garbage(early);
    assert_eq!(replica.cell_count(), 0);
    replica.collect_garbage(NOW);
    assert_eq!(replica.cell_count(), 1);
}

#[test]
fn erasure_drops_cells_and_outranks_a_later_quarantine() {
    let mut replica = Replica::default();
    replica.merge(cell_fact(1, 1, 1, 5), NOW);
    let mut writer = FactWriter::resume(&replica, origin(9), 1);
    let target = TombstoneTarget::Signal(key(1).signal);
    writer.write_tombstone(&mut replica, target, TombstoneReason::Erasure, NOW);
    writer.write_tombstone(&mut replica, target, TombstoneReason::Quarantine, NOW + 1);
    let tomb = replica.tombstone(target).expect("set");
    assert_eq!((tomb.why, tomb.at), (TombstoneReason::Erasure, NOW + 1));
    assert_eq!(replica.cell_count(), 0);
}

#[test]
fn quarantine_by_another_origin_does_not_weaken_erasure() {
    let mut replica = Replica::default();
    let target = TombstoneTarget::Origin(origin(1));
    FactWriter::resume(&replica, origin(8), 1).write_tombstone(
        &mut replica,
        target,
        TombstoneReason::Erasure,
        NOW,
    );
    FactWriter::resume(&replica, origin(9), 1).write_tombstone(
        &mut replica,
        target,
        TombstoneReason::Quarantine,
        NOW + 1,
    );
    let tomb = replica.tombstone(target).expect("set");
    assert_eq!(
        (tomb.why, tomb.at, tomb.by),
        (TombstoneReason::Erasure, NOW + 1, origin(9))
    );
    assert_eq!(
        replica.merge(cell_fact(1, 1, 1, 5), NOW),
        FactMergeOutcome::Revoked
    );
    assert_eq!(replica.versions()[&stream(1)], 1, "it is not asked for again");
}

#[test]
fn expired_tombstone_does_not_hide_later_local_facts() {
    let params = Params::default();
    let mut ours = Replica::new(&params);
    let mut writer = FactWriter::resume(&ours, origin(1), 1);
    let killed = key(1);
    let target = TombstoneTarget::Signal(key(1).signal);
    writer.update_cell(&mut ours, killed, NOW, |cell| cell.total += 1);
    FactWriter::resume(&ours, origin(9), 1).write_tombstone(&mut ours, target, TombstoneReason::Erasure, NOW);
    let later = NOW + 15 * params.slow_half_life_ms;
    writer.update_cell(&mut ours, key(2), later, |cell| cell.total += 1);
    let over = NOW + 21 * params.slow_half_life_ms;
    ours.collect_garbage(over);
    assert_eq!(ours.tombstones().count(), 0);
    let mut theirs = Replica::new(&params);
    theirs.merge_delta(ours.delta(&theirs.versions(), usize::MAX), over, |_, _| {});
    assert_eq!(theirs.cell_count(), 1, "what was written since is passed on");
}

#[test]
fn cell_takes_at_most_128_bytes_with_eight_origins() {
    let mut replica = Replica::default();
    for node in 0..8 {
        for number in 0..2_500 {
            replica.merge(cell_fact(node, number, number + 1, 1), NOW);
        }
    }
    let per_cell = replica.memory_bytes() / replica.cell_count();
    assert!(per_cell <= 128, "{per_cell} bytes");
}

#[test]
fn origins_per_key_are_limited() {
    let mut replica = Replica::default();
    let most = ORIGINS_PER_KEY_MAX as u64;
    for node in 0..most {
        assert_eq!(
            replica.merge(cell_fact(node, 1, 1, 1), NOW),
            FactMergeOutcome::New
        );
    }
    assert_eq!(
        replica.merge(cell_fact(most, 1, 1, 1), NOW),
        FactMergeOutcome::Full
    );
    assert_eq!(
        (replica.cell_count(), replica.rejected_count()),
        (ORIGINS_PER_KEY_MAX, 1)
    );
    // Who is there already goes on.
    assert_eq!(replica.merge(cell_fact(0, 1, 2, 2), NOW), FactMergeOutcome::New);
}

#[test]
fn entries_per_stream_are_limited() {
    let mut replica = Replica::default();
    let number = replica.logs.intern(stream(1)).expect("there is room");
    let most = ENTRIES_PER_STREAM_MAX as u64;
    // All but one are noted in the order of the stream alone, for that is what is counted.
    for seq in 2..=most {
        replica.logs.at_mut(number).insert(seq, LogItem::Slot(0));
    }
    assert_eq!(replica.merge(cell_fact(1, 1, 1, 1), NOW), FactMergeOutcome::New);
    assert_eq!(
        replica.merge(cell_fact(1, 2, most + 1, 1), NOW),
        FactMergeOutcome::Full
    );
    // An entry that is there already is written again.
    assert_eq!(
        replica.merge(cell_fact(1, 1, most + 2, 2), NOW),
        FactMergeOutcome::New
    );
}

#[test]
fn fact_is_parked_only_beyond_the_skew_limit() {
    for (ahead, merged) in [
        (FUTURE_MS_MAX, FactMergeOutcome::New),
        (FUTURE_MS_MAX + 1, FactMergeOutcome::Parked),
    ] {
        let mut replica = Replica::default();
        assert_eq!(replica.merge(cell_fact(1, 1, 1, 1), NOW - ahead), merged);
    }
}

#[test]
fn proof_is_parked_with_its_fact() {
    let mut replica = Replica::default();
    let fact = cell_fact(1, 1, 1, 1);
    replica.merge(&fact, NOW - FUTURE_MS_MAX - 1);
    assert!(!replica.store_proof(&fact, [1_u8, 2, 3].into()));
    replica.collect_garbage(NOW);
    assert!(replica.proof(&fact).is_some());
}

#[test]
fn fact_over_the_parking_limit_is_requested_again() {
    let mut replica = Replica::default();
    let early = NOW - FUTURE_MS_MAX - 1;
    let most = PARKED_MAX as u64;
    for seq in 1..=most {
        assert_eq!(
            replica.merge(cell_fact(1, seq, seq, 1), early),
            FactMergeOutcome::Parked
        );
    }
    let one_more = cell_fact(1, most + 1, most + 1, 1);
    assert_eq!(replica.merge(&one_more, early), FactMergeOutcome::Full);
    assert_eq!(replica.versions()[&stream(1)], most);
    replica.collect_garbage(NOW);
    assert_eq!(replica.cell_count(), PARKED_MAX);
    assert_eq!(replica.merge(&one_more, NOW), FactMergeOutcome::New);
}

#[test]
fn only_the_earliest_authors_of_a_signal_are_kept() {
    let found_by = |node: u64| {
        let signal = Signal {
            id: SignalId::from_bytes([1; 16]),
            scope: "read".parse().expect("a path"),
            polarity: Polarity::Do,
            body: SignalBody::Text {
                text: "Begin with the headings.".to_owned(),
            },
            tokens: 5,
            trigger: Trigger::default(),
            parents: Vec::new(),
            author: origin(node),
            born_in: None,
            created: Timestamp(NOW - node),
            bundle: BundleClass::default(),
            share: Visibility::Public,
            source: "run".to_owned(),
        };
        Fact::Signal {
            stamp: Stamp { inc: 1, seq: 1 },
            signal: Box::new(signal),
        }
    };
    let mut replica = Replica::default();
    let most = CLAIMS_MAX as u64;
    for node in 0..=most {
        assert_eq!(replica.merge(found_by(node), NOW), FactMergeOutcome::New);
    }
    let mut finders: Vec<u64> = replica.facts().map(|fact| fact.origin().node).collect();
    finders.sort_unstable();
    assert_eq!(
        finders,
        (1..=most).collect::<Vec<_>>(),
        "node 0 was the last to find it"
    );
}
