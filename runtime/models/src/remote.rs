//! Providers that are reached over HTTP.
//!
//! The client is built directly on `reqwest`. `genai` is not used because it limits its streams in time but not in
//! size, and cannot distinguish a truncated stream from a finished one. The types of `async-openai` reject what
//! compatible servers really send, and cannot hold the fields that those servers expect back.
//!
//! Except for pass-through requests, responses are streamed even if the caller ignores the deltas, so that a stalled
//! server can be distinguished from a slow one. A response is complete only if it has a stop reason. Anything else is a
//! failure.

mod affinity;
mod anthropic;
pub(crate) mod backoff;
mod body_context;
mod breaker;
mod calls;
mod connections;
mod content;
pub(crate) mod credentials;
mod demand;
mod dialect;
pub(crate) mod failure;
mod key;
mod key_command;
pub(crate) mod limiter;
mod negotiation;
mod openai;
mod ordered;
mod pass_through;
pub(crate) mod peers;
mod protocol;
mod provider_state;
mod rate_headers;
mod rate_limit;
mod redact;
mod rejection_streak;
mod relay;
mod responses;
mod retries;
mod retry_loop;
mod schema;
mod single;
mod sse;
mod target;
mod time_left;
mod tool_schema;
pub(crate) mod transport;
pub(crate) mod usage;
mod vertex;
mod warm_up;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use affinity::Affinity;
use anthill_contracts::id::ModelName;
use anthill_contracts::job::wait::EXPAND;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::model::{
    DeltaSink, ModelApi, ModelError, ModelProvider, ModelReply, ModelRequest, Price, RawReply,
    RequestScheduler, Usage, WorstCase,
};
use backoff::Backoff;
use credentials::Credentials;
use dialect::ServerDialect;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use limiter::Limiters;
use peers::{PeerReports, ProviderAccount};
use rejection_streak::RejectionTracker;
use retries::RetryBudget;
use retry_loop::RequestRetryLoop;
use transport::{HttpTransport, HttpTransportParts};
use warm_up::WarmUps;

use crate::catalog::Catalog;
use crate::config::{ConfigError, KeyResolver, ModelOptions, ProviderConfig, ProviderKind};
use crate::estimate;

/// The output limit is never lowered below this to fit the context window. Because the prompt's size is only a
/// rough estimate, the server is left to decide whether such a request fits.
const REMAINING_CONTEXT_MIN: u32 = 512;

/// The arguments of [`RemoteProvider::new`].
pub(crate) struct RemoteProviderParts {
    pub(crate) name: String,
    pub(crate) config: ProviderConfig,
    pub(crate) key: Option<String>,
    pub(crate) catalog: Arc<Catalog>,
    /// Used for rate limiting and for dates in `Retry-After`.
    pub(crate) clock: Arc<dyn Clock>,
    /// Looks up the environment variables for the key and the proxy.
    pub(crate) variables: KeyResolver,
    /// The provider status shared with the other nodes of the fleet.
    pub(crate) peers: Arc<Mutex<PeerReports>>,
}

/// A provider that is reached over HTTP.
pub(crate) struct RemoteProvider {
    name: String,
    config: ProviderConfig,
    exchange: HttpTransport,
    backoff: Backoff,
    catalog: Arc<Catalog>,
    /// The request format learned from the server's rejections, by model.
    dialects: Mutex<BTreeMap<String, ServerDialect>>,
    rejections: RejectionTracker,
    affinity: Affinity,
    warm_ups: WarmUps,
    limiters: Arc<Limiters>,
    retries: Mutex<RetryBudget>,
    clock: Arc<dyn Clock>,
}

impl RemoteProvider {
    /// Creates the client without sending a request.
    pub(crate) fn new(parts: RemoteProviderParts) -> Result<Self, ConfigError> {
        let RemoteProviderParts {
            name,
            config,
            key,
            catalog,
            clock,
            variables,
            peers,
        } = parts;
        let url = config.endpoint(&name)?;
        let account = ProviderAccount::new(&url, key.as_deref(), peers);
        let exchange = HttpTransport::new(HttpTransportParts {
            name: &name,
            config: &config,
            url: &url,
            accept: "text/event-stream",
            credentials: Arc::new(Credentials::new(&name, &config, key, &variables)?),
            clock: Arc::clone(&clock),
            variables: &variables,
        })?;
        Ok(Self {
            exchange,
            backoff: Backoff::new(&config),
            catalog,
            dialects: Mutex::default(),
            rejections: RejectionTracker::default(),
            affinity: Affinity::default(),
            warm_ups: WarmUps::default(),
            limiters: Arc::new(Limiters::new(&name, &config, Arc::clone(&clock), account)),
            retries: Mutex::default(),
            clock,
            config,
            name,
        })
    }

    pub(crate) fn limiters(&self) -> Arc<Limiters> {
        Arc::clone(&self.limiters)
    }

    pub(crate) fn credentials(&self) -> Arc<Credentials> {
        self.exchange.credentials()
    }

    /// Handles a token-count request with a local estimate if the provider cannot count tokens.
    fn count_tokens_locally(&self, request: &ModelRequest) -> Option<ModelReply> {
        (is_token_count(request) && self.config.kind != ProviderKind::Anthropic).then(|| ModelReply {
            raw: Some(Box::new(RawReply {
                body: serde_json::json!({ "input_tokens": estimate::prompt_tokens_typical(request) })
                    .to_string(),
                ..RawReply::default()
            })),
            ..free_reply(request)
        })
    }
}

