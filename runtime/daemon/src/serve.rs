//! `anthill serve`: one data directory for many callers, from its start in order to its end in order.
//!
//! Callers are let in last, when everything that they can ask for is there, and reads are answered until the jobs have
//! come to rest. Whatever fails on the way gives back what was opened before it. The first signal stops the daemon in
//! order; a second one, or one before it is ready, ends the process at once, which loses nothing that was acknowledged.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anthill_api::metrics::MetricsPage;
use anthill_api::{Listener, Server, ServerArguments, ServerLimits};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::run::JobEnd;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::identity::Caller;
use anthill_store::NodeDirectory;
use incarnation::{Ground, Incarnation};
use serde::Serialize;
use sockets::SocketFile;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tracing::info;

use crate::config::{Config, Listed, ServeConfig};
use crate::reload::Reloader;
use crate::reload::Startup;
use crate::services::answers::KeptAnswers;
use crate::services::health::Vitals;
use crate::services::keys;
use crate::signals::{Request, Signals};
use crate::telemetry::{self, MetricsServer};
use crate::{boot, bundles, metrics, notices, open_files};

mod database;
mod fronts;
mod incarnation;
mod membership;
mod readiness;
mod recovery;
mod resource;
mod sockets;

/// How long requests may go on when the jobs have come to rest.
const LAST_REQUESTS: Duration = Duration::from_secs(5);

/// What a service manager shows of a daemon that does its work.
const SERVING: &str = "serving";

/// A running daemon.
pub struct Daemon {
    ground: Ground,
    /// None where the data directory could not be opened anew.
    incarnation: Option<Incarnation>,
    server: Server,
    socket: SocketFile,
    ready: Ready,
    _watching: JoinSet<()>,
    _health: MetricsServer,
}

/// Where a daemon is reached, and what it begins with.
#[derive(Debug, Serialize)]
pub struct Ready {
    /// The socket, for the user of the daemon.
    pub socket: PathBuf,
    /// The address for callers with a key.
    pub http: Option<SocketAddr>,
    /// The address of the console, if it is served.
    pub console: Option<String>,
    /// Whether connections to `http` are encrypted.
    pub is_encrypted: bool,
    /// The address for questions on its health, and for metrics.
    pub health: SocketAddr,
    /// The file with the first admin key, where one was made now.
    pub admin_key: Option<PathBuf>,
    /// Jobs of earlier daemons that go on.
    pub open_jobs: usize,
}

impl Daemon {
    /// Starts everything in order. Health is told from the beginning, and is good soon after this returns: when each part
    /// has worked once. `before_serving` runs before any caller or probe can find the daemon ready.
    pub async fn start(
        startup: &Startup,
        clock: Arc<dyn Clock>,
        before_serving: impl FnOnce(),
    ) -> Result<Self, UserError> {
        let config = &startup.config;
        if boot::is_held(&config.data.dir) {
            // The holder may have the same ports as well; who it is says more than that they are taken.
            match config.cluster.store {
                Some(_) => drop(NodeDirectory::claim(&config.data.dir)?),
                None => drop(boot::open_store(config, Arc::clone(&clock))?),
            }
        }
        let vitals = Vitals::new(Arc::clone(&clock));
        let address = config.health_socket()?;
        let health = match telemetry::serve_health(address, vitals.clone()) {
            Err(_) if config.telemetry.metrics_addr.is_none() => {
                telemetry::serve_health(any_port(address), vitals.clone())
            }
            started => started,
        }?;
        metrics::start_automation();
        vitals.warn_of(bundles::noexec_warnings(&config.data.dir));
        let mut watching = vitals.watch();
        let ground = Ground::open(startup, clock, vitals).await?;
        if let Some(certificate) = &ground.certificate {
            watching.spawn(certificate.clone().follow());
        }
        watching.spawn(metrics::watch_disk(ground.data_dir.clone()));
        // Before any job goes on: calls that a start in vain cuts off are paid for, and the next start would pay again.
        let port = open_port(&config.serve).await?;
        if let Some((_, address)) = &port {
            ground
                .own_url
                .get_or_init(|| fronts::url_of(*address, ground.certificate.is_some()));
        }
        let incarnation = recovery::begin(&ground).await?;
        let metrics = health.page(ground.vitals.clone());
        let listening = match listen(config, &ground, port, metrics, before_serving).await {
            Ok(listening) => listening,
            Err(problem) => {
                // Jobs that go on already come to rest, and begin again with the next start.
                incarnation.drain(Duration::ZERO).await;
                // What closing says follows from the problem; the first cause is what helps.
                let _ = incarnation.close().await;
                return Err(problem);
            }
        };
        ground.vitals.opened();
        for text in missing(config).into_iter().chain(ground.vitals.warnings()) {
            notices::notice(&text);
        }
        let open_jobs = incarnation.open_jobs;
        info!(open_jobs, "the daemon is ready");
        ground.manager.status(SERVING);
        ground.manager.ready();
        Ok(Self {
            ready: Ready {
                socket: listening.socket.path.clone(),
                http: listening.http,
                console: config
                    .serve
                    .url_or(ground.own_url.get().map(String::as_str))
                    .filter(|_| config.serve.console)
                    .map(|url| format!("{url}/console/")),
                is_encrypted: ground.certificate.is_some(),
                health: health.address(),
                admin_key: listening.admin_key,
                open_jobs,
            },
            ground,
            incarnation: Some(incarnation),
            server: listening.server,
            socket: listening.socket,
            _watching: watching,
            _health: health,
        })
    }

