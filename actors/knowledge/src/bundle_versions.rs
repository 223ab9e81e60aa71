//! Tracks withdrawn bundle versions, and the lessons that only a single version has shipped.

use std::collections::BTreeMap;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::SignalId;
use anthill_signals::facts::codec::VERSION_END;

use crate::write_batch::WriteBatch;

/// Key prefix of a withdrawn version, followed by the version's key. The value records whether the knowledge
/// learned from it has been retracted.
const WITHDRAWN_KEY: &[u8] = &[0xff, b'w'];
/// Key prefix of a shipped lesson, followed by its id. The value is the version and the tenant.
const SHIPPED_KEY: &[u8] = &[0xff, b'p'];

#[derive(Debug, Default)]
pub(super) struct BundleVersions {
    withdrawn: BTreeMap<Digest, bool>,
    shipped: BTreeMap<SignalId, (Digest, u128)>,
}

impl BundleVersions {
    /// Loads a stored row if it has one of this module's prefixes, and returns whether it did.
    pub(super) fn load_row(&mut self, key: &[u8], value: &[u8]) -> Result<bool, String> {
        let value = value.get(1..).unwrap_or_default();
        if let Some(version) = key.strip_prefix(WITHDRAWN_KEY) {
            self.withdrawn.insert(decode(version)?, decode(value)?);
        } else if let Some(lesson) = key.strip_prefix(SHIPPED_KEY) {
            self.shipped.insert(decode(lesson)?, decode(value)?);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    pub(super) fn is_withdrawn(&self, version: Option<Digest>) -> bool {
        version.is_some_and(|version| self.withdrawn.contains_key(&version))
    }

    pub(super) fn is_unlearned(&self, version: Digest) -> bool {
        self.withdrawn.get(&version) == Some(&true)
    }

    pub(super) fn withdraw(&mut self, version: Digest, is_unlearned: bool, ledger: &mut WriteBatch) {
        if self.withdrawn.insert(version, is_unlearned) != Some(is_unlearned) {
            ledger.put(
                encode(WITHDRAWN_KEY, &version),
                Some(encode(&[VERSION_END], &is_unlearned)),
            );
        }
    }

    /// Records the contributor of a lesson. A lesson belongs to a version only if that version contributed it first and
    /// is its only contributor.
    pub(super) fn record_contributor(
        &mut self,
        lesson: SignalId,
        by: Option<(Digest, u128)>,
        is_new: bool,
        ledger: &mut WriteBatch,
    ) {
        match (self.shipped.get(&lesson), by) {
            (None, Some(by)) if is_new => {
                self.shipped.insert(lesson, by);
                ledger.put(encode(SHIPPED_KEY, &lesson), Some(encode(&[VERSION_END], &by)));
            }
            (Some(first), by) if Some(*first) != by => {
                self.shipped.remove(&lesson);
                ledger.put(encode(SHIPPED_KEY, &lesson), None);
            }
            _ => {}
        }
    }

    /// Removes and returns the lessons that only this version has shipped, with their tenants.
    pub(super) fn take_shipped(&mut self, version: Digest, ledger: &mut WriteBatch) -> Vec<(SignalId, u128)> {
        let taken = self.shipped.extract_if(.., |_, (of, _)| *of == version);
        let taken: Vec<_> = taken.map(|(lesson, (_, tenant))| (lesson, tenant)).collect();
        for (lesson, _) in &taken {
            ledger.put(encode(SHIPPED_KEY, lesson), None);
        }
        taken
    }
}

/// Serializes `value` after `prefix`. Row values use [`VERSION_END`] as the prefix, so that older releases treat the
/// row as a newer format rather than as corrupt.
fn encode(prefix: &[u8], value: &impl serde::Serialize) -> Vec<u8> {
    [
        prefix,
        &rmp_serde::to_vec(value).expect("writing plain data to memory cannot fail"),
    ]
    .concat()
}

fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    rmp_serde::from_slice(bytes).map_err(|error| error.to_string())
}
