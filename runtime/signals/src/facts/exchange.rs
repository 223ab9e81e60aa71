//! The port through which nodes exchange facts: every holder of facts takes part in the same way, be it a bare replica or
//! the knowledge of a node. So what arrives from elsewhere passes one admission, and is counted and kept like what was
//! written here.

use std::collections::BTreeSet;

use anthill_contracts::knowledge::signal::Origin;

use super::fact::Fact;
use super::replica::{Delta, Merged, Proof, Replica};

/// What became of facts from elsewhere.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Received {
    /// Those that were not held yet, to be kept.
    pub news: Vec<Fact>,
    /// Facts that this node has written because of them, to be kept and sent: pairs of signals that say nearly the same.
    pub written: Vec<Fact>,
    /// Origins that have written two values under one stamp.
    pub offenders: BTreeSet<Origin>,
    /// How many were held already, or had faded.
    pub known: usize,
    /// How many a tombstone covers.
    pub dead: usize,
    /// How many lie in the future; they are kept aside until then.
    pub parked: usize,
    /// How many were refused: by admission or by a bound.
    pub refused: usize,
    /// How many of the news are signals that no run is shown, because of what they say.
    pub unfit: usize,
}

impl Received {
    /// Notes what became of one fact.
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

/// A holder of facts that exchanges them.
pub trait Exchange {
    /// What is held.
    fn replica(&self) -> &Replica;

    /// Takes in what another node has sent.
    fn receive(&mut self, delta: Delta, now: u64) -> Received;

    /// Keeps what vouches for a fact, to be passed on with it. Answers whether this very fact is held.
    fn keep_proof(&mut self, fact: &Fact, proof: Proof) -> bool;

    /// Has an origin believed no more that contradicts itself, in the name of a tenant of this node. Answers the tombstone,
    /// where none stood on it.
    fn convict(&mut self, origin: Origin, tenant: u128, now: u64) -> Option<Fact>;
}

/// Facts alone, without admission: what experiments and tests exchange.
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
