//! A scope reaches a change point, only once, if the siblings of a drifted signal also get worse together.

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::{BundleClass, FactOrigin};

use super::*;
use crate::beliefs::regime::scope_change_id;
use crate::beliefs::view::{BeliefCache, ReadContext};
use crate::facts::fact::{CellKey, EvidenceCell, EvidenceSums, Stamp};
use crate::facts::fixed;
use crate::facts::replica::Replica;
use crate::facts::writer::FactWriter;
use crate::params::Params;

const SCOPE: ScopeId = ScopeId(1);
const NOW: u64 = 1_000_000_000;
const OWN: FactOrigin = FactOrigin { tenant: 1, node: 1 };

const fn signal(n: u8) -> SignalId {
    SignalId::from_bytes([n; 16])
}

fn sums(runs: u32, good: u32) -> EvidenceSums {
    EvidenceSums {
        n: runs << 16,
        y: good << 16,
        adv: 0,
    }
}

/// A scope with these votes, in which signal 1 was cut after ten late failures. Three siblings succeeded in 32 of 40
/// runs, and then each had this number of late ones, and of good ones among them.
fn world(votes: &[(SignalId, u8)], late: u32, good: u32) -> Replica {
    let mut replica = Replica::default();
    let mut writer = FactWriter::new(OWN, Stamp::default());
    let mut write = |n: u8, change: &dyn Fn(&mut EvidenceCell)| {
        let key = CellKey {
            signal: signal(n),
            scope: SCOPE,
            bundle: BundleClass::default(),
        };
        writer.update_cell(&mut replica, key, NOW, |cell| change(cell));
    };
    write(1, &|cell| {
        cell.slow = sums(10, 0);
        cell.fast = sums(10, 0);
        cell.regime = 1;
    });
    for n in 2..=4 {
        write(n, &|cell| {
            cell.slow = sums(40 + late, 32 + good);
            cell.fast = sums(late, good);
        });
    }
    writer.update_scope_cell(&mut replica, SCOPE, NOW, |cell| {
        cell.slow.n = 100 << 16;
        cell.votes = votes.to_vec();
        cell.votes.sort_unstable();
    });
    replica
}

fn has_turned_in(replica: &Replica) -> bool {
    let params = Params::default();
    let reader = ReadContext {
        view: &BeliefCache::compute(replica, OWN, NOW, &params),
        bundle: BundleClass::default(),
        now: NOW,
        params: &params,
    };
    has_scope_changed(&reader.reader(replica), SCOPE)
}

#[test]
fn scope_changes_only_if_siblings_fail_too() {
    let broken = [(signal(1), 1)];
    assert!(
        has_turned_in(&world(&broken, 1, 0)),
        "three failures where one in five is usual"
    );
    assert!(!has_turned_in(&world(&broken, 1, 1)));
    assert!(!has_turned_in(&world(&broken, 0, 0)), "they were not tried");
    assert!(!has_turned_in(&world(&[], 1, 0)), "nothing has broken");
}

#[test]
fn change_point_counts_once() {
    let turned = world(&[(signal(1), 1), (scope_change_id(SCOPE), 1)], 1, 0);
    assert!(!has_turned_in(&turned), "it has just turned");
}

#[test]
fn one_drifted_signal_is_no_change_point_during_alarm() {
    // Signal 2 fails in every scope, which raises the alarm before any vote is carried; the others do as well as ever.
    let params = Params::default();
    let read = |late_of_others: u32| {
        let mut replica = Replica::default();
        let mut writer = FactWriter::new(OWN, Stamp::default());
        for scope in 1..=4 {
            for n in 2..=4 {
                let key = CellKey {
                    signal: signal(n),
                    scope: ScopeId(scope),
                    bundle: BundleClass::default(),
                };
                let (late, good) = if n == 2 { (8, 0) } else { (2, late_of_others) };
                writer.update_cell(&mut replica, key, NOW, |cell| {
                    cell.slow = sums(40 + late, 32 + good);
                    cell.fast = sums(late, good);
                });
            }
            writer.update_scope_cell(&mut replica, ScopeId(scope), NOW, |cell| {
                cell.slow = sums(120, 80);
                cell.fast = sums(12, 2);
                cell.slow.adv = fixed::from_f64(80.0);
                cell.fast.adv = fixed::from_f64(2.0);
            });
        }
        let view = BeliefCache::compute(&replica, OWN, NOW, &params);
        assert!(view.is_alarmed() && view.is_stable(SCOPE));
        let reader = ReadContext {
            view: &view,
            bundle: BundleClass::default(),
            now: NOW,
            params: &params,
        };
        has_scope_changed(&reader.reader(&replica), SCOPE)
    };
    assert!(!read(2), "only signal 2 has broken");
    assert!(read(0), "all of them have");
}
