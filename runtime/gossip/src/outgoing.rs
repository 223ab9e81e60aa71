//! A durability barrier for outgoing messages: a node sends no fact that it could still lose in a crash.
//!
//! A message may contain any fact that its node holds. If it were sent at once, it could publish evidence
//! that a crash then loses: the other nodes would send that evidence back, and its run would be concluded
//! again and counted twice. So messages wait while this node has local facts that are not yet durable. Other
//! nodes' facts are already durable at their origin. Omitting the non-durable facts from messages would not
//! work: if one has replaced a durable fact, its stream would have a gap that no version reveals.

use std::mem;

use anthill_signals::facts::fact::Fact;

use crate::GossipMessage;

/// Maximum number of messages that wait for one batch. Further messages are dropped, and peers request their content
/// again.
pub const MESSAGES_MAX: usize = 256;

/// Buffers messages until this node's facts are durable. Batches are written one at a time.
#[derive(Debug, Default)]
pub struct DurabilityBarrier {
    /// The output that waits for the next batch.
    next: DeferredGossip,
    /// Whether the batch being written contains facts of this node.
    is_writing: bool,
}

/// Output that waits for a batch to become durable.
#[derive(Debug, Default)]
pub struct DeferredGossip {
    /// Facts written by this node, to be pushed.
    pub local_facts: Vec<Fact>,
    pub messages: Vec<GossipMessage>,
}

impl DurabilityBarrier {
    /// Records facts for the next batch. Only those written by `node`, the local node, delay messages.
    pub fn record_facts(&mut self, facts: &[Fact], node: u64) {
        let own = facts.iter().filter(|fact| fact.origin().node == node);
        self.next.local_facts.extend(own.cloned());
    }

    /// Returns the messages if they may be sent at once, and buffers them otherwise. Facts written while the messages
    /// were produced must be recorded first.
    pub fn release_or_buffer(&mut self, mut sends: Vec<GossipMessage>) -> Vec<GossipMessage> {
        if self.next.local_facts.is_empty() && !self.is_writing {
            return sends;
        }
        sends.truncate(MESSAGES_MAX.saturating_sub(self.next.messages.len()));
        self.next.messages.append(&mut sends);
        Vec::new()
    }

    /// Starts a batch with all facts recorded so far, and returns the output that waits for it.
    pub fn start_batch(&mut self) -> DeferredGossip {
        self.is_writing = !self.next.local_facts.is_empty();
        mem::take(&mut self.next)
    }

    /// Marks the batch as durable, and returns the output that may now be sent.
    pub fn finish_batch(&mut self, mut batch: DeferredGossip) -> DeferredGossip {
        self.is_writing = false;
        if self.next.local_facts.is_empty() {
            batch.messages.append(&mut self.next.messages);
        }
        batch
    }
}

#[cfg(test)]
mod tests;
