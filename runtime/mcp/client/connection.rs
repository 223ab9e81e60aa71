//! One connection to a server: the handshake of either protocol revision, and its list of tools.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_contracts::ports::mcp::{ListedTool, McpServer};
use anthill_contracts::ports::program::ProgramFiles;
use anthill_contracts::ports::tool::WriteOutcome;
use anthill_text::redact::Redactor;
use rmcp::model::{
    ClientCapabilities, ClientConfig, Implementation, ProgressNotificationParam, ProtocolVersion,
};
use rmcp::service::{
    ClientCacheConfig, ClientLifecycleMode, ClientServiceExt as _, NotificationContext, RunningService,
};
use rmcp::transport::StreamableHttpClientTransport;
use rmcp::{ClientHandler, Peer, RoleClient};
use serde_json::{Value, json};

use super::Ports;
use super::launch::{Launched, launch};
use super::pipes::{Pipes, Symptom};

/// Maximum time for the handshake, which includes ten seconds for an older server that ignores the current one.
const HANDSHAKE_MAX: Duration = Duration::from_mins(1);

/// How long a list of tools is trusted for reads. The current revision does not announce changes unasked.
const LIST_AGE_MAX: Duration = Duration::from_mins(1);

/// Most pages of a list of tools.
const PAGES_MAX: usize = 100;

/// The tools of a server, by name.
pub(super) type Tools = Arc<BTreeMap<String, ListedTool>>;

/// An open connection. Dropping it ends a stdio server.
pub(super) struct Connection {
    service: RunningService<RoleClient, Handler>,
    pub(super) reporter: Reporter,
    pub(super) silence_max: Duration,
    clock: SystemClock,
    /// The latest list, and when it was requested.
    tools: Mutex<Option<(Duration, Tools)>>,
}

/// Describes what a server did, without the secrets that it was given.
#[derive(Clone)]
pub(super) struct Reporter {
    name: String,
    symptom: Symptom,
    redactor: Arc<Redactor>,
}

impl Reporter {
    pub(super) fn redact(&self, text: &str) -> String {
        self.redactor.text(text).into_owned()
    }

    /// Describes a failure, with the last symptom of a stdio server.
    pub(super) fn failure(&self, what: &str) -> String {
        let symptom = self.symptom.get().map(|symptom| format!("; {symptom}"));
        self.redact(&format!(
            "the MCP server `{}` {what}{}",
            self.name,
            symptom.unwrap_or_default()
        ))
    }

    /// Describes an error of the protocol or the transport.
    pub(super) fn error(&self, what: &str, error: &dyn Error) -> String {
        if self
            .symptom
            .get()
            .is_some_and(|symptom| !symptom.starts_with("it printed"))
        {
            return self.failure(what);
        }
        // The outer errors of a transport consist of type names.
        let chain: Vec<String> = std::iter::successors(Some(error), |error| (*error).source())
            .map(ToString::to_string)
            .collect();
        let mut text = what.to_owned();
        for cause in chain.iter().filter(|cause| !cause.contains("rmcp::")) {
            if !text.contains(cause.as_str()) {
                let _ = write!(text, ": {cause}");
            }
        }
        if text == what {
            let _ = write!(
                text,
                ": {}",
                chain[0].rsplit("] error: ").next().unwrap_or_default()
            );
        }
        self.failure(&text)
    }
}

struct Handler {
    reporter: Reporter,
    is_list_stale: AtomicBool,
}

impl ClientHandler for Handler {
    fn get_info(&self) -> ClientConfig {
        let capabilities: Result<ClientCapabilities, _> =
            serde_json::from_value(json!({ "elicitation": { "form": {} } }));
        let client = Implementation::new("anthill", env!("CARGO_PKG_VERSION"));
        ClientConfig::new(capabilities.unwrap_or_default(), client)
    }

