//! A node in this process, with the stores that it holds.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::knowledge::KnowledgeStore as _;
use anthill_fleet::Enrollment;
use anthill_models::{Embeddings, Registry};
use anthill_programs::Host as ProgramHost;
use anthill_store::{Engine, KnowledgeDb, SqliteStore};
use anthill_supervisors::node::Node;

use crate::services::traces::Traces;
use crate::shares::Shares;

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
    pub(crate) traces: Option<Traces>,
    /// The parts of its gate; `None` if nothing binds its jobs.
    pub(crate) shares: Option<Arc<Shares>>,
}

impl OwnNode {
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
        let knowledge = Arc::clone(&self.knowledge);
        let store = Arc::clone(&self.store);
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
