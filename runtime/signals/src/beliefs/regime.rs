//! The regime: an event-driven loss of memory for signals whose worth has changed.
//!
//! Constant forgetting is dear while nothing changes and slow when something does. So each origin compares what a
//! signal has done of late with what it did before; where they differ too much to be chance, it votes for a new regime
//! of that signal. The effective regime is a rank among the votes of the trusted origins that are active in the scope,
//! more than a third of them, so neither a few false alarms nor liars can make the fleet forget; and however many nodes
//! another tenant claims to have, they cannot carry a vote for the reader's own. One broken signal is a matter of its
//! own. Whether the scope has turned with it is voted for apart, under an id that stands for the scope as a whole, and
//! once that is carried its siblings' evidence is cut, too.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::Origin;

use crate::facts::fact::{Cell, ScopeId, Sums};
use crate::facts::fixed;
use crate::facts::replica::Replica;
use crate::params::Params;

/// Which evidence of a signal is of today. Older evidence counts less.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Regime {
    /// How often the signal itself has broken.
    pub own: u8,
    /// How often the scope around it has turned.
    pub era: u8,
}

impl Regime {
    /// What an entry is worth in this regime, Q16.16.
    pub fn keep(self, cell: &Cell, params: &Params) -> i64 {
        if self.own > cell.regime {
            return 0;
        }
        if self.era <= cell.era {
            return fixed::ONE;
        }
        fixed::from_f64(params.sibling_keep.powi(i32::from(self.era - cell.era)))
    }

    /// Whether an entry is of an earlier regime.
    pub const fn is_past(self, cell: &Cell) -> bool {
        self.own > cell.regime || self.era > cell.era
    }

    /// An entry of an earlier regime as it counts in this one: earlier runs are worth what [`Regime::keep`] says, and late
    /// ones as much as earlier ones did not foretell how they came out.
    ///
    /// For about a fast half-life after a change, most late runs are from before it. Rejected: to keep them whole; the
    /// sooner a change is seen, the longer they speak for what has just failed. And to keep nothing: then the fleet has to
    /// try anew what it has just seen fail, and that costs more rounds than to see it.
    #[must_use]
    pub fn cut(self, cell: Cell, params: &Params) -> Cell {
        let keep = self.keep(&cell, params);
        // Any origin may claim any number here.
        let earlier = Sums {
            n: cell.slow.n.saturating_sub(cell.fast.n),
            y: cell.slow.y.saturating_sub(cell.fast.y),
            adv: cell.slow.adv.saturating_sub(cell.fast.adv),
        };
        let part = |sum: u32| u32::try_from(i64::from(sum) * keep / fixed::ONE).unwrap_or(u32::MAX);
        let fast = unforeseen(cell.fast, earlier);
        Cell {
            slow: Sums {
                n: fast.n.saturating_add(part(earlier.n)),
                y: fast.y.saturating_add(part(earlier.y)),
                adv: fast
                    .adv
                    .saturating_add(earlier.adv.saturating_mul(keep) / fixed::ONE),
            },
            fast,
            regime: cell.regime.max(self.own),
            era: cell.era.max(self.era),
            ..cell
        }
    }
}

/// Late runs, a success counted by the share of earlier runs that failed, and a failure by the share of those that
/// succeeded; all of them where nothing is earlier.
fn unforeseen(late: Sums, earlier: Sums) -> Sums {
    if earlier.n == 0 {
        return late;
    }
    let [runs, good, late_runs, late_good] =
        [earlier.n, earlier.y, late.n, late.y].map(|sum| fixed::to_f64(sum.into()));
    // Two imagined runs keep the mean off the ends. Another origin may claim more successes than runs.
    let mean = ((good + 1.0) / (runs + 2.0)).min(1.0);
    let y = late_good * (1.0 - mean);
    let n = y + (late_runs - late_good).max(0.0) * mean;
    // What earlier runs yielded beyond what the signal added.
    let without = (good - fixed::to_f64(earlier.adv)) / runs;
    let sum = |value: f64| u32::try_from(fixed::from_f64(value)).unwrap_or(u32::MAX);
    Sums {
        n: sum(n),
        y: sum(y),
        adv: fixed::from_f64((y - n * without).clamp(-n, n)),
    }
}

/// The regimes of one scope.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ScopeRegimes {
    /// Signals that have broken, and how often.
    broken: BTreeMap<SignalId, u8>,
    era: u8,
}

