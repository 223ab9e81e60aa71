//! A strict mock of a model vendor: it speaks three protocols, rejects what the real APIs reject, and keeps its own bill.
//!
//! It shares no code with the product. A script decides what the model writes; the mock adds reasoning, streams the reply and
//! bills it. As with real vendors, the model's name selects the rules: see [`Api::model`] and [`Prompt::is_recent_gpt`].

mod billing;
mod prompt;
mod rules;
mod schemas;
mod streams;

use std::fmt::Write as _;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::Value;

use crate::model_server::{ModelServer, Response};
use billing::Cache;
use streams::Output;

pub use billing::{Rates, Usage};
pub use prompt::{Item, Prompt};

/// Length of a [`Fault::Silence`]; tests configure shorter timeouts.
const SILENCE: Duration = Duration::from_secs(2);

/// A vendor's protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Api {
    /// `OpenAI` Chat Completions.
    Chat,
    /// `OpenAI` Responses.
    Responses,
    /// Anthropic Messages.
    Messages,
}

impl Api {
    /// All protocols.
    pub const ALL: [Self; 3] = [Self::Chat, Self::Responses, Self::Messages];

    /// Returns a model of [`Vendor::config`] that accepts tools in this protocol.
    pub const fn model(self) -> &'static str {
        match self {
            Self::Chat => "azure/gpt-5.4",
            Self::Responses => "openai/gpt-6.2-sol",
            Self::Messages => "anthropic/claude-sonnet-5-5",
        }
    }
}

/// The model's reply, as a script decides it.
#[derive(Debug, Clone, Default)]
pub struct Reply {
    /// The text, which may be empty.
    pub text: String,
    /// Names and arguments of tool calls. Each follows a reasoning block of its own.
    pub calls: Vec<(&'static str, Value)>,
    /// Tokens of hidden reasoning. A reply that exceeds the request's output limit is truncated.
    pub reasoning_tokens: u64,
    /// A delivery failure to inject. The whole reply is billed regardless.
    pub fault: Option<Fault>,
}

impl Reply {
    /// Returns a final answer.
    pub fn text(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            ..Self::default()
        }
    }

    /// Returns a reply that calls tools.
    pub fn calls(calls: impl IntoIterator<Item = (&'static str, Value)>) -> Self {
        Self {
            calls: calls.into_iter().collect(),
            ..Self::default()
        }
    }
}

/// A failure after a request was accepted. Numbers are the percentage of the stream that is delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The HTTP response is complete, but the stream in it ends early.
    Cut(usize),
    /// The connection closes within the response; at 0, before the status line.
    Drop(usize),
    /// Like `Drop`, but the connection first stays open and silent.
    Silence(usize),
}

/// An accepted request.
#[derive(Debug, Clone)]
pub struct Try {
    pub prompt: Prompt,
    /// The tokens that were billed.
    pub usage: Usage,
    /// The price, in millionths of a dollar.
    pub usd_micro: u64,
    /// The delivery failure, if any.
    pub fault: Option<Fault>,
}

/// A running mock on loopback.
pub struct Vendor {
    server: ModelServer,
    account: Arc<Mutex<Account>>,
}

#[derive(Default)]
struct Account {
    /// The prompt length above which [`Rates::LONG`] applies.
    long_above: Option<u64>,
    /// The time between a request and the start of its response.
    prefill: Duration,
    cache: Cache,
    tries: Vec<Try>,
    refusals: Vec<String>,
}

impl Vendor {
    /// Starts a vendor. The script sees accepted requests only, one at a time.
    pub fn start(script: impl Fn(&Prompt) -> Reply + Send + Sync + 'static) -> Self {
        let account = Arc::<Mutex<Account>>::default();
        let shared = Arc::clone(&account);
        let server = ModelServer::start(move |call| {
            let (response, written, prefill) = {
                let mut account = lock(&shared);
                let response = account.serve(call.target(), call.body(), &script);
                (response, account.cache.take_written(), account.prefill)
            };
            crate::wait::pause(prefill);
            lock(&shared).cache.publish(written);
            response
        });
        Self { server, account }
    }

    /// Bills requests whose prompts exceed this many tokens at [`Rates::LONG`].
    #[must_use]
    pub fn with_long_context_above(self, tokens: u64) -> Self {
        lock(&self.account).long_above = Some(tokens);
        self
    }

    /// Delays each response by `time`. The prompt's cache entries become readable only after that.
    #[must_use]
    pub fn with_prefill(self, time: Duration) -> Self {
        lock(&self.account).prefill = time;
        self
    }

