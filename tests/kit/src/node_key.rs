//! Cheap fake node signatures for tests. Every node can verify every other node's signature.

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::fleet::Signatures;

/// The key of the node with this number.
pub struct NodeKey(pub u64);

impl Signatures for NodeKey {
    fn sign(&self, bytes: &[u8]) -> [u8; 64] {
        signature(self.0, bytes)
    }

    fn is_signed(&self, (node, _): (u64, Timestamp), bytes: &[u8], signed: &[u8; 64]) -> bool {
        signature(node, bytes) == *signed
    }
}

fn signature(node: u64, bytes: &[u8]) -> [u8; 64] {
    let digest = Digest::of_parts([node.to_le_bytes().as_slice(), bytes]);
    let mut out = [0; 64];
    out[..32].copy_from_slice(digest.as_bytes());
    out
}