/// Whether the request only counts tokens, which is free.
fn is_token_count(request: &ModelRequest) -> bool {
    request
        .raw
        .as_ref()
        .is_some_and(|raw| raw.api == ModelApi::TokenCount)
}

/// Returns an empty reply that costs one step but no tokens or money.
fn free_reply(request: &ModelRequest) -> ModelReply {
    ModelReply {
        cost: estimate::cost(&Usage::default(), None),
        model: request.model.name().to_owned(),
        ..ModelReply::default()
    }
}

/// Returns the request's output limit, capped by the model's maximum and by its remaining context.
fn capped_limit(request: &ModelRequest, options: &ModelOptions) -> u32 {
    let room = options.context_tokens.map(|context| {
        let prompt = u32::try_from(estimate::prompt_tokens_typical(request)).unwrap_or(u32::MAX);
        context
            .saturating_sub(prompt.saturating_add(prompt / 4))
            .max(REMAINING_CONTEXT_MIN)
    });
    let caps = room.into_iter().chain(options.output_tokens_max);
    caps.fold(request.answer_tokens_max, u32::min)
}

/// Whether the server rejected tools and the request's only tool is `expand`.
///
/// A role without tools gets `expand` to page through long input. On a server without tool support, such a
/// role still runs, with a warning.
fn rejects_expand_tool(request: &ModelRequest, error: &str) -> bool {
    error.contains("tool") && matches!(&request.tools[..], [tool] if tool.name == EXPAND)
}

impl ModelProvider for RemoteProvider {
    fn worst_case(&self, request: &ModelRequest) -> WorstCase {
        let facts = self.catalog.facts(&request.model);
        let mut worst = estimate::worst_case_with_limit(
            request,
            capped_limit(request, &facts.options),
            facts.price.map(Price::from),
        );
        let tokens_in = worst.amount.tokens_in;
        let repeats = request
            .raw
            .as_deref()
            .map_or(0, anthill_endpoint::survey::extra_prompt_charges);
        let extra = facts.price.map_or(0, |price| {
            Price::from(price)
                .max_rates(tokens_in)
                .cost(tokens_in * repeats, 0)
        });
        for amount in worst.floor.iter_mut().chain([&mut worst.amount]) {
            amount.usd_micro = amount
                .usd_micro
                .saturating_add(extra)
                .saturating_add(pass_through::surcharge(&self.config, request));
            if is_token_count(request) {
                *amount = amount.minus(amount.model_usage());
            }
        }
        worst
    }

    fn price(&self, model: &ModelName) -> Option<Price> {
        self.catalog.price(model)
    }

    fn context_tokens(&self, model: &ModelName) -> Option<u32> {
        self.catalog.facts(model).options.context_tokens
    }

    fn has_vision(&self, model: &ModelName) -> bool {
        self.catalog.facts(model).options.vision == Some(true)
    }

    fn request_settings(&self, model: &ModelName) -> Option<serde_json::Value> {
        let config = &self.config;
        let options = self.catalog.facts(model).options.clone();
        // Nodes may reach one model at different hosts, but a path can select a deployment.
        let path = config
            .base_url
            .as_deref()
            .and_then(|url| url.splitn(4, '/').nth(3));
        let mut body = config.body.clone();
        body.extend(options.body);
        Some(serde_json::json!({
            "body": body,
            "address": [config.kind, path, config.query, options.query],
            "headers": [config.headers, options.headers],
            "output": [config.structured_output, options.output_tokens_max],
        }))
    }

    fn api(&self, model: &ModelName) -> Option<ModelApi> {
        let name = &self.name;
        let config = &self.config;
        let facts = &self.catalog.facts(model);
        Some(target::ModelTarget { name, config, facts }.api())
    }

    fn objection(&self, request: &ModelRequest) -> Option<String> {
        pass_through::objection(&self.name, &self.config, request.raw.as_ref()?)
    }

    fn complete(
        &self,
        mut request: Arc<ModelRequest>,
        deltas: DeltaSink,
        turns: Arc<dyn RequestScheduler>,
    ) -> BoxFuture<'_, Result<ModelReply, ModelError>> {
        async move {
            if let Some(reply) = self.count_tokens_locally(&request) {
                return Ok(reply);
            }
            let facts = self.catalog.facts(&request.model);
            let wanted = request.answer_tokens_max;
            let limit = capped_limit(&request, &facts.options);
            if limit < wanted {
                Arc::make_mut(&mut request).answer_tokens_max = limit;
            }
            let has_cache = facts
                .price
                .is_some_and(|price| price.usd_per_million_cache_read.is_some());
            let mut deltas = deltas;
            if self.config.prompt_caching && (has_cache || self.config.kind == ProviderKind::Anthropic) {
                deltas = self.warm_ups.wait(&request, self.clock.mono(), deltas).await;
            }
            let mut reply = match RequestRetryLoop::new(self, &request, &facts, &*turns)
                .run(&deltas)
                .await
            {
                Err(ModelError::Refused { detail, .. }) if rejects_expand_tool(&request, &detail) => {
                    Arc::make_mut(&mut request).tools.clear();
                    RequestRetryLoop::new(self, &request, &facts, &*turns)
                        .run(&deltas)
                        .await?
                }
                reply => reply?,
            };
            reply.answer_tokens_max = reply.answer_tokens_max.filter(|sent| *sent < wanted);
            Ok(reply)
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests;
