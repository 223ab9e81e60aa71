//! Per-model adjustments to the request format that a server accepts.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::model::{ANSWER_TOKENS_FLOOR, ModelRequest};
use serde_json::{Value, json};

use super::schema::SchemaForm;
use crate::config::ProviderKind;
use crate::estimate;

/// This constant and the following ones name the optional parts of a request, which are dropped if a server
/// rejects them. This one stands for all cache markers.
pub(crate) const CACHE: &str = "cache";
/// The response schema.
pub(crate) const SCHEMA: &str = "schema";
/// Earlier reasoning, if the server never accepts it in a request.
pub(crate) const REASONING: &str = "thoughts";
/// Earlier reasoning that is invalid for this conversation or account. Dropping it is not remembered for later
/// requests.
pub(crate) const STALE_REASONING: &str = "stale_thoughts";
/// The slot of a llama.cpp server.
pub(crate) const SLOT: &str = "id_slot";

/// The reasoning effort.
pub(crate) const EFFORT: &str = "reasoning_effort";

/// The request format that a model's server accepts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ServerDialect {
    /// Whether this model is called through the Responses API although its provider is configured for Chat
    /// Completions.
    pub(crate) uses_responses: bool,
    /// Whether the model was found to be unavailable through Chat Completions.
    pub(crate) lacks_chat: bool,
    /// Whether Chat Completions takes `max_completion_tokens` instead of `max_tokens`.
    pub(crate) renames_limit: bool,
    pub(super) output_tokens_max: Option<u32>,
    pub(super) context_tokens: Option<u64>,
    pub(super) dropped: BTreeSet<&'static str>,
    /// The settings that the server rejected. Keyed by name and value, because a model may reject only some
    /// values of a setting.
    pub(super) settings: BTreeSet<Digest>,
    pub(super) schemas: BTreeMap<Digest, SchemaForm>,
}

/// Returns the name and JSON pointer of each body field that a role or a job can set.
pub(crate) fn setting_fields(kind: ProviderKind) -> impl Iterator<Item = (&'static str, &'static str)> {
    let effort = match kind {
        ProviderKind::Anthropic => "/output_config/effort",
        ProviderKind::Openai => "/reasoning_effort",
        ProviderKind::Responses => "/reasoning/effort",
    };
    [
        (EFFORT, effort),
        ("temperature", "/temperature"),
        ("tool_choice", "/tool_choice"),
    ]
    .into_iter()
}

impl ServerDialect {
    /// Whether the optional `part` is omitted from requests.
    pub(crate) fn drops(&self, part: &str) -> bool {
        self.dropped.contains(part)
    }

    /// Returns the name of the output limit in Chat Completions.
    pub(crate) const fn limit_key(&self) -> &'static str {
        if self.renames_limit {
            "max_completion_tokens"
        } else {
            "max_tokens"
        }
    }

    /// Returns the output limit of a request.
    pub(crate) fn output_limit(&self, request: &ModelRequest) -> u32 {
        let room = self.context_tokens.map(|context| {
            let room = context.saturating_sub(estimate::prompt_tokens_typical(request));
            u32::try_from(room).unwrap_or(u32::MAX).max(ANSWER_TOKENS_FLOOR)
        });
        let caps = room.into_iter().chain(self.output_tokens_max);
        caps.fold(request.answer_tokens_max, u32::min)
    }

    /// Returns the form in which a schema is sent.
    pub(crate) fn schema_form(&self, schema: &Value) -> SchemaForm {
        let known = (!self.schemas.is_empty()).then(|| self.schemas.get(&digest(schema)));
        known.flatten().copied().unwrap_or(SchemaForm::Full)
    }

    /// Removes the fields that the server rejects from `body`, and adds the names of the remaining optional
    /// fields to `optional`. Returns the names of the removed settings.
    pub(crate) fn prune(
        &self,
        kind: ProviderKind,
        body: &mut Value,
        optional: &mut Vec<&'static str>,
    ) -> Vec<&'static str> {
        let mut dropped = Vec::new();
        for (name, pointer) in
            setting_fields(kind).chain([("stream_options", "/stream_options"), ("include", "/include")])
        {
            let Some(value) = body.pointer(pointer) else {
                continue;
            };
            if self.drops(name) || self.settings.contains(&digest(&json!([name, value]))) {
                remove_field(body, pointer);
                dropped.extend(
                    setting_fields(kind)
                        .map(|(setting, _)| setting)
                        .find(|setting| *setting == name),
                );
            } else {
                optional.push(name);
            }
        }
        dropped
    }
}

/// Removes the field at `pointer`, and any parents that become empty.
pub(super) fn remove_field(body: &mut Value, pointer: &str) {
    let Some((parent, name)) = pointer.rsplit_once('/') else {
        return;
    };
    if let Some(Value::Object(fields)) = body.pointer_mut(parent) {
        fields.remove(name);
        if fields.is_empty() {
            remove_field(body, parent);
        }
    }
}

/// Returns the key under which a schema or a setting is remembered.
pub(crate) fn digest(value: &Value) -> Digest {
    Digest::of(value.to_string().as_bytes())
}