/// How many votes a new regime needs where this many origins are active: more than a third.
pub const fn quorum(active: usize) -> usize {
    active / 3 + 1
}

/// Whether the voters among the active origins of a scope are enough for a reader of tenant `own`: more than a third.
///
/// Where the reader's own tenant works, its nodes are the measure, and all the nodes of another tenant together add at
/// most a third of the quorum, however many it claims to have. Where it does not, each tenant has one voice, which it
/// raises when more than a third of its nodes do.
pub fn carries(own: u128, voters: &BTreeSet<Origin>, active: &BTreeSet<Origin>) -> bool {
    // By tenant: how many vote, and how many might.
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

/// Whose votes count, for a reader of one tenant.
#[derive(Debug, Clone, Copy)]
pub struct Electorate<F> {
    /// The reader's tenant. Its own nodes are the measure where it works; see [`carries`].
    pub tenant: u128,
    /// Who has a say at all.
    pub trusted: F,
}

impl ScopeRegimes {
    /// The regimes of a scope by the votes of those who are trusted and active in it.
    pub fn of(
        replica: &Replica,
        scope: ScopeId,
        now: u64,
        params: &Params,
        electorate: &Electorate<impl Fn(Origin) -> bool>,
    ) -> Self {
        let Some((votes, active)) = votes(replica, scope, now, params, &electorate.trusted) else {
            return Self::default();
        };
        Self::counted(&votes, scope, |voters| {
            carries(electorate.tenant, voters, &active)
        })
    }

    /// The regimes of a scope if two votes were enough, however many there are.
    #[cfg(test)]
    pub fn with_quorum_of_two(
        replica: &Replica,
        scope: ScopeId,
        now: u64,
        params: &Params,
        trusted: impl Fn(Origin) -> bool,
    ) -> Self {
        let Some((votes, _)) = votes(replica, scope, now, params, trusted) else {
            return Self::default();
        };
        Self::counted(&votes, scope, |voters| voters.len() >= 2)
    }

    /// The regimes that are carried: for each signal the largest whose voters, with those for a larger one, are enough.
    fn counted(votes: &Votes, scope: ScopeId, carries: impl Fn(&BTreeSet<Origin>) -> bool) -> Self {
        let mut broken: BTreeMap<SignalId, u8> = votes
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
        let era = broken.remove(&turn_of(scope)).unwrap_or_default();
        Self { broken, era }
    }

    /// The same where these votes are taken for carried as well.
    #[must_use]
    pub fn acting_on(mut self, scope: ScopeId, votes: &[(SignalId, u8)]) -> Self {
        let turn = turn_of(scope);
        for (voted, regime) in votes {
            let known = if *voted == turn {
                &mut self.era
            } else {
                self.broken.entry(*voted).or_default()
            };
            *known = (*known).max(*regime);
        }
        self
    }

    /// Whether nothing has ever broken here.
    pub fn is_calm(&self) -> bool {
        self.broken.is_empty() && self.era == 0
    }

    /// How often the scope has turned.
    pub const fn era(&self) -> u8 {
        self.era
    }

    /// The signals that have broken, by id.
    pub fn broken(&self) -> impl Iterator<Item = SignalId> {
        self.broken.keys().copied()
    }

    /// The regime of one signal.
    pub fn of_signal(&self, signal: SignalId) -> Regime {
        let own = self.broken.get(&signal).copied().unwrap_or_default();
        Regime { own, era: self.era }
    }
}

/// What stands in votes for a scope as a whole: a new regime of it says that the scope has turned.
pub fn turn_of(scope: ScopeId) -> SignalId {
    SignalId::of_parts(&[b"turn of a scope", &scope.0.to_le_bytes()])
}

/// Of each signal the regimes that are voted for, and by whom.
type Votes = BTreeMap<SignalId, Vec<(u8, Origin)>>;

/// The votes of a scope's trusted and active origins, and all such origins; `None` where no origin has voted.
fn votes(
    replica: &Replica,
    scope: ScopeId,
    now: u64,
    params: &Params,
    trusted: impl Fn(Origin) -> bool,
) -> Option<(Votes, BTreeSet<Origin>)> {
    let cells = replica.scope_cells(scope);
    // Most scopes are calm, and this is asked before every use.
    if cells.clone().all(|(_, cell)| cell.votes.is_empty()) {
        return None;
    }
    let mut votes = Votes::new();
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
