//! Estimates the gain from the knowledge, using only randomized experiments.
//!
//! Two experiments run continuously: some runs are shown nothing (the control group), and some selected
//! signals are withheld from runs that see the others. Assignment is random, so the differences are causal
//! even if the selection's estimates were poor. Both are adjusted for the kind of task: a control run is
//! compared with the treated runs of its scope, and a withheld signal with its own exposures in that scope.
//! This removes task difficulty from the noise without adding bias (post-stratification; Miratrix, Sekhon and
//! Yu 2013). The sum of the shown signals' posteriors is not reported, because it is a prediction and not a
//! measurement.

use std::collections::BTreeMap;

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::report::Interval;
use anthill_contracts::knowledge::signal::FactOrigin;

use super::comparison::{self, GroupSample, Stratum};
use crate::facts::fact::{CellKey, ScopeId};
use crate::facts::fixed;
use crate::facts::replica::Replica;
use crate::params::Params;

/// The half-width of a 95 % confidence interval, in standard errors.
const Z_95: f64 = 1.96;

/// A decayed run count below this is treated as zero.
const RUNS_MIN: f64 = 1.0 / 64.0;

/// A signal with at most this many runs in total counts as novel in [`novelty`].
pub const NOVELTY_RUNS_MAX: u32 = 24;

/// The limit on the mean log odds that a signal is assumed to add.
const LOG_ODDS_MAX: f64 = 5.0;

/// The step of the central differences that estimate slopes.
const LOG_ODDS_STEP: f64 = 1e-4;

/// An estimated difference between mean outcomes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct EffectEstimate {
    pub value: f64,
    /// The standard error.
    pub error: f64,
    /// The number of control or withheld runs. The treated group is much larger.
    pub runs: f64,
}

impl EffectEstimate {
    /// Returns the 95 % confidence interval.
    pub fn interval(&self) -> (f64, f64) {
        let side = Z_95 * self.error;
        ((self.value - side).max(-1.0), (self.value + side).min(1.0))
    }

    /// Combines two independent estimates by inverse-variance weighting.
    fn combine(self, other: Self) -> Self {
        let own = self.error.powi(-2);
        let others = other.error.powi(-2);
        Self {
            value: (self.value * own + other.value * others) / (own + others),
            error: (own + others).powf(-0.5),
            runs: self.runs + other.runs,
        }
    }
}

/// Estimates of the gain in a run's outcome that is due to the knowledge.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct KnowledgeGain {
    /// The mean outcome of the treated runs.
    pub treated: f64,
    /// The estimate from the control group.
    pub by_control: Option<EffectEstimate>,
    /// The gain shown to users: from the control group alone, with an interval that is valid for small groups.
    pub reported: Option<Interval>,
    /// The estimate from individually withheld signals.
    pub by_withheld: Option<EffectEstimate>,
    /// The combined estimate. It is unbiased only if every signal is withheld at the same rate.
    pub combined: Option<EffectEstimate>,
}

impl KnowledgeGain {
    /// Returns the gain relative to the outcome without knowledge.
    pub fn lift(&self) -> Option<f64> {
        let gain = self.reported?.mean;
        let without = self.treated - gain;
        (without > 0.0).then(|| gain / without)
    }
}

/// Decayed run counts and outcome sums with and without the treatment, summed over origins.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
struct TreatmentSums {
    with_n: f64,
    with_y: f64,
    without_n: f64,
    without_y: f64,
}

/// The differences between the two arms, summed over strata.
#[derive(Debug, Clone, Copy, Default)]
struct StratifiedDifference {
    /// The sum of the differences between the treated runs' mean and each untreated run's outcome.
    sum: f64,
    /// The variance of `sum`.
    variance: f64,
    /// The number of untreated runs.
    runs: f64,
}

impl TreatmentSums {
    fn subtract(&mut self, other: &Self) {
        self.with_n -= other.with_n;
        self.with_y -= other.with_y;
        self.without_n -= other.without_n;
        self.without_y -= other.without_y;
    }

