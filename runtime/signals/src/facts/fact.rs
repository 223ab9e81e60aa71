//! The replicated facts. They record observations, never conclusions.
//!
//! Each entry is a single-writer register: only its origin writes it, each write raises its stamp, and the larger stamp
//! wins. Taking the maximum of totally ordered values is commutative, associative and idempotent. A map of such
//! entries, merged key by key, is therefore a state-based CRDT.

use std::fmt;

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{BundleClass, FactOrigin, Signal};
use serde::{Deserialize, Serialize};

use crate::facts::fixed::{self, Decay};
use crate::params::Params;

mod extension;

pub(crate) use extension::is_extension_kind;
pub use extension::{
    EXTENSION_CONTENT_BYTES_MAX, EXTENSION_KEY_BYTES_MAX, ExtensionFact, ExtensionId, PIN_KIND, TALLY_KIND,
};

/// The first of the node IDs that the format reserves for zones, which are groups of nodes that would publish aggregated
/// evidence. Node IDs are hashes or small integers, so none falls into this range by chance.
pub const RESERVED_NODES_START: u64 = 0xffff_ffff_0000_0000;

/// Returns whether an origin is in the reserved range. Its facts can be decoded and stored, but peers reject them.
pub const fn is_reserved(origin: FactOrigin) -> bool {
    origin.node >= RESERVED_NODES_START
}

/// The ID of a scope: a hash of its path. The path itself is replicated once, as a separate fact.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ScopeId(pub u64);

impl ScopeId {
    /// A pseudo scope for the evidence that compares runs with and without a lesson, on tasks that the lesson matched.
    /// No scope path has this ID.
    pub const MATCHED: Self = Self(1);

    /// Like [`Self::MATCHED`], but for tasks that the lesson did not match.
    pub const UNMATCHED: Self = Self(2);

    /// Returns the ID of a path.
    pub fn from_path(path: &ScopePath) -> Self {
        Self::from_path_str(path.as_str())
    }

    /// Returns the ID of the path's first level, which identifies its scope tree.
    pub fn for_tree(path: &ScopePath) -> Self {
        let path = path.as_str();
        Self::from_path_str(path.split_once('/').map_or(path, |(top, _)| top))
    }

    fn from_path_str(path: &str) -> Self {
        let hash = *blake3::hash(path.as_bytes()).as_bytes();
        let (head, _) = hash.split_first_chunk().expect("a hash has 32 bytes");
        Self(u64::from_le_bytes(*head))
    }
}

impl fmt::Display for ScopeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The key of evidence: one signal, used in one scope, by one class of bundles.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CellKey {
    pub signal: SignalId,
    /// The scope of the runs.
    pub scope: ScopeId,
    /// The bundle class of the runs.
    pub bundle: BundleClass,
}

/// The logical timestamp that orders the values of an entry. Stamps compare by incarnation, then by sequence number. The
/// sequence number also serves as the origin's version when other nodes request missing facts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Stamp {
    /// The incarnation. It increases when the origin has lost its sequence number, and is never reused.
    pub inc: u32,
    /// The sequence number. It increases with every write of the origin, across all its entries.
    pub seq: u64,
}

/// The sums over a set of runs, in Q16.16.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct EvidenceSums {
    /// The number of runs.
    pub n: u32,
    /// The sum of outcomes, each from 0 to 1.
    pub y: u32,
    /// The sum of advantages: how much each run exceeded the outcome expected without the signal.
    pub adv: i64,
}

impl EvidenceSums {
    /// No runs.
    pub const NONE: Self = Self { n: 0, y: 0, adv: 0 };

    /// Returns the sums after `decay`.
    #[must_use]
    pub const fn decayed(self, decay: Decay) -> Self {
        Self {
            n: decay.apply_u32(self.n),
            y: decay.apply_u32(self.y),
            adv: decay.apply(self.adv),
        }
    }

    /// Returns the sums with one run added, whose values are in Q16.16. A debiased outcome may be outside the
    /// range from 0 to 1, so the sum of outcomes is clamped between zero and the number of runs.
    #[must_use]
    pub fn with_run(self, y: i64, adv: i64) -> Self {
        let n = self.n.saturating_add(1 << 16);
        let sum = (i64::from(self.y) + y).clamp(0, i64::from(n));
        Self {
            n,
            y: u32::try_from(sum).unwrap_or(u32::MAX),
            adv: self.adv.saturating_add(adv),
        }
    }

