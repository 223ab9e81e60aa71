//! The expected success of a strategy with little evidence, with much evidence, and after drift.

use anthill_contracts::knowledge::signal::{BundleClass, Origin};

use super::*;
use crate::beliefs::view::{BeliefCache, ReadContext};
use crate::facts::fact::{CellKey, Stamp, Sums};
use crate::facts::replica::Replica;
use crate::facts::writer::Writer;
use crate::params::Params;

const NOW: u64 = 1_000_000;
const WAY: SignalId = SignalId::from_bytes([7; 16]);
const OURS: Origin = Origin { tenant: 1, node: 1 };

/// What is expected in a kind of tasks after runs and successes in these kinds; `broken` ones have seen a break.
fn expected_after(runs: &[(&str, u32, u32)], broken: &[&str], asked: &str) -> Success {
    let params = Params::default();
    let mut replica = Replica::new(&params);
    let mut writer = Writer::new(OURS, Stamp::default());
    let scope = |kind: &str| -> ScopePath { format!("call/{kind}").parse().expect("a scope") };
    for (kind, n, y) in runs {
        writer.name_scope(&mut replica, &scope(kind));
        let key = CellKey {
            signal: WAY,
            scope: ScopeId::of(&scope(kind)),
            bundle: BundleClass::default(),
        };
        let n = n << 16;
        let y = y << 16;
        writer.cell(&mut replica, key, NOW, |cell| cell.slow = Sums { n, y, adv: 0 });
        writer.scope_cell(&mut replica, key.scope, NOW, |cell| {
            cell.slow.n = n;
            if broken.contains(kind) {
                cell.votes = vec![(SignalId::from_bytes([8; 16]), 1)];
            }
        });
    }
    let reader = ReadContext {
        view: &BeliefCache::of(&replica, OURS, NOW, &params),
        bundle: BundleClass::default(),
        now: NOW,
        params: &params,
    };
    expected(&reader.of(&replica), WAY, &scope(asked))
}

#[test]
fn each_kind_has_one_voice_and_a_few_runs_outweigh_them_all() {
    let check = |runs: &[(&str, u32, u32)], asked: &str, mean: f64| {
        let expected = expected_after(runs, &[], asked);
        assert!((expected.mean - mean).abs() < 0.01, "{runs:?}: {expected:?}");
    };
    check(&[], "java", 0.5);
    // Nearly all runs have succeeded, and yet two of three kinds say that it fails.
    let others = [("simple", 998, 898), ("nested", 8, 0), ("parallel", 8, 0)];
    check(&others, "java", (0.5 + 0.899 + 0.1 + 0.1) / 4.0);
    let [simple, nested, parallel] = others;
    check(&[simple, nested, parallel, ("java", 18, 18)], "java", 0.94);
    check(&[("java", 18, 0)], "java", 0.05);
}

#[test]
fn after_a_break_runs_count_once() {
    let runs = [("java", 28, 14), ("simple", 28, 14)];
    let width = |broken: &[&str]| expected_after(&runs, broken, "java").runs;
    assert!((width(&[]) - 90.0).abs() < 1e-9);
    assert!((width(&["simple"]) - 90.0).abs() < 1e-9);
    assert!((width(&["java"]) - 30.0).abs() < 1e-9);
}

#[test]
fn draws_are_shares_around_what_is_expected() {
    for (mean, runs) in [(0.0, 2.0), (0.03, 6.0), (0.5, 6.0), (0.9, 300.0), (1.0, 2.0)] {
        let drawn = |deviations: f64| drawn(Success { mean, runs }, deviations);
        assert!((drawn(0.0) - mean).abs() < 1e-9, "{mean}");
        let steps: Vec<f64> = (-8..=8).map(|step| drawn(f64::from(step))).collect();
        assert!(steps.is_sorted() && steps.iter().all(|share| (0.0..=1.0).contains(share)));
    }
    // In the middle they deviate as binomial shares do.
    let one = drawn(
        Success {
            mean: 0.5,
            runs: 400.0,
        },
        1.0,
    );
    assert!((one - 0.525).abs() < 1e-4, "{one}");
}
