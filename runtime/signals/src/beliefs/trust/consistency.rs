//! The consistency test: an iteratively reweighted comparison of each origin with the pool of the others.
//!
//! Colluding origins pull the pool toward themselves. So each pass but the last keeps only a core of the two thirds of
//! origins that agree best (least trimmed squares, Rousseeuw 1984). As long as fewer than a third are dishonest, the
//! core gets purer with every pass. The last pass compares every origin with the core.
//!
//! This works only if the initial pool is mostly honest for each `CellKey`. Suppose colluders agree on a thousand keys that
//! the others have tried only once or twice. They are then the majority for each key, look more consistent than any honest
//! origin, and stay in the core. So the initial pool excludes origins that contradict the local origin's runs, which
//! colluders cannot influence.

use super::claims::{ClaimTable, EvidenceClaim};
use crate::params::Params;

/// Minimum runs that an origin needs for a `CellKey` to count in the origin's test. It equals one partly decayed run.
const RUNS_MIN: f64 = 0.5;

/// Minimum runs that the other origins need for a `CellKey` to count. It equals two partly decayed runs.
const OTHERS_MIN: f64 = 1.5;

/// An origin is left out of the initial pool if its z-score against the local origin's runs exceeds this. The limit is low
/// because exclusion is not final: an honest origin that is excluded by chance returns in the next pass.
const FIRST_POOL_Z: f64 = 1.0;

/// The tolerated difference between the baselines of an origin and of the others. A scope's baseline rises during
/// learning, so an origin that worked there early saw a lower one.
const BASELINE_SLACK: f64 = 0.25;

/// Minimum number of cell keys for an origin to count toward the dispersion estimate. The estimate needs
/// `DISPERSION_ORIGINS_MIN` such origins.
const DISPERSION_KEYS_MIN: f64 = 8.0;
const DISPERSION_ORIGINS_MIN: usize = 4;

/// The result of the test for one origin.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct TrustVerdict {
    /// The origin's disagreement in excess of chance, in standard deviations.
    pub z: f64,
    /// The trust in the origin, from 0 to 1.
    pub weight: f64,
}

/// Tests every origin of a pool by iteratively reweighted comparison. The statistic is Pearson's chi-square of an origin's
/// claims against those of the others, divided by the dispersion.
pub fn judge(claims: &ClaimTable, params: &Params) -> Vec<TrustVerdict> {
    let mut weights = initial_weights(claims);
    for _ in 1..params.trust_passes {
        weights = trimmed_weights(&deviations(claims, &weights, OTHERS_MIN), claims.own_index());
    }
    let verdict = |(place, z): (usize, f64)| {
        let fall = (params.trust_z_none - z) / (params.trust_z_none - params.trust_z_full);
        let weight = if claims.own_index() == Some(place) {
            1.0
        } else {
            fall.clamp(0.0, 1.0)
        };
        TrustVerdict { z, weight }
    };
    let deviations = deviations(claims, &weights, OTHERS_MIN);
    deviations.into_iter().enumerate().map(verdict).collect()
}

/// Returns the initial weights. Origins that contradict the local origin's runs get 0, but at most a third of all origins
/// do. The rest get 1.
fn initial_weights(claims: &ClaimTable) -> Vec<f64> {
    let count = claims.origins().len();
    let Some(own) = claims.own_index() else {
        return vec![1.0; count];
    };
    let alone: Vec<f64> = (0..count)
        .map(|place| f64::from(u8::from(place == own)))
        .collect();
    let from_own = deviations(claims, &alone, RUNS_MIN);
    let closest = trimmed_weights(&from_own, Some(own));
    let weight = |(weight, z): (f64, f64)| if z > FIRST_POOL_Z { weight } else { 1.0 };
    closest.into_iter().zip(from_own).map(weight).collect()
}

