//! Hosts a node in this process: configuration, the node builder, the Rust library API, and the job and conversation services.
//!
//! This crate serves no requests and contains no terminal code. The daemon and the CLI build on it.

#![cfg_attr(
    not(all(
        feature = "cluster",
        feature = "documents",
        feature = "embeddings",
        feature = "mcp",
        feature = "server"
    )),
    allow(unused, reason = "some items serve only the features that are off")
)]

pub mod boot;
pub mod builder;
pub mod bundles;
pub mod config;
pub mod database;
pub mod display;
pub mod document;
pub mod entropy;
pub mod features;
pub mod gate_config;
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
pub mod results;
pub mod services;
pub mod static_model;
pub mod table_file;
pub mod version;
