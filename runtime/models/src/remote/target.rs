//! Builds the request for one provider and model: its protocol, output limit, schema and configured additions.

use std::borrow::Cow;

use anthill_contracts::ports::model::{Message, ModelApi, ModelRequest};
use anthill_endpoint::json::Object;
use anthill_endpoint::upstream::UpstreamRequest;
use reqwest::Url;
use reqwest::header::HeaderMap;
use serde_json::Value;

use super::affinity::ServerPlacement;
use super::body_context::{BodyContext, CacheMarker, shared_prefix};
use super::dialect::{self, ServerDialect};
use super::ordered::SchemaOrdered;
use super::protocol::EventAssembler;
use super::schema::{self, SchemaForm};
use super::{anthropic, openai, responses, single};
use crate::catalog::ModelFacts;
use crate::config::{ProviderConfig, ProviderKind};

/// A provider and one of its models.
#[derive(Clone, Copy)]
pub(crate) struct ModelTarget<'a> {
    /// The provider's name.
    pub(crate) name: &'a str,
    pub(crate) config: &'a ProviderConfig,
    pub(crate) facts: &'a ModelFacts,
}

/// A request that is ready to send.
pub(crate) struct PreparedRequest {
    pub(crate) kind: ProviderKind,
    pub(crate) api: ModelApi,
    /// Whether the request uses Chat Completions although the provider is configured for Responses.
    pub(crate) tries_chat: bool,
    pub(crate) url: Url,
    /// The headers configured for the model.
    pub(crate) headers: HeaderMap,
    /// The request body. If `client` is set, this holds only the fields to add to the client's body.
    pub(crate) body: Value,
    /// The request from a client of the model endpoint, if this forwards one.
    pub(crate) client: Option<UpstreamRequest>,
    /// The output limit in tokens.
    pub(crate) limit: u32,
    /// The names of the optional parts that the request contains.
    pub(crate) optional: Vec<&'static str>,
    /// The settings that were omitted because the server rejects them.
    pub(crate) dropped: Vec<&'static str>,
}

