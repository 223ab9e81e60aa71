//! Who has written a fact: each travels with the signature of its origin, so that no relay can change or invent one.
//!
//! What is signed says who wrote, when in its own order, and a hash of the fact's row. So two hashes that are signed under
//! one stamp prove by themselves that their origin contradicts itself, in 204 bytes, whatever the facts say. They travel
//! with the tombstone on that origin, and every node looks at them before it believes it. Rejected: to sign the row
//! itself, with which a proof is as long as two facts, and to sign messages, which only their first reader could check.
//!
//! A fact that its origin has not signed is not merged. It may still be there: its stream stays where it is, and other
//! peers are asked for it. The same goes for a fact of a tenant for which its node may not work: the certificate that allows it
//! may be on its way.
//!
//! The id of a signal is no secret of its tenant: every node hears which signals are alike. So a node that may not work for all
//! tenants takes single signals out of use only where its own have said them, and no other one shares them.
//!
//! A key that was replaced has signed old facts, which still come by relays, and may be in other hands. So a signature counts for
//! what was written before. When that was, the fact says itself, by its time and its stamp; one that is dated back is overtaken by
//! what its node writes with the new key.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use anthill_contracts::knowledge::signal::{Origin, Signal, Visibility};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::fleet::{FROM_NOW_ON, Signatures};
use anthill_signals::facts::codec::bytes::{ByteReader, put_origin};
use anthill_signals::facts::codec::{Batch, Flaw, row};
use anthill_signals::facts::fact::{Fact, Stamp, Target, Tomb, Why, is_reserved};
use anthill_signals::facts::replica::{Proof, Replica, Span, Stream, Versions};
use anthill_signals::facts::writer::stamped_at;

/// Stands before all that is signed here, so that no signature of anything else is taken for one of a fact. It changes when
/// [`row`] writes known facts otherwise: one fact with two hashes would convict its origin.
const SIGNED_FOR: &[u8] = b"anthill fact 1\0";

/// Most signatures of one message that are checked, which takes about 30 ms. Nodes send fewer; the rest is asked for again.
const CHECKS_MAX: usize = 512;

/// Most streams that are noted of a peer that cannot prove what it shows of them.
const SHOWN_STREAMS_MAX: usize = 1024;

/// Why something of another node was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Refused {
    /// It came without a signature.
    Unsigned,
    /// Its origin has not signed it, or is not known here.
    Forged,
    /// It says that an origin contradicts itself, and does not prove it.
    Unproven,
    /// Its origin is in the range reserved for zones, for which no node can sign.
    Zone,
    /// Its node may not work for the tenant of which it is, or takes everything away from another one.
    Tenant,
    /// Admission or a bound refuses it.
    Rule,
    /// It is damaged, too large, or says what cannot be.
    Damaged,
    /// It is a message that cannot be read.
    Unreadable,
    /// Its node writes faster than it may: it is asked for again.
    Limited,
    /// It is a signal that says what no agent may be told: it is kept and passed on, and shown to no run.
    Unfit,
}

impl Refused {
    /// As metrics name it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unsigned => "unsigned",
            Self::Forged => "forged",
            Self::Unproven => "unproven",
            Self::Zone => "zone",
            Self::Tenant => "tenant",
            Self::Rule => "rule",
            Self::Damaged => "damaged",
            Self::Unreadable => "unreadable",
            Self::Limited => "limited",
            Self::Unfit => "unfit",
        }
    }
}

/// The hash of a fact, as its origin has signed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SignedHash {
    hash: [u8; 32],
    signature: [u8; 64],
}

/// Two facts that an origin has signed under one stamp.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Contradiction {
    stamp: Stamp,
    facts: [SignedHash; 2],
}

impl Contradiction {
    fn to_bytes(&self) -> Vec<u8> {
        let mut out = self.stamp.inc.to_be_bytes().to_vec();
        out.extend_from_slice(&self.stamp.seq.to_be_bytes());
        for fact in &self.facts {
            out.extend_from_slice(&fact.hash);
            out.extend_from_slice(&fact.signature);
        }
        out
    }

