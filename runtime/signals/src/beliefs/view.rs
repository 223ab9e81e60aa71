//! The view: what a reader thinks of the origins, kept between two looks at the facts.
//!
//! Trust, caps and regimes are readings of all facts at once and too dear for every question, so they are taken about
//! every ten seconds and kept here. Nothing of it is ever stored or sent: two nodes may hold different views of equal
//! facts. Regimes matter most right after they change, so a reader brings those of one scope up to date by itself
//! before it acts there (see [`BeliefCache::refresh`]).

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::{BundleClass, Origin};

use crate::beliefs::evidence::{Evidence, Total, bundle_weight};
use crate::beliefs::posterior::Posterior;
use crate::beliefs::regime::{Electorate, Regime, ScopeRegimes};
use crate::beliefs::shrinkage::Shrinkage;
use crate::beliefs::trust::{Bound, Trust};
use crate::beliefs::{alarm, heterogeneity};
use crate::facts::fact::{Cell, CellKey, ScopeId, Sums};
use crate::facts::fixed;
use crate::facts::replica::Replica;
use crate::params::Params;

/// What a reader thinks of the facts that it holds.
#[derive(Debug, Clone, PartialEq)]
pub struct BeliefCache {
    own: Origin,
    at: u64,
    trust: Trust,
    /// Origins that are believed less than whole, by origin; all others are believed.
    doubted: BTreeMap<Origin, i64>,
    caps: BTreeMap<ScopeId, f64>,
    shrinkage: Shrinkage,
    bundles: BTreeMap<ScopeId, BTreeSet<BundleClass>>,
    signals: BTreeMap<ScopeId, BTreeSet<SignalId>>,
    /// What votes have carried.
    carried: BTreeMap<ScopeId, ScopeRegimes>,
    /// What evidence is read by: the same, and under the alarm the reader's own votes as well.
    regimes: BTreeMap<ScopeId, ScopeRegimes>,
    is_alarmed: bool,
}

impl BeliefCache {
    /// The view of a reader that knows nothing yet: everybody is believed, nothing has broken.
    pub const fn blank(own: Origin) -> Self {
        Self {
            own,
            at: 0,
            trust: Trust::blank(),
            doubted: BTreeMap::new(),
            caps: BTreeMap::new(),
            shrinkage: Shrinkage::blank(),
            bundles: BTreeMap::new(),
            signals: BTreeMap::new(),
            carried: BTreeMap::new(),
            regimes: BTreeMap::new(),
            is_alarmed: false,
        }
    }

    /// The view of `own` at a time.
    pub fn of(replica: &Replica, own: Origin, now: u64, params: &Params) -> Self {
        let mut view = Self::blank(own);
        view.at = now;
        view.trust = Trust::of(replica, own, now, params);
        view.doubted.clone_from(view.trust.weights());
        view.doubted.retain(|_, weight| *weight < fixed::ONE);
        for key in replica.signal_keys() {
            view.note(key);
        }
        view.listen(replica, now, params);
        let scopes: Vec<ScopeId> = view.bundles.keys().copied().collect();
        for scope in scopes {
            view.refresh(replica, scope, now, params);
        }
        let counts = |key: &CellKey, origin: Origin, cell: &Cell| {
            let is_believed = view
                .trust
                .weights()
                .get(&origin)
                .is_some_and(|weight| *weight > 0);
            is_believed && !view.regime(key.scope, key.signal).is_past(cell)
        };
        view.caps = heterogeneity::caps(replica, counts, now, params);
        view.caps.retain(|_, cap| cap.is_finite());
        let reader = ReadContext {
            view: &view,
            bundle: BundleClass::default(),
            now,
            params,
        };
        view.shrinkage = Shrinkage::of(replica, params, |signal, bundle, scope| {
            let reader = ReadContext { bundle, ..reader };
            reader.of(replica).slow(signal, scope)
        });
        view
    }

