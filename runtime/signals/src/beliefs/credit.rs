//! Credit assignment: attributes the outcome of a run to the signals that it was shown.
//!
//! Each signal is credited with its advantage: the outcome, minus the scope's baseline without signals, minus
//! the expected gains of the other shown signals. Advantages are stored as facts and stay additive when the
//! expectations change, so evidence merges without a co-occurrence matrix of signals. Simply counting the
//! successes of runs with a signal would favor signals that are shown for easy tasks. Comparing them with all
//! runs without the signal would favor signals that are not shown for hard tasks.
//!
//! A lesson is credited only to the extent that it was relevant to the task. Its comparison with runs without
//! it is stored separately; see [`contrast`].
//!
//! A run is credited to its scope and to every ancestor, so a scope's sums include its descendants.

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::{Arm, BundleClass, EvidenceClass, FactOrigin, ScoredOutcome};

use super::contrast::{self, LessonRole};
use crate::facts::fact::{CellKey, EvidenceSums, Fact, ScopeId};
use crate::facts::fixed;
use crate::facts::replica::Replica;
use crate::facts::writer::FactWriter;
use crate::params::Params;

/// The prior for the outcome of a task without signals.
const BASELINE_PRIOR: f64 = 0.5;

/// The weight of [`BASELINE_PRIOR`], in runs.
///
/// The first runs of a scope are measured against the baseline at that time, and their advantages are never
/// revised. With a weight of one run, the baseline jumps with each outcome, so a signal tried after a lucky
/// streak looks permanently worse than one tried after an unlucky streak. In a fleet of 64 nodes, losses were
/// 7 % higher with a weight of one than with ten.
const BASELINE_PRIOR_RUNS: f64 = 10.0;

/// A signal that was selected for a run, whether shown or withheld.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CreditedSignal {
    pub signal: SignalId,
    /// The signal's expected gain when it was selected.
    pub mean: f64,
    /// Whether the signal was shown. If not, it was withheld to measure its effect.
    pub is_shown: bool,
    /// Whether this run proposed the signal, in which case the run is not evidence for it.
    pub is_self_proposed: bool,
    /// Present if the signal is a lesson.
    pub lesson: Option<LessonUse>,
}

/// A lesson's part in a run.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LessonUse {
    /// The reason why the lesson was selected.
    pub role: LessonRole,
    /// The share of the run that is credited to the lesson, from 0 to 1.
    pub credit: f64,
    /// The probability with which the lesson was shown.
    pub propensity: f64,
}

impl LessonUse {
    /// Returns whether the run counts toward the lesson's shown-versus-withheld comparison. If the lesson matched the task,
    /// the run counts only if the lesson had a significant chance of being withheld.
    fn is_compared(self) -> bool {
        self.role == LessonRole::Convention || self.propensity < 0.95
    }
}

impl CreditedSignal {
    /// Returns the share of the run that counts for the signal.
    pub fn credit(&self) -> f64 {
        self.lesson.map_or(1.0, |lesson| lesson.credit)
    }

    /// Returns the gain that the signal was expected to add to this run.
    pub fn expected_gain(&self) -> f64 {
        if self.is_shown {
            self.mean * self.credit()
        } else {
            0.0
        }
    }
}

/// A finished run to credit: its selected signals and its outcome.
#[derive(Debug, Clone, Copy)]
pub struct CreditedRun<'a> {
    /// The kind of task.
    pub scope: ScopeId,
    pub bundle: BundleClass,
    /// The reported outcome, from 0 to 1.
    pub y: f64,
    /// The kind of reporter that scored the run.
    pub class: EvidenceClass,
    /// Whether the run was in the treated or the control group.
    pub arm: Arm,
    /// The selected signals, including withheld ones.
    pub signals: &'a [CreditedSignal],
    /// Whether harm was reported.
    pub harm: bool,
    /// The Unix time of the outcome, in milliseconds.
    pub now: u64,
}

/// A bug that a test injects to show that it would be detected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg(test)]
pub enum SeededBug {
    /// A run counts as evidence for the signals that it proposed.
    SelfCredit,
    /// A run counts as evidence for signals that it was never shown.
    WithoutExposure,
}

/// Returns the assumed probability that a reporter of this class flips an outcome.
pub const fn flip_rate(class: EvidenceClass) -> f64 {
    match class {
        EvidenceClass::Test => 0.0,
        EvidenceClass::Verifier => 0.02,
        // People are less thorough than programs, but more careful than models.
        EvidenceClass::Human => 0.05,
        EvidenceClass::Judge => 0.10,
        EvidenceClass::SelfReport => 0.20,
    }
}

