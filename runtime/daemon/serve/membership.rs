//! An incarnation's place in its cluster. A single daemon is a cluster of one.
//!
//! A node that restarts after a crash does not remove its predecessor, but waits for that lease to expire. The directory lock proves
//! nothing about a copy of the directory, and a node that is removed while it trusts its lease could call after a `kill`.

use std::sync::Arc;

use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::cluster::NodeCard;
use anthill_postgres::Database;
use anthill_postgres::coordinator::PgCoordinator;

use crate::config::Config;
use crate::services::cluster::{Cluster, ClusterArguments};

/// Joins under a new id. `database` holds the prompt handle and the incarnation's patient one.
pub(super) async fn join(
    config: &Config,
    database: Option<(&Database, &Database)>,
    clock: Arc<dyn Clock>,
) -> Result<Cluster, UserError> {
    let node_id = crate::boot::new_node_id(&*clock);
    let Some((prompt, patient)) = database else {
        return Ok(Cluster::alone(node_id, clock));
    };
    let card = NodeCard {
        name: config.cluster.node_name(&config.data.dir),
        version: crate::version::with_commit(),
        lease_ms: u64::try_from(config.cluster.lease.duration().as_millis()).unwrap_or(u64::MAX),
        ..NodeCard::default()
    };
    let coordinator = PgCoordinator::new(prompt);
    let arguments = ClusterArguments {
        node_id,
        card,
        patient: Arc::new(coordinator.on(patient)),
        prompt: Arc::new(coordinator),
        clock,
    };
    Cluster::join(arguments).await
}
