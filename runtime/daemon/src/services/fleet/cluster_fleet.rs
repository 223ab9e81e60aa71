//! The fleet of a cluster. Its roster is stored in the database, and a node is live if it has a `NodeCard` there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::NodeId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::cluster::NodeCard;
use anthill_contracts::ports::control::{ControlSpace, ControlStore};
use anthill_contracts::ports::fleet::{
    ClusterNode, DrainedNode, FleetNode, LinkState, RevokedNode, RotatedAuthority,
};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::knowledge::Knowledge as _;
use anthill_contracts::ports::operations::AuditEntry;
use anthill_fleet::{Enrollment, Roster};
use anthill_knowledge::KnowledgeHandle;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{debug, warn};

use super::members::find;
use super::{delayed_interval, node_number};
use crate::services::audit_log::AuditedRequest;
use crate::services::cluster::Cluster;
use crate::services::settings::differing_keys;

/// The job service's command topic for handing over a node's jobs.
const DRAIN: &str = "drain";

/// The interval between checks of snapshots, and of the certificate after a failure.
const MAINTENANCE_INTERVAL: Duration = Duration::from_mins(1);

/// The certificate is checked for renewal once in this many `MAINTENANCE_INTERVAL`s.
const RENEWAL_ROUNDS: u64 = 60;

/// The delay before failed background work is retried.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The notice shown after a revocation.
const REVOCATION_NOTICE: &str = "database credentials are full trust: whoever has them can join again and read the authority's key. If the \
                          node is not trusted, change the database password, end its sessions, and then run `anthill node ca rotate`";

/// A handle to a node's membership in its cluster's fleet.
#[derive(Clone)]
pub(crate) struct ClusterFleet {
    pub(super) cluster: Cluster,
    enrollment: Enrollment,
    control: Arc<dyn ControlStore>,
    status: watch::Sender<EnrollmentStatus>,
    /// Locked during a refresh, so that an older roster never overwrites a newer one in the folder.
    refreshing: Arc<tokio::sync::Mutex<()>>,
}

/// The result of the last refresh.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EnrollmentStatus {
    Enrolled,
    Outdated,
    Revoked,
}

impl ClusterFleet {
    /// Creates the handle and subscribes to roster changes, which are written to the node's folder.
    pub(crate) fn new(cluster: Cluster, enrollment: Enrollment, control: Arc<dyn ControlStore>) -> Self {
        let fleet = Self {
            cluster,
            enrollment,
            control,
            status: watch::Sender::new(EnrollmentStatus::Enrolled),
            refreshing: Arc::default(),
        };
        let follower = fleet.clone();
        fleet.cluster.on_change(&[ControlSpace::Fleet], move || {
            let fleet = follower.clone();
            Box::pin(async move { fleet.refresh().await })
        });
        fleet
    }

    /// Updates the folder from the roster. Fails only during an outage, because an unwritable folder must not block
    /// other control changes.
    async fn refresh(&self) -> Result<(), UserError> {
        let _turn = self.refreshing.lock().await;
        let standing = match self.enrollment.refresh(&*self.control).await {
            Ok(roster) if roster.is_revoked(self.enrollment.node) => EnrollmentStatus::Revoked,
            Ok(_) => EnrollmentStatus::Enrolled,
            Err(error) if error.code == &codes::DATABASE_UNAVAILABLE => return Err(error),
            Err(error) => {
                warn!(%error, "cannot update the node's certificate and list of members");
                EnrollmentStatus::Outdated
            }
        };
        self.status.send_replace(standing);
        Ok(())
    }

