//! Fact signatures. Each fact travels with its origin's signature, so no relay can change or forge one.
//!
//! The signature covers the origin, the stamp and a hash of the fact's row. Two hashes signed under one stamp therefore
//! prove in 204 bytes that their origin equivocated, whatever the facts contain. They travel with the tombstone for
//! that origin, and every node verifies them before accepting it. The row itself is not signed, because such a proof
//! would be as long as two facts. Messages are not signed, because only their first receiver could verify them.
//!
//! A fact without its origin's signature is not merged. It may still be genuine, so its stream does not advance and is
//! requested from other peers. The same applies to a fact of a tenant that its node may not serve: the certificate that
//! allows it may not have arrived yet.
//!
//! Any node can learn another tenant's signal ids, because every node learns which signals are similar. So a node that is
//! limited to some tenants may revoke a signal only if one of those tenants authored it and no other tenant shares it.
//!
//! A replaced key has signed old facts that still arrive through relays, but it may be compromised. Its
//! signatures are therefore valid only for facts written before the replacement, judging by the fact's own
//! time and stamp. A fact that is backdated to pass this check is superseded by the facts that the node
//! writes with its new key.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use anthill_contracts::knowledge::signal::{FactOrigin, Signal, Visibility};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::fleet::{FROM_NOW_ON, Signatures};
use anthill_signals::facts::codec::bytes::{ByteReader, put_origin};
use anthill_signals::facts::codec::{DecodedBatch, FactDecodeError, encode_row};
use anthill_signals::facts::fact::{Fact, Stamp, Tombstone, TombstoneReason, TombstoneTarget, is_reserved};
use anthill_signals::facts::replica::{OriginStream, Proof, Replica, VersionSpan, VersionVector};
use anthill_signals::facts::writer::stamped_at;

/// Domain separator for fact signatures, so that no other signature can pass for one. It must change whenever [`encode_row`]
/// changes its encoding of known facts, because one fact with two hashes would look like equivocation.
const DOMAIN_SEPARATOR: &[u8] = b"anthill fact 1\0";

/// Maximum number of signatures verified per message, which takes about 30 ms. Nodes send fewer; any excess is
/// requested again.
const VERIFICATIONS_MAX: usize = 512;

/// Maximum number of streams per peer in `UnprovenStreams`.
const UNPROVEN_STREAMS_MAX: usize = 1024;

/// The reason why a fact or message from another node was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum GossipRejection {
    Unsigned,
    /// The origin did not sign the fact, or is unknown.
    Forged,
    /// The fact accuses an origin of equivocation without proof.
    Unproven,
    /// The origin is in the range reserved for zones, for which no node can sign.
    Zone,
    /// The fact's author node is not allowed to serve the fact's tenant, or the tenant whose facts it revokes.
    Tenant,
    /// An admission rule or a limit rejected the fact.
    Rule,
    /// The value is corrupt, too large or invalid.
    Malformed,
    /// The whole message could not be decoded.
    Unreadable,
    /// The origin exceeded its rate limit. The fact is requested again.
    RateLimited,
    /// The signal's text is not safe to show to an agent. It is stored and relayed, but never shown.
    Unfit,
}

impl GossipRejection {
    /// Returns the metric label.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unsigned => "unsigned",
            Self::Forged => "forged",
            Self::Unproven => "unproven",
            Self::Zone => "zone",
            Self::Tenant => "tenant",
            Self::Rule => "rule",
            Self::Malformed => "damaged",
            Self::Unreadable => "unreadable",
            Self::RateLimited => "limited",
            Self::Unfit => "unfit",
        }
    }
}

/// A fact's hash with its origin's signature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SignedHash {
    hash: [u8; 32],
    signature: [u8; 64],
}

/// Proof of equivocation: two facts that an origin has signed under one stamp.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct EquivocationProof {
    stamp: Stamp,
    facts: [SignedHash; 2],
}

impl EquivocationProof {
    fn to_bytes(&self) -> Vec<u8> {
        let mut out = self.stamp.inc.to_be_bytes().to_vec();
        out.extend_from_slice(&self.stamp.seq.to_be_bytes());
        for fact in &self.facts {
            out.extend_from_slice(&fact.hash);
            out.extend_from_slice(&fact.signature);
        }
        out
    }

