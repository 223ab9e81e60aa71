//! Downloads files of a model from the Hugging Face Hub, or from a mirror of it.

use std::error::Error;
use std::time::Duration;

use reqwest::{Client, StatusCode, Url};

use crate::config::{ConfigError, KeyResolver, ProviderConfig, ProviderKind};
use crate::route::ResolvedRoute;

const ENDPOINT: &str = "https://huggingface.co";
const FILE_BYTES_MAX: usize = 1 << 30;
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// A failed download.
#[derive(Debug, thiserror::Error)]
pub enum HubError {
    #[error("`HF_ENDPOINT` is not a URL")]
    Endpoint,
    /// The proxy is malformed, or no certificate is available.
    #[error(transparent)]
    Proxy(#[from] ConfigError),
    /// The hub returned a status other than 200 for the named file.
    #[error("the hub returned {1} for {0} (a private model needs `HF_TOKEN`)")]
    Status(String, StatusCode),
    /// The named file exceeds the size limit.
    #[error("{0} is larger than 1 GiB")]
    TooLarge(String),
    #[error("the download failed: {0}")]
    Transport(String),
}

impl From<reqwest::Error> for HubError {
    fn from(error: reqwest::Error) -> Self {
        // The URL of a redirect may carry a signature.
        let error = error.without_url();
        let mut cause: &dyn Error = &error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        Self::Transport(cause.to_string())
    }
}

/// A client for a model hub.
pub struct ModelHub {
    client: Client,
    endpoint: Url,
    token: Option<String>,
}

impl ModelHub {
    /// Builds the client from `HF_ENDPOINT`, `HF_TOKEN` and the proxy variables.
    pub fn new(variables: &KeyResolver) -> Result<Self, HubError> {
        let endpoint = variables("HF_ENDPOINT");
        let endpoint = Url::parse(endpoint.as_deref().unwrap_or(ENDPOINT)).map_err(|_| HubError::Endpoint)?;
        let defaults = ProviderConfig::new(ProviderKind::Openai);
        let way = ResolvedRoute::resolve("model hub", &defaults, &endpoint, variables)?;
        let builder = Client::builder()
            .user_agent(concat!("anthill/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(defaults.connect_timeout.duration())
            .read_timeout(IDLE_TIMEOUT);
        Ok(Self {
            client: way.build_client("model hub", builder)?,
            endpoint,
            token: variables("HF_TOKEN"),
        })
    }

    /// Returns a file of a model's main branch. Redirects are followed, and another host never receives the token.
    pub async fn download(&self, model: &str, file: &str) -> Result<Vec<u8>, HubError> {
        let endpoint = self.endpoint.as_str().trim_end_matches('/');
        let mut request = self.client.get(format!("{endpoint}/{model}/resolve/main/{file}"));
        if let Some(token) = &self.token {
            request = request.bearer_auth(token.trim());
        }
        let mut response = request.send().await?;
        if response.status() != StatusCode::OK {
            return Err(HubError::Status(file.to_owned(), response.status()));
        }
        let mut content = Vec::new();
        while let Some(chunk) = response.chunk().await? {
            if content.len() + chunk.len() > FILE_BYTES_MAX {
                return Err(HubError::TooLarge(file.to_owned()));
            }
            content.extend_from_slice(&chunk);
        }
        Ok(content)
    }
}
