//! Verification of audit entries, each against its hash and its predecessor.

use std::collections::BTreeMap;

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::store::AuditLogReport;

use super::{StoredAuditEntry, describe_owner};
use crate::journal::GENESIS;

/// Maximum number of violations that are described individually.
const VIOLATIONS_MAX: usize = 100;

/// Verifies the oldest entries of some hash chains, in order of sequence number.
#[derive(Debug, Default)]
pub struct ChainVerifier {
    pub(super) anchors: BTreeMap<String, Digest>,
    /// For each chain, the chain hash of the last entry seen.
    pub(super) last_links: BTreeMap<String, Digest>,
    /// The number of entries seen, and the violations found.
    pub(super) report: AuditLogReport,
}

impl ChainVerifier {
    /// Verifies the next entry.
    pub fn visit(&mut self, entry: &StoredAuditEntry) {
        let name = entry.chain();
        let anchor = self.anchors.get(name);
        let previous = self.last_links.get(name).or(anchor).copied().unwrap_or(GENESIS);
        let link = entry.link.as_slice().try_into().ok().map(Digest::from_bytes);
        let is_linked = anchor.is_some() && link == Some(entry.link_after(previous));
        let broken = (!is_linked).then(|| {
            format!(
                "entry {} does not continue the chain {}: it was inserted, moved or rewritten, or entries before it \
                 were removed",
                entry.number,
                describe_owner(name)
            )
        });
        self.count_entry(describe_hash_mismatch(entry).or(broken));
        // Continue from the stored link, so that one violation does not invalidate all later entries.
        self.last_links.insert(name.to_owned(), link.unwrap_or(previous));
    }

    /// Verifies entries that are not part of a hash chain, by checking each against its own hash.
    pub(crate) fn verify_unchained<E>(
        entries: impl Iterator<Item = Result<StoredAuditEntry, E>>,
    ) -> Result<AuditLogReport, E> {
        let mut walk = Self::default();
        for entry in entries {
            walk.count_entry(describe_hash_mismatch(&entry?));
        }
        Ok(walk.report)
    }

    fn count_entry(&mut self, error: Option<String>) {
        let AuditLogReport { entries, flaws, .. } = &mut self.report;
        *entries += 1;
        match flaws.len() {
            ..VIOLATIONS_MAX => flaws.extend(error),
            VIOLATIONS_MAX => flaws.extend(error.map(|_| "further flawed entries are not listed".to_owned())),
            _ => {}
        }
    }
}

/// Describes an entry that does not match its own hash.
fn describe_hash_mismatch(entry: &StoredAuditEntry) -> Option<String> {
    let number = entry.number;
    (!entry.is_intact()).then(|| format!("entry {number} is damaged: it does not match its hash"))
}
