//! The builder through which every node is started: for a command, a trial, a daemon or an application.

use std::panic::resume_unwind;
use std::path::Path;
use std::sync::Arc;
use std::thread;

use anthill_actors::gate::Gate;
use anthill_actors::gate::lease::LeaseValidity;
use anthill_actors::gate::workers::LocalAgents;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::NodeId;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::control::ControlStore;
use anthill_contracts::ports::operations::Hold;
use anthill_contracts::ports::tool::ToolFunctions;
use anthill_knowledge::ArchiveClient;
use anthill_rules::LivePolicy;
use anthill_store::{ControlDb, Engine, KnowledgeDb, SqliteStore};
use anthill_supervisors::node::{BundlePorts, NodeArguments, OpenSources};
use futures::future::{BoxFuture, OptionFuture};

use crate::boot::{self, NodeDependencies};
use crate::config::Config;
use crate::gate_config::GateComponents;
use crate::local_node::{LocalNode, TraceExportHandle};
use crate::metered_embedder::MeteredEmbedder;
use crate::services::conversations::writes;
use crate::services::hold_rows;
use crate::{bundles, policy};

/// Opens a cluster's archive of facts for the node that has this knowledge store.
pub type OpenArchive =
    Box<dyn FnOnce(Arc<KnowledgeDb>) -> BoxFuture<'static, Result<ArchiveClient, UserError>> + Send + Sync>;

/// The stores that a node shares with its cluster.
pub struct SharedStores {
    /// The journal handle for requests. Its operations fail during a database outage.
    pub prompt: Arc<dyn Engine>,
    /// The journal handle for jobs. Its operations retry until an outage ends.
    pub patient: Arc<dyn Engine>,
    pub control: Arc<dyn ControlStore>,
    /// Opens job inputs by name.
    pub open_sources: OpenSources,
    /// Enrolls the node in the cluster's fleet, given its knowledge store, and returns the cluster's archive of facts.
    pub open_archive: OpenArchive,
}

/// The parts of a node that its daemon provides. The daemon also loads the holds and budgets itself.
pub struct DaemonParts {
    pub policy: Arc<LivePolicy>,
    pub node_id: NodeId,
    pub lease_validity: LeaseValidity,
    pub clock: Arc<dyn Clock>,
    /// `None` outside a cluster.
    pub stores: Option<SharedStores>,
}

/// Starts a node on the caller's tokio runtime. By default the node runs the jobs of a single command, subject to the
/// data directory's holds and the configured limits.
pub struct NodeBuilder<'a> {
    config: &'a Config,
    trial_dir: Option<&'a Path>,
    daemon: Option<DaemonParts>,
    agents: LocalAgents,
    functions: ToolFunctions,
}

struct NodeStores {
    prompt: Arc<dyn Engine>,
    patient: Arc<dyn Engine>,
    local: Option<Arc<SqliteStore>>,
    knowledge: Arc<KnowledgeDb>,
}

impl<'a> NodeBuilder<'a> {
    pub fn new(config: &'a Config) -> Self {
        Self {
            config,
            trial_dir: None,
            daemon: None,
            agents: LocalAgents::new(),
            functions: ToolFunctions::new(),
        }
    }

    /// Stores jobs and lessons in the temporary directory `dir`, and disables trace export. Holds, prices and
    /// downloaded models still come from the configured directory.
    #[must_use]
    pub const fn trial_in(mut self, dir: &'a Path) -> Self {
        self.trial_dir = Some(dir);
        self
    }

    #[must_use]
    pub fn with_daemon_parts(mut self, parts: DaemonParts) -> Self {
        self.daemon = Some(parts);
        self
    }

    pub(crate) fn with_rust_extensions(mut self, agents: LocalAgents, functions: ToolFunctions) -> Self {
        self.agents = agents;
        self.functions = functions;
        self
    }

    /// Opens the stores for exclusive use and starts the node.
    pub async fn start(self) -> Result<LocalNode, UserError> {
        self.start_with(|arguments| arguments).await
    }

