//! The expected success of a strategy with little evidence, with much evidence, and after drift.

use anthill_contracts::knowledge::signal::{BundleClass, FactOrigin};

use super::*;
use crate::beliefs::view::{BeliefCache, ReadContext};
use crate::facts::fact::{CellKey, EvidenceSums, Stamp};
use crate::facts::replica::Replica;
use crate::facts::writer::FactWriter;
use crate::params::Params;

const NOW: u64 = 1_000_000;
const WAY: SignalId = SignalId::from_bytes([7; 16]);
const OURS: FactOrigin = FactOrigin { tenant: 1, node: 1 };

/// What is expected in a kind of tasks after runs and successes in these kinds; `broken` ones have seen a break.
fn expected_after(runs: &[(&str, u32, u32)], broken: &[&str], asked: &str) -> SuccessEstimate {
    let params = Params::default();
    let mut replica = Replica::new(&params);
    let mut writer = FactWriter::new(OURS, Stamp::default());
    let scope = |kind: &str| -> ScopePath { format!("call/{kind}").parse().expect("a scope") };
    for (kind, n, y) in runs {
        writer.write_scope(&mut replica, &scope(kind));
        let key = CellKey {
            signal: WAY,
            scope: ScopeId::from_path(&scope(kind)),
            bundle: BundleClass::default(),
        };
        let n = n << 16;
        let y = y << 16;
        writer.update_cell(&mut replica, key, NOW, |cell| {
            cell.slow = EvidenceSums { n, y, adv: 0 }
        });
        writer.update_scope_cell(&mut replica, key.scope, NOW, |cell| {
            cell.slow.n = n;
            if broken.contains(kind) {
                cell.votes = vec![(SignalId::from_bytes([8; 16]), 1)];
            }
        });
    }
    let reader = ReadContext {
        view: &BeliefCache::compute(&replica, OURS, NOW, &params),
        bundle: BundleClass::default(),
        now: NOW,
        params: &params,
    };
    estimate_success(&reader.reader(&replica), WAY, &scope(asked))
}

#[test]
fn other_kinds_weigh_equally_and_own_runs_dominate() {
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
fn runs_count_once_after_drift() {
    let runs = [("java", 28, 14), ("simple", 28, 14)];
    let width = |broken: &[&str]| expected_after(&runs, broken, "java").runs;
    assert!((width(&[]) - 90.0).abs() < 1e-9);
    assert!((width(&["simple"]) - 90.0).abs() < 1e-9);
    assert!((width(&["java"]) - 30.0).abs() < 1e-9);
}

#[test]
fn draws_are_probabilities_centered_on_the_mean() {
    for (mean, runs) in [(0.0, 2.0), (0.03, 6.0), (0.5, 6.0), (0.9, 300.0), (1.0, 2.0)] {
        let drawn = |deviations: f64| rate_at(SuccessEstimate { mean, runs }, deviations);
        assert!((drawn(0.0) - mean).abs() < 1e-9, "{mean}");
        let steps: Vec<f64> = (-8..=8).map(|step| drawn(f64::from(step))).collect();
        assert!(steps.is_sorted() && steps.iter().all(|share| (0.0..=1.0).contains(share)));
    }
    // In the middle they deviate as binomial shares do.
    let one = rate_at(
        SuccessEstimate {
            mean: 0.5,
            runs: 400.0,
        },
        1.0,
    );
    assert!((one - 0.525).abs() < 1e-4, "{one}");
}
