//! The supervision tree: the node, its tenants, and the lead of each job.
//!
//! This crate may depend on `actors`, `knowledge` and the libraries below them. It contains no HTTP, SQL or prompts.

pub mod conversation;
pub mod forecast;
pub mod lead;
pub mod metrics;
pub mod node;
pub mod outages;
pub mod submission_choices;
pub mod table;
pub mod tenant;
#[cfg(test)]
mod testing;
mod vitals;
pub mod watch;
