//! The stored form of holds. A daemon writes them, and every node that opens its data obeys them.

use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::operations::Hold;
use anthill_contracts::ports::store::StoreError;
use anthill_contracts::{codes, stored};
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::rows;

/// The row of [`ControlSpace::Settings`] with the time of the last restore.
pub const RESTORED_ROW: &str = "restored";

/// Returns when the data was last restored.
pub async fn restored_at(control: &dyn ControlStore) -> Result<Option<Timestamp>, StoreError> {
    Ok(rows::load(control, ControlSpace::Settings, RESTORED_ROW).await?.1)
}

/// The stored value of a hold that has a kill ID. The row of any other hold contains only the `Hold`.
#[derive(Serialize, Deserialize)]
struct HoldWithKill {
    kill: u128,
    hold: Hold,
}

pub(crate) async fn stored_holds(control: &dyn ControlStore) -> Result<Vec<Hold>, StoreError> {
    let mut holds = Vec::new();
    for row in rows::all(control, ControlSpace::Holds).await? {
        holds.extend(decode_hold(&row)?.map(|(hold, _)| hold));
    }
    Ok(holds)
}

/// Encodes the value of a hold's row.
pub fn encode_hold(hold: Hold, kill: Option<u128>) -> Result<Vec<u8>, UserError> {
    let encoded = match kill {
        Some(kill) => rmp_serde::to_vec(&HoldWithKill { kill, hold }),
        None => rmp_serde::to_vec(&hold),
    };
    encoded.map_err(|error| UserError::new(&codes::DEFECT, error))
}

/// Decodes a row into its hold and the ID of its last `kill`, if any. A damaged row is not skipped, because that would start
/// work that a person has stopped. It becomes a hold on the scope in the row's name, until an operator lifts it.
pub fn decode_hold(row: &ControlRow) -> Result<Option<(Hold, Option<u128>)>, StoreError> {
    if let Ok(HoldWithKill { kill, hold }) = rmp_serde::from_slice(&row.value) {
        return Ok(Some((hold, Some(kill))));
    }
    let error = match stored::decode("the record of a hold", &row.value) {
        Ok(hold) => return Ok(Some((hold, None))),
        Err(error @ StoreError::TooNew { .. }) => return Err(error),
        Err(error) => error,
    };
    warn!(hold = row.name, %error, "the record of a hold is damaged");
    Ok(hold_from_row_name(row).map(|hold| (hold, None)))
}

fn hold_from_row_name(row: &ControlRow) -> Option<Hold> {
    let (tenant, scope) = row.name.split_once('/')?;
    let tenant = Some(tenant).filter(|tenant| !tenant.is_empty());
    Some(Hold {
        scope: scope.parse().ok()?,
        tenant: tenant.map(str::parse::<TenantId>).transpose().ok()?,
        by: "a damaged record".to_owned(),
        because: String::new(),
        since: Timestamp::default(),
        warning: None,
    })
}
