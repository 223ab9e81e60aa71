//! Parsing and validation of bundles, without I/O.
//!
//! [`folder::read`] turns files into a [`Bundle`](anthill_contracts::job::bundle::Bundle), or reports each problem with
//! its line and a remedy. [`roles::Roles`] is a bundle with compiled templates and contracts.
//!
//! This crate may depend on `contracts`, `text`, `otp` and `endpoint`.

pub mod checks;
pub mod contract;
pub mod folder;
pub mod front_matter;
pub mod join;
pub mod parse_file;
pub mod right_answer;
pub mod roles;
mod templates;
mod v1;

pub use contract::{Contract, schema_of};
