//! The daemon: configuration, the wiring of stores, models, tools and node, the application services, and telemetry.
//! It knows nothing of terminals or the command line.

pub mod boot;
pub mod bundles;
mod certificate;
pub mod config;
mod degrade;
pub mod document;
mod entropy;
pub mod learning;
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
pub mod telemetry;
pub mod version;
pub mod words;