    /// Adds a run with a fractional weight.
    #[must_use]
    pub fn with_weighted_run(self, weight: f64, y: f64, adv: f64) -> Self {
        let [n, y, adv] = [1.0, y, adv].map(|value| fixed::from_f64(weight * value));
        Self::clamped(
            i64::from(self.n) + n,
            i64::from(self.y) + y,
            self.adv.saturating_add(adv),
        )
    }

    /// Adds a weighted run to exponentially weighted sums, which cover about the last five runs.
    #[must_use]
    pub fn with_recent_run(self, weight: f64, y: f64, adv: f64) -> Self {
        self.scaled(1.0 - weight / 5.0).with_weighted_run(weight, y, adv)
    }

    /// Multiplies the sums by a factor from 0 to 1.
    #[must_use]
    pub fn scaled(self, factor: f64) -> Self {
        let [n, y, adv] =
            [self.n.into(), self.y.into(), self.adv].map(|sum| fixed::from_f64(factor * fixed::to_f64(sum)));
        Self::clamped(n, y, adv)
    }

    fn clamped(n: i64, y: i64, adv: i64) -> Self {
        let [n, y] = [n, y.clamp(0, n)].map(|sum| u32::try_from(sum).unwrap_or(u32::MAX));
        Self { n, y, adv }
    }

    /// Subtracts `runs`. Returns zero sums if no runs remain. That can happen if a regime change has already discounted
    /// these sums below `runs`.
    #[must_use]
    pub fn without(self, runs: Self) -> Self {
        match self.n.saturating_sub(runs.n) {
            0 => Self::NONE,
            n => Self {
                n,
                y: self.y.saturating_sub(runs.y).min(n),
                adv: (self.adv - runs.adv).clamp(-2 * i64::from(n), 2 * i64::from(n)),
            },
        }
    }
}

/// One origin's evidence for a signal, as sums that are decayed to the time `at`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct EvidenceCell {
    pub stamp: Stamp,
    /// The Unix time to which the sums are decayed, in milliseconds.
    pub at: u64,
    /// The signal's regime, according to the origin, to which the sums belong.
    pub regime: u8,
    /// The number of harm incidents.
    pub harm: u8,
    /// The lifetime number of runs with the signal, without decay.
    pub total: u32,
    /// Sums with the slow half-life.
    pub slow: EvidenceSums,
    /// Sums with the fast half-life.
    pub fast: EvidenceSums,
    /// The number of runs from which the signal was withheld, in Q16.16 with the slow half-life.
    pub held_n: u32,
    /// The sum of the outcomes of the runs in [`EvidenceCell::held_n`].
    pub held_y: u32,
    /// The number of times that the whole scope has changed, according to the origin. It is like `regime`, but shared by all
    /// signals of the scope.
    #[serde(default)]
    pub era: u8,
}

/// One origin's evidence for a whole scope, and its regime votes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ScopeCell {
    pub stamp: Stamp,
    /// The Unix time to which the sums are decayed, in milliseconds.
    pub at: u64,
    /// The sums of the treated runs, with the slow half-life. `adv` sums the outcomes minus the expected gains of the
    /// shown signals.
    pub slow: EvidenceSums,
    /// Like `slow`, with the fast half-life.
    pub fast: EvidenceSums,
    /// The number of control runs, in Q16.16 with the slow half-life.
    pub control_n: u32,
    /// The sum of the outcomes of the runs in [`ScopeCell::control_n`].
    pub control_y: u32,
    /// The origin's votes: the signals that it saw drift in this scope, each with the proposed regime.
    pub votes: Vec<(SignalId, u8)>,
}

/// Maximum number of votes per origin and scope.
pub const VOTES_MAX: usize = 8;

/// Whether an entry of this age has expired: nothing is left of any evidence after `HALF_LIVES_MAX` half-lives.
///
/// Expiry depends only on age, because a later value of an entry must never expire before an earlier one.
/// Otherwise a node that missed the later value would retain the earlier one, and send it back to nodes that
/// had dropped both. The run count is not a usable criterion, since a later value may have fewer runs after a
/// drift or a crash.
const fn is_expired_age(age_ms: u64, params: &Params) -> bool {
    fixed::is_expired(age_ms, params.slow_half_life_ms)
}