/// Returns an unbiased estimate of the outcome, corrected for the reporter's label noise. A single estimate may be
/// outside the range from 0 to 1.
///
/// A graded outcome is a mean of many such reports, so the same linear correction applies (Natarajan et al. 2013).
pub fn debias_outcome(y: f64, class: EvidenceClass) -> f64 {
    let flip = flip_rate(class);
    (y.clamp(0.0, 1.0) - flip) / (1.0 - 2.0 * flip)
}

/// Returns the latest outcome from the most reliable class of reporter. The result is marked harmful if any outcome is.
pub fn most_reliable_outcome(outcomes: &[ScoredOutcome]) -> Option<ScoredOutcome> {
    let mut best = outcomes
        .iter()
        .min_by_key(|outcome| (outcome.class, std::cmp::Reverse(outcome.at)))?
        .clone();
    best.harm = outcomes.iter().any(|outcome| outcome.harm);
    Some(best)
}

/// Returns a scope's baseline: its mean outcome minus the expected gains of the shown signals, over all origins. A
/// scope with few runs is shrunk toward its ancestors. `weight` gives the trust in an origin, in Q16.16.
pub fn baseline(
    replica: &Replica,
    scope: ScopeId,
    now: u64,
    params: &Params,
    weight: impl Fn(FactOrigin) -> i64,
) -> f64 {
    let mut mean = BASELINE_PRIOR;
    let mut worth = BASELINE_PRIOR_RUNS;
    for scope in lineage(replica, scope).into_iter().rev() {
        let sums = scope_sums(replica, scope, now, params, &weight);
        let runs = fixed::to_f64(sums.0);
        if runs + worth > 0.0 {
            mean = (fixed::to_f64(sums.1) + worth * mean) / (runs + worth);
        }
        worth = params.backoff_runs;
    }
    mean
}

/// Returns a scope's run count and the sum of its residual outcomes, in Q16.16. Clamps each origin's sum to the range
/// that its runs can produce.
fn scope_sums(
    replica: &Replica,
    scope: ScopeId,
    now: u64,
    params: &Params,
    weight: &impl Fn(FactOrigin) -> i64,
) -> (i64, i64) {
    replica
        .scope_cells(scope)
        .fold((0, 0), |(runs, rest), (origin, cell)| {
            let EvidenceSums { n, adv, .. } = cell.slow_at(now, params);
            let n = i64::from(n);
            let believed = weight(*origin);
            let adv = adv.clamp(-2 * n, 2 * n);
            (
                runs + n * believed / fixed::ONE,
                rest + adv * believed / fixed::ONE,
            )
        })
}

/// Returns the scope and its ancestors, the most specific first.
fn lineage(replica: &Replica, scope: ScopeId) -> Vec<ScopeId> {
    match replica.scope_path(scope) {
        Some(path) => path.lineage().map(|path| ScopeId::from_path(&path)).collect(),
        None => vec![scope],
    }
}

/// Credits a finished run, and returns the new facts. Trusts all origins equally; see [`credit_run_weighted`].
///
/// The caller must not credit the same receipt twice.
pub fn credit_run(
    replica: &mut Replica,
    writer: &mut FactWriter,
    params: &Params,
    run: &CreditedRun<'_>,
) -> Vec<Fact> {
    credit_run_weighted(replica, writer, params, run, |_| fixed::ONE)
}

/// Credits a finished run against a baseline in which each origin counts by its `weight`, in Q16.16.
///
/// An agent's own report changes nothing. Control runs and withheld signals are counted separately: they
/// serve to measure the gain of the shown signals, and learning from them would bias that measurement.
pub fn credit_run_weighted(
    replica: &mut Replica,
    writer: &mut FactWriter,
    params: &Params,
    run: &CreditedRun<'_>,
    weight: impl Fn(FactOrigin) -> i64,
) -> Vec<Fact> {
    let base = baseline(replica, run.scope, run.now, params, weight);
    credit_against_baseline(replica, writer, run, base)
}

/// Credits a finished run against a given baseline.
pub fn credit_against_baseline(
    replica: &mut Replica,
    writer: &mut FactWriter,
    run: &CreditedRun<'_>,
    base: f64,
) -> Vec<Fact> {
    if run.class == EvidenceClass::SelfReport {
        return Vec::new();
    }
    let entry = CreditWriter {
        replica,
        writer,
        #[cfg(test)]
        bug: None,
    };
    entry.credit_run(run, base)
}

/// Credits a finished run with an injected bug.
#[cfg(test)]
pub fn credit_with_bug(
    replica: &mut Replica,
    writer: &mut FactWriter,
    params: &Params,
    run: &CreditedRun<'_>,
    bug: SeededBug,
) -> Vec<Fact> {
    let base = baseline(replica, run.scope, run.now, params, |_| fixed::ONE);
    let entry = CreditWriter {
        replica,
        writer,
        bug: Some(bug),
    };
    entry.credit_run(run, base)
}

