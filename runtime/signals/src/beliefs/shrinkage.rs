//! Shrinkage: partial pooling of a signal's evidence across sibling scopes.
//!
//! A signal's gains in sibling scopes scatter around its gain in their parent, with variance tau². A child scope's
//! prior for a signal therefore comes from its siblings, each counting for at most 0.25 / tau² runs. So a sibling in
//! which the signal is always shown, because it is good there, does not dominate the others.
//!
//! tau² is estimated from the evidence: a grid search maximizes the leave-one-out predictive likelihood of
//! the gain of each scope's best signal, its leader. Only leaders are used, because they determine the
//! choice. The method of moments over all means (`DerSimonian` and Laird 1986) is not used, because it makes
//! unrelated scopes look alike: losing signals are abandoned after a run or two and look the same everywhere,
//! all signals do equally well on very easy kinds of tasks, and both cases outnumber the leaders. A
//! likelihood also stays valid if a signal is abandoned after bad luck.
//!
//! One kind of task may still be an outlier, whose best signal is the worst elsewhere. A single tau² would
//! predict the same for it as for its siblings, so confidently that nothing else would be tried. Each scope
//! therefore borrows from its siblings only in proportion to the probability that it resembles them, judged
//! by all signals that have evidence both in the scope and in a sibling.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::signal::BundleClass;

use crate::beliefs::evidence::SignalEvidence;
use crate::beliefs::posterior::{self, Posterior};
use crate::facts::fact::ScopeId;
use crate::facts::replica::Replica;
use crate::params::Params;

/// The range of the grid search, as the weight of one sibling scope in runs.
const SIBLING_RUNS_RANGE: (f64, f64) = (0.3, 300.0);

/// The number of steps in the grid search.
const GRID_STEPS: u32 = 24;

/// The weight of the prior on tau², relative to one scope's best signal. It is small, so that the prior decides only if
/// there are no such signals.
const PRIOR_WEIGHT: f64 = 0.05;

/// The prior probability that a scope is an outlier, unrelated to its siblings.
///
/// A scope borrows fully from its siblings until its evidence raises this probability above the prior. Values from 0.1
/// to 0.3 performed the same on recorded outcomes and simulations that were not used in the design.
const OUTLIER_PRIOR: f64 = 0.2;

/// Minimum number of runs of a signal in a scope for its mean to be compared.
const RUNS_MIN: f64 = 1.0;

/// Runs that arrived after the estimates were computed are used only once there are at least this many.
const FRESH_RUNS_MIN: f64 = 0.5;

/// The number of scopes over which new runs are assumed to be spread, if their distribution is unknown.
const ASSUMED_SCOPES: f64 = 8.0;

/// The pooling estimates for each family of sibling scopes, as of the last time that beliefs were computed.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Shrinkage {
    families: BTreeMap<ScopeId, ChildScopeEstimates>,
}

/// The estimates for the children of one scope.
#[derive(Debug, Clone, PartialEq, Default)]
struct ChildScopeEstimates {
    tau2: f64,
    /// Each signal's evidence, as weighted for a run of the given bundle class.
    members: BTreeMap<(SignalId, BundleClass), FamilySignal>,
    /// The weight, from 0 to 1, with which each scope is treated as an outlier, by bundle class; see [`OUTLIER_PRIOR`].
    outlier_weights: BTreeMap<(ScopeId, BundleClass), f64>,
}

/// A signal's mean gain in one scope.
#[derive(Debug, Clone, Copy, PartialEq)]
struct ScopeMean {
    scope: ScopeId,
    gain: f64,
    /// The sampling variance of `gain`.
    variance: f64,
    /// The Laplace-smoothed success rate.
    success: f64,
}

/// The evidence for one signal across the scopes of a family.
#[derive(Debug, Clone, PartialEq, Default)]
struct FamilySignal {
    means: Vec<ScopeMean>,
    /// The probability that two of the signal's runs come from the same scope (Simpson's index).
    concentration: f64,
    /// The parent scope's evidence when the means were computed. It includes that of the children.
    parent_evidence: SignalEvidence,
}