    fn read(bytes: &[u8]) -> Result<Self, FactDecodeError> {
        let mut from = ByteReader::new(bytes);
        let stamp = Stamp {
            inc: u32::from_be_bytes(from.array()?),
            seq: u64::from_be_bytes(from.array()?),
        };
        let mut fact = || -> Result<SignedHash, FactDecodeError> {
            Ok(SignedHash {
                hash: from.array()?,
                signature: from.array()?,
            })
        };
        let facts = [fact()?, fact()?];
        if !from.is_empty() {
            return Err(FactDecodeError::Malformed);
        }
        Ok(Self { stamp, facts })
    }
}

/// The result of verifying the facts of a message.
#[derive(Debug, Default)]
pub(super) struct VerifiedBatch {
    /// The facts to merge.
    pub(super) facts: Vec<Fact>,
    /// The facts to merge, with their proofs. Empty if signing is disabled.
    pub(super) proofs: Vec<(Fact, Proof)>,
    /// The stream of each rejected fact, with the reason.
    pub(super) rejected: Vec<(OriginStream, GossipRejection)>,
    /// Streams with facts that were left for a later round.
    pub(super) deferred: BTreeSet<OriginStream>,
    pub(super) equivocations: BTreeMap<FactOrigin, EquivocationProof>,
}

impl VerifiedBatch {
    /// Accepts the whole batch, for use when senders are trusted.
    pub(super) fn unsigned(batch: DecodedBatch) -> Self {
        Self {
            facts: batch.facts,
            ..Self::default()
        }
    }
}

/// Signs this node's facts and verifies other nodes' facts.
#[derive(Clone)]
pub(super) struct Signer {
    node: u64,
    signatures: Arc<dyn Signatures>,
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signer")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

impl Signer {
    pub(super) fn new(node: u64, signatures: Arc<dyn Signatures>) -> Self {
        Self { node, signatures }
    }

    /// Returns the proof to send with a fact: a new signature if this node can sign it, and otherwise the stored proof. If
    /// there is none, as for a fact imported from a file, the proof is empty and the receiver asks other peers for the fact.
    pub(super) fn proof(&self, replica: &Replica, fact: &Fact) -> Proof {
        if self.can_sign(fact) {
            return Box::new(self.sign(fact));
        }
        replica.proof(fact).cloned().unwrap_or_default()
    }

    /// Returns whether this node can sign the fact or has a stored proof for it.
    pub(super) fn can_prove(&self, replica: &Replica, fact: &Fact) -> bool {
        self.can_sign(fact) || replica.proof(fact).is_some()
    }

    /// Returns the proof for this node's tombstone on an origin that equivocated.
    pub(super) fn prove_equivocation(&self, tomb: &Fact, contradiction: &EquivocationProof) -> Proof {
        let mut proof = self.sign(tomb).to_vec();
        proof.extend_from_slice(&contradiction.to_bytes());
        proof.into_boxed_slice()
    }

    /// Returns the tenants that this node may serve from now on, or `None` if it may serve all.
    pub(super) fn allowed_tenants(&self) -> Option<BTreeSet<u128>> {
        self.signatures.tenants_of((self.node, FROM_NOW_ON))
    }

    /// Returns whether a fact's node is authorized for every tenant that the fact affects.
    pub(super) fn is_authorized(&self, fact: &Fact) -> bool {
        let allowed = self.signatures.tenants_of((fact.origin().node, written_at(fact)));
        allowed.is_none_or(|allowed| affects_only(fact, &allowed))
    }

    /// Returns whether the node that wrote a tombstone may revoke its target signal, given the signal's locally known
    /// authors. A tombstone for an unknown signal is accepted, because the signal may have been erased everywhere.
    pub(super) fn may_revoke(&self, replica: &Replica, fact: &Fact) -> bool {
        let Fact::Tomb { tomb, .. } = fact else {
            return true;
        };
        let TombstoneTarget::Signal(signal) = tomb.target else {
            return true;
        };
        let mut claims = replica.claims(signal);
        // The common case, which avoids the slower certificate lookup.
        if claims.all(|claim| claim.author.tenant == tomb.by.tenant) {
            return true;
        }
        let allowed = self.signatures.tenants_of((tomb.by.node, written_at(fact)));
        allowed.is_none_or(|allowed| {
            let is_own = |claim: &Arc<Signal>| allowed.contains(&claim.author.tenant);
            replica.claims(signal).any(is_own)
                && replica
                    .claims(signal)
                    .all(|claim| is_own(claim) || !is_shared_signal(claim))
        })
    }

    /// Returns whether a signature by this node suffices as a fact's proof: it wrote the fact, which accuses no one.
    fn can_sign(&self, fact: &Fact) -> bool {
        fact.origin().node == self.node && accused_origin(fact).is_none()
    }

    fn sign(&self, fact: &Fact) -> [u8; 64] {
        sign(&*self.signatures, fact)
    }

