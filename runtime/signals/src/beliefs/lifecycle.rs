//! The lifecycle state of a signal, with its reasons. The state is computed from the evidence and never stored.
//!
//! A new signal is on probation until the outcomes of its runs are known. It becomes active when enough runs from
//! several origins show that it helps, and is quarantined when they show that it harms. The evidence of a quarantined
//! signal decays like any other, so a wrong judgement is not final. States are not replicated, because a wrong rule
//! would then have to be repaired in the data of every node.
//!
//! An origin that works alone in a scope has no peer to confirm a signal. Distinct runs then substitute for distinct
//! origins: each has its own receipt, and the run that proposed a signal never counts for it. Once a second origin has
//! [`RUNS_MIN`] runs in the scope, its evidence is required too.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::fmt;

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::{FactOrigin, Polarity, Signal, SignalState};

pub use crate::beliefs::contrast::HARM_MAX;
use crate::beliefs::contrast::{Contrast, LessonRole};
use crate::beliefs::posterior::Posterior;
use crate::beliefs::view::{BeliefCache, EvidenceReader, ReadContext};
use crate::beliefs::{pins, regime};
use crate::choice::route;
use crate::facts::fact::{CellKey, ScopeId};
use crate::facts::fixed;
use crate::facts::replica::Replica;
use crate::facts::replica::notes;
use crate::params::Params;

/// Minimum probability of a gain for a signal to be active.
pub const ACTIVE_PROBABILITY_MIN: f64 = 0.8;

/// Minimum probability of a loss for a signal to be quarantined.
pub const QUARANTINE_PROBABILITY_MIN: f64 = 0.95;

/// Minimum number of runs for a signal to become active.
pub const RUNS_MIN: f64 = 8.0;
/// Minimum number of origins or tenants that must have used a signal for it to become active.
pub const CONFIRMATIONS_MIN: usize = 2;

/// Maximum number of nodes that show a signal on probation, each to one run at a time.
pub const PROBATION_NODES_MAX: usize = 24;

/// A lesson is quarantined if it was credited with at least `FUTILE_RUNS` runs and at most this share of them
/// succeeded, while the success rate of its kind of task is at least `KIND_SUCCESS_MIN`.
const FUTILE_SUCCESS_MAX: f64 = 0.05;
const FUTILE_RUNS: f64 = 16.0;
const KIND_SUCCESS_MIN: f64 = 0.3;

/// A signal's evidence counts as fully decayed below this many runs.
const DECAYED_RUNS: f64 = 1.0 / 64.0;

/// The number of half-lives for which a signal without evidence stays on probation.
const UNUSED_HALF_LIVES: u64 = 4;

/// A reason for a signal's state.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum StateReason {
    /// It has a tombstone.
    Revoked,
    /// An operator has pinned it.
    Pinned,
    /// The given lesson supersedes it.
    Superseded(SignalId),
    /// An earlier release derived it by negating advice.
    Negation,
    /// It helps tasks of its kind even if they do not resemble it.
    Convention,
    /// Almost all runs that were credited to it have failed.
    Futile,
    /// It has caused harm.
    Harmed {
        /// The number of incidents.
        incidents: u32,
        /// The number of origins that reported one.
        origins: usize,
    },
    /// The probability that it makes runs worse.
    Worsens(f64),
    /// The probability that it makes runs better.
    Improves(f64),
    /// The decayed and weighted number of runs in its evidence.
    Runs(f64),
    /// The number of the local tenant's origins that have used it.
    Origins(usize),
    /// The number of tenants that have used it. Applies if another tenant authored it.
    Tenants(usize),
    /// Only one origin works in the scope, so its runs confirm each other.
    SingleOrigin,
    /// No run has used it recently.
    Decayed,
    /// It is not in the replica.
    Unknown,
}

impl fmt::Display for StateReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Revoked => write!(f, "it was revoked"),
            Self::Pinned => write!(f, "an operator pinned it"),
            Self::Superseded(by) => write!(f, "it was superseded by {by}"),
            Self::Negation => write!(f, "it is an automatic negation of other advice"),
            Self::Convention => write!(f, "it is a convention: it helps tasks that it does not resemble"),
            Self::Futile => write!(f, "almost all tasks that it matched have failed"),
            Self::Harmed { incidents, origins } => {
                write!(f, "{incidents} incidents of harm at {origins} origins")
            }
            Self::Worsens(share) => write!(f, "it harms with a probability of {share:.2}"),
            Self::Improves(share) => write!(f, "it helps with a probability of {share:.2}"),
            Self::Runs(runs) => write!(f, "known from {runs:.1} runs"),
            Self::Origins(count) => write!(f, "used by {count} origins"),
            Self::Tenants(count) => write!(f, "used by {count} tenants"),
            Self::SingleOrigin => write!(f, "one origin works alone here, so its runs confirm each other"),
            Self::Decayed => write!(f, "its evidence has faded"),
            Self::Unknown => write!(f, "it is not held here"),
        }
    }
}

