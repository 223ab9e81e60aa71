//! Revocations, which permanently exclude a node from the fleet.
//!
//! The authority signs each revocation, so any node can relay it. It cannot be undone: a machine rejoins with a new
//! data directory, and therefore a new node ID. Revocation lists with an expiry time, as web authorities publish
//! them, are not used, because a partitioned node would keep using an outdated one.

use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Timestamp;
use serde::{Deserialize, Serialize};

use crate::authority::{AuthorityKey, CertificateAuthority};
use crate::tokens::join_error;

/// Domain separator for revocation signatures, so that no other signature can pass for one.
const DOMAIN_SEPARATOR: &[u8] = b"anthill fleet revocation 1";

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
    pub(crate) fn new(authority: &CertificateAuthority, node: u64, at: Timestamp) -> Self {
        Self {
            node,
            at,
            signature: authority.sign(&signing_payload(node, at)),
        }
    }

    pub(crate) fn is_signed_by(&self, authority: AuthorityKey) -> bool {
        authority.has_signed(&signing_payload(self.node, self.at), &self.signature)
    }
}

/// Builds the error for a revoked node, which explains how its machine can rejoin.
pub(crate) fn revoked_error(node: u64) -> UserError {
    join_error(format!(
        "the node {node:016x} was permanently revoked; its machine can join as a new node with a different `--data-dir`"
    ))
}

fn signing_payload(node: u64, at: Timestamp) -> Vec<u8> {
    [DOMAIN_SEPARATOR, &node.to_be_bytes(), &at.0.to_be_bytes()].concat()
}
