//! One example of each merge rule, and the speed and memory targets that merging must meet.

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::{
    BundleClass, Origin, Polarity, Signal, SignalBody, Trigger, Visibility,
};
use anthill_contracts::ports::clock::Timestamp;

use super::{
    CLAIMS_MAX, ENTRIES_PER_STREAM_MAX, FUTURE_MS_MAX, Item, Merged, ORIGINS_PER_KEY_MAX, PARKED_MAX,
    Replica, Stream,
};
use crate::facts::fact::{Cell, CellKey, Fact, ScopeId, Stamp, Sums, Target, Why};
use crate::facts::writer::Writer;
use crate::params::Params;

const NOW: u64 = 1_700_000_000_000;

fn origin(node: u64) -> Origin {
    Origin { tenant: 1, node }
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
    let slow = Sums {
        n: runs << 16,
        y: 0,
        adv: 0,
    };
    Fact::Cell {
        origin: origin(node),
        key: key(number),
        cell: Cell {
            stamp: Stamp { inc: 1, seq },
            at: NOW,
            slow,
            era: 200,
            ..Cell::default()
        },
    }
}

fn stream(node: u64) -> Stream {
    Stream {
        origin: origin(node),
        inc: 1,
    }
}

#[test]
fn a_pushed_fact_does_not_hide_the_gap_before_it() {
    let mut replica = Replica::default();
    assert_eq!(replica.merge(cell_fact(1, 3, 3, 1), NOW), Merged::News);
    assert_eq!(replica.versions().get(&stream(1)), None);
    assert_eq!(replica.merge(cell_fact(1, 1, 1, 1), NOW), Merged::News);
    assert_eq!(replica.versions()[&stream(1)], 1);
    assert_eq!(replica.merge(cell_fact(1, 2, 2, 1), NOW), Merged::News);
    assert_eq!(
        replica.versions()[&stream(1)],
        3,
        "the early one counts when its turn comes"
    );
}

#[test]
fn what_vouches_for_a_fact_goes_with_it() {
    let mut replica = Replica::default();
    let keep = |replica: &mut Replica, fact: &Fact| replica.keep_proof(fact, [1_u8, 2, 3].into());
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
        assert_eq!(replica.merge(late, NOW), Merged::Equivocation);
        assert_eq!(replica.proof(held).is_some(), replica.holds(held));
    }
}

#[test]
fn a_delta_is_cut_short_without_gaps_and_skips_what_was_written_again() {
    let mut ours = Replica::default();
    let mut writer = Writer::resume(&ours, origin(1), 1);
    for number in [1, 2, 3, 1] {
        writer.cell(&mut ours, key(number), NOW, |cell| cell.total += 1);
    }
    let mut theirs = Replica::default();
    let mut rounds = 0;
    while theirs.versions() != ours.versions() {
        let delta = ours.delta(&theirs.versions(), 1);
        assert_eq!(delta.facts.len(), 1);
        theirs.absorb(delta, NOW, |_, merged| assert_eq!(merged, Merged::News));
        rounds += 1;
    }
    assert_eq!(rounds, 3, "the first value of key 1 is not sent");
    assert_eq!(theirs.canonical_bytes(NOW), ours.canonical_bytes(NOW));
}

#[test]
fn of_two_values_under_one_stamp_everybody_keeps_the_same() {
    let one = cell_fact(1, 1, 1, 5);
    let two = cell_fact(1, 1, 1, 6);
    let mut replicas = [Replica::default(), Replica::default()];
    replicas[0].merge(one.clone(), NOW);
    assert_eq!(replicas[0].merge(two.clone(), NOW), Merged::Equivocation);
    replicas[1].merge(two, NOW);
    assert_eq!(replicas[1].merge(one, NOW), Merged::Equivocation);
    assert_eq!(replicas[0].canonical_bytes(NOW), replicas[1].canonical_bytes(NOW));
}

#[test]
fn one_count_for_two_entries_is_seen() {
    let mut replica = Replica::default();
    replica.merge(cell_fact(1, 1, 1, 5), NOW);
    assert_eq!(replica.merge(cell_fact(1, 2, 1, 5), NOW), Merged::Equivocation);
}

#[test]
fn faded_facts_are_refused_and_dropped_by_one_rule() {
    let params = Params::default();
    let late = NOW + 21 * params.slow_half_life_ms;
    let mut replica = Replica::new(&params);
    replica.merge(cell_fact(1, 1, 1, 5), NOW);
    assert_eq!(replica.collect(NOW), 0);
    assert_eq!(replica.collect(late), 1);
    assert_eq!(replica.merge(cell_fact(1, 1, 1, 5), late), Merged::Expired);
    assert_eq!(
        replica.versions()[&stream(1)],
        1,
        "no node asks again for what has faded"
    );
    assert_eq!(replica.cell_count(), 0);
}

#[test]
fn facts_from_the_future_wait_for_their_time() {
    let mut replica = Replica::default();
    let early = NOW - 61_000;
    assert_eq!(replica.merge(cell_fact(1, 1, 1, 5), early), Merged::Parked);
    assert_eq!(replica.cell_count(), 0);
    replica.collect(early);
    assert_eq!(replica.cell_count(), 0);
    replica.collect(NOW);
    assert_eq!(replica.cell_count(), 1);
}

#[test]
fn an_erasure_drops_and_keeps_out_and_counts_as_seen() {
    let mut replica = Replica::default();
    replica.merge(cell_fact(1, 1, 1, 5), NOW);
    let mut writer = Writer::resume(&replica, origin(9), 1);
    let target = Target::Signal(key(1).signal);
    writer.tomb(&mut replica, target, Why::Erasure, NOW);
    writer.tomb(&mut replica, target, Why::Quarantine, NOW + 1);
    let tomb = replica.tomb(target).expect("set");
    assert_eq!((tomb.why, tomb.at), (Why::Erasure, NOW + 1));
    assert_eq!(replica.cell_count(), 0);
}

