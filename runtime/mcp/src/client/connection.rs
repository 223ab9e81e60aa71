//! One connection to a server: the handshake of either protocol revision, and its list of tools.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_contracts::ports::mcp::{ListedTool, McpServer};
use anthill_contracts::ports::program::ProgramFiles;
use anthill_contracts::ports::tool::{WriteOutcome, canonical_json};
use anthill_text::redact::{Redactor, is_secret};
use rmcp::model::{
    ClientCapabilities, ClientConfig, ErrorCode, Implementation, PaginatedRequestParams,
    ProgressNotificationParam, ProtocolVersion,
};
use rmcp::service::{
    ClientCacheConfig, ClientInitializeError, ClientLifecycleMode, ClientServiceExt as _,
    NotificationContext, RunningService,
};
use rmcp::transport::StreamableHttpClientTransport;
use rmcp::{ClientHandler, Peer, RoleClient};
use serde_json::{Value, json};

use super::ClientDependencies;
use super::http::{McpRejection, SessionClient, classify_rejection, root_cause};
use super::launch::{LaunchedServer, blocked, launch};
use super::oauth::Authorizer;
use super::pipes::{Pipes, Symptom};

/// The handshake timeout, unless the server's `silence_seconds_max` is longer. It includes ten seconds for an older
/// server that ignores the current revision's handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_mins(1);

/// The time for which read-only calls trust a cached tool list. The list must expire because the current
/// protocol revision sends no unsolicited change notifications.
const LIST_AGE_MAX: Duration = Duration::from_mins(1);

/// Maximum number of pages and bytes in a tool list.
const PAGES_MAX: usize = 100;
const LIST_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The [`fingerprint`] of each tool of a server, by name.
pub(super) type ToolFingerprints = Arc<BTreeMap<String, Digest>>;

/// Returns a digest of a tool's description and argument schema, which the model sees.
pub(super) fn fingerprint(description: &str, arguments: &Value) -> Digest {
    Digest::of_parts([description.as_bytes(), canonical_json(arguments).as_bytes()])
}

/// An open connection. Dropping it ends a stdio server.
pub(super) struct McpConnection {
    service: RunningService<RoleClient, McpClientHandler>,
    pub(super) reporter: FailureReporter,
    pub(super) silence_max: Duration,
    /// Redacts only credentials from the tool list. Other variables differ between machines, so the list must
    /// not depend on them.
    credentials: Redactor,
    clock: SystemClock,
    /// The latest list, and when it was requested.
    tools: Mutex<Option<(Duration, ToolFingerprints)>>,
    /// Whether the server may remember earlier calls. True for a stdio server, and for an HTTP server that has
    /// issued a session id.
    has_session: Arc<AtomicBool>,
}

/// Describes a server's failures, and redacts the secrets that it was given.
#[derive(Clone)]
pub(super) struct FailureReporter {
    server: Arc<McpServer>,
    symptom: Symptom,
    redactor: Arc<Redactor>,
    authorizer: Option<Arc<Authorizer>>,
}

impl FailureReporter {
    pub(super) fn redact(&self, text: &str) -> String {
        let text = self.redactor.redact(text);
        let token = self
            .authorizer
            .as_ref()
            .and_then(|authorizer| authorizer.last_token());
        Redactor::new(token.as_deref().map(|token| ("TOKEN", token)))
            .redact(&text)
            .into_owned()
    }

    /// Describes a failure, adding a stdio server's last exit or stray output.
    pub(super) fn describe_failure(&self, what: &str) -> String {
        let symptom = self.symptom.get().map(|symptom| format!("; {symptom}"));
        self.redact(&format!(
            "the MCP server `{}` {what}{}",
            self.server.name,
            symptom.unwrap_or_default()
        ))
    }

