//! The port that transports messages between nodes.

/// Delivers messages to the other nodes of a fleet. A message may be lost, duplicated or delayed; gossip tolerates all
/// three. An implementation must authenticate the sender, and pass its node number to the receiver with each message.
pub trait Transport: Send + Sync {
    /// Sends a message of at most 256 KiB to a node. It must never block, and drops a message that it cannot send.
    fn send(&self, to: u64, message: Vec<u8>);
}