    /// Verifies the proof of each fact in a message. Known facts are skipped, because verifying a signature takes
    /// longer than everything else.
    pub(super) fn verify_batch(
        &self,
        replica: &Replica,
        batch: DecodedBatch,
        proofs: &[&[u8]],
    ) -> VerifiedBatch {
        let mut checked = VerifiedBatch::default();
        let mut signed: BTreeMap<(OriginStream, u64), SignedHash> = BTreeMap::new();
        let mut checks = 0;
        for (fact, place) in batch.facts.into_iter().zip(batch.positions) {
            if self.is_known(replica, &fact) {
                continue;
            }
            let stream = fact.stream();
            let stamp = fact.stamp();
            if checks == VERIFICATIONS_MAX {
                checked.deferred.insert(stream);
                continue;
            }
            checks += 1;
            let proof = proofs.get(place).copied().unwrap_or_default();
            let this = match self.verify(&fact, proof) {
                Ok(this) => this,
                Err(why) => {
                    checked.rejected.push((stream, why));
                    continue;
                }
            };
            let other = signed.insert((stream, stamp.seq), this);
            let other = other.or_else(|| stored_hash(replica, stream, stamp.seq));
            if let Some(other) = other.filter(|other| other.hash != this.hash) {
                let facts = [other, this];
                let contradiction = EquivocationProof { stamp, facts };
                checked.equivocations.insert(stream.origin, contradiction);
            }
            checked.facts.push(fact.clone());
            checked.proofs.push((fact, proof.into()));
        }
        checked
    }

    /// Returns whether a fact is redundant: the replica has it with a proof, or has a later value of its entry.
    fn is_known(&self, replica: &Replica, fact: &Fact) -> bool {
        replica.fact(fact.entry()).is_some_and(|held| {
            held.stamp() > fact.stamp() || (held == *fact && self.can_prove(replica, fact))
        })
    }

    fn verify(&self, fact: &Fact, proof: &[u8]) -> Result<SignedHash, GossipRejection> {
        if is_reserved(fact.origin()) {
            return Err(GossipRejection::Zone);
        }
        let (signature, more) = proof.split_first_chunk::<64>().ok_or(GossipRejection::Unsigned)?;
        let signed = SignedHash {
            hash: hash_fact(fact),
            signature: *signature,
        };
        if !self.has_signed(fact.stream(), fact.stamp().seq, written_at(fact), &signed) {
            return Err(GossipRejection::Forged);
        }
        if !self.is_authorized(fact) {
            return Err(GossipRejection::Tenant);
        }
        match accused_origin(fact) {
            Some(origin) if !self.proves_equivocation(origin, more) => Err(GossipRejection::Unproven),
            // Reject trailing bytes, which would otherwise be stored and relayed with the fact.
            None if !more.is_empty() => Err(GossipRejection::Forged),
            _ => Ok(signed),
        }
    }

    /// Returns whether `bytes` prove that `origin` equivocated.
    fn proves_equivocation(&self, origin: FactOrigin, bytes: &[u8]) -> bool {
        EquivocationProof::read(bytes).is_ok_and(|EquivocationProof { stamp, facts }| {
            let stream = OriginStream {
                origin,
                inc: stamp.inc,
            };
            let mut signed = facts.iter();
            let at = Timestamp(stamped_at(stamp));
            facts[0].hash != facts[1].hash && signed.all(|fact| self.has_signed(stream, stamp.seq, at, fact))
        })
    }