/// Returns a weight of 1 for the local origin and the two thirds of origins that agree best, and 0 for the rest.
fn trimmed_weights(deviations: &[f64], own: Option<usize>) -> Vec<f64> {
    let count = deviations.len();
    let mut places: Vec<usize> = (0..count).collect();
    places.sort_by(|a, b| deviations[*a].total_cmp(&deviations[*b]).then(a.cmp(b)));
    let mut weights = vec![0.0; count];
    for place in places.into_iter().take(count - count / 3).chain(own) {
        weights[place] = 1.0;
    }
    weights
}

/// One origin's chi-square statistic, summed over its cell keys.
#[derive(Debug, Clone, Copy, Default)]
struct ChiSquare {
    sum: f64,
    keys: f64,
    variance: f64,
}

/// The pooled evidence for one `CellKey`.
#[derive(Debug, Clone, Copy, Default)]
struct PooledEvidence {
    n: f64,
    y: f64,
    adv: f64,
}

impl PooledEvidence {
    fn add(&mut self, claim: &EvidenceClaim, weight: f64) {
        self.n += weight * claim.n;
        self.y += weight * claim.y;
        self.adv += weight * claim.adv;
    }
}

/// Returns the z-score of each origin's disagreement with the rest of the pool. Uses only the cell keys for which the rest
/// has at least `others_min` runs.
fn deviations(claims: &ClaimTable, weights: &[f64], others_min: f64) -> Vec<f64> {
    let mut squares = vec![ChiSquare::default(); weights.len()];
    for key in claims.keys() {
        let bounded = |claim: &EvidenceClaim| weights[claim.origin] * (key.bound / claim.n).min(1.0);
        let mut pool = PooledEvidence::default();
        for claim in key.claims.iter().filter(|claim| claim.n > 0.0) {
            pool.add(claim, bounded(claim));
        }
        for claim in key.claims.iter().filter(|claim| claim.n >= RUNS_MIN) {
            let mut others = pool;
            others.add(claim, -bounded(claim));
            if others.n >= others_min {
                squares[claim.origin].add(claim, &others);
            }
        }
    }
    let default = dispersion(&squares);
    let deviation = |square: &ChiSquare| {
        if square.keys > 0.0 {
            (square.sum / default - square.keys) / square.variance.sqrt()
        } else {
            0.0
        }
    };
    squares.iter().map(deviation).collect()
}

impl ChiSquare {
    fn add(&mut self, claim: &EvidenceClaim, others: &PooledEvidence) {
        // Add half a success and half a failure (Jeffreys 1946), so that a pool without failures is not treated as
        // certain.
        let p = ((others.y + 0.5) / (others.n + 1.0)).clamp(0.001, 0.999);
        let spread = p * (1.0 - p) * claim.n;
        self.sum += (claim.y - claim.n * p).powi(2) / (spread * (1.0 + claim.n / others.n));
        self.keys += 1.0;
        // The variance of a squared standardized binomial: 2, or more if successes or failures are rare.
        self.variance += 2.0 + (1.0 / spread - 6.0 / claim.n).max(0.0);
        // Outcome minus advantage is the baseline that an origin assumed. This exposes an origin that reports plausible
        // outcomes with false advantages.
        let expected = (claim.y - claim.adv) / claim.n - (others.y - others.adv) / others.n;
        let excess = (expected.abs() - BASELINE_SLACK).max(0.0);
        self.sum += excess * excess * claim.n * claim.n / spread;
    }
}

/// Returns the overdispersion factor: the median chi-square per key, and at least 1. If the work of all origins
/// differs, they all disagree more, and only disagreement beyond that level is suspicious.
fn dispersion(squares: &[ChiSquare]) -> f64 {
    let mut ratios: Vec<f64> = squares
        .iter()
        .filter(|square| square.keys >= DISPERSION_KEYS_MIN)
        .map(|square| square.sum / square.keys)
        .collect();
    if ratios.len() < DISPERSION_ORIGINS_MIN {
        return 1.0;
    }
    ratios.sort_by(f64::total_cmp);
    ratios[ratios.len() / 2].max(1.0)
}
