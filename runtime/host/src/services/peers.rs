//! The current cluster membership, for services that outlive an incarnation of the node.

use std::sync::{Arc, Mutex, PoisonError};

use anthill_contracts::id::NodeId;
use anthill_contracts::ports::store::StoreError;

use super::cluster::Cluster;

/// The cluster membership of the latest incarnation; empty on a single daemon. Clones share it.
#[derive(Clone, Default)]
pub struct CurrentMembership(Arc<Mutex<Option<Cluster>>>);

impl CurrentMembership {
    /// Replaces the membership.
    pub fn set(&self, cluster: &Cluster) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = cluster.is_shared().then(|| cluster.clone());
    }

    /// Returns the membership, if the daemon is a node of a cluster.
    pub fn cluster(&self) -> Option<Cluster> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns this node's id in the cluster.
    pub fn local_id(&self) -> Option<NodeId> {
        self.cluster().map(|cluster| cluster.node_id())
    }

    /// Whether `node_id` is another live node. This queries the store, because the last poll would miss a node that has
    /// just joined.
    pub async fn is_live_peer(&self, node_id: NodeId) -> Result<bool, StoreError> {
        match self.cluster().filter(|cluster| cluster.node_id() != node_id) {
            Some(cluster) => Ok(cluster.coordinator().cards().await?.contains_key(&node_id)),
            None => Ok(false),
        }
    }
}

#[cfg(test)]
pub mod testing;
