//! The posterior distribution of a signal's gain.
//!
//! A scope's estimate is shrunk toward its parent's, which weighs as much as a few runs, so a specific kind
//! of task starts from the estimate for the general one. Counters of helpful and harmful runs are not used,
//! because they favor signals that are shown for easy tasks. Nor is the mean outcome with the signal, which
//! is not comparable between signals that are shown for different tasks.

use crate::beliefs::evidence::SignalEvidence;
use crate::params::Params;

/// A normal posterior of the gain that a signal adds to an outcome between 0 and 1.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Posterior {
    /// The expected gain.
    pub mean: f64,
    /// The standard deviation of the gain.
    pub sd: f64,
    /// The decayed and weighted number of runs in this scope.
    pub runs: f64,
    /// The precision (inverse variance) that these runs contribute.
    pub data_precision: f64,
}

impl Posterior {
    pub const fn prior(params: &Params) -> Self {
        Self {
            mean: 0.0,
            sd: params.prior_sd,
            runs: 0.0,
            data_precision: 0.0,
        }
    }

    /// Returns the posterior after adding `runs` external runs with a mean gain of `gain`. They do not count as runs of this
    /// scope, so sampling treats them like any evidence borrowed from other scopes.
    #[must_use]
    pub fn with_external_runs(self, runs: f64, gain: f64, params: &Params) -> Self {
        let own = self.sd.powi(2).recip();
        let more = runs / params.noise_var;
        Self {
            mean: (self.mean * own + gain * more) / (own + more),
            sd: (own + more).recip().sqrt(),
            ..self
        }
    }

    /// Returns the posterior after observing `evidence`.
    #[must_use]
    pub fn updated(self, evidence: SignalEvidence, params: &Params) -> Self {
        let noise = outcome_variance(evidence, params);
        let prior = self.sd.powi(2);
        let precision = 1.0 / prior + evidence.n / noise;
        Self {
            mean: (self.mean / prior + evidence.adv / noise) / precision,
            sd: precision.recip().sqrt(),
            runs: evidence.n,
            data_precision: evidence.n / noise,
        }
    }

    /// Returns the probability that the gain exceeds `value`.
    pub fn probability_above(&self, value: f64) -> f64 {
        if self.sd <= 0.0 {
            return f64::from(u8::from(self.mean > value));
        }
        normal_cdf((self.mean - value) / self.sd)
    }
}

/// Returns the variance of one outcome, estimated from the Laplace-smoothed mean.
pub(crate) fn outcome_variance(evidence: SignalEvidence, params: &Params) -> f64 {
    let mean = (evidence.y.max(0.0) + 1.0) / (evidence.n + 2.0);
    (mean * (1.0 - mean)).clamp(params.noise_var / 25.0, params.noise_var)
}

/// The standard normal CDF (Abramowitz and Stegun 1964, 26.2.17; error below 1e-7).
fn normal_cdf(z: f64) -> f64 {
    let t = 1.0 / (1.0 + 0.231_641_9 * z.abs());
    let series = [
        1.330_274_429,
        -1.821_255_978,
        1.781_477_937,
        -0.356_563_782,
        0.319_381_530,
    ]
    .into_iter()
    .fold(0.0, |sum, factor| (sum + factor) * t);
    let tail = (-z * z / 2.0).exp() / (2.0 * std::f64::consts::PI).sqrt() * series;
    if z >= 0.0 { 1.0 - tail } else { tail }
}

#[cfg(test)]
mod tests;