#[test]
fn somebody_elses_weaker_reason_changes_nothing() {
    let mut replica = Replica::default();
    let target = Target::Origin(origin(1));
    Writer::resume(&replica, origin(8), 1).tomb(&mut replica, target, Why::Erasure, NOW);
    Writer::resume(&replica, origin(9), 1).tomb(&mut replica, target, Why::Quarantine, NOW + 1);
    let tomb = replica.tomb(target).expect("set");
    assert_eq!((tomb.why, tomb.at, tomb.by), (Why::Erasure, NOW + 1, origin(9)));
    assert_eq!(replica.merge(cell_fact(1, 1, 1, 5), NOW), Merged::Dead);
    assert_eq!(replica.versions()[&stream(1)], 1, "it is not asked for again");
}

#[test]
fn a_tombstone_that_is_over_hides_nothing_of_the_own_stream() {
    let params = Params::default();
    let mut ours = Replica::new(&params);
    let mut writer = Writer::resume(&ours, origin(1), 1);
    let killed = key(1);
    let target = Target::Signal(key(1).signal);
    writer.cell(&mut ours, killed, NOW, |cell| cell.total += 1);
    Writer::resume(&ours, origin(9), 1).tomb(&mut ours, target, Why::Erasure, NOW);
    let later = NOW + 15 * params.slow_half_life_ms;
    writer.cell(&mut ours, key(2), later, |cell| cell.total += 1);
    let over = NOW + 21 * params.slow_half_life_ms;
    ours.collect(over);
    assert_eq!(ours.tombs().count(), 0);
    let mut theirs = Replica::new(&params);
    theirs.absorb(ours.delta(&theirs.versions(), usize::MAX), over, |_, _| {});
    assert_eq!(theirs.cell_count(), 1, "what was written since is passed on");
}

#[test]
fn a_cell_takes_at_most_128_bytes_where_eight_origins_share_a_key() {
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
fn a_key_takes_no_more_origins_than_the_bound() {
    let mut replica = Replica::default();
    let most = ORIGINS_PER_KEY_MAX as u64;
    for node in 0..most {
        assert_eq!(replica.merge(cell_fact(node, 1, 1, 1), NOW), Merged::News);
    }
    assert_eq!(replica.merge(cell_fact(most, 1, 1, 1), NOW), Merged::Full);
    assert_eq!(
        (replica.cell_count(), replica.refused()),
        (ORIGINS_PER_KEY_MAX, 1)
    );
    // Who is there already goes on.
    assert_eq!(replica.merge(cell_fact(0, 1, 2, 2), NOW), Merged::News);
}

#[test]
fn a_stream_takes_no_more_entries_than_the_bound() {
    let mut replica = Replica::default();
    let number = replica.logs.intern(stream(1)).expect("there is room");
    let most = ENTRIES_PER_STREAM_MAX as u64;
    // All but one are noted in the order of the stream alone, for that is what is counted.
    for seq in 2..=most {
        replica.logs.at_mut(number).note(seq, Item::Slot(0));
    }
    assert_eq!(replica.merge(cell_fact(1, 1, 1, 1), NOW), Merged::News);
    assert_eq!(replica.merge(cell_fact(1, 2, most + 1, 1), NOW), Merged::Full);
    // An entry that is there already is written again.
    assert_eq!(replica.merge(cell_fact(1, 1, most + 2, 2), NOW), Merged::News);
}

#[test]
fn a_fact_waits_where_its_time_is_further_ahead_than_the_bound() {
    for (ahead, merged) in [(FUTURE_MS_MAX, Merged::News), (FUTURE_MS_MAX + 1, Merged::Parked)] {
        let mut replica = Replica::default();
        assert_eq!(replica.merge(cell_fact(1, 1, 1, 1), NOW - ahead), merged);
    }
}

#[test]
fn what_vouches_for_a_fact_waits_with_it() {
    let mut replica = Replica::default();
    let fact = cell_fact(1, 1, 1, 1);
    replica.merge(&fact, NOW - FUTURE_MS_MAX - 1);
    assert!(!replica.keep_proof(&fact, [1_u8, 2, 3].into()));
    replica.collect(NOW);
    assert!(replica.proof(&fact).is_some());
}

#[test]
fn a_fact_that_finds_no_room_to_wait_in_is_asked_for_again() {
    let mut replica = Replica::default();
    let early = NOW - FUTURE_MS_MAX - 1;
    let most = PARKED_MAX as u64;
    for seq in 1..=most {
        assert_eq!(replica.merge(cell_fact(1, seq, seq, 1), early), Merged::Parked);
    }
    let one_more = cell_fact(1, most + 1, most + 1, 1);
    assert_eq!(replica.merge(&one_more, early), Merged::Full);
    assert_eq!(replica.versions()[&stream(1)], most);
    replica.collect(NOW);
    assert_eq!(replica.cell_count(), PARKED_MAX);
    assert_eq!(replica.merge(&one_more, NOW), Merged::News);
}

#[test]
fn of_those_who_found_a_signal_the_earliest_are_kept_up_to_the_bound() {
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
        assert_eq!(replica.merge(found_by(node), NOW), Merged::News);
    }
    let mut finders: Vec<u64> = replica.facts().map(|fact| fact.origin().node).collect();
    finders.sort_unstable();
    assert_eq!(
        finders,
        (1..=most).collect::<Vec<_>>(),
        "node 0 was the last to find it"
    );
}
