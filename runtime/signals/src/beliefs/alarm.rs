//! The alarm: whether several kinds of tasks have begun to go worse at once.
//!
//! It takes about ten failures of a signal to tell that it has broken from bad luck. Where the world turns, runs of
//! many scopes disappoint together, and a few of each are enough to know. Under the alarm nodes vote on less; see
//! [`crate::beliefs::votes`].
//!
//! Each origin compares its own late runs with its own earlier ones and has one voice (the sum of deviations of
//! Stouffer et al. 1949). No voice counts for more than twice what is needed on average, so more than half of the
//! origins must have seen a drop, and it does not matter how many runs a liar claims, nor how badly they went.
//! Rejected: one sum over all runs, which belongs to the origin that claims the most.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::knowledge::signal::Origin;

use crate::facts::fact::{ScopeCell, ScopeId};
use crate::facts::fixed;
use crate::facts::replica::Replica;
use crate::params::Params;

/// Most that one origin's voice counts for, in what all of them need on average.
const VOICE_MAX: f64 = 2.0;

/// Least standard deviations that the voices need on average. In a large fleet fewer would be beyond chance, but not
/// beyond what liars and a little bad luck come to together: where a third of the origins lie, the others still have to
/// have lost half of this on average.
const MEAN_MIN: f64 = 0.9;

/// What late runs have lost against earlier ones of their scope, and the variance of that by chance.
#[derive(Debug, Clone, Copy, Default)]
struct Loss {
    sum: f64,
    variance: f64,
}

/// The losses of each origin, by scope.
type Losses = BTreeMap<ScopeId, Vec<(Origin, Loss)>>;

/// Whether it is raised for a reader, by what the trusted origins of the reader's tenant have seen. One scope alone
/// never raises it: what has changed there shows in its own signals.
pub fn is_raised(
    replica: &Replica,
    own: Origin,
    now: u64,
    params: &Params,
    is_trusted: impl Fn(Origin) -> bool,
) -> bool {
    let mut losses = Losses::new();
    for scope in lowest(replica) {
        let cells = replica.scope_cells(scope);
        let heard = cells.filter(|(origin, _)| origin.tenant == own.tenant && is_trusted(*origin));
        let of_scope: Vec<(Origin, Loss)> = heard
            .filter_map(|(origin, cell)| Some((*origin, loss(cell, now, params)?)))
            .collect();
        if !of_scope.is_empty() {
            losses.insert(scope, of_scope);
        }
    }
    let mut scopes = losses.keys();
    is_loud(&losses, None, params) && scopes.all(|scope| is_loud(&losses, Some(*scope), params))
}

/// Scopes below which there are no others: the sums of those above contain the same runs.
fn lowest(replica: &Replica) -> BTreeSet<ScopeId> {
    let mut scopes: BTreeSet<ScopeId> = replica.scope_ids().collect();
    let paths: Vec<_> = scopes.iter().filter_map(|scope| replica.scope(*scope)).collect();
    for path in paths {
        for above in path.lineage().skip(1) {
            scopes.remove(&ScopeId::of(&above));
        }
    }
    scopes
}

/// What an origin's late runs in a scope have lost against its earlier ones; `None` where those are too few to tell.
fn loss(cell: &ScopeCell, now: u64, params: &Params) -> Option<Loss> {
    let fast = cell.fast_at(now, params);
    let slow = cell.slow_at(now, params);
    let runs = fixed::to_f64(i64::from(fast.n));
    let earlier = fixed::to_f64(i64::from(slow.n)) - runs;
    if runs <= 0.0 || earlier < params.drift_runs_min.max(2.0 * runs) {
        return None;
    }
    // No run is further off than runs can be.
    let late = fixed::to_f64(fast.adv).clamp(-runs, runs);
    let before = (fixed::to_f64(slow.adv) - fixed::to_f64(fast.adv)).clamp(-earlier, earlier);
    let yielded = fixed::to_f64(i64::from(slow.y)) - fixed::to_f64(i64::from(fast.y));
    let mean = (yielded.clamp(0.0, earlier) + 1.0) / (earlier + 2.0);
    Some(Loss {
        sum: runs * before / earlier - late,
        variance: runs * mean * (1.0 - mean) * (1.0 + runs / earlier),
    })
}

/// Whether the voices of all origins are enough, without what they say of one scope.
fn is_loud(losses: &Losses, without: Option<ScopeId>, params: &Params) -> bool {
    let mut by_origin: BTreeMap<Origin, Loss> = BTreeMap::new();
    let scopes = losses.iter().filter(|(scope, _)| Some(**scope) != without);
    for (origin, loss) in scopes.flat_map(|(_, of_scope)| of_scope) {
        let total = by_origin.entry(*origin).or_default();
        total.sum += loss.sum;
        total.variance += loss.variance;
    }
    let count = by_origin.len() as f64;
    let needed = (params.alarm_z / count.sqrt()).max(MEAN_MIN);
    let most = VOICE_MAX * needed;
    let voices = by_origin.values().map(|loss| loss.sum / loss.variance.sqrt());
    voices.map(|voice| voice.clamp(-most, most)).sum::<f64>() > needed * count
}

#[cfg(test)]
mod tests;
