//! The composition root: configuration, the node builder, the Rust library API, the application services and telemetry.
//!
//! This crate may depend on every crate except the CLI, and contains no terminal code.

mod booked_embedder;
pub mod boot;
pub mod builder;
pub mod bundles;
mod certificate;
pub mod config;
mod degrade;
pub mod document;
mod entropy;
pub mod learning;
pub mod library;
mod manager;
pub mod metrics;
pub mod notices;
pub mod open_files;
pub mod own_node;
pub mod own_output;
pub mod policy;
pub mod prices;
pub mod read_file;
pub mod reload;
pub mod results;
pub mod serve;
pub mod services;
mod shares;
pub mod signals;
pub mod static_model;
pub mod table_file;
pub mod telemetry;
pub mod version;
pub mod words;
