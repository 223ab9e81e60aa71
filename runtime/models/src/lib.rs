//! Model providers, behind the model port of `contracts`.
//!
//! [`Registry`] finds a model's provider and price. A provider is remote (Anthropic Messages, `OpenAI` Responses or Chat Completions),
//! `builtin/extract`, or `scripted`, which plays responses, delays and faults from a file.
//!
//! The crate never reads the environment, logs no prompt, response or key, and returns no response whose end it has not seen. All that
//! a provider sends has a size limit.
//!
//! It may depend on `contracts`, `text`, `otp` and `endpoint`.

pub mod address;
mod builtin;
mod catalog;
mod config;
mod embeddings;
mod estimate;
mod hub;
pub mod metrics;
mod processors;
mod registry;
mod remote;
mod route;
mod scripted;
pub mod tls;

pub use catalog::{ModelFacts, PriceTable, TableError};
pub use config::KeyResolver;
pub use config::{
    ConfigError, LongContextPrice, ModelOptions, ModelsConfig, PriceConfig, ProviderConfig, ProviderKind,
};
pub use embeddings::{Embeddings, EmbeddingsConfig, EmbeddingsServer};
pub use hub::{HubError, ModelHub};
pub use registry::Registry;
pub use route::{Route, RouteProxy};
pub use scripted::{Fault, Rule, Script, ScriptedCall, ScriptedUsage, StopWord, When};