/// A signal's state as one origin judges it, with the reasons.
#[derive(Debug, Clone, PartialEq)]
pub struct SignalStatus {
    pub state: SignalState,
    /// The reasons for the state, the decisive one first.
    pub reasons: Vec<StateReason>,
    /// The expected gain per run, from all evidence in the signal's scope.
    pub posterior: Posterior,
}

/// Computes a signal's state according to the beliefs in `view`.
pub fn compute_status(
    replica: &Replica,
    view: &BeliefCache,
    signal: SignalId,
    now: u64,
    params: &Params,
) -> SignalStatus {
    let standing = |state, reasons, posterior| SignalStatus {
        state,
        reasons,
        posterior,
    };
    let Some(signal) = replica.signal(signal) else {
        let prior = Posterior::prior(params);
        return standing(SignalState::Retired, vec![StateReason::Unknown], prior);
    };
    let reading = ReadContext {
        view,
        bundle: signal.bundle,
        now,
        params,
    }
    .reader(replica);
    let record = LifecycleEvidence::collect(&reading, signal);
    let posterior = record.posterior(params);
    if replica.is_signal_revoked(signal.id) {
        return standing(SignalState::Quarantined, vec![StateReason::Revoked], posterior);
    }
    if record.is_harmful(view.origin()) {
        let harmed = StateReason::Harmed {
            incidents: record.incidents,
            origins: record.harmed.len(),
        };
        return standing(SignalState::Quarantined, vec![harmed], posterior);
    }
    if pins::is_pinned(replica, view.origin().tenant, signal.id) {
        return standing(
            SignalState::Active,
            vec![StateReason::Pinned, StateReason::Runs(record.n)],
            posterior,
        );
    }
    if let Some((state, reason)) = record.out_of_use_state(&reading, signal) {
        return standing(state, vec![reason, StateReason::Runs(record.n)], posterior);
    }
    if record.unmatched.helps(0.0, params) {
        return standing(
            SignalState::Active,
            vec![StateReason::Convention, StateReason::Runs(posterior.runs)],
            posterior,
        );
    }
    let improves = posterior.probability_above(0.0);
    let (confirmed, by) = record.confirmation(signal, view.origin());
    let reasons = vec![StateReason::Improves(improves), StateReason::Runs(record.n), by];
    let state = if improves >= ACTIVE_PROBABILITY_MIN && record.n >= RUNS_MIN && confirmed {
        SignalState::Active
    } else {
        SignalState::Probation
    };
    standing(state, reasons, posterior)
}

/// Whether this node may show a signal on probation to another run. `waiting` is the number of unfinished runs that were
/// shown the signal, and must be zero. Also, only [`PROBATION_NODES_MAX`] of the tenant's nodes qualify. They are chosen by
/// rendezvous hashing, so the limit holds across the fleet without coordination.
pub fn may_start_trial(replica: &Replica, signal: &Signal, own: FactOrigin, waiting: usize) -> bool {
    if waiting > 0 {
        return false;
    }
    let scope = ScopeId::from_path(&signal.scope);
    let rank = |origin: FactOrigin| {
        let hash = blake3::Hasher::new()
            .update(signal.id.as_bytes())
            .update(&origin.tenant.to_le_bytes())
            .update(&origin.node.to_le_bytes())
            .finalize();
        *hash.as_bytes()
    };
    let mine = rank(own);
    let before = replica
        .scope_cells(scope)
        .filter(|(origin, _)| origin.tenant == own.tenant && *origin != own && rank(*origin) < mine);
    before.count() < PROBATION_NODES_MAX
}

