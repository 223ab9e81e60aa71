//! The cached estimates that depend on all facts, called a view. Each local origin (a tenant on this node) has its own view.
//!
//! Trust, caps and regimes are too expensive to compute for every query, so they are recomputed about every ten seconds and
//! cached here. A view is never stored or replicated, and two nodes may have different views of equal facts. Regimes matter
//! most right after they change, so an origin refreshes a scope's regimes before it acts there (see
//! [`BeliefCache::refresh`]).

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::{BundleClass, FactOrigin};

use crate::beliefs::evidence::{EvidenceAccumulator, SignalEvidence, bundle_weight};
use crate::beliefs::posterior::Posterior;
use crate::beliefs::regime::{Electorate, Regime, ScopeRegimes};
use crate::beliefs::shrinkage::Shrinkage;
use crate::beliefs::trust::{OriginTrust, VolumeCap};
use crate::beliefs::{alarm, heterogeneity};
use crate::facts::fact::{CellKey, EvidenceCell, EvidenceSums, ScopeId};
use crate::facts::fixed;
use crate::facts::replica::Replica;
use crate::params::Params;

/// One local origin's cached beliefs, also called its view: trust, caps, shrinkage and regimes.
#[derive(Debug, Clone, PartialEq)]
pub struct BeliefCache {
    own: FactOrigin,
    at: u64,
    trust: OriginTrust,
    /// The weights of the origins that are not fully trusted.
    reduced_weights: BTreeMap<FactOrigin, i64>,
    caps: BTreeMap<ScopeId, f64>,
    shrinkage: Shrinkage,
    bundles: BTreeMap<ScopeId, BTreeSet<BundleClass>>,
    signals: BTreeMap<ScopeId, BTreeSet<SignalId>>,
    /// The regimes that have reached a quorum.
    agreed_regimes: BTreeMap<ScopeId, ScopeRegimes>,
    /// The regimes that apply when evidence is read. These are the agreed regimes and, during a drift alarm, those that the
    /// local origin has voted for.
    regimes: BTreeMap<ScopeId, ScopeRegimes>,
    is_alarmed: bool,
}

impl BeliefCache {
    /// Returns the beliefs of an origin that has no facts: every origin is trusted, and nothing has drifted.
    pub const fn empty(own: FactOrigin) -> Self {
        Self {
            own,
            at: 0,
            trust: OriginTrust::empty(),
            reduced_weights: BTreeMap::new(),
            caps: BTreeMap::new(),
            shrinkage: Shrinkage::empty(),
            bundles: BTreeMap::new(),
            signals: BTreeMap::new(),
            agreed_regimes: BTreeMap::new(),
            regimes: BTreeMap::new(),
            is_alarmed: false,
        }
    }

    /// Computes the beliefs of the origin `own` at time `now`.
    pub fn compute(replica: &Replica, own: FactOrigin, now: u64, params: &Params) -> Self {
        let mut view = Self::empty(own);
        view.at = now;
        view.trust = OriginTrust::compute(replica, own, now, params);
        view.reduced_weights.clone_from(view.trust.weights());
        view.reduced_weights.retain(|_, weight| *weight < fixed::ONE);
        for key in replica.signal_keys() {
            view.register_key(key);
        }
        view.update_alarm(replica, now, params);
        let scopes: Vec<ScopeId> = view.bundles.keys().copied().collect();
        for scope in scopes {
            view.refresh(replica, scope, now, params);
        }
        let counts = |key: &CellKey, origin: FactOrigin, cell: &EvidenceCell| {
            let is_believed = view
                .trust
                .weights()
                .get(&origin)
                .is_some_and(|weight| *weight > 0);
            is_believed && !view.regime(key.scope, key.signal).supersedes(cell)
        };
        view.caps = heterogeneity::caps(replica, counts, now, params);
        view.caps.retain(|_, cap| cap.is_finite());
        let reader = ReadContext {
            view: &view,
            bundle: BundleClass::default(),
            now,
            params,
        };
        view.shrinkage = Shrinkage::compute(replica, params, |signal, bundle, scope| {
            let reader = ReadContext { bundle, ..reader };
            reader.reader(replica).slow_evidence(signal, scope)
        });
        view
    }

