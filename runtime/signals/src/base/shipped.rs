//! What a program knows of its own strategies before anybody has used them: measured on documents of its own.
//!
//! It is a prior and no fact. Every node ships the same, so it is neither kept, exported nor gossiped, for then it would
//! count once for each of them; it does not fade, for it is no older on another day; it is worth a bounded number of
//! runs, so what is seen at the user's documents outweighs it; and it moves no state, for a strategy that is poor in
//! general may be the best one here and has to be tried. A revoked signal takes its evidence along.

pub use anthill_contracts::knowledge::report::Shipped;

/// Most runs that what is shipped of a signal is worth in a scope.
pub const SHIPPED_RUNS_MAX: u16 = 24;

#[cfg(test)]
mod tests;
