//! The invariants of a cluster, checked against true time and the state of the store.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::{JobId, NodeId};

use super::World;
use super::jobs::{Entry, Run, WORST, steps_done};
use crate::oracle::Breach;

pub(super) const ONE_WRITER: &str = "one writer per job";
pub(super) const WITHIN_LEASE: &str = "no call after a lease has ended";
pub(super) const WITHIN_BUDGET: &str = "spent plus reserved stays within the budget";
pub(super) const KILLED: &str = "no call after `kill` was acknowledged";

/// The time beyond a lease within which a silent node's jobs have a new owner.
const FAILOVER_MS: u64 = 2_000;

/// The time after a fault during which a node's requests may still be affected by it.
const AFTERMATH_MS: u64 = 400;

#[derive(Default)]
pub(super) struct Oracle {
    pub(super) budget: u64,
    /// The provider's bill, with the calls in flight at their worst case.
    pub(super) billed: u64,
    pub(super) acknowledged: BTreeSet<JobId>,
    /// The version of the current `kill`, and whether it was acknowledged.
    pub(super) kill: Option<(u64, bool)>,
    /// Jobs that have lost their owner, with that node and its last renewal.
    pub(super) orphans: BTreeMap<JobId, (usize, u64)>,
    effects: BTreeSet<(JobId, usize)>,
    breach: Option<Breach>,
}

impl Oracle {
    pub(super) fn new(budget: u64) -> Self {
        Self {
            budget,
            ..Self::default()
        }
    }

    pub(super) fn verdict(&mut self) -> Result<(), Breach> {
        self.breach.take().map_or(Ok(()), Err)
    }
}

impl World {
    fn require(&mut self, holds: bool, invariant: &'static str, subject: impl std::fmt::Debug) {
        if !holds {
            let breach = Breach::new(invariant, format!("{subject:?} at {} ms", self.now));
            self.oracle.breach.get_or_insert(breach);
        }
    }

    pub(super) fn check_append(&mut self, node: usize, job_id: JobId) {
        let owner = self.store.tables.row(job_id).and_then(|row| row.owner);
        self.require(owner == Some(self.nodes[node].id), ONE_WRITER, job_id);
    }

    /// Checks a node that prepares or sends a call.
    pub(super) fn check_gate(&mut self, node: usize) {
        let is_live = self.store.tables.check_live(self.nodes[node].id).is_ok();
        self.require(is_live, WITHIN_LEASE, node);
        self.require(!matches!(self.oracle.kill, Some((_, true))), KILLED, node);
    }

    pub(super) fn check_request(&mut self, run: &Run) {
        self.oracle.billed += WORST;
        self.require(
            self.oracle.billed <= self.oracle.budget,
            WITHIN_BUDGET,
            self.oracle.billed,
        );
        let recorded = steps_done(&self.store.journals[&run.job_id].entries);
        self.require(
            recorded == steps_done(&run.entries),
            "no recorded step is paid again",
            run.job_id,
        );
    }

    pub(super) fn check_effect(&mut self, run: &Run) {
        let is_first = self.oracle.effects.insert((run.job_id, steps_done(&run.entries)));
        self.require(is_first, "no effect happens twice", run.job_id);
    }

    pub(super) fn check_expiry(&mut self, node_id: NodeId, freed: &[JobId]) {
        let node = self
            .nodes
            .iter()
            .position(|node| node.id == node_id)
            .expect("it has started");
        let renewed_at = self.nodes[node].renewed_at;
        let troubled_until = self.nodes[node].troubled_until;
        // A poll before the fault may have been a read, so the fault may also have ended just before the last renewal.
        let had_fault = troubled_until.saturating_add(AFTERMATH_MS) > renewed_at;
        self.require(had_fault, "nobody is expired because of an outage", node);
        for job_id in freed {
            self.oracle.orphans.insert(*job_id, (node, renewed_at));
            self.count("jobs failed over");
        }
    }

    /// Checks that no silent node keeps jobs from a node that has been healthy throughout, and schedules the next check.
    pub(super) fn check_failovers(&mut self) {
        self.after(100, Self::check_failovers);
        let is_live = |node: &usize| self.store.tables.check_live(self.nodes[*node].id).is_ok();
        let live: Vec<_> = (0..self.nodes.len()).filter(is_live).collect();
        let healthy_since = live.iter().map(|node| self.nodes[*node].troubled_until).min();
        let healthy_since = healthy_since.unwrap_or(u64::MAX).max(self.store.down_until);
        let silent = live.iter().map(|node| (*node, self.nodes[*node].renewed_at));
        let late = silent
            .chain(self.oracle.orphans.values().copied())
            .find(|(node, since)| {
                let since = healthy_since.saturating_add(AFTERMATH_MS).max(*since);
                self.now.saturating_sub(since) > self.nodes[*node].lease_ms + FAILOVER_MS
            });
        self.require(late.is_none(), "failover within the lease plus 2 s", late);
    }

    pub(super) fn is_finished(&self) -> bool {
        self.store
            .journals
            .keys()
            .all(|job_id| self.store.tables.row(*job_id).is_none())
    }

    pub(super) fn check_end(&mut self) {
        for job_id in self.oracle.acknowledged.clone() {
            let entries = &self.store.journals[&job_id].entries;
            let first_end = entries.iter().position(|entry| *entry == Entry::Ended);
            let is_last = first_end == Some(entries.len() - 1);
            self.require(is_last, "an acknowledged job ends exactly once", job_id);
            self.count("jobs");
        }
    }
}
