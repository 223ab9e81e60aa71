//! A node in this process, with the stores that it holds.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread;

use anthill_actors::gate::Gate;
use anthill_actors::gate::lease::Trust;
use anthill_cluster::Enrollment;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::NodeId;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::control::ControlStore;
use anthill_contracts::ports::knowledge::{FactArchive, KnowledgeStore as _};
use anthill_contracts::ports::operations::Hold;
use anthill_contracts::ports::policy::Policy;
use anthill_contracts::ports::store::Store;
use anthill_models::{Embeddings, Registry};
use anthill_programs::Host as ProgramHost;
use anthill_store::{ControlDb, Engine, KnowledgeDb, SqliteStore};
use anthill_supervisors::node::{BundlePorts, Node, OpenSources};

use crate::boot::{self, NodeDependencies};
use crate::bundles;
use crate::config::Config;
use crate::services::fleet::enroll;
use crate::services::holds;
use crate::services::traces::Traces;
use crate::shares::Shares;

/// Returns the gate of a trial run on a temporary store. The holds of the real data directory bind it.
pub async fn gate_of_trial(
    config: &Config,
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
) -> Result<Gate, UserError> {
    let holds = stored_holds(config).await?;
    if holds.is_empty() {
        return Ok(Gate::open());
    }
    let shares = Shares::of_command(config, store, clock);
    for hold in holds {
        shares.holds.set(hold);
    }
    Ok(shares.gate(Trust::default()))
}

/// Returns the holds that a daemon has stored in its data directory.
async fn stored_holds(config: &Config) -> Result<Vec<Hold>, UserError> {
    match ControlDb::open_read_only(&config.data.dir)? {
        Some(control) => Ok(holds::stored_holds(&control).await?),
        None => Ok(Vec::new()),
    }
}

/// A node of this process, with the data directory that it holds. Clones are the same node.
#[derive(Clone)]
pub struct OwnNode {
    /// The node.
    pub node: Node,
    /// The journal and its read models.
    pub store: Arc<dyn Engine>,
    /// The same store, unless the node is part of a cluster.
    pub(crate) local: Option<Arc<SqliteStore>>,
    /// The knowledge store.
    pub knowledge: Arc<KnowledgeDb>,
    /// Its place in the fleet of its cluster, if it has one.
    pub(crate) enrollment: Option<Enrollment>,
    /// The model providers.
    pub models: Arc<Registry>,
    /// The embeddings client, if one is configured.
    pub embeddings: Option<Arc<Embeddings>>,
    /// The host of bundles' programs.
    pub programs: Arc<ProgramHost>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// What tells a collector of its jobs, where there is one.
    traces: Option<Traces>,
}

/// The stores of a node in a cluster.
pub(crate) struct SharedStores {
    /// The journals for requests, which fail during an outage.
    pub(crate) prompt: Arc<dyn Engine>,
    /// The journals for jobs, which wait for the end of an outage.
    pub(crate) patient: Arc<dyn Engine>,
    /// The control rows.
    pub(crate) control: Arc<dyn ControlStore>,
    /// Opens the inputs of jobs by their names.
    pub(crate) open_sources: OpenSources,
    /// The facts of all nodes, which wait for the end of an outage.
    pub(crate) facts: Arc<dyn FactArchive>,
}

impl OwnNode {
    /// Opens the data directory for this process alone, and starts the node behind a gate that may ask the store.
    pub async fn start(
        config: &Config,
        clock: Arc<dyn Clock>,
        gate: impl FnOnce(&Arc<dyn Engine>) -> Gate + Send,
    ) -> Result<Self, UserError> {
        let identity = (boot::policy(config)? as _, boot::new_node_id(&*clock));
        Self::start_under(identity, None, config, clock, gate).await
    }

    /// Starts the node of a command that runs jobs, under the holds of its directory and the limits of its configuration.
    pub async fn start_for_command(config: &Config, clock: Arc<dyn Clock>) -> Result<Self, UserError> {
        let holds = stored_holds(config).await?;
        if holds.is_empty() && !crate::policy::limits_tenants(config) {
            return Self::start(config, clock, |_| Gate::open()).await;
        }
        let policy = boot::policy(config)?;
        let identity = (Arc::clone(&policy) as _, boot::new_node_id(&*clock));
        let mut shares = None;
        let starting = Self::start_under(identity, None, config, Arc::clone(&clock), |store| {
            let made = Shares::of_command(config, Arc::clone(store) as _, clock);
            shares.insert(made).gate(Trust::default())
        });
        let own = starting.await?;
        let shares = shares.expect("a node starts behind its gate");
        for hold in holds {
            shares.holds.set(hold);
        }
        shares.switch_drafts_of(&policy);
        if let Err(problem) = shares.accounts.open().await {
            // The first problem is the one to report.
            let _ = own.close().await;
            return Err(problem.into());
        }
        Ok(own)
    }

