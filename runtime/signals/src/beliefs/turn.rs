//! Turns: whether a scope has changed as a whole, and not one of its signals alone.
//!
//! What broke one signal may have left its siblings as they were; then to forget them is dear. Or it has turned the
//! scope, and then what is known of them misleads. Their next runs tell: they are taken together, as a few of each are
//! enough for that. Rejected: to wait until a second signal has broken by itself, which a third of the scopes of a
//! turned world never see, and to cut siblings a little with every break, which is paid for wherever one signal alone
//! has broken.

use crate::beliefs::evidence::Evidence;
use crate::beliefs::view::Reading;
use crate::facts::fact::ScopeId;

/// Least late runs of siblings that say anything.
const RUNS_MIN: f64 = 2.0;

/// A scope has turned of late while it holds fewer runs than this many times its late ones. While it has, it is not
/// asked again, so that a turn counts once: for one to three fast half-lives where no runs follow, and for seven to ten
/// where as many follow as before.
const REST: f64 = 8.0;

/// What a sibling's late runs have yielded less than its earlier ones foretold, and the variance of that by chance.
struct Shortfall {
    runs: f64,
    sum: f64,
    variance: f64,
}

/// Whether the siblings of what has broken of late, or all signals under the alarm, do worse than they did before.
pub fn has_turned(reading: &Reading<'_>, scope: ScopeId) -> bool {
    let view = reading.by.view;
    let was_cut = |signal| {
        view.regime(scope, signal).own > 0
            && is_cut_of_late(reading.fast(signal, scope), reading.slow(signal, scope))
    };
    // This is asked after every run, and seldom has something broken of late: only then are all signals read.
    let is_cut = !view.is_calm(scope) && view.signals(scope).any(was_cut);
    if !is_cut && !view.is_alarmed() {
        return false;
    }
    let mut late = 0.0;
    let mut all = 0.0;
    let mut siblings = Vec::new();
    for signal in view.signals(scope) {
        let fast = reading.fast(signal, scope);
        let slow = reading.slow(signal, scope);
        late += fast.n;
        all += slow.n;
        if !was_cut(signal) {
            siblings.extend(shortfall(fast, slow, reading.by.params.drift_runs_min));
        }
    }
    let has_rested = view.era(scope) == 0 || all >= REST * late;
    if !has_rested {
        return false;
    }
    if !is_cut {
        // The one that has dropped most may be the only one, and does not speak for its siblings.
        siblings.sort_by(|left, right| left.sum.total_cmp(&right.sum));
        siblings.pop();
    }
    let total = |of: fn(&Shortfall) -> f64| siblings.iter().map(of).sum::<f64>();
    let deviation = total(|one| one.sum) / total(|one| one.variance).sqrt();
    total(|one| one.runs) >= RUNS_MIN && deviation > reading.by.params.turn_z
}

/// Whether a broken signal was cut within about two fast half-lives. A cut leaves the fast sums in both counters, and
/// from then on one fades so much faster than the other that their ratio tells the time.
pub(super) fn is_cut_of_late(fast: Evidence, slow: Evidence) -> bool {
    fast.n > 0.0 && slow.n < 4.0 * fast.n
}

/// The shortfall of one sibling; `None` where it has no late runs or too few earlier ones, of which at least `runs_min`
/// and twice as many as late ones are needed.
fn shortfall(fast: Evidence, slow: Evidence, runs_min: f64) -> Option<Shortfall> {
    let old = slow.without(fast);
    if fast.n <= 0.0 || old.n < runs_min.max(2.0 * fast.n) {
        return None;
    }
    // Two imagined runs keep the mean off the ends.
    let mean = (old.y + 1.0) / (old.n + 2.0);
    Some(Shortfall {
        runs: fast.n,
        sum: fast.n * mean - fast.y,
        variance: fast.n * mean * (1.0 - mean) * (1.0 + fast.n / old.n),
    })
}

#[cfg(test)]
mod tests;