    /// Brings the regimes of one scope up to date; cheap enough to be done before each use of the scope.
    ///
    /// Until a vote is heard and carried, a fleet goes on with what it has seen fail. Where something has surely changed,
    /// each node acts on what it votes for at once. That is a reading, for as long as the alarm lasts: what it writes
    /// waits for the others.
    pub fn refresh(&mut self, replica: &Replica, scope: ScopeId, now: u64, params: &Params) {
        let electorate = Electorate {
            tenant: self.own.tenant,
            trusted: |origin| self.is_trusted(origin),
        };
        let carried = ScopeRegimes::of(replica, scope, now, params, &electorate);
        let own_votes = match replica.scope_cell(scope, self.own) {
            Some(cell) if self.is_alarmed => &cell.votes[..],
            _ => &[],
        };
        let regimes = carried.clone().acting_on(scope, own_votes);
        for (known, regimes) in [(&mut self.carried, carried), (&mut self.regimes, regimes)] {
            if regimes.is_calm() {
                known.remove(&scope);
            } else {
                known.insert(scope, regimes);
            }
        }
    }

    /// Notes that there is evidence at a key. What it says is read from the facts themselves.
    pub fn note(&mut self, key: &CellKey) {
        self.bundles.entry(key.scope).or_default().insert(key.bundle);
        self.signals.entry(key.scope).or_default().insert(key.signal);
    }

    /// Hears whether the alarm is raised; see [`alarm`].
    pub fn listen(&mut self, replica: &Replica, now: u64, params: &Params) {
        let is_trusted = |origin| self.is_trusted(origin);
        self.is_alarmed = alarm::is_raised(replica, self.own, now, params, is_trusted);
    }

    /// Whether several scopes had begun to go worse at once when the view was taken or has last listened.
    pub const fn is_alarmed(&self) -> bool {
        self.is_alarmed
    }

    /// Whose view it is.
    pub const fn own(&self) -> Origin {
        self.own
    }

    /// When it was taken, in milliseconds since 1970.
    pub const fn at(&self) -> u64 {
        self.at
    }

    /// How far an origin is believed, Q16.16. One that has come since is believed whole, as it has said little.
    pub fn weight(&self, origin: Origin) -> i64 {
        if self.doubted.is_empty() || origin == self.own {
            return fixed::ONE;
        }
        self.doubted.get(&origin).copied().unwrap_or(fixed::ONE)
    }

    /// Most runs that a claim of another origin counts for at a key.
    pub fn bound(&self, key: &CellKey) -> Bound<'_> {
        self.trust.bound(key)
    }

    /// Whether an origin has a say in votes: it is believed at least by half.
    pub fn is_trusted(&self, origin: Origin) -> bool {
        self.weight(origin) * 2 >= fixed::ONE
    }

    /// Most runs that evidence of other origins is worth in a scope; infinite where they are all alike.
    pub fn cap(&self, scope: ScopeId) -> f64 {
        self.caps.get(&scope).copied().unwrap_or(f64::INFINITY)
    }

    /// What sibling scopes say of each other.
    pub const fn shrinkage(&self) -> &Shrinkage {
        &self.shrinkage
    }

    /// The regime that evidence of a signal in a scope is read by.
    pub fn regime(&self, scope: ScopeId, signal: SignalId) -> Regime {
        self.regimes
            .get(&scope)
            .map_or_else(Regime::default, |regimes| regimes.of_signal(signal))
    }

    /// The regime that votes have carried: what entries are cut to, and what the next vote is for.
    pub fn carried(&self, scope: ScopeId, signal: SignalId) -> Regime {
        self.carried
            .get(&scope)
            .map_or_else(Regime::default, |regimes| regimes.of_signal(signal))
    }

    /// The signals of a scope that have broken.
    pub fn broken(&self, scope: ScopeId) -> impl Iterator<Item = SignalId> {
        self.regimes
            .get(&scope)
            .into_iter()
            .flat_map(ScopeRegimes::broken)
    }

    /// Whether nothing has ever broken in a scope.
    pub fn is_calm(&self, scope: ScopeId) -> bool {
        !self.regimes.contains_key(&scope)
    }

    /// How often a scope has turned.
    pub fn era(&self, scope: ScopeId) -> u8 {
        self.regimes.get(&scope).map_or(0, ScopeRegimes::era)
    }

    /// Returns the scopes that had evidence when the view was taken.
    pub fn scopes(&self) -> impl Iterator<Item = ScopeId> {
        self.signals.keys().copied()
    }

    /// The signals that had evidence in a scope when the view was taken, by id.
    pub fn signals(&self, scope: ScopeId) -> impl Iterator<Item = SignalId> {
        self.signals.get(&scope).into_iter().flatten().copied()
    }

    /// The classes of bundles that have evidence in a scope, `here` first.
    pub fn bundles(&self, scope: ScopeId, here: BundleClass) -> impl Iterator<Item = BundleClass> {
        let others = self.bundles.get(&scope).into_iter().flatten();
        std::iter::once(here).chain(others.copied().filter(move |bundle| *bundle != here))
    }
}

