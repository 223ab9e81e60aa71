//! The types that all crates share, and the ports (traits) between them. The crate is unrelated to a bundle's
//! contracts (JSON Schemas), which are in `bundle`.
//!
//! This crate has no actors, and no I/O besides the system clock. Put behavior elsewhere, because every edit here
//! rebuilds all crates.
//!
//! It must not depend on any other anthill crate.

pub mod alerts;
pub mod codes;
pub mod digest;
pub mod fault;
pub mod id;
pub mod job;
pub mod knowledge;
pub mod labels;
pub mod long_integer;
pub mod ports;
pub mod secret;
pub mod stored;
pub mod text_file;
pub mod trace;
