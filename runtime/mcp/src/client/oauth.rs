//! OAuth tokens for one tenant and server. rmcp implements the protocol; this module stores the tokens in the control
//! store.
//!
//! A refresh token may be valid only once, and reusing it can revoke the login. A process therefore leases the
//! login's row before it renews the tokens, and other processes wait for the result.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::mcp::McpOAuth;
use reqwest::Url;
use rmcp::transport::auth::{
    AuthError, AuthorizationManager, ClientCredentialsConfig, CredentialStore as _, InMemoryCredentialStore,
    OAuthClientConfig, StoredCredentials,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use self::requests::OAuthRequests;
use super::ClientDependencies;

mod requests;

/// The timeout of a token renewal. Its lease lasts twice as long, to allow for clock skew.
pub(super) const RENEWAL_SECONDS: u64 = 30;

/// The interval at which a process checks whether another one has renewed a token.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Opens the store for OAuth tokens. It may block.
pub type OpenControlStore = Arc<dyn Fn() -> Result<Arc<dyn ControlStore>, String> + Send + Sync>;

/// The serialized form of a login in the control store.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Login {
    pub(super) credentials: Option<StoredCredentials>,
    /// The secret of the client that was registered during the login, if any.
    pub(super) client_secret: Option<String>,
    /// The server's `WWW-Authenticate` header, which leads to its authorization server.
    pub(super) challenge: Option<String>,
    /// Scopes that the server has demanded since the login.
    pub(super) missing_scopes: Vec<String>,
    /// The expiry of the renewal lease, in seconds since the Unix epoch.
    pub(super) leased_until: u64,
}

/// Supplies the tokens of one connection.
pub(super) struct Authorizer {
    pub(super) tenant: TenantId,
    /// The server's URL as configured, which identifies it to the authorization server.
    resource: Url,
    pub(super) settings: McpOAuth,
    ports: ClientDependencies,
    /// Set while there is no login, so that requests to a server that needs none do not read the store.
    is_anonymous: AtomicBool,
    /// The token that was sent last.
    token: Mutex<Option<String>>,
}

impl Login {
    /// Returns the access token, unless it is about to expire.
    fn fresh_token(&self) -> Option<String> {
        let credentials = self.credentials.as_ref()?;
        let response = json!(credentials.token_response);
        let lifetime = response["expires_in"].as_u64().unwrap_or(u64::MAX);
        let age = now_seconds().saturating_sub(credentials.token_received_at?);
        let is_fresh = age <= lifetime - RENEWAL_SECONDS.min(lifetime / 2);
        response["access_token"]
            .as_str()
            .filter(|_| is_fresh)
            .map(str::to_owned)
    }
}

impl Authorizer {
    /// Creates an authorizer. The variables in `settings` must already be expanded.
    pub(super) fn new(
        ports: &ClientDependencies,
        tenant: &TenantId,
        resource: Url,
        settings: McpOAuth,
    ) -> Self {
        Self {
            tenant: tenant.clone(),
            resource,
            settings,
            ports: ports.clone(),
            is_anonymous: AtomicBool::default(),
            token: Mutex::default(),
        }
    }

    /// Returns the token for a request, if there is a login.
    pub(super) async fn token(self: &Arc<Self>) -> Result<Option<String>, AuthError> {
        if self.is_anonymous.load(Ordering::Relaxed) {
            return Ok(None);
        }
        match self.token_except(None, None).await {
            // A server that needs no login must work without the store. Any other server responds with 401,
            // and the error is reported then.
            Err(AuthError::CredentialStoreError(_)) if self.last_token().is_none() => {
                self.is_anonymous.store(true, Ordering::Relaxed);
                Ok(None)
            }
            token => token,
        }
    }

