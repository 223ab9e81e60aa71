//! Supervision with OTP's semantics, on ractor's links: what a supervisor is told, what it decides, and the shell that
//! performs it; with the bounded mailboxes by which actors are reached, and their names.

pub mod child_spec;
pub mod mailbox;
pub mod metrics;
pub mod names;
pub mod strategy;
pub mod tasks;
pub mod tree;
