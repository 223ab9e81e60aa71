//! OTP-style supervision on ractor: restart strategies as a state machine, the actor that runs them, bounded mailboxes
//! and a name registry.
//!
//! This crate may depend on `contracts`, and is independent of jobs and agents.

pub mod child_spec;
pub mod mailbox;
pub mod metrics;
pub mod names;
pub mod strategy;
pub mod tasks;
pub mod tree;
