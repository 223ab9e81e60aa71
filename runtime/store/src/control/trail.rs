//! The operators' audit log, without I/O: how entries are hashed, chained, verified and removed.
//!
//! Entries are removed by age and by a cap for each tenant, so a busy caller costs no other tenant its entries and does not fill
//! the disk. Rejecting changes at the cap is no option: a key must always be revocable.
//!
//! The entries of each tenant form a hash chain, as do those without a tenant. A writer continues a chain from its sealed
//! [ends](Ends), never from the rows, and [verifies](Walk) the rows that it removes. So no write repairs a chain that was tampered with.

use anthill_contracts::digest::Digest;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::operations::AuditEntry;

mod ends;
mod walk;

pub use ends::{Ends, ROOT, Sealed};
pub use walk::Walk;

/// Maximum number of entries in a chain at the time that they are counted.
pub const ENTRIES_MAX: u32 = 100_000;

/// Entries between two counts. A count walks over all entries of a tenant, and the change waits for it.
pub const COUNTED_EVERY: i64 = 1_000;

/// An entry as it is stored. Any field may have been tampered with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredEntry {
    /// Its position in the log.
    pub number: i64,
    /// Its time.
    pub at: i64,
    /// Its tenant.
    pub tenant: Option<String>,
    /// The caller, the command, the object and the outcome.
    pub texts: [String; 4],
    /// A hash over the time, the tenant and the texts.
    pub hash: Vec<u8>,
    /// A hash over the previous link of its chain, its number and its hash.
    pub link: Vec<u8>,
}

impl StoredEntry {
    /// Returns an entry that has no number and no link yet.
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

    /// Returns the entry for a list. The outcome of a damaged one reports the damage.
    pub fn listed(self) -> AuditEntry {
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

    /// Returns the link that it has after `previous`.
    fn link_after(&self, previous: Digest) -> Digest {
        Digest::of_parts([
            b"audit link",
            &previous.as_bytes()[..],
            &self.number.to_le_bytes(),
            &self.hash,
        ])
    }
}

/// Names a chain in a message. The name may come from a row that was tampered with.
fn owner(name: &str) -> String {
    if name.is_empty() {
        return "of the daemon".to_owned();
    }
    let shown: String = name.escape_default().take(80).collect();
    format!("of tenant `{shown}`")
}
