//! Forwarding of model endpoint requests to a provider: validation, and the few fields that anthill adds.

use std::borrow::Cow;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::model::{Effort, ModelApi, ModelReply, ModelRequest, RawRequest};
use anthill_endpoint::json::Object;
use anthill_endpoint::survey::NEVER_ALLOWED;
use anthill_endpoint::upstream::{
    UpstreamRequest, drop_model_settings, unknown_field, with_schema_in_prompt,
};
use serde_json::{Value, json};

use super::dialect::{self, ServerDialect};
use super::provider_state;
use super::target::{ModelTarget, PreparedRequest, api_for};
use crate::config::{ProviderConfig, ProviderKind};

/// The lowest output limit that Responses accepts.
const RESPONSES_LIMIT_MIN: u32 = 16;

/// The feature that lets a provider store requests and responses.
const STORE: &str = "store";

/// Returns a 400 reply for a request that cannot be sent.
pub(super) fn invalid_request_reply(message: &str) -> ModelReply {
    anthill_endpoint::rejection_reply(
        &UserError::new(&codes::REQUEST_INVALID, message),
        400,
        &Object::default(),
    )
}

/// Returns the reason why the request may not be sent to this provider, if any.
pub(super) fn objection(name: &str, config: &ProviderConfig, raw: &RawRequest) -> Option<String> {
    for feature in &raw.resolved.guarded {
        if NEVER_ALLOWED.contains(&feature.as_str()) {
            return Some(format!(
                "`{feature}` is not supported, because it keeps state at the provider: remove it"
            ));
        }
        if feature == "advisor" {
            return Some(
                "`advisor` is not supported, because it bills the tokens of another model: remove it"
                    .to_owned(),
            );
        }
        if !config.allow.contains_key(feature) {
            return Some(format!(
                "`{feature:.100}` may change the price or reach outside the model: remove it, or have an operator list it under \
                 `[models.providers.{name}.allow]`"
            ));
        }
    }
    if raw.api == ModelApi::Embeddings && config.kind == ProviderKind::Anthropic {
        return Some(format!(
            "the provider `{name}` has no embeddings: use another model"
        ));
    }
    let unknown = config.refuse_unknown_fields.then(|| unknown_field(raw))??;
    Some(format!(
        "unknown field `{unknown:.100}`: remove it, because the provider `{name}` has `refuse_unknown_fields`"
    ))
}

/// Returns the charge for the request's features, in microdollars, which is added to the cost of its tokens.
pub(super) fn surcharge(config: &ProviderConfig, request: &ModelRequest) -> u64 {
    let features = request.raw.iter().flat_map(|raw| &raw.resolved.guarded);
    features
        .filter_map(|feature| config.allow.get(feature))
        .fold(0, |sum, usd| sum.saturating_add(usd.0))
}

/// Whether a task's call goes to a different model than the client named, so that the client's settings may not suit it.
fn is_model_replaced(request: &ModelRequest, raw: &RawRequest) -> bool {
    let named = raw.delivery.model.as_str();
    !raw.resolved.is_plain_call && named != request.model.name() && named != request.model.to_string()
}

/// Gives the client's settings precedence over the role's settings in `body`. If `is_adapted`, also moves the client's
/// effort and temperature into `body`, because only settings there are dropped when the provider rejects them.
fn apply_client_settings(body: &mut Value, client: &mut Object, kind: ProviderKind, is_adapted: bool) {
    for (name, pointer) in dialect::setting_fields(kind) {
        let path = pointer[1..].replace('/', ".");
        if !client.has(&path) {
            continue;
        }
        dialect::remove_field(body, pointer);
        if is_adapted
            && name != "tool_choice"
            && let Some(value) = client.remove(&path)
        {
            *path.split('.').fold(&mut *body, |parent, name| &mut parent[name]) = json!(value);
        }
    }
}

