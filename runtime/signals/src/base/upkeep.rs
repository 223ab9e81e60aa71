//! What time changes: views, faded evidence and aging notes.
//!
//! All of it is found by reading every fact, which takes a second at 150,000 cells of evidence. A small base does that in
//! [`KnowledgeBase::tick`]. A large one hands a copy to a [`Survey`], which runs elsewhere while the base keeps answering, and then
//! checks only what the survey has found.

use super::{KnowledgeBase, Stats};
use crate::beliefs::view::BeliefCache;
use crate::facts::exchange::Exchange as _;
use crate::facts::fact::Fact;
use crate::facts::replica::{Delta, Fading};

/// Most tenants of one tick or survey. The others have their turn with the next ones.
pub(super) const TENANTS_PER_TICK: usize = 8;

/// Most signals and cells of evidence with which a tick takes only some milliseconds.
const SMALL_MAX: usize = 4096;

/// What a tick did.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Ticked {
    /// Facts to be kept: votes, renewed notes, and what others have sent before its time had come.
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
    /// Each tenant's view.
    views: Vec<BeliefCache>,
}

impl Survey {
    /// Reads all facts.
    pub fn run(&self) -> Findings {
        let held = &self.copy.held;
        Findings {
            fading: held.replica.fading(self.now),
            views: self
                .tenants
                .iter()
                .map(|tenant| held.view(*tenant, self.now))
                .collect(),
        }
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
        facts.extend(self.expire(now));
        for tenant in self.next_tenants() {
            self.views.renew(&self.held, tenant, now);
            facts.extend(self.learner().second(tenant, now));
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
        let views = findings.views.iter_mut();
        if !self.views.swap(&self.held, views, now) {
            return Vec::new();
        }
        let mut facts = Vec::new();
        for view in &findings.views {
            let tenant = view.own().tenant;
            facts.extend(self.learner().second(tenant, now));
            facts.extend(self.renew_pins(tenant, now));
        }
        facts
    }

    /// Ends what has a deadline, and returns the tombstones that are overdue and the renewed notes.
    fn expire(&mut self, now: u64) -> Vec<Fact> {
        self.expire_newest(now);
        self.trials.expire(now);
        // They count for all, whichever tenant writes them.
        let tenant = self.turn().first().copied();
        let tombs = tenant.map_or_else(Vec::new, |tenant| self.held.write_overdue_tombs(tenant, now));
        if !tombs.is_empty() {
            self.views.clear();
        }
        [tombs, self.erase_inherited_tasks(now), self.renew_notes(now)].concat()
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
        let spans = Vec::new();
        let facts = due.iter().map(|(fact, _)| fact.clone()).collect();
        let received = self.receive(Delta { spans, facts }, now);
        for (fact, proof) in due {
            if let Some(proof) = proof {
                self.keep_proof(&fact, proof);
            }
        }
        [received.news, received.written].concat()
    }
}

#[cfg(test)]
mod tests;
