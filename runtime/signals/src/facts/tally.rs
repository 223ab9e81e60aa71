//! Tallies: one origin's exact counts of the scored runs in one scope, by group and period.
//!
//! A tally is an extension fact, which older releases forward unread. Its scores appear only in reports, and
//! are never evidence for a choice. Its periods start at one minute and are merged into longer ones as it
//! grows, so that a short first trial already shows a curve and a month still fits in one fact.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::fact::{ExtensionFact, ScopeId, TALLY_KIND};

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;

/// The period lengths. Each divides the next, so periods merge exactly.
const PERIODS_MS: [u64; 6] = [
    MINUTE_MS,
    5 * MINUTE_MS,
    15 * MINUTE_MS,
    HOUR_MS,
    6 * HOUR_MS,
    DAY_MS,
];

/// Maximum number of periods in a tally, and the number of days that it covers.
const PERIODS_MAX: u64 = 30;

/// Sums over the runs of one group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GroupSums {
    /// Number of runs.
    pub runs: u64,
    /// The sum of the scores, in thousandths.
    pub score_milli: u64,
    /// The total tokens of the lessons shown.
    pub tokens: u64,
}

/// Sums over the runs of both groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RunSums {
    pub treated: GroupSums,
    pub control: GroupSums,
}

/// One run's contribution to a tally.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScoredRun {
    /// The tenant's numeric ID.
    pub tenant: u128,
    /// The kind of task.
    pub scope: ScopeId,
    /// The time at which the run was shown its lessons.
    pub started: u64,
    /// The time at which its outcome was counted.
    pub counted: u64,
    /// The amounts to add.
    pub sums: RunSums,
}

/// One origin's scored runs in one scope, by period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunTally {
    /// The time of the first counted outcome. Earlier outcomes were never added, so they must not be
    /// subtracted.
    pub since: u64,
    pub period_ms: u64,
    /// The sums by the start of their period.
    pub periods: BTreeMap<u64, RunSums>,
}

impl RunSums {
    /// Adds other runs.
    pub fn add(&mut self, other: Self) {
        self.combine(other, u64::saturating_add);
    }

    /// Returns the number of runs in both groups.
    pub const fn runs(&self) -> u64 {
        self.treated.runs.saturating_add(self.control.runs)
    }

    fn combine(&mut self, other: Self, operation: fn(u64, u64) -> u64) {
        for (sums, part) in [
            (&mut self.treated, other.treated),
            (&mut self.control, other.control),
        ] {
            sums.runs = operation(sums.runs, part.runs);
            sums.score_milli =
                operation(sums.score_milli, part.score_milli).min(sums.runs.saturating_mul(1000));
            sums.tokens = operation(sums.tokens, part.tokens);
        }
    }
}

impl RunTally {
    /// Returns an empty tally.
    pub const fn new(now: u64) -> Self {
        Self {
            since: now,
            period_ms: MINUTE_MS,
            periods: BTreeMap::new(),
        }
    }

    /// Decodes a fact, if it is a valid tally.
    pub fn from_fact(fact: &ExtensionFact) -> Option<Self> {
        let tally: Self = rmp_serde::from_slice(&fact.content).ok()?;
        let is_past = tally.periods.keys().all(|start| *start <= fact.at);
        (fact.kind == TALLY_KIND && is_past && PERIODS_MS.contains(&tally.period_ms)).then_some(tally)
    }

    /// Returns the scope of a tally fact.
    pub fn fact_scope(fact: &ExtensionFact) -> Option<ScopeId> {
        Some(ScopeId(u64::from_be_bytes(*fact.key.first_chunk()?)))
    }

    /// Encodes the tally of a scope.
    pub fn to_fact(&self, scope: ScopeId) -> ExtensionFact {
        ExtensionFact {
            kind: TALLY_KIND,
            at: self.since,
            about: None,
            key: scope.0.to_be_bytes().to_vec(),
            content: rmp_serde::to_vec(self).expect("integers can be encoded"),
        }
    }

    /// Adds runs to the period in which they started.
    pub fn add(&mut self, started: u64, sums: RunSums, now: u64) {
        self.periods
            .entry(started - started % self.period_ms)
            .or_default()
            .add(sums);
        self.expire(now);
        for longer in PERIODS_MS {
            if longer > self.period_ms && self.periods.len() as u64 > PERIODS_MAX {
                self.period_ms = longer;
                for (start, sums) in std::mem::take(&mut self.periods) {
                    self.periods.entry(start - start % longer).or_default().add(sums);
                }
            }
        }
    }

    /// Subtracts the runs of `part`. If `part` started before this tally, its periods that start before `self.since` are
    /// skipped, because their runs may never have been added here.
    pub fn subtract(&mut self, part: &Self) {
        let first = if part.since < self.since { self.since } else { 0 };
        for (start, sums) in part.periods.range(first..) {
            if part.period_ms <= self.period_ms
                && let Some(period) = self.periods.get_mut(&(start - start % self.period_ms))
            {
                period.combine(*sums, u64::saturating_sub);
            }
        }
    }

    /// Drops the periods that are too old or have no runs.
    pub fn expire(&mut self, now: u64) {
        self.periods
            .retain(|start, sums| start / DAY_MS + PERIODS_MAX > now / DAY_MS && sums.runs() > 0);
    }
}
