//! How many files this process may have open.
//!
//! The limit that a shell hands down is the soft one, kept low for programs that use `select`; the hard one above it is
//! there to be used. So it is raised at the start, as language runtimes do, and no user has to. What may not even open
//! [`NEEDED`] files is refused before anything begins: half-way, each part would meet the limit at another place. The
//! programs that this one starts get the raised limit as well.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Files that a small job has open at once, with room for those that the process was started with.
pub const NEEDED: u64 = 64;

/// Most files that are asked for. Systems without a bound refuse to be asked for one that they cannot name.
const WANTED_MAX: u64 = 1 << 20;

/// Raises the limit as far as it goes, and refuses where that is not far enough.
pub fn prepare() -> Result<(), UserError> {
    let limit = getrlimit(Resource::Nofile);
    let wanted = wanted(limit.maximum);
    if limit.current.is_some_and(|current| current < wanted) {
        // Where it cannot be raised, what there is counts below.
        let _ = setrlimit(
            Resource::Nofile,
            Rlimit {
                current: Some(wanted),
                maximum: limit.maximum,
            },
        );
    }
    demand(NEEDED)
}

/// Refuses work that has this many files open at once where the process may not.
pub fn demand(needed: u64) -> Result<(), UserError> {
    verdict(getrlimit(Resource::Nofile).current, needed)
}

/// How many of the connections that are wanted each of the two listeners may have: half of the files is left to the store, to
/// models and to programs.
pub fn connections(wanted: usize) -> usize {
    within_quarter(wanted, getrlimit(Resource::Nofile).current)
}

fn within_quarter(wanted: usize, limit: Option<u64>) -> usize {
    let quarter = limit.and_then(|limit| usize::try_from(limit / 4).ok());
    quarter.map_or(wanted, |quarter| wanted.min(quarter))
}

/// How many files are asked for where the hard limit is this one.
fn wanted(maximum: Option<u64>) -> u64 {
    maximum.unwrap_or(WANTED_MAX).min(WANTED_MAX)
}

fn verdict(limit: Option<u64>, needed: u64) -> Result<(), UserError> {
    match limit {
        Some(limit) if limit < needed => {
            let message = format!("the open file limit is {limit}, but this process needs {needed}");
            Err(UserError::new(&codes::DESCRIPTORS_EXHAUSTED, message))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
