//! The inputs from which the three protocols build a request body, and the placement of cache markers.

use std::borrow::Cow;

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::model::{Message, ModelRequest, ProviderState};
use serde_json::{Value, json};

use super::dialect::{self, ServerDialect};
use super::provider_state;
use crate::config::ProviderKind;

/// A shared prefix of a message gets its own cache marker only if it is at least this long.
const SHARED_BYTES_MIN: usize = 1024;

/// The inputs from which a protocol builds a request body.
pub(crate) struct BodyContext<'a> {
    pub(crate) request: &'a ModelRequest,
    pub(crate) system: Cow<'a, str>,
    /// The output limit in tokens.
    pub(crate) limit: u32,
    /// The schema to enforce, and whether it is in the closed form that strict decoding needs.
    pub(crate) schema: Option<(Value, bool)>,
    /// Whether to request any JSON object, because the schema cannot be enforced.
    pub(crate) wants_object: bool,
    pub(super) dialect: &'a ServerDialect,
    pub(super) marker: Option<CacheMarker>,
    pub(super) is_cached: bool,
    pub(super) kind: ProviderKind,
    /// The prompt prefix that other requests share: the number of whole messages, and the number of bytes of
    /// the next message.
    pub(super) shared: (usize, usize),
}

/// Returns the end of the prefix that a request shares with others, in the form of [`BodyContext::shared`].
pub(super) fn shared_prefix(request: &ModelRequest) -> (usize, usize) {
    let mut bytes = request.hints.shared_bytes.unwrap_or(0);
    // The last message is unlikely to be shared in full.
    let earlier = request
        .messages
        .iter()
        .take(request.messages.len().saturating_sub(1));
    let whole = earlier.take_while(|message| {
        let rest = bytes.checked_sub(message.text().len()).filter(|_| bytes > 0);
        bytes = rest.unwrap_or(bytes);
        rest.is_some()
    });
    (whole.count(), bytes)
}

/// The kind of cache marker that a model needs. Models that need no marker cache prompts automatically, at no
/// extra cost.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CacheMarker {
    /// `cache_control`; without it nothing is cached.
    Anthropic,
    /// `prompt_cache_breakpoint`; by default the whole prompt is written to the cache, for a surcharge.
    Openai,
}

impl BodyContext<'_> {
    /// Returns the provider state of an earlier response, unless it came from another provider or the server
    /// rejects it.
    pub(crate) fn state_to_resend<'a>(&self, state: Option<&'a ProviderState>) -> Option<&'a Value> {
        let is_dropped =
            self.dialect.drops(dialect::REASONING) || self.dialect.drops(dialect::STALE_REASONING);
        provider_state::for_provider(self.request.model.provider(), state).filter(|_| !is_dropped)
    }

    /// Returns the system prompt as content parts of type `kind`, if it needs a cache marker.
    pub(crate) fn marked_system(&self, kind: &str) -> Option<Value> {
        Some(json!([self.marked_part(kind, &self.system)?]))
    }

    /// Returns the text of the user message at `position` as content parts of type `kind`. Blank parts are omitted,
    /// because providers reject them.
    pub(crate) fn text_parts(&self, kind: &str, position: usize, text: &str) -> Vec<Value> {
        let (messages, bytes) = self.shared;
        // Only Anthropic's protocol allows a marker on an assistant message. With other protocols, mark the
        // last two shared user messages, because `OpenAI` reads the previous turn's cache entry only at a
        // marker.
        let is_marked_whole =
            self.kind != ProviderKind::Anthropic && position < messages && position + 4 >= messages;
        let shared = match text.len() {
            all if is_marked_whole => Some(all),
            _ => Some(bytes).filter(|bytes| position == messages && *bytes >= SHARED_BYTES_MIN),
        };
        let split = shared.and_then(|bytes| text.split_at_checked(bytes));
        let marked = split.and_then(|(shared, rest)| Some((self.marked_part(kind, shared)?, rest)));
        let (marked, rest) = marked.map_or((None, text), |(marked, rest)| (Some(marked), rest));
        let rest = (!rest.trim().is_empty()).then(|| json!({ "type": kind, "text": rest }));
        marked.into_iter().chain(rest).collect()
    }

    /// Puts Anthropic's marker on the last of these blocks, unless caching is off.
    pub(super) fn mark_last(&self, blocks: &mut [Value]) {
        if let Some(last) = blocks
            .last_mut()
            .filter(|_| self.is_cached && self.marker.is_some())
        {
            last["cache_control"] = json!({ "type": "ephemeral" });
        }
    }

    /// Returns a text part with a cache marker, or `None` if no marker applies.
    fn marked_part(&self, kind: &str, text: &str) -> Option<Value> {
        let is_shared =
            self.is_cached && self.request.hints.shared_bytes.is_some() && !text.trim().is_empty();
        let (field, marker) = match self.marker.filter(|_| is_shared)? {
            CacheMarker::Anthropic => ("cache_control", json!({ "type": "ephemeral" })),
            CacheMarker::Openai => ("prompt_cache_breakpoint", json!({ "mode": "explicit" })),
        };
        Some(json!({ "type": kind, "text": text, field: marker }))
    }

    /// Adds the top-level cache fields. Returns which of these optional parts the request contains: cache
    /// markers, a schema, and earlier reasoning.
    pub(super) fn add_cache_fields(&self, body: &mut Value) -> Vec<&'static str> {
        let caches_all = self.is_cached && self.request.hints.continues;
        match self.marker {
            Some(CacheMarker::Anthropic) if caches_all => {
                body["cache_control"] = json!({ "type": "ephemeral" });
            }
            Some(CacheMarker::Openai) => {
                // Requests with the same key reach the same cache.
                let prefix = Digest::of(self.system.as_bytes()).to_string();
                body["prompt_cache_key"] = prefix[prefix.len() - 32..].into();
                if !caches_all {
                    body["prompt_cache_options"] = json!({ "mode": "explicit" });
                }
            }
            Some(CacheMarker::Anthropic) | None => {}
        }
        let has_state = self.request.messages.iter().any(|message| match message {
            Message::Assistant { state, .. } => self.state_to_resend(state.as_ref()).is_some(),
            Message::User { .. } | Message::Tool { .. } => false,
        });
        let parts = [
            (dialect::CACHE, self.marker.is_some()),
            (dialect::SCHEMA, self.schema.is_some() || self.wants_object),
            (dialect::REASONING, has_state),
            (dialect::STALE_REASONING, has_state),
        ];
        parts
            .into_iter()
            .filter_map(|(name, is_sent)| is_sent.then_some(name))
            .collect()
    }
}
