//! A person's login to a server: the authorization code flow, with a redirect to this machine.

use std::sync::Arc;

use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_contracts::ports::control::{ControlChange, ControlSpace};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::mcp::{McpServer, McpTransport};
use anthill_contracts::ports::operations::AuditEntry;
use anthill_contracts::ports::program::ProgramFiles;
use futures::stream::{FuturesUnordered, StreamExt as _};
use reqwest::Url;
use reqwest::header::{ACCEPT, WWW_AUTHENTICATE};
use rmcp::transport::auth::{
    AuthError, AuthorizationRequest, AuthorizationSession, CredentialStore as _, InMemoryCredentialStore,
};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::Client;
use super::calls::describe;
use super::http::root_cause;
use super::launch::{LaunchedServer, launch};
use super::oauth::{Authorizer, Login, RENEWAL_SECONDS, store_error};

/// Maximum number of bytes that are read from a browser's request.
const REQUEST_BYTES_MAX: u64 = 64 * 1024;

/// A login that waits for the user.
pub struct PendingLogin {
    authorizer: Arc<Authorizer>,
    name: String,
    session: AuthorizationSession,
    store: InMemoryCredentialStore,
    login: Login,
    listener: TcpListener,
}

impl Client {
    /// Starts a tenant's login to a server.
    pub async fn login(&self, server: &McpServer, tenant: &TenantId) -> Result<PendingLogin, String> {
        let (authorizer, probe) = self.authorizer(server, tenant)?;
        if authorizer.settings.client_credentials {
            return Err("it uses `clientCredentials`, which need no login".to_owned());
        }
        let response = probe
            .send()
            .await
            .map_err(|error| root_cause(&error.without_url()))?;
        let challenge = response
            .headers()
            .get(WWW_AUTHENTICATE)
            .and_then(|value| value.to_str().ok());
        let port = authorizer.settings.callback_port.unwrap_or(0);
        let listener = TcpListener::bind(("127.0.0.1", port)).await;
        let listener =
            listener.map_err(|error| format!("cannot listen on its `callbackPort` {port}: {error}"))?;
        PendingLogin::start(authorizer, &server.name, challenge, listener).await.map_err(|error| match error {
            AuthError::RegistrationFailed(_) if response.status().is_success() => "the server does not require a login".to_owned(),
            AuthError::RegistrationFailed(ref why) if !why.contains("scope") => format!("{error}; register a client with its provider and set `oauth.clientId`, or send a token in `headers`"),
            _ => root_cause(&error),
        })
    }

    /// Deletes a tenant's tokens for a server. Returns whether it had any.
    pub async fn logout(&self, server: &McpServer, tenant: &TenantId) -> Result<bool, String> {
        self.authorizer(server, tenant)?
            .0
            .replace_login(&server.name, None)
            .await
            .map_err(|error| root_cause(&error))
    }

    /// Returns a server's authorizer and a probe request. The probe has no token, so the server responds with its challenge.
    fn authorizer(
        &self,
        server: &McpServer,
        tenant: &TenantId,
    ) -> Result<(Arc<Authorizer>, reqwest::RequestBuilder), String> {
        let is_remote = matches!(server.transport, McpTransport::Http { .. });
        let launched = is_remote.then(|| launch(&self.ports, server, &ProgramFiles::default(), tenant));
        let Some((LaunchedServer::Endpoint(client, config, Some(authorizer)), _)) =
            launched.transpose().map_err(describe)?
        else {
            return Err("OAuth needs a server with a `url` and without an `Authorization` header".to_owned());
        };
        let probe = client
            .post(&*config.uri)
            .headers(config.custom_headers.into_iter().collect())
            .header(ACCEPT, "application/json, text/event-stream")
            .json(&json!({ "jsonrpc": "2.0", "id": 0, "method": "tools/list" }))
            .timeout(std::time::Duration::from_secs(RENEWAL_SECONDS));
        Ok((authorizer, probe))
    }
}

impl PendingLogin {
    async fn start(
        authorizer: Arc<Authorizer>,
        name: &str,
        challenge: Option<&str>,
        listener: TcpListener,
    ) -> Result<Self, AuthError> {
        let mut login = Login {
            challenge: challenge.map(str::to_owned),
            missing_scopes: authorizer.load().await?.1.missing_scopes,
            ..Login::default()
        };
        let (mut manager, store) = authorizer.discover(challenge).await?;
        let port = listener
            .local_addr()
            .map_err(|error| AuthError::InternalError(error.to_string()))?
            .port();
        let mut request = AuthorizationRequest::new(format!("http://localhost:{port}/callback"))
            .with_initial_scope_selection();
        request.scopes = authorizer.scopes(&manager, &login).await;
        request.client_id.clone_from(&authorizer.settings.client_id);
        request
            .client_secret
            .clone_from(&authorizer.settings.client_secret);
        // Register the client here. `AuthorizationSession` could do it, but would not reveal the client
        // secret that a refresh needs.
        if request.client_id.is_none() {
            let scopes: Vec<&str> = request.scopes.iter().map(String::as_str).collect();
            let client = manager
                .register_client("anthill", &request.redirect_uri, &scopes)
                .await?;
            login.client_secret.clone_from(&client.client_secret);
            request.client_id = Some(client.client_id);
            request.client_secret = client.client_secret;
        }
        let mut session = AuthorizationSession::new(manager, request)
            .await
            .map_err(|(_, error)| error)?;
        request_offline_access(&mut session.auth_url);
        Ok(Self {
            authorizer,
            name: name.to_owned(),
            session,
            store,
            login,
            listener,
        })
    }

