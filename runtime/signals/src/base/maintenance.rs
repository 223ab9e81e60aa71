//! Periodic maintenance: rebuilds each tenant's beliefs, drops decayed evidence and renews aging notes.
//!
//! This requires a scan of all facts, which takes a second at 150,000 evidence cells. A small base scans in
//! [`KnowledgeBase::tick`]. A large one hands a copy to a [`MaintenanceScan`], which runs elsewhere while the base keeps serving
//! requests. The base then rechecks only the scan's findings.

use super::{KnowledgeBase, KnowledgeBaseStats};
use crate::beliefs::view::BeliefCache;
use crate::facts::exchange::FactExchange as _;
use crate::facts::fact::Fact;
use crate::facts::replica::{Delta, ExpiryCandidates};

/// Maximum number of tenants per tick or scan. Tenants are served round-robin.
pub(super) const TENANTS_PER_TICK: usize = 8;

/// Maximum number of signals and evidence cells in a small base, whose tick takes only a few milliseconds.
const SMALL_BASE_ENTRIES_MAX: usize = 4096;

/// The result of a maintenance tick.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct TickReport {
    /// The facts to persist: votes, renewed notes, and future-dated remote facts that have become due.
    pub facts: Vec<Fact>,
    /// The number of entries that were dropped because they have decayed.
    pub dropped: usize,
}

/// A background maintenance scan. It holds a copy of the knowledge base, and the tenants whose beliefs it computes.
pub struct MaintenanceScan {
    copy: KnowledgeBase,
    tenants: Vec<u128>,
    now: u64,
}

/// The result of a maintenance scan.
#[derive(Default)]
pub struct ScanFindings {
    expiry_candidates: ExpiryCandidates,
    /// Each tenant's recomputed beliefs.
    views: Vec<BeliefCache>,
}

impl MaintenanceScan {
    /// Scans all facts for decayed entries, and computes the tenants' beliefs.
    pub fn run(&self) -> ScanFindings {
        let held = &self.copy.store;
        ScanFindings {
            expiry_candidates: held.replica.expiry_candidates(self.now),
            views: self
                .tenants
                .iter()
                .map(|tenant| held.compute_beliefs(*tenant, self.now))
                .collect(),
        }
    }

    /// Computes [`KnowledgeBase::node_stats`] on the copy.
    pub fn node_stats(mut self) -> KnowledgeBaseStats {
        self.copy.node_stats(self.now)
    }
}

impl KnowledgeBase {
    /// Returns whether [`Self::tick`] would delay other calls noticeably.
    pub const fn is_large(&self) -> bool {
        self.store.replica.cell_count() + self.store.replica.signal_count() > SMALL_BASE_ENTRIES_MAX
    }

    /// Runs all periodic maintenance.
    pub fn tick(&mut self, now: u64) -> TickReport {
        let mut facts = self.merge_due(now);
        let dropped = self.store.replica.collect_garbage(now);
        facts.extend(self.expire(now));
        for tenant in self.next_tenants() {
            self.views.rebuild(&self.store, tenant, now);
            facts.extend(self.learner().confirm_votes(tenant, now));
            facts.extend(self.renew_pins(tenant, now));
        }
        TickReport { facts, dropped }
    }

    /// Runs the part of a tick that needs no scan.
    pub fn tick_without_scan(&mut self, now: u64) -> Vec<Fact> {
        let due = self.merge_due(now);
        self.store
            .replica
            .collect_garbage_among(&ExpiryCandidates::default(), now);
        [due, self.expire(now)].concat()
    }

    /// Prepares a background scan. Only one may run at a time.
    pub fn start_scan(&mut self, now: u64) -> MaintenanceScan {
        self.views.prepare_for_scan(now);
        let mut copy = self.copy_for_reports(None);
        copy.counts = self.counts;
        let tenants = self.next_tenants();
        MaintenanceScan { copy, tenants, now }
    }

    /// Completes a tick from a scan's findings, and returns the facts to persist. Moves the old `BeliefCache` values into
    /// `findings`, because they are slow to drop.
    pub fn finish_scan(&mut self, findings: &mut ScanFindings, now: u64) -> Vec<Fact> {
        self.store
            .replica
            .collect_garbage_among(&findings.expiry_candidates, now);
        let views = findings.views.iter_mut();
        if !self.views.swap(&self.store, views, now) {
            return Vec::new();
        }
        let mut facts = Vec::new();
        for view in &findings.views {
            let tenant = view.origin().tenant;
            facts.extend(self.learner().confirm_votes(tenant, now));
            facts.extend(self.renew_pins(tenant, now));
        }
        facts
    }

    /// Expires the latest snapshot and old trials. Returns the overdue tombstones and the withdrawn or renewed notes.
    fn expire(&mut self, now: u64) -> Vec<Fact> {
        self.expire_latest(now);
        self.trials.expire(now);
        // Tombstones apply to all tenants, so any tenant can write them.
        let tenant = self.peek_tenants().first().copied();
        let tombs = tenant.map_or_else(Vec::new, |tenant| {
            self.store.write_overdue_tombstones(tenant, now)
        });
        if !tombs.is_empty() {
            self.views.clear();
        }
        [tombs, self.erase_inherited_tasks(now), self.renew_notes(now)].concat()
    }

    /// Returns the next tenants in round-robin order, without advancing.
    fn peek_tenants(&self) -> Vec<u128> {
        let all: Vec<u128> = self.store.tenant_numbers().collect();
        let next = all.partition_point(|tenant| Some(*tenant) <= self.last_maintained_tenant);
        let ring = all[next..].iter().chain(&all[..next]);
        ring.copied().take(TENANTS_PER_TICK).collect()
    }

    fn next_tenants(&mut self) -> Vec<u128> {
        let tenants = self.peek_tenants();
        self.last_maintained_tenant = tenants.last().copied();
        tenants
    }

    /// Merges the future-dated facts that have become due, as if they arrived now.
    fn merge_due(&mut self, now: u64) -> Vec<Fact> {
        let due = self.store.replica.take_due(now);
        if due.is_empty() {
            return Vec::new();
        }
        let spans = Vec::new();
        let facts = due.iter().map(|(fact, _)| fact.clone()).collect();
        let received = self.receive(Delta { spans, facts }, now);
        for (fact, proof) in due {
            if let Some(proof) = proof {
                self.store_proof(&fact, proof);
            }
        }
        [received.new_facts, received.written].concat()
    }
}

#[cfg(test)]
mod tests;
