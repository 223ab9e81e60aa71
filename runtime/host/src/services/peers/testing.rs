//! A cluster in memory, for tests of services.

use std::sync::Arc;

use anthill_contracts::id::NodeId;
use anthill_contracts::ports::cluster::NodeCard;
use anthill_store::ownership::MemoryCoordinator;

use crate::services::cluster::{Cluster, ClusterArguments};

/// Returns the tables of a cluster and its two members, the leader first.
pub(crate) async fn two_nodes() -> (Arc<MemoryCoordinator>, [Cluster; 2]) {
    let tables = Arc::new(MemoryCoordinator::default());
    let join = async |number| {
        let joining = Cluster::join(ClusterArguments {
            node_id: NodeId::new(1, number),
            card: NodeCard {
                lease_ms: 60_000,
                ..NodeCard::default()
            },
            prompt: Arc::clone(&tables) as _,
            patient: Arc::clone(&tables) as _,
            clock: crate::boot::clock(),
        });
        joining.await.expect("it joins")
    };
    let nodes = [join(1).await, join(2).await];
    (tables, nodes)
}
