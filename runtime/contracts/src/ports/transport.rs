//! Carrying messages between nodes.

/// Carries messages to the other nodes of a fleet. A message may be lost, doubled or late: the exchange of facts bears all
/// of that. What arrives is handed to the receiving node under the sender's number, for which the carrier vouches.
pub trait Transport: Send + Sync {
    /// Takes a message for a node, at most 256 KiB; never waits, and drops what it cannot carry.
    fn send(&self, to: u64, message: Vec<u8>);
}