/// Who reads, and when: what the reader thinks of the facts, and with what it is going to act on them.
#[derive(Debug, Clone, Copy)]
pub struct ReadContext<'a> {
    /// What the reader thinks of the facts.
    pub view: &'a BeliefCache,
    /// With what the run will be made that this is read for.
    pub bundle: BundleClass,
    /// When, in milliseconds since 1970.
    pub now: u64,
    /// The numbers of the layer.
    pub params: &'a Params,
}

impl<'a> ReadContext<'a> {
    /// The reading of these facts.
    pub const fn of(self, replica: &'a Replica) -> Reading<'a> {
        Reading { replica, by: self }
    }
}

/// A reader and the facts before it.
#[derive(Debug, Clone, Copy)]
pub struct Reading<'a> {
    /// The facts.
    pub replica: &'a Replica,
    /// Who reads them.
    pub by: ReadContext<'a>,
}

impl Reading<'_> {
    /// The evidence of a signal in a scope with the slow half-life: what its expected gain is read from.
    pub fn slow(&self, signal: SignalId, scope: ScopeId) -> Evidence {
        self.sums(signal, scope, Cell::slow_at)
    }

    /// The same with the fast half-life: how it has done of late.
    pub fn fast(&self, signal: SignalId, scope: ScopeId) -> Evidence {
        self.sums(signal, scope, Cell::fast_at)
    }

    /// Returns the runs and outcomes of the reader's tenant in a scope.
    pub fn outcomes(&self, scope: ScopeId) -> Evidence {
        let by = self.by;
        let mut total = Total::default();
        for (origin, cell) in self
            .replica
            .scope_cells(scope)
            .filter(|(origin, _)| origin.tenant == by.view.own().tenant)
        {
            total.add(cell.slow_at(by.now, by.params), by.view.weight(*origin));
        }
        total.evidence()
    }

    /// What the signal is expected to add in a scope, leaning on the scopes above.
    pub fn posterior(&self, signal: SignalId, scope: ScopeId) -> Posterior {
        let mut scopes: Vec<ScopeId> = match self.replica.scope(scope) {
            Some(path) => path.lineage().map(|path| ScopeId::of(&path)).collect(),
            None => vec![scope],
        };
        scopes.reverse();
        let params = self.by.params;
        let shrinkage = self.by.view.shrinkage();
        let mut expected = Posterior::prior(params);
        for pair in scopes.windows(2) {
            let seen = self.slow(signal, pair[0]);
            expected = shrinkage.expected(signal, self.by.bundle, pair[1], pair[0], seen, expected, params);
        }
        expected.after(self.slow(signal, scope), params)
    }

    /// Sums the cells of a signal in a scope over bundles and origins.
    fn sums(
        &self,
        signal: SignalId,
        scope: ScopeId,
        sums_at: impl Fn(&Cell, u64, &Params) -> Sums,
    ) -> Evidence {
        let ReadContext {
            view,
            bundle: here,
            now,
            params,
        } = self.by;
        let mut own = Total::default();
        let mut remote = Total::default();
        for bundle in view.bundles(scope, here) {
            let key = CellKey {
                signal,
                scope,
                bundle,
            };
            let alike = bundle_weight(bundle, here, params);
            let regime = view.regime(scope, signal);
            let bound = LazyCell::new(|| view.bound(&key));
            for (origin, held) in self.replica.cells(&key) {
                // What its origin has not cut yet is read as it will be.
                let cell = if regime.is_past(&held) {
                    regime.cut(held.brought_to(now, params), params)
                } else {
                    held
                };
                let weight = alike * view.weight(origin) / fixed::ONE;
                if weight == 0 {
                    continue;
                }
                let sums = sums_at(&cell, now, params);
                if origin == view.own() {
                    own.add(sums, weight);
                } else {
                    remote.add(sums, weight * bound.share(origin, sums.n) / fixed::ONE);
                }
            }
        }
        let own = own.evidence();
        let remote = remote.evidence();
        own.plus(remote.at_most(view.cap(scope)))
    }
}

#[cfg(test)]
mod tests;
