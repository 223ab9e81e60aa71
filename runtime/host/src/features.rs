//! The error for something that needs a Cargo feature which this build lacks.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;

/// Returns the error that `what` needs the Cargo feature `feature`.
pub fn missing(what: &str, feature: &str) -> UserError {
    let message = format!("{what} needs the Cargo feature `{feature}`, and anthill was built without it");
    UserError::new(&codes::FEATURE_MISSING, message)
}
