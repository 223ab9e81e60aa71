//! The alarm is raised by a drop that many origins observe, but not by chance, a single scope or false reports.

use anthill_contracts::id::ScopePath;

use super::*;
use crate::facts::fact::{EvidenceSums, Stamp};
use crate::facts::writer::FactWriter;

const NOW: u64 = 1_000_000_000;
const NODES: u64 = 12;

/// What nodes with these numbers have seen of some scopes: a hundred runs, of which four in five succeeded, and a few
/// late ones with this mean.
struct Seen {
    nodes: std::ops::RangeInclusive<u64>,
    scopes: std::ops::Range<u64>,
    late: f64,
}

const fn origin(node: u64) -> FactOrigin {
    FactOrigin { tenant: 1, node }
}

/// Sums of runs with this mean, whose signals were expected to add nothing.
fn sums(runs: f64, mean: f64) -> EvidenceSums {
    let fixed_of = |value: f64| u32::try_from(fixed::from_f64(value)).expect("a few runs");
    EvidenceSums {
        n: fixed_of(runs),
        y: fixed_of(runs * mean),
        adv: fixed::from_f64(runs * mean),
    }
}

fn write(replica: &mut Replica, node: u64, scope: ScopeId, slow: EvidenceSums, fast: EvidenceSums) {
    let mut writer = FactWriter::resume(replica, origin(node), 0);
    writer.update_scope_cell(replica, scope, NOW, |cell| (cell.slow, cell.fast) = (slow, fast));
}

fn world(seen: impl IntoIterator<Item = Seen>) -> Replica {
    let mut replica = Replica::default();
    for Seen { nodes, scopes, late } in seen {
        for node in nodes {
            for scope in scopes.clone() {
                let slow = sums(100.0, 0.8);
                let fast = sums(4.0, late);
                write(&mut replica, node, ScopeId(scope), slow, fast);
            }
        }
    }
    replica
}

fn is_raised_in(replica: &Replica) -> bool {
    is_raised(replica, origin(1), NOW, &Params::default(), |_| true)
}

#[test]
fn drop_in_several_scopes_raises_the_alarm() {
    let all = |late| Seen {
        nodes: 1..=NODES,
        scopes: 0..4,
        late,
    };
    assert!(is_raised_in(&world([all(0.2)])));
    assert!(!is_raised_in(&world([all(0.8)])), "nothing has changed");
    assert!(!is_raised_in(&world([all(0.7)])), "that is chance");
    let alone = Seen {
        nodes: 1..=1,
        ..all(0.0)
    };
    assert!(is_raised_in(&world([alone])), "a node alone hears itself");
}

#[test]
fn drop_in_one_scope_raises_no_alarm() {
    let broken = 0..1;
    let others = 1..4;
    let seen = |scopes, late| Seen {
        nodes: 1..=NODES,
        scopes,
        late,
    };
    assert!(!is_raised_in(&world([seen(broken, 0.0), seen(others, 0.8)])));
}

#[test]
fn scope_and_its_parent_count_once() {
    let paths = ["read/html", "read"].map(|path| path.parse::<ScopePath>().expect("a path"));
    let mut replica = Replica::default();
    let mut writer = FactWriter::new(FactOrigin { tenant: 1, node: 99 }, Stamp::default());
    for path in &paths {
        writer.write_scope_if_new(&mut replica, path);
    }
    for node in 1..=NODES {
        for path in &paths {
            write(
                &mut replica,
                node,
                ScopeId::from_path(path),
                sums(100.0, 0.8),
                sums(8.0, 0.0),
            );
        }
    }
    assert_eq!(
        leaf_scopes(&replica),
        BTreeSet::from([ScopeId::from_path(&paths[0])])
    );
    assert!(!is_raised_in(&replica));
}

/// A third of the nodes lie: they claim thousands of late runs, each of which has gone worse than runs can, and that
/// every run succeeded before. Some of the others had bad luck of late.
fn lied(nodes: u64, unlucky: u64, late: f64) -> Replica {
    let honest = nodes - nodes / 3;
    let seen = |nodes, late| Seen {
        nodes,
        scopes: 0..4,
        late,
    };
    let mut replica = world([seen(1..=unlucky, late), seen(unlucky + 1..=honest, 0.8)]);
    let late = EvidenceSums {
        adv: -fixed::from_f64(1e9),
        ..sums(5_000.0, 0.0)
    };
    for node in honest + 1..=nodes {
        for scope in 0..4 {
            write(&mut replica, node, ScopeId(scope), sums(20_000.0, 1.0), late);
        }
    }
    replica
}

#[test]
fn lying_third_of_origins_cannot_raise_the_alarm() {
    assert!(
        !is_raised_in(&lied(NODES, 0, 0.8)),
        "no other origin has seen a drop"
    );
    assert!(!is_raised_in(&lied(NODES, 3, 0.7)), "three had bad luck");
    assert!(
        !is_raised_in(&lied(48, 32, 0.77)),
        "all had a little of it, in a large fleet"
    );
    assert!(is_raised_in(&lied(NODES, 8, 0.2)), "the others have seen it, too");
}

#[test]
fn influence_of_each_origin_is_capped() {
    // Ten origins, some of which have seen the worst that there is.
    let is_loud_with = |alarmed: u64| {
        let voice = |node: u64| RecentLoss {
            sum: if node <= alarmed { 1e9 } else { 0.0 },
            variance: 1.0,
        };
        let voices = (1..=10).map(|node| (origin(node), voice(node))).collect();
        is_significant(
            &LossesByScope::from([(ScopeId(0), voices)]),
            None,
            &Params::default(),
        )
    };
    assert!(
        (Z_CAP_FACTOR - 2.0).abs() < 1e-9,
        "half of the origins are what the next lines speak of"
    );
    assert!(!is_loud_with(4));
    assert!(is_loud_with(6));
}