    fn read(bytes: &[u8]) -> Result<Self, Flaw> {
        let mut from = ByteReader::new(bytes);
        let stamp = Stamp {
            inc: u32::from_be_bytes(from.array()?),
            seq: u64::from_be_bytes(from.array()?),
        };
        let mut fact = || -> Result<SignedHash, Flaw> {
            Ok(SignedHash {
                hash: from.array()?,
                signature: from.array()?,
            })
        };
        let facts = [fact()?, fact()?];
        if !from.is_empty() {
            return Err(Flaw::Damaged);
        }
        Ok(Self { stamp, facts })
    }
}

/// What the facts of a message are worth.
#[derive(Debug, Default)]
pub(super) struct Checked {
    /// Those to be taken in.
    pub(super) facts: Vec<Fact>,
    /// The same with what vouches for them; none where nodes do not sign.
    pub(super) proofs: Vec<(Fact, Proof)>,
    /// Of those that are not believed, the streams and why.
    pub(super) refused: Vec<(Stream, Refused)>,
    /// Streams of facts that are left for later.
    pub(super) held_back: BTreeSet<Stream>,
    /// What convicts origins.
    pub(super) contradictions: BTreeMap<Origin, Contradiction>,
}

impl Checked {
    /// All of a batch, where the sender is believed.
    pub(super) fn unsigned(batch: Batch) -> Self {
        Self {
            facts: batch.facts,
            ..Self::default()
        }
    }
}

