//! A node's records of its fleet: members, certificates and revocations, in memory and in the file `members`.
//!
//! Revocations are never removed. An expired certificate is retained, because facts signed with its key are still
//! verified. A certificate is dropped only if it is redundant: of consecutive certificates that grant the same rights,
//! only the first and the last are retained.
//!
//! A node's description of itself is relayed with its signature. Otherwise one lying node could direct the rest to a
//! wrong address, and keep two nodes that have lost contact from reconnecting.

use std::cmp::Reverse;
use std::mem;

use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::fleet::{PeerCard, Signatures};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::authority::CertificateInfo;
use crate::fleet_dir::FleetDir;
use crate::revocation::Revocation;

const FILE: &str = "members";

/// Domain separator for signatures of member descriptions.
const DOMAIN_SEPARATOR: &[u8] = b"anthill fleet member 1";

/// The description that a node advertises to the others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetMember {
    /// The tenants and groups that the node serves.
    pub card: PeerCard,
    /// The name that the operator gave the node.
    pub name: String,
    /// The `HOST:PORT` at which the node accepts links.
    pub address: String,
    /// The node's software version, followed by `+` and the commit if that is known.
    pub version: String,
    /// The node's certificate in DER.
    #[serde(with = "serde_bytes")]
    pub certificate: Vec<u8>,
    /// The start time of the node's process, in milliseconds since 1970. The description with the latest one wins.
    pub started: u64,
    /// The node's signature over its ID and the fields above, except `card`. Empty if another node created the
    /// description.
    #[serde(with = "serde_bytes", default)]
    pub signature: Vec<u8>,
    /// The node's earlier certificates, which had other keys or tenants. They are kept so that facts signed under them
    /// remain verifiable, even by nodes that join later. Any node may add one, because the authority has signed them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<ByteBuf>,
}

impl FleetMember {
    /// Returns the version without the commit.
    pub(crate) fn release(&self) -> String {
        self.version.split('+').next().unwrap_or_default().to_owned()
    }

    /// Returns the commit, if the node reports one.
    pub(crate) fn commit(&self) -> Option<String> {
        self.version.split_once('+').map(|(_, commit)| commit.to_owned())
    }

    /// Maximum number of former certificates relayed per node.
    pub(crate) const FORMER_MAX: usize = 4;

    /// Adds to `former` each `offered` certificate that `learn` verifies and that was issued to this member. Skips one
    /// with the same key and rights as a certificate that is already known. Returns whether any was added.
    pub(crate) fn add_former_certificates(
        &mut self,
        mut offered: Vec<ByteBuf>,
        learn: impl Fn(&[u8]) -> Option<CertificateInfo>,
    ) -> bool {
        let before = self.former.len();
        offered.retain(|one| **one != self.certificate && !self.former.contains(one));
        for certificate in offered {
            let Some(about) = learn(&certificate).filter(|about| about.node == self.card.node) else {
                continue;
            };
            let kept = self.former.iter().map(|one| one.as_slice());
            let kept = kept.chain([self.certificate.as_slice()]);
            let is_known = kept.filter_map(&learn).any(|other| other.has_same_grant(&about));
            if self.former.len() < Self::FORMER_MAX && !is_known {
                self.former.push(certificate);
            }
        }
        self.former.len() > before
    }

    /// Signs the description with this node's key.
    pub(crate) fn sign(&mut self, keys: &(impl Signatures + ?Sized)) {
        self.signature = keys.sign(&self.signing_payload()).to_vec();
    }

    /// Returns whether the node signed this description with a key that had not been superseded at time `at`.
    pub(crate) fn is_signed(&self, keys: &(impl Signatures + ?Sized), at: Timestamp) -> bool {
        let signature = <&[u8; 64]>::try_from(self.signature.as_slice());
        signature
            .is_ok_and(|signature| keys.is_signed((self.card.node, at), &self.signing_payload(), signature))
    }

    fn signing_payload(&self) -> Vec<u8> {
        let said = (
            self.card.node,
            (&self.name, &self.address, &self.version),
            &self.certificate,
            self.started,
        );
        let said = rmp_serde::to_vec(&said).expect("writing plain data to memory cannot fail");
        [DOMAIN_SEPARATOR, said.as_slice()].concat()
    }
}

/// The known members, certificates and revocations. New fields must be appended, with a default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct FleetRecords {
    /// The latest description of each node.
    pub(crate) members: Vec<FleetMember>,
    pub(crate) revocations: Vec<Revocation>,
    /// The known certificates. Those of each node are in order of issue.
    pub(crate) enrolled: Vec<CertificateInfo>,
}

impl FleetRecords {
    pub(crate) fn read(folder: &FleetDir) -> Result<Self, UserError> {
        Ok(folder.read_record(FILE)?.unwrap_or_default())
    }

    pub(crate) fn write(&self, folder: &FleetDir) -> Result<(), UserError> {
        folder.write_record(FILE, self)
    }

    /// Returns the newest certificate of every node that has joined, including revoked nodes.
    pub(crate) fn nodes(&self) -> Vec<CertificateInfo> {
        let mut nodes = self.enrolled.clone();
        nodes.sort_by_key(|one| (one.node, Reverse(one.ends)));
        nodes.dedup_by_key(|one| one.node);
        nodes
    }

    pub(crate) fn is_revoked(&self, node: u64) -> bool {
        self.revocations.iter().any(|revoked| revoked.node == node)
    }

    /// Returns whether a certificate must be rejected, because its node was revoked or it has been superseded.
    pub(crate) fn rejects(&self, shown: &CertificateInfo) -> bool {
        self.is_revoked(shown.node) || self.superseding_certificates(shown).next().is_some()
    }

    /// Returns a node's certificates that had not been superseded at time `at`.
    pub(crate) fn certificates_in_force(
        &self,
        node: u64,
        at: Timestamp,
    ) -> impl Iterator<Item = &CertificateInfo> {
        let of_node = self.enrolled.iter().filter(move |one| one.node == node);
        of_node.filter(move |one| {
            self.superseding_certificates(one)
                .all(|later| later.issued_at() > at)
        })
    }

    /// Returns the certificates that supersede `shown`: newer ones for the same node with different tenants, groups or
    /// key. A new key supersedes the old one, because the old one was lost and may be compromised.
    fn superseding_certificates(&self, shown: &CertificateInfo) -> impl Iterator<Item = &CertificateInfo> {
        let others = self.enrolled.iter().filter(move |one| one.node == shown.node);
        others.filter(move |one| one.begins > shown.begins && !one.has_same_grant(shown))
    }

    pub(crate) fn add_revocation(&mut self, revocation: Revocation) {
        if !self.is_revoked(revocation.node) {
            self.revocations.push(revocation);
        }
    }

    pub(crate) fn add_certificate(&mut self, shown: CertificateInfo) {
        if self.enrolled.contains(&shown) {
            return;
        }
        let mut known = mem::take(&mut self.enrolled);
        known.push(shown);
        known.sort_by_key(|one| (one.node, one.begins, one.key));
        for one in known {
            match self.enrolled.as_mut_slice() {
                [.., first, last] if first.has_same_grant(last) && last.has_same_grant(&one) => *last = one,
                _ => self.enrolled.push(one),
            }
        }
    }

    /// Adds the certificates and revocations of `other`.
    pub(crate) fn merge(&mut self, other: &Self) {
        for revocation in &other.revocations {
            self.add_revocation(revocation.clone());
        }
        for shown in &other.enrolled {
            self.add_certificate(shown.clone());
        }
    }
}
