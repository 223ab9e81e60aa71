//! Model providers behind the one port of `contracts::model`.
//!
//! [`Registry`] is what others hold: it finds the provider of a model by name and knows the prices. Behind it are three
//! kinds of provider: remote ones (Anthropic Messages, `OpenAI` Responses and Chat Completions), `builtin/extract` (a
//! program that the composition root hands in), and `scripted` (answers, latencies and
//! faults from a file, for tests and simulations).
//!
//! Invariants: the crate never reads the environment (keys and proxies come through a closure); it logs no prompt, no
//! answer and no key; it never hands on an answer whose end it has not seen; everything that a provider sends is
//! bounded.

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