impl ModelTarget<'_> {
    /// Returns the dialect to use until another one is learned.
    pub(crate) fn initial_dialect(self) -> ServerDialect {
        let url = self.config.endpoint(self.name).ok();
        let host = url.as_ref().and_then(Url::host_str).unwrap_or_default();
        ServerDialect {
            uses_responses: host == "api.openai.com",
            // Many compatible servers silently ignore `max_completion_tokens`, which would leave the output
            // unlimited.
            renames_limit: host.ends_with(".openai.azure.com"),
            ..ServerDialect::default()
        }
    }

    pub(super) fn kind(self, dialect: &ServerDialect) -> ProviderKind {
        match self.config.kind {
            ProviderKind::Openai if dialect.uses_responses => ProviderKind::Responses,
            kind => kind,
        }
    }

    /// Returns the API that the first request uses.
    pub(crate) fn api(self) -> ModelApi {
        api_for(self.kind(&self.initial_dialect()))
    }

    /// Builds a request in this dialect.
    pub(crate) fn build_request(self, request: &ModelRequest, dialect: &ServerDialect) -> PreparedRequest {
        let kind = self.kind(dialect);
        let wire = self.body_context(request, dialect, kind);
        let mut body = match kind {
            ProviderKind::Anthropic => anthropic::body(&wire),
            ProviderKind::Openai => openai::body(&wire, dialect.limit_key()),
            ProviderKind::Responses => responses::body(&wire),
        };
        let mut optional = wire.add_cache_fields(&mut body);
        let own = self.facts.options.extras();
        let settings =
            dialect::setting_fields(kind).map(|(_, pointer)| (pointer, body.pointer(pointer).cloned()));
        let settings: Vec<_> = settings.collect();
        self.config.extras().add_body(&mut body);
        own.add_body(&mut body);
        // The settings of a role or a job take precedence over the configuration.
        for (pointer, value) in settings {
            if let Some((place, value)) = body.pointer_mut(pointer).zip(value) {
                *place = value;
            }
        }
        if let Some(passed) = &request.settings.passed {
            passed.add_to(api_for(kind), &mut body);
        }
        let dropped = dialect.prune(kind, &mut body, &mut optional);
        PreparedRequest {
            optional,
            dropped,
            ..self.base_request(kind, api_for(kind), body, wire.limit)
        }
    }

    /// Returns a request with `body`, the URL for `api`, and the model's configured headers and query.
    pub(super) fn base_request(
        self,
        kind: ProviderKind,
        api: ModelApi,
        body: Value,
        limit: u32,
    ) -> PreparedRequest {
        let own = self.facts.options.extras();
        let mut url = self
            .config
            .url(self.name, url_path(kind, api))
            .expect("the configuration was checked");
        own.add_query(&mut url);
        let mut headers = HeaderMap::new();
        own.add_headers(&mut headers);
        PreparedRequest {
            kind,
            api,
            tries_chat: api == ModelApi::Chat && self.config.kind == ProviderKind::Responses,
            url,
            headers,
            body,
            client: None,
            limit,
            optional: Vec::new(),
            dropped: Vec::new(),
        }
    }

    /// Directs a request to the given server and slot.
    pub(crate) fn apply_placement(
        self,
        request: &mut PreparedRequest,
        placement: ServerPlacement,
        dialect: &ServerDialect,
    ) {
        if let Some(replica) = placement
            .server
            .checked_sub(1)
            .and_then(|index| self.config.replicas.get(index))
        {
            request.url = self
                .config
                .with_base_url(replica)
                .url(self.name, url_path(request.kind, request.api))
                .expect("the configuration was checked");
            self.facts.options.extras().add_query(&mut request.url);
        }
        if let Some(slot) = placement.slot.filter(|_| !dialect.drops(dialect::SLOT)) {
            request.body[dialect::SLOT] = slot.into();
            request.optional.push(dialect::SLOT);
        }
    }

    fn body_context<'a>(
        self,
        request: &'a ModelRequest,
        dialect: &'a ServerDialect,
        kind: ProviderKind,
    ) -> BodyContext<'a> {
        let mut system = Cow::Borrowed(request.system.as_str());
        let mut sent = None;
        let mut wants_object = false;
        // A server that enforces the schema with a grammar, such as llama.cpp, would keep the model from
        // calling tools, so send both only where that is known to work.
        let takes_both = request.hints.schema_with_tools
            || (matches!(self.name, "anthropic" | "openai") && kind != ProviderKind::Openai);
        if let Some(answer) = request
            .answer_schema
            .as_ref()
            .filter(|_| request.tools.is_empty() || takes_both)
        {
            let form = dialect.schema_form(&answer.schema);
            if self.config.structured_output && form != SchemaForm::Omitted {
                sent = schema::for_protocol(&answer.schema, kind, form);
                wants_object =
                    sent.is_none() && kind == ProviderKind::Openai && answer.schema["type"] == "object";
            }
            // The prompt's description of the schema omits the `lessons` field, so compare only its first
            // line.
            let is_described = || {
                answer
                    .describe()
                    .lines()
                    .take(1)
                    .any(|line| request.system.contains(line))
            };
            let text = (sent.is_none() && !is_described()).then(|| answer.schema.to_string());
            let mut texts = request
                .messages
                .iter()
                .take(1)
                .map(Message::text)
                .chain([&*request.system]);
            if let Some(text) = text.filter(|text| !texts.any(|known| known.contains(text))) {
                system =
                    format!("{system}\n\nYour answer must be JSON that fits this schema:\n{text}").into();
            }
        }
        let pays_for_writes = self.facts.price.is_some_and(|price| {
            price
                .usd_per_million_cache_write
                .is_some_and(|write| write > price.usd_per_million_in)
        });
        let is_claude = request.model.name().to_ascii_lowercase().contains("claude");
        let marker = match kind {
            ProviderKind::Anthropic => Some(CacheMarker::Anthropic),
            // Gateways such as OpenRouter and LiteLLM forward Anthropic's markers.
            ProviderKind::Openai if is_claude => Some(CacheMarker::Anthropic),
            _ => pays_for_writes.then_some(CacheMarker::Openai),
        };
        BodyContext {
            request,
            system,
            limit: dialect.output_limit(request),
            schema: sent,
            wants_object,
            kind,
            shared: shared_prefix(request),
            dialect,
            marker: marker.filter(|_| !dialect.drops(dialect::CACHE)),
            is_cached: self.config.prompt_caching,
        }
    }
}

impl PreparedRequest {
    /// Serializes the body for sending. A client's body is moved out in the process.
    pub(crate) fn take_body(&mut self) -> String {
        match &mut self.client {
            Some(client) => merge_fields(std::mem::take(&mut client.body), &self.body).to_string(),
            None => serde_json::to_string(&SchemaOrdered::new(&self.body)).expect("a value is JSON"),
        }
    }

    pub(crate) fn assembler(&self) -> Box<dyn EventAssembler> {
        match self.kind {
            _ if !self.api.generates() => Box::<single::SingleObjectAssembler>::default(),
            ProviderKind::Anthropic => Box::<anthropic::AnthropicStream>::default(),
            ProviderKind::Openai => Box::<openai::ChatCompletionsStream>::default(),
            ProviderKind::Responses => Box::<responses::ResponsesStream>::default(),
        }
    }
}

pub(super) const fn api_for(kind: ProviderKind) -> ModelApi {
    match kind {
        ProviderKind::Anthropic => ModelApi::Messages,
        ProviderKind::Openai => ModelApi::Chat,
        ProviderKind::Responses => ModelApi::Responses,
    }
}

const fn url_path(kind: ProviderKind, api: ModelApi) -> &'static str {
    match api {
        ModelApi::Embeddings => "embeddings",
        ModelApi::TokenCount => "messages/count_tokens",
        ModelApi::Chat | ModelApi::Responses | ModelApi::Messages => kind.path(),
    }
}

/// Sets the fields of `own` in a client's body. Nested objects are merged.
fn merge_fields(mut client: Object, own: &Value) -> Object {
    for (name, value) in own.as_object().into_iter().flatten() {
        match client.get(name) {
            Some(known) if value.is_object() && known.get().starts_with('{') => {
                client.set(name, &merge_fields(client.object(name), value));
            }
            _ => client.set(name, value),
        }
    }
    client
}
