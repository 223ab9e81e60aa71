//! Turns the definition of a server into a process or an endpoint, with its variables expanded.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::mcp::{McpOAuth, McpServer, McpTransport};
use anthill_contracts::ports::program::{Process, ProgramFiles};
use anthill_contracts::ports::tool::WriteOutcome;
use anthill_contracts::secret::SecretRef;
use anthill_text::redact::is_secret;
use anthill_text::variables;
use reqwest::Url;
use reqwest::header::{AUTHORIZATION, HeaderName, HeaderValue};
use rmcp::transport::streamable_http_client::StreamableHttpClientTransportConfig;

use super::address::parse_endpoint;
use super::oauth::Authorizer;
use super::{ClientDependencies, Package};

/// Maximum number of requests in flight to one HTTP server.
const REQUESTS_MAX: usize = 256;

/// Maximum size of one response of an HTTP server.
const RESPONSE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A server that is ready for the handshake.
pub(super) enum LaunchedServer {
    Process(Box<dyn Process>),
    Endpoint(
        reqwest::Client,
        Box<StreamableHttpClientTransportConfig>,
        Option<Arc<Authorizer>>,
    ),
}

impl LaunchedServer {
    pub(super) fn authorizer(&self) -> Option<Arc<Authorizer>> {
        match self {
            Self::Process(_) => None,
            Self::Endpoint(.., authorizer) => authorizer.clone(),
        }
    }
}

/// Expands variables, and remembers their values as secrets.
struct VariableExpander<'a> {
    ports: &'a ClientDependencies,
    server: &'a McpServer,
    secrets: Vec<(String, String)>,
}

impl<'a> VariableExpander<'a> {
    const fn new(ports: &'a ClientDependencies, server: &'a McpServer) -> Self {
        Self {
            ports,
            server,
            secrets: Vec::new(),
        }
    }

    fn expand(&mut self, template: &str) -> Result<String, WriteOutcome> {
        let expanded = variables::expand(template, |name, default| {
            match (
                self.ports.vault.value(&SecretRef::Variable(name.to_owned())),
                default,
            ) {
                (Ok(value), _) => {
                    // An absolute path is not redacted unless it looks like a secret, because an agent has to use the
                    // paths that it is shown.
                    if !value.starts_with('/') || is_secret(name, &value) {
                        self.secrets.push((name.to_owned(), value.clone()));
                    }
                    Ok(value)
                }
                (Err(_), Some(default)) => Ok(default.to_owned()),
                (Err(_), None) => Err(format!("needs the environment variable `{name}`: set it")),
            }
        });
        expanded.map_err(|problem| blocked(self.server, ReasonCode::SecretMissing, &problem))
    }

    fn expand_list(&mut self, templates: &[String]) -> Result<Vec<String>, WriteOutcome> {
        templates.iter().map(|template| self.expand(template)).collect()
    }

    fn expand_map(
        &mut self,
        templates: &BTreeMap<String, String>,
    ) -> Result<Vec<(String, String)>, WriteOutcome> {
        let mut values = Vec::new();
        for (name, template) in templates {
            let value = self.expand(template)?;
            if is_secret(name, &value) {
                // The token of `Bearer TOKEN` may be echoed without its prefix.
                let last = value.rsplit(' ').next().unwrap_or_default();
                self.secrets.push((name.clone(), last.to_owned()));
            }
            values.push((name.clone(), value));
        }
        Ok(values)
    }

    fn expand_oauth(&mut self) -> Result<McpOAuth, WriteOutcome> {
        let mut oauth = self.server.oauth.as_deref().cloned().unwrap_or_default();
        for text in oauth.client_id.iter_mut().chain(&mut oauth.client_secret) {
            *text = self.expand(text)?;
        }
        Ok(oauth)
    }

    fn package(&self, argv: &[String]) -> Result<Option<Package>, WriteOutcome> {
        let package = Package::parse(argv, &self.ports.packages);
        package.map_err(|problem| blocked(self.server, ReasonCode::ProgramFailed, &problem))
    }
}

