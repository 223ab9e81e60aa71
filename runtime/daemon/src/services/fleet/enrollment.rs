//! Enrolls a data directory in a cluster's fleet, at node startup or during a migration.

use std::sync::Arc;

use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::control::ControlStore;
use anthill_contracts::ports::knowledge::{FactArchive, KnowledgeStore};
use anthill_fleet::{Credentials, Enrollment, FLEET_DIR, Roster};
use anthill_knowledge::{ArchiveClient, archive_store, claim_node_number};

use crate::boot;
use crate::config::Config;
use crate::database::{self, Database};

/// Assigns a starting node its number and certificate. The knowledge actor needs the returned archive before it writes
/// anything.
pub(crate) async fn enroll(
    config: &Config,
    knowledge: &dyn KnowledgeStore,
    control: &dyn ControlStore,
    facts: Arc<dyn FactArchive>,
    clock: &Arc<dyn Clock>,
) -> Result<(Enrollment, ArchiveClient), UserError> {
    let [_, _, _, _, _, _, _, _, drawn @ ..] = boot::random().to_le_bytes();
    let enrollment = Enrollment {
        folder: config.data.dir.join(FLEET_DIR),
        node: claim_node_number(knowledge, u64::from_le_bytes(drawn), clock.now()).await?,
        name: config.cluster.node_name(&config.data.dir),
        clock: Arc::clone(clock),
    };
    let credentials = enrollment.join(control).await?;
    Ok((enrollment, ArchiveClient::new(facts, Arc::new(credentials))))
}

/// Copies the fleet and the facts of a data directory into a database, and returns the number of facts. It is
/// idempotent and does not modify the directory.
pub async fn import(
    config: &Config,
    database: &Database,
    control: &dyn ControlStore,
) -> Result<usize, UserError> {
    if let Some(credentials) = Credentials::open(&config.data.dir.join(FLEET_DIR), boot::clock())? {
        Roster::import(control, &credentials).await?;
    }
    match boot::open_knowledge_read_only(config)? {
        Some(store) => archive_store(&store, &*database::facts(database)).await,
        None => Ok(0),
    }
}
