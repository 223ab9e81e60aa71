//! Application services: the implementations of the ports in `contracts`, on top of the node and the stores.
//!
//! A service is scoped to one caller and exposes nothing about other tenants. The daemon serves them through its API,
//! and commands use them with an in-process node.

pub mod admission;
mod audit_log;
pub mod backup;
pub mod bundles;
mod call_spec;
pub mod cluster;
pub(crate) mod conversations;
mod effects;
pub mod files;
pub mod fleet;
pub(crate) mod gateway;
pub mod gc;
pub mod health;
pub mod holds;
pub(crate) mod inspection;
pub mod jobs;
pub mod keys;
pub mod knowledge;
pub(crate) mod maintenance;
pub mod migration;
pub(crate) mod peers;
pub(crate) mod private_paths;
pub(crate) mod provider;
pub(crate) mod response_cache;
pub(crate) mod rollouts;
mod rows;
pub mod settings;
mod signing;
pub mod tenants;
pub mod traces;
pub(crate) mod triggers;
pub(crate) mod webhooks;
