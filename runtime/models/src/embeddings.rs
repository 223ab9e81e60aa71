//! A client for `OpenAI`'s `/v1/embeddings` API, which many servers offer.
//!
//! Texts are sent in batches, with the same timeouts, size limits, retries and redaction as chat requests. Vectors are
//! quantized to eight bits per component, which is enough for ranking and takes a quarter of the space. Responses are
//! validated: one vector per text, the same length for the lifetime of the client, and only finite numbers.
//!
//! A daemon can reload the provider's address or key. The model never changes, because its vectors are stored and
//! cannot be compared with another model's.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use anthill_contracts::id::ModelName;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::knowledge::{Embedder, KnowledgeError};
use anthill_contracts::ports::model::ModelError;
use futures::future::BoxFuture;
use metrics::counter;
use reqwest::Url;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use crate::config::{KeyResolver, ModelsConfig, ProviderConfig, ProviderKind};
use crate::metrics::RETRIES_TOTAL;
use crate::remote::backoff::Backoff;
use crate::remote::credentials::Credentials;
use crate::remote::failure::AttemptFailure;
use crate::remote::transport::{HttpTransport, HttpTransportParts};

/// Maximum number of texts per request.
const BATCH_MAX: usize = 64;
/// Maximum number of texts per call.
const TEXTS_MAX: usize = 4096;
/// Maximum size of one text. For comparison, a signal has 600 bytes and a task's text a few thousand.
const TEXT_BYTES_MAX: usize = 8192;
const DIMENSIONS_MAX: usize = 4096;

/// Vectors, and the number of input tokens if the server reported it.
pub(crate) type CountedVectors = (Vec<Vec<i8>>, Option<u64>);

/// The embedding model.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EmbeddingsConfig {
    /// The name of a provider in `[models]` that uses the `openai` protocol. Default: none, and the model
    /// runs in this process.
    #[serde(default)]
    pub provider: Option<String>,
    /// A static model in the `Model2Vec` format: a folder, or `OWNER/NAME` on the Hugging Face Hub. With a provider,
    /// the provider's name for the model.
    pub model: String,
    /// Number of dimensions to request from a provider, for models that support several. Default: the model's default.
    #[serde(default)]
    pub dimensions: Option<u32>,
    /// Cosine similarity, from 0 to 1, at which texts that share no words are considered related. Models
    /// differ widely in how they score unrelated texts. Default: 0.5.
    #[serde(default)]
    pub similarity_min: Option<f64>,
}

impl EmbeddingsConfig {
    /// Returns `model` if it has the form of a name on the hub, `OWNER/NAME`.
    pub fn hub_name(&self) -> Option<&str> {
        let is_name = |part: &str| {
            part.starts_with(|first: char| first.is_ascii_alphanumeric())
                && part
                    .chars()
                    .all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter))
        };
        let (owner, name) = self.model.split_once('/')?;
        (is_name(owner) && is_name(name)).then_some(&self.model)
    }

    /// Resolves a static model's folder relative to `base`, the directory of the configuration file. An existing folder
    /// takes precedence over the hub.
    pub fn resolve_folder(&mut self, base: &Path) {
        // The leading dot keeps a relative path from looking like a name on the hub.
        let folder: PathBuf = Path::new(".").join(base).join(&self.model).components().collect();
        if self.provider.is_none() && (self.hub_name().is_none() || folder.is_dir()) {
            self.model = folder.to_string_lossy().into_owned();
        }
    }
}

/// A client for a provider's embeddings API.
pub struct Embeddings {
    provider: String,
    config: EmbeddingsConfig,
    keys: KeyResolver,
    clock: Arc<dyn Clock>,
    server: Mutex<Arc<EmbeddingsServer>>,
    /// Set by the first response, because vectors of different lengths cannot be compared.
    dimensions: OnceLock<usize>,
    /// Called with a warning when embedding requests start to fail.
    report: fn(&str),
    is_failing: AtomicBool,
}

/// The connection settings and HTTP client for an embeddings provider.
pub struct EmbeddingsServer {
    config: ProviderConfig,
    exchange: HttpTransport,
    url: Url,
    backoff: Backoff,
    permits: Semaphore,
}

#[derive(Deserialize)]
struct EmbeddingsResponse {
    data: Vec<IndexedEmbedding>,
    #[serde(default)]
    usage: Value,
}

#[derive(Deserialize)]
struct IndexedEmbedding {
    /// Gemini omits the index 0, and some servers omit all of them.
    index: Option<usize>,
    embedding: Vec<f64>,
}

