//! The server: the daemon's lifecycle, telemetry, and the services that only a daemon has.
//!
//! This crate may depend on every crate except the CLI, and contains no terminal code.

#![cfg_attr(
    not(all(feature = "cluster", feature = "mcp")),
    allow(unused, reason = "some items serve only the features that are off")
)]

mod certificate;
mod degrade;
pub mod reload;
pub mod serve;
pub mod services;
mod systemd;
pub mod telemetry;

use anthill_host::{
    boot, builder, bundles, config, database, display, document, entropy, gate_config, learning, local_node,
    metrics, notices, open_files, os_signals, policy, prices, read_file, version,
};
