//! Volume caps: the maximum number of runs that one origin may claim for one `CellKey`.
//!
//! No node can verify how many runs a remote origin has made, but origins that serve one scope see similar
//! volumes. So a claim is capped at the count that more than a third of the origins reach. If fewer than a
//! third of the origins are dishonest, they cannot raise that quantile, so invented volume gains them
//! nothing. The median is not used, because it would cap half of the honest origins. Nor is a cap on an
//! origin's total, under which a dishonest origin would put all its runs on one signal.
//!
//! The total of each other tenant is capped too, so the number of nodes that a tenant claims does not matter.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::knowledge::signal::FactOrigin;

use crate::beliefs::regime;
use crate::facts::fact::{CellKey, ScopeId};
use crate::facts::fixed;

/// Minimum cap per origin, in Q16.16 runs: the volume that one origin can claim without support from others.
const RUNS_FLOOR: u32 = 4 << 16;

/// Minimum cap on the total of another tenant, in Q16.16 runs.
const TENANT_FLOOR: i64 = 8 << 16;

/// Minimum number of origins or tenants for their volumes to be compared.
const PEERS_MIN: usize = 4;

/// One origin's decayed sums for one `CellKey`.
#[derive(Debug, Clone, Copy)]
pub(super) struct OriginSums {
    pub(super) origin: FactOrigin,
    /// The number of runs, in Q16.16.
    pub(super) n: u32,
    /// The sum of outcomes, in Q16.16.
    pub(super) y: u32,
    /// The sum of advantages, in Q16.16.
    pub(super) adv: i64,
}

/// The group that an origin is compared with: the nodes of its tenant, identified by the tenant's number.
pub(super) type PeerGroup = u128;

/// For each `CellKey` and peer group, the cap on one origin's runs, in Q16.16. A missing key has no cap.
pub(super) type CapsByKey = BTreeMap<CellKey, Vec<(PeerGroup, u32)>>;

/// The number of origins with evidence, by scope and peer group.
pub(super) type ActiveOriginCounts = BTreeMap<(ScopeId, PeerGroup), usize>;

/// Computes the caps that result from comparing the origins within each peer group.
pub(super) fn caps_within_tenants(
    held: &BTreeMap<CellKey, Vec<OriginSums>>,
    active: &ActiveOriginCounts,
) -> CapsByKey {
    let mut bounds = CapsByKey::new();
    for (key, cells) in held {
        let mut of_key: Vec<(PeerGroup, u32)> = Vec::new();
        for claims in cells.chunk_by(|a, b| a.origin.tenant == b.origin.tenant) {
            let crowd = claims[0].origin.tenant;
            let size = active.get(&(key.scope, crowd)).copied().unwrap_or(0);
            if let Some(bound) = quorum_runs(claims.iter().map(|held| held.n).collect(), size) {
                of_key.push((crowd, bound.max(RUNS_FLOOR)));
            }
        }
        if !of_key.is_empty() {
            bounds.insert(*key, of_key);
        }
    }
    bounds
}

/// Counts the origins with evidence, by scope and peer group.
pub(super) fn count_active(held: &BTreeMap<CellKey, Vec<OriginSums>>) -> ActiveOriginCounts {
    let origins: BTreeSet<(ScopeId, FactOrigin)> = held
        .iter()
        .flat_map(|(key, cells)| cells.iter().map(|held| (key.scope, held)))
        .filter(|(_, held)| held.n > 0)
        .map(|(scope, held)| (scope, held.origin))
        .collect();
    let mut counts = ActiveOriginCounts::new();
    for (scope, origin) in origins {
        *counts.entry((scope, origin.tenant)).or_default() += 1;
    }
    counts
}

