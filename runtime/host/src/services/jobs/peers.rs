//! The job service's access to the other nodes of a cluster: reads their `NodeCard`s, and forwards callers' requests.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, NodeId};
use anthill_contracts::ports::cluster::{NodeCard, Resources, is_offered};
use anthill_contracts::ports::identity::Caller;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::JobServiceInner;

/// The topic of a submission.
pub(super) const SUBMIT: &str = "job submit";
/// The topic of a forecast.
pub(super) const FORECAST: &str = "job forecast";
/// The topic of a fork.
pub(super) const FORK: &str = "job fork";
/// The topic of a change to a job.
pub(super) const CHANGE: &str = "job change";
/// The topic of `job why`.
pub(super) const WHY: &str = "job why";
/// The topic of a subscription to live text.
pub(super) const LIVE: &str = "job live";
/// The topic of a query that asks a node which of the given resources it lacks.
pub(super) const UNMET: &str = "job unmet";
/// The topic of `node drain`.
pub(super) const DRAIN: &str = "drain";
/// The topic of a query for a node's supervision tree.
pub(super) const TREE: &str = "actor tree";
/// The topic of a request to crash an actor.
pub(super) const CRASH: &str = "actor crash";

/// The outcome of a request to another node.
pub(super) enum ForwardOutcome<A> {
    /// The node replied.
    Replied(Result<A, UserError>),
    /// No reply came, so the request may or may not have been applied.
    Unknown(UserError),
}

impl<A> ForwardOutcome<A> {
    /// Returns the reply, or the error that prevented one.
    pub(super) fn into_result(self) -> Result<A, UserError> {
        match self {
            Self::Replied(reply) => reply,
            Self::Unknown(problem) => Err(problem),
        }
    }
}

impl JobServiceInner {
    /// Forwards a caller's request to another node. That node checks the tenant, but does not write to the audit log.
    pub(super) async fn forward<Q: Serialize + Sync, A: DeserializeOwned>(
        &self,
        node: NodeId,
        topic: &'static str,
        caller: &Caller,
        request: &Q,
    ) -> ForwardOutcome<A> {
        let asked = self.cluster.request(node, topic, &(caller, request)).await;
        asked.map_or_else(ForwardOutcome::Unknown, ForwardOutcome::Replied)
    }

    /// Returns the other node that owns a job, if any.
    pub(super) async fn remote_owner(&self, job_id: JobId) -> Result<Option<NodeId>, UserError> {
        if !self.cluster.is_shared() {
            return Ok(None);
        }
        let rows = self.cluster.coordinator().assignments(vec![job_id]).await?;
        let owner = rows.first().and_then(|row| row.owner);
        Ok(owner.filter(|owner| *owner != self.cluster.node_id()))
    }

    /// Returns the nodes that accept jobs, the least loaded first.
    pub(super) fn accepting_nodes(&self) -> Vec<NodeId> {
        let cards = self.cluster.cards();
        let mut nodes = self.cluster.subscribe_to_polls().borrow().nodes.clone();
        let jobs_max = |node: &NodeId| {
            cards
                .get(node)
                .filter(|card| !card.is_draining)
                .map_or(0, |card| card.jobs_max)
        };
        nodes.retain(|node| jobs_max(&node.node_id) > 0 && self.cluster.is_responsive(node.node_id));
        nodes.sort_by_key(|node| node.jobs.saturating_mul(1000) / jobs_max(&node.node_id));
        nodes.into_iter().map(|node| node.node_id).collect()
    }

    /// Returns the other nodes that accept jobs and advertise these resources, the least loaded first.
    pub(super) fn peers_with(&self, needs: &Resources) -> Vec<NodeId> {
        let cards = self.cluster.cards();
        let mut nodes = self.accepting_nodes();
        let has_all = |card: &NodeCard| needs.iter().all(|need| is_offered(need, &card.offers));
        nodes.retain(|node| *node != self.cluster.node_id() && cards.get(node).is_some_and(has_all));
        nodes
    }

    /// Returns an empty set if some node that accepts jobs is known to have all the resources in `needs`. Otherwise returns
    /// the resources that no such node has. If each is on some node but no node has them all, returns all of `needs`.
    pub(super) async fn needs_missing_in_cluster(&self, needs: &Resources) -> Result<Resources, UserError> {
        let unmet = if self.slots.is_closed() {
            needs.clone()
        } else {
            self.unmet_needs(needs).await?
        };
        if unmet.is_empty() || !self.peers_with(needs).is_empty() {
            return Ok(Resources::new());
        }
        let is_nowhere = |need: &String| self.peers_with(&[need.clone()].into()).is_empty();
        let nowhere: Resources = unmet.into_iter().filter(is_nowhere).collect();
        Ok(if nowhere.is_empty() {
            needs.clone()
        } else {
            nowhere
        })
    }

    /// Whether each of these needs is advertised by some node, even a draining one.
    pub(super) fn are_advertised(&self, needs: &Resources) -> bool {
        let cards = self.cluster.cards();
        needs
            .iter()
            .all(|need| cards.values().any(|card| is_offered(need, &card.offers)))
    }

    /// Updates the `NodeCard` that this node publishes to the cluster, if its resources, slot count or draining state have
    /// changed.
    pub(super) async fn publish_card(&self) -> Result<(), UserError> {
        let offers = self.with_admission(|admission| admission.offers()).await?;
        let change = |card: &mut NodeCard| {
            card.offers = offers;
            card.jobs_max = self.slots.jobs_max() as u64;
            card.is_draining = self.slots.is_closed();
        };
        self.cluster.update_card(change).await
    }
}

/// Formats required resources for an error message. Local paths are shown only to the data directory's owner.
pub(super) fn format_needs(needs: &Resources, caller: &Caller) -> String {
    let shown = |need: &String| match need.split_once(':') {
        Some((kind, name)) if name.starts_with('/') && !caller.is_owner => format!("a {kind} of the machine"),
        _ => format!("`{need}`"),
    };
    needs.iter().map(shown).collect::<Vec<_>>().join(", ")
}

/// Returns the error for a job whose needs no node meets.
pub(super) fn no_node_error(needs: &Resources, caller: &Caller) -> UserError {
    let message = format!("no node that accepts jobs has {}", format_needs(needs, caller));
    UserError::new(&codes::NO_NODE, message)
}
