//! The learning algorithms: replicated facts, the beliefs computed from them, and the selection of signals for each
//! run.
//!
//! A fact is written only by its origin, and merging is exact. Decay, trust, state and ranking are pure functions of
//! the facts and the time, so a wrong rule is fixed in code and needs no data migration. The crate has no I/O, clock or
//! randomness.
//!
//! It may depend on `contracts`, `text`, `otp` and `endpoint`.

pub mod base;
pub mod beliefs;
pub mod choice;
pub mod facts;
pub mod params;
