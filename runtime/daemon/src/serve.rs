//! `anthill serve`: the daemon's startup, main loop and graceful shutdown.
//!
//! Connections are accepted last, once every service is available, and reads are served until the jobs have drained. If
//! a startup step fails, everything opened before it is released. The first signal starts a graceful shutdown. A second
//! signal, or one before the daemon is ready, exits immediately, which loses nothing that was acknowledged.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anthill_api::metrics::MetricsRenderer;
use anthill_api::{ApiServer, Listener, ServerArguments, ServerLimits};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::run::JobEnd;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::identity::Caller;
use anthill_store::NodeDirectory;
use incarnation::{DaemonContext, Incarnation};
use serde::Serialize;
use sockets::SocketFile;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tracing::info;

#[cfg(feature = "mcp")]
use crate::boot::mcp::respond as respond_to_mcp;
use crate::config::{Config, ServeConfig, ServedDirectory};
use crate::os_signals::{OsSignals, SignalAction};
use crate::reload::Reloader;
use crate::reload::Startup;
use crate::services::health::Vitals;
use crate::services::keys;
use crate::services::response_cache::IdempotentResponses;
use crate::telemetry::{self, MetricsServer};
use crate::{boot, bundles, metrics, notices, open_files};

mod database;
mod front_handlers;
mod incarnation;
mod membership;
mod readiness;
mod recovery;
mod resource_metadata;
mod sockets;

/// The time that requests get to finish after the jobs have drained.
const REQUEST_GRACE_PERIOD: Duration = Duration::from_secs(5);

/// The status reported to the service manager during normal operation.
const SERVING: &str = "serving";

/// A running daemon.
pub struct Daemon {
    context: DaemonContext,
    /// `None` if the data directory could not be reopened.
    incarnation: Option<Incarnation>,
    server: ApiServer,
    socket: SocketFile,
    start_info: DaemonStartInfo,
    _watching: JoinSet<()>,
    _health: MetricsServer,
}

/// The addresses and initial state of a daemon that has started.
#[derive(Debug, Serialize)]
pub struct DaemonStartInfo {
    /// The Unix socket, for the user who runs the daemon.
    pub socket: PathBuf,
    /// The address for callers with an API key.
    pub http: Option<SocketAddr>,
    /// The address of the console, if it is served.
    pub console: Option<String>,
    /// Whether connections to `http` are encrypted.
    pub is_encrypted: bool,
    /// The address of the health and metrics endpoints.
    pub health: SocketAddr,
    /// The file with the first admin key, if this start created one.
    pub admin_key: Option<PathBuf>,
    /// The number of jobs resumed from earlier daemons.
    pub open_jobs: usize,
}

impl Daemon {
    /// Starts the daemon. The health endpoint is served from the start, and reports ready soon after this returns, once
    /// every component has passed a probe. `before_serving` runs before any caller or probe can see the daemon as
    /// ready.
    pub async fn start(
        startup: &Startup,
        clock: Arc<dyn Clock>,
        before_serving: impl FnOnce(),
    ) -> Result<Self, UserError> {
        let config = &startup.config;
        if boot::is_locked(&config.data.dir) {
            // The directory's owner may also be using the same ports. Fail with the error that identifies the owner,
            // which is more useful than "address in use".
            match config.cluster.store {
                Some(_) => drop(NodeDirectory::lock(&config.data.dir)?),
                None => drop(boot::open_store(config, Arc::clone(&clock))?),
            }
        }
        let vitals = Vitals::new(Arc::clone(&clock));
        let address = config.health_socket()?;
        let health = match telemetry::serve_health(address, vitals.clone()) {
            Err(_) if config.telemetry.metrics_addr.is_none() => {
                telemetry::serve_health(with_any_port(address), vitals.clone())
            }
            started => started,
        }?;
        metrics::init_automation();
        vitals.set_warnings(bundles::noexec_warnings(&config.data.dir));
        let mut watching = vitals.start_heartbeat();
        let context = DaemonContext::open(startup, clock, vitals).await?;
        if let Some(certificate) = &context.certificate {
            watching.spawn(certificate.clone().watch_files());
        }
        watching.spawn(metrics::watch_disk(context.data_dir.clone()));
        // Bind before resuming any job: calls aborted by a failed start are billed, and would be billed again by the
        // next start.
        let port = open_port(&config.serve).await?;
        if let Some((_, address)) = &port {
            context
                .local_url
                .get_or_init(|| front_handlers::local_url(*address, context.certificate.is_some()));
        }
        let incarnation = recovery::start_with_retry(&context).await?;
        let metrics = health.renderer(context.vitals.clone());
        let listening = match listen(config, &context, port, metrics, before_serving).await {
            Ok(listening) => listening,
            Err(problem) => {
                // Pause the jobs that have already resumed. The next start resumes them again.
                incarnation.drain(Duration::ZERO).await;
                // Report the original error; one from closing is only a consequence.
                let _ = incarnation.close().await;
                return Err(problem);
            }
        };
        context.vitals.set_running();
        for text in unavailable_entry_warnings(config)
            .into_iter()
            .chain(context.vitals.warnings())
        {
            notices::notice(&text);
        }
        let open_jobs = incarnation.open_jobs;
        info!(open_jobs, "the daemon is ready");
        context.systemd.notify_status(SERVING);
        context.systemd.notify_ready();
        Ok(Self {
            start_info: DaemonStartInfo {
                socket: listening.socket.path.clone(),
                http: listening.http,
                console: config
                    .serve
                    .url_or(context.local_url.get().map(String::as_str))
                    .filter(|_| config.serve.console)
                    .map(|url| format!("{url}/console/")),
                is_encrypted: context.certificate.is_some(),
                health: health.address(),
                admin_key: listening.admin_key,
                open_jobs,
            },
            context,
            incarnation: Some(incarnation),
            server: listening.server,
            socket: listening.socket,
            _watching: watching,
            _health: health,
        })
    }

