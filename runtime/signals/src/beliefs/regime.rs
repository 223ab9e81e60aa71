//! Regimes: event-driven forgetting for signals whose value has drifted.
//!
//! Constant forgetting is costly while nothing changes, and slow when something does. So each origin compares a signal's
//! recent results with its earlier ones, and votes for a new regime of that signal if the difference is significant. The
//! effective regime is the highest one that more than a third of the scope's trusted, active origins have voted for. Neither
//! a few false alarms nor dishonest nodes can thus make the fleet forget, and another tenant cannot win a vote for the local
//! tenant, however many nodes it claims. One signal's drift affects only that signal. A change of the whole scope is voted
//! on separately, under an ID that represents the scope. Once that vote passes, the evidence of all the scope's signals is
//! discounted.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::FactOrigin;

use crate::facts::fact::{EvidenceCell, EvidenceSums, ScopeId};
use crate::facts::fixed;
use crate::facts::replica::Replica;
use crate::params::Params;

/// The current regime of a signal. Evidence from earlier regimes is discounted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Regime {
    /// The number of times that the signal itself has drifted.
    pub drifts: u8,
    /// The number of times that the signal's whole scope has changed.
    pub era: u8,
}

impl Regime {
    /// Returns the weight of a cell in this regime, in Q16.16.
    pub fn weight(self, cell: &EvidenceCell, params: &Params) -> i64 {
        if self.drifts > cell.regime {
            return 0;
        }
        if self.era <= cell.era {
            return fixed::ONE;
        }
        fixed::from_f64(params.sibling_keep.powi(i32::from(self.era - cell.era)))
    }

    /// Whether a cell is from an earlier regime.
    pub const fn supersedes(self, cell: &EvidenceCell) -> bool {
        self.drifts > cell.regime || self.era > cell.era
    }

    /// Discounts a cell that belongs to an earlier regime. Its older runs are weighted by [`Regime::weight`]. Its recent
    /// runs are weighted by how poorly the older ones predicted them.
    ///
    /// For about one fast half-life after a change, most recent runs still predate the change. Counting them fully would
    /// keep supporting the signal that just failed, especially if the change was detected early. Dropping them would make
    /// the fleet retry what it has just seen fail, which takes longer than the detection.
    #[must_use]
    pub fn discount(self, cell: EvidenceCell, params: &Params) -> EvidenceCell {
        let keep = self.weight(&cell, params);
        // Saturate, because an origin can claim any values here.
        let earlier = EvidenceSums {
            n: cell.slow.n.saturating_sub(cell.fast.n),
            y: cell.slow.y.saturating_sub(cell.fast.y),
            adv: cell.slow.adv.saturating_sub(cell.fast.adv),
        };
        let part = |sum: u32| u32::try_from(i64::from(sum) * keep / fixed::ONE).unwrap_or(u32::MAX);
        let fast = weight_by_surprise(cell.fast, earlier);
        EvidenceCell {
            slow: EvidenceSums {
                n: fast.n.saturating_add(part(earlier.n)),
                y: fast.y.saturating_add(part(earlier.y)),
                adv: fast
                    .adv
                    .saturating_add(earlier.adv.saturating_mul(keep) / fixed::ONE),
            },
            fast,
            regime: cell.regime.max(self.drifts),
            era: cell.era.max(self.era),
            ..cell
        }
    }
}

/// Weights the recent runs by how surprising they are. A success is weighted by the earlier failure rate, and a failure by
/// the earlier success rate. Returns the runs unchanged if there are no earlier ones.
fn weight_by_surprise(late: EvidenceSums, earlier: EvidenceSums) -> EvidenceSums {
    if earlier.n == 0 {
        return late;
    }
    let [runs, good, late_runs, late_good] =
        [earlier.n, earlier.y, late.n, late.y].map(|sum| fixed::to_f64(sum.into()));
    // Laplace smoothing. The result is capped because a remote origin may claim more successes than runs.
    let mean = ((good + 1.0) / (runs + 2.0)).min(1.0);
    let y = late_good * (1.0 - mean);
    let n = y + (late_runs - late_good).max(0.0) * mean;
    // The mean outcome of the earlier runs, minus the signal's advantage.
    let without = (good - fixed::to_f64(earlier.adv)) / runs;
    let sum = |value: f64| u32::try_from(fixed::from_f64(value)).unwrap_or(u32::MAX);
    EvidenceSums {
        n: sum(n),
        y: sum(y),
        adv: fixed::from_f64((y - n * without).clamp(-n, n)),
    }
}

/// The regimes of one scope.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ScopeRegimes {
    /// The number of drifts of each signal that has drifted.
    drifted: BTreeMap<SignalId, u8>,
    era: u8,
}

/// Returns the number of votes that a new regime needs: more than a third of `active`.
pub const fn quorum(active: usize) -> usize {
    active / 3 + 1
}

/// Whether the `voters` among a scope's `active` origins form a quorum from the perspective of the tenant `own`.
///
/// If `own` is active in the scope, the quorum is more than a third of that tenant's nodes, and each other tenant
/// contributes at most a third of the quorum, however many nodes it claims. Otherwise each tenant has one vote, which counts
/// if more than a third of its nodes have voted.
pub fn has_quorum(own: u128, voters: &BTreeSet<FactOrigin>, active: &BTreeSet<FactOrigin>) -> bool {
    // (voters, active origins) by tenant.
    let mut seats: BTreeMap<u128, (usize, usize)> = BTreeMap::new();
    for origin in active {
        let seat = seats.entry(origin.tenant).or_default();
        seat.0 += usize::from(voters.contains(origin));
        seat.1 += 1;
    }
    let Some((own_votes, own_nodes)) = seats.remove(&own) else {
        let raised = seats.values().filter(|(votes, nodes)| *votes >= quorum(*nodes));
        return !seats.is_empty() && raised.count() >= quorum(seats.len());
    };
    let needed = quorum(own_nodes);
    let others: usize = seats.values().map(|(votes, _)| (*votes).min(needed / 3)).sum();
    own_votes + others >= needed
}

