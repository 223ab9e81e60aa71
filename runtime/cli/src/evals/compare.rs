//! The same evals on two bundles: how the shares that passed differ, and what the runs cost.
//!
//! The difference of the shares has Newcombe's interval (see [`score`](crate::view::score)), which takes them for
//! shares of unlike runs; for the same evals on both sides it is rather too wide. Costs are compared run by run: the
//! mean of their differences has Student's interval (Student, The probable error of a mean, Biometrika 1908). Both
//! speak of these evals, and of no others.

use std::collections::BTreeMap;

use anthill_contracts::knowledge::report::Interval;
use serde::Serialize;

use super::EvalRun;
use super::trouble::TroubleKind;
use crate::view::score::share;

/// Fewest pairs of runs from which an interval of their costs is told: of two, Student's is wider than anything it
/// could say.
const PAIRS_MIN: usize = 3;

/// Two bundles beside each other.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Comparison {
    /// The share of runs that passed, of those that tried both.
    pub passed: Figure,
    /// Dollars for a run.
    pub usd: Figure,
    /// Tokens for a run, read and written.
    pub tokens: Figure,
    /// How often each eval passed, by what went wrong in it.
    pub evals: Vec<Tally>,
}

/// One figure of two bundles.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Figure {
    /// Of the first one.
    pub one: f64,
    /// Of the second one.
    pub other: f64,
    /// The second less the first, with its 95 % interval; nothing where there are too few runs.
    pub difference: Option<Interval>,
}

/// How often an eval has passed under one trouble, or without.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Tally {
    /// The eval.
    pub eval: String,
    /// What went wrong.
    pub trouble: Option<TroubleKind>,
    /// Runs on each bundle.
    pub runs: u64,
    /// Of these, runs that passed on the first one.
    pub one: u64,
    /// And on the second one.
    pub other: u64,
}

impl Comparison {
    /// What pairs of runs say: the same eval, trouble and seed on the first bundle and on the second one.
    pub fn of(pairs: &[(EvalRun, EvalRun)]) -> Self {
        let mut evals: BTreeMap<(&str, Option<TroubleKind>), Tally> = BTreeMap::new();
        for (one, other) in pairs {
            let (Some(first), Some(second)) = (one.passed, other.passed) else {
                continue;
            };
            let tally = evals.entry((&one.eval, one.trouble)).or_insert_with(|| Tally {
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
        let evals: Vec<Tally> = evals.into_values().collect();
        let runs = evals.iter().map(|tally| tally.runs).sum();
        let one = share(evals.iter().map(|tally| tally.one).sum(), runs);
        let other = share(evals.iter().map(|tally| tally.other).sum(), runs);
        Self {
            passed: Figure {
                one: one.mean,
                other: other.mean,
                difference: (runs > 0).then(|| other.less(one)),
            },
            usd: costs(pairs, |run| run.spent.usd_micro as f64 / 1e6),
            tokens: costs(pairs, |run| (run.spent.tokens_in + run.spent.tokens_out) as f64),
            evals,
        }
    }
}

/// The means of a cost over the runs that were carried out on both sides.
fn costs(pairs: &[(EvalRun, EvalRun)], cost: impl Fn(&EvalRun) -> f64) -> Figure {
    let ran = pairs
        .iter()
        .filter(|(one, other)| one.attempts > 0 && other.attempts > 0);
    let costs: Vec<(f64, f64)> = ran.map(|(one, other)| (cost(one), cost(other))).collect();
    let differences: Vec<f64> = costs.iter().map(|(one, other)| other - one).collect();
    Figure {
        one: mean(costs.iter().map(|(one, _)| *one)),
        other: mean(costs.iter().map(|(_, other)| *other)),
        difference: of_differences(&differences),
    }
}

fn mean(values: impl ExactSizeIterator<Item = f64>) -> f64 {
    let count = values.len().max(1) as f64;
    values.sum::<f64>() / count
}

/// Student's interval of the mean of some differences.
fn of_differences(differences: &[f64]) -> Option<Interval> {
    if differences.len() < PAIRS_MIN {
        return None;
    }
    let count = differences.len() as f64;
    let mean = mean(differences.iter().copied());
    let squares: f64 = differences.iter().map(|value| (value - mean).powi(2)).sum();
    let error = (squares / (count - 1.0) / count).sqrt();
    let half = quantile(count - 1.0) * error;
    Some(Interval {
        mean,
        low: mean - half,
        high: mean + half,
    })
}

/// The quantile of Student's distribution for a 95 % interval, by the series of Abramowitz and Stegun (26.7.5). It is
/// within one percent from two degrees of freedom on.
fn quantile(degrees: f64) -> f64 {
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
