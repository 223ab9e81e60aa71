//! The daemon's HTTP API: one table of routes, which defines both the server and its `OpenAPI` document, and a typed client.
//!
//! A handler sees only the `CallerServices` of its caller, so it cannot reach another tenant's data. Schemas
//! come from the `schemars` derives in `contracts`; `utoipa` would need a second description of each type,
//! which could drift.
//!
//! This crate may depend on `contracts`, `text`, `otp` and `endpoint`.

pub mod actors;
mod artifacts;
mod audit;
mod bundles;
mod calls;
mod chat;
mod client;
mod conversations;
mod decode;
mod endpoint;
pub mod eval;
mod events;
mod extract;
mod front;
mod idempotency;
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
mod rollouts;
mod route;
mod server;
mod tables;
pub mod team;
mod tenant_limits;
#[cfg(test)]
mod testing;
pub mod timeline;
pub mod transcript;
pub mod tree;
pub mod trend;
mod uploads;
mod why;
mod wire;
mod workers;

pub use client::{
    Address, ConversationClient, DaemonClient, OAuthTokens, SignInEndpoints, oauth_error, sign_in_endpoints,
    signing_keys, userinfo,
};
pub use decode::Decode;
pub use front::{FrontHandler, InProcessApi};
pub use inspection::Identity;
pub use mcp::McpServer;
pub use problem::{http_status, problem_response};
pub use rates::RequestRate;
pub use server::{
    ApiServer, Certificate, CertificateError, Listener, ServerArguments, ServerLimits, ServerTls,
};
pub use tenant_limits::TenantSemaphores;
pub use uploads::attach_file;
pub use wire::Page;