/// The evidence for one signal in its own scope, which includes the runs of descendant scopes.
#[derive(Debug, Default)]
struct LifecycleEvidence {
    /// The weighted sums of runs, outcomes and advantages.
    n: f64,
    y: f64,
    adv: f64,
    /// The unweighted number of runs, including those from untrusted origins.
    claimed: f64,
    /// The trusted origins that have used the signal.
    users: BTreeSet<FactOrigin>,
    incidents: u32,
    own_incidents: u32,
    harmed: BTreeSet<FactOrigin>,
    /// The trusted origins that work in the scope. `established` holds the ones with at least `RUNS_MIN` runs.
    active: BTreeSet<FactOrigin>,
    established: BTreeSet<FactOrigin>,
    /// A lesson's effect on the tasks that it matched. `unmatched` is its effect on other tasks.
    matched: Contrast,
    unmatched: Contrast,
}

impl LifecycleEvidence {
    fn collect(reader: &EvidenceReader<'_>, signal: &Signal) -> Self {
        let EvidenceReader {
            replica,
            context: ReadContext {
                view, now, params, ..
            },
        } = *reader;
        let mut record = Self::default();
        if !replica.has_evidence(signal.id, now) {
            return record;
        }
        if signal.body.text().is_some() {
            record.matched = Contrast::read(reader, signal.id, LessonRole::Match);
            record.unmatched = Contrast::read(reader, signal.id, LessonRole::Convention);
            // A lesson on trial as a convention did not match the tasks that it was shown for, so harm in
            // those runs only ends the trial.
            if record.unmatched.incidents > 0
                && (record.unmatched.helps(0.0, params)
                    || pins::is_pinned(replica, view.origin().tenant, signal.id))
            {
                for (origin, cell) in replica.cells(&LessonRole::Convention.key(signal.id)) {
                    record.add_harm(view, origin, cell.harm);
                }
            }
        }
        let scope = ScopeId::from_path(&signal.scope);
        for bundle in view.bundles(scope, signal.bundle) {
            let key = CellKey {
                signal: signal.id,
                scope,
                bundle,
            };
            record.add(reader, &key);
        }
        for (origin, cell) in replica.scope_cells(scope) {
            if !view.is_trusted(*origin) {
                continue;
            }
            let runs = fixed::to_f64(i64::from(cell.slow_at(now, params).n));
            if runs >= 0.5 {
                record.active.insert(*origin);
            }
            if runs >= RUNS_MIN {
                record.established.insert(*origin);
            }
        }
        record
    }

    fn add(&mut self, reader: &EvidenceReader<'_>, key: &CellKey) {
        let ReadContext {
            view, now, params, ..
        } = reader.context;
        // A signal's state outlasts an alarm, so it must not depend on one node's votes.
        let regime = view.agreed_regime(key.scope, key.signal);
        let bound = LazyCell::new(|| view.volume_cap(key));
        for (origin, cell) in reader.replica.cells(key) {
            let sums = cell.slow_at(now, params);
            self.claimed += fixed::to_f64(i64::from(sums.n));
            if !view.is_trusted(origin) {
                continue;
            }
            self.add_harm(view, origin, cell.harm);
            let share = if origin == view.origin() {
                fixed::ONE
            } else {
                bound.share(origin, sums.n)
            };
            let believed = fixed::to_f64(view.weight(origin)) * fixed::to_f64(regime.weight(&cell, params));
            let weight = believed * fixed::to_f64(share);
            let n = fixed::to_f64(i64::from(sums.n));
            self.n += weight * n;
            self.y += weight * fixed::to_f64(i64::from(sums.y));
            self.adv += weight * fixed::to_f64(sums.adv).clamp(-2.0 * n, 2.0 * n);
            // An origin counts as a user even if its runs are capped.
            if believed * n >= 0.5 {
                self.users.insert(origin);
            }
        }
    }

    fn add_harm(&mut self, view: &BeliefCache, origin: FactOrigin, incidents: u8) {
        if incidents > 0 && view.is_trusted(origin) {
            self.incidents += u32::from(incidents);
            self.harmed.insert(origin);
            if origin == view.origin() {
                self.own_incidents += u32::from(incidents);
            }
        }
    }

