//! Revocations: nodes to which no node of the fleet talks any more.
//!
//! The authority signs a revocation, so any node can pass it on. There is no way back: a node that is to return gets a new
//! data directory, and with it a new number. Lists with an end, as authorities of the web publish them, were rejected: a
//! node that was cut off would go on with an old one.

use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Timestamp;
use serde::{Deserialize, Serialize};

use crate::authority::{Authority, AuthorityKey};
use crate::tokens::refused;

/// What the signature is for, so that none made for something else is taken for one.
const SIGNED_FOR: &[u8] = b"anthill fleet revocation 1";

/// The word of the authority that a node belongs to the fleet no longer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// The node's number.
    pub node: u64,
    /// When it was revoked.
    pub at: Timestamp,
    /// The authority's signature.
    #[serde(with = "serde_bytes")]
    pub signature: [u8; 64],
}

impl Revocation {
    /// A new one.
    pub(crate) fn new(authority: &Authority, node: u64, at: Timestamp) -> Self {
        Self {
            node,
            at,
            signature: authority.sign(&signed(node, at)),
        }
    }

    /// Whether the authority has signed it.
    pub(crate) fn is_of(&self, authority: AuthorityKey) -> bool {
        authority.has_signed(&signed(self.node, self.at), &self.signature)
    }
}

/// Refuses a revoked node, and says how its machine comes back.
pub(crate) fn for_good(node: u64) -> UserError {
    refused(format!(
        "the node {node:016x} was permanently revoked; its machine can join as a new node with a different `--data-dir`"
    ))
}

fn signed(node: u64, at: Timestamp) -> Vec<u8> {
    [SIGNED_FOR, &node.to_be_bytes(), &at.0.to_be_bytes()].concat()
}
