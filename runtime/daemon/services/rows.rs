//! Reading a whole space of control rows.

use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::store::StoreError;

/// Rows that are read at once.
const PAGE_ROWS: usize = 1000;

/// Returns all rows of a space, by name.
pub(super) async fn all(
    control: &dyn ControlStore,
    space: ControlSpace,
) -> Result<Vec<ControlRow>, StoreError> {
    with_prefix(control, space, "").await
}

/// Returns the rows whose names continue a prefix, by name.
pub(super) async fn with_prefix(
    control: &dyn ControlStore,
    space: ControlSpace,
    prefix: &str,
) -> Result<Vec<ControlRow>, StoreError> {
    let mut rows: Vec<ControlRow> = Vec::new();
    loop {
        let after = rows.last().map_or(prefix, |last| &last.name).to_owned();
        let mut page = control.list(space, after, PAGE_ROWS).await?;
        page.retain(|row| row.name.starts_with(prefix));
        let is_last = page.len() < PAGE_ROWS;
        rows.extend(page);
        if is_last {
            return Ok(rows);
        }
    }
}
