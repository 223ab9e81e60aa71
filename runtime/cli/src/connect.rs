//! Where a command's jobs and knowledge are: with the daemon that is named or that holds the data directory, else here.
//!
//! Commands ask this module and do not know which one they got, so each has one way to do its work. A daemon is found
//! by the socket in its data directory. The way rejected was to note its address in a file: a killed daemon would leave
//! one that another process may have by now, and a socket that no process listens on says so itself.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anthill_api::{Address, Client};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::bundle::{Bundle, BundleRef};
use anthill_contracts::job::spec::{InputSpec, JobSpec, Shape};
use anthill_contracts::ports::colony::{Colony, JobControl, JobReads, Uploads};
use anthill_contracts::ports::fleet::FleetControl;
use anthill_contracts::ports::identity::Caller;
use anthill_daemon::services::cluster::Cluster;
use anthill_daemon::services::jobs::{JobService, JobServiceArguments, recorded};
use anthill_supervisors::node::Node;

use crate::boot;
use crate::builder::NodeBuilder;
use crate::config::Config;
use crate::console::Failure;
use crate::own_node::OwnNode;
use crate::services::intake::{self, Unrestricted};
use crate::setting::Setting;
use crate::{config, own_output};

/// The variable with the key for a daemon over a network. No flag takes it: every user of a machine can read its command
/// lines.
const KEY: &str = "ANTHILL_KEY";

/// A daemon that answers.
struct Found {
    client: Client,
    /// Whether it is reached by its socket; over a network its paths are not those of this machine.
    is_beside: bool,
}

/// The daemon that was named, which must answer, or that of the data directory, if one does.
async fn find(setting: &Setting) -> Result<Option<Found>, UserError> {
    if let Some(text) = &setting.server {
        let address = text.parse::<Address>();
        let address = address.map_err(|error| UserError::new(&codes::USAGE, error))?;
        let is_beside = matches!(address, Address::Socket(_));
        // At the other end of a socket the daemon sees which user this is.
        let key = config::key_from_environment(KEY).filter(|_| !is_beside);
        let client = Client::new(&address, key.as_deref())?;
        client.reach().await?;
        return Ok(Some(Found { client, is_beside }));
    }
    let socket = boot::socket_of(&setting.config.data.dir).ok();
    let Some(socket) = socket.filter(|socket| socket.exists()) else {
        return Ok(None);
    };
    let client = Client::new(&Address::Socket(socket), None)?;
    // A killed daemon leaves its socket behind, and then the directory is free.
    let is_there = client.reach().await.is_ok();
    Ok(is_there.then_some(Found {
        client,
        is_beside: true,
    }))
}

/// The data directory that remembers where jobs have written their results, and which configuration they were given: that
/// of a daemon on this machine, which reads the inputs of the next job, else that of this process.
pub(crate) fn record_dir(setting: &Setting) -> PathBuf {
    match setting.server.as_deref().map(str::parse::<Address>) {
        Some(Ok(Address::Socket(socket))) => folder_of(&socket),
        _ => setting.config.data.dir.clone(),
    }
}

/// The folder in which a file lies.
fn folder_of(file: &Path) -> PathBuf {
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty());
    folder.unwrap_or(Path::new(".")).to_owned()
}

/// The colony of the daemon that `--server` names, or that holds the data directory; `None` where no daemon does.
pub(crate) async fn server(setting: &Setting, tenant: Option<TenantId>) -> Result<Option<Colony>, Failure> {
    Ok(colony(setting, tenant).await?)
}

/// Like [`server`], for a caller that does not end with the error.
pub(crate) async fn colony(setting: &Setting, tenant: Option<TenantId>) -> Result<Option<Colony>, UserError> {
    let found = find(setting).await?;
    Ok(found.map(|found| found.client.colony(tenant)))
}

/// Returns the client of the daemon, if there is one.
pub(crate) async fn client(setting: &Setting) -> Result<Option<Client>, UserError> {
    Ok(find(setting).await?.map(|found| found.client))
}

/// Returns a one-time link into the console of the daemon, if there is one.
pub(crate) async fn console_link(setting: &Setting) -> Result<Option<String>, UserError> {
    match find(setting).await? {
        Some(found) => found.client.console_link().await.map(Some),
        None => Ok(None),
    }
}

/// Returns whether the daemon is reached over a network, and so does not have this machine's paths.
pub(crate) fn is_remote(setting: &Setting) -> bool {
    let address = setting.server.as_deref().map(str::parse::<Address>);
    !matches!(address, None | Some(Ok(Address::Socket(_))))
}

/// The same for what makes no sense without a daemon.
pub(crate) async fn daemon(setting: &Setting, tenant: Option<TenantId>) -> Result<Colony, Failure> {
    let colony = server(setting, tenant).await?;
    colony.ok_or_else(|| {
        let dir = setting.config.data.dir.display();
        let message = format!("no daemon is running on the data directory `{dir}`");
        UserError::new(&codes::SERVER_AWAY, message).into()
    })
}

/// Jobs to look at: a daemon's, else as they are recorded in the data directory, beside whichever process holds it.
pub(crate) async fn jobs(setting: &Setting) -> Result<Arc<dyn JobReads>, Failure> {
    if let Some(colony) = server(setting, None).await? {
        return Ok(colony.jobs);
    }
    let store = boot::open_read_only(&setting.config)?;
    let data_dir = setting.config.data.dir.clone();
    let is_held = Arc::new(move || boot::is_held(&data_dir));
    Ok(recorded(store, boot::clock(), is_held))
}

