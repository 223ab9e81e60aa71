//! Shipped evidence for the built-in strategies, measured on anthill's own documents.
//!
//! This evidence is a prior, not a replicated fact. Every node ships the same values, so they are not stored,
//! exported or gossiped, which would count them once per node. They do not decay. Their weight is capped, so
//! evidence from the user's documents outweighs them. They do not affect a signal's state, because a strategy
//! that is poor in general may be the best one for this user and must be tried. Revoking a signal also
//! disables its shipped evidence.

pub use anthill_contracts::knowledge::report::ShippedMeasurement;

/// Maximum weight, in runs, of a signal's shipped evidence in a scope.
pub const SHIPPED_RUNS_MAX: u16 = 24;

#[cfg(test)]
mod tests;
