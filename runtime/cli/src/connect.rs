//! Connects a command to jobs and knowledge: through the daemon given by `--server`, through the data directory's
//! daemon, or, if there is neither, in this process.
//!
//! Commands get the same interface in each case, so they need only one code path. A daemon is found by the socket in
//! its data directory. An address file is not used, because a killed daemon would leave an address that another process
//! may since have taken, while a stale socket simply rejects connections.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anthill_api::{Address, DaemonClient};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::bundle::{Bundle, BundleRef};
use anthill_contracts::job::spec::{InputSpec, JobSpec, Shape};
use anthill_contracts::ports::fleet::FleetControl;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::services::{CallerServices, JobControl, JobReads, Uploads};
use anthill_host::services::cluster::Cluster;
use anthill_host::services::jobs::{JobService, JobServiceArguments, stored_job_reads};
use anthill_supervisors::node::Node;

use crate::boot;
use crate::builder::NodeBuilder;
use crate::config::Config;
use crate::console::CommandFailure;
use crate::context::CommandContext;
use crate::local_node::LocalNode;
use crate::services::admission::{self, UnrestrictedAdmission};
use crate::{config, generated_files};

/// The environment variable with the API key for a remote daemon. There is no flag for it, because every user of a
/// machine can read its command lines.
const KEY_VARIABLE: &str = "ANTHILL_KEY";

/// A client of a daemon that has responded.
struct DaemonConnection {
    client: DaemonClient,
    /// Whether the daemon is reached by its socket. A remote daemon does not share this machine's paths.
    is_local: bool,
}

/// Connects to the daemon given by `--server`, and fails if it does not respond. Without that option,
/// connects to the data directory's daemon, or returns `None` if none responds.
async fn find_daemon(setting: &CommandContext) -> Result<Option<DaemonConnection>, UserError> {
    if let Some(text) = &setting.server {
        let address = text.parse::<Address>();
        let address = address.map_err(|error| UserError::new(&codes::USAGE, error))?;
        let is_local = matches!(address, Address::Socket(_));
        // On a socket, the daemon identifies the user without a key.
        let key = config::key_from_environment(KEY_VARIABLE).filter(|_| !is_local);
        let client = DaemonClient::new(&address, key.as_deref())?;
        client.ping().await?;
        return Ok(Some(DaemonConnection { client, is_local }));
    }
    let socket = boot::socket_path(&setting.config.data.dir).ok();
    let Some(socket) = socket.filter(|socket| socket.exists()) else {
        return Ok(None);
    };
    let client = DaemonClient::new(&Address::Socket(socket), None)?;
    // A killed daemon leaves a stale socket, in which case the directory is free.
    let is_there = client.ping().await.is_ok();
    Ok(is_there.then_some(DaemonConnection {
        client,
        is_local: true,
    }))
}

/// Returns the data directory in which to record the output directories and configuration files of jobs. If
/// `--server` names a socket, this is that daemon's data directory, because the daemon needs the record to
/// exclude results from later jobs' inputs. Otherwise it is this process's data directory.
pub(crate) fn output_record_dir(setting: &CommandContext) -> PathBuf {
    match setting.server.as_deref().map(str::parse::<Address>) {
        Some(Ok(Address::Socket(socket))) => parent_dir(&socket),
        _ => setting.config.data.dir.clone(),
    }
}

/// Returns a file's parent directory, or `.` for a bare file name.
fn parent_dir(file: &Path) -> PathBuf {
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty());
    folder.unwrap_or(Path::new(".")).to_owned()
}

/// Returns the services of the daemon that `--server` names or that holds the data directory, or `None` if there is no
/// daemon.
pub(crate) async fn daemon_services(
    setting: &CommandContext,
    tenant: Option<TenantId>,
) -> Result<Option<CallerServices>, CommandFailure> {
    Ok(try_daemon_services(setting, tenant).await?)
}

/// Like [`daemon_services`], but returns a `UserError` for callers that handle the error themselves.
pub(crate) async fn try_daemon_services(
    setting: &CommandContext,
    tenant: Option<TenantId>,
) -> Result<Option<CallerServices>, UserError> {
    let found = find_daemon(setting).await?;
    Ok(found.map(|found| found.client.services(tenant)))
}

/// Returns the client of the daemon, if there is one.
pub(crate) async fn daemon_client(setting: &CommandContext) -> Result<Option<DaemonClient>, UserError> {
    Ok(find_daemon(setting).await?.map(|found| found.client))
}