/// Jobs to work on: a daemon's, else those of a node in this process, which holds the directory until it is closed.
pub(crate) async fn workplace(setting: &Setting) -> Result<Workplace, Failure> {
    match Workplace::with_daemon(setting).await? {
        Some(place) => Ok(place),
        None => Ok(Workplace::own(&setting.config).await?),
    }
}

/// Where jobs are worked on.
pub(crate) struct Workplace {
    /// Its jobs, to look at.
    pub(crate) jobs: Arc<dyn JobReads>,
    /// Its jobs, to submit, resume, cancel and judge.
    pub(crate) control: Arc<dyn JobControl>,
    /// The nodes of a daemon's fleet or cluster.
    pub(crate) fleet: Option<Arc<dyn FleetControl>>,
    host: Host,
}

/// Lets a job file name a bundle that only the daemon has, such as the role of a worker.
pub(crate) fn borrow_bundle(setting: &Setting, job: Option<&Path>) -> Result<(), Failure> {
    let Some(name) = job.and_then(crate::job_file::missing_bundle) else {
        return Ok(());
    };
    crate::blocking::block_on(async {
        let Some(Found { client, .. }) = find(setting).await? else {
            return Ok(());
        };
        match client.colony(None).bundles.show(name.clone()).await {
            // The missing directory is reported later.
            Err(problem) if problem.code == &codes::BUNDLE_NOT_FOUND => Ok(()),
            shown => Ok(crate::bundles::borrow(name.into(), shown?)?),
        }
    })
}

/// Which process carries jobs out.
enum Host {
    /// This one.
    Own {
        node: Box<OwnNode>,
        /// Ends with the node.
        _service: JobService,
    },
    /// A daemon of the same user on this machine, which can read what this process can.
    Beside,
    /// A daemon that is sent what its jobs read.
    Away(Arc<dyn Uploads>),
}

impl Workplace {
    /// Jobs of a daemon; `None` where there is none.
    pub(crate) async fn with_daemon(setting: &Setting) -> Result<Option<Self>, Failure> {
        let Some(Found { client, is_beside }) = find(setting).await? else {
            return Ok(None);
        };
        let colony = client.colony(None);
        let host = if is_beside {
            Host::Beside
        } else {
            Host::Away(colony.uploads)
        };
        Ok(Some(Self {
            jobs: colony.jobs,
            control: colony.control,
            fleet: Some(colony.fleet),
            host,
        }))
    }

    /// Jobs of a node in this process.
    pub(crate) async fn own(config: &Config) -> Result<Self, UserError> {
        let node = Box::new(Box::pin(NodeBuilder::new(config).start()).await?);
        let service = JobService::new(JobServiceArguments {
            node: node.node.clone(),
            cluster: Cluster::alone(node.node.id(), Arc::clone(&node.clock)),
            store: Arc::clone(&node.store) as _,
            control: None,
            admission: Arc::new(Unrestricted),
            clock: Arc::clone(&node.clock),
            // A command carries out one job.
            jobs_max: 1,
        });
        let caller = Caller::owner();
        Ok(Self {
            jobs: service.reads(&caller),
            control: service.control(&caller),
            fleet: None,
            host: Host::Own {
                node,
                _service: service,
            },
        })
    }

    /// The node of this process; `None` where a daemon carries jobs out.
    pub(crate) fn node(&self) -> Option<&Node> {
        match &self.host {
            Host::Own { node, .. } => Some(&node.node),
            Host::Beside | Host::Away(_) => None,
        }
    }

    /// The job as it can be handed in here. Beside a daemon its paths become absolute. Elsewhere its documents are sent
    /// first, and its bundle is the one that the daemon has under the same name.
    pub(crate) async fn addressed(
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
        let is_named =
            matches!(&spec.bundle, Some(BundleRef::Folder(name)) if crate::bundles::borrowed(name).is_some());
        let uploads = match &self.host {
            Host::Own { .. } => return Ok(spec),
            Host::Beside if is_named => return Ok(spec),
            Host::Beside => {
                let folder = spec.bundle.map(|named| match named {
                    BundleRef::Folder(path) => BundleRef::Folder(std::path::absolute(&path).unwrap_or(path)),
                    kept @ BundleRef::Kept { .. } => kept,
                });
                return Ok(JobSpec {
                    bundle: folder,
                    ..spec
                });
            }
            Host::Away(uploads) => uploads,
        };
        if let Some(rows) = &mut spec.rows {
            rows.path = uploads
                .take(intake::pack(vec![InputSpec::whole(rows.path.clone())]))
                .await?
                .path
                .into();
        }
        let mut inputs = Vec::new();
        if !spec.inputs.is_empty() {
            let sent = own_output::left_out(data_dir, spec.inputs)?;
            let archive = match spec.workspace {
                Some(_) => intake::pack_workspace(sent),
                None => intake::pack(sent),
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

    /// Pauses what runs in this process; what a daemon carries out goes on.
    pub(crate) async fn stop(&self) {
        if let Some(node) = self.node() {
            // They are only statistics.
            let _ = node.knowledge().flush_counters().await;
            node.stop().await;
        }
    }

    /// Gives the data directory back, where this process holds it.
    pub(crate) async fn close(&self) -> Result<(), UserError> {
        match &self.host {
            Host::Own { node, .. } => node.close().await,
            Host::Beside | Host::Away(_) => Ok(()),
        }
    }

    /// Closes behind some work. What closing says may follow from what went wrong before; the first cause is what helps.
    pub(crate) async fn close_after<T>(&self, outcome: Result<T, UserError>) -> Result<T, Failure> {
        let closed = self.close().await;
        let value = outcome?;
        closed?;
        Ok(value)
    }
}
