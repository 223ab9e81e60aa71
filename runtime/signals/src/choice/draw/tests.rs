//! Draws are replayable, differ between tasks and signals, and follow their posterior.

use anthill_contracts::id::{SignalId, TaskId};
use anthill_contracts::knowledge::signal::{Arm, BundleClass, EvidenceClass};

use super::*;
use crate::beliefs::credit::{self, CreditedRun};
use crate::beliefs::view::{BeliefCache, ReadContext};
use crate::facts::fact::{CellKey, Stamp};
use crate::facts::replica::Replica;
use crate::facts::writer::FactWriter;
use crate::params::Params;

fn task(n: u32) -> TaskId {
    let mut bytes = [0; 16];
    bytes[..4].copy_from_slice(&n.to_le_bytes());
    TaskId::from_bytes(bytes)
}

const SIGNAL: SignalId = SignalId::from_bytes([7; 16]);

fn posterior(mean: f64, sd: f64) -> Posterior {
    Posterior {
        mean,
        sd,
        runs: 1.0,
        data_precision: 0.0,
    }
}

#[test]
fn draw_is_deterministic_per_task_and_signal() {
    let expected = posterior(0.1, 0.2);
    let draw = sample_normal(task(1), SIGNAL, &expected);
    assert_eq!(
        draw.to_bits(),
        sample_normal(task(1), SIGNAL, &expected).to_bits()
    );
    assert!((draw - sample_normal(task(2), SIGNAL, &expected)).abs() > 1e-9);
    assert!((draw - sample_normal(task(1), SignalId::from_bytes([8; 16]), &expected)).abs() > 1e-9);
}

#[test]
fn draws_match_posterior_mean_and_deviation() {
    let expected = posterior(0.3, 0.05);
    let draws: Vec<f64> = (0..20_000)
        .map(|n| sample_normal(task(n), SIGNAL, &expected))
        .collect();
    let mean = draws.iter().sum::<f64>() / 20_000.0;
    let variance = draws.iter().map(|draw| (draw - mean).powi(2)).sum::<f64>() / 20_000.0;
    assert!((mean - 0.3).abs() < 0.002, "{mean}");
    assert!((variance.sqrt() - 0.05).abs() < 0.002, "{variance}");
}

#[test]
fn choice_frequency_matches_probability_of_being_better() {
    let better = posterior(0.1, 0.1);
    let worse = posterior(0.0, 0.1);
    let other = SignalId::from_bytes([8; 16]);
    let chosen = (0..20_000)
        .filter(|n| {
            let draws = [(SIGNAL, better), (other, worse)];
            largest_sample(task(*n), draws).is_some_and(|(place, _)| place == 0)
        })
        .count();
    // The difference of the two has mean 0.1 and deviation 0.1414; above zero with probability 0.760.
    let share = chosen as f64 / 20_000.0;
    assert!((share - 0.760).abs() < 0.01, "{share}");
    assert_eq!(largest_sample(task(1), []), None);
}

#[test]
fn uniform_samples_are_even_and_in_range() {
    let below = (0..10_000)
        .filter(|n| sample_uniform(*b"lots", task(*n), SIGNAL) <= 0.06)
        .count();
    assert!((500..700).contains(&below), "{below}");
    let all_in_range = (0..10_000).all(|n| {
        let lot = sample_uniform(*b"lots", task(n), SIGNAL);
        lot > 0.0 && lot <= 1.0
    });
    assert!(all_in_range);
}

const SCOPE: ScopeId = ScopeId(1);

/// How far draws reach in a scope where so many others have each made so many runs.
fn reach(others: u64, runs: usize) -> PosteriorReshaping {
    let params = Params::default();
    let now = 1_000_000;
    let origin = |node| FactOrigin { tenant: 1, node };
    let mut replica = Replica::new(&params);
    for node in 1..=others + 1 {
        let mut writer = FactWriter::new(origin(node), Stamp::default());
        for _ in 0..runs {
            let run = CreditedRun {
                scope: SCOPE,
                bundle: BundleClass::default(),
                y: 0.5,
                class: EvidenceClass::Test,
                arm: Arm::Treated,
                signals: &[],
                harm: false,
                now,
            };
            credit::credit_run(&mut replica, &mut writer, &params, &run);
        }
    }
    let reader = ReadContext {
        view: &BeliefCache::empty(origin(1)),
        bundle: BundleClass::default(),
        now,
        params: &params,
    };
    PosteriorReshaping::for_scope(&reader.reader(&replica), SCOPE)
}

/// The deviation of draws, as a share of what it would be in a scope without others.
fn width(reach: PosteriorReshaping, posterior: Posterior) -> f64 {
    reach.reshaped(posterior).sd / self::reach(0, 1).reshaped(posterior).sd
}

#[test]
fn draws_narrow_only_while_peer_runs_are_unreported() {
    let prior = Posterior::prior(&Params::default());
    assert!(width(reach(31, 1), prior) < 0.5);
    assert!(width(reach(31, 100), prior) > 0.9);
    let alone = reach(0, 1).reshaped(prior).sd;
    assert!((alone - prior.sd).abs() < 1e-12, "{alone}");
}

#[test]
fn drift_resets_draws_to_their_initial_width() {
    let params = Params::default();
    let now = 1_000_000;
    let mut replica = Replica::new(&params);
    for node in 1..=32 {
        let mut writer = FactWriter::new(FactOrigin { tenant: 1, node }, Stamp::default());
        writer.update_scope_cell(&mut replica, SCOPE, now, |cell| cell.slow.n = 100 << 16);
        let key = CellKey {
            signal: SIGNAL,
            scope: SCOPE,
            bundle: BundleClass::default(),
        };
        writer.update_cell(&mut replica, key, now, |cell| cell.slow.n = 100 << 16);
    }
    let prior = Posterior::prior(&params);
    let read = |replica: &Replica| {
        let reader = ReadContext {
            view: &BeliefCache::compute(replica, FactOrigin { tenant: 1, node: 1 }, now, &params),
            bundle: BundleClass::default(),
            now,
            params: &params,
        };
        width(
            PosteriorReshaping::for_scope(&reader.reader(replica), SCOPE),
            prior,
        )
    };
    assert!(read(&replica) > 0.9);
    for node in 1..=32 {
        let mut writer = FactWriter::resume(&replica, FactOrigin { tenant: 1, node }, 0);
        writer.update_scope_cell(&mut replica, SCOPE, now, |cell| cell.votes = vec![(SIGNAL, 1)]);
    }
    assert!(read(&replica) < 0.5, "what was known is cut");
}

#[test]
fn own_scope_runs_count_twice_and_pooled_runs_once() {
    let own = Posterior {
        data_precision: 75.0,
        ..posterior(0.1, 0.1)
    };
    let borrowed = Posterior {
        data_precision: 0.0,
        ..own
    };
    let alone = reach(0, 1);
    assert!((alone.reshaped(own).sd - 175.0_f64.sqrt().recip()).abs() < 1e-12);
    assert!((alone.reshaped(borrowed).sd - borrowed.sd).abs() < 1e-12);
    let crowd = reach(31, 1);
    assert!(width(crowd, own) < 0.5 && width(crowd, borrowed) > 1.0 - 1e-12);
}
