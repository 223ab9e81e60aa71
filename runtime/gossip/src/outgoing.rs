//! A durability barrier for outgoing messages: a node sends no fact that it could still lose in a crash.
//!
//! A message may contain any fact that its node holds. If it were sent at once, it could publish evidence that the
//! sender then loses in a crash. The other nodes would send that evidence back, the sender would record the same
//! outcome again, and the outcome would count twice. So messages wait while this node has local facts that are not yet
//! durable. Other nodes' facts are already durable at their origin. Omitting the non-durable facts from messages would
//! not work: if one has replaced a durable fact, its stream would have a gap that no version reveals.

use std::mem;

use anthill_signals::facts::fact::Fact;

use crate::GossipMessage;

/// Maximum number of messages that wait for one batch of facts to become durable. Further messages are dropped, and
/// peers request their content again.
pub const MESSAGES_MAX: usize = 256;

/// Buffers messages until this node's facts are durable. Batches are written one at a time.
#[derive(Debug, Default)]
pub struct DurabilityBarrier {
    /// The output that waits for the next batch.
    next: DeferredGossip,
    /// Whether the batch that is being written to disk contains facts that this node authored.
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

    /// Returns the messages if they may be sent at once, and buffers them otherwise. If producing the messages wrote
    /// any facts, pass those to `record_facts` first.
    pub fn release_or_buffer(&mut self, mut sends: Vec<GossipMessage>) -> Vec<GossipMessage> {
        if self.next.local_facts.is_empty() && !self.is_writing {
            return sends;
        }
        sends.truncate(MESSAGES_MAX.saturating_sub(self.next.messages.len()));
        self.next.messages.append(&mut sends);
        Vec::new()
    }

    /// Marks the start of a disk write of all facts recorded so far, and returns the output that must wait for that write.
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