/// Returns a one-time link into the console of the daemon, if there is one.
pub(crate) async fn console_link(setting: &CommandContext) -> Result<Option<String>, UserError> {
    match find_daemon(setting).await? {
        Some(found) => found.client.console_link().await.map(Some),
        None => Ok(None),
    }
}

/// Returns whether the daemon is reached over a network, and so does not have this machine's paths.
pub(crate) fn is_remote(setting: &CommandContext) -> bool {
    let address = setting.server.as_deref().map(str::parse::<Address>);
    !matches!(address, None | Some(Ok(Address::Socket(_))))
}

/// Like [`daemon_services`], but fails if there is no daemon.
pub(crate) async fn require_daemon(
    setting: &CommandContext,
    tenant: Option<TenantId>,
) -> Result<CallerServices, CommandFailure> {
    let services = daemon_services(setting, tenant).await?;
    services.ok_or_else(|| {
        let dir = setting.config.data.dir.display();
        let message = format!("no daemon is running on the data directory `{dir}`");
        UserError::new(&codes::SERVER_AWAY, message).into()
    })
}

/// Returns read access to jobs, through the daemon if there is one. Otherwise reads the data directory directly, which
/// works even while another process has locked it.
pub(crate) async fn job_reads(setting: &CommandContext) -> Result<Arc<dyn JobReads>, CommandFailure> {
    if let Some(services) = daemon_services(setting, None).await? {
        return Ok(services.jobs);
    }
    let store = boot::open_read_only(&setting.config)?;
    let data_dir = setting.config.data.dir.clone();
    let is_held = Arc::new(move || boot::is_locked(&data_dir));
    Ok(stored_job_reads(store, boot::clock(), is_held))
}

/// Connects to the daemon. If there is none, starts a node in this process, which locks the data directory until it is
/// closed.
pub(crate) async fn job_backend(setting: &CommandContext) -> Result<JobBackend, CommandFailure> {
    match JobBackend::with_daemon(setting).await? {
        Some(place) => Ok(place),
        None => Ok(JobBackend::in_process(&setting.config).await?),
    }
}

/// The daemon or in-process node that runs a command's jobs.
pub(crate) struct JobBackend {
    pub(crate) jobs: Arc<dyn JobReads>,
    pub(crate) control: Arc<dyn JobControl>,
    /// `None` for an in-process node.
    pub(crate) fleet: Option<Arc<dyn FleetControl>>,
    host: JobHost,
}

/// Fetches the bundle that `job` names from the daemon, if it does not exist locally. For example, the role of an SDK
/// worker exists only on the daemon.
pub(crate) fn fetch_missing_bundle(
    setting: &CommandContext,
    job: Option<&Path>,
) -> Result<(), CommandFailure> {
    let Some(name) = job.and_then(crate::job_file::missing_bundle_name) else {
        return Ok(());
    };
    crate::blocking::block_on(async {
        let Some(DaemonConnection { client, .. }) = find_daemon(setting).await? else {
            return Ok(());
        };
        match client.services(None).bundles.show(name.clone()).await {
            // The missing directory is reported later.
            Err(problem) if problem.code == &codes::BUNDLE_NOT_FOUND => Ok(()),
            shown => Ok(crate::bundles::register_daemon_bundle(name.into(), shown?)?),
        }
    })
}

/// The process that runs the jobs.
enum JobHost {
    InProcess {
        node: Box<LocalNode>,
        /// Lives as long as the node.
        _service: JobService,
    },
    /// A daemon of the same user on this machine, which can read the same files as this process.
    LocalDaemon,
    /// A daemon to which job inputs must be uploaded.
    RemoteDaemon(Arc<dyn Uploads>),
}

impl JobBackend {
    /// Connects to the daemon, or returns `None` if there is none.
    pub(crate) async fn with_daemon(setting: &CommandContext) -> Result<Option<Self>, CommandFailure> {
        let Some(DaemonConnection { client, is_local }) = find_daemon(setting).await? else {
            return Ok(None);
        };
        let services = client.services(None);
        let host = if is_local {
            JobHost::LocalDaemon
        } else {
            JobHost::RemoteDaemon(services.uploads)
        };
        Ok(Some(Self {
            jobs: services.jobs,
            control: services.control,
            fleet: Some(services.fleet),
            host,
        }))
    }