    /// Returns an unexpired token other than `rejected`, and renews the login if necessary. `challenge` is the
    /// `WWW-Authenticate` header with which the server rejected that token.
    pub(super) async fn token_except(
        self: &Arc<Self>,
        rejected: Option<&str>,
        challenge: Option<&str>,
    ) -> Result<Option<String>, AuthError> {
        let token = loop {
            let (version, mut login) = self.load().await?;
            let token = login
                .fresh_token()
                .filter(|token| Some(token.as_str()) != rejected);
            if token.is_some() || login.credentials.is_none() && !self.settings.client_credentials {
                break token;
            }
            if login.leased_until > now_seconds() {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            login.challenge = challenge
                .filter(|text| text.contains("resource_metadata"))
                .map(str::to_owned)
                .or(login.challenge);
            login.leased_until = now_seconds() + 2 * RENEWAL_SECONDS;
            // Renew in a separate task, so that a cancelled call cannot lose the new refresh token.
            let renewing = tokio::runtime::Handle::current().spawn(Arc::clone(self).renew(version, login));
            if let Some(renewed) = renewing.await.map_err(store_error)?? {
                break renewed.fresh_token();
            }
        };
        self.is_anonymous.store(token.is_none(), Ordering::Relaxed);
        self.token
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone_from(&token);
        Ok(token)
    }

    pub(super) fn last_token(&self) -> Option<String> {
        self.token.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Takes the lease, gets new tokens and stores them. Returns `None` if the row has changed meanwhile.
    async fn renew(self: Arc<Self>, version: u64, mut login: Login) -> Result<Option<Login>, AuthError> {
        if !self.save(version, &login).await? {
            return Ok(None);
        }
        let renewed = tokio::time::timeout(Duration::from_secs(RENEWAL_SECONDS), self.exchange(&login)).await;
        let renewed = renewed.unwrap_or_else(|_| Err(AuthError::TokenRefreshFailed("timed out".to_owned())));
        if let Ok(credentials) = &renewed {
            login.credentials.clone_from(credentials);
        }
        login.leased_until = 0;
        let is_saved = self.save(version + 1, &login).await?;
        renewed.map(|_| is_saved.then_some(login))
    }

    async fn exchange(&self, login: &Login) -> Result<Option<StoredCredentials>, AuthError> {
        let (mut manager, store) = self.discover(login.challenge.as_deref()).await?;
        if let Some(credentials) = login
            .credentials
            .as_ref()
            .filter(|_| !self.settings.client_credentials)
        {
            let mut client = OAuthClientConfig::new(&credentials.client_id, self.resource.as_str());
            client.client_secret = login
                .client_secret
                .clone()
                .or_else(|| self.settings.client_secret.clone());
            manager.configure_client(client)?;
            store.save(credentials.clone()).await?;
            manager.refresh_token().await?;
        } else {
            let mut scopes = self.scopes(&manager, login).await;
            scopes.retain(|scope| scope != "offline_access");
            let client = ClientCredentialsConfig::ClientSecret {
                client_id: self.settings.client_id.clone().unwrap_or_default(),
                client_secret: self.settings.client_secret.clone().unwrap_or_default(),
                scopes,
                resource: Some(self.resource.to_string()),
            };
            manager.configure_client_credentials(&client)?;
            manager.exchange_client_credentials(&client).await?;
        }
        store.load().await
    }

    /// Discovers the authorization server. Returns rmcp's client for it, and the store in which that client puts new
    /// tokens.
    pub(super) async fn discover(
        &self,
        challenge: Option<&str>,
    ) -> Result<(AuthorizationManager, InMemoryCredentialStore), AuthError> {
        let requests = OAuthRequests::new(&self.ports, &self.resource).map_err(AuthError::InternalError)?;
        let mut manager =
            AuthorizationManager::new_with_oauth_http_client(self.resource.clone(), Arc::new(requests))
                .await?;
        if let Some(issuer) = &self.settings.issuer {
            manager.set_expected_issuer(issuer)?;
        }
        // Some providers have their login page on another origin and send no `iss`. Rejecting them would not stop a hostile
        // server, which can redirect there from its own origin. A server that advertises `iss` must still send it.
        manager.set_allow_missing_response_issuer(true);
        let store = InMemoryCredentialStore::new();
        manager.set_credential_store(store.clone());
        let found = manager.resolve_metadata_from_challenge(challenge).await?;
        manager.set_metadata(found.metadata);
        Ok((manager, store))
    }

    /// Returns the configured scopes. If none are configured, returns those that the server advertises or has demanded.
    pub(super) async fn scopes(&self, manager: &AuthorizationManager, login: &Login) -> Vec<String> {
        let mut scopes = match &self.settings.scopes {
            Some(scopes) => scopes.split_whitespace().map(str::to_owned).collect(),
            None => [
                manager.select_initial_scopes(&[]).await,
                login.missing_scopes.clone(),
            ]
            .concat(),
        };
        scopes.sort_unstable();
        scopes.dedup();
        scopes
    }

    /// Records scopes that the server demands, so that the next token request includes them.
    pub(super) async fn add_missing_scopes(&self, scopes: &str) -> Result<(), AuthError> {
        let (version, mut login) = self.load().await?;
        // Skip the write during a renewal, because it would end the lease. The next rejected call tries again.
        if version > 0 && login.leased_until <= now_seconds() {
            login
                .missing_scopes
                .extend(scopes.split_whitespace().map(str::to_owned));
            login.missing_scopes.sort_unstable();
            login.missing_scopes.dedup();
            login.credentials.take_if(|_| self.settings.client_credentials);
            self.save(version, &login).await?;
        }
        Ok(())
    }

    /// Returns the name of the control store row that holds the login. With client credentials, the name
    /// depends on the client's secret, so only a bundle that has the secret can find the tokens.
    pub(super) fn row_name(&self) -> String {
        let client = self.settings.client_credentials.then_some(&self.settings);
        format!(
            "{}/{}",
            self.tenant,
            Digest::of(json!([self.resource.as_str(), client]).to_string().as_bytes())
        )
    }

    pub(super) fn row(&self, version: u64, login: &Login) -> ControlRow {
        ControlRow {
            name: self.row_name(),
            version,
            value: json!(login).to_string().into_bytes(),
        }
    }

    pub(super) async fn control(&self) -> Result<Arc<dyn ControlStore>, AuthError> {
        let open = Arc::clone(&self.ports.control);
        tokio::task::spawn_blocking(move || open())
            .await
            .map_err(store_error)?
            .map_err(store_error)
    }

    pub(super) async fn load(&self) -> Result<(u64, Login), AuthError> {
        let row = self
            .control()
            .await?
            .get(ControlSpace::McpLogins, self.row_name())
            .await;
        // An unreadable login counts as empty, so that a new one can replace it.
        let decode = |row: ControlRow| {
            (
                row.version,
                serde_json::from_slice(&row.value).unwrap_or_default(),
            )
        };
        Ok(row.map_err(store_error)?.map_or_default(decode))
    }

    async fn save(&self, version: u64, login: &Login) -> Result<bool, AuthError> {
        self.control()
            .await?
            .swap(ControlSpace::McpLogins, self.row(version, login))
            .await
            .map_err(store_error)
    }
}

fn now_seconds() -> u64 {
    SystemClock::new().now().0 / 1000
}

pub(super) fn store_error(error: impl std::fmt::Display) -> AuthError {
    AuthError::CredentialStoreError(error.to_string())
}
