//! Model providers that implement the model port of `contracts`.
//!
//! [`Registry`] looks up a model's provider and price. A provider is remote (Anthropic Messages, `OpenAI` Responses or
//! Chat Completions), `builtin/extract`, or `scripted`, which plays back responses, delays and faults from a file.
//!
//! The crate never reads the environment, never logs a prompt, response or key, and never returns an incomplete
//! response. Everything that a provider sends is subject to a size limit.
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
pub use scripted::{
    RuleCondition, Script, ScriptRule, ScriptedCall, ScriptedFault, ScriptedStopReason, ScriptedUsage,
};
