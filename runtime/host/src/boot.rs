//! Constructs the stores, models, tools and clock of this process from the configuration.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use anthill_actors::gate::Gate;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::NodeId;
use anthill_contracts::job::document::SkipReason;
use anthill_contracts::job::spec::{InputSpec, JobSpec};
use anthill_contracts::ports::clock::{Clock, SystemClock};
use anthill_contracts::ports::control::ControlStore;
use anthill_contracts::ports::extractor::Extractor;
use anthill_contracts::ports::knowledge::{Embedder, KnowledgeStore};
use anthill_contracts::ports::policy::Policy;
use anthill_contracts::ports::program::Programs;
use anthill_contracts::ports::sources::{InputSources, SourceError, SourcesRef};
use anthill_contracts::ports::store::{AuditLogReport, Store, StoreError};
use anthill_contracts::ports::tool::ToolFunctions;
use anthill_documents::{FolderSources, SourceLimits};
use anthill_formats::ChildExtractor;
use anthill_knowledge::{ArchiveClient, node_number};
use anthill_models::{Embeddings, KeyResolver, Registry};
use anthill_programs::ProgramHost;
use anthill_rules::LivePolicy;
use anthill_store::{ControlDb, KnowledgeDb, NodeDirectory, SqliteStore, StoreOptions, UploadFolder};
use anthill_supervisors::node::{BundlePorts, Node, NodeArguments, OpenSources};
use anthill_tools::toolbox::{BundleToolPorts, StandardToolbox, http_client, post_artifact_spec};

use crate::config::{self, Config};
use crate::database::{self, Database, DatabaseUrl, ServerState};
pub use crate::entropy::random;
use crate::{generated_files, learning, notices, policy, prices, static_model};

pub use anthill_formats::extract_if_requested;
#[cfg(feature = "mcp")]
pub use anthill_mcp as mcp;

/// Opens the control store, or returns why that failed.
pub type OpenControlStore = Arc<dyn Fn() -> Result<Arc<dyn ControlStore>, String> + Send + Sync>;

/// Returns the system clock.
pub fn clock() -> Arc<dyn Clock> {
    Arc::new(SystemClock::new())
}

/// Opens the job store for exclusive use by this process.
pub fn open_store(config: &Config, clock: Arc<dyn Clock>) -> Result<Arc<SqliteStore>, UserError> {
    reject_node_directory(&config.data.dir)?;
    let options = StoreOptions {
        database_bytes_max: config.data.journal_bytes_max,
        ..StoreOptions::default()
    };
    Ok(Arc::new(SqliteStore::open(&config.data.dir, clock, options)?))
}

/// Reads the state of a cluster's database server without modifying it.
pub async fn database_state(url: &DatabaseUrl) -> Result<ServerState, UserError> {
    Ok(Database::new(url)?.state().await?)
}

/// Opens the control store and audit log of a data directory.
pub fn open_control(dir: &Path) -> Result<ControlDb, UserError> {
    reject_node_directory(dir)?;
    Ok(ControlDb::open(dir)?)
}

/// Fails if `dir` belongs to a cluster node. A cluster's jobs, keys and holds are only accessible through a running
/// node.
pub fn reject_node_directory(dir: &Path) -> Result<(), UserError> {
    if !NodeDirectory::is_marked(dir) {
        return Ok(());
    }
    let message = format!(
        "the data directory `{}` belongs to a cluster, and no node is running on it",
        dir.display()
    );
    Err(UserError::new(&codes::NODE_DIRECTORY, message))
}

/// Fails if a newer version wrote any database of the data directory.
pub fn check_formats(config: &Config) -> Result<(), UserError> {
    Ok(anthill_store::check_formats(&config.data.dir)?)
}

/// Verifies the hash chains of the operators' audit log; `None` if the data directory has no such log.
pub fn verify_audit_log(config: &Config) -> Result<Option<AuditLogReport>, UserError> {
    Ok(anthill_store::verify_audit_log(&config.data.dir)?)
}

/// Opens the knowledge store for exclusive use by this process.
pub fn open_knowledge(config: &Config) -> Result<Arc<KnowledgeDb>, UserError> {
    let options = StoreOptions {
        database_bytes_max: config.data.journal_bytes_max,
        ..StoreOptions::default()
    };
    Ok(Arc::new(KnowledgeDb::open(&config.data.dir, options)?))
}