    /// Returns the state and the reason if a signal that is neither revoked nor pinned is out of use.
    fn out_of_use_state(
        &self,
        reader: &EvidenceReader<'_>,
        signal: &Signal,
    ) -> Option<(SignalState, StateReason)> {
        let ReadContext {
            view, now, params, ..
        } = reader.context;
        let is_negation = |advice: &SignalId| signal.source == format!("runs that followed {advice}");
        if signal.polarity == Polarity::Avoid && signal.parents.first().is_some_and(is_negation) {
            return Some((SignalState::Retired, StateReason::Negation));
        }
        if signal.body.text().is_none() {
            let worsens = 1.0 - self.advantage(params).probability_above(0.0);
            // Model choice also weighs price, so a model that does worse than the most expensive one may still be the
            // better choice.
            if worsens >= QUARANTINE_PROBABILITY_MIN && !route::is_choice(&signal.body) {
                return Some((SignalState::Quarantined, StateReason::Worsens(worsens)));
            }
            return self
                .has_decayed(signal, now, params)
                .then_some((SignalState::Retired, StateReason::Decayed));
        }
        if let Some(successor) = notes::successor(reader.replica, signal.id, view.origin().tenant) {
            return Some((SignalState::Retired, StateReason::Superseded(successor)));
        }
        if self.matched.harms(params) {
            return Some((
                SignalState::Quarantined,
                StateReason::Worsens(1.0 - self.matched.gain(params).probability_above(0.0)),
            ));
        }
        let is_futile = self.n >= FUTILE_RUNS
            && self.y <= FUTILE_SUCCESS_MAX * self.n
            && reader.outcomes(ScopeId::from_path(&signal.scope)).mean() >= Some(KIND_SUCCESS_MIN);
        is_futile.then_some((SignalState::Quarantined, StateReason::Futile))
    }

    /// Returns the posterior gain. For a lesson, uses the shown-versus-withheld comparison in its main `LessonRole`, if
    /// there is one. Otherwise uses the signal's advantage.
    fn posterior(&self, params: &Params) -> Posterior {
        let as_convention = f64::from(self.unmatched.shown);
        if as_convention > self.n && (self.n == 0.0 || self.unmatched.helps(0.0, params)) {
            Posterior {
                runs: self.n + as_convention,
                ..self.unmatched.gain(params)
            }
        } else if self.matched.is_measured() {
            Posterior {
                runs: self.n,
                ..self.matched.gain(params)
            }
        } else {
            self.advantage(params)
        }
    }

    /// Returns the posterior gain from this scope's evidence alone, assuming a normal prior and normal noise.
    fn advantage(&self, params: &Params) -> Posterior {
        let mean = (self.y + 1.0) / (self.n + 2.0);
        let noise = (mean * (1.0 - mean)).clamp(params.noise_var / 25.0, params.noise_var);
        let precision = params.prior_sd.powi(-2) + self.n / noise;
        Posterior {
            mean: self.adv / noise / precision,
            sd: precision.recip().sqrt(),
            runs: self.n,
            data_precision: self.n / noise,
        }
    }

    /// Whether a quorum of the scope's active origins has reported enough harm incidents. Incidents that `own` reported need
    /// no quorum.
    fn is_harmful(&self, own: FactOrigin) -> bool {
        let seen = self.incidents >= HARM_MAX && regime::has_quorum(own.tenant, &self.harmed, &self.active);
        seen || self.own_incidents >= HARM_MAX
    }

    fn has_decayed(&self, signal: &Signal, now: u64, params: &Params) -> bool {
        let kept_ms = params.slow_half_life_ms.saturating_mul(UNUSED_HALF_LIVES);
        let is_old = kept_ms > 0 && now.saturating_sub(signal.created.0) > kept_ms;
        signal.author != FactOrigin::BUILTIN && is_old && self.claimed < DECAYED_RUNS
    }

    /// Returns whether enough distinct origins or tenants have used the signal, and the reason to report.
    fn confirmation(&self, signal: &Signal, own: FactOrigin) -> (bool, StateReason) {
        let tenants: BTreeSet<u128> = self.users.iter().map(|origin| origin.tenant).collect();
        let is_foreign = signal.author.tenant != own.tenant && signal.author != FactOrigin::BUILTIN;
        if is_foreign {
            return (
                tenants.len() >= CONFIRMATIONS_MIN,
                StateReason::Tenants(tenants.len()),
            );
        }
        let of_ours = |origins: &BTreeSet<FactOrigin>| {
            let ours = origins.iter().filter(|origin| origin.tenant == own.tenant);
            ours.count()
        };
        let users = of_ours(&self.users);
        if users >= 1 && of_ours(&self.established) <= 1 {
            return (true, StateReason::SingleOrigin);
        }
        (users >= CONFIRMATIONS_MIN, StateReason::Origins(users))
    }
}

#[cfg(test)]
mod tests;
