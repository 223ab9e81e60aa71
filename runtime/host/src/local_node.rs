//! A node running in this process, together with its stores.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::knowledge::KnowledgeStore as _;
use anthill_models::{Embeddings, Registry};
use anthill_programs::ProgramHost;
use anthill_store::{Engine, KnowledgeDb, SqliteStore};
use anthill_supervisors::node::Node;

use crate::gate_config::GateComponents;
#[cfg(feature = "server")]
pub(crate) use crate::services::traces::TraceExportHandle;

/// Takes the place of the trace exporter in a build without the feature `server`.
#[cfg(not(feature = "server"))]
#[derive(Clone)]
pub(crate) enum TraceExportHandle {}

#[cfg(not(feature = "server"))]
impl TraceExportHandle {
    /// Fails if a collector is configured.
    pub(crate) fn start(
        config: &crate::config::Config,
        _: Arc<dyn Engine>,
        _: Option<Arc<dyn anthill_contracts::ports::control::ControlStore>>,
        _: &Arc<dyn Clock>,
    ) -> Result<Option<Self>, UserError> {
        match config.telemetry.traces.url()? {
            Some(_) => Err(crate::features::missing("exporting traces", "server")),
            None => Ok(None),
        }
    }

    fn shut_down(&self) -> std::future::Ready<()> {
        match *self {}
    }
}

/// A node running in this process, with the stores of its data directory. Clones refer to the same node.
#[derive(Clone)]
pub struct LocalNode {
    pub node: Node,
    /// The journal and its read models.
    pub store: Arc<dyn Engine>,
    /// The concrete store underlying `store`, or `None` in a cluster.
    pub local_store: Option<Arc<SqliteStore>>,
    pub knowledge: Arc<KnowledgeDb>,
    pub models: Arc<Registry>,
    /// The embeddings client, if one is configured.
    pub embeddings: Option<Arc<Embeddings>>,
    /// The host that runs the programs of bundles.
    pub programs: Arc<ProgramHost>,
    pub clock: Arc<dyn Clock>,
    /// The trace exporter, if a collector is configured.
    pub(crate) traces: Option<TraceExportHandle>,
    /// The components of the gate, or `None` if no holds or limits apply to the node's jobs.
    pub gate_components: Option<Arc<GateComponents>>,
}

impl LocalNode {
    /// Returns the error that has stopped the job store or the knowledge store, if any. Writes fail until the directory
    /// is reopened.
    pub fn failure(&self) -> Option<UserError> {
        let of_jobs = self.store.failure().map(UserError::from);
        of_jobs.or_else(|| self.knowledge.failure().map(UserError::from))
    }

    /// Returns the size of the job database or the knowledge database, whichever is larger. The same size limit applies to
    /// each. An unreadable database counts as 0.
    pub async fn database_bytes(&self) -> u64 {
        let of_jobs = match &self.local_store {
            Some(local) => local.database_bytes().await.unwrap_or_default(),
            None => 0,
        };
        of_jobs.max(self.knowledge.database_bytes().await.unwrap_or_default())
    }

    /// Pauses every job, stops the node and releases the data directory.
    pub async fn close(&self) -> Result<(), UserError> {
        self.node.stop().await;
        if let Some(traces) = &self.traces {
            traces.shut_down().await;
        }
        let knowledge = Arc::clone(&self.knowledge);
        let store = Arc::clone(&self.store);
        // Close on a blocking thread, so that a second signal is handled even if the disk hangs.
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
