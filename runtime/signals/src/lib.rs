//! Learned facts, their merge rules, and the choices that are computed from them.
//!
//! Only its origin writes a fact, and merging is exact. Decay, trust, state and ranking are pure functions of the facts and the time, so
//! a wrong rule is fixed in code and needs no repair of data. The crate has no I/O, clock or randomness.
//!
//! It may depend on `contracts`, `text`, `otp` and `endpoint`.

pub mod base;
pub mod beliefs;
pub mod choice;
pub mod facts;
pub mod params;