/// The origins whose votes count from one tenant's perspective.
#[derive(Debug, Clone, Copy)]
pub struct Electorate<F> {
    /// The local tenant. If it is active in a scope, its nodes define the quorum; see [`has_quorum`].
    pub tenant: u128,
    /// Returns whether an origin may vote.
    pub trusted: F,
}

impl ScopeRegimes {
    /// Computes a scope's regimes from the votes of its trusted, active origins.
    pub fn compute(
        replica: &Replica,
        scope: ScopeId,
        now: u64,
        params: &Params,
        electorate: &Electorate<impl Fn(FactOrigin) -> bool>,
    ) -> Self {
        let Some((votes, active)) = collect_votes(replica, scope, now, params, &electorate.trusted) else {
            return Self::default();
        };
        Self::from_votes(&votes, scope, |voters| {
            has_quorum(electorate.tenant, voters, &active)
        })
    }

    /// Computes a scope's regimes as if two votes were a quorum in a fleet of any size.
    #[cfg(test)]
    pub fn with_quorum_of_two(
        replica: &Replica,
        scope: ScopeId,
        now: u64,
        params: &Params,
        trusted: impl Fn(FactOrigin) -> bool,
    ) -> Self {
        let Some((votes, _)) = collect_votes(replica, scope, now, params, trusted) else {
            return Self::default();
        };
        Self::from_votes(&votes, scope, |voters| voters.len() >= 2)
    }

    /// Counts the votes. A vote for a regime also counts for lower ones. Each signal gets the highest regime with a quorum.
    fn from_votes(
        votes: &VotesBySignal,
        scope: ScopeId,
        carries: impl Fn(&BTreeSet<FactOrigin>) -> bool,
    ) -> Self {
        let mut drifted: BTreeMap<SignalId, u8> = votes
            .iter()
            .filter_map(|(signal, votes)| {
                let mut falling = votes.clone();
                falling.sort_unstable_by(|left, right| right.cmp(left));
                let mut so_far = BTreeSet::new();
                let of_level = falling.chunk_by(|left, right| left.0 == right.0);
                let mut enough = of_level.filter_map(|level| {
                    so_far.extend(level.iter().map(|(_, origin)| *origin));
                    carries(&so_far).then_some(level[0].0)
                });
                let regime = enough.next()?;
                (regime > 0).then_some((*signal, regime))
            })
            .collect();
        let era = drifted.remove(&scope_change_id(scope)).unwrap_or_default();
        Self { drifted, era }
    }

    /// Returns the regimes as if `votes` had also reached the quorum.
    #[must_use]
    pub fn assuming_passed(mut self, scope: ScopeId, votes: &[(SignalId, u8)]) -> Self {
        let turn = scope_change_id(scope);
        for (voted, regime) in votes {
            let known = if *voted == turn {
                &mut self.era
            } else {
                self.drifted.entry(*voted).or_default()
            };
            *known = (*known).max(*regime);
        }
        self
    }

    /// Whether neither the scope nor any of its signals has ever drifted.
    pub fn is_stable(&self) -> bool {
        self.drifted.is_empty() && self.era == 0
    }

    /// Returns the number of times that the whole scope has changed.
    pub const fn era(&self) -> u8 {
        self.era
    }

    /// Returns the signals that have drifted, in ID order.
    pub fn drifted_signals(&self) -> impl Iterator<Item = SignalId> {
        self.drifted.keys().copied()
    }

    /// Returns the regime of one signal.
    pub fn regime(&self, signal: SignalId) -> Regime {
        let drifts = self.drifted.get(&signal).copied().unwrap_or_default();
        Regime {
            drifts,
            era: self.era,
        }
    }
}

/// Returns the pseudo signal ID that represents a whole scope in votes. A new regime for this ID means that the scope has
/// changed.
pub fn scope_change_id(scope: ScopeId) -> SignalId {
    SignalId::of_parts(&[b"turn of a scope", &scope.0.to_le_bytes()])
}

/// The (regime, voter) pairs for each signal.
type VotesBySignal = BTreeMap<SignalId, Vec<(u8, FactOrigin)>>;

/// Returns the votes of a scope's trusted, active origins, and the set of these origins. Returns `None` if no origin
/// has voted.
fn collect_votes(
    replica: &Replica,
    scope: ScopeId,
    now: u64,
    params: &Params,
    trusted: impl Fn(FactOrigin) -> bool,
) -> Option<(VotesBySignal, BTreeSet<FactOrigin>)> {
    let cells = replica.scope_cells(scope);
    // Fast path: this runs before every use, and scopes rarely have votes.
    if cells.clone().all(|(_, cell)| cell.votes.is_empty()) {
        return None;
    }
    let mut votes = VotesBySignal::new();
    let mut active = BTreeSet::new();
    for (origin, cell) in cells {
        let runs = i64::from(cell.slow_at(now, params).n);
        if runs * 2 < fixed::ONE || !trusted(*origin) {
            continue;
        }
        active.insert(*origin);
        for (signal, regime) in &cell.votes {
            votes.entry(*signal).or_default().push((*regime, *origin));
        }
    }
    Some((votes, active))
}
