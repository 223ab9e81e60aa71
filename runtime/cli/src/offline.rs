//! Access to a data directory's knowledge without a daemon, for reading or for changing it.
//!
//! Commands get the same ports as from a daemon, so they work the same way in both cases.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::ModelName;
use anthill_contracts::ports::control::ControlStore;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::knowledge::KnowledgeStore;
use anthill_contracts::ports::model::{ModelError, ModelProvider, Models};
use anthill_contracts::ports::services::{KnowledgeControl, KnowledgeReads};
use anthill_contracts::ports::store::Store;
use anthill_daemon::services::knowledge::{KnowledgeService, KnowledgeServiceArguments};
use anthill_host::static_model;
use anthill_knowledge::{KnowledgeArguments, KnowledgeHandle, claim_node_number, node_number};
use anthill_store::KnowledgeDb;
use tokio::task::JoinHandle;

use crate::config::Config;
use crate::{boot, learning};

/// Opens the knowledge store for reading, even if another process owns it.
pub(crate) fn open_reads(config: &Config, caller: &Caller) -> Result<Arc<dyn KnowledgeReads>, UserError> {
    let store = boot::open_knowledge_read_only(config)?.ok_or_else(|| {
        let message = format!("no knowledge is stored in {} yet", config.data.dir.display());
        UserError::new(&codes::DATA_MISSING, message)
    })?;
    Ok(build_service(config, Arc::new(store), AuxiliaryStores::default()).reads(caller))
}

/// Opens the knowledge store exclusively, for changes. The returned `OfflineKnowledge` locks the data
/// directory and must be stopped afterwards.
pub(crate) async fn open_control(
    config: &Config,
    caller: &Caller,
) -> Result<(Arc<dyn KnowledgeControl>, OfflineKnowledge), UserError> {
    let jobs = match boot::open_read_only(config) {
        Err(problem) if problem.code == &codes::DATA_MISSING => None,
        store => Some(store?),
    };
    let control: Arc<dyn ControlStore> = Arc::new(boot::open_control(&config.data.dir)?);
    let alone = OfflineKnowledge::start(config).await?;
    let service = build_service(
        config,
        Arc::clone(&alone.store) as _,
        AuxiliaryStores {
            jobs,
            control: Some(control),
        },
    );
    Ok((service.control(alone.handle.clone(), caller), alone))
}

/// The other stores that the knowledge service uses, if they are open.
#[derive(Default)]
struct AuxiliaryStores {
    jobs: Option<Arc<dyn Store>>,
    control: Option<Arc<dyn ControlStore>>,
}

fn build_service(
    config: &Config,
    store: Arc<dyn KnowledgeStore>,
    AuxiliaryStores { jobs, control }: AuxiliaryStores,
) -> KnowledgeService {
    KnowledgeService::new(KnowledgeServiceArguments {
        store,
        live: None,
        jobs,
        builtins: learning::builtins(config.knowledge.shipped).into(),
        params: config.knowledge.params(),
        groups: config.knowledge.groups.iter().copied().collect(),
        guards: config.knowledge.guards,
        models: Arc::new(LazyModels(config.clone())),
        builtin_roles: Arc::clone(crate::bundles::default_bundle()),
        bundles: None,
        fleet: None,
        reflection: None,
        control,
        clock: boot::clock(),
    })
}

/// Opens the configured models only when one is requested. Most commands request none, and so work even if the model
/// configuration is invalid.
struct LazyModels(Config);

impl Models for LazyModels {
    fn provider(&self, model: &ModelName) -> Result<Arc<dyn ModelProvider>, ModelError> {
        let models = boot::models(&self.0, boot::clock()).map_err(|problem| ModelError::Refused {
            provider: model.provider().to_owned(),
            detail: problem.message,
        })?;
        models.provider(model)
    }
}

/// Returns the number that identifies this node in replicated knowledge and in fleet certificates. Assigns
/// one if the data directory has none yet.
pub(crate) async fn ensure_node_number(config: &Config) -> Result<u64, UserError> {
    if let Some(store) = boot::open_knowledge_read_only(config)?
        && let Some(number) = node_number(&store).await?
    {
        return Ok(number);
    }
    let store = boot::open_knowledge(config)?;
    let number = claim_node_number(&*store, random_node_number(), boot::clock().now()).await;
    store.close()?;
    Ok(number?)
}

fn random_node_number() -> u64 {
    let [_, _, _, _, _, _, _, _, number @ ..] = boot::random().to_le_bytes();
    u64::from_le_bytes(number)
}

/// A knowledge actor that runs in a command's process and holds the data directory.
pub(crate) struct OfflineKnowledge {
    pub(crate) handle: KnowledgeHandle,
    store: Arc<KnowledgeDb>,
    stop: Box<dyn FnOnce() + Send>,
    task: JoinHandle<()>,
}

impl OfflineKnowledge {
    /// Opens the directory and starts the actor.
    pub(crate) async fn start(config: &Config) -> Result<Self, UserError> {
        let embedder = static_model::load(config).await?;
        let store = boot::open_knowledge(config)?;
        let arguments = KnowledgeArguments {
            embedder,
            builtins: learning::builtins(config.knowledge.shipped).into(),
            params: config.knowledge.params(),
            groups: config.knowledge.groups.iter().copied().collect(),
            ..KnowledgeArguments::new(
                Arc::<KnowledgeDb>::clone(&store),
                boot::clock(),
                random_node_number(),
            )
        };
        let handle = KnowledgeHandle::unbound(&arguments);
        let spawned = handle.spawn(arguments).await;
        let spawned = spawned.map_err(|error| UserError::new(&codes::KNOWLEDGE_AWAY, error));
        if spawned.is_err() {
            boot::check_knowledge(&*store).await?;
        }
        let (cell, task) = spawned?;
        Ok(Self {
            handle,
            store,
            stop: Box::new(move || cell.stop(None)),
            task,
        })
    }

    /// Stops the actor and releases the data directory.
    pub(crate) async fn stop(self) -> Result<(), UserError> {
        (self.stop)();
        // All writes have been acknowledged by now, so the task's result does not matter.
        let _ = self.task.await;
        Ok(self.store.close()?)
    }
}
