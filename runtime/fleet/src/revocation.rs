//! Revocations, which permanently exclude a node from the fleet.
//!
//! The authority signs each revocation, so any node can relay it. It cannot be undone: a machine rejoins with a new
//! data directory, and therefore a new node number. Revocation lists with an expiry time, as web authorities publish
//! them, are not used, because a partitioned node would keep using an outdated one.

use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Timestamp;
use serde::{Deserialize, Serialize};

use crate::authority::{Authority, AuthorityKey};
use crate::tokens::refused;

/// Domain separator for revocation signatures, so that no other signature can pass for one.
const SIGNED_FOR: &[u8] = b"anthill fleet revocation 1";

/// The authority's signed statement that a node no longer belongs to the fleet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    pub node: u64,
    pub at: Timestamp,
    /// The authority's signature.
    #[serde(with = "serde_bytes")]
    pub signature: [u8; 64],
}

impl Revocation {
    pub(crate) fn new(authority: &Authority, node: u64, at: Timestamp) -> Self {
        Self {
            node,
            at,
            signature: authority.sign(&signed(node, at)),
        }
    }

    pub(crate) fn is_of(&self, authority: AuthorityKey) -> bool {
        authority.has_signed(&signed(self.node, self.at), &self.signature)
    }
}

/// Builds the error for a revoked node, which explains how its machine can rejoin.
pub(crate) fn for_good(node: u64) -> UserError {
    refused(format!(
        "the node {node:016x} was permanently revoked; its machine can join as a new node with a different `--data-dir`"
    ))
}

fn signed(node: u64, at: Timestamp) -> Vec<u8> {
    [SIGNED_FOR, &node.to_be_bytes(), &at.0.to_be_bytes()].concat()
}