/// Opens the knowledge store read-only, even while another process owns it. Returns `None` if there is no such store.
pub fn open_knowledge_read_only(config: &Config) -> Result<Option<KnowledgeDb>, UserError> {
    Ok(KnowledgeDb::open_read_only(&config.data.dir)?)
}

/// Opens the job store read-only, even while another process owns it. Fails if no job has run yet, even if the data
/// directory contains knowledge.
pub fn open_read_only(config: &Config) -> Result<Arc<dyn Store>, UserError> {
    let dir = &config.data.dir;
    reject_node_directory(dir)?;
    match SqliteStore::open_read_only(dir) {
        Err(StoreError::NoData { .. }) if dir.is_dir() => {
            let message = format!(
                "no job has been run in the data directory `{}` yet",
                dir.display()
            );
            Err(UserError::new(&codes::DATA_MISSING, message))
        }
        store => Ok(Arc::new(store?)),
    }
}

/// Whether a process owns the data directory, that is, has locked its `lock` file. The check takes a shared lock and
/// releases it immediately.
pub fn is_locked(data_dir: &Path) -> bool {
    let lock = File::open(data_dir.join("lock"));
    lock.is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// The name of a daemon's socket within its data directory.
const SOCKET: &str = "anthill.sock";

/// Returns the path of the daemon's socket in `data_dir`, which must exist. Symbolic links are resolved, so that the
/// daemon and its clients agree on the path however the directory was specified.
pub fn socket_path(data_dir: &Path) -> io::Result<PathBuf> {
    Ok(data_dir.canonicalize()?.join(SOCKET))
}

/// Builds the model registry, with API keys from the environment.
pub fn models(config: &Config, clock: Arc<dyn Clock>) -> Result<Arc<Registry>, UserError> {
    models_with_keys(config, clock, Arc::new(config::key_from_environment))
}

/// Like [`models`], but with another source of API keys than the environment.
pub fn models_with_keys(
    config: &Config,
    clock: Arc<dyn Clock>,
    keys: KeyResolver,
) -> Result<Arc<Registry>, UserError> {
    let registry = Registry::new(
        config.models.clone(),
        keys,
        clock,
        Arc::new(anthill_brief::extract::answer),
    )?;
    registry.import(prices::load(&config.data.dir)?);
    Ok(Arc::new(registry))
}

/// Builds the embedding client, with its API key from the environment. Returns `None` if no embedding server is
/// configured.
pub fn embeddings(config: &Config, clock: Arc<dyn Clock>) -> Result<Option<Arc<Embeddings>>, UserError> {
    let configured = config.knowledge.embeddings.clone();
    let Some(embeddings) = configured.filter(|embeddings| embeddings.provider.is_some()) else {
        return Ok(None);
    };
    let keys: KeyResolver = Arc::new(config::key_from_environment);
    let client = Embeddings::new(embeddings, &config.models, &keys, clock)?;
    Ok(Some(Arc::new(client.reporting_to(notices::notice))))
}

/// Returns the node's embedder: `client` if given, and otherwise the static model.
pub async fn embedder(
    config: &Config,
    client: Option<Arc<Embeddings>>,
) -> Result<Option<Arc<dyn Embedder>>, UserError> {
    match client {
        Some(client) => Ok(Some(client)),
        None => static_model::load(config).await,
    }
}

/// Loads the operator's policy. A rules file that is missing or invalid is an error.
pub fn policy(config: &Config) -> Result<Arc<LivePolicy>, UserError> {
    Ok(Arc::new(LivePolicy::new(policy::load(&config.policy)?)))
}

/// The dependencies that a node is started with.
pub struct NodeDependencies {
    /// The job store.
    pub store: Arc<dyn Store>,
    pub knowledge: Arc<dyn KnowledgeStore>,
    /// The fact archive of the node's cluster, if it has one.
    pub archive: Option<ArchiveClient>,
    pub models: Arc<Registry>,
    /// The embedding model, if one is configured.
    pub embedder: Option<Arc<dyn Embedder>>,
    pub clock: Arc<dyn Clock>,
    /// Loads bundles and runs their programs.
    pub bundles: BundlePorts,
    /// The gate that agents pass before they start and before each call.
    pub gate: Gate,
}

/// Starts a node on stores that the caller has opened. Unlike [`NodeBuilder`](crate::builder::NodeBuilder), it does not load
/// holds and budgets.
pub async fn start_node(
    config: &Config,
    context: NodeDependencies,
    (policy, node_id): (Arc<dyn Policy>, NodeId),
    open_sources: Option<OpenSources>,
) -> Result<Node, UserError> {
    let arguments = build_node_arguments(
        config,
        context,
        policy,
        ToolFunctions::new(),
        lazy_control(config),
    );
    start_with_arguments(NodeArguments {
        node_id,
        open_sources: open_sources.unwrap_or(arguments.open_sources),
        ..arguments
    })
    .await
}

pub(crate) async fn start_with_arguments(arguments: NodeArguments) -> Result<Node, UserError> {
    let knowledge = Arc::clone(&arguments.knowledge);
    let started = Node::start(arguments).await;
    if started.is_err() {
        check_knowledge(&*knowledge).await?;
    }
    started
}

/// Fails if the knowledge store cannot be loaded. Use it to get the error code, which is lost when the
/// knowledge actor fails to start.
pub async fn check_knowledge(store: &dyn KnowledgeStore) -> Result<(), UserError> {
    node_number(store).await?;
    Ok(())
}

/// Builds the arguments for starting a node with the configured policy.
pub fn node_arguments(config: &Config, context: NodeDependencies) -> Result<NodeArguments, UserError> {
    Ok(build_node_arguments(
        config,
        context,
        policy(config)?,
        ToolFunctions::new(),
        lazy_control(config),
    ))
}

#[cfg_attr(
    not(feature = "mcp"),
    expect(clippy::needless_pass_by_value, reason = "only MCP uses `control`")
)]
pub(crate) fn build_node_arguments(
    config: &Config,
    context: NodeDependencies,
    policy: Arc<dyn Policy>,
    functions: ToolFunctions,
    control: OpenControlStore,
) -> NodeArguments {
    let NodeDependencies {
        store,
        knowledge,
        archive,
        models,
        embedder,
        clock,
        bundles,
        gate,
    } = context;
    #[cfg(feature = "mcp")]
    let mcp = Some(Arc::new(
        mcp_client(Arc::clone(&bundles.programs), config, control).with_store(Arc::clone(&store)),
    ) as _);
    #[cfg(not(feature = "mcp"))]
    let mcp = None;
    let host = Arc::new(crate::bundles::program_host(&config.data.dir).with_network(config.network.rules()));
    let own_tools = BundleToolPorts {
        programs: Arc::clone(&bundles.programs),
        vault: Arc::<ProgramHost>::clone(&host),
        mcp,
        network: config.network.rules(),
        functions,
    };
    NodeArguments {
        node_id: new_node_id(&*clock),
        clock,
        random: Arc::new(random),
        store,
        models,
        knowledge,
        archive,
        builtins: learning::builtins(config.knowledge.shipped).into(),
        params: config.knowledge.params(),
        groups: config.knowledge.groups.iter().copied().collect(),
        guards: config.knowledge.guards,
        embedder,
        toolbox: Arc::new(
            StandardToolbox::new()
                .with_bundle_tools(own_tools)
                .with_workspaces(host)
                .with_extractor(extractor())
                .with_web(config::web_settings()),
        ),
        answer_tool: post_artifact_spec(),
        open_sources: {
            let data_dir = config.data.dir.clone();
            Arc::new(move |spec| open_sources(spec, &data_dir))
        },
        bundles,
        gate,
        policy,
    }
}

