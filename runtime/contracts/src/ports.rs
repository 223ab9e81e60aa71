//! Ports: traits that one crate implements and another uses, wired together by the composition root.

pub mod actor_tree;
pub mod calls;
pub mod clock;
pub mod cluster;
pub mod control;
pub mod conversations;
pub mod erasure;
pub mod extractor;
pub mod files;
pub mod fleet;
pub mod gateway;
pub mod guards;
pub mod idempotency;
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
pub mod services;
pub mod sources;
pub mod store;
pub mod tool;
pub mod transport;
pub mod workspace;

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{idempotency as answers, services as colony};