/// Writes the credit for a run to the replica.
struct CreditWriter<'a> {
    replica: &'a mut Replica,
    writer: &'a mut FactWriter,
    #[cfg(test)]
    bug: Option<SeededBug>,
}

impl CreditWriter<'_> {
    /// Credits a run to its scope and the scope's ancestors, and updates the comparisons of its lessons.
    fn credit_run(mut self, run: &CreditedRun<'_>, base: f64) -> Vec<Fact> {
        let scopes = lineage(self.replica, run.scope);
        let mut facts = Vec::with_capacity(scopes.len() * (run.signals.len() + 1));
        for scope in scopes {
            self.credit_scope(scope, run, base, &mut facts);
        }
        for shown in run.signals.iter().filter(|shown| !shown.is_self_proposed) {
            let Some(lesson) = shown.lesson.filter(|lesson| lesson.is_compared()) else {
                continue;
            };
            facts.push(self.writer.update_cell(
                self.replica,
                lesson.role.key(shown.signal),
                run.now,
                |cell| {
                    contrast::record_run(cell, shown.is_shown, lesson.propensity, run.y);
                    if shown.is_shown && lesson.role == LessonRole::Convention && lesson.credit == 0.0 {
                        cell.total = cell.total.saturating_add(1);
                        cell.harm = cell.harm.saturating_add(u8::from(run.harm));
                    }
                },
            ));
        }
        facts
    }

    /// Whether the run is evidence for this signal.
    #[cfg(not(test))]
    const fn is_evidence(&self, signal: &CreditedSignal) -> bool {
        let _ = self;
        !signal.is_self_proposed
    }

    /// Whether the run is evidence for this signal.
    #[cfg(test)]
    fn is_evidence(&self, signal: &CreditedSignal) -> bool {
        !signal.is_self_proposed || self.bug == Some(SeededBug::SelfCredit)
    }

    /// Whether the signal counts as shown.
    #[cfg(not(test))]
    const fn is_exposed(&self, signal: &CreditedSignal) -> bool {
        let _ = self;
        signal.is_shown
    }

    /// Whether the signal counts as shown.
    #[cfg(test)]
    fn is_exposed(&self, signal: &CreditedSignal) -> bool {
        signal.is_shown || self.bug == Some(SeededBug::WithoutExposure)
    }

    /// Credits a run to one scope, and to its signals in that scope.
    fn credit_scope(&mut self, scope: ScopeId, run: &CreditedRun<'_>, base: f64, facts: &mut Vec<Fact>) {
        let y = debias_outcome(run.y, run.class);
        let expected: f64 = run.signals.iter().map(CreditedSignal::expected_gain).sum();
        let y_fixed = fixed::from_f64(y);
        let rest = fixed::from_f64(y - expected);
        facts.push(
            self.writer
                .update_scope_cell(self.replica, scope, run.now, |cell| match run.arm {
                    Arm::Control => add_outcome(&mut cell.control_n, &mut cell.control_y, y_fixed),
                    Arm::Treated => {
                        cell.slow = cell.slow.with_run(y_fixed, rest);
                        cell.fast = cell.fast.with_run(y_fixed, rest);
                    }
                }),
        );
        if run.arm == Arm::Control {
            return;
        }
        for shown in run.signals {
            let is_only_compared = !shown.is_shown && shown.lesson.is_some_and(LessonUse::is_compared);
            if !self.is_evidence(shown) || shown.credit() == 0.0 || is_only_compared {
                continue;
            }
            let exposed = self.is_exposed(shown);
            let key = CellKey {
                signal: shown.signal,
                scope,
                bundle: run.bundle,
            };
            let adv = y - base - (expected - shown.mean * shown.credit());
            facts.push(self.writer.update_cell(self.replica, key, run.now, |cell| {
                if !exposed {
                    add_outcome(&mut cell.held_n, &mut cell.held_y, y_fixed);
                    return;
                }
                cell.slow = cell.slow.with_weighted_run(shown.credit(), y, adv);
                cell.fast = match shown.lesson {
                    Some(lesson) => cell.fast.with_recent_run(lesson.credit, y, adv),
                    None => cell.fast.with_weighted_run(1.0, y, adv),
                };
                cell.total = cell.total.saturating_add(1);
                cell.harm = cell.harm.saturating_add(u8::from(run.harm));
            }));
        }
    }
}

/// Adds one run and its outcome. The sum of outcomes is clamped between zero and the number of runs.
fn add_outcome(runs: &mut u32, outcomes: &mut u32, y: i64) {
    *runs = runs.saturating_add(1 << 16);
    let sum = (i64::from(*outcomes) + y).clamp(0, i64::from(*runs));
    *outcomes = u32::try_from(sum).unwrap_or(u32::MAX);
}

#[cfg(test)]
mod tests;