    /// Like [`Self::start`], but lets `wrap` replace the node's ports, for example to record calls or inject
    /// faults.
    pub async fn start_with(
        self,
        wrap: impl FnOnce(NodeArguments) -> NodeArguments,
    ) -> Result<LocalNode, UserError> {
        let real = self.config;
        let mut config = real.clone();
        config.data.dir = self.trial_dir.unwrap_or(&real.data.dir).to_owned();
        let is_daemon = self.daemon.is_some();
        let parts = self.daemon.map_or_else(|| default_parts(real), Ok)?;
        let clock = parts.clock;
        // Must run before any database is migrated.
        boot::check_formats(&config)?;
        anthill_signals::facts::redact::add_mask_patterns(config.knowledge.compile_masks()?);
        let (holds, restored_at) = stored_holds(real, is_daemon).await?;
        let models = boot::models(real, Arc::clone(&clock))?;
        let embeddings = boot::embeddings(real, Arc::clone(&clock))?;
        let embedder = boot::embedder(real, embeddings.clone()).await?;
        let of_cluster = parts.stores.as_ref();
        let stores = open_stores(&config, of_cluster, &clock)?;
        let control = of_cluster.map(|shared| Arc::clone(&shared.control));
        let traces = match self.trial_dir {
            None => TraceExportHandle::start(&config, Arc::clone(&stores.patient), control, &clock)?,
            Some(_) => None,
        };
        let logins = mcp_token_store(real, of_cluster);
        let (open_sources, open_archive) = parts
            .stores
            .map(|shared| (shared.open_sources, shared.open_archive))
            .unzip();
        let opening = open_archive.map(|open| open(Arc::clone(&stores.knowledge)));
        let archive = OptionFuture::from(opening).await.transpose()?;

        let store = Arc::clone(&stores.patient) as _;
        let has_limits = self.trial_dir.is_none() && policy::limits_tenants(real);
        let is_bound = has_limits || !holds.is_empty() || restored_at.is_some() || !self.agents.is_empty();
        let shares = if is_daemon {
            Some(GateComponents::new(&config, store, Arc::clone(&clock)))
        } else {
            is_bound.then(|| GateComponents::for_command(&config, store, Arc::clone(&clock), self.agents))
        };
        if let Some(shares) = shares.as_ref().filter(|_| !is_daemon) {
            shares.holds.set_restored_at(restored_at);
            load_controls(shares, holds, &parts.policy).await?;
        }
        let booked = embeddings
            .as_ref()
            .map(|client| MeteredEmbedder::start(client, &models, shares.as_ref(), &stores.prompt, &clock));
        let programs = Arc::new(bundles::program_host(&config.data.dir).with_network(config.network.rules()));
        let dependencies = NodeDependencies {
            store: Arc::clone(&stores.patient) as _,
            knowledge: Arc::clone(&stores.knowledge) as _,
            archive,
            models: Arc::clone(&models),
            embedder: booked.or(embedder),
            clock: Arc::clone(&clock),
            bundles: BundlePorts {
                programs: Arc::clone(&programs) as _,
                ..bundles::ports(&config.data.dir)
            },
            gate: shares
                .as_ref()
                .map_or_else(Gate::open, |shares| shares.gate(parts.lease_validity)),
        };
        let mut arguments =
            boot::build_node_arguments(&config, dependencies, parts.policy, self.functions, logins);
        arguments.node_id = parts.node_id;
        arguments.open_sources = open_sources.unwrap_or(arguments.open_sources);
        let node = boot::start_with_arguments(wrap(arguments)).await?;
        node.offer_turn_writes(writes::loader(boot::lazy_control(real), Arc::clone(&clock)));
        Ok(LocalNode {
            node,
            store: stores.prompt,
            local_store: stores.local,
            knowledge: stores.knowledge,
            gate_components: shares.map(Arc::new),
            models,
            embeddings,
            programs,
            clock,
            traces,
        })
    }
}

/// Applies the holds and loads the budgets. Must be called before any job runs.
async fn load_controls(
    components: &GateComponents,
    holds: Vec<Hold>,
    policy: &LivePolicy,
) -> Result<(), UserError> {
    for hold in holds {
        components.holds.set(hold);
    }
    components.connect_policy(policy);
    Ok(components.budgets.open().await?)
}

/// Returns a function that opens the store of MCP server tokens. A trial uses the tokens of the real data directory.
fn mcp_token_store(config: &Config, cluster: Option<&SharedStores>) -> boot::OpenControlStore {
    match cluster.map(|shared| Arc::clone(&shared.control)) {
        Some(control) => Arc::new(move || Ok(Arc::clone(&control))),
        None => boot::lazy_control(config),
    }
}

fn default_parts(config: &Config) -> Result<DaemonParts, UserError> {
    let clock = boot::clock();
    Ok(DaemonParts {
        policy: boot::policy(config)?,
        node_id: boot::new_node_id(&*clock),
        lease_validity: LeaseValidity::default(),
        clock,
        stores: None,
    })
}

/// Opens the job and knowledge stores concurrently, because both block on the disk when their files are new.
fn open_stores(
    config: &Config,
    shared: Option<&SharedStores>,
    clock: &Arc<dyn Clock>,
) -> Result<NodeStores, UserError> {
    thread::scope(|scope| {
        let knowledge = scope.spawn(|| boot::open_knowledge(config));
        let (prompt, patient, local) = if let Some(shared) = shared {
            (Arc::clone(&shared.prompt), Arc::clone(&shared.patient), None)
        } else {
            let local = boot::open_store(config, Arc::clone(clock))?;
            (Arc::clone(&local) as _, Arc::clone(&local) as _, Some(local))
        };
        // Retry on failure: an exiting process may still have had the knowledge store locked while this one waited for
        // the job store.
        let knowledge = knowledge.join().unwrap_or_else(|panic| resume_unwind(panic));
        Ok(NodeStores {
            prompt,
            patient,
            local,
            knowledge: knowledge.or_else(|_| boot::open_knowledge(config))?,
        })
    })
}

/// Returns the holds that a daemon stored in the data directory, and the time at which the directory was last restored from
/// a backup. Returns neither if `is_daemon` is set.
async fn stored_holds(config: &Config, is_daemon: bool) -> Result<(Vec<Hold>, Option<Timestamp>), UserError> {
    // A daemon loads its holds itself.
    if !is_daemon && let Some(control) = ControlDb::open_read_only(&config.data.dir)? {
        return Ok((
            hold_rows::stored_holds(&control).await?,
            hold_rows::restored_at(&control).await?,
        ));
    }
    Ok((Vec::new(), None))
}
