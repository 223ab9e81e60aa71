//! Joins an incarnation to its cluster. A single daemon is a cluster of one.
//!
//! A node that restarts after a crash does not remove its previous membership, but waits for the old lease to expire. This
//! is because the old node may still be running, on a copy of the data directory that the directory lock does not cover. If
//! it were removed while it still trusts its lease, it could make calls after an operator's `kill`.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::job::event::{BASE_FORMAT, EVENT_FORMAT};
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::cluster::NodeCard;
use anthill_contracts::ports::store::StoreError;

use crate::config::Config;
use crate::database::{self, Database, FORMAT_KEY};
use crate::notices;
use crate::services::cluster::{Cluster, ClusterArguments};

/// Joins the cluster under a new node ID. `database` contains two handles. Operations on the first fail during an outage.
/// The second belongs to this incarnation, and retries until the outage ends.
pub(super) async fn join(
    config: &Config,
    database: Option<(&Database, &Database)>,
    clock: Arc<dyn Clock>,
) -> Result<Cluster, UserError> {
    let node_id = crate::boot::new_node_id(&*clock);
    let Some((prompt, patient)) = database else {
        let cluster = Cluster::standalone(node_id, clock);
        cluster
            .update_card(|card| card.name = config.cluster.name.clone().unwrap_or_default())
            .await?;
        return Ok(cluster);
    };
    let card = NodeCard {
        name: config.cluster.node_name(&config.data.dir),
        version: crate::version::with_commit(),
        lease_ms: u64::try_from(config.cluster.lease.duration().as_millis()).unwrap_or(u64::MAX),
        formats: [(FORMAT_KEY.to_owned(), EVENT_FORMAT.into())].into(),
        ..NodeCard::default()
    };
    let [coordinator, patient] = database::coordinators(prompt, patient);
    let arguments = ClusterArguments {
        node_id,
        card,
        patient,
        prompt: coordinator,
        clock,
    };
    let cluster = Cluster::join(arguments).await?;
    cluster.set_format_database(prompt.clone());
    if let Err(problem) = wait_for_writable_format(&cluster, prompt).await {
        cluster.leave().await;
        return Err(problem);
    }
    Ok(cluster)
}

/// Waits until the cluster's active data format is one that this node can write. Nodes of an older version block this until
/// they stop or, if they have died, until their leases expire.
async fn wait_for_writable_format(cluster: &Cluster, database: &Database) -> Result<(), UserError> {
    let mut reported = Vec::new();
    loop {
        let older = database.adopt_format(&(BASE_FORMAT..=EVENT_FORMAT)).await?;
        if cluster.is_lost() {
            return Err(StoreError::LeaseLost.into());
        }
        if older.is_empty() {
            return Ok(());
        }
        if older != reported {
            let names = older.join(", ");
            notices::notice(&format!(
                "waiting for the nodes that cannot read this version's format to stop: {names}"
            ));
            reported = older;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
