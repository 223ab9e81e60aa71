//! Requests and responses of the model endpoint, preserved as their original JSON text.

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
    /// A JSON object with all fields that are not stored separately.
    pub fields: String,
    /// The messages or input items, each as JSON.
    pub items: Vec<String>,
    /// The value of the `anthropic-beta` header.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub betas: String,
    /// The client's options for the response. They are not recorded, so they may differ on replay.
    #[serde(default)]
    pub delivery: Delivery,
    /// Data that the agent has resolved for the request. A client cannot supply it.
    #[serde(skip)]
    pub resolved: ResolvedRequestData,
}

/// An entry in [`RawRequest::betas`] that means that the client has a fallback model. It is neither recorded nor sent.
const CLIENT_FALLBACK: &str = ",anthill-fallback";

impl RawRequest {
    /// Notes that the client has another model to turn to if this one is unavailable.
    pub fn mark_client_fallback(&mut self) {
        self.betas.push_str(CLIENT_FALLBACK);
    }

    /// Removes the mark of [`Self::mark_client_fallback`], and returns whether it was set.
    pub fn take_client_fallback(&mut self) -> bool {
        let length = self.betas.strip_suffix(CLIENT_FALLBACK).map(str::len);
        length.inspect(|length| self.betas.truncate(*length)).is_some()
    }

    /// Returns the whole conversation, with references to earlier responses expanded.
    pub fn conversation(&self) -> &[String] {
        self.resolved.items.as_ref().unwrap_or(&self.items)
    }
}

/// The parts of a request that do not affect the model's input.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Delivery {
    /// A JSON object with the fields that only label the request, such as `user`.
    pub labels: String,
    /// Whether the response is streamed.
    pub streams: bool,
    /// Whether a stream of chat completions ends with its token counts.
    pub streams_usage: bool,
    /// The ID to use if anthill generates the response.
    pub id: String,
    /// Whether `id` identifies the receipt for the lessons that were shown. If so, `id` replaces the provider's response ID.
    pub is_receipt: bool,
    /// The model as the client named it.
    pub model: String,
    /// The time of the request, in seconds since the Unix epoch.
    pub created: u64,
    /// For an SDK worker's call: the model that the `model` field resolves to, or the reason why the task cannot use that
    /// model.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub own_model: Option<Result<ModelName, String>>,
    /// The name or host of the provider that the agent in the SDK worker meant to call.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub addressee: String,
}

/// Data that the agent derives from a request before the request's cost is reserved.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ResolvedRequestData {
    /// The expanded conversation, if the request refers to earlier responses.
    pub items: Option<Vec<String>>,
    /// The reasoning state of earlier turns, by the `tool_call_key` of each turn's first tool call.
    pub states: BTreeMap<Digest, ProviderState>,
    /// The size of the prompt, excluding images and files.
    pub text_bytes: usize,
    /// The size of the files in the prompt.
    pub file_bytes: usize,
    /// The number of images in the prompt.
    pub images: usize,
    /// The features in the request that need an operator's permission, such as hosted tools.
    pub guarded: BTreeSet<String>,
    /// Whether the request belongs to no task, and is therefore never replayed.
    pub is_plain_call: bool,
}

/// A response in the client's protocol.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RawReply {
    /// The whole response as JSON, or the `error` object if the request was rejected.
    pub body: String,
    /// The HTTP status and the error code, if the request was rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refusal: Option<(u16, String)>,
    /// The request fields that were ignored, because the provider's protocol cannot express them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ignored: Vec<String>,
    /// The digest of the request, once it has been recorded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<Digest>,
}

/// A part of a streamed response, for the client of the model endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RelayedChunk {
    /// An attempt starts. Lists the request fields that this attempt ignores.
    Begin(Vec<String>),
    /// Server-sent events that may be sent to the client immediately.
    Events(String),
    /// Events that must be buffered until the response is journaled.
    Held(String),
}