    fn accumulate(&mut self, other: &Self) {
        self.with_n += other.with_n;
        self.with_y += other.with_y;
        self.without_n += other.without_n;
        self.without_y += other.without_y;
    }

    /// Returns the mean treated outcome, with Laplace smoothing.
    fn treated_mean(&self) -> f64 {
        (self.with_y + 1.0) / (self.with_n + 2.0)
    }

    const fn stratum(&self) -> Stratum {
        Stratum {
            treated: GroupSample {
                runs: self.with_n,
                score: self.with_y,
            },
            control: GroupSample {
                runs: self.without_n,
                score: self.without_y,
            },
        }
    }

    /// Whether both arms have runs.
    fn is_comparable(&self) -> bool {
        self.with_n >= RUNS_MIN && self.without_n >= RUNS_MIN
    }

    /// Returns the variance of one outcome, with Laplace smoothing so that a few equal outcomes do not give zero
    /// variance.
    fn outcome_variance(&self) -> f64 {
        let n = self.with_n + self.without_n;
        let mean = (self.with_y + self.without_y + 1.0) / (n + 2.0);
        mean * (1.0 - mean)
    }
}

impl StratifiedDifference {
    fn add(&mut self, arms: &TreatmentSums) {
        let without = arms.without_n;
        self.sum += without * arms.with_y / arms.with_n - arms.without_y;
        // Decayed runs weigh less than one each, so this overestimates the variance.
        self.variance += arms.outcome_variance() * (without + without * without / arms.with_n);
        self.runs += without;
    }

    /// Returns the mean difference, multiplied by `times`.
    fn estimate(&self, times: f64) -> Option<EffectEstimate> {
        (self.runs >= RUNS_MIN).then(|| EffectEstimate {
            value: times * self.sum / self.runs,
            error: times * self.variance.sqrt() / self.runs,
            runs: self.runs,
        })
    }
}

/// Estimates a signal's marginal gain by comparing the runs that were shown it with the runs from which it was
/// withheld. Returns `None` until it has been withheld once. `weight` gives the trust in an origin, in Q16.16.
pub fn uplift(
    replica: &Replica,
    signal: SignalId,
    now: u64,
    params: &Params,
    weight: impl Fn(FactOrigin) -> i64,
) -> Option<EffectEstimate> {
    let mut contrast = StratifiedDifference::default();
    for (key, arms) in arms_by_key(replica, now, params, &weight) {
        if key.signal == signal && arms.is_comparable() {
            contrast.add(&arms);
        }
    }
    contrast.estimate(1.0)
}

/// Estimates the gain per run from the knowledge, over all scopes.
///
/// If both the control group and withheld signals give an estimate, the two are weighted by precision. The control
/// group's estimate is used directly. Withheld signals measure the marginal gain of one signal, which is extrapolated
/// to all of a run's signals in log odds: outcomes are limited to the range from 0 to 1, so a signal adds less on top
/// of others than alone.
pub fn gain(
    replica: &Replica,
    now: u64,
    params: &Params,
    weight: impl Fn(FactOrigin) -> i64,
) -> KnowledgeGain {
    let mut control = StratifiedDifference::default();
    let mut all = TreatmentSums::default();
    let mut kinds: BTreeMap<ScopeId, ScopeOutcomeSums> = BTreeMap::new();
    let mut strata = Vec::new();
    for (scope, arms) in arms_by_scope(replica, now, params, &weight) {
        all.accumulate(&arms);
        kinds.entry(scope).or_default().runs = arms;
        if arms.is_comparable() {
            control.add(&arms);
            strata.push(arms.stratum());
        }
    }
    for (key, arms) in arms_by_key(replica, now, params, &weight) {
        kinds.entry(key.scope).or_default().exposures.accumulate(&arms);
    }
    let kinds: Vec<ScopeOutcomeSums> = kinds.into_values().filter(ScopeOutcomeSums::has_runs).collect();
    let by_control = control.estimate(1.0);
    let by_withheld = extrapolate_withheld(&kinds);
    let combined = match (by_control, by_withheld) {
        (Some(first), Some(second)) => Some(first.combine(second)),
        (first, second) => first.or(second),
    };
    KnowledgeGain {
        treated: all.with_y / all.with_n.max(RUNS_MIN),
        by_control,
        reported: comparison::difference(&strata),
        by_withheld,
        combined,
    }
}

