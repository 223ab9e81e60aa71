//! Estimates the effect of a lesson by comparing the runs that were shown it with runs from which it was withheld at
//! random.
//!
//! The probability of showing it changes as evidence arrives, and so does the success rate of a kind. Each run is
//! therefore weighted by the probability of the opposite choice (overlap weights), so that both groups have the same
//! mix of early and late runs.

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::BundleClass;

use super::evidence::SignalEvidence;
use super::posterior::{Posterior, outcome_variance};
use super::view::EvidenceReader;
use crate::facts::fact::{CellKey, EvidenceCell, EvidenceSums, ScopeId};
use crate::facts::fixed;
use crate::params::Params;

/// The number of harm incidents at which a signal is quarantined, or its trial as a convention ends.
pub const HARM_MAX: u32 = 2;

/// Maximum weight, in runs, of one origin's shown or withheld group. The limit lets new evidence overturn old evidence.
const WINDOW_RUNS: f64 = 128.0;

/// The prior standard deviation of a lesson's effect.
const PRIOR_SD: f64 = 0.4;

/// Minimum number of runs in each group for a comparison to be reported or to decide a state.
const RUNS_MIN: f64 = 2.0;

/// The probability at which an effect counts as proven.
const PROVEN_PROBABILITY_MIN: f64 = 0.97;

/// The minimum loss that counts as harm and justifies a quarantine.
const HARM_MARGIN: f64 = 0.1;

/// The share of runs from which a lesson is withheld when it has suddenly stopped working.
const RETEST_SHARE: f64 = 0.4;

/// The reason why a lesson was selected. Evidence is separate for each role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LessonRole {
    /// The lesson resembles the task.
    Match,
    /// The lesson does not resemble the task, but may apply to its whole kind.
    Convention,
}

impl LessonRole {
    /// Returns the `CellKey` under which a lesson's `Contrast` is stored for this role.
    pub fn key(self, signal: SignalId) -> CellKey {
        let scope = match self {
            Self::Match => ScopeId::MATCHED,
            Self::Convention => ScopeId::UNMATCHED,
        };
        CellKey {
            signal,
            scope,
            bundle: BundleClass::default(),
        }
    }
}

/// A comparison of one tenant's runs with and without a lesson.
#[derive(Debug, Clone, Copy, Default)]
pub struct Contrast {
    /// The weighted runs that were shown the lesson.
    pub with: SignalEvidence,
    /// The weighted runs from which the lesson was withheld.
    pub without: SignalEvidence,
    /// The last few runs that were shown the lesson.
    pub recent: SignalEvidence,
    /// The number of runs that were shown the lesson as a convention.
    pub shown: u32,
    /// The number of such runs that a person rated harmful.
    pub incidents: u32,
}

impl Contrast {
    /// Reads a lesson's comparison.
    pub fn read(reader: &EvidenceReader<'_>, lesson: SignalId, role: LessonRole) -> Self {
        let key = role.key(lesson);
        let view = reader.context.view;
        let mut sum = Self::default();
        for (origin, cell) in reader
            .replica
            .cells(&key)
            .filter(|(origin, _)| origin.tenant == view.origin().tenant)
        {
            let cell = cell.decayed_to(reader.context.now, reader.context.params);
            let believed = |EvidenceSums { n, y, adv }| {
                let share = if origin == view.origin() {
                    fixed::ONE
                } else {
                    view.volume_cap(&key).share(origin, n)
                };
                let weight = fixed::to_f64(share) * fixed::to_f64(view.weight(origin));
                let [n, y] = [n, y.min(n)].map(|sum| weight * fixed::to_f64(sum.into()));
                SignalEvidence {
                    n,
                    y,
                    adv: weight * fixed::to_f64(adv),
                }
                .capped_at(WINDOW_RUNS)
            };
            sum.with = sum.with.plus(believed(cell.slow));
            sum.without = sum.without.plus(believed(EvidenceSums {
                n: cell.held_n,
                y: cell.held_y,
                adv: 0,
            }));
            sum.recent = sum.recent.plus(believed(cell.fast));
            sum.shown = sum.shown.saturating_add(cell.total);
            if view.is_trusted(origin) {
                sum.incidents += u32::from(cell.harm);
            }
        }
        sum
    }

