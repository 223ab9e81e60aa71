//! Compares two bundles on the same evals, by pass rate and by cost.
//!
//! The difference in pass rates uses Newcombe's interval (see [`score`](crate::view::score)). It assumes
//! independent samples, and so is somewhat too wide when both bundles run the same evals. Costs are compared
//! in pairs of runs, and the mean difference uses Student's t interval (Student, The probable error of a
//! mean, Biometrika 1908). Both intervals apply only to these evals.

use std::collections::BTreeMap;

use anthill_contracts::knowledge::report::Interval;
use serde::Serialize;

use super::EvalRun;
use super::faults::TroubleKind;
use crate::view::score::success_rate;

/// The minimum number of pairs for a cost interval. With two, Student's interval is too wide to be useful.
const PAIRS_MIN: usize = 3;

/// The results of the same evals on two bundles.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct BundleComparison {
    /// The pass rate, over the pairs of runs that have a result for both bundles.
    pub passed: ComparedMetric,
    /// The mean cost per run.
    pub usd: ComparedMetric,
    /// The mean number of input and output tokens per run.
    pub tokens: ComparedMetric,
    /// The pass counts for each eval and injected fault.
    pub evals: Vec<EvalTally>,
}

/// One metric, measured on two bundles.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct ComparedMetric {
    /// The value for the first bundle.
    pub one: f64,
    /// The value for the second bundle.
    pub other: f64,
    /// The second value minus the first, with its 95 % interval. `None` if there are too few runs.
    pub difference: Option<Interval>,
}

/// The pass counts of one eval, under one injected fault or none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct EvalTally {
    pub eval: String,
    /// The injected fault, if any.
    pub trouble: Option<TroubleKind>,
    /// The number of runs on each bundle.
    pub runs: u64,
    /// The number of runs that passed on the first bundle.
    pub one: u64,
    /// The number of runs that passed on the second bundle.
    pub other: u64,
}

impl BundleComparison {
    /// Compares pairs of runs, each with the same eval, fault and seed on the first and the second bundle.
    pub fn of(pairs: &[(EvalRun, EvalRun)]) -> Self {
        let mut evals: BTreeMap<(&str, Option<TroubleKind>), EvalTally> = BTreeMap::new();
        for (one, other) in pairs {
            let (Some(first), Some(second)) = (one.passed, other.passed) else {
                continue;
            };
            let tally = evals
                .entry((&one.eval, one.trouble))
                .or_insert_with(|| EvalTally {
                    eval: one.eval.clone(),
                    trouble: one.trouble,
                    runs: 0,
                    one: 0,
                    other: 0,
                });
            tally.runs += 1;
            tally.one += u64::from(first);
            tally.other += u64::from(second);
        }
        let evals: Vec<EvalTally> = evals.into_values().collect();
        let runs = evals.iter().map(|tally| tally.runs).sum();
        let one = success_rate(evals.iter().map(|tally| tally.one).sum(), runs);
        let other = success_rate(evals.iter().map(|tally| tally.other).sum(), runs);
        Self {
            passed: ComparedMetric {
                one: one.mean,
                other: other.mean,
                difference: (runs > 0).then(|| other.less(one)),
            },
            usd: compare_costs(pairs, |run| run.spent.usd_micro as f64 / 1e6),
            tokens: compare_costs(pairs, |run| (run.spent.tokens_in + run.spent.tokens_out) as f64),
            evals,
        }
    }
}

/// Compares the mean of `cost` over the pairs in which both bundles ran.
fn compare_costs(pairs: &[(EvalRun, EvalRun)], cost: impl Fn(&EvalRun) -> f64) -> ComparedMetric {
    let ran = pairs
        .iter()
        .filter(|(one, other)| one.attempts > 0 && other.attempts > 0);
    let costs: Vec<(f64, f64)> = ran.map(|(one, other)| (cost(one), cost(other))).collect();
    let differences: Vec<f64> = costs.iter().map(|(one, other)| other - one).collect();
    ComparedMetric {
        one: mean(costs.iter().map(|(one, _)| *one)),
        other: mean(costs.iter().map(|(_, other)| *other)),
        difference: mean_interval(&differences),
    }
}

fn mean(values: impl ExactSizeIterator<Item = f64>) -> f64 {
    let count = values.len().max(1) as f64;
    values.sum::<f64>() / count
}

/// Returns Student's interval for the mean of `differences`, or `None` if there are too few.
fn mean_interval(differences: &[f64]) -> Option<Interval> {
    if differences.len() < PAIRS_MIN {
        return None;
    }
    let count = differences.len() as f64;
    let mean = mean(differences.iter().copied());
    let squares: f64 = differences.iter().map(|value| (value - mean).powi(2)).sum();
    let error = (squares / (count - 1.0) / count).sqrt();
    let half = student_quantile(count - 1.0) * error;
    Some(Interval {
        mean,
        low: mean - half,
        high: mean + half,
    })
}

/// Returns the quantile of Student's distribution for a 95 % interval, by the series of Abramowitz and Stegun (26.7.5).
/// The error is below one percent for two or more degrees of freedom.
fn student_quantile(degrees: f64) -> f64 {
    const Z: f64 = 1.959_964;
    let power = |exponent| Z.powi(exponent);
    let terms = [
        (power(3) + Z) / 4.0,
        (5.0 * power(5) + 16.0 * power(3) + 3.0 * Z) / 96.0,
        (3.0 * power(7) + 19.0 * power(5) + 17.0 * power(3) - 15.0 * Z) / 384.0,
        (79.0 * power(9) + 776.0 * power(7) + 1482.0 * power(5) - 1920.0 * power(3) - 945.0 * Z) / 92_160.0,
    ];
    let series = terms.iter().rev().fold(0.0, |sum, term| (sum + term) / degrees);
    Z + series
}

#[cfg(test)]
mod tests;
