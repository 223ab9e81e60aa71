//! The rules for control rows that every engine shares: their limits, versions and hashes. The audit log's are in [`trail`].

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::control::{ControlRow, ControlSpace};
use anthill_contracts::ports::store::StoreError;

pub mod trail;

/// A row as it was read, with its hash.
pub struct StoredRow {
    /// The row.
    pub row: ControlRow,
    /// The hash that was stored with it.
    pub hash: Vec<u8>,
}

impl StoredRow {
    /// Returns the row if it matches its hash. `source` names the file or table in the error.
    pub fn checked(self, space: ControlSpace, source: &str) -> Result<ControlRow, StoreError> {
        if self.hash == hash_of(space, &self.row) {
            return Ok(self.row);
        }
        let space = space.as_str();
        let name = self.row.name;
        let detail = format!("`{source}`: checksum mismatch in row `{space}/{name}`");
        Err(StoreError::Corrupt { detail })
    }

    /// Returns the row for a list: without its value if it is damaged.
    pub fn listed(mut self, space: ControlSpace) -> ControlRow {
        if self.hash != hash_of(space, &self.row) {
            self.row.value = Vec::new();
        }
        self.row
    }
}

/// Returns a row with the version that a swap gives it, or `None` if no stored row can have its version.
pub fn successor(row: ControlRow) -> Result<Option<ControlRow>, StoreError> {
    let name = row.name.len();
    let value = row.value.len();
    if !(1..=ControlRow::NAME_BYTES_MAX).contains(&name) || value > ControlRow::VALUE_BYTES_MAX {
        let detail = format!(
            "invalid record size: the name has {name} bytes and the value {value}; the limits are {} and {}",
            ControlRow::NAME_BYTES_MAX,
            ControlRow::VALUE_BYTES_MAX
        );
        return Err(StoreError::Invalid { detail });
    }
    let version = row.version.checked_add(1).filter(|next| is_version(*next));
    Ok(version.map(|version| ControlRow { version, ..row }))
}

/// Whether a row can have this version: the engines' numbers are signed.
pub fn is_version(version: u64) -> bool {
    i64::try_from(version).is_ok()
}

/// Returns the hash that is stored with a row.
pub fn hash_of(space: ControlSpace, row: &ControlRow) -> [u8; 32] {
    let version = row.version.to_le_bytes();
    let parts: [&[u8]; 4] = [
        space.as_str().as_bytes(),
        row.name.as_bytes(),
        &version,
        &row.value,
    ];
    *Digest::of_parts(parts).as_bytes()
}