/// Signs what its node has written, and checks what others have.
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
    /// The signer of a node.
    pub(super) fn new(node: u64, signatures: Arc<dyn Signatures>) -> Self {
        Self { node, signatures }
    }

    /// What vouches for a fact that is sent: a signature made now, or what it came with. Empty where it came without any,
    /// as in a file; its reader asks others for it then.
    pub(super) fn proof(&self, replica: &Replica, fact: &Fact) -> Proof {
        if self.signs(fact) {
            return Box::new(self.sign(fact));
        }
        replica.proof(fact).cloned().unwrap_or_default()
    }

    /// Whether there is something that vouches for a fact.
    pub(super) fn can_prove(&self, replica: &Replica, fact: &Fact) -> bool {
        self.signs(fact) || replica.proof(fact).is_some()
    }

    /// What vouches for a tombstone of this node on an origin that contradicts itself.
    pub(super) fn conviction(&self, tomb: &Fact, contradiction: &Contradiction) -> Proof {
        let mut proof = self.sign(tomb).to_vec();
        proof.extend_from_slice(&contradiction.to_bytes());
        proof.into_boxed_slice()
    }

    /// The tenants for which this node may work from now on; none where that is all of them.
    pub(super) fn tenants(&self) -> Option<BTreeSet<u128>> {
        self.signatures.tenants_of((self.node, FROM_NOW_ON))
    }

    /// Whether the node of a fact may speak for all tenants that the fact concerns.
    pub(super) fn may_say(&self, fact: &Fact) -> bool {
        let allowed = self.signatures.tenants_of((fact.origin().node, written(fact)));
        allowed.is_none_or(|allowed| is_within(fact, &allowed))
    }

    /// Whether the node of a tombstone may take the signal out of use that it is set on, as far as this one knows who has said it.
    /// Where the signal has not come, the tombstone counts: the signal may have been erased everywhere.
    pub(super) fn may_revoke(&self, replica: &Replica, fact: &Fact) -> bool {
        let Fact::Tomb { tomb, .. } = fact else {
            return true;
        };
        let Target::Signal(signal) = tomb.target else {
            return true;
        };
        let mut claims = replica.claims(signal);
        // So it is nearly always, and to look for certificates takes longer.
        if claims.all(|claim| claim.author.tenant == tomb.by.tenant) {
            return true;
        }
        let allowed = self.signatures.tenants_of((tomb.by.node, written(fact)));
        allowed.is_none_or(|allowed| {
            let is_own = |claim: &Arc<Signal>| allowed.contains(&claim.author.tenant);
            replica.claims(signal).any(is_own)
                && replica
                    .claims(signal)
                    .all(|claim| is_own(claim) || !is_for_others(claim))
        })
    }

    /// Whether the signature of this node alone vouches for a fact.
    fn signs(&self, fact: &Fact) -> bool {
        fact.origin().node == self.node && convicted(fact).is_none()
    }

    fn sign(&self, fact: &Fact) -> [u8; 64] {
        sign(&*self.signatures, fact)
    }

    /// Looks at what vouches for each fact of a message. Known facts are left out: to check a signature takes longer than
    /// all the rest.
    pub(super) fn check(&self, replica: &Replica, batch: Batch, proofs: &[&[u8]]) -> Checked {
        let mut checked = Checked::default();
        let mut signed: BTreeMap<(Stream, u64), SignedHash> = BTreeMap::new();
        let mut checks = 0;
        for (fact, place) in batch.facts.into_iter().zip(batch.places) {
            if self.is_known(replica, &fact) {
                continue;
            }
            let stream = fact.stream();
            let stamp = fact.stamp();
            if checks == CHECKS_MAX {
                checked.held_back.insert(stream);
                continue;
            }
            checks += 1;
            let proof = proofs.get(place).copied().unwrap_or_default();
            let this = match self.verify(&fact, proof) {
                Ok(this) => this,
                Err(why) => {
                    checked.refused.push((stream, why));
                    continue;
                }
            };
            let other = signed.insert((stream, stamp.seq), this);
            let other = other.or_else(|| held_hash(replica, stream, stamp.seq));
            if let Some(other) = other.filter(|other| other.hash != this.hash) {
                let facts = [other, this];
                let contradiction = Contradiction { stamp, facts };
                checked.contradictions.insert(stream.origin, contradiction);
            }
            checked.facts.push(fact.clone());
            checked.proofs.push((fact, proof.into()));
        }
        checked
    }

    /// Whether a fact changes nothing: it is held with what vouches for it, or a later value of its entry is.
    fn is_known(&self, replica: &Replica, fact: &Fact) -> bool {
        replica.fact(fact.entry()).is_some_and(|held| {
            held.stamp() > fact.stamp() || (held == *fact && self.can_prove(replica, fact))
        })
    }

    fn verify(&self, fact: &Fact, proof: &[u8]) -> Result<SignedHash, Refused> {
        if is_reserved(fact.origin()) {
            return Err(Refused::Zone);
        }
        let (signature, more) = proof.split_first_chunk::<64>().ok_or(Refused::Unsigned)?;
        let signed = SignedHash {
            hash: hash_of(fact),
            signature: *signature,
        };
        if !self.has_signed(fact.stream(), fact.stamp().seq, written(fact), &signed) {
            return Err(Refused::Forged);
        }
        if !self.may_say(fact) {
            return Err(Refused::Tenant);
        }
        match convicted(fact) {
            Some(origin) if !self.is_contradiction(origin, more) => Err(Refused::Unproven),
            // What follows would be kept and passed on with the fact, and says nothing.
            None if !more.is_empty() => Err(Refused::Forged),
            _ => Ok(signed),
        }
    }

    /// Whether these bytes prove that an origin contradicts itself.
    fn is_contradiction(&self, origin: Origin, bytes: &[u8]) -> bool {
        Contradiction::read(bytes).is_ok_and(|Contradiction { stamp, facts }| {
            let stream = Stream {
                origin,
                inc: stamp.inc,
            };
            let mut signed = facts.iter();
            let at = Timestamp(stamped_at(stamp));
            facts[0].hash != facts[1].hash && signed.all(|fact| self.has_signed(stream, stamp.seq, at, fact))
        })
    }

    fn has_signed(&self, stream: Stream, seq: u64, at: Timestamp, signed: &SignedHash) -> bool {
        let said = statement(stream, seq, &signed.hash);
        self.signatures
            .is_signed((stream.origin.node, at), &said, &signed.signature)
    }
}

/// Returns the signature of a node under a fact that it wrote.
pub fn sign(signatures: &dyn Signatures, fact: &Fact) -> [u8; 64] {
    signatures.sign(&statement(fact.stream(), fact.stamp().seq, &hash_of(fact)))
}

/// When a fact was written, at the earliest.
fn written(fact: &Fact) -> Timestamp {
    Timestamp(stamped_at(fact.stamp()).max(fact.at()))
}