    async fn on_progress(&self, report: ProgressNotificationParam, _: NotificationContext<RoleClient>) {
        let (server, text) = (
            &self.reporter.name,
            report.message.map(|text| self.reporter.redact(&text)),
        );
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

impl Connection {
    pub(super) async fn open(
        ports: &Ports,
        server: &McpServer,
        files: &Arc<ProgramFiles>,
    ) -> Result<Self, WriteOutcome> {
        let given = (ports.clone(), server.clone(), Arc::clone(files));
        let launching = tokio::task::spawn_blocking(move || launch(&given.0, &given.1, &given.2));
        let (launched, redactor) = launching
            .await
            .map_err(|error| WriteOutcome::NotSent(error.to_string()))??;
        let reporter = Reporter {
            name: server.name.clone(),
            symptom: Symptom::default(),
            redactor: Arc::new(redactor),
        };
        let handler = Handler {
            reporter: reporter.clone(),
            is_list_stale: AtomicBool::default(),
        };
        let lifecycle = ClientLifecycleMode::Auto {
            preferred_versions: vec![ProtocolVersion::V_2026_07_28],
            legacy_version: Some(ProtocolVersion::V_2025_11_25),
        };
        let handshake = async {
            match launched {
                Launched::Process(process) => {
                    let own = reporter.clone();
                    let pipes = Pipes::new(process, reporter.symptom.clone(), move |line| own.redact(line));
                    handler.serve_with_lifecycle(pipes, lifecycle).await
                }
                Launched::Endpoint(client, config) => {
                    let transport = StreamableHttpClientTransport::with_client(client, *config);
                    handler.serve_with_lifecycle(transport, lifecycle).await
                }
            }
        };
        let service = match tokio::time::timeout(HANDSHAKE_MAX, Box::pin(handshake)).await {
            Ok(Ok(service)) => Ok(service),
            Ok(Err(error)) if error.is_authorization_required() => Err(reporter
                .failure("rejected the credentials: set a valid token in `headers`; OAuth is not supported")),
            Ok(Err(error)) => Err(reporter.error("is unavailable", &error)),
            Err(_) => Err(reporter.failure(&format!("did not start within {} s", HANDSHAKE_MAX.as_secs()))),
        };
        let service = service.map_err(WriteOutcome::NotSent)?;
        service
            .set_response_cache_config(ClientCacheConfig::disabled())
            .await;
        Ok(Self {
            service,
            reporter,
            silence_max: Duration::from_secs(server.silence_seconds_max.into()),
            clock: SystemClock::new(),
            tools: Mutex::default(),
        })
    }

    pub(super) fn peer(&self) -> &Peer<RoleClient> {
        self.service.peer()
    }

    /// Makes the next call list the tools again, which also tests the connection.
    pub(super) fn doubt(&self) {
        self.service
            .service()
            .is_list_stale
            .store(true, Ordering::Relaxed);
    }

    /// Returns the server's tools: a recent list, or a new one.
    pub(super) async fn tools(&self, must_be_new: bool) -> Result<Tools, WriteOutcome> {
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
        let listing = tokio::time::timeout(
            self.silence_max,
            self.service.list_all_tools_with_max_pages(PAGES_MAX),
        );
        let listed = match listing.await {
            Ok(Ok(listed)) => Ok(listed.items),
            Ok(Err(error)) => Err(self.reporter.error("did not list its tools", &error)),
            Err(_) => Err(self.reporter.failure("did not list its tools in time")),
        };
        let tools = listed.map_err(WriteOutcome::NotSent)?.into_iter().map(|tool| {
            let listed = ListedTool {
                description: self.reporter.redact(&tool.description.unwrap_or_default()),
                arguments: Arc::new(Value::Object(Arc::unwrap_or_clone(tool.input_schema))),
                is_read_only: tool.annotations.and_then(|hints| hints.read_only_hint) == Some(true),
            };
            (tool.name.into_owned(), listed)
        });
        let tools = Arc::new(tools.collect());
        *lock() = Some((now, Arc::clone(&tools)));
        Ok(tools)
    }
}
