//! Requests and responses of the model endpoint, kept as the JSON text that their sender wrote.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{ModelApi, ProviderState};
use crate::digest::Digest;
use crate::id::ModelName;

/// A client's request, without its model and its output limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RawRequest {
    /// The client's protocol.
    pub api: ModelApi,
    /// A JSON object with every field that is not held elsewhere.
    pub fields: String,
    /// The messages or input items, each as JSON.
    pub items: Vec<String>,
    /// The header `anthropic-beta`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub betas: String,
    /// How the client wants its response. It is not recorded, so it may differ on replay.
    #[serde(default)]
    pub delivery: Delivery,
    /// What its agent has looked up. No client can supply it.
    #[serde(skip)]
    pub resolved: Resolved,
}

impl RawRequest {
    /// Returns the whole conversation, with what it refers to filled in.
    pub fn conversation(&self) -> &[String] {
        self.resolved.items.as_ref().unwrap_or(&self.items)
    }
}

/// The parts of a request that do not change what the model is asked.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Delivery {
    /// A JSON object with the fields that only label the request, such as `user`.
    pub labels: String,
    /// Whether the response is a stream.
    pub streams: bool,
    /// Whether a stream of chat completions ends with its token counts.
    pub streams_usage: bool,
    /// The id of a response that anthill writes.
    pub id: String,
    /// Whether that id is a receipt for lessons, and so replaces the provider's.
    pub is_receipt: bool,
    /// The model as the client named it.
    pub model: String,
    /// The time of the request, in seconds since the Unix epoch.
    pub created: u64,
    /// In a worker's call, the model that `model` stands for, or why the task cannot use it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub own_model: Option<Result<ModelName, String>>,
    /// The name or the host of the provider that the worker's agent has addressed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub addressee: String,
}

/// Facts about a request that its agent establishes before it is reserved.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Resolved {
    /// The conversation, if it refers to earlier responses.
    pub items: Option<Vec<String>>,
    /// The reasoning of earlier turns, by the name of each turn's first tool call.
    pub states: BTreeMap<Digest, ProviderState>,
    /// The size of the prompt without images and files.
    pub text_bytes: usize,
    /// The size of the files in it.
    pub file_bytes: usize,
    /// The number of its images.
    pub images: usize,
    /// The features that it uses and that an operator has to allow.
    pub guarded: BTreeSet<String>,
    /// Whether it belongs to no task, so that nothing replays it.
    pub is_plain_call: bool,
}

/// A response in the client's protocol.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RawReply {
    /// The whole response as JSON, or the `error` object of a refusal.
    pub body: String,
    /// The HTTP status and the error code, if the request was refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refusal: Option<(u16, String)>,
    /// The request's hints that the provider's protocol has no place for.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ignored: Vec<String>,
    /// The recorded request, once there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<Digest>,
}

/// A part of a streamed response, for the client of the model endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relayed {
    /// A try begins, without these hints.
    Begin(Vec<String>),
    /// Server-sent events that the client may have at once.
    Events(String),
    /// Events that wait until the response is in the journal.
    Held(String),
}
