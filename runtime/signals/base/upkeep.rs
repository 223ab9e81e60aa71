//! What time changes: views, faded evidence, warnings that mirror refuted advice, and the lists of proven lessons.
//!
//! All of it is found by reading every fact, which takes a second at 150,000 cells of evidence. A small base does that in
//! [`KnowledgeBase::tick`]. A large one hands a copy to a [`Survey`], which runs elsewhere while the base keeps answering, and then
//! checks only what the survey has found.

use std::collections::BTreeSet;

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::{SignalState, Visibility};

use super::choose::Proven;
use super::holdings::Holdings;
use super::{Contribution, KnowledgeBase, Stats};
use crate::beliefs::lifecycle;
use crate::beliefs::view::BeliefCache;
use crate::choice::route;
use crate::facts::exchange::Exchange as _;
use crate::facts::fact::{Fact, ScopeId};
use crate::facts::replica::{Delta, Fading};

/// Most tenants of one tick or survey. The others have their turn with the next ones.
pub(super) const TENANTS_PER_TICK: usize = 8;

/// Most signals and cells of evidence with which a tick takes only some milliseconds.
const SMALL_MAX: usize = 4096;

/// Most proven lessons of a scope that are candidates for every task of its kind.
const PROVEN_MAX: usize = 32;

/// What a tick did.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Ticked {
    /// Facts to be kept: warnings that mirror refuted advice, and what others have sent before its time had come.
    pub facts: Vec<Fact>,
    /// Entries that were dropped because their weight has faded.
    pub dropped: usize,
}

/// A copy of the knowledge, and the tenants for which to read it.
pub struct Survey {
    copy: KnowledgeBase,
    tenants: Vec<u128>,
    now: u64,
}

/// The result of a survey.
#[derive(Default)]
pub struct Findings {
    fading: Fading,
    /// Each tenant's view, with warnings against the advice that it refutes.
    views: Vec<(BeliefCache, Vec<Contribution>)>,
    proven: Proven,
}

impl Survey {
    /// Reads all facts.
    pub fn run(&self) -> Findings {
        let (held, now) = (&self.copy.held, self.now);
        let mut findings = Findings {
            fading: held.replica.fading(now),
            ..Findings::default()
        };
        for tenant in &self.tenants {
            let view = held.view(*tenant, now);
            let lists = view
                .scopes()
                .map(|scope| ((*tenant, scope), proven(held, &view, scope, now)));
            findings.proven.extend(lists);
            let warnings = warnings(held, &view, now);
            findings.views.push((view, warnings));
        }
        findings
    }

    /// Returns the figures of [`KnowledgeBase::node_stats`].
    pub fn node_stats(mut self) -> Stats {
        self.copy.node_stats(self.now)
    }
}

impl KnowledgeBase {
    /// Returns whether [`Self::tick`] would delay other calls noticeably.
    pub const fn is_large(&self) -> bool {
        self.held.replica.cell_count() + self.held.replica.signal_count() > SMALL_MAX
    }

    /// Does everything that time requires.
    pub fn tick(&mut self, now: u64) -> Ticked {
        let mut facts = self.take_due(now);
        let dropped = self.held.replica.collect(now);
        self.proven.clear();
        facts.extend(self.expire(now));
        for tenant in self.next_tenants() {
            self.views.renew(&self.held, tenant, now);
            facts.extend(self.learner().second(tenant, now));
            let view = self.views.get(tenant);
            let warnings = view.map_or_else(Vec::new, |view| warnings(&self.held, view, now));
            facts.extend(self.learner().mirror(&warnings, now));
            facts.extend(self.renew_pins(tenant, now));
        }
        Ticked { facts, dropped }
    }

    /// Does the part of a tick that needs no survey.
    pub fn tick_briefly(&mut self, now: u64) -> Vec<Fact> {
        let due = self.take_due(now);
        self.held.replica.collect_among(&Fading::default(), now);
        [due, self.expire(now)].concat()
    }

    /// Starts a survey. Only one may run at a time.
    pub fn survey(&mut self, now: u64) -> Survey {
        self.views.await_survey(now);
        let mut copy = self.for_reading(None);
        copy.counts = self.counts;
        let tenants = self.next_tenants();
        Survey { copy, tenants, now }
    }