    /// Returns the daemon's addresses and initial state.
    pub const fn start_info(&self) -> &DaemonStartInfo {
        &self.start_info
    }

    /// Runs until a signal requests shutdown, or returns the error that prevents the daemon from continuing.
    pub async fn run(&mut self, signals: &mut OsSignals) -> Result<(), UserError> {
        let mut reloads = JoinSet::new();

        let mut lost = Box::pin(wait_for_fatal_error(
            &self.context,
            &mut self.incarnation,
            &self.server,
        ));
        loop {
            tokio::select! {
                problem = &mut lost => return Err(problem),
                request = signals.next_request() => match request {
                    SignalAction::Stop => return Ok(()),
                    SignalAction::Reload => {
                        while reloads.try_join_next().is_some() {}
                        reloads.spawn(reload(Arc::clone(&self.context.reloader)));
                    }
                },
            }
        }
    }

    /// Waits up to `serve.drain` for in-flight calls, pauses the remaining jobs, and releases all resources.
    /// `on_drained` receives the outcome of each job that was running.
    pub async fn stop(self, on_drained: impl FnOnce(&[(JobId, JobEnd)])) -> Result<(), UserError> {
        self.context.vitals.set_stopping();
        self.context.systemd.notify_stopping();
        let patience = self.context.live.now().drain.duration();
        let draining = async {
            match &self.incarnation {
                Some(incarnation) => incarnation.drain(patience).await,
                None => Vec::new(),
            }
        };
        let (ends, ()) = tokio::join!(draining, recovery::wait_for_journal(&self.context, patience));
        on_drained(&ends);
        self.server.stop(REQUEST_GRACE_PERIOD).await;
        // Remove the socket while the directory is still locked, because afterwards it could be the next
        // daemon's socket.
        drop(self.socket);
        if let Some(incarnation) = &self.incarnation {
            match incarnation.close().await {
                // The journal has been put back in the meantime. Reporting it as missing could lead someone to
                // overwrite it with an older copy.
                Err(problem) if problem.code == &codes::JOURNAL_GONE && self.context.has_journal() => {}
                closed => closed?,
            }
        }
        info!(jobs = ends.len(), "the daemon has stopped");
        Ok(())
    }
}

/// Waits until a component fails that cannot be restarted in this process, and returns the error. Otherwise the daemon
/// would continue to run without serving its callers.
async fn wait_for_fatal_error(
    context: &DaemonContext,
    present: &mut Option<Incarnation>,
    server: &ApiServer,
) -> UserError {
    tokio::select! {
        problem = recovery::restart_on_failure(context, present) => problem,
        () = server.listeners_stopped() => {
            let message = "no longer accepting connections because a listener panicked repeatedly; see the log for the location";
            UserError::new(&codes::DEFECT, message)
        }
    }
}

/// Handles `SIGHUP`. A signal has no reply, so the result is only logged.
async fn reload(reloader: Arc<Reloader>) {
    let sender = Caller {
        name: "SIGHUP".to_owned(),
        ..Caller::owner()
    };
    let _ = reloader.reload(&sender).await;
}

