//! Extension facts: one generic form for every kind of fact that is not built in.
//!
//! A release handles kinds that it cannot read like any other fact: it merges them by stamp, stores, forwards and
//! expires them, and drops them with their signal. That needs only the fields defined here, so the form is permanent,
//! and a release that knows a kind adds only the decoding of its content. Unknown facts are not skipped, because a
//! newer node that receives facts through an older one would miss them. Known kinds get no new fields, because an older
//! node would forward the fact without them, and one stamp would then have two values.

use std::fmt;

use anthill_contracts::id::SignalId;
use serde::{Deserialize, Serialize};

use super::is_expired_age;
use crate::params::Params;

/// Maximum size of an extension fact's key, in bytes.
pub const EXTENSION_KEY_BYTES_MAX: usize = 64;

/// Maximum size of an extension fact's content, in bytes.
pub const EXTENSION_CONTENT_BYTES_MAX: usize = 4_096;

/// The first extension kind.
const KIND_FIRST: u8 = 7;

/// The last extension kind. The next byte value is the key prefix of stored rows that are not facts.
const KIND_LAST: u8 = 254;

/// Kinds with this bit are evidence.
const EVIDENCE_BIT: u8 = 0x80;

/// The extension kind for an operator's pins. It is an evidence kind, so pins never leave their tenant.
pub const PIN_KIND: u8 = 144;

/// The extension kind for tallies of scored runs. It is an evidence kind, so tallies never leave their tenant.
pub const TALLY_KIND: u8 = 176;

/// An extension fact: opaque content in an envelope that every release can merge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtensionFact {
    /// The kind, from 7 to 254. Kinds from 128 on are evidence, which never leaves its tenant.
    pub kind: u8,
    /// The Unix time, in milliseconds, from which the fact's age is measured for expiry. It never decreases between
    /// values of one entry.
    pub at: u64,
    /// The signal that the fact is about, if any. The fact is erased with that signal. It also has the signal's
    /// visibility, except that evidence kinds never leave their tenant.
    pub about: Option<SignalId>,
    /// Identifies the fact among facts of the same kind and signal. At most [`EXTENSION_KEY_BYTES_MAX`] bytes.
    #[serde(with = "serde_bytes")]
    pub key: Vec<u8>,
    /// The payload, whose encoding depends on the kind. At most [`EXTENSION_CONTENT_BYTES_MAX`] bytes.
    #[serde(with = "serde_bytes")]
    pub content: Vec<u8>,
}

/// The ID of an extension fact: its kind, and a hash of its signal and its key.
///
/// The ID includes the signal, as a cell's key does. Whether an erasure covers an entry must not depend on
/// the entry's value, or a node that missed the latest value would bring back an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ExtensionId {
    pub kind: u8,
    /// The first half of a BLAKE3 hash.
    pub hash: [u8; 16],
}

impl fmt::Debug for ExtensionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{:032x}", self.kind, u128::from_be_bytes(self.hash))
    }
}

/// Whether a kind is an extension kind.
pub(crate) const fn is_extension_kind(kind: u8) -> bool {
    KIND_FIRST <= kind && kind <= KIND_LAST
}

impl ExtensionFact {
    pub fn id(&self) -> ExtensionId {
        let mut hasher = blake3::Hasher::new();
        match &self.about {
            None => hasher.update(&[0]),
            Some(signal) => hasher.update(&[1]).update(signal.as_bytes()),
        };
        hasher.update(&self.key);
        let mut hash = [0; 16];
        hasher.finalize_xof().fill(&mut hash);
        ExtensionId {
            kind: self.kind,
            hash,
        }
    }

    /// Returns whether its kind is evidence.
    pub const fn is_evidence(&self) -> bool {
        self.kind & EVIDENCE_BIT != 0
    }

    /// Whether the kind is an extension kind, and the key and the content are within their limits.
    pub const fn is_well_formed(&self) -> bool {
        is_extension_kind(self.kind)
            && self.key.len() <= EXTENSION_KEY_BYTES_MAX
            && self.content.len() <= EXTENSION_CONTENT_BYTES_MAX
    }

    /// Whether the fact has expired. As with evidence, this depends only on its age, and every node then drops it.
    pub const fn is_expired(&self, now: u64, params: &Params) -> bool {
        is_expired_age(now.saturating_sub(self.at), params)
    }
}

impl ExtensionId {
    /// Whether the fact with this ID is evidence.
    pub const fn is_evidence(self) -> bool {
        self.kind & EVIDENCE_BIT != 0
    }
}
