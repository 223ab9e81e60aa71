//! The link between a caller and the API key with which it authenticated.

use anthill_contracts::fault::UserError;
use anthill_contracts::ports::control::{ControlSpace, ControlStore};
use anthill_contracts::ports::identity::Caller;

/// Returns the caller name of a key's holder.
pub fn caller_name(id: &str) -> String {
    format!("key {id}")
}

/// Whether a previously authenticated `caller` used an API key that no longer exists.
pub async fn is_revoked(store: &dyn ControlStore, caller: &Caller) -> Result<bool, UserError> {
    let Some(id) = caller.name.strip_prefix(&caller_name("")) else {
        return Ok(false);
    };
    Ok(store.get(ControlSpace::Keys, id.to_owned()).await?.is_none())
}
