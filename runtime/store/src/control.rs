//! Engine-independent rules for control rows: limits, versions and hashes. The rules for the audit log are in
//! [`audit_log`].

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::control::{ControlRow, ControlSpace};
use anthill_contracts::ports::store::StoreError;

pub mod audit_log;

/// A control row with its stored hash, not yet verified.
pub struct StoredRow {
    pub row: ControlRow,
    pub hash: Vec<u8>,
}

impl StoredRow {
    /// Returns the row if it matches its hash. `source` names the file or table in the error.
    pub fn verify(self, space: ControlSpace, source: &str) -> Result<ControlRow, StoreError> {
        if self.hash == row_hash(space, &self.row) {
            return Ok(self.row);
        }
        let space = space.as_str();
        let name = self.row.name;
        let detail = format!("`{source}`: checksum mismatch in row `{space}/{name}`");
        Err(StoreError::Corrupt { detail })
    }

    /// Returns the row for a listing, with an empty value if it does not match its hash.
    pub fn into_listing_row(mut self, space: ControlSpace) -> ControlRow {
        if self.hash != row_hash(space, &self.row) {
            self.row.value = Vec::new();
        }
        self.row
    }
}

/// Returns `row` with its version incremented for a compare-and-swap, or `None` if that version is out of range. Fails
/// if the name or value has an invalid size.
pub fn with_next_version(row: ControlRow) -> Result<Option<ControlRow>, StoreError> {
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
    let version = row.version.checked_add(1).filter(|next| is_valid_version(*next));
    Ok(version.map(|version| ControlRow { version, ..row }))
}

/// Whether `version` fits in the signed integers that the engines store.
pub fn is_valid_version(version: u64) -> bool {
    i64::try_from(version).is_ok()
}

/// Returns the hash that is stored with a row.
pub fn row_hash(space: ControlSpace, row: &ControlRow) -> [u8; 32] {
    let version = row.version.to_le_bytes();
    let parts: [&[u8]; 4] = [
        space.as_str().as_bytes(),
        row.name.as_bytes(),
        &version,
        &row.value,
    ];
    *Digest::of_parts(parts).as_bytes()
}