    fn has_signed(&self, stream: OriginStream, seq: u64, at: Timestamp, signed: &SignedHash) -> bool {
        let said = signing_payload(stream, seq, &signed.hash);
        self.signatures
            .is_signed((stream.origin.node, at), &said, &signed.signature)
    }
}

/// Signs a fact that this node wrote.
pub fn sign(signatures: &dyn Signatures, fact: &Fact) -> [u8; 64] {
    signatures.sign(&signing_payload(
        fact.stream(),
        fact.stamp().seq,
        &hash_fact(fact),
    ))
}

/// Returns the earliest time at which a fact can have been written.
fn written_at(fact: &Fact) -> Timestamp {
    Timestamp(stamped_at(fact.stamp()).max(fact.time_ms()))
}

/// Returns whether a fact affects only the given tenants.
pub(super) fn affects_only(fact: &Fact, tenants: &BTreeSet<u128>) -> bool {
    let mut concerned = [Some(fact.origin().tenant), revoked_tenant(fact)]
        .into_iter()
        .flatten();
    concerned.all(|tenant| tenants.contains(&tenant))
}

/// If a tombstone revokes a whole tenant or origin, returns the affected tenant. Returns `None` if the reason is
/// equivocation, because such a tombstone carries a proof and any node may write it.
const fn revoked_tenant(fact: &Fact) -> Option<u128> {
    let Fact::Tomb { tomb, .. } = fact else {
        return None;
    };
    match tomb.target {
        TombstoneTarget::Tenant(tenant) => Some(tenant),
        TombstoneTarget::Origin(origin) if !matches!(tomb.why, TombstoneReason::Equivocation) => {
            Some(origin.tenant)
        }
        TombstoneTarget::Origin(_) | TombstoneTarget::Signal(_) => None,
    }
}

/// Returns whether a signal is visible to tenants other than its author's.
fn is_shared_signal(signal: &Signal) -> bool {
    let is_shared = matches!(signal.share, Visibility::Group(_) | Visibility::Public);
    is_shared || signal.author == FactOrigin::BUILTIN
}

/// Returns the origin that a fact accuses of equivocation.
const fn accused_origin(fact: &Fact) -> Option<FactOrigin> {
    match fact {
        Fact::Tomb {
            tomb:
                Tombstone {
                    target: TombstoneTarget::Origin(origin),
                    why: TombstoneReason::Equivocation,
                    ..
                },
            ..
        } => Some(*origin),
        _ => None,
    }
}

/// Returns the signed hash of the fact stored under `seq`, or `None` if there is no such fact or it has no signature.
fn stored_hash(replica: &Replica, stream: OriginStream, seq: u64) -> Option<SignedHash> {
    let held = replica.fact_at_seq(stream, seq)?;
    Some(SignedHash {
        hash: hash_fact(&held),
        signature: *replica.proof(&held)?.first_chunk::<64>()?,
    })
}

/// Returns the bytes that an origin signs for a fact.
fn signing_payload(stream: OriginStream, seq: u64, hash: &[u8; 32]) -> Vec<u8> {
    let mut out = DOMAIN_SEPARATOR.to_vec();
    put_origin(&mut out, stream.origin);
    out.extend_from_slice(&stream.inc.to_be_bytes());
    out.extend_from_slice(&seq.to_be_bytes());
    out.extend_from_slice(hash);
    out
}

/// Hashes a fact's row without the value's leading version byte. That byte depends on the writer's release, and a fact
/// must have the same hash on all nodes.
fn hash_fact(fact: &Fact) -> [u8; 32] {
    let (key, value) = encode_row(fact);
    let mut hasher = blake3::Hasher::new();
    hasher.update(&(key.len() as u64).to_le_bytes());
    hasher.update(&key).update(&value[1..]);
    *hasher.finalize().as_bytes()
}

/// For each peer, the streams in which it sent facts without valid proofs, with the highest sequence number sent in each.
///
/// Facts up to that number are not requested from the same peer again, because it would resend them in every round.
/// They are requested from other peers, and a hash comparison finds any that become provable later.
#[derive(Debug, Clone, Default)]
pub(super) struct UnprovenStreams(BTreeMap<u64, VersionVector>);

impl UnprovenStreams {
    /// Returns the streams in which `peer` sent facts without valid proofs, each with the highest sequence number sent.
    pub(super) fn for_peer(&self, peer: u64) -> impl Iterator<Item = (&OriginStream, &u64)> {
        self.0.get(&peer).into_iter().flatten()
    }

    /// Records a span that a peer sent in reply to the versions `mine`. Streams that the peer itself writes are not
    /// recorded, and so are requested again, because the peer's public key may simply not have arrived yet.
    pub(super) fn record(
        &mut self,
        peer: u64,
        mine: &VersionVector,
        span: VersionSpan,
        unproven: &BTreeSet<OriginStream>,
    ) {
        let VersionSpan { stream, after, upto } = span;
        let told = mine.get(&stream).copied().unwrap_or(0);
        if told < after || stream.origin.node == peer {
            return;
        }
        let is_new = unproven.contains(&stream);
        let shown = self.0.entry(peer).or_default();
        if shown.contains_key(&stream) || (is_new && shown.len() < UNPROVEN_STREAMS_MAX) {
            shown.insert(stream, told.max(upto));
        }
    }

    /// Forgets what `node` has sent, and any records of the streams that it writes. Called when it joins or leaves.
    pub(super) fn forget(&mut self, node: u64) {
        self.0.remove(&node);
        for shown in self.0.values_mut() {
            shown.retain(|stream, _| stream.origin.node != node);
        }
    }
}

#[cfg(test)]
mod tests;