impl Embeddings {
    /// Creates the client without sending a request.
    pub fn new(
        config: EmbeddingsConfig,
        models: &ModelsConfig,
        keys: &KeyResolver,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, ModelError> {
        let provider = config.provider.clone().unwrap_or_default();
        let server = EmbeddingsServer::new(&provider, models, keys, &clock)?;
        Ok(Self {
            provider,
            config,
            keys: Arc::clone(keys),
            clock,
            server: Mutex::new(Arc::new(server)),
            dimensions: OnceLock::new(),
            report: |_| {},
            is_failing: AtomicBool::new(false),
        })
    }

    /// Sets the callback that warns the user when embedding requests start to fail. Jobs continue without
    /// embeddings, so the failure is not reported elsewhere.
    #[must_use]
    pub fn reporting_to(self, report: fn(&str)) -> Self {
        Self { report, ..self }
    }

    /// Prepares the server for a reloaded `models` configuration, or fails if it is unusable. If the provider's settings are
    /// unchanged, returns the current server with renewed credentials. Pass the result to [`Self::set_server`] to use it.
    pub fn renewed(&self, models: &ModelsConfig) -> Result<Arc<EmbeddingsServer>, ModelError> {
        let name = &self.provider;
        let present = Arc::clone(&self.server());
        if models.all_providers().get(name) == Some(&present.config) {
            present.exchange.credentials().renew();
            return Ok(present);
        }
        let server = EmbeddingsServer::new(name, models, &self.keys, &self.clock)?;
        Ok(Arc::new(server))
    }

    /// Sends future requests to `server`. Requests in flight finish on the previous one.
    pub fn set_server(&self, server: Arc<EmbeddingsServer>) {
        *self.server() = server;
    }

    fn server(&self) -> MutexGuard<'_, Arc<EmbeddingsServer>> {
        self.server.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns one vector per text, in order. Each is scaled so that its largest component is 127 or -127.
    pub async fn embed(&self, texts: &[String]) -> Result<Vec<Vec<i8>>, ModelError> {
        Ok(self.embed_in_batches(texts).await?.0)
    }

    /// Returns the vectors and the token count. Warns the user about a failure, unless the previous call also failed.
    pub async fn embed_counted(&self, texts: &[String]) -> Result<CountedVectors, KnowledgeError> {
        let vectors = self.embed_in_batches(texts).await;
        let was_failing = self.is_failing.swap(vectors.is_err(), Ordering::Relaxed);
        if let (Err(error), false) = (&vectors, was_failing) {
            (self.report)(&format!(
                "warning: embeddings are failing, so lessons are matched by keywords only; check \
                     `knowledge.embeddings`: {error}"
            ));
        }
        vectors.map_err(|error| match error {
            ModelError::Unavailable { .. } => KnowledgeError::Away,
            // The provider's message may quote an input text.
            ModelError::Refused { provider, .. } => KnowledgeError::Refused {
                detail: format!("the provider `{provider}` rejected the embedding request"),
            },
            other => KnowledgeError::Refused {
                detail: other.to_string(),
            },
        })
    }

    /// Returns the model name used to look up the price.
    pub fn model(&self) -> ModelName {
        format!("{}/{}", self.provider, self.config.model)
            .parse()
            .unwrap_or_default()
    }

    async fn embed_in_batches(&self, texts: &[String]) -> Result<CountedVectors, ModelError> {
        if texts.len() > TEXTS_MAX || texts.iter().any(|text| text.len() > TEXT_BYTES_MAX) {
            return Err(ModelError::Refused {
                provider: self.provider.clone(),
                detail: format!(
                    "at most {TEXTS_MAX} texts of at most {TEXT_BYTES_MAX} bytes can be embedded at once"
                ),
            });
        }
        let mut vectors = Vec::with_capacity(texts.len());
        let mut tokens = Some(0_u64);
        for batch in texts.chunks(BATCH_MAX) {
            let (more, counted) = self.embed_batch(batch).await?;
            vectors.extend(more);
            tokens = tokens
                .zip(counted)
                .map(|(sum, counted)| sum.saturating_add(counted));
        }
        Ok((vectors, tokens))
    }

    async fn embed_batch(&self, texts: &[String]) -> Result<CountedVectors, ModelError> {
        let server = Arc::clone(&self.server());
        let _permit = server
            .permits
            .acquire()
            .await
            .expect("the semaphore is never closed");
        let mut body = json!({"model": self.config.model, "input": texts, "encoding_format": "float"});
        if let Some(dimensions) = self.config.dimensions {
            body["dimensions"] = dimensions.into();
        }
        let body = body.to_string();
        let mut attempts = 0;
        let timeout = server.config.timeout.duration();
        let all = self.send_with_retries(&server, &body, texts.len(), &mut attempts);
        match tokio::time::timeout(timeout, all).await {
            Ok(vectors) => vectors,
            Err(_) => Err(ModelError::Unavailable {
                provider: self.provider.clone(),
                attempts,
                detail: format!("no response within {timeout:?}"),
            }),
        }
    }

    async fn send_with_retries(
        &self,
        server: &EmbeddingsServer,
        body: &str,
        texts: usize,
        attempts: &mut u32,
    ) -> Result<CountedVectors, ModelError> {
        let provider = &self.provider;
        loop {
            *attempts += 1;
            let answer = server.exchange.post(&server.url, body).await;
            let failure = match answer.and_then(|bytes| self.parse_vectors(&bytes, texts)) {
                Ok(vectors) => return Ok(vectors),
                Err(failure) => failure,
            };
            if !failure.is_retryable() || *attempts > server.config.retries_max {
                return Err(failure.into_error(provider, &self.config.model, *attempts));
            }
            let wait = server.backoff.delay(*attempts, failure.retry_after());
            tracing::debug!(
                provider = %provider,
                attempt = *attempts,
                wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX),
                reason = failure.summary(),
                "embedding request failed, retrying"
            );
            counter!(RETRIES_TOTAL, "provider" => provider.clone()).increment(1);
            tokio::time::sleep(wait).await;
        }
    }