impl EvidenceCell {
    /// Whether the cell has expired. Every node eventually drops an expired cell, and reads it as empty until
    /// then.
    pub const fn is_expired(&self, now: u64, params: &Params) -> bool {
        is_expired_age(now.saturating_sub(self.at), params)
    }

    /// Returns the slow sums decayed to `now`. A time before `at` applies no decay.
    pub const fn slow_at(&self, now: u64, params: &Params) -> EvidenceSums {
        if self.is_expired(now, params) {
            return EvidenceSums::NONE;
        }
        let age = now.saturating_sub(self.at);
        self.slow.decayed(Decay::after(age, params.slow_half_life_ms))
    }

    /// Returns the fast sums decayed to `now`.
    pub const fn fast_at(&self, now: u64, params: &Params) -> EvidenceSums {
        if self.is_expired(now, params) {
            return EvidenceSums::NONE;
        }
        let age = now.saturating_sub(self.at);
        self.fast.decayed(Decay::after(age, params.fast_half_life_ms))
    }

    /// Returns the number of withheld runs and the sum of their outcomes, decayed to `now`.
    pub const fn withheld_at(&self, now: u64, params: &Params) -> (u32, u32) {
        if self.is_expired(now, params) {
            return (0, 0);
        }
        let age = now.saturating_sub(self.at);
        let decay = Decay::after(age, params.slow_half_life_ms);
        (decay.apply_u32(self.held_n), decay.apply_u32(self.held_y))
    }

    /// Returns the cell decayed to `now`. An origin applies this before each write.
    #[must_use]
    pub const fn decayed_to(self, now: u64, params: &Params) -> Self {
        let (held_n, held_y) = self.withheld_at(now, params);
        Self {
            at: if now > self.at { now } else { self.at },
            slow: self.slow_at(now, params),
            fast: self.fast_at(now, params),
            held_n,
            held_y,
            ..self
        }
    }
}

impl ScopeCell {
    /// Whether the cell has expired. Every node eventually drops an expired cell, and reads it as empty until
    /// then.
    pub const fn is_expired(&self, now: u64, params: &Params) -> bool {
        is_expired_age(now.saturating_sub(self.at), params)
    }

    /// Returns the slow sums decayed to `now`.
    pub const fn slow_at(&self, now: u64, params: &Params) -> EvidenceSums {
        if self.is_expired(now, params) {
            return EvidenceSums::NONE;
        }
        let age = now.saturating_sub(self.at);
        self.slow.decayed(Decay::after(age, params.slow_half_life_ms))
    }

    /// Returns the fast sums decayed to `now`.
    pub const fn fast_at(&self, now: u64, params: &Params) -> EvidenceSums {
        if self.is_expired(now, params) {
            return EvidenceSums::NONE;
        }
        let age = now.saturating_sub(self.at);
        self.fast.decayed(Decay::after(age, params.fast_half_life_ms))
    }

    /// Returns the number of control runs and the sum of their outcomes, decayed to `now`.
    pub const fn control_at(&self, now: u64, params: &Params) -> (u32, u32) {
        if self.is_expired(now, params) {
            return (0, 0);
        }
        let age = now.saturating_sub(self.at);
        let decay = Decay::after(age, params.slow_half_life_ms);
        (decay.apply_u32(self.control_n), decay.apply_u32(self.control_y))
    }

    /// Returns the cell decayed to `now`.
    #[must_use]
    pub fn decayed_to(self, now: u64, params: &Params) -> Self {
        let (control_n, control_y) = self.control_at(now, params);
        Self {
            at: self.at.max(now),
            slow: self.slow_at(now, params),
            fast: self.fast_at(now, params),
            control_n,
            control_y,
            ..self
        }
    }

    /// Returns the regime that this origin votes for, or 0 if it has no vote on the signal.
    pub fn vote_for(&self, signal: SignalId) -> u8 {
        self.votes
            .iter()
            .find(|(voted, _)| *voted == signal)
            .map_or(0, |(_, regime)| *regime)
    }
}

/// The facts that a tombstone covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TombstoneTarget {
    /// One signal.
    Signal(SignalId),
    /// Everything that an origin has written.
    Origin(FactOrigin),
    /// Everything that a tenant has written.
    Tenant(u128),
}

/// The reason for a tombstone, from weakest to strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TombstoneReason {
    /// The target or one of its ancestors did harm. It is shown to no run, but retained for auditing.
    Quarantine,
    /// The origin has signed two different values of one entry with the same stamp.
    Equivocation,
    /// The target must be erased, for example at a person's request. Its content is deleted too.
    Erasure,
}

