//! The I/O-free logic of the operators' audit log: hashing, chaining, verification and retention.
//!
//! Entries are removed by age and by a per-tenant cap, so a busy caller can neither evict other tenants' entries nor
//! fill the disk. Reaching the cap never blocks an audited operation, because it must always be possible to revoke an
//! API key.
//!
//! The entries of each tenant form a hash chain, as do those without a tenant. A writer extends a chain from its
//! [sealed state](AuditChains), never from the rows, and [verifies](ChainVerifier) the rows that it removes. So no
//! write repairs a chain that was tampered with.

use anthill_contracts::digest::Digest;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::operations::AuditEntry;

mod chain_state;
mod verifier;

pub use chain_state::{AuditChains, ROOT, SealedState};
pub use verifier::ChainVerifier;

/// Maximum number of entries in a chain. It is enforced only periodically.
pub const ENTRIES_MAX: u32 = 100_000;

/// Number of appends between two checks of `ENTRIES_MAX`. A check scans all entries of a tenant, and delays
/// the change being audited.
pub const CAP_CHECK_INTERVAL: i64 = 1_000;

/// An audit entry in its stored form. Any field may have been tampered with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredAuditEntry {
    /// The entry's sequence number in the log.
    pub number: i64,
    pub at: i64,
    pub tenant: Option<String>,
    /// The caller, the command, the object and the outcome.
    pub texts: [String; 4],
    /// A hash over the time, the tenant and the texts.
    pub hash: Vec<u8>,
    /// A hash over the previous entry's `link`, and this entry's `number` and `hash`.
    pub link: Vec<u8>,
}

impl StoredAuditEntry {
    /// Creates an entry that has no sequence number or chain hash yet.
    pub fn new(entry: &AuditEntry) -> Self {
        let mut stored = Self {
            number: 0,
            at: entry.at.0.cast_signed(),
            tenant: entry.tenant.as_ref().map(TenantId::to_string),
            texts: [&entry.by, &entry.command, &entry.object, &entry.outcome].map(String::clone),
            hash: Vec::new(),
            link: Vec::new(),
        };
        stored.hash = stored.digest().as_bytes().to_vec();
        stored
    }

    /// Returns the name of its chain, which is empty for entries without a tenant.
    pub fn chain(&self) -> &str {
        self.tenant.as_deref().unwrap_or_default()
    }

    /// Converts the entry for a listing. If it is corrupt, its outcome is replaced by a notice.
    pub fn into_listing_entry(self) -> AuditEntry {
        let is_intact = self.is_intact();
        let [by, command, object, mut outcome] = self.texts;
        if !is_intact {
            "this entry is damaged".clone_into(&mut outcome);
        }
        AuditEntry {
            number: self.number.try_into().unwrap_or_default(),
            at: Timestamp(self.at.try_into().unwrap_or_default()),
            tenant: self.tenant.and_then(|tenant| tenant.parse().ok()),
            by,
            command,
            object,
            outcome,
        }
    }

    fn is_intact(&self) -> bool {
        let is_tenant = |name: &str| name.parse::<TenantId>().is_ok();
        self.number >= 0
            && self.tenant.as_deref().is_none_or(is_tenant)
            && self.hash == self.digest().as_bytes()
    }

    fn digest(&self) -> Digest {
        let at = self.at.to_le_bytes();
        let parts = [&at[..], self.chain().as_bytes()].into_iter();
        Digest::of_parts(parts.chain(self.texts.iter().map(String::as_bytes)))
    }

    /// Computes this entry's chain hash (`link`) from that of the previous entry in its chain.
    fn link_after(&self, previous: Digest) -> Digest {
        Digest::of_parts([
            b"audit link",
            &previous.as_bytes()[..],
            &self.number.to_le_bytes(),
            &self.hash,
        ])
    }
}

/// Describes a chain's tenant for an error message. `name` is escaped and truncated, because it may come from a row that was
/// tampered with.
fn describe_owner(name: &str) -> String {
    if name.is_empty() {
        return "of the daemon".to_owned();
    }
    let shown: String = name.escape_default().take(80).collect();
    format!("of tenant `{shown}`")
}
