//! The services of a daemon, which it adds to those of the host.
//!
//! A service is scoped to one caller and exposes nothing about other tenants. The daemon serves them through its API,
//! and commands use them with an in-process node.

pub mod admission;
pub mod backup;
pub mod fleet;
pub(crate) mod gateway;
pub mod gc;
pub mod health;
pub mod holds;
pub(crate) mod inspection;
pub mod keys;
pub mod knowledge;
pub(crate) mod maintenance;
#[cfg(feature = "cluster")]
pub mod migration;
pub(crate) mod private_paths;
pub(crate) mod provider;
pub mod settings;
mod signing;
pub mod tenants;
pub(crate) mod triggers;
pub(crate) mod webhooks;

pub(crate) use anthill_host::services::{
    audit_log, bundles, call_spec, cluster, conversations, files, hold_rows, jobs, key_holders, peers,
    response_cache, rollouts, rows,
};

#[cfg(test)]
#[path = "../../host/src/services/jobs/test_journal.rs"]
mod test_journal;
#[cfg(test)]
#[path = "../../host/src/services/peers/testing.rs"]
mod test_nodes;
