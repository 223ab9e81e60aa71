//! Raises and checks the process's limit on open files.
//!
//! The soft limit inherited from a shell is low for the sake of programs that use `select`. It is raised to the hard
//! limit at startup, as language runtimes do, so that users do not have to. Child processes inherit the raised limit.
//!
//! If the limit is still below [`NEEDED`], the process fails at once instead of at an unpredictable point later.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The number of files that a small job has open at once, with headroom for inherited descriptors.
pub const NEEDED: u64 = 64;

/// The highest limit to request. Systems whose hard limit is unlimited reject a request for that value.
const SOFT_LIMIT_MAX: u64 = 1 << 20;

/// Raises the soft limit to the maximum, and fails if it is still too low.
pub fn raise_limit() -> Result<(), UserError> {
    let limit = getrlimit(Resource::Nofile);
    let wanted = target_limit(limit.maximum);
    if limit.current.is_some_and(|current| current < wanted) {
        // If this fails, the existing limit is checked below.
        let _ = setrlimit(
            Resource::Nofile,
            Rlimit {
                current: Some(wanted),
                maximum: limit.maximum,
            },
        );
    }
    require_limit(NEEDED)
}

/// Fails if the open file limit is below `needed`.
pub fn require_limit(needed: u64) -> Result<(), UserError> {
    check_limit(getrlimit(Resource::Nofile).current, needed)
}

/// Caps the connection limit of one listener at a quarter of the open file limit. There are two listeners, so half of the
/// files remain for the store, models and programs.
pub fn cap_connections(wanted: usize) -> usize {
    cap_at_quarter(wanted, getrlimit(Resource::Nofile).current)
}

fn cap_at_quarter(wanted: usize, limit: Option<u64>) -> usize {
    let quarter = limit.and_then(|limit| usize::try_from(limit / 4).ok());
    quarter.map_or(wanted, |quarter| wanted.min(quarter))
}

/// Returns the soft limit to request, given the hard limit.
fn target_limit(maximum: Option<u64>) -> u64 {
    maximum.unwrap_or(SOFT_LIMIT_MAX).min(SOFT_LIMIT_MAX)
}

fn check_limit(limit: Option<u64>, needed: u64) -> Result<(), UserError> {
    match limit {
        Some(limit) if limit < needed => {
            let message = format!("the open file limit is {limit}, but this process needs {needed}");
            Err(UserError::new(&codes::DESCRIPTORS_EXHAUSTED, message))
        }
        _ => Ok(()),
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{cap_connections as connections, raise_limit as prepare, require_limit as demand};

#[cfg(test)]
mod tests;
