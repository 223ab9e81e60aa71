//! Change-point detection for a whole scope, as opposed to the drift of one signal.
//!
//! When one signal drifts, its siblings (the scope's other signals) may be unaffected, in which case
//! forgetting their evidence is costly. Or the whole scope may have changed, in which case their evidence
//! misleads. The siblings' next runs decide, and are pooled so that a few of each are enough. Waiting for a
//! second signal to drift is not enough, because in a third of the changed scopes none does. Discounting the
//! siblings slightly on every drift would lose evidence whenever only one signal has drifted.

use crate::beliefs::evidence::SignalEvidence;
use crate::beliefs::view::EvidenceReader;
use crate::facts::fact::ScopeId;

/// Minimum number of recent runs that a drifted signal's siblings must have before the scope is tested for a change.
const RUNS_MIN: f64 = 2.0;

/// The cooldown after a scope change, so that one change is detected only once: the scope is not tested again until its
/// slowly decaying run count is this many times its quickly decaying one. This takes one to three fast half-lives if no runs
/// follow, and seven to ten if runs continue at the same rate.
const COOLDOWN_RATIO: f64 = 8.0;

/// The amount by which a signal's recent outcomes fall short of what its earlier runs predict, and the sampling variance of
/// that amount.
struct Shortfall {
    runs: f64,
    sum: f64,
    variance: f64,
}

/// Whether a scope has changed. This is the case if one of its signals has recently drifted and the others do significantly
/// worse than before. During a drift alarm, no signal needs to have drifted first.
pub fn has_scope_changed(reader: &EvidenceReader<'_>, scope: ScopeId) -> bool {
    let view = reader.context.view;
    let was_cut = |signal| {
        view.regime(scope, signal).drifts > 0
            && was_recently_discounted(
                reader.fast_evidence(signal, scope),
                reader.slow_evidence(signal, scope),
            )
    };
    // This runs after every run. Recent drift is rare, and only then are all signals read.
    let is_cut = !view.is_stable(scope) && view.signals(scope).any(was_cut);
    if !is_cut && !view.is_alarmed() {
        return false;
    }
    let mut late = 0.0;
    let mut all = 0.0;
    let mut siblings = Vec::new();
    for signal in view.signals(scope) {
        let fast = reader.fast_evidence(signal, scope);
        let slow = reader.slow_evidence(signal, scope);
        late += fast.n;
        all += slow.n;
        if !was_cut(signal) {
            siblings.extend(shortfall(fast, slow, reader.context.params.drift_runs_min));
        }
    }
    let has_rested = view.era(scope) == 0 || all >= COOLDOWN_RATIO * late;
    if !has_rested {
        return false;
    }
    if !is_cut {
        // Ignore the signal that dropped most: if no other has dropped, it is no evidence that the whole
        // scope has changed.
        siblings.sort_by(|left, right| left.sum.total_cmp(&right.sum));
        siblings.pop();
    }
    let total = |of: fn(&Shortfall) -> f64| siblings.iter().map(of).sum::<f64>();
    let deviation = total(|one| one.sum) / total(|one| one.variance).sqrt();
    total(|one| one.runs) >= RUNS_MIN && deviation > reader.context.params.turn_z
}

/// Whether a drifted signal was discounted within about two fast half-lives. Discounting sets the slowly decaying sums equal
/// to the quickly decaying ones, so the ratio between them indicates the time since then.
pub(super) fn was_recently_discounted(fast: SignalEvidence, slow: SignalEvidence) -> bool {
    fast.n > 0.0 && slow.n < 4.0 * fast.n
}

/// Returns the `Shortfall` of one signal. Returns `None` if the signal has no recent runs. Also returns `None` unless its
/// earlier runs number at least `runs_min` and at least twice its recent runs.
fn shortfall(fast: SignalEvidence, slow: SignalEvidence, runs_min: f64) -> Option<Shortfall> {
    let old = slow.without(fast);
    if fast.n <= 0.0 || old.n < runs_min.max(2.0 * fast.n) {
        return None;
    }
    // Laplace smoothing.
    let mean = (old.y + 1.0) / (old.n + 2.0);
    Some(Shortfall {
        runs: fast.n,
        sum: fast.n * mean - fast.y,
        variance: fast.n * mean * (1.0 - mean) * (1.0 + fast.n / old.n),
    })
}

#[cfg(test)]
mod tests;