/// A tombstone. It is retained until everything that it covers has expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Tombstone {
    pub target: TombstoneTarget,
    pub why: TombstoneReason,
    /// The origin that wrote it.
    pub by: FactOrigin,
    /// The Unix time at which it was written, in milliseconds.
    pub at: u64,
}

/// A link between two near-duplicate signals. Aliases form a grow-only set. The smaller ID represents both signals, and
/// each retains its own evidence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Alias {
    /// The smaller ID, which represents both.
    pub stands: SignalId,
    /// The larger ID.
    pub follows: SignalId,
}

/// One incarnation of an origin, whose writes are numbered without gaps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OriginStream {
    pub origin: FactOrigin,
    pub inc: u32,
}

/// A fact, as it is written, stored and replicated. `origin` is its writer, and `stamp` is its position among that
/// origin's writes. For immutable facts, both refer to the first writer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Fact {
    /// A signal as published by one origin (a claim). Several origins may claim the same signal.
    Signal {
        stamp: Stamp,
        /// The signal. Its author is the fact's origin.
        signal: Box<Signal>,
    },
    /// The path of a scope ID.
    Scope {
        origin: FactOrigin,
        stamp: Stamp,
        path: ScopePath,
    },
    /// Evidence for a signal.
    Cell {
        origin: FactOrigin,
        key: CellKey,
        /// The evidence, which includes the stamp.
        cell: EvidenceCell,
    },
    /// Evidence for a scope.
    ScopeCell {
        origin: FactOrigin,
        scope: ScopeId,
        /// The evidence, which includes the stamp.
        cell: ScopeCell,
    },
    /// A link between two near-duplicate signals.
    Alias {
        origin: FactOrigin,
        stamp: Stamp,
        alias: Alias,
    },
    /// A tombstone. Its `by` is the fact's origin.
    Tomb { stamp: Stamp, tomb: Tombstone },
    /// An extension fact, of a kind that was added after the built-in kinds were frozen.
    Other {
        origin: FactOrigin,
        stamp: Stamp,
        /// The extension fact's envelope and opaque content.
        other: Box<ExtensionFact>,
    },
}

impl Fact {
    /// Returns the origin that wrote the fact.
    pub const fn origin(&self) -> FactOrigin {
        match self {
            Self::Signal { signal, .. } => signal.author,
            Self::Scope { origin, .. }
            | Self::Cell { origin, .. }
            | Self::ScopeCell { origin, .. }
            | Self::Alias { origin, .. }
            | Self::Other { origin, .. } => *origin,
            Self::Tomb { tomb, .. } => tomb.by,
        }
    }

    /// Returns the stream in which the fact was written.
    pub const fn stream(&self) -> OriginStream {
        OriginStream {
            origin: self.origin(),
            inc: self.stamp().inc,
        }
    }

    /// Returns whether the fact is evidence: sums over the runs of one origin.
    pub const fn is_evidence(&self) -> bool {
        match self {
            Self::Cell { .. } | Self::ScopeCell { .. } => true,
            Self::Other { other, .. } => other.is_evidence(),
            Self::Signal { .. } | Self::Scope { .. } | Self::Alias { .. } | Self::Tomb { .. } => false,
        }
    }

    /// Returns the fact's Unix time in milliseconds, or 0 if its kind has none.
    pub const fn time_ms(&self) -> u64 {
        match self {
            Self::Signal { signal, .. } => signal.created.0,
            Self::Cell { cell, .. } => cell.at,
            Self::ScopeCell { cell, .. } => cell.at,
            Self::Tomb { tomb, .. } => tomb.at,
            Self::Other { other, .. } => other.at,
            Self::Scope { .. } | Self::Alias { .. } => 0,
        }
    }

    /// Returns the fact's position among its origin's writes.
    pub const fn stamp(&self) -> Stamp {
        match self {
            Self::Signal { stamp, .. }
            | Self::Scope { stamp, .. }
            | Self::Alias { stamp, .. }
            | Self::Tomb { stamp, .. }
            | Self::Other { stamp, .. } => *stamp,
            Self::Cell { cell, .. } => cell.stamp,
            Self::ScopeCell { cell, .. } => cell.stamp,
        }
    }
}

#[cfg(test)]
mod tests;
