//! Tests of the statistical comparison of two bundles.

use anthill_contracts::job::budget::Amount;

use super::*;

fn run(passed: Option<bool>, usd_micro: u64) -> EvalRun {
    EvalRun {
        eval: "one".to_owned(),
        trouble: None,
        passed,
        why: Vec::new(),
        struck: Vec::new(),
        spent: Amount {
            usd_micro,
            ..Amount::ZERO
        },
        attempts: u64::from(usd_micro > 0),
    }
}

#[test]
fn t_quantile_matches_published_tables() {
    for (degrees, expected) in [
        (2.0, 4.303),
        (3.0, 3.182),
        (5.0, 2.571),
        (10.0, 2.228),
        (30.0, 2.042),
    ] {
        let found: f64 = student_quantile(degrees);
        assert!(
            (found / expected - 1.0).abs() < 0.01,
            "{degrees}: {found}, expected {expected}"
        );
    }
}

#[test]
fn costs_are_compared_run_by_run() {
    // Student's own data: hours of sleep that one drug brought more than another one (Biometrika 1908, section IX).
    let hours = [1.2, 2.4, 1.3, 1.3, 0.0, 1.0, 1.8, 0.8, 4.6, 1.4];
    let Interval { mean, low, high } = mean_interval(&hours).expect("ten are enough");
    for (found, expected) in [(mean, 1.58), (low, 0.70), (high, 2.46)] {
        assert!((found - expected).abs() < 0.01, "{found}, expected {expected}");
    }
    assert_eq!(mean_interval(&hours[..PAIRS_MIN - 1]), None);
}

#[test]
fn unpaired_runs_are_excluded() {
    let pairs = [
        (run(Some(true), 2_000_000), run(Some(true), 3_000_000)),
        (run(Some(false), 2_000_000), run(Some(true), 3_000_000)),
        (run(Some(true), 2_000_000), run(Some(true), 3_000_000)),
        // Not tried on the first bundle, for it does not pass without trouble.
        (run(None, 0), run(Some(true), 9_000_000)),
        (run(Some(true), 9_000_000), run(None, 0)),
        // Refused before a task began, which is a failure like any other.
        (run(Some(false), 0), run(Some(true), 9_000_000)),
    ];
    let BundleComparison {
        passed, usd, evals, ..
    } = BundleComparison::of(&pairs);
    assert_eq!((evals[0].runs, evals[0].one, evals[0].other), (4, 2, 4));
    assert!(
        (passed.one - 0.5).abs() < 1e-9 && (passed.other - 1.0).abs() < 1e-9,
        "{passed:?}"
    );
    let difference = passed.difference.expect("there are runs");
    assert!(difference.low < 0.5 && difference.high > 0.5, "{difference:?}");
    let found = usd.difference.expect("three pairs were paid for");
    assert_eq!((usd.one, usd.other), (2.0, 3.0));
    assert_eq!((found.mean, found.low, found.high), (1.0, 1.0, 1.0));
}
