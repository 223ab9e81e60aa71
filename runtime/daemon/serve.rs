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
use anthill_store::SqliteStore;
use incarnation::{Ground, Incarnation};
use serde::Serialize;
use serde_json::json;
use sockets::SocketFile;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tracing::info;

use crate::answers::KeptAnswers;
use crate::config::{Config, ServeConfig};
use crate::console::{self, Console, Failure};
use crate::reload::Reloader;
use crate::session::signals::{Request, Signals, kill_process};
use crate::setting::Setting;
use crate::telemetry::{self, MetricsServer};
use crate::vitals::Vitals;
use crate::{boot, bundles, identities, metrics, open_files, words};

mod incarnation;
mod recovery;
mod sockets;

/// How long requests may go on when the jobs have come to rest.
const LAST_REQUESTS: Duration = Duration::from_secs(5);

/// What a service manager shows of a daemon that does its work.
const SERVING: &str = "serving";

/// Serves callers until a signal stops it, and answers with the exit code.
pub(crate) async fn serve(setting: &Setting, console: &mut Console) -> Result<u8, Failure> {
    let mut signals = Signals::listen()?;
    let until_ready = end_at_once(Signals::listen()?);
    let mut daemon = Daemon::start(setting, boot::clock()).await?;
    drop(until_ready);
    // A daemon goes on without a reader of what it says, and tells in the end that it had none.
    let lost = daemon.ready.tell(console).err();
    let worked = daemon.work(&mut signals).await;
    let stopped = tokio::select! {
        stopped = daemon.stop(console) => stopped,
        () = signals.next_stop() => kill_process(),
    };
    // What stopping says may follow from what went wrong before; the first cause is what helps.
    worked?;
    lost.or(stopped?).map_or(Ok(0), Err)
}

/// Ends the process at the first signal, until the answer is dropped. A start may take long, or hang, and its thread hears nothing
/// while it waits for a disk. To end it costs nothing: what goes on already is as safe as before a crash.
fn end_at_once(mut signals: Signals) -> JoinSet<()> {
    let mut listening = JoinSet::new();
    listening.spawn(async move {
        signals.next_stop().await;
        kill_process();
    });
    listening
}

