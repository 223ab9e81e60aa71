//! The ports between the parts: traits that one crate implements and another one uses, wired by the composition root.

pub mod answers;
pub mod calls;
pub mod clock;
pub mod cluster;
pub mod colony;
pub mod control;
pub mod extractor;
pub mod files;
pub mod fleet;
pub mod gateway;
pub mod guards;
pub mod identity;
pub mod inspection;
pub mod knowledge;
pub mod mcp;
pub mod model;
pub mod native;
pub mod operations;
pub mod policy;
pub mod program;
pub mod rollouts;
pub mod sources;
pub mod store;
pub mod tool;
pub mod transport;
pub mod workspace;
