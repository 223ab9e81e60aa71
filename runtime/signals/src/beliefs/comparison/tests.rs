//! The interval's bounds and coverage.

use super::*;

fn sample(successes: u32, runs: u32) -> GroupSample {
    GroupSample {
        runs: runs.into(),
        score: successes.into(),
    }
}

fn compare(treated: GroupSample, control: GroupSample) -> Interval {
    difference(&[Stratum { treated, control }]).expect("both groups have runs")
}

#[test]
fn a_small_control_group_shows_a_large_gain() {
    let Interval { mean, low, high } = compare(sample(900, 1500), sample(0, 15));
    assert_eq!(format!("{mean:.3} {low:.3} {high:.3}"), "0.600 0.345 0.625");
}

#[test]
fn no_interval_leaves_the_possible_range() {
    let samples = || (1..8).flat_map(|runs| (0..=runs).map(move |successes| sample(successes, runs)));
    for treated in samples() {
        for control in samples() {
            let Interval { mean, low, high } = compare(treated, control);
            assert!(
                [-1.0, low, mean, high, 1.0].is_sorted(),
                "{treated:?} {control:?}"
            );
        }
    }
    assert_eq!(difference(&[Stratum::default()]), None);
}

/// Returns every result of so many runs with its probability.
fn binomial(runs: u32, rate: f64) -> impl Iterator<Item = (GroupSample, f64)> {
    (0..=runs).scan((1.0 - rate).powf(runs.into()), move |next, successes| {
        let probability = *next;
        *next *= f64::from(runs - successes) / f64::from(successes + 1) * rate / (1.0 - rate);
        Some((sample(successes, runs), probability))
    })
}

#[test]
fn interval_has_95_percent_coverage() {
    let rates = [0.01, 0.03, 0.2, 0.5, 0.6, 0.9, 0.97];
    for control_runs in [5, 15, 50] {
        for treated_rate in rates {
            for control_rate in rates {
                let mut coverage = 0.0;
                for (treated, chance) in binomial(150, treated_rate) {
                    let covering = binomial(control_runs, control_rate).filter(|(control, _)| {
                        let gain = compare(treated, *control);
                        (gain.low..=gain.high).contains(&(treated_rate - control_rate))
                    });
                    coverage += chance * covering.map(|(_, chance)| chance).sum::<f64>();
                }
                assert!(
                    coverage >= 0.95,
                    "{control_runs} runs, {treated_rate} against {control_rate}: {coverage}"
                );
            }
        }
    }
}