    /// Converts a request's error into an outcome. If the error is not a known rejection, `otherwise` builds
    /// the outcome from its description.
    pub(super) fn error_outcome(
        &self,
        what: &str,
        error: &(dyn Error + 'static),
        otherwise: fn(String) -> WriteOutcome,
    ) -> WriteOutcome {
        let detail = self.describe_error(what, error);
        match classify_rejection(error) {
            Some(McpRejection::Later(wait)) => WriteOutcome::Later { detail, wait },
            Some(McpRejection::SessionEnded) => WriteOutcome::NotSent(detail),
            Some(McpRejection::Unauthorized(cause)) => self.unauthorized(cause.as_deref()),
            Some(McpRejection::Final) => WriteOutcome::NoEffect(detail),
            None => otherwise(detail),
        }
    }

    fn unauthorized(&self, cause: Option<&str>) -> WriteOutcome {
        let cause = cause.map_or_default(|cause| format!(" ({})", self.redact(cause)));
        let problem = match &self.authorizer {
            None => {
                "rejected the credentials: send a valid token in `headers`, as in `Bearer ${NAME}`".to_owned()
            }
            Some(authorizer) if authorizer.settings.client_credentials => {
                format!("rejected the credentials{cause}: check its `oauth` in `.mcp.json`")
            }
            Some(authorizer) => {
                let tenant = &authorizer.tenant;
                let flag = if *tenant == TenantId::default() {
                    String::new()
                } else {
                    format!(" --tenant {tenant}")
                };
                format!(
                    "needs credentials{cause}: run `anthill mcp login {} BUNDLE{flag}` with this data directory, or send a token in `headers`",
                    self.server.name
                )
            }
        };
        blocked(&self.server, ReasonCode::SecretMissing, &problem)
    }

    /// Describes an error of the protocol or the transport.
    fn describe_error(&self, what: &str, error: &(dyn Error + 'static)) -> String {
        if self
            .symptom
            .get()
            .is_some_and(|symptom| !symptom.starts_with("it printed"))
        {
            return self.describe_failure(what);
        }
        self.describe_failure(&format!("{what}: {}", root_cause(error)))
    }
}

struct McpClientHandler {
    reporter: FailureReporter,
    is_list_stale: AtomicBool,
}

impl ClientHandler for McpClientHandler {
    fn get_info(&self) -> ClientConfig {
        let capabilities: Result<ClientCapabilities, _> =
            serde_json::from_value(json!({ "elicitation": { "form": {} } }));
        let client = Implementation::new("anthill", env!("CARGO_PKG_VERSION"));
        ClientConfig::new(capabilities.unwrap_or_default(), client)
            .with_protocol_version(ProtocolVersion::V_2025_11_25)
    }

    async fn on_progress(&self, report: ProgressNotificationParam, _: NotificationContext<RoleClient>) {
        let server = &self.reporter.server.name;
        let text = report.message.map(|text| self.reporter.redact(&text));
        tracing::debug!(
            server,
            progress = report.progress,
            total = report.total,
            text,
            "an MCP call made progress"
        );
    }

    async fn on_tool_list_changed(&self, _: NotificationContext<RoleClient>) {
        self.is_list_stale.store(true, Ordering::Relaxed);
    }
}

impl McpConnection {
    pub(super) async fn open(
        ports: &ClientDependencies,
        server: &McpServer,
        files: &Arc<ProgramFiles>,
        tenant: &TenantId,
    ) -> Result<Self, WriteOutcome> {
        let lifecycle = ClientLifecycleMode::Auto {
            preferred_versions: vec![ProtocolVersion::V_2026_07_28],
            legacy_version: None,
        };
        Self::open_with(ports, server, files, tenant, lifecycle).await
    }

    async fn open_with(
        ports: &ClientDependencies,
        server: &McpServer,
        files: &Arc<ProgramFiles>,
        tenant: &TenantId,
        lifecycle: ClientLifecycleMode,
    ) -> Result<Self, WriteOutcome> {
        let given = (ports.clone(), server.clone(), Arc::clone(files), tenant.clone());
        let launching = tokio::task::spawn_blocking(move || launch(&given.0, &given.1, &given.2, &given.3));
        let (launched, secrets) = launching
            .await
            .map_err(|error| WriteOutcome::NotSent(error.to_string()))??;
        let secrets = secrets
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        let reporter = FailureReporter {
            server: Arc::new(server.clone()),
            symptom: Symptom::default(),
            authorizer: launched.authorizer(),
            redactor: Arc::new(Redactor::new(secrets.clone())),
        };
        let handler = McpClientHandler {
            reporter: reporter.clone(),
            is_list_stale: AtomicBool::default(),
        };
        let is_first = matches!(lifecycle, ClientLifecycleMode::Auto { .. });
        let silence_max = Duration::from_secs(server.silence_seconds_max.into());
        let limit = HANDSHAKE_TIMEOUT.max(silence_max);
        let has_session = Arc::new(AtomicBool::new(matches!(launched, LaunchedServer::Process(_))));
        let handshake = async {
            match launched {
                LaunchedServer::Process(process) => {
                    let own = reporter.clone();
                    let pipes = Pipes::new(process, reporter.symptom.clone(), move |line| own.redact(line));
                    handler.serve_with_lifecycle(pipes, lifecycle).await
                }
                LaunchedServer::Endpoint(client, config, authorizer) => {
                    let has_session = Arc::clone(&has_session);
                    let client = SessionClient {
                        stream: Arc::default(),
                        client,
                        has_session,
                        authorizer,
                    };
                    let transport = StreamableHttpClientTransport::with_client(client, *config);
                    handler.serve_with_lifecycle(transport, lifecycle).await
                }
            }
        };
        let service = match tokio::time::timeout(limit, Box::pin(handshake)).await {
            Ok(Ok(service)) => service,

            Ok(Err(error)) if is_first && let Some(other) = fallback_handshake(&error) => {
                return Box::pin(Self::open_with(ports, server, files, tenant, other)).await;
            }
            Ok(Err(error)) => {
                return Err(reporter.error_outcome("is unavailable", &error, WriteOutcome::NotSent));
            }
            Err(_) => {
                let what = format!(
                    "did not start within {} s: raise its `silence_seconds_max`",
                    limit.as_secs()
                );
                return Err(WriteOutcome::NotSent(reporter.describe_failure(&what)));
            }
        };
        service
            .set_response_cache_config(ClientCacheConfig::disabled())
            .await;
        Ok(Self {
            service,
            reporter,
            silence_max,
            credentials: Redactor::new(secrets.filter(|(name, value)| is_secret(name, value))),
            clock: SystemClock::new(),
            tools: Mutex::default(),
            has_session,
        })
    }

    pub(super) fn peer(&self) -> &Peer<RoleClient> {
        self.service.peer()
    }

    pub(super) fn has_session(&self) -> bool {
        self.has_session.load(Ordering::Relaxed)
    }

    /// Makes the next call list the tools again, which also tests the connection.
    pub(super) fn invalidate_tools(&self) {
        self.service
            .service()
            .is_list_stale
            .store(true, Ordering::Relaxed);
    }

    /// Returns the server's tools, from the cache if it is recent and `must_be_new` is false.
    pub(super) async fn tools(&self, must_be_new: bool) -> Result<ToolFingerprints, WriteOutcome> {
        let lock = || self.tools.lock().unwrap_or_else(PoisonError::into_inner);
        let is_stale = self
            .service
            .service()
            .is_list_stale
            .swap(false, Ordering::Relaxed);
        if must_be_new || is_stale || self.service.is_transport_closed() {
            *lock() = None;
        }
        let now = self.clock.mono();
        if let Some((_, tools)) = lock().as_ref().filter(|(at, _)| now < *at + LIST_AGE_MAX) {
            return Ok(Arc::clone(tools));
        }
        let listed = self.list().await?.into_iter();
        let tools = listed.map(|(name, tool)| (name, fingerprint(&tool.description, &tool.arguments)));
        let tools = Arc::new(tools.collect());
        *lock() = Some((now, Arc::clone(&tools)));
        Ok(tools)
    }

    pub(super) async fn list(&self) -> Result<BTreeMap<String, ListedTool>, WriteOutcome> {
        let failed = |what| WriteOutcome::NotSent(self.reporter.describe_failure(what));
        let mut tools = BTreeMap::new();
        let mut cursor = None;
        let mut bytes = 0;
        for _ in 0..PAGES_MAX {
            let params = cursor.map(|cursor| PaginatedRequestParams::default().with_cursor(Some(cursor)));
            let page = tokio::time::timeout(self.silence_max, self.service.list_tools(params)).await;
            let page = page.map_err(|_| failed("did not list its tools in time"))?;
            let page = page.map_err(|error| {
                self.reporter
                    .error_outcome("did not list its tools", &error, WriteOutcome::NotSent)
            })?;
            for tool in page.tools {
                let schema = serde_json::to_string(&tool.input_schema).unwrap_or_default();
                let description = tool.description.unwrap_or_default();
                bytes += tool.name.len() + description.len() + schema.len();
                let listed = ListedTool {
                    description: self.credentials.redact(&description).into_owned(),
                    arguments: Arc::new(
                        serde_json::from_str(&self.credentials.redact(&schema)).unwrap_or_default(),
                    ),
                    is_read_only: tool.annotations.and_then(|hints| hints.read_only_hint) == Some(true),
                };
                tools.insert(tool.name.into_owned(), listed);
            }
            cursor = page.next_cursor;
            match cursor {
                _ if bytes > LIST_BYTES_MAX => break,
                None => return Ok(tools),
                Some(_) => {}
            }
        }
        Err(failed("lists too many tools"))
    }
}

/// After detection of the protocol revision has failed, returns the handshake to try on a new connection, if there is one.
fn fallback_handshake(error: &ClientInitializeError) -> Option<ClientLifecycleMode> {
    match error {
        // A slow server read both handshakes, and accepted the first.
        ClientInitializeError::JsonRpcError(error)
            if error.code == ErrorCode::UNSUPPORTED_PROTOCOL_VERSION =>
        {
            Some(ClientLifecycleMode::Discover {
                preferred_versions: vec![ProtocolVersion::V_2026_07_28],
            })
        }
        // An older server may respond to an unknown method with anything, or exit.
        _ => classify_rejection(error)
            .is_none()
            .then_some(ClientLifecycleMode::Initialize),
    }
}
