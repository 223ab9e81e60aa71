//! The port through which nodes exchange facts. A bare replica and a node's knowledge base both implement it, so remote
//! facts pass one admission step, and are counted and stored like local ones.

use std::collections::BTreeSet;

use anthill_contracts::knowledge::signal::Origin;

use super::fact::Fact;
use super::replica::{Delta, Merged, Proof, Replica};

/// The result of merging remote facts.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Received {
    /// The facts that were new, which the caller must persist.
    pub news: Vec<Fact>,
    /// The aliases between near duplicates that this node wrote in response, which the caller must persist and
    /// replicate.
    pub written: Vec<Fact>,
    /// The origins that have equivocated: written two values under one stamp.
    pub offenders: BTreeSet<Origin>,
    /// The number of facts that were already known or had expired.
    pub known: usize,
    /// The number of facts that a tombstone covers.
    pub dead: usize,
    /// The number of future-dated facts, which are buffered until they are due.
    pub parked: usize,
    /// The number of facts that admission or a limit rejected.
    pub refused: usize,
    /// The number of new signals that failed validation, and so are shown to no run.
    pub unfit: usize,
}

impl Received {
    /// Records the outcome of merging one fact.
    pub fn note(&mut self, fact: &Fact, merged: Merged) {
        match merged {
            Merged::News => self.news.push(fact.clone()),
            Merged::Known | Merged::Expired => self.known += 1,
            Merged::Dead => self.dead += 1,
            Merged::Parked => self.parked += 1,
            Merged::Equivocation => {
                self.news.push(fact.clone());
                self.offenders.insert(fact.origin());
            }
            Merged::Full => self.refused += 1,
        }
    }
}

/// A store of facts that can take part in replication.
pub trait Exchange {
    /// Returns the local replica.
    fn replica(&self) -> &Replica;

    /// Merges a delta from another node.
    fn receive(&mut self, delta: Delta, now: u64) -> Received;

    /// Stores the proof of a fact, to be forwarded with it. Returns whether the replica has exactly this fact.
    fn keep_proof(&mut self, fact: &Fact, proof: Proof) -> bool;

    /// Revokes an origin that has equivocated, on behalf of a tenant of this node. Returns the tombstone if a new one
    /// was written.
    fn convict(&mut self, origin: Origin, tenant: u128, now: u64) -> Option<Fact>;
}

/// A bare replica without admission checks, for experiments and tests.
impl Exchange for Replica {
    fn replica(&self) -> &Replica {
        self
    }

    fn receive(&mut self, delta: Delta, now: u64) -> Received {
        let mut received = Received::default();
        self.absorb(delta, now, |fact, merged| received.note(fact, merged));
        received
    }

    fn keep_proof(&mut self, fact: &Fact, proof: Proof) -> bool {
        Self::keep_proof(self, fact, proof)
    }

    fn convict(&mut self, _: Origin, _: u128, _: u64) -> Option<Fact> {
        None
    }
}