    /// Reads a lesson's comparison in the convention role. If that comparison has too few runs and the lesson matches many
    /// tasks of its kind, also adds the comparison in the match role.
    pub fn read_as_convention(reader: &EvidenceReader<'_>, lesson: SignalId) -> Self {
        let own = Self::read(reader, lesson, LessonRole::Convention);
        if own.is_measured() || !is_widespread(reader, lesson) {
            return own;
        }
        let matched = Self::read(reader, lesson, LessonRole::Match);
        Self {
            with: own.with.plus(matched.with),
            without: own.without.plus(matched.without),
            ..own
        }
    }

    /// Returns the posterior of the effect.
    pub fn gain(&self, params: &Params) -> Posterior {
        let (difference, data_precision) = match (self.with.mean(), self.without.mean()) {
            (Some(with), Some(without)) => {
                let variance = outcome_variance(self.with, params) / self.with.n
                    + outcome_variance(self.without, params) / self.without.n;
                let graded = self.with.adv / ((self.with.n + 1.0) * outcome_variance(self.with, params));
                (
                    with - without,
                    (variance * (1.0 - graded.clamp(0.0, 0.9))).recip(),
                )
            }
            _ => (0.0, 0.0),
        };
        let precision = PRIOR_SD.powi(-2) + data_precision;
        Posterior {
            mean: difference * data_precision / precision,
            sd: precision.sqrt().recip(),
            runs: self.shown.into(),
            data_precision,
        }
    }

    /// Returns the gain that justifies adding a lesson to every prompt for a kind of task that has many lessons. The
    /// required gain is smaller if the success rate is already high.
    pub fn worthwhile_gain(&self) -> f64 {
        HARM_MARGIN
            .min((1.0 - self.with.plus(self.without).mean().unwrap_or(0.0)) / 4.0)
            .max(0.02)
    }

    /// Returns whether both groups have enough runs to compare.
    pub fn is_measured(&self) -> bool {
        self.with.n.min(self.without.n) >= RUNS_MIN
    }

    /// Returns whether the lesson is proven to gain more than `margin`.
    pub fn helps(&self, margin: f64, params: &Params) -> bool {
        self.is_measured() && self.gain(params).probability_above(margin) >= PROVEN_PROBABILITY_MIN
    }

    /// Returns whether the lesson is proven to do harm in this role.
    pub fn harms(&self, params: &Params) -> bool {
        self.incidents >= HARM_MAX
            || (self.is_measured()
                && self.gain(params).probability_above(-HARM_MARGIN) <= 1.0 - PROVEN_PROBABILITY_MIN)
    }

    /// Returns the share of runs from which to withhold the lesson. `odds` are the odds of withholding a lesson that
    /// has an even chance of gaining more than `margin`.
    pub fn withheld_share(&self, odds: f64, margin: f64, params: &Params) -> f64 {
        let helps = self.gain(params).probability_above(margin);
        let against = odds * (1.0 - helps);
        let share = against / (against + helps).max(f64::MIN_POSITIVE);
        let has_broken =
            self.recent.n >= 3.0 && self.recent.mean().map(|recent| 4.0 * recent) < self.with.mean();
        if has_broken {
            share.max(RETEST_SHARE)
        } else {
            share
        }
    }
}

/// Returns whether a lesson has matched at least a quarter of the tasks of its kind.
pub fn is_widespread(reader: &EvidenceReader<'_>, lesson: SignalId) -> bool {
    let scope = reader
        .replica
        .signal(lesson)
        .map(|lesson| ScopeId::from_path(&lesson.scope));
    scope.is_some_and(|scope| {
        reader.slow_evidence(lesson, scope).n >= (reader.outcomes(scope).n / 4.0).max(4.0)
    })
}

/// Adds a run with the outcome `y` to a comparison. `propensity` was the probability of showing the lesson. In these cells,
/// `adv` does not sum advantages. It sums `y(1 - y)`, which measures how much less graded scores vary than pass/fail
/// outcomes.
pub fn record_run(cell: &mut EvidenceCell, is_shown: bool, propensity: f64, y: f64) {
    let other_choice = if is_shown { 1.0 - propensity } else { propensity };
    let weight = other_choice / propensity.max(1.0 - propensity);
    let add = |sums: EvidenceSums| {
        let sums = sums.with_weighted_run(weight, y, y * (1.0 - y));
        sums.scaled((WINDOW_RUNS / fixed::to_f64(sums.n.into())).min(1.0))
    };
    if is_shown {
        cell.slow = add(cell.slow);
        cell.fast = cell.fast.with_recent_run(1.0, y, 0.0);
    } else {
        EvidenceSums {
            n: cell.held_n,
            y: cell.held_y,
            ..
        } = add(EvidenceSums {
            n: cell.held_n,
            y: cell.held_y,
            adv: 0,
        });
    }
}
