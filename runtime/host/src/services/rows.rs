//! Helpers for control rows: reading a whole space, and storing values as JSON.

use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::store::StoreError;
use anthill_contracts::stored;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Number of rows in one read.
const PAGE_ROWS: usize = 1000;

/// Returns all rows of a space, sorted by name.
pub async fn all(control: &dyn ControlStore, space: ControlSpace) -> Result<Vec<ControlRow>, StoreError> {
    with_prefix(control, space, "").await
}

/// Returns the rows whose names start with `prefix` and are longer than it, sorted by name.
pub async fn with_prefix(
    control: &dyn ControlStore,
    space: ControlSpace,
    prefix: &str,
) -> Result<Vec<ControlRow>, StoreError> {
    with_prefix_paged(control, space, prefix, PAGE_ROWS).await
}

/// Like [`with_prefix`], but with a custom page size. Small pages waste less, because the last page also reads rows that do
/// not have the prefix.
pub async fn with_prefix_paged(
    control: &dyn ControlStore,
    space: ControlSpace,
    prefix: &str,
    page_rows: usize,
) -> Result<Vec<ControlRow>, StoreError> {
    let mut rows: Vec<ControlRow> = Vec::new();
    loop {
        let after = rows.last().map_or(prefix, |last| &last.name).to_owned();
        let mut page = control.list(space, after, page_rows).await?;
        page.retain(|row| row.name.starts_with(prefix));
        let is_last = page.len() < page_rows;
        rows.extend(page);
        if is_last {
            return Ok(rows);
        }
    }
}

/// Returns a row's version and value; 0 and `None` if it does not exist.
pub async fn load<T: DeserializeOwned>(
    control: &dyn ControlStore,
    space: ControlSpace,
    name: &str,
) -> Result<(u64, Option<T>), StoreError> {
    let Some(row) = control.get(space, name.to_owned()).await? else {
        return Ok((0, None));
    };
    let value = stored::decode_json(
        format_args!("the record `{name}` of {}", space.as_str()),
        &row.value,
    )?;
    Ok((row.version, Some(value)))
}

/// Writes a row if it still has this version, and returns whether it did.
pub async fn save(
    control: &dyn ControlStore,
    space: ControlSpace,
    name: &str,
    version: u64,
    value: &(impl Serialize + Sync),
) -> Result<bool, StoreError> {
    control.swap(space, json_row(name, version, value)?).await
}

/// Returns a row that holds a value as JSON.
pub(crate) fn json_row(name: &str, version: u64, value: &impl Serialize) -> Result<ControlRow, StoreError> {
    let value = serde_json::to_vec(value).map_err(|error| StoreError::Invalid {
        detail: error.to_string(),
    })?;
    Ok(ControlRow {
        name: name.to_owned(),
        version,
        value,
    })
}
