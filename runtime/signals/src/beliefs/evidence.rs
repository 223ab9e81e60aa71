//! Evidence: the weighted and decayed sums over all origins for one `CellKey`. Every estimate starts from these.
//!
//! Weights and sums are integers, so the order of origins does not matter, and equal facts give equal results on every
//! node. Only the last step, a cap on remote evidence, uses floating point. A running sum that each merge updates is
//! not used, because with decay it would depend on the order of arrival.
//!
//! All origins of a key are summed. Summing only the 64 origins with the most runs would slow down a read with eight origins
//! by a tenth. Such a limit would also matter only for keys with more than 64 origins, whose sums are already limited by the
//! caps on remote evidence.

use anthill_contracts::knowledge::signal::{BundleClass, FactOrigin};

use crate::facts::fact::{CellKey, EvidenceSums};
use crate::facts::fixed;
use crate::facts::replica::Replica;
use crate::params::Params;

/// The evidence for a signal in one scope: weighted sums over all origins, decayed to one time.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct SignalEvidence {
    /// Number of runs.
    pub n: f64,
    /// Sum of outcomes.
    pub y: f64,
    /// Sum of observed advantages.
    pub adv: f64,
}

/// Returns how much evidence from the bundle class `of` counts for a run of the class `here`, in Q16.16. The weight is 1 if
/// the classes are equal.
pub fn bundle_weight(of: BundleClass, here: BundleClass, params: &Params) -> i64 {
    if of == here {
        fixed::ONE
    } else if of.family == here.family {
        fixed::from_f64(params.weight_same_family)
    } else {
        fixed::from_f64(params.weight_other_family)
    }
}

/// Returns the evidence for a `CellKey`, decayed to `now`. `weight` gives the trust in an origin, in Q16.16.
///
/// The sums are integers, so the order of origins does not matter.
pub fn read_at(
    replica: &Replica,
    key: &CellKey,
    now: u64,
    params: &Params,
    weight: impl Fn(FactOrigin) -> i64,
) -> SignalEvidence {
    let mut total = EvidenceAccumulator::default();
    for (origin, cell) in replica.cells(key) {
        total.add(cell.slow_at(now, params), weight(origin));
    }
    total.evidence()
}

/// An accumulator of evidence, in Q16.16.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct EvidenceAccumulator {
    n: i64,
    y: i64,
    adv: i64,
}

impl EvidenceAccumulator {
    pub(super) fn add(&mut self, sums: EvidenceSums, weight: i64) {
        let n = i64::from(sums.n);
        let y = i64::from(sums.y);
        // No real observation gives an advantage beyond ±2 per run.
        let adv = sums.adv.clamp(-2 * n, 2 * n);
        if weight == fixed::ONE {
            self.n += n;
            self.y += y;
            self.adv += adv;
        } else {
            self.n += n * weight / fixed::ONE;
            self.y += y * weight / fixed::ONE;
            self.adv += adv * weight / fixed::ONE;
        }
    }

    pub(super) fn evidence(self) -> SignalEvidence {
        SignalEvidence {
            n: fixed::to_f64(self.n),
            y: fixed::to_f64(self.y),
            adv: fixed::to_f64(self.adv),
        }
    }
}

impl SignalEvidence {
    /// Returns the mean outcome, or `None` if there are no runs.
    pub fn mean(&self) -> Option<f64> {
        (self.n > 0.0).then(|| (self.y / self.n).clamp(0.0, 1.0))
    }

    /// Returns the sum of both.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            n: self.n + other.n,
            y: self.y + other.y,
            adv: self.adv + other.adv,
        }
    }

    /// Returns this evidence minus `part`.
    #[must_use]
    pub fn without(self, part: Self) -> Self {
        Self {
            n: self.n - part.n,
            y: self.y - part.y,
            adv: self.adv - part.adv,
        }
    }

    /// Scales the evidence down to at most `runs` runs.
    #[must_use]
    pub fn capped_at(self, runs: f64) -> Self {
        if self.n <= runs {
            return self;
        }
        let share = runs / self.n;
        Self {
            n: runs,
            y: self.y * share,
            adv: self.adv * share,
        }
    }
}

#[cfg(test)]
mod tests;
