//! Estimates the heterogeneity between origins, which limits the weight of remote evidence.
//!
//! Remote evidence applies to this node only to the extent that the origins' work is alike. A signal's mean
//! differs between origins because of sampling noise and because their work differs. The variance due to
//! their work, tau², is estimated as the excess over the sampling noise. Remote evidence then counts for at
//! most 0.25 / tau² runs, because beyond that the variance between origins outweighs the sampling noise. A
//! fixed cap is not used, because it would be off by a factor of twenty in one direction or the other.

use std::collections::BTreeMap;

use anthill_contracts::knowledge::signal::FactOrigin;

use crate::facts::fact::{CellKey, EvidenceCell, ScopeId};
use crate::facts::fixed;
use crate::facts::replica::Replica;
use crate::params::Params;

/// Minimum number of runs in an origin's evidence cell for its mean to be compared with those of other origins.
const RUNS_MIN: f64 = 2.0;

/// Sums over the cell keys of one scope, for the estimator of `DerSimonian` and Laird (1986).
#[derive(Debug, Clone, Copy, Default)]
struct HeterogeneitySums {
    /// Cochran's Q: the weighted squared deviations of the origins' means.
    q: f64,
    /// The degrees of freedom, which is the expected `q` if origins do not differ.
    degrees: f64,
    /// The increase in the expected `q` per unit of tau².
    slope: f64,
}

/// Returns the cap on remote evidence for each scope, in runs. The cap is infinite if the origins show no difference.
/// `counts` selects the cells to compare. It lets the caller exclude cells of past regimes, which differ from current ones.
pub fn caps(
    replica: &Replica,
    counts: impl Fn(&CellKey, FactOrigin, &EvidenceCell) -> bool,
    now: u64,
    params: &Params,
) -> BTreeMap<ScopeId, f64> {
    let mut keys: Vec<&CellKey> = replica.signal_keys().collect();
    keys.sort_unstable();
    let mut spreads: BTreeMap<ScopeId, HeterogeneitySums> = BTreeMap::new();
    for key in keys {
        let means: Vec<(f64, f64)> = replica
            .cells(key)
            .filter(|(origin, cell)| counts(key, *origin, cell))
            .map(|(_, cell)| cell.slow_at(now, params))
            .map(|sums| (fixed::to_f64(i64::from(sums.n)), fixed::to_f64(i64::from(sums.y))))
            .filter(|(n, _)| *n >= RUNS_MIN)
            .collect();
        add_key(spreads.entry(key.scope).or_default(), &means);
    }
    spreads
        .into_iter()
        .map(|(scope, spread)| (scope, cap(spread, params)))
        .collect()
}

/// Adds one `CellKey` to the sums. `counts` holds each origin's number of runs and sum of outcomes.
fn add_key(spread: &mut HeterogeneitySums, counts: &[(f64, f64)]) {
    if counts.len() < 2 {
        return;
    }
    let n: f64 = counts.iter().map(|(n, _)| n).sum();
    let y: f64 = counts.iter().map(|(_, y)| y).sum();
    let p = (y + 0.5) / (n + 1.0);
    let noise = p * (1.0 - p);
    let squares: f64 = counts.iter().map(|(n, _)| n * n).sum();
    spread.q += counts.iter().map(|(n, y)| (y - n * p).powi(2) / n).sum::<f64>() / noise;
    spread.degrees += counts.len() as f64 - 1.0;
    spread.slope += (n - squares / n) / noise;
}

fn cap(spread: HeterogeneitySums, params: &Params) -> f64 {
    // Subtract one standard error, so that chance alone does not separate identical origins.
    let excess = spread.q - spread.degrees - (2.0 * spread.degrees).sqrt();
    if excess <= 0.0 {
        return f64::INFINITY;
    }
    (params.noise_var * spread.slope / excess).max(params.remote_cap_min)
}
