//! The typed client of a daemon, which implements the same ports over HTTP as the in-process services.
//!
//! It hides the network from its users. Lists are paged to their end, a job is submitted only once however often its
//! request is retried, and an event stream resumes after the last frame if its connection breaks. Errors keep the
//! daemon's codes. Three additional codes mean that the daemon is unreachable, is untrusted, or sent an invalid
//! response.

mod bundles;
mod conversation;
mod events;
mod issuer;
mod jobs;
mod keys;
mod knowledge;
mod operations;
mod transport;
mod uploads;
mod watch;

use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::services::CallerServices;
use anthill_endpoint::http::is_loopback;
use reqwest::Method;

use bundles::BundlesClient;
use jobs::JobsClient;
use keys::KeysClient;
use knowledge::KnowledgeClient;
use operations::OperationsClient;
use transport::{DaemonTransport, base_url};
use uploads::UploadsClient;

pub use conversation::ConversationClient;
pub use issuer::{OAuthTokens, SignInEndpoints, oauth_error, sign_in_endpoints, signing_keys, userinfo};

/// The timeout for checking that a daemon is reachable. It is generous because a busy daemon can be slow, while a
/// missing one fails at once.
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// The address of a daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// A Unix socket, on which the daemon can identify the calling user.
    Socket(PathBuf),
    /// A URL such as `http://127.0.0.1:7700`. Its path, if any, is a prefix of every request's path.
    Url(String),
}

impl FromStr for Address {
    type Err = String;

    /// Parses text with `://`, or a loopback `HOST:PORT`, as a URL, and anything else as a socket path.
    fn from_str(text: &str) -> Result<Self, String> {
        let is_place = text
            .rsplit_once(':')
            .is_some_and(|(host, port)| !host.contains('/') && port.parse::<u16>().is_ok());
        let address = if text.contains("://") {
            Self::Url(text.to_owned())
        } else if is_place {
            Self::Url(format!("http://{text}"))
        } else {
            Self::Socket(text.into())
        };
        let base = base_url(&address)?;
        // A remote host needs an explicit scheme, because that decides whether the key is sent unencrypted.
        if is_place && !is_loopback(&base) {
            let message =
                "invalid address for the daemon: expected `https://` or `http://` before `HOST:PORT`";
            return Err(message.to_owned());
        }
        Ok(address)
    }
}

/// A client of one daemon, with one API key. Clones share their connections.
#[derive(Clone)]
pub struct DaemonClient {
    transport: DaemonTransport,
}

impl DaemonClient {
    /// Creates a client without connecting. A socket needs no key.
    pub fn new(address: &Address, key: Option<&str>) -> Result<Self, UserError> {
        let transport = DaemonTransport::new(address, key)?;
        Ok(Self { transport })
    }

    /// Checks that the address responds within 10 seconds. Any response counts, even one that rejects the key.
    pub async fn ping(&self) -> Result<(), UserError> {
        let asking = self.transport.request(Method::GET, "/v1").send();
        match tokio::time::timeout(PING_TIMEOUT, asking).await {
            Ok(answer) => answer
                .map(drop)
                .map_err(|error| self.transport.connection_error(&error)),
            Err(_) => Err(self.transport.unavailable_error("the request timed out")),
        }
    }

    /// Creates a link that signs a browser in to the console once.
    pub async fn console_link(&self) -> Result<String, UserError> {
        self.transport
            .fetch_json(self.transport.request(Method::POST, "/console/links"))
            .await
    }

    /// Returns the services that the API key may use. If the key has access to all tenants, `tenant` restricts them to one.
    pub fn services(&self, tenant: Option<TenantId>) -> CallerServices {
        let exchange = self.transport.for_tenant(tenant);
        let jobs = Arc::new(JobsClient(exchange.clone()));
        let knowledge = Arc::new(KnowledgeClient(exchange.clone()));
        let operations = Arc::new(OperationsClient(exchange.clone()));
        CallerServices {
            holds: Arc::clone(&operations) as _,
            tenants: Arc::clone(&operations) as _,
            fleet: Arc::clone(&operations) as _,
            upkeep: operations,
            jobs: Arc::clone(&jobs) as _,
            control: jobs,
            knowledge: Arc::clone(&knowledge) as _,
            teaching: knowledge,
            uploads: Arc::new(UploadsClient(exchange.clone())),
            bundles: Arc::new(BundlesClient(exchange.clone())),
            rollouts: Arc::new(BundlesClient(exchange.clone())),
            keys: Arc::new(KeysClient(exchange)),
            private_paths: Arc::default(),
        }
    }
}

#[cfg(test)]
mod tests;
