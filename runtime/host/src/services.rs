//! The services that an application and a daemon share: implementations of the ports in `contracts`, on top of the node and
//! the stores. A service is scoped to one caller and exposes nothing about other tenants.

pub mod audit_log;
pub mod bundles;
pub mod call_spec;
pub mod cluster;
pub mod conversations;
mod effects;
pub mod files;
pub mod hold_rows;
pub mod jobs;
pub mod key_holders;
pub mod peers;
pub mod response_cache;
pub mod rollouts;
pub mod rows;
#[cfg(feature = "server")]
pub mod traces;