    /// Does the rest of a tick by a survey's findings, and returns the facts to keep. The findings are left with the replaced
    /// views, which take long to drop.
    pub fn adopt(&mut self, findings: &mut Findings, now: u64) -> Vec<Fact> {
        self.held.replica.collect_among(&findings.fading, now);
        let views = findings.views.iter_mut().map(|(view, _)| view);
        if !self.views.swap(&self.held, views, now) {
            self.proven.clear();
            return Vec::new();
        }
        self.proven = std::mem::take(&mut findings.proven);
        let mut facts = Vec::new();
        for (view, warnings) in &findings.views {
            let tenant = view.own().tenant;
            facts.extend(self.learner().second(tenant, now));
            facts.extend(self.learner().mirror(warnings, now));
            facts.extend(self.renew_pins(tenant, now));
        }
        facts
    }

    /// Ends what has a deadline, and returns the tombstones that are overdue.
    fn expire(&mut self, now: u64) -> Vec<Fact> {
        self.expire_newest(now);
        self.trials.expire(now);
        // They count for all, whichever tenant writes them.
        let tenant = self.turn().first().copied();
        let tombs = tenant.map_or_else(Vec::new, |tenant| self.held.write_overdue_tombs(tenant, now));
        if !tombs.is_empty() {
            self.views.clear();
        }
        tombs
    }

    /// Returns the tenants whose turn it is.
    fn turn(&self) -> Vec<u128> {
        let all: Vec<u128> = self.held.tenant_numbers().collect();
        let next = all.partition_point(|tenant| Some(*tenant) <= self.looked_after);
        let ring = all[next..].iter().chain(&all[..next]);
        ring.copied().take(TENANTS_PER_TICK).collect()
    }

    fn next_tenants(&mut self) -> Vec<u128> {
        let tenants = self.turn();
        self.looked_after = tenants.last().copied();
        tenants
    }

    /// Takes in what has waited for its time, as if it arrived now.
    fn take_due(&mut self, now: u64) -> Vec<Fact> {
        let due = self.held.replica.take_due(now);
        if due.is_empty() {
            return Vec::new();
        }
        let (spans, facts) = (Vec::new(), due.iter().map(|(fact, _)| fact.clone()).collect());
        let received = self.receive(Delta { spans, facts }, now);
        for (fact, proof) in due {
            if let Some(proof) = proof {
                self.keep_proof(&fact, proof);
            }
        }
        [received.news, received.written].concat()
    }
}

/// Returns a warning for each advice that is known to harm and has none yet.
fn warnings(held: &Holdings, view: &BeliefCache, now: u64) -> Vec<Contribution> {
    let replica = &held.replica;
    let used: BTreeSet<SignalId> = replica.signal_keys().map(|key| key.signal).collect();
    let signals = used.into_iter().filter_map(|id| replica.signal(id));
    // A model that does worse is chosen less often; no run has to be warned of it.
    let advice = signals.filter(|signal| !route::is_choice(&signal.body));
    let warnings = advice.filter_map(|signal| {
        Some(Contribution {
            proposal: lifecycle::twin(replica, view, signal.id, now, &held.params)?,
            scope: signal.scope.clone(),
            tenant: view.own().tenant,
            share: Visibility::Tenant,
            born_in: None,
            bundle: signal.bundle,
        })
    });
    warnings.collect()
}

/// Returns the best active lessons of a scope.
pub(super) fn proven(held: &Holdings, view: &BeliefCache, scope: ScopeId, now: u64) -> Vec<SignalId> {
    let replica = &held.replica;
    let path = replica.scope(scope);
    let is_here = |id: &SignalId| {
        replica
            .signal(*id)
            .is_some_and(|signal| Some(&signal.scope) == path)
    };
    let states = view.signals(scope).filter(is_here);
    let states = states.map(|id| (id, lifecycle::state(replica, view, id, now, &held.params)));
    let mut active: Vec<_> = states
        .filter(|(_, status)| status.state == SignalState::Active)
        .collect();
    active.sort_by(|(_, a), (_, b)| b.posterior.mean.total_cmp(&a.posterior.mean));
    active.into_iter().take(PROVEN_MAX).map(|(id, _)| id).collect()
}

#[cfg(test)]
mod tests;