/// A running daemon.
struct Daemon {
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
struct Ready {
    /// The socket, for the user of the daemon.
    socket: PathBuf,
    /// The address for callers with a key.
    http: Option<SocketAddr>,
    /// Whether connections to `http` are encrypted.
    is_encrypted: bool,
    /// The address for questions on its health, and for metrics.
    health: SocketAddr,
    /// The file with the first admin key, where one was made now.
    admin_key: Option<PathBuf>,
    /// Jobs of earlier daemons that go on.
    open_jobs: usize,
}

impl Daemon {
    /// Starts everything in order. Health is told from the beginning, and is good soon after this returns: when each part
    /// has worked once.
    async fn start(setting: &Setting, clock: Arc<dyn Clock>) -> Result<Self, UserError> {
        let config = &setting.config;
        if boot::is_held(&config.data.dir) {
            // The holder may have the same ports as well; who it is says more than that they are taken.
            drop(boot::open_store(config, Arc::clone(&clock))?);
        }
        let vitals = Vitals::new(Arc::clone(&clock));
        let address = config.health_socket()?;
        let health = match telemetry::serve_health(address, vitals.clone()) {
            Err(_) if config.telemetry.metrics_addr.is_none() => {
                telemetry::serve_health(any_port(address), vitals.clone())
            }
            started => started,
        }?;
        let mut watching = vitals.watch();
        let ground = Ground::open(setting, clock, vitals).await?;
        if let Some(certificate) = &ground.certificate {
            watching.spawn(certificate.clone().follow());
        }
        watching.spawn(metrics::watch_disk(ground.data_dir.clone()));
        // Before any job goes on: calls that a start in vain cuts off are paid for, and the next start would pay again.
        let port = open_port(&config.serve).await?;
        let incarnation = Box::pin(Incarnation::begin(&ground)).await?;
        let metrics = health.page(ground.vitals.clone());
        let listening = match listen(config, &ground, (port, metrics)).await {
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
        for text in missing(config) {
            console::notice(&text);
        }
        let open_jobs = incarnation.open_jobs;
        info!(open_jobs, "the daemon is ready");
        ground.manager.status(SERVING);
        ground.manager.ready();
        Ok(Self {
            ready: Ready {
                socket: listening.socket.path.clone(),
                http: listening.http,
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

    /// Works until a signal asks for its end, or until it cannot go on for the reason that is answered.
    async fn work(&mut self, signals: &mut Signals) -> Result<(), UserError> {
        let mut reloads = JoinSet::new();
        let parts = (&mut self.incarnation, &self.server);
        let mut lost = Box::pin(lost_part(&self.ground, parts));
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

    /// Lets running calls end for as long as the configuration says, pauses what is left, and gives everything back. Answers
    /// why what it told did not reach its reader, where it did not.
    async fn stop(self, console: &mut Console) -> Result<Option<Failure>, Failure> {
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
        let told = ends.iter().try_for_each(|end| tell_end(end, console));
        self.server.stop(LAST_REQUESTS).await;
        // As long as the directory is held, this is the socket of this daemon and not of the next one.
        drop(self.socket);
        if let Some(incarnation) = &self.incarnation {
            match incarnation.close().await {
                // It was put back meanwhile. A person who reads that it is gone might put an older one in its place.
                Err(problem)
                    if problem.code == &codes::JOURNAL_GONE && SqliteStore::is_at(&self.ground.data_dir) => {}
                closed => closed?,
            }
        }
        info!(jobs = ends.len(), "the daemon has stopped");
        Ok(told.err())
    }
}

/// Waits until the daemon has lost a part that it cannot begin anew in this process, and answers why. Without one it would go on, and
/// do nothing for its callers.
async fn lost_part(ground: &Ground, (present, server): (&mut Option<Incarnation>, &Server)) -> UserError {
    tokio::select! {
        problem = recovery::keep_open(ground, present) => problem,
        () = server.listens_no_longer() => {
            let message = "callers are let in no longer, because a listener has panicked again and again; the log says where";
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
    (port, metrics): (Option<Port>, MetricsPage),
) -> Result<Listening, UserError> {
    let (listener, socket) = sockets::listen_for_owner(&config.data.dir)?;
    // Where the key lies is told once: by a start that nothing else can keep from its end.
    let given = identities::given_key_file();
    let admin_key = ground.keys.bootstrap(&ground.control, given.as_deref()).await?;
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
        console::notice(&format!(
            "`serve.connections_max` is {connections_max} instead of {wanted}, because this process may open few files; \
             `ulimit -n` raises that"
        ));
    }
    let live = ground.live.clone();
    let arguments = ServerArguments {
        gate: Arc::new(ground.gate.clone()),
        identities: Arc::new(ground.identities.clone()),
        answers: Arc::new(KeptAnswers::new(
            Arc::clone(&ground.control) as _,
            Arc::clone(&ground.clock),
        )),
        metrics,
        request_rate: Arc::new(move || live.now().requests_per_second_max),
        limits: ServerLimits {
            connections_max,
            ..ServerLimits::default()
        },
        clock: Arc::clone(&ground.clock),
    };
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
    let folders = config.serve.folders.iter().filter_map(|(name, path)| {
        let error = fs::metadata(path).err()?;
        Some(format!("`serve.folders.{name}`: `{}`: {error}", path.display()))
    });
    let listed = config.serve.bundles.iter().filter_map(|(name, path)| {
        let problem = bundles::open(path).err()?;
        Some(format!("`serve.bundles.{name}`: {}", problem.message))
    });
    folders.chain(listed).collect()
}

impl Ready {
    /// Says where the daemon is reached: one object for a program, some lines for a person.
    fn tell(&self, console: &mut Console) -> Result<(), Failure> {
        if console.is_json() {
            return console.object(&json!({ "ready": self }));
        }
        let jobs = match self.open_jobs {
            0 => String::new(),
            jobs => format!(", {} from before", words::counted(jobs as u64, "open job")),
        };
        console.line(format!("ready{jobs}"))?;
        console.line(format!("  socket     {}", self.socket.display()))?;
        if let Some(address) = self.http {
            let scheme = if self.is_encrypted { "https" } else { "http" };
            console.line(format!("  http       {scheme}://{address}"))?;
        }
        console.line(format!("  health     http://{}/readyz", self.health))?;
        match &self.admin_key {
            Some(file) => console.line(format!("  admin key  in {}", file.display())),
            None => Ok(()),
        }
    }
}

/// Says how a run has ended that was under way when the daemon was stopped.
fn tell_end((job_id, end): &(JobId, JobEnd), console: &mut Console) -> Result<(), Failure> {
    let how = if end.status.is_terminal() {
        "finished"
    } else {
        "parked"
    };
    if console.is_json() {
        return console.object(&json!({ "stopped": { "job_id": job_id, "how": how, "status": end.status } }));
    }
    console.line(format!("{job_id} {how}"))
}

#[cfg(test)]
mod tests;
