//! Trust: the weight of each origin's evidence, judged against the evidence of all other origins.
//!
//! A dishonest origin necessarily disagrees with the honest ones, so each origin's claims are compared, per `CellKey`, with
//! the pool of the others. An origin that deviates more than chance allows is down-weighted, and the pool is rebuilt without
//! it. This repeats for a few passes. The number of runs that an origin claims cannot be checked in this way, so it is
//! capped based on the other origins' numbers. Only claims of the current regime are compared, because honest origins that
//! lag behind a change would otherwise look dishonest.
//!
//! Each node computes trust for itself from the facts. Reputations are not gossiped, because dishonest origins would
//! gossip them too. A cap on volume alone is not enough, because it does not test whether a claim is true.

use std::collections::BTreeMap;

use anthill_contracts::knowledge::signal::FactOrigin;

use crate::facts::fact::{CellKey, ScopeId};
use crate::facts::fixed;
use crate::facts::replica::Replica;
use crate::params::Params;

mod bounds;
mod claims;
mod consistency;

pub use claims::{CellKeyClaims, ClaimTable, EvidenceClaim};
pub use consistency::{TrustVerdict, judge};

/// The local origin's trust in every origin: a weight for each, and caps on the number of runs that each may claim.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct OriginTrust {
    weights: BTreeMap<FactOrigin, i64>,
    bounds: bounds::CapsByKey,
    /// The caps, by scope, for cell keys that had no evidence when the trust was computed.
    new_key_bounds: BTreeMap<ScopeId, Vec<(bounds::PeerGroup, u32)>>,
}

impl OriginTrust {
    /// Returns full trust in every origin, without caps.
    pub const fn empty() -> Self {
        Self {
            weights: BTreeMap::new(),
            bounds: BTreeMap::new(),
            new_key_bounds: BTreeMap::new(),
        }
    }

    /// Computes how much `own` trusts each origin. The evidence of `own` itself is always trusted.
    ///
    /// An origin is judged only against the origins of its own tenant, whose runs in one scope are alike.
    /// Across tenants a deviation may be an honest difference, so other tenants' evidence is only capped: by
    /// volume here, and by [`crate::beliefs::heterogeneity::caps`].
    pub fn compute(replica: &Replica, own: FactOrigin, now: u64, params: &Params) -> Self {
        let held = claims::current_sums(replica, own.tenant, now, params);
        let active = bounds::count_active(&held);
        let mut bounds = bounds::caps_within_tenants(&held, &active);
        let mut weights = BTreeMap::new();
        for pool in claims::tables_by_tenant(replica, &held, &bounds, own) {
            let verdicts = judge(&pool, params);
            weights.extend(
                pool.origins()
                    .iter()
                    .zip(verdicts)
                    .map(|(origin, verdict)| (*origin, fixed::from_f64(verdict.weight))),
            );
        }
        weights.insert(own, fixed::ONE);
        let weight = |origin: FactOrigin| weights.get(&origin).copied().unwrap_or(fixed::ONE);
        bounds::cap_other_tenants(&mut bounds, &held, own.tenant, weight);
        let new_key_bounds = bounds::caps_for_new_keys(&active, own.tenant);
        Self {
            weights,
            bounds,
            new_key_bounds,
        }
    }

    /// Returns the weight of each origin that has evidence, in Q16.16.
    pub const fn weights(&self) -> &BTreeMap<FactOrigin, i64> {
        &self.weights
    }

    /// Returns the caps on the number of runs that one origin may claim for a `CellKey`.
    pub fn volume_cap(&self, key: &CellKey) -> VolumeCap<'_> {
        let of_key = self
            .bounds
            .get(key)
            .or_else(|| self.new_key_bounds.get(&key.scope));
        VolumeCap(of_key.map_or(&[], Vec::as_slice))
    }
}

/// Caps the number of runs that one origin may claim for one `CellKey`, in Q16.16. The cap depends on the origin's tenant.
/// It does not apply to the local origin's claims.
#[derive(Debug, Clone, Copy)]
pub struct VolumeCap<'a>(&'a [(bounds::PeerGroup, u32)]);

impl VolumeCap<'_> {
    /// Returns the fraction that counts of an origin's `n` claimed runs. `n` and the result are in Q16.16.
    pub fn share(self, origin: FactOrigin, n: u32) -> i64 {
        if self.0.is_empty() {
            return fixed::ONE;
        }
        let bound = bounds::cap_for(self.0, origin.tenant);
        if n <= bound {
            fixed::ONE
        } else {
            i64::from(bound) * fixed::ONE / i64::from(n)
        }
    }
}

/// Returns the weight of each origin that has evidence, in Q16.16. The weight of `own` is 1. See
/// `OriginTrust::compute`.
pub fn weights(replica: &Replica, own: FactOrigin, now: u64, params: &Params) -> BTreeMap<FactOrigin, i64> {
    OriginTrust::compute(replica, own, now, params).weights
}

#[cfg(test)]
mod tests;