/// One scope's outcome sums, counted per run (`runs`) and per shown or withheld signal (`exposures`).
#[derive(Debug, Clone, Copy, Default)]
struct ScopeOutcomeSums {
    runs: TreatmentSums,
    exposures: TreatmentSums,
}

impl ScopeOutcomeSums {
    fn has_runs(&self) -> bool {
        self.runs.with_n >= RUNS_MIN && self.exposures.with_n >= RUNS_MIN
    }

    /// Returns the total outcome that this scope's withheld signals would have added, if each adds `odds` log odds.
    fn withheld_gain(&self, odds: f64) -> f64 {
        self.exposures.without_n * probability_drop(self.exposures.treated_mean(), odds)
    }

    /// Returns the total outcome that this scope's runs would lose without signals, if each signal adds `odds` log odds.
    fn total_gain(&self, odds: f64) -> f64 {
        let signals = self.exposures.with_n / self.runs.with_n;
        self.runs.with_n * probability_drop(self.runs.treated_mean(), signals * odds)
    }
}

/// Returns the drop in a probability if its log odds fall by `odds`.
fn probability_drop(probability: f64, odds: f64) -> f64 {
    let ratio = probability / (1.0 - probability) * (-odds).exp();
    probability - ratio / (1.0 + ratio)
}

/// Extrapolates the total gain from individually withheld signals.
///
/// Every selected signal is withheld with the same probability, so the withheld ones are a random sample of all shown
/// signals. The log odds that explain the outcomes of runs without a signal are therefore the mean log odds per signal.
fn extrapolate_withheld(kinds: &[ScopeOutcomeSums]) -> Option<EffectEstimate> {
    let mut contrast = StratifiedDifference::default();
    for kind in kinds {
        contrast.add(&kind.exposures);
    }
    if contrast.runs < RUNS_MIN {
        return None;
    }
    let sum = |of: fn(&ScopeOutcomeSums, f64) -> f64, odds: f64| {
        kinds.iter().map(|kind| of(kind, odds)).sum::<f64>()
    };
    // Bisection finds the only root of an increasing function. After forty steps the error is negligible.
    let mut low = -LOG_ODDS_MAX;
    let mut high = LOG_ODDS_MAX;
    for _ in 0..40 {
        let middle = f64::midpoint(low, high);
        if sum(ScopeOutcomeSums::withheld_gain, middle) < contrast.sum {
            low = middle;
        } else {
            high = middle;
        }
    }
    let odds = f64::midpoint(low, high);
    let slope = |of| sum(of, odds + LOG_ODDS_STEP) - sum(of, odds - LOG_ODDS_STEP);
    let runs: f64 = kinds.iter().map(|kind| kind.runs.with_n).sum();
    Some(EffectEstimate {
        value: sum(ScopeOutcomeSums::total_gain, odds) / runs,
        error: contrast.variance.sqrt() * slope(ScopeOutcomeSums::total_gain)
            / slope(ScopeOutcomeSums::withheld_gain)
            / runs,
        runs: contrast.runs,
    })
}