    /// Starts the node like [`Self::start`], with a loaded policy and a given id, on shared stores if there are any. `gate` receives
    /// the store that jobs use.
    pub(crate) async fn start_under(
        (policy, node_id): (Arc<dyn Policy>, NodeId),
        shared: Option<SharedStores>,
        config: &Config,
        clock: Arc<dyn Clock>,
        gate: impl FnOnce(&Arc<dyn Engine>) -> Gate + Send,
    ) -> Result<Self, UserError> {
        // Before any database is migrated.
        boot::check_formats(config)?;
        let models = boot::models(config, Arc::clone(&clock))?;
        let embeddings = boot::embeddings(config, Arc::clone(&clock))?;
        let embedder = boot::embedder(config, embeddings.clone()).await?;
        let fleet = shared
            .as_ref()
            .map(|shared| (Arc::clone(&shared.control), Arc::clone(&shared.facts)));
        let open_sources = shared.as_ref().map(|shared| Arc::clone(&shared.open_sources));
        // Both wait for the disk where their files are new.
        let (stores, knowledge) = thread::scope(|scope| {
            let knowledge = scope.spawn(|| boot::open_knowledge(config));
            let stores = match shared {
                Some(shared) => Ok((shared.prompt, shared.patient, Some(shared.control), None)),
                None => boot::open_store(config, Arc::clone(&clock)).map(|local| {
                    (
                        Arc::clone(&local) as _,
                        Arc::clone(&local) as _,
                        None,
                        Some(local),
                    )
                }),
            };
            (stores, knowledge.join())
        });
        let (store, of_jobs, control, local) = stores?;
        let traces = Traces::start(config, Arc::clone(&of_jobs), control, &clock)?;
        let knowledge = match knowledge {
            Ok(knowledge) => knowledge?,
            Err(panic) => resume_unwind(panic),
        };
        let enrolled = match fleet {
            Some((control, facts)) => Some(enroll(config, &*knowledge, (&*control, facts), &clock).await?),
            None => None,
        };
        let (enrollment, archive) = enrolled.unzip();
        let programs = Arc::new(bundles::host(&config.data.dir));
        let ground = NodeDependencies {
            store: Arc::clone(&of_jobs) as _,
            knowledge: Arc::clone(&knowledge) as _,
            archive,
            models: Arc::clone(&models),
            embedder,
            clock: Arc::clone(&clock),
            bundles: BundlePorts {
                programs: Arc::clone(&programs) as _,
                ..bundles::ports(&config.data.dir)
            },
            gate: gate(&of_jobs),
        };
        let node = boot::node(config, ground, (policy, node_id), open_sources).await?;
        Ok(Self {
            node,
            store,
            local,
            knowledge,
            enrollment,
            models,
            embeddings,
            programs,
            clock,
            traces,
        })
    }

    /// Why nothing can be written any more, until the directory is opened anew; nothing where all is well.
    pub fn failure(&self) -> Option<UserError> {
        let of_jobs = self.store.failure().map(UserError::from);
        of_jobs.or_else(|| self.knowledge.failure().map(UserError::from))
    }

    /// Bytes of the longer one of the two databases, each of which has the same limit; 0 where they cannot be read.
    pub async fn database_bytes(&self) -> u64 {
        let of_jobs = match &self.local {
            Some(local) => local.database_bytes().await.unwrap_or_default(),
            None => 0,
        };
        of_jobs.max(self.knowledge.database_bytes().await.unwrap_or_default())
    }

    /// Pauses every job, stops the node and gives the directory back.
    pub async fn close(&self) -> Result<(), UserError> {
        self.node.stop().await;
        if let Some(traces) = &self.traces {
            traces.end().await;
        }
        let (knowledge, store) = (Arc::clone(&self.knowledge), Arc::clone(&self.store));
        // A disk may hang, and a second signal must be heard all the same.
        let closing = tokio::task::spawn_blocking(move || -> Result<(), UserError> {
            let learned = knowledge.close();
            store.close()?;
            Ok(learned?)
        });
        closing
            .await
            .unwrap_or_else(|error| Err(UserError::new(&codes::DEFECT, error)))
    }
}
