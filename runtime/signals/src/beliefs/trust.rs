//! Trust: the weight of each origin's evidence, judged against the evidence of all other origins.
//!
//! A dishonest origin must disagree with the honest ones. So each origin's claims are compared, key by key, with the
//! pool of the others. An origin that deviates more than chance allows is down-weighted, and the pool is rebuilt
//! without it, for a few passes. The claimed volume cannot be checked in this way, so it is capped by the volume of
//! other origins. Only claims of the current regime are compared, because honest origins that lag behind a change would
//! otherwise look dishonest.
//!
//! Each node computes trust for itself from the facts. Reputations are not gossiped, because dishonest origins would
//! gossip them too. A cap on volume alone is not enough, because it does not test whether a claim is true.

use std::collections::BTreeMap;

use anthill_contracts::knowledge::signal::Origin;

use crate::facts::fact::{CellKey, ScopeId};
use crate::facts::fixed;
use crate::facts::replica::Replica;
use crate::params::Params;

mod bounds;
mod claims;
mod consistency;

pub use claims::{Claim, Claims, KeyClaims};
pub use consistency::{Verdict, judge};

/// One reader's trust in each origin: its weight, and the caps on its claimed runs.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Trust {
    weights: BTreeMap<Origin, i64>,
    bounds: bounds::Bounds,
    /// The caps for keys that had no evidence yet, by scope.
    fresh: BTreeMap<ScopeId, Vec<(bounds::Crowd, u32)>>,
}

impl Trust {
    /// Returns full trust in every origin, without caps.
    pub const fn blank() -> Self {
        Self {
            weights: BTreeMap::new(),
            bounds: BTreeMap::new(),
            fresh: BTreeMap::new(),
        }
    }

    /// Computes the trust of the reader `own`, whose own evidence is always trusted.
    ///
    /// An origin is judged only against the origins of its tenant, for which the runs of one scope are alike. Across
    /// tenants a deviation may be an honest difference, so such evidence is only capped: here by volume, and by
    /// [`crate::beliefs::heterogeneity::caps`].
    pub fn of(replica: &Replica, own: Origin, now: u64, params: &Params) -> Self {
        let held = claims::held(replica, own.tenant, now, params);
        let active = bounds::active(&held);
        let mut bounds = bounds::within(&held, &active);
        let mut weights = BTreeMap::new();
        for pool in claims::pools(replica, &held, &bounds, own) {
            let verdicts = judge(&pool, params);
            weights.extend(
                pool.origins()
                    .iter()
                    .zip(verdicts)
                    .map(|(origin, verdict)| (*origin, fixed::from_f64(verdict.weight))),
            );
        }
        weights.insert(own, fixed::ONE);
        let weight = |origin: Origin| weights.get(&origin).copied().unwrap_or(fixed::ONE);
        bounds::across(&mut bounds, &held, own.tenant, weight);
        let fresh = bounds::fresh(&active, own.tenant);
        Self {
            weights,
            bounds,
            fresh,
        }
    }

    /// Returns the weight of each origin that has evidence, in Q16.16.
    pub const fn weights(&self) -> &BTreeMap<Origin, i64> {
        &self.weights
    }

    /// Returns the caps on one origin's claimed runs at a key.
    pub fn bound(&self, key: &CellKey) -> Bound<'_> {
        let of_key = self.bounds.get(key).or_else(|| self.fresh.get(&key.scope));
        Bound(of_key.map_or(&[], Vec::as_slice))
    }
}

/// The maximum number of runs that one origin's claim counts for at one key, in Q16.16, by the origin's tenant. It does
/// not apply to the reader's own claims.
#[derive(Debug, Clone, Copy)]
pub struct Bound<'a>(&'a [(bounds::Crowd, u32)]);

impl Bound<'_> {
    /// Returns the share of a claim of `n` runs that counts. Both are in Q16.16.
    pub fn share(self, origin: Origin, n: u32) -> i64 {
        if self.0.is_empty() {
            return fixed::ONE;
        }
        let bound = bounds::bound_in(self.0, origin.tenant);
        if n <= bound {
            fixed::ONE
        } else {
            i64::from(bound) * fixed::ONE / i64::from(n)
        }
    }
}

/// Returns the weight of each origin that has evidence, in Q16.16. The weight of `own` is 1. See [`Trust::of`].
pub fn weights(replica: &Replica, own: Origin, now: u64, params: &Params) -> BTreeMap<Origin, i64> {
    Trust::of(replica, own, now, params).weights
}

#[cfg(test)]
mod tests;