/// Returns the package that a server's command would download.
pub(super) fn package(
    ports: &ClientDependencies,
    server: &McpServer,
) -> Result<Option<Package>, WriteOutcome> {
    let McpTransport::Stdio { program, .. } = &server.transport else {
        return Ok(None);
    };
    let mut expander = VariableExpander::new(ports, server);
    // Tolerate unset variables, because an installation does not need the secrets in the server's own
    // arguments.
    let argv = program
        .argv
        .iter()
        .map(|word| expander.expand(word).unwrap_or_else(|_| word.clone()));
    let argv: Vec<String> = argv.collect();
    expander.package(&argv)
}

/// Starts a stdio server, or prepares the requests to an HTTP server. Also returns its secrets. Blocks on the disk.
pub(super) fn launch(
    ports: &ClientDependencies,
    server: &McpServer,
    files: &ProgramFiles,
    tenant: &TenantId,
) -> Result<(LaunchedServer, Vec<(String, String)>), WriteOutcome> {
    let mut expander = VariableExpander::new(ports, server);
    let unusable = |problem: String| blocked(server, ReasonCode::ProgramFailed, &problem);
    let launched =
        match &server.transport {
            McpTransport::Stdio { program, env } => {
                let mut program = program.clone();
                program.argv = expander.expand_list(&program.argv)?;
                if let Some(package) = expander.package(&program.argv)? {
                    program.argv = package.command().map_err(unusable)?;
                    program.may.read.push(package.folder);
                }
                let variables = expander
                    .expand_map(env)?
                    .into_iter()
                    .map(|(name, value)| (name.into(), value));
                let started = ports.programs.start(&program, files, &variables.collect());
                LaunchedServer::Process(started.map_err(|failure| {
                    let problem = format!(
                        "failed: {}. A change to `.mcp.json` applies only to new jobs",
                        failure.detail
                    );
                    blocked(server, failure.reason, &problem)
                })?)
            }
            McpTransport::Http { url, headers } => {
                let written = expander.expand(url)?;
                let url = parse_endpoint(&written, &ports.network).map_err(unusable)?;
                let mut sent = HashMap::new();
                for (name, value) in expander.expand_map(headers)? {
                    let header = HeaderName::try_from(&name)
                        .ok()
                        .zip(HeaderValue::try_from(value).ok());
                    let invalid = || {
                        unusable(format!(
                            "has an invalid header `{name}`: expected one line of text"
                        ))
                    };
                    let (name, mut value) = header.ok_or_else(invalid)?;
                    value.set_sensitive(true);
                    sent.insert(name, value);
                }
                let authorizer =
                    match Url::parse(&written) {
                        Ok(resource) if !sent.contains_key(&AUTHORIZATION) => Some(Arc::new(
                            Authorizer::new(ports, tenant, resource, expander.expand_oauth()?),
                        )),
                        _ => None,
                    };
                let config = StreamableHttpClientTransportConfig::with_uri(url.as_str())
                    .custom_headers(sent)
                    .max_concurrent_requests(REQUESTS_MAX)
                    .max_json_response_size(RESPONSE_BYTES_MAX)
                    .max_sse_event_size(RESPONSE_BYTES_MAX)
                    // Reinitializing would send the call again.
                    .reinit_on_expired_session(false);
                LaunchedServer::Endpoint(
                    (ports.http)(&ports.network, Some(super::http::redirect_policy()))
                        .map_err(|why| unusable(format!("cannot be reached: {why}")))?,
                    Box::new(config),
                    authorizer,
                )
            }
        };
    Ok((launched, expander.secrets))
}

/// Returns the outcome for a problem that a person has to fix.
pub(super) fn blocked(server: &McpServer, reason: ReasonCode, problem: &str) -> WriteOutcome {
    WriteOutcome::Blocked(AgentFailure {
        reason,
        detail: format!("the MCP server `{}` {problem}", server.name),
        concerns_job: true,
    })
}
