//! The composition root: configuration, the node builder, the Rust library API, the application services and telemetry.
//!
//! This crate may depend on every crate except the CLI, and contains no terminal code.

pub mod boot;
pub mod builder;
pub mod bundles;
mod certificate;
pub mod config;
mod degrade;
pub mod display;
pub mod document;
mod entropy;
mod gate_config;
pub mod generated_files;
pub mod learning;
pub mod library;
pub mod local_node;
mod metered_embedder;
pub mod metrics;
pub mod notices;
pub mod open_files;
pub mod os_signals;
pub mod policy;
pub mod prices;
pub mod read_file;
pub mod reload;
pub mod results;
pub mod serve;
pub mod services;
pub mod static_model;
mod systemd;
pub mod table_file;
pub mod telemetry;
pub mod version;