impl ModelTarget<'_> {
    /// Whether the provider is `OpenAI` itself, which supports both Chat Completions and Responses.
    fn supports_both_protocols(self) -> bool {
        let dialect = self.initial_dialect();
        let is_openai =
            dialect.uses_responses || self.name == "openai" && self.config.kind == ProviderKind::Responses;
        self.config.kind != ProviderKind::Anthropic
            && (is_openai || dialect.renames_limit && self.config.kind == ProviderKind::Responses)
    }

    /// Builds the provider request for a client's request. Fails with a message if the provider's protocol cannot
    /// express it.
    pub(super) fn build_pass_through(
        self,
        request: &ModelRequest,
        raw: &RawRequest,
        dialect: &ServerDialect,
    ) -> Result<PreparedRequest, String> {
        let kind = match raw.api {
            ModelApi::Chat if self.supports_both_protocols() && !dialect.lacks_chat => ProviderKind::Openai,
            _ => self.kind(dialect),
        };
        let api = if raw.api.generates() {
            api_for(kind)
        } else {
            raw.api
        };
        let moved = (!self.config.structured_output)
            .then(|| with_schema_in_prompt(raw))
            .flatten();
        let mut raw = moved.map_or(Cow::Borrowed(raw), Cow::Owned);
        let is_adapted = api.generates() && is_model_replaced(request, &raw);
        let mut dropped = Vec::new();
        if is_adapted {
            dropped = drop_model_settings(raw.to_mut(), api, self.supports_both_protocols());
        }
        let keeps_states = !dialect.drops(dialect::REASONING) && !dialect.drops(dialect::STALE_REASONING);
        let states = raw.resolved.states.iter().filter(|_| keeps_states);
        let states = states
            .filter_map(|(name, kept)| Some((*name, provider_state::for_provider(self.name, Some(kept))?)));
        let mut client = UpstreamRequest::new(&raw, api, states.collect())?;
        if client.body.read::<bool>(STORE) && !self.config.allow.contains_key(STORE) {
            client.ignored.push(STORE.to_owned());
            // Chat Completions accepts `metadata` only for stored requests.
            if api == ModelApi::Chat && client.body.remove("metadata").is_some() {
                client.ignored.push("metadata".to_owned());
            }
        }
        let mut limit = dialect.output_limit(request);
        if api == ModelApi::Responses && raw.api != api {
            limit = limit.max(RESPONSES_LIMIT_MIN);
        }
        let mut body = json!({ "model": request.model.name() });
        let mut optional = Vec::new();
        if api.generates() {
            self.add_fields(&mut body, request, &raw, kind, limit, &client.body, dialect);
            optional.extend(body.get("cache_control").map(|_| dialect::CACHE));
            optional.extend(
                client
                    .has_states
                    .then_some([dialect::REASONING, dialect::STALE_REASONING])
                    .into_iter()
                    .flatten(),
            );
        }
        apply_client_settings(&mut body, &mut client.body, kind, is_adapted);
        dropped.extend(dialect.prune(kind, &mut body, &mut optional));
        let mut outgoing = PreparedRequest {
            optional,
            dropped,
            ..self.base_request(kind, api, body, limit)
        };
        if let Some(betas) = raw
            .betas
            .parse()
            .ok()
            .filter(|_| !raw.betas.is_empty() && kind == ProviderKind::Anthropic)
        {
            outgoing.headers.append("anthropic-beta", betas);
        }
        outgoing.client = Some(client);
        Ok(outgoing)
    }

    /// Adds the output limit, the streaming and storage options, the role's settings and the configured fields.
    fn add_fields(
        self,
        body: &mut Value,
        request: &ModelRequest,
        raw: &RawRequest,
        kind: ProviderKind,
        limit: u32,
        client: &Object,
        dialect: &ServerDialect,
    ) {
        let api = api_for(kind);
        // Translation needs a stream, in which tool arguments arrive as the model wrote them.
        let streams = raw.delivery.streams || api != raw.api;
        if streams {
            body["stream"] = true.into();
        }
        let may_store = self.config.allow.contains_key(STORE);
        match kind {
            ProviderKind::Anthropic => body["max_tokens"] = limit.into(),
            ProviderKind::Openai => {
                let is_renamed = self.supports_both_protocols() || dialect.renames_limit;
                body[if is_renamed {
                    "max_completion_tokens"
                } else {
                    "max_tokens"
                }] = limit.into();
                if streams {
                    body["stream_options"] = json!({ "include_usage": true });
                }
                if !may_store && client.get(STORE).is_some() {
                    body[STORE] = false.into();
                }
            }
            ProviderKind::Responses => {
                body["max_output_tokens"] = limit.into();
                if !may_store || api != raw.api {
                    body[STORE] = false.into();
                }
                let mut include: Vec<String> = client.read("include");
                let reasoning = "reasoning.encrypted_content".to_owned();
                if !include.contains(&reasoning) {
                    include.push(reasoning);
                    body["include"] = include.into();
                }
            }
        }
        // A client of another protocol does not know that Claude caches only on request.
        let is_claude = kind == ProviderKind::Anthropic
            || kind == ProviderKind::Openai && request.model.name().to_ascii_lowercase().contains("claude");
        let has_markers = || {
            api == raw.api
                && raw
                    .items
                    .iter()
                    .chain([&raw.fields])
                    .any(|json| json.contains("\"cache_control\""))
        };
        if is_claude
            && raw.api != ModelApi::Messages
            && self.config.prompt_caching
            && !dialect.drops(dialect::CACHE)
            && !has_markers()
        {
            body["cache_control"] = json!({ "type": "ephemeral" });
        }
        self.config.extras().add_body(body);
        self.facts.options.extras().add_body(body);
        if let Some(fields) = body.as_object_mut() {
            fields.retain(|name, _| !api.passes(name) || client.get(name).is_none());
        }
        let effort = request.settings.reasoning_effort;
        match (effort, kind) {
            (None, _) => {}
            (Some(effort), ProviderKind::Anthropic) => {
                body["output_config"]["effort"] = json!(effort.max(Effort::Low));
            }
            (Some(effort), ProviderKind::Openai) => body["reasoning_effort"] = json!(effort),
            (Some(effort), ProviderKind::Responses) => body["reasoning"]["effort"] = json!(effort),
        }
        if let Some(temperature) = request.settings.temperature {
            body["temperature"] = json!(temperature);
        }
    }
}