    /// Recomputes the regimes of one scope. This is cheap enough to do before each use of the scope.
    ///
    /// Until a vote has spread and reached a quorum, the fleet keeps using signals that it has seen fail. During an
    /// alarm a change is certain, so each node acts on its own votes at once. That affects only reads, and only while
    /// the alarm lasts: writes still wait for the quorum.
    pub fn refresh(&mut self, replica: &Replica, scope: ScopeId, now: u64, params: &Params) {
        let electorate = Electorate {
            tenant: self.own.tenant,
            trusted: |origin| self.is_trusted(origin),
        };
        let carried = ScopeRegimes::compute(replica, scope, now, params, &electorate);
        let own_votes = match replica.scope_cell(scope, self.own) {
            Some(cell) if self.is_alarmed => &cell.votes[..],
            _ => &[],
        };
        let regimes = carried.clone().assuming_passed(scope, own_votes);
        for (known, regimes) in [(&mut self.agreed_regimes, carried), (&mut self.regimes, regimes)] {
            if regimes.is_stable() {
                known.remove(&scope);
            } else {
                known.insert(scope, regimes);
            }
        }
    }

    /// Records that a `CellKey` has evidence. The evidence itself is read from the replica.
    pub fn register_key(&mut self, key: &CellKey) {
        self.bundles.entry(key.scope).or_default().insert(key.bundle);
        self.signals.entry(key.scope).or_default().insert(key.signal);
    }

    /// Recomputes whether the alarm is raised; see [`alarm`].
    pub fn update_alarm(&mut self, replica: &Replica, now: u64, params: &Params) {
        let is_trusted = |origin| self.is_trusted(origin);
        self.is_alarmed = alarm::is_raised(replica, self.own, now, params, is_trusted);
    }

    /// Whether the drift alarm was raised when it was last computed.
    pub const fn is_alarmed(&self) -> bool {
        self.is_alarmed
    }

    /// Returns the origin that holds these beliefs.
    pub const fn origin(&self) -> FactOrigin {
        self.own
    }

    /// Returns the Unix time at which these beliefs were computed, in milliseconds.
    pub const fn computed_at(&self) -> u64 {
        self.at
    }

    /// Returns the trust in an origin, in Q16.16. An origin that appeared after these beliefs were computed is fully
    /// trusted, because it has little evidence.
    pub fn weight(&self, origin: FactOrigin) -> i64 {
        if self.reduced_weights.is_empty() || origin == self.own {
            return fixed::ONE;
        }
        self.reduced_weights.get(&origin).copied().unwrap_or(fixed::ONE)
    }

    /// Returns the caps on the number of runs that another origin may claim for a `CellKey`.
    pub fn volume_cap(&self, key: &CellKey) -> VolumeCap<'_> {
        self.trust.volume_cap(key)
    }

    /// Whether an origin's weight is at least one half, so that its votes count.
    pub fn is_trusted(&self, origin: FactOrigin) -> bool {
        self.weight(origin) * 2 >= fixed::ONE
    }

    /// Returns the cap on the total remote evidence in a scope, in runs. It is infinite if the origins show no
    /// difference.
    pub fn remote_cap(&self, scope: ScopeId) -> f64 {
        self.caps.get(&scope).copied().unwrap_or(f64::INFINITY)
    }

    /// Returns the pooling estimates for sibling scopes.
    pub const fn shrinkage(&self) -> &Shrinkage {
        &self.shrinkage
    }

    /// Returns the regime that applies when a signal's evidence in a scope is read.
    pub fn regime(&self, scope: ScopeId, signal: SignalId) -> Regime {
        self.regimes
            .get(&scope)
            .map_or_else(Regime::default, |regimes| regimes.regime(signal))
    }

    /// Returns the regime that has reached a quorum. Cells are discounted to this regime, and votes are for the next one.
    pub fn agreed_regime(&self, scope: ScopeId, signal: SignalId) -> Regime {
        self.agreed_regimes
            .get(&scope)
            .map_or_else(Regime::default, |regimes| regimes.regime(signal))
    }

    /// Returns the signals of a scope that have drifted.
    pub fn drifted_signals(&self, scope: ScopeId) -> impl Iterator<Item = SignalId> {
        self.regimes
            .get(&scope)
            .into_iter()
            .flat_map(ScopeRegimes::drifted_signals)
    }

    /// Whether neither a scope nor any of its signals has ever drifted.
    pub fn is_stable(&self, scope: ScopeId) -> bool {
        !self.regimes.contains_key(&scope)
    }

    /// Returns the number of times that a whole scope has changed.
    pub fn era(&self, scope: ScopeId) -> u8 {
        self.regimes.get(&scope).map_or(0, ScopeRegimes::era)
    }

    /// Returns the scopes that are known to have evidence.
    pub fn scopes(&self) -> impl Iterator<Item = ScopeId> {
        self.signals.keys().copied()
    }

    /// Returns the signals that are known to have evidence in a scope, in ID order.
    pub fn signals(&self, scope: ScopeId) -> impl Iterator<Item = SignalId> {
        self.signals.get(&scope).into_iter().flatten().copied()
    }

    /// Returns `here`, followed by the other bundle classes that have evidence in a scope.
    pub fn bundles(&self, scope: ScopeId, here: BundleClass) -> impl Iterator<Item = BundleClass> {
        let others = self.bundles.get(&scope).into_iter().flatten();
        std::iter::once(here).chain(others.copied().filter(move |bundle| *bundle != here))
    }
}