/// Returns a function that opens the control store of the cluster or data directory on first use.
pub fn lazy_control(config: &Config) -> OpenControlStore {
    let dir = config.data.dir.clone();
    let open = move || -> Result<Arc<dyn ControlStore>, UserError> {
        if let Some(url) = &config::ClusterConfig::store_of(None)? {
            return Ok(database::control(&Database::new(url)?));
        }
        if NodeDirectory::is_marked(&dir) {
            return Err(UserError::new(
                &codes::NODE_DIRECTORY,
                "a cluster keeps tokens in its database: set ANTHILL_STORE",
            ));
        }
        let control = open_control(&dir)?;
        // The default data directory is inside the user's project. Do not overwrite an existing `.gitignore`.
        let _ = File::create_new(dir.join(".gitignore"))
            .and_then(|mut file| io::Write::write_all(&mut file, b"/control.db*\n/.gitignore\n"));
        Ok(Arc::new(control))
    };
    let opened = OnceLock::new();
    Arc::new(move || {
        let control = opened
            .get()
            .cloned()
            .map_or_else(&open, Ok)
            .map_err(|problem| problem.message)?;
        Ok(Arc::clone(opened.get_or_init(|| control)))
    })
}

/// Builds an MCP client that starts its servers through `programs`.
#[cfg(feature = "mcp")]
pub fn mcp_client(
    programs: Arc<dyn Programs>,
    config: &Config,
    control: OpenControlStore,
) -> mcp::client::Client {
    mcp::client::Client::new(mcp::client::ClientDependencies {
        programs,
        vault: Arc::new(crate::bundles::program_host(&config.data.dir)),
        http: http_client,
        network: config.network.rules(),
        control,
        packages: crate::bundles::mcp_packages_dir(),
    })
}