/// An inverse-variance weighted sum of means.
#[derive(Debug, Clone, Copy, Default)]
struct PrecisionWeightedSum {
    weight: f64,
    mean: f64,
}

impl PrecisionWeightedSum {
    fn add(&mut self, mean: f64, variance: f64) {
        self.weight += variance.recip();
        self.mean += mean / variance;
    }

    /// Returns the sum without one of its means.
    fn without(self, mean: f64, variance: f64) -> Self {
        Self {
            weight: self.weight - variance.recip(),
            mean: self.mean - mean / variance,
        }
    }

    /// Returns the posterior mean and variance for a normal prior with this `mean` and `variance`.
    fn posterior(self, mean: f64, variance: f64) -> (f64, f64) {
        let precision = variance.recip() + self.weight;
        ((mean / variance + self.mean) / precision, precision.recip())
    }
}

impl Shrinkage {
    /// Returns estimates without any evidence.
    pub const fn empty() -> Self {
        Self {
            families: BTreeMap::new(),
        }
    }

    /// Computes the estimates. `slow` returns the slowly decaying evidence for a signal, bundle class and scope.
    pub fn compute(
        replica: &Replica,
        params: &Params,
        slow: impl Fn(SignalId, BundleClass, ScopeId) -> SignalEvidence,
    ) -> Self {
        let mut told: BTreeMap<(ScopeId, SignalId), (BTreeSet<ScopeId>, BTreeSet<BundleClass>)> =
            BTreeMap::new();
        for key in replica.signal_keys() {
            let above = replica.scope_path(key.scope).and_then(ScopePath::parent);
            let Some(above) = above else { continue };
            let (scopes, bundles) = told.entry((ScopeId::from_path(&above), key.signal)).or_default();
            scopes.insert(key.scope);
            bundles.insert(key.bundle);
        }
        let mut families: BTreeMap<ScopeId, ChildScopeEstimates> = BTreeMap::new();
        for ((above, signal), (scopes, bundles)) in &told {
            for bundle in bundles {
                let slow = |scope| slow(*signal, *bundle, scope);
                if let Some(member) = FamilySignal::collect(slow, *above, scopes, params) {
                    let family = families.entry(*above).or_default();
                    family.members.insert((*signal, *bundle), member);
                }
            }
        }
        for family in families.values_mut() {
            family.tau2 = estimate_tau2(&family.members, params);
            family.outlier_weights = estimate_outlier_weights(family, params);
        }
        Self { families }
    }

    /// Returns the prior for a signal in the child scope `below`. `prior` and `known` are the signal's prior and evidence in
    /// the parent scope `above`.
    pub fn child_prior(
        &self,
        signal: SignalId,
        bundle: BundleClass,
        below: ScopeId,
        above: ScopeId,
        known: SignalEvidence,
        prior: Posterior,
        params: &Params,
    ) -> Posterior {
        let family = self.families.get(&above);
        let tau2 = family.map_or_else(|| default_tau2(params), |family| family.tau2);
        let member = family.and_then(|family| family.members.get(&(signal, bundle)));
        let mut sum = PrecisionWeightedSum::default();
        for mean in member.into_iter().flat_map(|member| &member.means) {
            // The scope's own evidence is added to this prior later, and must not count twice.
            if mean.scope != below {
                sum.add(mean.gain, tau2 + mean.variance);
            }
        }
        // For runs that arrived after the estimates were computed, only their sum in the parent scope is
        // known.
        let seen = member.map_or_else(SignalEvidence::default, |member| member.parent_evidence);
        let fresh = known.without(seen);
        if fresh.n >= FRESH_RUNS_MIN {
            let together = member.map_or_else(
                || fresh.n.clamp(1.0, ASSUMED_SCOPES).recip(),
                |member| member.concentration,
            );
            let (mean, variance) = mean_and_variance(fresh, params);
            sum.add(mean, tau2 * together + variance);
        }
        let (mean, variance) = sum.posterior(prior.mean, prior.sd.powi(2));
        let variance = limit_by_prior(tau2 + variance, params);
        let alone = family.and_then(|family| family.outlier_weights.get(&(below, bundle)));
        let alone = alone.copied().unwrap_or(0.0);
        // The mean and variance of the mixture of both cases: the scope resembles its siblings, or is an outlier.
        let widest = params.prior_sd.powi(2);
        let apart = mean - prior.mean;
        let mixed = variance + alone * (widest - variance) + alone * (1.0 - alone) * apart.powi(2);
        Posterior {
            mean: mean - alone * apart,
            sd: mixed.min(widest).sqrt(),
            runs: 0.0,
            data_precision: 0.0,
        }
    }