    /// Returns the reason why the node is excluded from its fleet, if the roster is the cause.
    pub(super) fn exclusion_reason(&self) -> Option<&'static str> {
        match *self.status.borrow() {
            EnrollmentStatus::Enrolled => None,
            EnrollmentStatus::Outdated => Some("it cannot update its certificate; the log has the details"),
            EnrollmentStatus::Revoked => {
                Some("it was revoked; its machine can join as a new node with a different `--data-dir`")
            }
        }
    }

    /// Returns the fleet number and address of each live node that accepts connections from other nodes.
    pub(super) fn live_nodes(&self) -> Vec<(u64, String)> {
        let cards = self.cluster.cards();
        let reachable = |card: &NodeCard| Some((card.fleet_number, card.address.clone()?));
        cards.values().filter_map(reachable).collect()
    }

    /// Publishes the node's number and address in its card.
    pub(super) async fn publish(&self, address: Option<String>) {
        let card = self.cluster.card();
        let node = self.enrollment.node;
        if (card.fleet_number, &card.address) == (node, &address) || !self.cluster.is_lease_valid() {
            return;
        }
        let change = |card: &mut NodeCard| (card.fleet_number, card.address) = (node, address);
        if let Err(error) = self.cluster.update_card(change).await {
            debug!(%error, "cannot publish the node's address; retrying");
        }
    }

    /// Runs the background work until the future is dropped.
    pub(super) async fn run(&self, knowledge: &KnowledgeHandle) {
        tokio::join!(
            self.catch_up(knowledge),
            self.maintenance_loop(knowledge),
            self.drain_when_revoked()
        );
    }

    /// Reads facts from the shared archive whenever the set of live nodes or the rows in `ControlSpace::Fleet` change.
    /// Gossip alone might miss the last facts of a node that has left, or facts that a change to those rows announces.
    async fn catch_up(&self, knowledge: &KnowledgeHandle) {
        let mut polls = self.cluster.subscribe_to_polls();
        let mut seen = None;
        loop {
            let polled = Arc::clone(&polls.borrow_and_update());
            let nodes: BTreeSet<NodeId> = polled.nodes.iter().map(|node| node.node_id).collect();
            let now = Some((nodes, polled.versions.get(&ControlSpace::Fleet).copied()));
            if now == seen || knowledge.catch_up().await.is_ok() {
                seen = now;
            } else {
                sleep(RETRY_AFTER).await;
            }
            if polls.changed().await.is_err() {
                return;
            }
        }
    }

    /// Periodically renews the certificate, and releases the knowledge snapshots of jobs that this node no longer owns.
    async fn maintenance_loop(&self, knowledge: &KnowledgeHandle) {
        let mut rounds = delayed_interval(MAINTENANCE_INTERVAL);
        rounds.tick().await;
        for round in 1..=u64::MAX {
            rounds.tick().await;
            let is_outdated = *self.status.borrow() == EnrollmentStatus::Outdated;
            let mut outcome = release_snapshots(&self.cluster, knowledge).await;
            if is_outdated || round.is_multiple_of(RENEWAL_ROUNDS) {
                outcome = outcome.and(self.refresh().await);
            }
            if let Err(error) = outcome {
                debug!(%error, "cannot finish the fleet's upkeep; retrying");
            }
        }
    }

    /// Waits until the node is revoked, then hands over its jobs.
    async fn drain_when_revoked(&self) {
        let is_revoked = |standing: &EnrollmentStatus| *standing == EnrollmentStatus::Revoked;
        // Cannot fail, because `self` owns the sender.
        let _ = self.status.subscribe().wait_for(is_revoked).await;
        warn!("this node was revoked; it hands its jobs over and accepts no more");
        while let Err(error) = self
            .cluster
            .request::<(), u64>(self.cluster.node_id(), DRAIN, &())
            .await
        {
            warn!(%error, "cannot hand the jobs over; retrying");
            sleep(RETRY_AFTER).await;
        }
    }

    /// Adds the cluster's live nodes to `rows`, and removes the nodes that have left without being revoked.
    pub(super) fn merge_cluster_nodes(&self, rows: &mut Vec<FleetNode>) {
        let cards = self.cluster.cards();
        let polled = Arc::clone(&self.cluster.subscribe_to_polls().borrow());
        let leader = polled.nodes.first().map(|node| node.node_id);
        // Iterate by rank, so that a restarted node replaces its earlier membership, which has not expired yet.
        for heartbeat in &polled.nodes {
            let Some(card) = cards
                .get(&heartbeat.node_id)
                .filter(|card| card.fleet_number != 0)
            else {
                continue;
            };
            let mut pair = BTreeMap::clone(&cards);
            pair.retain(|node_id, _| *node_id == heartbeat.node_id || Some(*node_id) == leader);
            let known = rows
                .iter()
                .position(|row| node_number(row) == Some(card.fleet_number));
            let row = known.map_or_else(|| new_node_row(card), |index| rows.swap_remove(index));
            let (version, commit) = card.version.split_once('+').unzip();
            rows.push(FleetNode {
                name: card.name.clone(),
                address: card.address.clone().unwrap_or_default(),
                version: version.unwrap_or(&card.version).to_owned(),
                commit: commit.map(str::to_owned).or(row.commit),
                cluster: Some(ClusterNode {
                    jobs: heartbeat.jobs,
                    jobs_max: card.jobs_max,
                    is_draining: card.is_draining,
                    is_leader: Some(heartbeat.node_id) == leader,
                    differing_settings: differing_keys(&pair),
                }),
                ..row
            });
        }
        rows.retain(|row| {
            row.cluster.is_some() || !matches!(row.state, LinkState::Down | LinkState::Unknown)
        });
        rows.sort_by(|one, other| (&one.name, &one.node).cmp(&(&other.name, &other.node)));
    }

    /// Revokes a node, and returns once all nodes have applied the revocation. `wanted` is looked up among the `listed`
    /// nodes first, and then among the `former` ones.
    pub(super) async fn revoke(
        &self,
        caller: &Caller,
        wanted: &str,
        [listed, former]: [&[FleetNode]; 2],
    ) -> Result<RevokedNode, UserError> {
        let (number, name) = match find(listed, wanted) {
            Err(error) if error.code == &codes::NODE_NOT_FOUND => find(former, wanted)?,
            found => found?,
        };
        let node = format!("{number:016x}");
        let entry = self.audit_entry(
            caller,
            "node revoke",
            &format!("{node} ({name})"),
            AuditEntry::DONE,
        );
        Roster::revoke(&*self.control, number, entry).await?;
        self.cluster.wait_until_applied().await?;
        let notice = Some(REVOCATION_NOTICE.to_owned());
        Ok(RevokedNode { node, name, notice })
    }

    /// Replaces the certificate authority, and returns once all nodes have new certificates.
    pub(super) async fn rotate(&self, caller: &Caller) -> Result<RotatedAuthority, UserError> {
        let entry = self.audit_entry(
            caller,
            "node ca rotate",
            "the fleet's authority",
            AuditEntry::DONE,
        );
        let fingerprint = Roster::rotate(&*self.control, entry).await?;
        self.cluster.wait_until_applied().await?;
        Ok(RotatedAuthority { fingerprint })
    }

    /// Makes a node hand over its jobs. `wanted` selects the node, and defaults to this one.
    pub(super) async fn drain(
        &self,
        caller: &Caller,
        wanted: Option<&str>,
        listed: &[FleetNode],
    ) -> Result<DrainedNode, UserError> {
        let own = || Ok((self.enrollment.node, self.enrollment.name.clone()));
        let (number, name) = wanted.map_or_else(own, |wanted| find(listed, wanted))?;
        let node_id = self.find_membership(number).ok_or_else(|| {
            let message = format!("`{name}` is not a live node of the cluster");
            UserError::new(&codes::NODE_NOT_FOUND, message)
        })?;
        let node = format!("{number:016x}");
        let entry = self.audit_entry(
            caller,
            "node drain",
            &format!("{node} ({name})"),
            AuditEntry::ASKED,
        );
        let asked = AuditedRequest::record(Arc::clone(&self.control), entry).await?;
        let jobs = asked
            .finish(self.cluster.request(node_id, DRAIN, &()).await)
            .await?;
        Ok(DrainedNode { node, name, jobs })
    }

    /// Returns the cluster node ID under which the node with this fleet number most recently joined.
    fn find_membership(&self, number: u64) -> Option<NodeId> {
        if number == self.enrollment.node {
            return Some(self.cluster.node_id());
        }
        let cards = self.cluster.cards();
        let polled = Arc::clone(&self.cluster.subscribe_to_polls().borrow());
        let mut nodes = polled.nodes.iter().map(|node| node.node_id);
        nodes.rfind(|node_id| cards.get(node_id).is_some_and(|card| card.fleet_number == number))
    }

    fn audit_entry(&self, caller: &Caller, command: &str, object: &str, outcome: &str) -> AuditEntry {
        AuditEntry::new((caller, self.enrollment.clock.now()), command, object, outcome)
    }
}