/// Returns each scope's caps for cell keys that have no evidence yet. `own` is the local tenant.
pub(super) fn caps_for_new_keys(
    active: &ActiveOriginCounts,
    own: u128,
) -> BTreeMap<ScopeId, Vec<(PeerGroup, u32)>> {
    let mut fresh: BTreeMap<ScopeId, Vec<(PeerGroup, u32)>> = BTreeMap::new();
    for ((scope, crowd), size) in active {
        if *crowd != own || *size >= PEERS_MIN {
            fresh.entry(*scope).or_default().push((*crowd, RUNS_FLOOR));
        }
    }
    fresh
}

/// Returns the run count that more than a third of a peer group reach, or `None` if the group is too small.
fn quorum_runs(mut runs: Vec<u32>, crowd: usize) -> Option<u32> {
    if crowd < PEERS_MIN {
        return None;
    }
    runs.sort_unstable_by(|a, b| b.cmp(a));
    let rank = regime::quorum(crowd) - 1;
    Some(runs.get(rank).copied().unwrap_or(0))
}

/// Tightens the caps on the origins of tenants other than `own`. Each such tenant's total runs are limited to the largest of
/// three values: the total that more than a third of the tenants reach, half of the total of `own`, and `TENANT_FLOOR`.
/// `weight` gives the trust in an origin.
pub(super) fn cap_other_tenants(
    bounds: &mut CapsByKey,
    held: &BTreeMap<CellKey, Vec<OriginSums>>,
    own: u128,
    weight: impl Fn(FactOrigin) -> i64,
) {
    for (key, cells) in held {
        let tenants: Vec<&[OriginSums]> = cells
            .chunk_by(|a, b| a.origin.tenant == b.origin.tenant)
            .collect();
        if tenants.iter().all(|tenant| tenant[0].origin.tenant == own) {
            continue;
        }
        let of_key = bounds.entry(*key).or_default();
        let sums: Vec<i64> = tenants
            .iter()
            .map(|tenant| {
                let sum = |held: &OriginSums| {
                    let bound = cap_for(of_key, held.origin.tenant);
                    i64::from(held.n.min(bound)) * weight(held.origin) / fixed::ONE
                };
                tenant.iter().map(sum).sum()
            })
            .collect();
        let of_own = tenants.iter().position(|tenant| tenant[0].origin.tenant == own);
        // Allow one foreign run per two runs of the reader's tenant, so that one other tenant has at most a
        // third of their combined weight.
        let half = of_own.map_or(0, |place| sums[place] / 2);
        let most = quorum_total(sums.clone()).max(half).max(TENANT_FLOOR);
        for (tenant, sum) in tenants.iter().zip(sums) {
            let number = tenant[0].origin.tenant;
            if number != own && sum > most {
                let level = clip_level(tenant.iter().map(|held| held.n).collect(), most);
                let bound = level.min(cap_for(of_key, number));
                of_key.retain(|(of, _)| *of != number);
                of_key.push((number, bound));
                of_key.sort_unstable();
            }
        }
    }
}

/// Returns the total that more than a third of the tenants reach, or 0 if they are too few to compare.
fn quorum_total(mut sums: Vec<i64>) -> i64 {
    if sums.len() < PEERS_MIN {
        return 0;
    }
    sums.sort_unstable_by(|a, b| b.cmp(a));
    sums[regime::quorum(sums.len()) - 1]
}

/// Looks up a peer group's cap among the caps for one `CellKey`.
pub(super) fn cap_for(of_key: &[(PeerGroup, u32)], crowd: PeerGroup) -> u32 {
    let place = of_key.iter().find(|(of, _)| *of == crowd);
    place.map_or(u32::MAX, |(_, bound)| *bound)
}

/// Returns the level at which to clip the counts so that their sum is at most `most` (water-filling).
fn clip_level(mut runs: Vec<u32>, most: i64) -> u32 {
    runs.sort_unstable();
    let mut left = most;
    for (place, runs_here) in runs.iter().enumerate() {
        let share = left / i64::try_from(runs.len() - place).unwrap_or(i64::MAX);
        if i64::from(*runs_here) > share {
            return u32::try_from(share).unwrap_or(u32::MAX);
        }
        left -= i64::from(*runs_here);
    }
    u32::MAX
}