/// A running server and its endpoints.
struct ActiveListeners {
    server: ApiServer,
    socket: SocketFile,
    http: Option<SocketAddr>,
    admin_key: Option<PathBuf>,
}

/// The TCP listener for callers with an API key, and its address.
type BoundPort = (TcpListener, SocketAddr);

/// Binds the TCP port, if one is configured. Early connections wait until the server starts accepting.
async fn open_port(serve: &ServeConfig) -> Result<Option<BoundPort>, UserError> {
    let Some(address) = serve.socket()? else {
        return Ok(None);
    };
    let opened = match sockets::listen_at(address).await {
        Err(_) if serve.listen.is_none() => sockets::listen_at(with_any_port(address)).await,
        opened => opened,
    };
    opened.map(Some)
}

/// Creates the first admin key if needed, and starts serving the Unix socket and the TCP port.
async fn listen(
    config: &Config,
    context: &DaemonContext,
    port: Option<BoundPort>,
    metrics: MetricsRenderer,
    before_serving: impl FnOnce(),
) -> Result<ActiveListeners, UserError> {
    let (listener, socket) = sockets::listen_for_owner(&config.data.dir)?;
    // The admin key's location is reported only once, so create the key only after every other step that can fail the
    // start.
    let given = keys::admin_key_file();
    let admin_key = context
        .keys
        .bootstrap(&context.data_dir, given.as_deref())
        .await?;
    let mut listeners = vec![Listener::Unix(listener)];
    let mut http = None;
    if let Some((listener, address)) = port {
        listeners.push(match &context.certificate {
            Some(certificate) => Listener::Tls(listener, certificate.tls.clone()),
            None => Listener::Tcp(listener),
        });
        http = Some(address);
    }
    let wanted = config.serve.connections_max;
    let connections_max = open_files::cap_connections(wanted);
    if connections_max < wanted {
        notices::notice(&format!(
            "`serve.connections_max` is {connections_max} instead of {wanted} because the open file limit \
             is low; raise it with `ulimit -n`"
        ));
    }
    let live = context.live.clone();
    let arguments = ServerArguments {
        services: Arc::new(context.gate.clone()),
        identities: Arc::new(context.identities.clone()),
        responses: Arc::new(IdempotentResponses::new(
            Arc::clone(&context.control) as _,
            context.keys.peers(),
            Arc::clone(&context.clock),
        )),
        metrics,
        mcp: respond_to_mcp,
        fronts: front_handlers::build(context),
        request_rate: Arc::new(move || live.now().requests_per_second_max),
        limits: ServerLimits {
            connections_max,
            ..ServerLimits::default()
        },
        clock: Arc::clone(&context.clock),
    };
    before_serving();
    Ok(ActiveListeners {
        server: ApiServer::start(listeners, &arguments).await?,
        socket,
        http,
        admin_key,
    })
}

#[cfg(not(feature = "mcp"))]
fn respond_to_mcp(
    _: anthill_contracts::ports::services::CallerServices,
    _: axum::extract::Request,
) -> futures::future::BoxFuture<'static, axum::response::Response> {
    let problem = anthill_host::features::missing("the MCP endpoint", "mcp");
    Box::pin(std::future::ready(anthill_api::problem_response(problem)))
}

/// Returns `default` with port 0 (any free port), as a fallback if another daemon on this machine uses the default port.
/// There is no fallback for a configured port, because clients rely on it.
const fn with_any_port(default: SocketAddr) -> SocketAddr {
    SocketAddr::new(default.ip(), 0)
}

/// Returns a warning for each configured folder or bundle that is currently unavailable. This does not prevent startup,
/// because it may appear later, for example when a disk is mounted. Until then, jobs that use it are rejected.
fn unavailable_entry_warnings(config: &Config) -> Vec<String> {
    let folders = config
        .serve
        .folders
        .iter()
        .filter_map(|(name, ServedDirectory { path, .. })| {
            let error = fs::metadata(path).err()?;
            Some(format!("`serve.folders.{name}`: `{}`: {error}", path.display()))
        });
    let listed = config
        .serve
        .bundles
        .iter()
        .filter_map(|(name, ServedDirectory { path, .. })| {
            let problem = bundles::open(path).err()?;
            Some(format!("`serve.bundles.{name}`: {}", problem.message))
        });
    folders.chain(listed).collect()
}

#[cfg(test)]
mod tests;