    /// Returns the price of the prompts of requests that are sent one after another, in millionths of a dollar.
    pub fn price_of_prompts(target: &str, bodies: &[Value]) -> u64 {
        let mut cache = Cache::default();
        let prices = bodies.iter().map(|body| {
            let prompt = Prompt::parse(target, body).expect("the vendor has the endpoint");
            let usage = cache.prompt_usage(&prompt);
            let written = cache.take_written();
            cache.publish(written);
            Rates::SHORT.of_model(prompt.model()).price(usage)
        });
        prices.sum()
    }

    /// Returns a configuration with this vendor's prices and its providers `azure` (Chat Completions), `openai` (Responses) and
    /// `anthropic`. `more` is added to each provider's table.
    pub fn config(&self, more: &str) -> String {
        let url = self.server.url();
        let long_above = lock(&self.account).long_above;
        let mut config = String::new();
        for (name, kind) in [
            ("azure", "openai"),
            ("openai", "responses"),
            ("anthropic", "anthropic"),
        ] {
            let _ = writeln!(
                config,
                "[models.providers.{name}]\nkind = \"{kind}\"\nbase_url = \"{url}/v1\"\nkey_env = \"\"\n\
                 retry_wait_first = \"1ms\"\nretry_wait_max = \"5ms\"\n{more}"
            );
        }
        for model in Api::ALL.map(Api::model).into_iter().chain(["azure/gpt-6.2-sol"]) {
            let rates = |rates: Rates| rates.of_model(model).toml();
            let _ = writeln!(config, "[models.prices.\"{model}\"]\n{}", rates(Rates::SHORT));
            if let Some(above) = long_above {
                let long = rates(Rates::LONG);
                let _ = writeln!(
                    config,
                    "[models.prices.\"{model}\".long_context]\nabove_tokens = {above}\n{long}"
                );
            }
        }
        config
    }

    /// Returns the accepted requests, oldest first.
    pub fn tries(&self) -> Vec<Try> {
        lock(&self.account).tries.clone()
    }

    /// Returns the number of accepted requests.
    pub fn try_count(&self) -> usize {
        lock(&self.account).tries.len()
    }

    /// Returns the messages with which requests were rejected, oldest first.
    pub fn refusals(&self) -> Vec<String> {
        lock(&self.account).refusals.clone()
    }

    /// Returns the total bill, in millionths of a dollar.
    pub fn bill(&self) -> u64 {
        lock(&self.account).tries.iter().map(|paid| paid.usd_micro).sum()
    }
}

impl Account {
    fn serve(&mut self, target: &str, body: &Value, script: &dyn Fn(&Prompt) -> Reply) -> Response {
        let Some(prompt) = Prompt::parse(target, body) else {
            self.refusals.push(format!("no such endpoint: {target}"));
            return Response::status(404, "text/plain", "not found");
        };
        if let Err(message) = rules::check(&prompt) {
            let response = rules::refusal(prompt.api, &message);
            self.refusals.push(message);
            return response;
        }
        let reply = script(&prompt);
        let output = Output::new(
            &prompt,
            &reply,
            self.cache.prompt_usage(&prompt),
            self.tries.len(),
        );
        let is_long = self.long_above.is_some_and(|above| output.usage.prompt() > above);
        let rates = if is_long { Rates::LONG } else { Rates::SHORT };
        let stream = output.stream(&prompt);
        self.tries.push(Try {
            usd_micro: rates.of_model(prompt.model()).price(output.usage),
            prompt,
            usage: output.usage,
            fault: reply.fault,
        });
        deliver(stream.as_bytes(), reply.fault)
    }
}

fn deliver(stream: &[u8], fault: Option<Fault>) -> Response {
    let part = |percent: usize| &stream[..stream.len() * percent / 100];
    let broken = |percent: usize| {
        let length = stream.len();
        let head =
            format!("HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ncontent-length: {length}\r\n\r\n");
        Response::raw(if percent == 0 { "" } else { &head }).then(part(percent))
    };
    match fault {
        None => Response::stream(stream),
        Some(Fault::Cut(percent)) => Response::stream(part(percent)),
        Some(Fault::Drop(percent)) => broken(percent),
        Some(Fault::Silence(percent)) => broken(percent).then_pause(SILENCE),
    }
}

fn lock(account: &Mutex<Account>) -> MutexGuard<'_, Account> {
    account.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
