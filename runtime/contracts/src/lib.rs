//! The types that all crates share, and the ports (traits) between them. The JSON Schemas that bundles call contracts are in `bundle`.
//!
//! It has no actors and no I/O besides the system clock. Behavior stays out of it, because every edit here rebuilds all crates.
//!
//! It may depend on no other crate of anthill.

pub mod alerts;
pub mod codes;
pub mod digest;
pub mod fault;
pub mod id;
pub mod job;
pub mod knowledge;
pub mod labels;
pub mod ports;
pub mod secret;
pub mod stored;
pub mod text_file;
pub mod trace;
