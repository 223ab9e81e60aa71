//! The evidence that one tenant's origins claim, arranged by `CellKey` for comparison.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::knowledge::signal::FactOrigin;

use super::bounds::{CapsByKey, OriginSums, cap_for};
use crate::beliefs::regime::{Electorate, ScopeRegimes};
use crate::facts::fact::{CellKey, ScopeId};
use crate::facts::fixed;
use crate::facts::replica::Replica;
use crate::params::Params;

/// The evidence that one origin claims for one `CellKey`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct EvidenceClaim {
    /// The origin's index in [`ClaimTable::origins`].
    pub origin: usize,
    /// Number of runs.
    pub n: f64,
    /// Sum of outcomes.
    pub y: f64,
    /// Sum of observed advantages.
    pub adv: f64,
}

/// The claims of one pool of origins, grouped by `CellKey`.
#[derive(Debug, Clone, Default)]
pub struct ClaimTable {
    origins: Vec<FactOrigin>,
    own: Option<usize>,
    rows: Vec<EvidenceClaim>,
    ends: Vec<(f64, usize)>,
}

/// The claims for one `CellKey`.
#[derive(Debug, Clone, Copy)]
pub struct CellKeyClaims<'a> {
    /// Maximum number of runs that count from any one of these claims.
    pub bound: f64,
    /// The claims, by origin.
    pub claims: &'a [EvidenceClaim],
}

impl ClaimTable {
    /// Creates an empty table for `origins`, which must be sorted. `own` is always trusted.
    pub fn new(origins: Vec<FactOrigin>, own: FactOrigin) -> Self {
        let own = origins.binary_search(&own).ok();
        Self {
            origins,
            own,
            ..Self::default()
        }
    }

    /// Returns the origins, sorted.
    pub fn origins(&self) -> &[FactOrigin] {
        &self.origins
    }

    /// Returns the index of the local origin, which is always trusted.
    pub fn own_index(&self) -> Option<usize> {
        self.own
    }

    /// Adds the claims for one more `CellKey`. No claim counts for more than `bound` runs.
    pub fn push(&mut self, bound: f64, claims: impl IntoIterator<Item = EvidenceClaim>) {
        self.rows.extend(claims);
        self.ends.push((bound, self.rows.len()));
    }

    /// Returns the claims, grouped by `CellKey`.
    pub fn keys(&self) -> impl Iterator<Item = CellKeyClaims<'_>> {
        let starts = std::iter::once(0).chain(self.ends.iter().map(|(_, end)| *end));
        starts.zip(&self.ends).map(|(start, (bound, end))| CellKeyClaims {
            bound: *bound,
            claims: &self.rows[start..*end],
        })
    }
}

/// Returns, for every `CellKey`, each origin's evidence from the current regime, sorted by origin. The regime is computed
/// from the votes of all origins, trusted or not, because trust is derived from this result.
pub(super) fn current_sums(
    replica: &Replica,
    tenant: u128,
    now: u64,
    params: &Params,
) -> BTreeMap<CellKey, Vec<OriginSums>> {
    let electorate = Electorate {
        tenant,
        trusted: |_| true,
    };
    let mut regimes: BTreeMap<ScopeId, ScopeRegimes> = BTreeMap::new();
    let mut by_key = BTreeMap::new();
    for key in replica.signal_keys() {
        let scope = regimes
            .entry(key.scope)
            .or_insert_with(|| ScopeRegimes::compute(replica, key.scope, now, params, &electorate));
        let regime = scope.regime(key.signal);
        let mut current: Vec<OriginSums> = replica
            .cells(key)
            .filter(|(_, cell)| regime.weight(cell, params) == fixed::ONE)
            .map(|(origin, cell)| {
                let sums = cell.slow_at(now, params);
                OriginSums {
                    origin,
                    n: sums.n,
                    y: sums.y,
                    adv: sums.adv,
                }
            })
            .collect();
        current.sort_unstable_by_key(|held| held.origin);
        by_key.insert(*key, current);
    }
    by_key
}

/// Subtracts the evidence of child scopes from their parents. This is needed because a run is also credited to its scope's
/// ancestors, where origins with different mixes of work would legitimately disagree.
fn without_descendants(
    replica: &Replica,
    held: &BTreeMap<CellKey, Vec<OriginSums>>,
) -> BTreeMap<CellKey, Vec<OriginSums>> {
    let mut direct = held.clone();
    let scopes: BTreeSet<ScopeId> = held.keys().map(|key| key.scope).collect();
    let parents: BTreeMap<ScopeId, ScopeId> = scopes
        .into_iter()
        .filter_map(|scope| Some((scope, ScopeId::from_path(&replica.scope_path(scope)?.parent()?))))
        .collect();
    for (key, below) in held {
        let Some(parent) = parents.get(&key.scope) else {
            continue;
        };
        let above = CellKey {
            scope: *parent,
            ..*key
        };
        let Some(above) = direct.get_mut(&above) else {
            continue;
        };
        for part in below {
            if let Ok(place) = above.binary_search_by_key(&part.origin, |whole| whole.origin) {
                let whole = &mut above[place];
                whole.n = whole.n.saturating_sub(part.n);
                whole.y = whole.y.saturating_sub(part.y).min(whole.n);
                whole.adv = whole.adv.saturating_sub(part.adv);
            }
        }
    }
    direct
}

/// Groups the claims by tenant, so that each tenant's origins are compared with each other.
pub(super) fn tables_by_tenant(
    replica: &Replica,
    held: &BTreeMap<CellKey, Vec<OriginSums>>,
    bounds: &CapsByKey,
    own: FactOrigin,
) -> Vec<ClaimTable> {
    let origins: BTreeSet<FactOrigin> = held.values().flatten().map(|held| held.origin).collect();
    let origins: Vec<FactOrigin> = origins.into_iter().collect();
    let mut pools: BTreeMap<u128, ClaimTable> = origins
        .chunk_by(|a, b| a.tenant == b.tenant)
        .map(|tenant| (tenant[0].tenant, ClaimTable::new(tenant.to_vec(), own)))
        .collect();
    for (key, cells) in without_descendants(replica, held) {
        let bounds = bounds.get(&key).map_or(&[][..], Vec::as_slice);
        // Cells are sorted by origin, so each tenant's cells are contiguous.
        for tenant in cells.chunk_by(|a, b| a.origin.tenant == b.origin.tenant) {
            let number = tenant[0].origin.tenant;
            let Some(pool) = pools.get_mut(&number) else {
                continue;
            };
            let bound = cap_for(bounds, number);
            let claims: Vec<EvidenceClaim> = tenant
                .iter()
                .filter_map(|held| {
                    Some(EvidenceClaim {
                        origin: pool.origins.binary_search(&held.origin).ok()?,
                        n: fixed::to_f64(i64::from(held.n)),
                        y: fixed::to_f64(i64::from(held.y)),
                        adv: fixed::to_f64(held.adv),
                    })
                })
                .collect();
            pool.push(fixed::to_f64(i64::from(bound)), claims);
        }
    }
    pools.into_values().collect()
}