/// The context in which evidence is read: the local origin's beliefs, the bundle class and the time.
#[derive(Debug, Clone, Copy)]
pub struct ReadContext<'a> {
    pub view: &'a BeliefCache,
    /// The bundle class of the run for which the evidence is read.
    pub bundle: BundleClass,
    /// The current Unix time, in milliseconds.
    pub now: u64,
    pub params: &'a Params,
}

impl<'a> ReadContext<'a> {
    /// Returns a reader of `replica` in this context.
    pub const fn reader(self, replica: &'a Replica) -> EvidenceReader<'a> {
        EvidenceReader {
            replica,
            context: self,
        }
    }
}

/// Reads weighted evidence and posteriors from a replica.
#[derive(Debug, Clone, Copy)]
pub struct EvidenceReader<'a> {
    pub replica: &'a Replica,
    pub context: ReadContext<'a>,
}

impl EvidenceReader<'_> {
    /// Returns a signal's evidence in a scope with the slow half-life, from which its gain is estimated.
    pub fn slow_evidence(&self, signal: SignalId, scope: ScopeId) -> SignalEvidence {
        self.sums(signal, scope, EvidenceCell::slow_at)
    }

    /// Returns a signal's recent evidence in a scope, with the fast half-life.
    pub fn fast_evidence(&self, signal: SignalId, scope: ScopeId) -> SignalEvidence {
        self.sums(signal, scope, EvidenceCell::fast_at)
    }

    /// Returns the runs and outcomes of the local tenant in a scope.
    pub fn outcomes(&self, scope: ScopeId) -> SignalEvidence {
        let by = self.context;
        let mut total = EvidenceAccumulator::default();
        for (origin, cell) in self
            .replica
            .scope_cells(scope)
            .filter(|(origin, _)| origin.tenant == by.view.origin().tenant)
        {
            total.add(cell.slow_at(by.now, by.params), by.view.weight(*origin));
        }
        total.evidence()
    }

    /// Returns the posterior of a signal's gain in a scope, with a prior from the scope's ancestors and siblings.
    pub fn posterior(&self, signal: SignalId, scope: ScopeId) -> Posterior {
        let mut scopes: Vec<ScopeId> = match self.replica.scope_path(scope) {
            Some(path) => path.lineage().map(|path| ScopeId::from_path(&path)).collect(),
            None => vec![scope],
        };
        scopes.reverse();
        let params = self.context.params;
        let shrinkage = self.context.view.shrinkage();
        let mut expected = Posterior::prior(params);
        for pair in scopes.windows(2) {
            let seen = self.slow_evidence(signal, pair[0]);
            expected = shrinkage.child_prior(
                signal,
                self.context.bundle,
                pair[1],
                pair[0],
                seen,
                expected,
                params,
            );
        }
        expected.updated(self.slow_evidence(signal, scope), params)
    }

    /// Sums the cells of a signal in a scope over bundles and origins.
    fn sums(
        &self,
        signal: SignalId,
        scope: ScopeId,
        sums_at: impl Fn(&EvidenceCell, u64, &Params) -> EvidenceSums,
    ) -> SignalEvidence {
        let ReadContext {
            view,
            bundle: here,
            now,
            params,
        } = self.context;
        let mut own = EvidenceAccumulator::default();
        let mut remote = EvidenceAccumulator::default();
        for bundle in view.bundles(scope, here) {
            let key = CellKey {
                signal,
                scope,
                bundle,
            };
            let alike = bundle_weight(bundle, here, params);
            let regime = view.regime(scope, signal);
            let bound = LazyCell::new(|| view.volume_cap(&key));
            for (origin, held) in self.replica.cells(&key) {
                // Apply the discount that the cell's origin has not written yet.
                let cell = if regime.supersedes(&held) {
                    regime.discount(held.decayed_to(now, params), params)
                } else {
                    held
                };
                let weight = alike * view.weight(origin) / fixed::ONE;
                if weight == 0 {
                    continue;
                }
                let sums = sums_at(&cell, now, params);
                if origin == view.origin() {
                    own.add(sums, weight);
                } else {
                    remote.add(sums, weight * bound.share(origin, sums.n) / fixed::ONE);
                }
            }
        }
        let own = own.evidence();
        let remote = remote.evidence();
        own.plus(remote.capped_at(view.remote_cap(scope)))
    }
}

#[cfg(test)]
mod tests;