    /// Starts a node in this process.
    pub(crate) async fn in_process(config: &Config) -> Result<Self, UserError> {
        let node = Box::new(Box::pin(NodeBuilder::new(config).start()).await?);
        let service = JobService::new(JobServiceArguments {
            node: node.node.clone(),
            cluster: Cluster::standalone(node.node.id(), Arc::clone(&node.clock)),
            store: Arc::clone(&node.store) as _,
            control: None,
            admission: Arc::new(UnrestrictedAdmission),
            clock: Arc::clone(&node.clock),
            // A command runs only one job.
            jobs_max: 1,
        });
        let caller = Caller::owner();
        Ok(Self {
            jobs: service.reads(&caller),
            control: service.control(&caller),
            fleet: None,
            host: JobHost::InProcess {
                node,
                _service: service,
            },
        })
    }

    /// Returns the in-process node, or `None` if a daemon runs the jobs.
    pub(crate) fn node(&self) -> Option<&Node> {
        match &self.host {
            JobHost::InProcess { node, .. } => Some(&node.node),
            JobHost::LocalDaemon | JobHost::RemoteDaemon(_) => None,
        }
    }

    /// Adapts a job for submission to this host. For a local daemon, the bundle's path is made absolute. For
    /// a remote one, the documents are uploaded first, and the job uses the daemon's bundle of the same name.
    pub(crate) async fn prepare_spec(
        &self,
        mut spec: JobSpec,
        bundle: &Bundle,
        data_dir: &Path,
    ) -> Result<JobSpec, UserError> {
        if spec.rows.is_some() {
            // The node makes the plan from its own version of the bundle.
            spec.plan = None;
            spec.shape = Shape::Auto;
        }
        let is_named = matches!(&spec.bundle, Some(BundleRef::Folder(name)) if crate::bundles::daemon_bundle(name).is_some());
        let uploads = match &self.host {
            JobHost::InProcess { .. } => return Ok(spec),
            JobHost::LocalDaemon if is_named => return Ok(spec),
            JobHost::LocalDaemon => {
                let folder = spec.bundle.map(|named| match named {
                    BundleRef::Folder(path) => BundleRef::Folder(std::path::absolute(&path).unwrap_or(path)),
                    kept @ BundleRef::Kept { .. } => kept,
                });
                return Ok(JobSpec {
                    bundle: folder,
                    ..spec
                });
            }
            JobHost::RemoteDaemon(uploads) => uploads,
        };
        if let Some(rows) = &mut spec.rows {
            rows.path = uploads
                .take(admission::pack(vec![InputSpec::whole(rows.path.clone())]))
                .await?
                .path
                .into();
        }
        let mut inputs = Vec::new();
        let has_images = spec.uses_images();
        if !spec.inputs.is_empty() {
            let sent = generated_files::exclude_from_inputs(data_dir, spec.inputs)?;
            let archive = match spec.workspace {
                Some(_) => admission::pack_workspace(sent),
                None => admission::pack_documents(sent, has_images),
            };
            let upload = uploads.take(archive).await?;
            inputs.push(InputSpec::whole(upload.path.into()));
        }
        Ok(JobSpec {
            inputs,
            bundle: spec.bundle.map(|named| {
                if is_named {
                    named
                } else {
                    BundleRef::Folder((&bundle.name).into())
                }
            }),
            ..spec
        })
    }

    /// Pauses the jobs that run in this process. A daemon's jobs keep running.
    pub(crate) async fn stop(&self) {
        if let Some(node) = self.node() {
            // The counters are only statistics, so errors are ignored.
            let _ = node.knowledge().flush_counters().await;
            node.stop().await;
        }
    }

    /// Releases the data directory if this process holds it.
    pub(crate) async fn close(&self) -> Result<(), UserError> {
        match &self.host {
            JobHost::InProcess { node, .. } => node.close().await,
            JobHost::LocalDaemon | JobHost::RemoteDaemon(_) => Ok(()),
        }
    }

    /// Closes the backend and returns `outcome`. An error in `outcome` takes precedence, because it may be the cause of
    /// an error in closing.
    pub(crate) async fn close_after<T>(&self, outcome: Result<T, UserError>) -> Result<T, CommandFailure> {
        let closed = self.close().await;
        let value = outcome?;
        closed?;
        Ok(value)
    }
}