    /// Returns where the daemon is reached.
    pub const fn ready(&self) -> &Ready {
        &self.ready
    }

    /// Works until a signal asks for its end, or until it cannot go on for the reason that is answered.
    pub async fn work(&mut self, signals: &mut Signals) -> Result<(), UserError> {
        let mut reloads = JoinSet::new();

        let mut lost = Box::pin(lost_part(&self.ground, &mut self.incarnation, &self.server));
        loop {
            tokio::select! {
                problem = &mut lost => return Err(problem),
                request = signals.next_request() => match request {
                    Request::Stop => return Ok(()),
                    Request::Reload => {
                        while reloads.try_join_next().is_some() {}
                        reloads.spawn(reload(Arc::clone(&self.ground.reloader)));
                    }
                },
            }
        }
    }

    /// Lets running calls end for as long as the configuration says, pauses what is left, and gives everything back.
    /// `on_drained` receives the ends of the jobs that were running.
    pub async fn stop(self, on_drained: impl FnOnce(&[(JobId, JobEnd)])) -> Result<(), UserError> {
        self.ground.vitals.draining();
        self.ground.manager.stopping();
        let patience = self.ground.live.now().drain.duration();
        let draining = async {
            match &self.incarnation {
                Some(incarnation) => incarnation.drain(patience).await,
                None => Vec::new(),
            }
        };
        let (ends, ()) = tokio::join!(draining, recovery::wait_for_journal(&self.ground, patience));
        on_drained(&ends);
        self.server.stop(LAST_REQUESTS).await;
        // As long as the directory is held, this is the socket of this daemon and not of the next one.
        drop(self.socket);
        if let Some(incarnation) = &self.incarnation {
            match incarnation.close().await {
                // It was put back meanwhile. A person who reads that it is gone might put an older one in its place.
                Err(problem) if problem.code == &codes::JOURNAL_GONE && self.ground.has_journal() => {}
                closed => closed?,
            }
        }
        info!(jobs = ends.len(), "the daemon has stopped");
        Ok(())
    }
}

/// Waits until the daemon has lost a part that it cannot begin anew in this process, and answers why. Without one it would go on, and
/// do nothing for its callers.
async fn lost_part(ground: &Ground, present: &mut Option<Incarnation>, server: &Server) -> UserError {
    tokio::select! {
        problem = recovery::keep_open(ground, present) => problem,
        () = server.listens_no_longer() => {
            let message = "no longer accepting connections because a listener panicked repeatedly; see the log for the location";
            UserError::new(&codes::DEFECT, message)
        }
    }
}

