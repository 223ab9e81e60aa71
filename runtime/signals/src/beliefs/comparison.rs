//! The difference between the mean scores of two groups, with a confidence interval that is valid for small groups.
//!
//! The interval is Newcombe's hybrid of two Wilson intervals, with a continuity correction. Without the correction, one
//! failure among a few control runs would look like a gain if almost every run succeeds. Graded scores vary less than
//! pass/fail outcomes with the same mean, so their interval is conservative.

use anthill_contracts::knowledge::report::Interval;

/// The runs of one group.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct GroupSample {
    /// Number of runs, which may be decayed.
    pub runs: f64,
    /// Sum of their scores.
    pub score: f64,
}

/// Runs that were assigned to the two groups with the same odds.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Stratum {
    pub treated: GroupSample,
    pub control: GroupSample,
}

impl Stratum {
    fn runs(&self) -> f64 {
        self.treated.runs + self.control.runs
    }

    /// Returns the Mantel-Haenszel weight.
    fn weight(&self) -> f64 {
        self.treated.runs * self.control.runs / self.runs()
    }
}

/// Compares the groups within each stratum and averages the differences. Returns `None` if no stratum has both groups.
pub fn difference(strata: &[Stratum]) -> Option<Interval> {
    let comparable = || strata.iter().filter(|stratum| stratum.weight() > 0.0);
    let weights: f64 = comparable().map(Stratum::weight).sum();
    let mean_of = |group: fn(&Stratum) -> GroupSample| {
        let mut mean = 0.0;
        let mut variance = 0.0;
        for stratum in comparable() {
            let GroupSample { runs, score } = group(stratum);
            let share = stratum.weight() / weights;
            mean += share * score / runs;
            variance += share * share / runs;
        }
        corrected_wilson(mean.clamp(0.0, 1.0), variance.recip())
    };
    (weights > 0.0).then(|| mean_of(|stratum| stratum.treated).less(mean_of(|stratum| stratum.control)))
}

/// Returns whether the control group's share differs between strata by more than chance explains: Pearson's statistic is three
/// standard deviations above its mean. Pooling such strata would mistake a change in the tasks for a gain.
pub fn is_unbalanced(strata: &[Stratum]) -> bool {
    let runs: f64 = strata.iter().map(Stratum::runs).sum();
    let share = strata.iter().map(|stratum| stratum.control.runs).sum::<f64>() / runs;
    let mut excess = 0.0;
    let mut variance = 0.0;
    for stratum in strata {
        let spread = stratum.runs() * share * (1.0 - share);
        if spread > 0.0 {
            excess += (stratum.control.runs - stratum.runs() * share).powi(2) / spread - 1.0;
            variance += 2.0 + spread.recip();
        }
    }
    excess > 3.0 * f64::sqrt(variance)
}

fn corrected_wilson(mean: f64, runs: f64) -> Interval {
    let correction = 0.5 / runs;
    Interval {
        mean,
        low: Interval::wilson((mean - correction).max(0.0), runs).low,
        high: Interval::wilson((mean + correction).min(1.0), runs).high,
    }
}

#[cfg(test)]
mod tests;
