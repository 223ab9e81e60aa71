//! What leaves a node, and when: nothing that its disk could still lose.
//!
//! A message may tell of anything that its node holds. Sent at once, it gives away evidence that a crash takes back: the
//! other nodes return it, its run is concluded once more, and counts twice. So as long as facts of this node are not durable,
//! messages wait; facts of others are durable where they came from. Rejected: to leave such facts out of messages. Where one
//! has taken the place of a durable one, its stream would have a gap that no version shows.

use std::mem;

use anthill_signals::facts::fact::Fact;

use crate::Send;

/// Most messages that wait for one batch. What a message beyond would have said is asked for again.
pub const MESSAGES_MAX: usize = 256;

/// Facts on their way to the disk, and messages that wait for them. Batches are written one after the other.
#[derive(Debug, Default)]
pub struct Outgoing {
    /// What the next batch takes along.
    next: Pending,
    /// Whether facts of this node are in the batch that is being written.
    is_writing: bool,
}

/// What waits for a batch to be durable.
#[derive(Debug, Default)]
pub struct Pending {
    /// Facts of this node, to be pushed.
    pub fresh: Vec<Fact>,
    /// Messages, to be carried.
    pub sends: Vec<Send>,
}

impl Outgoing {
    /// Notes facts for the next batch. Those count that `node` has written, which is this one.
    pub fn note(&mut self, facts: &[Fact], node: u64) {
        let own = facts.iter().filter(|fact| fact.origin().node == node);
        self.next.fresh.extend(own.cloned());
    }

    /// Answers the messages where they may leave at once, and keeps them otherwise. Facts that were written while they were
    /// made are to be noted before.
    pub fn pass(&mut self, mut sends: Vec<Send>) -> Vec<Send> {
        if self.next.fresh.is_empty() && !self.is_writing {
            return sends;
        }
        sends.truncate(MESSAGES_MAX.saturating_sub(self.next.sends.len()));
        self.next.sends.append(&mut sends);
        Vec::new()
    }

    /// A batch begins, with all facts that were noted before it.
    pub fn begin(&mut self) -> Pending {
        self.is_writing = !self.next.fresh.is_empty();
        mem::take(&mut self.next)
    }

    /// The batch is durable: answers what may leave now.
    pub fn end(&mut self, mut batch: Pending) -> Pending {
        self.is_writing = false;
        if self.next.fresh.is_empty() {
            batch.sends.append(&mut self.next.sends);
        }
        batch
    }
}

#[cfg(test)]
mod tests;