    /// Returns a signal's expected success rate in the child scope `below`. This is the unweighted mean of `expected` (the
    /// estimate for the parent scope) and the signal's rates in the sibling scopes.
    pub fn expected_success(
        &self,
        signal: SignalId,
        bundle: BundleClass,
        below: ScopeId,
        above: ScopeId,
        expected: f64,
    ) -> f64 {
        let family = self.families.get(&above);
        let member = family.and_then(|family| family.members.get(&(signal, bundle)));
        let means = member.into_iter().flat_map(|member| &member.means);
        let siblings = means.filter(|mean| mean.scope != below);
        let (sum, voices) = siblings.fold((expected, 1.0), |(sum, voices), mean| {
            (sum + mean.success, voices + 1.0)
        });
        sum / voices
    }

    /// Returns the strength, in runs, of the prior that the child scopes of `above` give each other.
    #[cfg(test)]
    fn sibling_runs(&self, above: ScopeId, params: &Params) -> Option<f64> {
        let family = self.families.get(&above)?;
        Some(params.noise_var / family.tau2)
    }
}

impl FamilySignal {
    /// Collects a signal's means in the scopes of a family, or returns `None` if no scope has enough runs.
    fn collect(
        slow: impl Fn(ScopeId) -> SignalEvidence,
        above: ScopeId,
        scopes: &BTreeSet<ScopeId>,
        params: &Params,
    ) -> Option<Self> {
        let mut member = Self::default();
        let mut runs = 0.0;
        for scope in scopes {
            let evidence = slow(*scope);
            if evidence.n >= RUNS_MIN {
                let (gain, variance) = mean_and_variance(evidence, params);
                member.means.push(ScopeMean {
                    scope: *scope,
                    gain,
                    variance,
                    success: ((evidence.y + 1.0) / (evidence.n + 2.0)).clamp(0.0, 1.0),
                });
                member.concentration += evidence.n.powi(2);
                runs += evidence.n;
            }
        }
        member.concentration /= f64::max(runs, RUNS_MIN).powi(2);
        member.parent_evidence = slow(above);
        (!member.means.is_empty()).then_some(member)
    }
}

/// Returns the mean gain and its sampling variance.
fn mean_and_variance(evidence: SignalEvidence, params: &Params) -> (f64, f64) {
    let mean = (evidence.adv / evidence.n).clamp(-1.0, 1.0);
    (mean, posterior::outcome_variance(evidence, params) / evidence.n)
}

/// Returns the default tau², at which a sibling counts for `backoff_runs` runs.
fn default_tau2(params: &Params) -> f64 {
    params.noise_var / params.backoff_runs.max(f64::MIN_POSITIVE)
}

/// Caps a variance of gains below the prior variance, by adding the two precisions.
fn limit_by_prior(variance: f64, params: &Params) -> f64 {
    (params.prior_sd.powi(-2) + variance.recip()).recip()
}

