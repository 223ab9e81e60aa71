//! Pooling across sibling scopes that are similar, unrelated or without evidence.

use anthill_contracts::knowledge::signal::FactOrigin;

use super::*;
use crate::beliefs::view::{BeliefCache, ReadContext};
use crate::facts::fact::{CellKey, EvidenceCell, EvidenceSums, Fact, Stamp};
use crate::facts::fixed;
use crate::facts::replica::Replica;

const OURS: FactOrigin = FactOrigin { tenant: 1, node: 1 };

/// A family of six scopes with ten signals, each run 100 times in each scope; `gain` says what a signal adds in one.
fn family(gain: impl Fn(usize, usize) -> f64) -> (Replica, ScopeId) {
    let mut replica = Replica::default();
    let top: ScopePath = "top".parse().expect("a scope");
    let mut seq = 0;
    let mut stamp = || {
        seq += 1;
        Stamp { inc: 1, seq }
    };
    for scope in 0..6 {
        let path = top
            .child(&format!("below-{scope}"))
            .expect("two levels are allowed");
        let key_scope = ScopeId::from_path(&path);
        let fact = Fact::Scope {
            origin: OURS,
            stamp: stamp(),
            path,
        };
        replica.merge(fact, 1_000);
        for signal in 0..10_usize {
            let sums = EvidenceSums {
                n: 100 << 16,
                y: 50 << 16,
                adv: fixed::from_f64(100.0 * gain(scope, signal)),
            };
            let cell = EvidenceCell {
                stamp: stamp(),
                at: 1_000,
                slow: sums,
                ..EvidenceCell::default()
            };
            let key = CellKey {
                signal: SignalId::of_parts(&[&signal.to_le_bytes()]),
                scope: key_scope,
                bundle: BundleClass::default(),
            };
            replica.merge(
                Fact::Cell {
                    origin: OURS,
                    key,
                    cell,
                },
                1_000,
            );
        }
    }
    (replica, ScopeId::from_path(&top))
}

fn view(replica: &Replica) -> BeliefCache {
    BeliefCache::compute(replica, OURS, 1_000, &Params::default())
}

fn runs(replica: &Replica, top: ScopeId) -> Option<f64> {
    view(replica).shrinkage().sibling_runs(top, &Params::default())
}

#[test]
fn similar_scopes_pool_more() {
    let (replica, top) = family(|_, signal| 0.02 * signal as f64);
    let runs = runs(&replica, top).expect("there are siblings");
    assert!(runs > 10.0 * Params::default().backoff_runs, "{runs}");
}

#[test]
fn unrelated_scopes_pool_less() {
    let (replica, top) = family(|scope, signal| if signal == scope { 0.6 } else { -0.2 });
    let runs = runs(&replica, top).expect("there are siblings");
    // Each leader is 0.8 above what it gains elsewhere: 0.25 / 0.8² runs.
    assert!(runs < 0.6, "{runs}");
}

#[test]
fn uniformly_bad_signals_do_not_increase_pooling() {
    let (replica, top) = family(|scope, signal| match signal {
        0..6 => [-0.3, 0.6][usize::from(signal == scope)],
        _ => -0.3,
    });
    let runs = runs(&replica, top).expect("there are siblings");
    assert!(runs < 0.6, "{runs}");
}

#[test]
fn uninformative_evidence_keeps_the_default_pooling() {
    assert_eq!(runs(&Replica::default(), ScopeId(1)), None);
    let (replica, top) = family(|_, _| 0.0);
    let runs = runs(&replica, top).expect("there are siblings");
    let recommended = Params::default().backoff_runs;
    assert!((runs / recommended).ln().abs() < 0.15, "{runs}");
}

/// What is expected of a signal in a scope before its own evidence there.
fn expected((replica, top): &(Replica, ScopeId), signal: usize, scope: usize) -> Posterior {
    let view = view(replica);
    let params = Params::default();
    let reader = ReadContext {
        view: &view,
        bundle: BundleClass::default(),
        now: 1_000,
        params: &params,
    };
    let below = ScopeId::from_path(&format!("top/below-{scope}").parse().expect("a scope"));
    let signal = SignalId::of_parts(&[&signal.to_le_bytes()]);
    let reading = reader.reader(replica);
    view.shrinkage().child_prior(
        signal,
        reading.context.bundle,
        below,
        *top,
        reading.slow_evidence(signal, *top),
        Posterior::prior(&params),
        &params,
    )
}

/// Of two ways of working one was better for five kinds of calls and useless for the sixth. By the word of the five the
/// other one was hardly ever tried there, over hundreds of tasks.
#[test]
fn outlier_scope_is_not_pooled() {
    let family = family(|scope, signal| match signal {
        0 => [0.2, -0.3][usize::from(scope == 5)],
        1 => [-0.2, 0.3][usize::from(scope == 5)],
        _ => 0.0,
    });
    let alike = expected(&family, 1, 0);
    let unlike = expected(&family, 1, 5);
    assert!(alike.mean < -0.05, "{alike:?}");
    assert!(unlike.mean > -0.02, "{unlike:?}");
    assert!(unlike.sd > 0.9 * Params::default().prior_sd, "{unlike:?}");
}

#[test]
fn pooled_prior_excludes_the_scopes_own_evidence() {
    let family = family(|scope, signal| if signal == scope { 0.6 } else { 0.0 });
    let expected = |signal, scope| expected(&family, signal, scope);
    let prior = Posterior::prior(&Params::default());
    assert!(expected(2, 2).mean.abs() < 1e-3, "{:?}", expected(2, 2));
    assert!(expected(2, 3).mean > 0.02, "{:?}", expected(2, 3));
    assert!(expected(2, 3).sd < prior.sd);
}