    /// Parses a response and returns its vectors in the order of the texts.
    fn parse_vectors(&self, bytes: &[u8], texts: usize) -> Result<CountedVectors, AttemptFailure> {
        // The error omits the response, which may contain the input texts.
        let mut answer: EmbeddingsResponse = serde_json::from_slice(bytes).map_err(|error| {
            AttemptFailure::malformed(format!(
                "expected a list of embeddings at line {} column {}",
                error.line(),
                error.column()
            ))
        })?;
        answer.data.sort_by_key(|embedded| embedded.index);
        let is_numbered = answer.data.iter().any(|embedded| embedded.index.is_some());
        let is_in_place = |(place, embedded): (usize, &IndexedEmbedding)| {
            !is_numbered || place == embedded.index.unwrap_or(0)
        };
        let is_each_once = answer.data.len() == texts && answer.data.iter().enumerate().all(is_in_place);
        if !is_each_once {
            return Err(AttemptFailure::malformed(format!(
                "received {} embeddings for {texts} texts, or duplicate indexes",
                answer.data.len()
            )));
        }
        let vectors: Vec<Vec<i8>> = answer
            .data
            .iter()
            .map(|embedded| quantize(&embedded.embedding))
            .collect::<Result<_, _>>()?;
        let dimensions = *self
            .dimensions
            .get_or_init(|| vectors.first().map_or(0, Vec::len));
        match vectors.iter().find(|vector| vector.len() != dimensions) {
            Some(other) => Err(AttemptFailure::malformed(format!(
                "an embedding has {} dimensions, but earlier ones had {dimensions}",
                other.len()
            ))),
            None => Ok((vectors, answer.usage["prompt_tokens"].as_u64())),
        }
    }
}

impl EmbeddingsServer {
    fn new(
        name: &str,
        models: &ModelsConfig,
        keys: &KeyResolver,
        clock: &Arc<dyn Clock>,
    ) -> Result<Self, ModelError> {
        let refused = |detail: String| ModelError::Refused {
            provider: name.to_owned(),
            detail,
        };
        let config = models
            .all_providers()
            .remove(name)
            .ok_or_else(|| refused("no provider of this name is configured".to_owned()))?;
        if config.kind == ProviderKind::Anthropic {
            return Err(refused(
                "it does not support embeddings; use a provider of the kind `openai`".to_owned(),
            ));
        }
        let key = config.key(name, keys)?;
        let credentials = Credentials::new(name, &config, key, keys);
        let url = config.url(name, "embeddings");
        let url = url.map_err(|error| refused(error.to_string()))?;
        let exchange = HttpTransport::new(HttpTransportParts {
            name,
            config: &config,
            url: &url,
            accept: "application/json",
            credentials: Arc::new(credentials.map_err(|error| refused(error.to_string()))?),
            clock: Arc::clone(clock),
            variables: keys,
        })
        .map_err(|error| refused(error.to_string()))?;
        Ok(Self {
            exchange,
            url,
            backoff: Backoff::new(&config),
            permits: Semaphore::new(config.concurrency_max as usize),
            config,
        })
    }
}

impl Embedder for Embeddings {
    fn maker(&self) -> String {
        let dimensions = self.config.dimensions.unwrap_or_default();
        format!("{}/{}/{dimensions}", self.provider, self.config.model)
    }

    fn embed(&self, texts: Vec<String>) -> BoxFuture<'_, Result<Vec<Vec<i8>>, KnowledgeError>> {
        Box::pin(async move { Ok(self.embed_counted(&texts).await?.0) })
    }
}

/// Scales a vector so that its largest component becomes 127 or -127. Angles between vectors change by less than a
/// degree.
fn quantize(numbers: &[f64]) -> Result<Vec<i8>, AttemptFailure> {
    if numbers.len() > DIMENSIONS_MAX {
        return Err(AttemptFailure::malformed(format!(
            "an embedding has more than {DIMENSIONS_MAX} dimensions"
        )));
    }
    let largest = numbers
        .iter()
        .fold(0.0_f64, |largest, number| largest.max(number.abs()));
    if !(largest > 0.0 && numbers.iter().all(|number| number.is_finite())) {
        return Err(AttemptFailure::malformed("an embedding cannot be normalized"));
    }
    #[expect(
        clippy::cast_possible_truncation,
        reason = "no number is larger than the largest, which becomes 127"
    )]
    let scaled = |number: &f64| (number / largest * 127.0).round() as i8;
    Ok(numbers.iter().map(scaled).collect())
}

// Former names, for backward compatibility.
#[doc(hidden)]
impl Embeddings {
    pub fn take(&self, server: Arc<EmbeddingsServer>) {
        self.set_server(server);
    }
}

#[cfg(test)]
mod tests;