/// Reads the configuration anew for a signal, which hears no answer: the log has it.
async fn reload(reloader: Arc<Reloader>) {
    let sender = Caller {
        name: "SIGHUP".to_owned(),
        ..Caller::owner()
    };
    let _ = reloader.reload(&sender).await;
}

/// A server that answers, and where.
struct Listening {
    server: Server,
    socket: SocketFile,
    http: Option<SocketAddr>,
    admin_key: Option<PathBuf>,
}

/// A port for callers with a key, and which one it is.
type Port = (TcpListener, SocketAddr);

/// Opens the port, where there is to be one. Callers who come at once wait until they are let in.
async fn open_port(serve: &ServeConfig) -> Result<Option<Port>, UserError> {
    let Some(address) = serve.socket()? else {
        return Ok(None);
    };
    let opened = match sockets::listen_at(address).await {
        Err(_) if serve.listen.is_none() => sockets::listen_at(any_port(address)).await,
        opened => opened,
    };
    opened.map(Some)
}

/// Lets callers in, at the socket and at the port, and makes a key for the first admin.
async fn listen(
    config: &Config,
    ground: &Ground,
    port: Option<Port>,
    metrics: MetricsPage,
    before_serving: impl FnOnce(),
) -> Result<Listening, UserError> {
    let (listener, socket) = sockets::listen_for_owner(&config.data.dir)?;
    // Where the key lies is told once: by a start that nothing else can keep from its end.
    let given = keys::given_key_file();
    let admin_key = ground.keys.bootstrap(&ground.data_dir, given.as_deref()).await?;
    let mut listeners = vec![Listener::Unix(listener)];
    let mut http = None;
    if let Some((listener, address)) = port {
        listeners.push(match &ground.certificate {
            Some(certificate) => Listener::Tls(listener, certificate.tls.clone()),
            None => Listener::Tcp(listener),
        });
        http = Some(address);
    }
    let wanted = config.serve.connections_max;
    let connections_max = open_files::connections(wanted);
    if connections_max < wanted {
        notices::notice(&format!(
            "`serve.connections_max` is {connections_max} instead of {wanted} because the open file limit \
             is low; raise it with `ulimit -n`"
        ));
    }
    let live = ground.live.clone();
    let arguments = ServerArguments {
        gate: Arc::new(ground.gate.clone()),
        identities: Arc::new(ground.identities.clone()),
        answers: Arc::new(KeptAnswers::new(
            Arc::clone(&ground.control) as _,
            ground.keys.peers(),
            Arc::clone(&ground.clock),
        )),
        metrics,
        mcp: boot::mcp::respond,
        fronts: fronts::all(ground),
        request_rate: Arc::new(move || live.now().requests_per_second_max),
        limits: ServerLimits {
            connections_max,
            ..ServerLimits::default()
        },
        clock: Arc::clone(&ground.clock),
    };
    before_serving();
    Ok(Listening {
        server: Server::start(listeners, &arguments).await?,
        socket,
        http,
        admin_key,
    })
}

/// Any free port, in place of a usual one that another daemon of this machine may have. What was configured stays as it is, or is
/// refused: others rely on it.
const fn any_port(usual: SocketAddr) -> SocketAddr {
    SocketAddr::new(usual.ip(), 0)
}

/// What callers would look for in vain now. It is no reason not to serve the others: it may come, as a disk does that is
/// mounted later, and until then a job that names it is refused.
fn missing(config: &Config) -> Vec<String> {
    let folders = config
        .serve
        .folders
        .iter()
        .filter_map(|(name, Listed { path, .. })| {
            let error = fs::metadata(path).err()?;
            Some(format!("`serve.folders.{name}`: `{}`: {error}", path.display()))
        });
    let listed = config
        .serve
        .bundles
        .iter()
        .filter_map(|(name, Listed { path, .. })| {
            let problem = bundles::open(path).err()?;
            Some(format!("`serve.bundles.{name}`: {}", problem.message))
        });
    folders.chain(listed).collect()
}

#[cfg(test)]
mod tests;
