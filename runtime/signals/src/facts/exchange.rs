//! The port through which nodes exchange facts. A bare replica and a node's knowledge base both implement it.
//! Remote facts thus pass through a single admission step, and are counted and stored like local ones.

use std::collections::BTreeSet;

use anthill_contracts::knowledge::signal::FactOrigin;

use super::fact::Fact;
use super::replica::{Delta, FactMergeOutcome, Proof, Replica};

/// The result of merging remote facts.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct MergeReport {
    /// The facts that were new, which the caller must persist.
    pub new_facts: Vec<Fact>,
    /// The aliases between near duplicates that this node wrote in response, which the caller must persist and
    /// replicate.
    pub written: Vec<Fact>,
    /// The origins that have equivocated: written two values under one stamp.
    pub equivocators: BTreeSet<FactOrigin>,
    /// The number of facts that were already known or had expired.
    pub known: usize,
    /// The number of facts that a tombstone covers.
    pub revoked: usize,
    /// The number of future-dated facts, which are buffered until they are due.
    pub parked: usize,
    /// The number of facts that admission or a limit rejected.
    pub rejected: usize,
    /// The number of new signals that failed validation, and so are shown to no run.
    pub invalid_signals: usize,
}

impl MergeReport {
    /// Records the outcome of merging one fact.
    pub fn record(&mut self, fact: &Fact, outcome: FactMergeOutcome) {
        match outcome {
            FactMergeOutcome::New => self.new_facts.push(fact.clone()),
            FactMergeOutcome::Known | FactMergeOutcome::Expired => self.known += 1,
            FactMergeOutcome::Revoked => self.revoked += 1,
            FactMergeOutcome::Parked => self.parked += 1,
            FactMergeOutcome::Equivocation => {
                self.new_facts.push(fact.clone());
                self.equivocators.insert(fact.origin());
            }
            FactMergeOutcome::Full => self.rejected += 1,
        }
    }
}

/// A store of facts that can take part in replication.
pub trait FactExchange {
    /// Returns the local replica.
    fn replica(&self) -> &Replica;

    /// Merges a delta from another node.
    fn receive(&mut self, delta: Delta, now: u64) -> MergeReport;

    /// Stores the proof of a fact, to be forwarded with it. Returns whether the replica has exactly this fact.
    fn store_proof(&mut self, fact: &Fact, proof: Proof) -> bool;

    /// Revokes an origin that has equivocated, on behalf of a tenant of this node. Returns the tombstone if a new one
    /// was written.
    fn revoke_equivocator(&mut self, origin: FactOrigin, tenant: u128, now: u64) -> Option<Fact>;
}

/// A bare replica without admission checks, for experiments and tests.
impl FactExchange for Replica {
    fn replica(&self) -> &Replica {
        self
    }

    fn receive(&mut self, delta: Delta, now: u64) -> MergeReport {
        let mut received = MergeReport::default();
        self.merge_delta(delta, now, |fact, merged| received.record(fact, merged));
        received
    }

    fn store_proof(&mut self, fact: &Fact, proof: Proof) -> bool {
        Self::store_proof(self, fact, proof)
    }

    fn revoke_equivocator(&mut self, _: FactOrigin, _: u128, _: u64) -> Option<Fact> {
        None
    }
}