/// Returns each scope's outlier weight, from 0 to 1: how far its probability of being an outlier exceeds the prior. That
/// probability depends on whether the sibling scopes predict the gains of its signals better than the prior alone does.
fn estimate_outlier_weights(
    family: &ChildScopeEstimates,
    params: &Params,
) -> BTreeMap<(ScopeId, BundleClass), f64> {
    let widest = params.prior_sd.powi(2);
    let mut odds: BTreeMap<(ScopeId, BundleClass), f64> = BTreeMap::new();
    let compared = family.members.iter().filter(|(_, member)| member.means.len() > 1);
    for ((_, bundle), member) in compared {
        let mut sum = PrecisionWeightedSum::default();
        for mean in &member.means {
            sum.add(mean.gain, family.tau2 + mean.variance);
        }
        for own in &member.means {
            let others = sum.without(own.gain, family.tau2 + own.variance);
            let (mean, variance) = others.posterior(0.0, widest);
            let alike = log_density(own, mean, limit_by_prior(family.tau2 + variance, params));
            let alone = log_density(own, 0.0, widest);
            *odds.entry((own.scope, *bundle)).or_default() += alone - alike;
        }
    }
    let share = |odds: f64| {
        let is_alone = (1.0 + (1.0 - OUTLIER_PRIOR) / OUTLIER_PRIOR * (-odds).exp()).recip();
        ((is_alone - OUTLIER_PRIOR) / (1.0 - OUTLIER_PRIOR)).max(0.0)
    };
    odds.into_iter()
        .map(|(scope, odds)| (scope, share(odds)))
        .collect()
}

/// Returns the log density of an observed mean gain under a normal prediction, up to a constant.
fn log_density(own: &ScopeMean, expected: f64, variance: f64) -> f64 {
    let variance = variance + own.variance;
    -(variance.ln() + (own.gain - expected).powi(2) / variance) / 2.0
}

/// Returns the tau² with which the sibling scopes best predict the gain of each scope's best signal.
fn estimate_tau2(members: &BTreeMap<(SignalId, BundleClass), FamilySignal>, params: &Params) -> f64 {
    let leaders = leaders(members);
    let expected = default_tau2(params);
    let (least, most) = SIBLING_RUNS_RANGE;
    let values = (0..=GRID_STEPS).map(|step| {
        let part = f64::from(step) / f64::from(GRID_STEPS);
        params.noise_var / (least * (most / least).powf(part))
    });
    let likelihood = |tau2: f64| {
        let prior = -(tau2.ln() + expected / tau2) / 2.0;
        let foretold = leaders
            .iter()
            .map(|(member, mean)| predictive_log_density(member, *mean, tau2, params));
        PRIOR_WEIGHT * prior + foretold.sum::<f64>()
    };
    let best = values
        .map(|tau2| (likelihood(tau2), tau2))
        .max_by(|(left, _), (right, _)| left.total_cmp(right));
    best.map_or(expected, |(_, tau2)| tau2)
}

/// Returns each scope's leader, which is the signal with the highest lower bound on its gain. Omits leaders that have no
/// evidence in any other scope.
fn leaders(members: &BTreeMap<(SignalId, BundleClass), FamilySignal>) -> Vec<(&FamilySignal, ScopeMean)> {
    let mut leaders: BTreeMap<ScopeId, (&FamilySignal, ScopeMean)> = BTreeMap::new();
    let sure = |mean: &ScopeMean| mean.gain - mean.variance.sqrt();
    for member in members.values() {
        for mean in member.means.iter().filter(|mean| mean.gain > 0.0) {
            let leader = leaders.entry(mean.scope).or_insert((member, *mean));
            if sure(mean) > sure(&leader.1) {
                *leader = (member, *mean);
            }
        }
    }
    let known_elsewhere = leaders.into_values().filter(|(member, _)| member.means.len() > 1);
    known_elsewhere.collect()
}

/// Returns the leave-one-out log density of a scope's mean, as predicted from the other scopes.
fn predictive_log_density(member: &FamilySignal, own: ScopeMean, tau2: f64, params: &Params) -> f64 {
    let mut sum = PrecisionWeightedSum::default();
    for mean in member.means.iter().filter(|mean| mean.scope != own.scope) {
        sum.add(mean.gain, tau2 + mean.variance);
    }
    let (mean, variance) = sum.posterior(0.0, params.prior_sd.powi(2));
    log_density(&own, mean, tau2 + variance)
}

#[cfg(test)]
mod tests;
