//! What the three protocols build a request body from, and its cache markers.

use std::borrow::Cow;

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::model::{Message, ModelRequest, ProviderState};
use serde_json::{Value, json};

use super::dialect::{self, Dialect};
use super::state;

/// A shared start of the first message that is shorter than this gets no cache marker of its own.
const SHARED_BYTES_MIN: usize = 1024;

/// What a protocol builds a body from.
pub(crate) struct Wire<'a> {
    /// The request.
    pub(crate) request: &'a ModelRequest,
    /// The system prompt.
    pub(crate) system: Cow<'a, str>,
    /// The output limit.
    pub(crate) limit: u32,
    /// The schema to enforce, and whether it is in the closed form that strict decoding needs.
    pub(crate) schema: Option<(Value, bool)>,
    pub(super) dialect: &'a Dialect,
    pub(super) marker: Option<Marker>,
    pub(super) is_cached: bool,
}

/// The way in which a model is told what to cache. Other models cache by themselves, at no extra cost.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Marker {
    /// `cache_control`; without it nothing is cached.
    Anthropic,
    /// `prompt_cache_breakpoint`; by default the whole prompt is written to the cache, for a surcharge.
    Openai,
}

impl Wire<'_> {
    /// Returns the state of an earlier answer, if it is to be sent back.
    pub(crate) fn state<'a>(&self, state: Option<&'a ProviderState>) -> Option<&'a Value> {
        let is_dropped = self.dialect.drops(dialect::THOUGHTS) || self.dialect.drops(dialect::STALE_THOUGHTS);
        state::of(self.request.model.provider(), state).filter(|_| !is_dropped)
    }

    /// Returns the system prompt as parts of this type, if it needs a cache marker.
    pub(crate) fn marked_system(&self, kind: &str) -> Option<Value> {
        Some(json!([self.marked(kind, &self.system)?]))
    }

    /// Returns the text of the user message at this position as parts of this type. Providers reject blank ones.
    pub(crate) fn text_parts(&self, kind: &str, position: usize, text: &str) -> Vec<Value> {
        let shared = self
            .request
            .hints
            .shared_bytes
            .filter(|bytes| position == 0 && *bytes >= SHARED_BYTES_MIN);
        let split = shared.and_then(|bytes| text.split_at_checked(bytes));
        let marked = split.and_then(|(shared, rest)| Some((self.marked(kind, shared)?, rest)));
        let (marked, rest) = marked.map_or((None, text), |(marked, rest)| (Some(marked), rest));
        let rest = (!rest.trim().is_empty()).then(|| json!({ "type": kind, "text": rest }));
        marked.into_iter().chain(rest).collect()
    }

    /// Returns a text part that ends a prefix which other requests share.
    fn marked(&self, kind: &str, text: &str) -> Option<Value> {
        let is_shared =
            self.is_cached && self.request.hints.shared_bytes.is_some() && !text.trim().is_empty();
        let (field, marker) = match self.marker.filter(|_| is_shared)? {
            Marker::Anthropic => ("cache_control", json!({ "type": "ephemeral" })),
            Marker::Openai => ("prompt_cache_breakpoint", json!({ "mode": "explicit" })),
        };
        Some(json!({ "type": kind, "text": text, field: marker }))
    }

    /// Adds the top-level cache fields, and returns the optional parts that are no single field of the body.
    pub(super) fn finish(&self, body: &mut Value) -> Vec<&'static str> {
        let caches_all = self.is_cached && self.request.hints.continues;
        match self.marker {
            Some(Marker::Anthropic) if caches_all => body["cache_control"] = json!({ "type": "ephemeral" }),
            Some(Marker::Openai) => {
                // Requests with the same key reach the same cache.
                let prefix = Digest::of(self.system.as_bytes()).to_string();
                body["prompt_cache_key"] = prefix[prefix.len() - 32..].into();
                if !caches_all {
                    body["prompt_cache_options"] = json!({ "mode": "explicit" });
                }
            }
            Some(Marker::Anthropic) | None => {}
        }
        let has_state = self.request.messages.iter().any(|message| match message {
            Message::Assistant { state, .. } => self.state(state.as_ref()).is_some(),
            Message::User { .. } | Message::Tool { .. } => false,
        });
        let parts = [
            (dialect::CACHE, self.marker.is_some()),
            (dialect::SCHEMA, self.schema.is_some()),
            (dialect::THOUGHTS, has_state),
            (dialect::STALE_THOUGHTS, has_state),
        ];
        parts
            .into_iter()
            .filter_map(|(name, is_sent)| is_sent.then_some(name))
            .collect()
    }
}