/// Returns the share of recent exposures that went to novel signals, or `None` if nothing was shown recently. If it
/// falls to zero, the fleet has stopped learning.
pub fn novelty(replica: &Replica, now: u64, params: &Params) -> Option<f64> {
    let mut shown: BTreeMap<SignalId, (f64, f64)> = BTreeMap::new();
    for key in sorted_keys(replica) {
        let is_child = |path: &ScopePath| path.level() > 1;
        if replica.scope_path(key.scope).is_some_and(is_child) {
            // The parent scope also counts these runs.
            continue;
        }
        for (_, cell) in replica.cells(&key) {
            let (lately, ever) = shown.entry(key.signal).or_default();
            *lately += fixed::to_f64(i64::from(cell.fast_at(now, params).n));
            *ever += f64::from(cell.total);
        }
    }
    let all: f64 = shown.values().map(|(lately, _)| lately).sum();
    let little: f64 = shown
        .values()
        .filter(|(_, ever)| *ever <= f64::from(NOVELTY_RUNS_MAX))
        .map(|(lately, _)| lately)
        .sum();
    (all >= RUNS_MIN).then(|| little / all)
}

/// Returns the treated and control runs of each scope, excluding its descendants.
fn arms_by_scope(
    replica: &Replica,
    now: u64,
    params: &Params,
    weight: &impl Fn(FactOrigin) -> i64,
) -> BTreeMap<ScopeId, TreatmentSums> {
    let mut arms = BTreeMap::new();
    for scope in replica.scopes_with_evidence() {
        let mut sums = [0_i64; 4];
        for (origin, cell) in replica.scope_cells(scope) {
            let cell = cell.clone().decayed_to(now, params);
            let parts = [cell.slow.n, cell.slow.y, cell.control_n, cell.control_y];
            add_weighted(&mut sums, parts, weight(*origin));
        }
        arms.insert(scope, arms_from_fixed(sums));
    }
    let sums = arms.clone();
    for (scope, below) in &sums {
        if let Some(above) = parent(replica, *scope).and_then(|above| arms.get_mut(&above)) {
            above.subtract(below);
        }
    }
    arms
}

/// Returns the shown and withheld runs of each signal by scope, excluding descendant scopes.
fn arms_by_key(
    replica: &Replica,
    now: u64,
    params: &Params,
    weight: &impl Fn(FactOrigin) -> i64,
) -> BTreeMap<CellKey, TreatmentSums> {
    let mut arms = BTreeMap::new();
    for key in sorted_keys(replica) {
        let mut sums = [0_i64; 4];
        for (origin, cell) in replica.cells(&key) {
            let cell = cell.decayed_to(now, params);
            let parts = [cell.slow.n, cell.slow.y, cell.held_n, cell.held_y];
            add_weighted(&mut sums, parts, weight(origin));
        }
        arms.insert(key, arms_from_fixed(sums));
    }
    let sums = arms.clone();
    for (key, below) in &sums {
        let above = parent(replica, key.scope).map(|scope| CellKey { scope, ..*key });
        if let Some(above) = above.and_then(|above| arms.get_mut(&above)) {
            above.subtract(below);
        }
    }
    arms
}

fn parent(replica: &Replica, scope: ScopeId) -> Option<ScopeId> {
    Some(ScopeId::from_path(&replica.scope_path(scope)?.parent()?))
}

/// Returns every `CellKey` that has evidence, sorted.
fn sorted_keys(replica: &Replica) -> Vec<CellKey> {
    let mut keys: Vec<CellKey> = replica.signal_keys().copied().collect();
    keys.sort_unstable();
    keys
}

/// Adds one origin's weighted sums. Uses integers, so that the order of origins does not matter.
fn add_weighted(sums: &mut [i64; 4], parts: [u32; 4], weight: i64) {
    for (sum, part) in sums.iter_mut().zip(parts) {
        *sum += i64::from(part) * weight / fixed::ONE;
    }
}

fn arms_from_fixed([with_n, with_y, without_n, without_y]: [i64; 4]) -> TreatmentSums {
    TreatmentSums {
        with_n: fixed::to_f64(with_n),
        with_y: fixed::to_f64(with_y),
        without_n: fixed::to_f64(without_n),
        without_y: fixed::to_f64(without_y),
    }
}

#[cfg(test)]
mod tests;
