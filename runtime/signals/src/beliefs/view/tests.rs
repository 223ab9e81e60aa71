//! The belief cache: trust in origins, and the state that is cached between refreshes.

use super::*;
use crate::facts::fact::Stamp;
use crate::facts::writer::FactWriter;

#[test]
fn blank_view_trusts_everyone_and_has_no_drift() {
    let own = FactOrigin { tenant: 1, node: 1 };
    let view = BeliefCache::empty(own);
    assert_eq!(view.weight(FactOrigin { tenant: 1, node: 2 }), fixed::ONE);
    assert!(view.remote_cap(ScopeId(1)).is_infinite());
    assert_eq!(
        view.regime(ScopeId(1), SignalId::from_bytes([1; 16])),
        Regime::default()
    );
    let here = BundleClass { family: 1, exact: 2 };
    assert_eq!(view.bundles(ScopeId(1), here).collect::<Vec<_>>(), [here]);
}

#[test]
fn alarmed_node_applies_its_own_vote_before_quorum() {
    // Four nodes have worked in three scopes, where eight runs in ten succeeded. The first one alone has voted yet.
    const NOW: u64 = 1_000_000_000;
    let scope = ScopeId(1);
    let broken = SignalId::from_bytes([1; 16]);
    let check = |node: u64, late_successes: u32, (read, carried): (u8, u8)| {
        let sums = |runs: u32, good: u32| EvidenceSums {
            n: runs << 16,
            y: good << 16,
            adv: i64::from(good) << 16,
        };
        let mut replica = Replica::default();
        let params = Params::default();
        for node in 1..=4 {
            let mut writer = FactWriter::new(FactOrigin { tenant: 1, node }, Stamp::default());
            for scope in 1..=3 {
                writer.update_scope_cell(&mut replica, ScopeId(scope), NOW, |cell| {
                    cell.slow = sums(110, 80 + late_successes);
                    cell.fast = sums(10, late_successes);
                    cell.votes = if node == 1 { vec![(broken, 1)] } else { Vec::new() };
                });
            }
        }
        let mut view = BeliefCache::compute(&replica, FactOrigin { tenant: 1, node }, NOW, &params);
        view.refresh(&replica, scope, NOW, &params);
        let regimes = (
            view.regime(scope, broken).drifts,
            view.agreed_regime(scope, broken).drifts,
        );
        assert_eq!(regimes, (read, carried), "node {node}, {late_successes} of ten");
    };
    check(1, 2, (1, 0));
    check(2, 2, (0, 0));
    check(1, 8, (0, 0));
}