/// Whether a fact concerns none but these tenants.
pub(super) fn is_within(fact: &Fact, tenants: &BTreeSet<u128>) -> bool {
    let mut concerned = [Some(fact.origin().tenant), emptied(fact)].into_iter().flatten();
    concerned.all(|tenant| tenants.contains(&tenant))
}

/// The tenant of which a tombstone takes away everything, or everything of one node. A contradiction is proven, and any
/// node may tell of it.
const fn emptied(fact: &Fact) -> Option<u128> {
    let Fact::Tomb { tomb, .. } = fact else {
        return None;
    };
    match tomb.target {
        Target::Tenant(tenant) => Some(tenant),
        Target::Origin(origin) if !matches!(tomb.why, Why::Equivocation) => Some(origin.tenant),
        Target::Origin(_) | Target::Signal(_) => None,
    }
}

/// Whether a signal is there for other tenants than that of its author.
fn is_for_others(signal: &Signal) -> bool {
    let is_shared = matches!(signal.share, Visibility::Group(_) | Visibility::Public);
    is_shared || signal.author == Origin::BUILTIN
}

/// The origin that a fact convicts of contradicting itself.
const fn convicted(fact: &Fact) -> Option<Origin> {
    match fact {
        Fact::Tomb {
            tomb:
                Tomb {
                    target: Target::Origin(origin),
                    why: Why::Equivocation,
                    ..
                },
            ..
        } => Some(*origin),
        _ => None,
    }
}

/// What is held under a count, as its origin has signed it; `None` where that came without a signature.
fn held_hash(replica: &Replica, stream: Stream, seq: u64) -> Option<SignedHash> {
    let held = replica.written_at(stream, seq)?;
    Some(SignedHash {
        hash: hash_of(&held),
        signature: *replica.proof(&held)?.first_chunk::<64>()?,
    })
}

/// What an origin signs of a fact.
fn statement(stream: Stream, seq: u64, hash: &[u8; 32]) -> Vec<u8> {
    let mut out = SIGNED_FOR.to_vec();
    put_origin(&mut out, stream.origin);
    out.extend_from_slice(&stream.inc.to_be_bytes());
    out.extend_from_slice(&seq.to_be_bytes());
    out.extend_from_slice(hash);
    out
}

/// The hash of a fact's row, without the version that stands before its value: that is the writing program's, and the same
/// fact has one hash on all nodes.
fn hash_of(fact: &Fact) -> [u8; 32] {
    let (key, value) = row(fact);
    let mut hasher = blake3::Hasher::new();
    hasher.update(&(key.len() as u64).to_le_bytes());
    hasher.update(&key).update(&value[1..]);
    *hasher.finalize().as_bytes()
}

/// How far peers have shown streams of which they could not prove everything. A peer is not asked for that part again, or
/// it would come with every round; others are asked for it, and a comparison of ranges finds what can be proven later.
#[derive(Debug, Clone, Default)]
pub(super) struct Shown(BTreeMap<u64, Versions>);

impl Shown {
    /// How far a peer has shown such streams.
    pub(super) fn by(&self, peer: u64) -> impl Iterator<Item = (&Stream, &u64)> {
        self.0.get(&peer).into_iter().flatten()
    }

    /// Notes a span of a peer that was told of `mine`. What it cannot prove of itself it is asked for again: its key may
    /// only be on its way.
    pub(super) fn note(&mut self, peer: u64, mine: &Versions, span: Span, unproven: &BTreeSet<Stream>) {
        let Span { stream, after, upto } = span;
        let told = mine.get(&stream).copied().unwrap_or(0);
        if told < after || stream.origin.node == peer {
            return;
        }
        let is_new = unproven.contains(&stream);
        let shown = self.0.entry(peer).or_default();
        if shown.contains_key(&stream) || (is_new && shown.len() < SHOWN_STREAMS_MAX) {
            shown.insert(stream, told.max(upto));
        }
    }

    /// A node has come or gone: it is asked for everything, and what it has written may be proven now.
    pub(super) fn forget(&mut self, node: u64) {
        self.0.remove(&node);
        for shown in self.0.values_mut() {
            shown.retain(|stream, _| stream.origin.node != node);
        }
    }
}

#[cfg(test)]
mod tests;