/// Releases the knowledge snapshots of jobs that this node does not own. This is needed because a job that ends on another
/// node never releases its snapshot here, so the undo log would grow without limit.
async fn release_snapshots(cluster: &Cluster, knowledge: &KnowledgeHandle) -> Result<(), UserError> {
    let readers = knowledge.snapshot_jobs().await?;
    if readers.is_empty() {
        return Ok(());
    }
    let rows = cluster.coordinator().assignments(readers.clone()).await?;
    let owned = rows.iter().filter(|row| row.owner == Some(cluster.node_id()));
    let owned: BTreeSet<_> = owned.map(|row| row.job_id).collect();
    for job_id in readers.into_iter().filter(|job_id| !owned.contains(job_id)) {
        knowledge.release(job_id);
    }
    Ok(())
}

/// Returns a placeholder entry for a node that has just joined, and whose certificate this node has not read yet.
fn new_node_row(card: &NodeCard) -> FleetNode {
    FleetNode {
        node: format!("{:016x}", card.fleet_number),
        name: String::new(),
        address: String::new(),
        state: LinkState::Down,
        since: None,
        round_trip_us: None,
        lag: None,
        certificate_ends: Timestamp(0),
        version: String::new(),
        commit: None,
        problem: Some("it has just joined".to_owned()),
        tenants: None,
        cluster: None,
    }
}
