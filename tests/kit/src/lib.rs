//! Shared test code: mock servers, temporary directories and handles of the real program.
//!
//! It may depend on every crate below the daemon, and only tests may depend on it.

mod acceptor;
mod captured;
pub mod certificates;
pub mod cli;
pub mod cluster;
pub mod counterparts;
pub mod extent;
pub mod fault_proxy;
pub mod finished;
pub mod http;
pub mod jobs;
pub mod loopback;
pub mod model_server;
pub mod mutation;
pub mod node_key;
pub mod postgres;
pub mod prometheus;
pub mod reading_model;
pub mod recorded;
pub mod running;
pub mod served;
pub mod static_model;
pub mod stretched;
pub mod tcp_proxy;
pub mod terminal;
pub mod tripwire;
pub mod vendor;
pub mod wait;
