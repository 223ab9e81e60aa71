//! The drift alarm: detects that several kinds of tasks have started to do worse at once.
//!
//! It takes about ten failures to distinguish a signal's drift from bad luck. If the whole environment changes, runs
//! fail in many scopes together, and a few from each are enough. While the alarm is raised, nodes vote on less
//! evidence; see [`crate::beliefs::votes`].
//!
//! Each origin's recent runs are compared with its own earlier ones, and the origins' z-scores are summed (Stouffer et
//! al. 1949). Each z-score is capped at twice the required mean, so more than half of the origins must have seen a
//! drop, however many runs or failures a dishonest origin claims. One sum over all runs is not used, because the origin
//! that claims the most would control it.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::knowledge::signal::FactOrigin;

use crate::facts::fact::{ScopeCell, ScopeId};
use crate::facts::fixed;
use crate::facts::replica::Replica;
use crate::params::Params;

/// The cap on one origin's z-score, as a multiple of the required mean.
const Z_CAP_FACTOR: f64 = 2.0;

/// Lower bound on the mean z-score that raises the alarm. In a large fleet a lower mean would be significant, but dishonest
/// origins and a little bad luck could reach it. With this bound, even if a third of the origins are dishonest, the others
/// must average half of this value.
const MEAN_Z_MIN: f64 = 0.9;

/// The amount by which a scope's recent runs scored below its earlier ones, and the sampling variance of that amount.
#[derive(Debug, Clone, Copy, Default)]
struct RecentLoss {
    sum: f64,
    variance: f64,
}

type LossesByScope = BTreeMap<ScopeId, Vec<(FactOrigin, RecentLoss)>>;

/// Whether the alarm is raised, judging by the trusted origins of the local tenant. One scope alone never raises the alarm,
/// because a change in one scope shows up as drift of that scope's signals.
pub fn is_raised(
    replica: &Replica,
    own: FactOrigin,
    now: u64,
    params: &Params,
    is_trusted: impl Fn(FactOrigin) -> bool,
) -> bool {
    let mut losses = LossesByScope::new();
    for scope in leaf_scopes(replica) {
        let cells = replica.scope_cells(scope);
        let heard = cells.filter(|(origin, _)| origin.tenant == own.tenant && is_trusted(*origin));
        let of_scope: Vec<(FactOrigin, RecentLoss)> = heard
            .filter_map(|(origin, cell)| Some((*origin, recent_loss(cell, now, params)?)))
            .collect();
        if !of_scope.is_empty() {
            losses.insert(scope, of_scope);
        }
    }
    let mut scopes = losses.keys();
    is_significant(&losses, None, params) && scopes.all(|scope| is_significant(&losses, Some(*scope), params))
}

/// Returns the scopes that have no descendants. Other scopes are omitted because their sums contain the same runs.
fn leaf_scopes(replica: &Replica) -> BTreeSet<ScopeId> {
    let mut scopes: BTreeSet<ScopeId> = replica.scopes_with_evidence().collect();
    let paths: Vec<_> = scopes
        .iter()
        .filter_map(|scope| replica.scope_path(*scope))
        .collect();
    for path in paths {
        for above in path.lineage().skip(1) {
            scopes.remove(&ScopeId::from_path(&above));
        }
    }
    scopes
}

/// Returns the shortfall of an origin's recent runs in a scope, or `None` if there are no recent runs or too few
/// earlier ones.
fn recent_loss(cell: &ScopeCell, now: u64, params: &Params) -> Option<RecentLoss> {
    let fast = cell.fast_at(now, params);
    let slow = cell.slow_at(now, params);
    let runs = fixed::to_f64(i64::from(fast.n));
    let earlier = fixed::to_f64(i64::from(slow.n)) - runs;
    if runs <= 0.0 || earlier < params.drift_runs_min.max(2.0 * runs) {
        return None;
    }
    // Clamp the claimed sums to the range that this many runs can produce.
    let late = fixed::to_f64(fast.adv).clamp(-runs, runs);
    let before = (fixed::to_f64(slow.adv) - fixed::to_f64(fast.adv)).clamp(-earlier, earlier);
    let yielded = fixed::to_f64(i64::from(slow.y)) - fixed::to_f64(i64::from(fast.y));
    let mean = (yielded.clamp(0.0, earlier) + 1.0) / (earlier + 2.0);
    Some(RecentLoss {
        sum: runs * before / earlier - late,
        variance: runs * mean * (1.0 - mean) * (1.0 + runs / earlier),
    })
}

/// Whether the origins' combined z-scores exceed the threshold, ignoring the scope `without`.
fn is_significant(losses: &LossesByScope, without: Option<ScopeId>, params: &Params) -> bool {
    let mut by_origin: BTreeMap<FactOrigin, RecentLoss> = BTreeMap::new();
    let scopes = losses.iter().filter(|(scope, _)| Some(**scope) != without);
    for (origin, loss) in scopes.flat_map(|(_, of_scope)| of_scope) {
        let total = by_origin.entry(*origin).or_default();
        total.sum += loss.sum;
        total.variance += loss.variance;
    }
    let count = by_origin.len() as f64;
    let needed = (params.alarm_z / count.sqrt()).max(MEAN_Z_MIN);
    let most = Z_CAP_FACTOR * needed;
    let voices = by_origin.values().map(|loss| loss.sum / loss.variance.sqrt());
    voices.map(|voice| voice.clamp(-most, most)).sum::<f64>() > needed * count
}

#[cfg(test)]
mod tests;