    /// Returns the URL that the person has to open.
    pub fn url(&self) -> &str {
        &self.session.auth_url
    }

    /// Whether `address` is the redirect that ends this login, judging by its `state` parameter.
    pub fn is_redirect(&self, address: &str) -> bool {
        query_parameter(address, "state") == query_parameter(self.url(), "state")
    }

    /// Waits until a browser on this machine is redirected back, and returns the URL that it requested.
    pub async fn redirect(&self) -> String {
        // Serve connections concurrently, because browsers also open some that they never use.
        let mut requests = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = self.listener.accept() => requests.extend(accepted.map(|(stream, _)| self.respond(stream))),
                Some(address) = requests.next() => if let Some(address) = address { return address },
            }
        }
    }

    async fn respond(&self, mut stream: TcpStream) -> Option<String> {
        let mut lines = BufReader::new((&mut stream).take(REQUEST_BYTES_MAX)).lines();
        let address = format!(
            "http://localhost{}",
            lines.next_line().await.ok()??.split(' ').nth(1)?
        );
        while !lines.next_line().await.ok()??.is_empty() {}
        let is_awaited = self.is_redirect(&address);
        let status = if is_awaited { "200 OK" } else { "404 Not Found" };
        let response = format!(
            "HTTP/1.0 {status}\r\ncontent-type: text/plain\r\n\r\nYou can close this page and return to the terminal.\n"
        );
        // The login succeeds even if the page is not delivered.
        let _ = stream.write_all(response.as_bytes()).await;
        is_awaited.then_some(address)
    }

    /// Exchanges the code in the redirect URL for tokens, and stores them.
    pub async fn finish(mut self, address: &str) -> Result<(), String> {
        if let Some(error) =
            query_parameter(address, "error_description").or_else(|| query_parameter(address, "error"))
        {
            return Err(format!("the authorization server refused: {error}"));
        }
        let finishing = async {
            self.session.handle_callback_url(address).await?;
            self.login.credentials = self.store.load().await?;
            self.authorizer.replace_login(&self.name, Some(&self.login)).await
        };
        finishing.await.map(drop).map_err(|error| match error {
            AuthError::AuthorizationServerMissingIssuer { .. } => {
                "the redirect does not name its issuer: log in again, and copy the whole address".to_owned()
            }
            other => root_cause(&other),
        })
    }
}

impl Authorizer {
    /// Stores or deletes the login, with an entry in the audit log. Returns whether anything has changed.
    async fn replace_login(&self, server: &str, login: Option<&Login>) -> Result<bool, AuthError> {
        let caller = Caller {
            tenant: Some(self.tenant.clone()),
            ..Caller::owner()
        };
        loop {
            let (version, _) = self.load().await?;
            let (command, change) = match login {
                Some(login) => (
                    "mcp login",
                    ControlChange::Swap(ControlSpace::McpLogins, self.row(version, login)),
                ),
                None if version == 0 => return Ok(false),
                None => (
                    "mcp logout",
                    ControlChange::Remove(ControlSpace::McpLogins, self.row_name(), version),
                ),
            };
            let entry = AuditEntry::new(
                (&caller, SystemClock::new().now()),
                command,
                server,
                AuditEntry::DONE,
            );
            if self
                .control()
                .await?
                .record(entry, Some(change))
                .await
                .map_err(store_error)?
            {
                return Ok(true);
            }
        }
    }
}

/// Adds the parameters without which Google issues no refresh token. Other servers' URLs are left unchanged.
fn request_offline_access(address: &mut String) {
    if !Url::parse(address).is_ok_and(|url| url.host_str() == Some("accounts.google.com")) {
        return;
    }
    for (name, value) in [("access_type", "offline"), ("prompt", "consent")] {
        if query_parameter(address, name).is_none() {
            address.extend(["&", name, "=", value]);
        }
    }
}

fn query_parameter(address: &str, name: &str) -> Option<String> {
    Some(
        Url::parse(address)
            .ok()?
            .query_pairs()
            .find(|(key, _)| key == name)?
            .1
            .into_owned(),
    )
}

#[cfg(test)]
mod tests {
    //! Tests of the authorization URL.

    use super::request_offline_access;

    #[test]
    fn only_google_is_asked_for_offline_access() {
        for (original, added) in [
            (
                "https://accounts.google.com/o/oauth2/v2/auth?state=s",
                "&access_type=offline&prompt=consent",
            ),
            (
                "https://accounts.google.com/o/oauth2/v2/auth?prompt=none",
                "&access_type=offline",
            ),
            ("https://login.example/authorize?state=s", ""),
        ] {
            let mut address = original.to_owned();
            request_offline_access(&mut address);
            assert_eq!(address, format!("{original}{added}"));
        }
    }
}
