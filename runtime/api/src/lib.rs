//! The daemon's HTTP interface: one table of routes, from which both the server and its `OpenAPI` document are made, and the
//! typed client that speaks to it.
//!
//! The crate sees the ports of `contracts` and nothing behind them: no store, no agent, no file of a data directory. A
//! request is answered by the [`Colony`](anthill_contracts::ports::colony::Colony) that was opened for its caller, so a
//! handler cannot reach what is another tenant's. Types that cross the wire are those of `contracts`; they describe
//! themselves by `schemars`, whose dialect is that of `OpenAPI` 3.1. The way rejected was `utoipa`: each of a hundred types
//! would be described a second time, and a type could differ from its description.

mod artifacts;
mod audit;
mod bundles;
mod calls;
mod client;
mod decode;
mod endpoint;
mod events;
mod extract;
mod front;
mod inspection;
mod jobs;
mod keys;
mod knowledge;
mod mcp;
pub mod metrics;
mod nodes;
mod operations;
mod pages;
mod problem;
mod rates;
mod redaction;
mod repeats;
mod rollouts;
mod route;
mod server;
mod shares;
#[cfg(test)]
mod testing;
pub mod transcript;
pub mod tree;
pub mod trend;
mod uploads;
mod why;
mod wire;
mod workers;

pub use client::{
    Address, Client, SignInEndpoints, Tokens, cause_of, check_issuer, is_loopback, sign_in_endpoints,
    signing_keys,
};
pub use decode::Decode;
pub use front::{Front, InProcess};
pub use inspection::Identity;
pub use mcp::McpServer;
pub use problem::{response_of, status_of};
pub use rates::RequestRate;
pub use server::{Certificate, CertificateError, Listener, Server, ServerArguments, ServerLimits, ServerTls};
pub use shares::Shares;
pub use wire::Page;
