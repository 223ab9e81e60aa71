//! Revocation in lineages of signals, one of which has a cycle.

use anthill_contracts::knowledge::signal::{BundleClass, Polarity, SignalBody, Trigger, Visibility};
use anthill_contracts::ports::clock::Timestamp;

use super::*;
use crate::facts::fact::{Fact, Stamp};
use crate::facts::writer::FactWriter;
use crate::params::Params;

fn id(name: &str) -> SignalId {
    SignalId::of_parts(&[name.as_bytes()])
}

fn add(replica: &mut Replica, name: &str, parents: &[&str], tenant: u128, source: &str) {
    let signal = Signal {
        id: id(name),
        scope: "read".parse().expect("a path"),
        polarity: Polarity::Do,
        body: SignalBody::Text {
            text: name.to_owned(),
        },
        tokens: 1,
        trigger: Trigger::default(),
        parents: parents.iter().map(|parent| id(parent)).collect(),
        author: FactOrigin { tenant, node: 1 },
        born_in: None,
        created: Timestamp(1),
        bundle: BundleClass::default(),
        share: Visibility::Public,
        source: source.to_owned(),
    };
    let seq = replica.signals().count() as u64 + 1;
    let fact = Fact::Signal {
        stamp: Stamp { inc: 1, seq },
        signal: Box::new(signal),
    };
    replica.merge(fact, 1);
}

/// `a` grew into `b` and `c`, both into `d`; `x` and `y` were made of each other; `z` stands alone.
fn family() -> Replica {
    let mut replica = Replica::new(&Params::default());
    add(&mut replica, "a", &[], 1, "page");
    add(&mut replica, "b", &["a"], 1, "run");
    add(&mut replica, "c", &["a"], 2, "run");
    add(&mut replica, "d", &["b", "c"], 3, "run");
    add(&mut replica, "x", &["y"], 3, "loop");
    add(&mut replica, "y", &["x"], 3, "loop");
    add(&mut replica, "z", &["missing"], 3, "alone");
    replica
}

fn check(what: &Revocation, expected: &[&str]) {
    let expected: BTreeSet<SignalId> = expected.iter().map(|name| id(name)).collect();
    assert_eq!(affected_signals(&family(), what), expected, "{what:?}");
}

#[test]
fn revocation_reaches_all_descendants() {
    check(&Revocation::Signal(id("a")), &["a", "b", "c", "d"]);
    check(&Revocation::Signal(id("c")), &["c", "d"]);
    check(&Revocation::Signal(id("x")), &["x", "y"]);
    check(&Revocation::Signal(id("missing")), &["missing", "z"]);
    check(&Revocation::Source("page".to_owned()), &["a", "b", "c", "d"]);
    check(&Revocation::Source("nowhere".to_owned()), &[]);
    check(&Revocation::Tenant(2), &["c", "d"]);
    let of_node = |node, tenant| Revocation::Node { node, tenant };
    check(&of_node(1, Some(3)), &["d", "x", "y", "z"]);
    check(&of_node(1, None), &["a", "b", "c", "d", "x", "y", "z"]);
    check(&of_node(2, None), &[]);
}

/// Writes what a revocation asks for.
fn apply_tombstone(replica: &mut Replica, writer: &mut FactWriter, tombs: &[Tombstone]) {
    for tomb in tombs {
        writer.write_tombstone(replica, tomb.target, tomb.why, tomb.at);
    }
}

#[test]
fn revocation_only_ever_adds_tombstones() {
    let mut replica = family();
    let by = FactOrigin { tenant: 1, node: 7 };
    let mut writer = FactWriter::new(by, Stamp::default());
    let mut dead = BTreeSet::new();
    let all = [
        Revocation::Signal(id("c")),
        Revocation::Source("page".to_owned()),
        Revocation::Tenant(3),
        Revocation::Signal(id("c")),
        Revocation::Node {
            node: 1,
            tenant: None,
        },
    ];
    for (at, what) in all.iter().enumerate() {
        let reached = affected_signals(&replica, what);
        let tombs = tombstones_for(&replica, what, TombstoneReason::Quarantine, by, at as u64);
        apply_tombstone(&mut replica, &mut writer, &tombs);
        assert!(
            reached.iter().all(|signal| replica.is_signal_revoked(*signal)),
            "{what:?}"
        );
        assert!(
            dead.iter().all(|signal| replica.is_signal_revoked(*signal)),
            "a grave opened"
        );
        dead.extend(reached);
        assert!(
            tombstones_for(&replica, what, TombstoneReason::Quarantine, by, at as u64).is_empty(),
            "twice"
        );
    }
    assert!(overdue_tombstones(&replica, by, 9).is_empty());
}

#[test]
fn child_arriving_after_revocation_is_revoked() {
    let mut replica = family();
    let by = FactOrigin { tenant: 1, node: 7 };
    let mut writer = FactWriter::new(by, Stamp::default());
    let tombs = tombstones_for(
        &replica,
        &Revocation::Signal(id("d")),
        TombstoneReason::Quarantine,
        by,
        5,
    );
    apply_tombstone(&mut replica, &mut writer, &tombs);
    add(&mut replica, "late", &["d"], 2, "run");
    let due = overdue_tombstones(&replica, by, 6);
    assert_eq!(due.len(), 1);
    assert_eq!(due[0].target, TombstoneTarget::Signal(id("late")));
    assert!(!replica.is_signal_revoked(id("a")), "what it was made of stands");
}
