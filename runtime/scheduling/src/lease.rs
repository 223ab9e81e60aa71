//! Node leases: when a node renews its lease, how long it may rely on it, and when it expires a peer's.
//!
//! All times come from the node's own monotonic clock. A renewal counts from the moment it was *sent*, and a peer's
//! silence from the moment its renewal count was *received*. A node therefore stops trusting its lease before any other
//! node can expire it.

use std::collections::BTreeMap;
use std::time::Duration;

use anthill_contracts::id::NodeId;
use anthill_contracts::ports::cluster::{ClusterPollResult, Departure, NodeCard, Poll, Renewal};

/// The polling interval of an idle node, unless its lease is very short.
const INTERVAL: Duration = Duration::from_millis(300);

/// Returns the cluster's control version: the highest version of any control space.
pub fn control_version(result: &ClusterPollResult) -> u64 {
    result.versions.values().copied().max().unwrap_or_default()
}

/// Whether every node that is still in the cluster has applied the control version `version`. Nodes that join
/// later do not matter, because they apply it before they trust their lease.
pub fn is_applied_everywhere(result: &ClusterPollResult, version: u64) -> bool {
    control_version(result) >= version && result.nodes.iter().all(|node| node.applied >= version)
}

/// A successful poll and its result.
#[derive(Debug, Clone, Copy)]
pub struct CompletedPoll<'a> {
    /// The request.
    pub poll: Poll,
    /// A time no later than when the request was sent.
    pub sent: Duration,
    /// A time no earlier than when the response arrived.
    pub received: Duration,
    /// The response.
    pub polled: &'a ClusterPollResult,
    /// The descriptions of the nodes, which include their lease periods.
    pub cards: &'a BTreeMap<NodeId, NodeCard>,
}

/// A node's own lease, and its view of its peers' leases.
#[derive(Debug, Clone)]
pub struct NodeLease {
    node_id: NodeId,
    period: Duration,
    /// The last renewal and when it was sent; `None` after a failed poll.
    renewed: Option<(Renewal, Duration)>,
    applied: u64,
    trusted_until: Duration,
    /// A control version that this node has yet to apply, and the value that `trusted_until` gets once it has.
    pending: Option<(u64, Duration)>,
    is_over: bool,
    received: Duration,
    peers: BTreeMap<NodeId, PeerObservation>,
}

/// Tracks the time since a peer last renewed its lease.
#[derive(Debug, Clone, Copy)]
struct PeerObservation {
    renewals: u64,
    period: Duration,
    silence: Duration,
    /// Whether a long gap between this node's polls has already reset `silence`. Only the first gap does,
    /// because slow polls would otherwise prevent a failover.
    has_restarted: bool,
}

impl NodeLease {
    /// Creates the lease of a node that has joined but not yet polled.
    pub const fn new(node_id: NodeId, period: Duration) -> Self {
        Self {
            node_id,
            period,
            renewed: None,
            applied: 0,
            trusted_until: Duration::ZERO,
            pending: None,
            is_over: false,
            received: Duration::ZERO,
            peers: BTreeMap::new(),
        }
    }

    /// Returns the maximum interval between two polls.
    pub fn interval(&self) -> Duration {
        INTERVAL.min(self.period / 4)
    }

    /// Returns the next poll. It renews the lease after a fifth of the period, or if there is something new to report.
    pub fn next_poll(&self, now: Duration, jobs: u64) -> Poll {
        let renewal = Renewal {
            applied: self.applied,
            jobs,
        };
        let is_fresh = |(last, sent)| last == renewal && now < sent + self.period / 5;
        Poll {
            node_id: self.node_id,
            renewal: (!self.renewed.is_some_and(is_fresh)).then_some(renewal),
        }
    }

    /// Handles a successful poll, and returns the nodes to expire.
    pub fn on_poll(&mut self, contact: CompletedPoll<'_>) -> Vec<(NodeId, Departure)> {
        let nodes = &contact.polled.nodes;
        if self.is_over || nodes.iter().all(|node| node.node_id != self.node_id) {
            self.end();
            return Vec::new();
        }
        if let Some(renewal) = contact.poll.renewal {
            self.renewed = Some((renewal, contact.sent));
            // The 10% margin covers clock drift, and the time between checking the lease and making the call.
            let until = contact.sent + self.period.saturating_sub(self.period / 10);
            match control_version(contact.polled) {
                version if version <= self.applied => self.trusted_until = self.trusted_until.max(until),
                // Keep the oldest pending version, so that a stream of changes cannot starve the node.
                version if self.pending.is_some_and(|(older, _)| older < version) => {}
                version => self.pending = Some((version, until)),
            }
        }
        self.observe(contact);
        let silent = self.peers.iter().filter(|(_, peer)| peer.silence >= peer.period);
        silent
            .map(|(node_id, &PeerObservation { renewals, .. })| (*node_id, Departure::Expired { renewals }))
            .collect()
    }

    /// Handles a failed poll. This node's lease stays valid as before, and the time that each peer has been silent is reset.
    pub fn on_failure(&mut self) {
        self.renewed = None;
        self.peers.clear();
    }

    /// Records that the node has applied a control version.
    pub fn on_applied(&mut self, version: u64) {
        self.applied = version;
        if let Some((_, until)) = self.pending.take_if(|(needed, _)| *needed <= version) {
            self.trusted_until = self.trusted_until.max(until);
        }
    }

    /// Ends the lease permanently.
    pub fn end(&mut self) {
        self.is_over = true;
        self.trusted_until = Duration::ZERO;
        self.pending = None;
    }

    /// Whether the lease was expired or ended.
    pub const fn is_over(&self) -> bool {
        self.is_over
    }

    /// Returns the time until which the node may start calls.
    pub const fn trusted_until(&self) -> Duration {
        self.trusted_until
    }

    /// Whether a peer has not renewed for half of its period.
    pub fn is_overdue(&self, node_id: NodeId) -> bool {
        let peer = self.peers.get(&node_id);
        peer.is_some_and(|peer| peer.silence > peer.period / 2)
    }

    fn observe(&mut self, contact: CompletedPoll<'_>) {
        let elapsed = contact.received.saturating_sub(self.received);
        let peers = contact
            .polled
            .nodes
            .iter()
            .filter(|node| node.node_id != self.node_id);
        let peers = peers.filter_map(|node| {
            let mut peer = PeerObservation {
                renewals: node.renewals,
                period: Duration::from_millis(contact.cards.get(&node.node_id)?.lease_ms),
                silence: Duration::ZERO,
                has_restarted: false,
            };
            if let Some(last) = self
                .peers
                .get(&node.node_id)
                .filter(|last| last.renewals == node.renewals)
            {
                let is_gap = elapsed > peer.period / 2;
                peer.has_restarted = last.has_restarted || is_gap;
                if last.has_restarted || !is_gap {
                    // Cap the increment, because most of a slow poll's duration may have been a database
                    // outage, during which the peer could not renew.
                    peer.silence = last.silence + elapsed.min(peer.period / 4);
                }
            }
            Some((node.node_id, peer))
        });
        self.peers = peers.collect();
        self.received = contact.received;
    }
}

#[cfg(test)]
mod tests;
