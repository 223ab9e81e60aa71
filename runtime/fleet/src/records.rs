//! What a node knows of its fleet: members, certificates and revocations, in memory and in the file `members`.
//!
//! Certificates and revocations only come to it. A certificate is remembered after its end, because what its key has signed is
//! still read: of those that follow each other and say the same, the first one and the last.
//!
//! What a node says of itself is passed on by others with its signature. Else one node that lies could lead the rest to a wrong
//! address, and keep two of them apart that have lost sight of each other.

use std::cmp::Reverse;
use std::mem;

use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::fleet::{PeerCard, Signatures};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::authority::Enrolled;
use crate::folder::Folder;
use crate::revocation::Revocation;

/// The file.
const FILE: &str = "members";

/// What the signature of a description is for.
const SIGNED_FOR: &[u8] = b"anthill fleet member 1";

/// A node as it describes itself to the others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// For whom it works.
    pub card: PeerCard,
    /// What its operator calls it.
    pub name: String,
    /// Where it takes links, `HOST:PORT`.
    pub address: String,
    /// The version of its program, followed by `+` and the commit where that is known.
    pub version: String,
    /// Its certificate, DER.
    #[serde(with = "serde_bytes")]
    pub certificate: Vec<u8>,
    /// When its process began, in milliseconds since 1970: the newest description counts.
    pub started: u64,
    /// The signature of the node under what stands above but its card; empty where another one has described it.
    #[serde(with = "serde_bytes", default)]
    pub signature: Vec<u8>,
    /// Certificates that it has had for other keys or tenants: what it has signed with them is still read, also by
    /// nodes that join later. The authority vouches for them, so any node may add one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<ByteBuf>,
}

impl Member {
    /// Returns the version without the commit.
    pub(crate) fn release(&self) -> String {
        self.version.split('+').next().unwrap_or_default().to_owned()
    }

    /// Returns the commit, if the node reports one.
    pub(crate) fn commit(&self) -> Option<String> {
        self.version.split_once('+').map(|(_, commit)| commit.to_owned())
    }

    /// Most former certificates of one node that are passed on.
    pub(crate) const FORMER_MAX: usize = 4;

    /// Has certificates learned that the node may have had, and keeps those that say something else than the ones that are kept.
    /// Answers whether there were any.
    pub(crate) fn keep_former(
        &mut self,
        mut offered: Vec<ByteBuf>,
        learn: impl Fn(&[u8]) -> Option<Enrolled>,
    ) -> bool {
        let before = self.former.len();
        offered.retain(|one| **one != self.certificate && !self.former.contains(one));
        for certificate in offered {
            let Some(about) = learn(&certificate).filter(|about| about.node == self.card.node) else {
                continue;
            };
            let kept = self.former.iter().map(|one| one.as_slice());
            let kept = kept.chain([self.certificate.as_slice()]);
            let is_known = kept.filter_map(&learn).any(|other| other.says_the_same(&about));
            if self.former.len() < Self::FORMER_MAX && !is_known {
                self.former.push(certificate);
            }
        }
        self.former.len() > before
    }

    /// Has this node vouch for its own description.
    pub(crate) fn sign(&mut self, keys: &(impl Signatures + ?Sized)) {
        self.signature = keys.sign(&self.statement()).to_vec();
    }

    /// Whether the node has said this of itself, with a key that no other one had replaced at a time.
    pub(crate) fn is_signed(&self, keys: &(impl Signatures + ?Sized), at: Timestamp) -> bool {
        let signature = <&[u8; 64]>::try_from(self.signature.as_slice());
        signature.is_ok_and(|signature| keys.is_signed((self.card.node, at), &self.statement(), signature))
    }

    fn statement(&self) -> Vec<u8> {
        let said = (
            self.card.node,
            (&self.name, &self.address, &self.version),
            &self.certificate,
            self.started,
        );
        let said = rmp_serde::to_vec(&said).expect("writing plain data to memory cannot fail");
        [SIGNED_FOR, said.as_slice()].concat()
    }
}

/// What is known. Fields are only ever added at the end, with a default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Records {
    /// Nodes as they were last described.
    pub(crate) members: Vec<Member>,
    /// Nodes that do not belong to the fleet any more.
    pub(crate) revocations: Vec<Revocation>,
    /// Certificates, those of each node in the order in which they were made.
    pub(crate) enrolled: Vec<Enrolled>,
}

impl Records {
    /// What lies in the folder.
    pub(crate) fn read(folder: &Folder) -> Result<Self, UserError> {
        Ok(folder.read_record(FILE)?.unwrap_or_default())
    }

    /// Replaces what lies in the folder.
    pub(crate) fn write(&self, folder: &Folder) -> Result<(), UserError> {
        folder.write_record(FILE, self)
    }

    /// Every node that was taken in, by its newest certificate. Nodes that were revoked are among them.
    pub(crate) fn nodes(&self) -> Vec<Enrolled> {
        let mut nodes = self.enrolled.clone();
        nodes.sort_by_key(|one| (one.node, Reverse(one.ends)));
        nodes.dedup_by_key(|one| one.node);
        nodes
    }

    /// Whether a node belongs to the fleet no longer.
    pub(crate) fn is_revoked(&self, node: u64) -> bool {
        self.revocations.iter().any(|revoked| revoked.node == node)
    }

    /// Whether a node is refused that shows this certificate: it was revoked, or has got another one since.
    pub(crate) fn refuses(&self, shown: &Enrolled) -> bool {
        self.is_revoked(shown.node) || self.successors(shown).next().is_some()
    }

    /// The certificates of a node that no other one had replaced at a time.
    pub(crate) fn in_force(&self, (node, at): (u64, Timestamp)) -> impl Iterator<Item = &Enrolled> {
        let of_node = self.enrolled.iter().filter(move |one| one.node == node);
        of_node.filter(move |one| self.successors(one).all(|later| later.made() > at))
    }

    /// Certificates that take the place of this one: newer ones of its node for another key, because it has lost the old one,
    /// which may be in other hands, or for other tenants.
    fn successors(&self, shown: &Enrolled) -> impl Iterator<Item = &Enrolled> {
        let others = self.enrolled.iter().filter(move |one| one.node == shown.node);
        others.filter(move |one| one.begins > shown.begins && !one.says_the_same(shown))
    }

    /// Notes that a node was revoked.
    pub(crate) fn revoke(&mut self, revocation: Revocation) {
        if !self.is_revoked(revocation.node) {
            self.revocations.push(revocation);
        }
    }

    /// Notes a certificate.
    pub(crate) fn learn(&mut self, shown: Enrolled) {
        if self.enrolled.contains(&shown) {
            return;
        }
        let mut known = mem::take(&mut self.enrolled);
        known.push(shown);
        known.sort_by_key(|one| (one.node, one.begins, one.key));
        for one in known {
            match self.enrolled.as_mut_slice() {
                [.., first, last] if first.says_the_same(last) && last.says_the_same(&one) => *last = one,
                _ => self.enrolled.push(one),
            }
        }
    }

    /// Notes certificates and revocations that are known elsewhere.
    pub(crate) fn absorb(&mut self, other: &Self) {
        for revocation in &other.revocations {
            self.revoke(revocation.clone());
        }
        for shown in &other.enrolled {
            self.learn(shown.clone());
        }
    }
}
