//! OTP-style supervision on ractor: restart strategies as a state machine, the actor that runs them, bounded mailboxes and names.
//!
//! It may depend on `contracts`, and knows nothing of jobs or agents.

pub mod child_spec;
pub mod mailbox;
pub mod metrics;
pub mod names;
pub mod strategy;
pub mod tasks;
pub mod tree;
