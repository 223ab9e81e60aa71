//! Estimates with confidence intervals.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The z-score of a two-sided 95% confidence interval.
const INTERVAL_Z: f64 = 1.96;

/// A more precise [`INTERVAL_Z`], used for the reported scores of jobs.
const WILSON_Z: f64 = 1.959_964;

/// An estimate with its 95% interval.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Interval {
    /// The estimate.
    pub mean: f64,
    /// Lower bound.
    pub low: f64,
    /// Upper bound.
    pub high: f64,
}

impl Interval {
    /// Creates a 95% interval from an estimate and its standard deviation.
    pub fn of(mean: f64, sd: f64) -> Self {
        Self {
            mean,
            low: mean - INTERVAL_Z * sd,
            high: mean + INTERVAL_Z * sd,
        }
    }

    /// Returns the Wilson score interval for a mean score between 0 and 1.
    pub fn wilson(mean: f64, runs: f64) -> Self {
        if runs < 1.0 {
            return Self {
                mean,
                low: 0.0,
                high: 1.0,
            };
        }
        let square = WILSON_Z * WILSON_Z;
        let shrink = 1.0 + square / runs;
        let centre = (mean + square / (2.0 * runs)) / shrink;
        let spread = mean * (1.0 - mean) / runs + square / (4.0 * runs * runs);
        let half = WILSON_Z * spread.max(0.0).sqrt() / shrink;
        Self {
            mean,
            low: (centre - half).clamp(0.0, mean),
            high: (centre + half).clamp(mean, 1.0),
        }
    }

    /// Returns Newcombe's interval for the difference of two mean scores, `self` minus `other`.
    #[must_use]
    pub fn less(self, other: Self) -> Self {
        let mean = self.mean - other.mean;
        Self {
            mean,
            low: (mean - (self.mean - self.low).hypot(other.high - other.mean)).max(-1.0),
            high: (mean + (self.high - self.mean).hypot(other.mean - other.low)).min(1.0),
        }
    }
}