/// Opens a job's input documents, excluding the files that this data directory's jobs have generated. Finding no documents
/// is not an error here, because such a job is rejected before submission.
pub fn open_sources(spec: &JobSpec, data_dir: &Path) -> Result<SourcesRef, SourceError> {
    let mut inputs = spec.inputs.clone();
    for input in &mut inputs {
        if let Some(path) = UploadFolder::find_relocated(data_dir, &spec.tenant, &input.path) {
            input.path = path;
        }
    }
    let own =
        generated_files::excluded_paths(data_dir, &inputs).map_err(|problem| SourceError::Unreadable {
            path: data_dir.display().to_string(),
            detail: problem.message,
        })?;
    // Mark the uploads as in use before the job is known to be running: a garbage collection in progress may already
    // have listed the open jobs.
    UploadFolder::mark_used(data_dir, inputs.iter().map(|input| input.path.as_path()));
    let sources = open_inputs(&inputs, SourceLimits::from_spec(&spec.work), data_dir)?
        .with_images(spec.uses_images())
        .with_chat_paths(spec);
    reject_unread_documents(spec, &sources)?;
    Ok(Arc::new(match spec.workspace {
        Some(_) => sources.without_generated(own).with_ignore_files(),
        None => sources.without_generated(own),
    }))
}

/// Opens inputs with text extraction. Extracted text is stored in the data directory if it exists, because the system's
/// temporary directory may be read-only or in memory.
pub fn open_inputs(
    inputs: &[InputSpec],
    limits: SourceLimits,
    data_dir: &Path,
) -> Result<FolderSources, SourceError> {
    let temporary = Some(data_dir.to_owned()).filter(|folder| folder.is_dir());
    let temporary = temporary.unwrap_or_else(std::env::temp_dir);
    Ok(FolderSources::open(inputs, limits)?.with_extractor(extractor(), &temporary))
}

pub fn extractor() -> Arc<dyn Extractor> {
    Arc::new(ChildExtractor::new())
}

/// Generates the ID of a node that is about to start.
pub fn new_node_id(clock: &dyn Clock) -> NodeId {
    NodeId::new(clock.now().0, random())
}

/// Fails if the inputs have a file that only the feature `documents` can read. A job would otherwise succeed without it.
pub(crate) fn reject_unread_documents(spec: &JobSpec, sources: &dyn InputSources) -> Result<(), SourceError> {
    if cfg!(feature = "documents") || spec.workspace.is_some() {
        return Ok(());
    }
    let mut skipped = sources.list()?.skipped.into_iter();
    let unread = skipped.find(|file| file.reason == SkipReason::OldFormat);
    unread.map_or(Ok(()), |file| {
        Err(SourceError::Unreadable {
            path: file.path,
            detail: file.reason.description().to_owned(),
        })
    })
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    is_locked as is_held, socket_path as socket_of, start_node as node, verify_audit_log as verify_trail,
};
