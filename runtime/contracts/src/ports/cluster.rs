//! Coordination of the daemons that share a store: node leases, job ownership, commands between nodes, and the version of
//! the cluster's control data (keys, holds and so on).
//!
//! The protocol does not rely on synchronized clocks. A node renews its lease by incrementing a counter. Another node
//! expires the lease once it has seen the same count for a whole lease period. The observer measures that period on its own
//! monotonic clock, and only while it is in contact with the store. A clock jump therefore expires no lease, and after a
//! store outage every node has one period to renew.
//!
//! Every method must be safe to retry after an unknown outcome.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::id::{JobId, NodeId, TenantId};
use crate::ports::clock::Timestamp;
use crate::ports::control::ControlSpace;
use crate::ports::store::StoreError;

/// The future that a store operation returns.
pub type StoreFuture<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

/// Resources that a job needs and a node offers, such as `folder:docs`, `bundle:triage` or `provider:openai`.
pub type Resources = BTreeSet<String>;

/// Whether a node's `offers` satisfy `need`. A need such as `folder:docs@web` names a tenant; an offer without a tenant
/// applies to all tenants.
pub fn is_offered(need: &str, offers: &Resources) -> bool {
    // In other kinds of resources, such as model names, `@` is an ordinary character.
    let has_tenant = need.starts_with("folder:") || need.starts_with("bundle:");
    let for_all = need
        .rsplit_once('@')
        .filter(|_| has_tenant)
        .map(|(resource, _)| resource);
    offers.contains(need) || for_all.is_some_and(|resource| offers.contains(resource))
}

/// Format versions by format name, such as `event`.
pub type Formats = BTreeMap<String, u32>;

/// A node's description of itself. It is stored as JSON, so that nodes of different versions can read it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeCard {
    /// A display name that is stable across restarts.
    pub name: String,
    /// The version of anthill that the node runs.
    pub version: String,
    /// The address at which the node accepts fleet connections; `None` until it is listening.
    pub address: Option<String>,
    /// The node's numeric ID in the fleet; 0 until it has one.
    pub fleet_number: u64,
    /// The node's lease period in milliseconds. Other nodes expire the lease if it is not renewed for this long.
    pub lease_ms: u64,
    /// The newest format versions that the node can read.
    pub formats: Formats,
    /// Hashes of the settings that should be equal on all nodes, by configuration key.
    pub settings: BTreeMap<String, Digest>,
    /// The resources that its jobs can use.
    pub offers: Resources,
    /// The maximum number of jobs that it runs at once.
    pub jobs_max: u64,
    /// Whether it is handing its jobs over and accepts no more.
    pub is_draining: bool,
}

/// The frequently changing part of a live node's database row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Heartbeat {
    /// The node. Every start, and every rejoin after an expired lease, has a new id.
    pub node_id: NodeId,
    /// The node's position in join order. The live node with the lowest rank does the work that only one node may do.
    pub rank: u64,
    /// The number of times that the node has renewed its lease.
    pub renewals: u64,
    /// The latest version of the cluster's control data (keys, holds and so on) that the node has applied.
    pub applied: u64,
    /// The number of jobs that the node was running when it last renewed its lease.
    pub jobs: u64,
    /// Increases whenever the node's `NodeCard` changes.
    pub card_version: u64,
}

/// A lease renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Renewal {
    /// The latest version of the cluster's control data (keys, holds and so on) that the node has applied.
    pub applied: u64,
    /// The number of jobs that it runs.
    pub jobs: u64,
}

/// The single request that a node periodically sends to the coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Poll {
    /// The polling node.
    pub node_id: NodeId,
    /// The renewal, if one is due. Without it the poll writes nothing.
    pub renewal: Option<Renewal>,
}

/// The state of the cluster, read in one snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClusterPollResult {
    /// All live nodes by rank. The polling node is missing if its lease was expired.
    pub nodes: Vec<Heartbeat>,
    /// For each `ControlSpace` that nodes cache, the version of the cluster's control data at which the space last changed.
    /// The highest value is the current version.
    pub versions: BTreeMap<ControlSpace, u64>,
    /// The earliest wake time of the jobs that have no owner.
    pub next_wake: Option<Timestamp>,
    /// The commands for the polling node that have no reply yet, oldest first.
    pub commands: Vec<CommandId>,
}

/// The reason for removing a node's row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Departure {
    /// The node shut down gracefully. The `deaths` counters of its jobs are not incremented.
    Left,
    /// The node did not renew its lease for a whole lease period. The `deaths` counter of each of its jobs is incremented.
    Expired {
        /// The node's renewal count as last observed. The node is not removed if it has renewed since.
        renewals: u64,
    },
}

/// The ownership row of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    pub job_id: JobId,
    pub tenant: TenantId,
    /// The live node that owns the job.
    pub owner: Option<NodeId>,
    /// The time from which a node should claim the job; `None` while the job has an owner, waits for a person, or has ended.
    pub wake_at: Option<Timestamp>,
    /// The resources that its owner must offer.
    pub needs: Resources,
    /// The number of consecutive owners that died while the job made no progress.
    pub deaths: u32,
    /// The job's progress when `deaths` was last set. Only the nodes that own the job interpret this value.
    pub progress: u64,
}

impl Assignment {
    /// Creates the row of a job that has no history and no owner.
    pub const fn new(job_id: JobId, tenant: TenantId) -> Self {
        Self {
            job_id,
            tenant,
            owner: None,
            wake_at: None,
            needs: Resources::new(),
            deaths: 0,
            progress: 0,
        }
    }
}

/// A request to own one job, which need not exist yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acquisition {
    /// The requesting node.
    pub node_id: NodeId,
    pub job_id: JobId,
    /// The job's tenant.
    pub tenant: TenantId,
    /// The maximum number of the tenant's jobs that nodes may own at once, including this job.
    pub tenant_jobs_max: Option<usize>,
}

/// The outcome of an [`Acquisition`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AcquisitionOutcome {
    /// The node owns the job, possibly from an earlier request.
    Granted(Assignment),
    /// Another live node owns it.
    Owned(NodeId),
    /// The tenant is at its limit.
    TenantFull,
}

/// A request to own jobs that are due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobClaimRequest {
    /// The requesting node.
    pub node_id: NodeId,
    /// Jobs whose wake time is this or earlier are due.
    pub now: Timestamp,
    /// The node's resources. Only jobs whose needs are all among them are claimed.
    pub offers: Resources,
    /// The maximum number of jobs to claim, in order of wake time.
    pub jobs_max: usize,
    /// For each tenant that has a limit, the maximum number of its jobs that all nodes together may own.
    pub tenant_jobs_max: BTreeMap<TenantId, usize>,
}

/// The jobs of one tenant that have a slot or wait for one, read in one snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TenantQueue {
    /// The number of jobs that have an owner, excluding plain model calls and child jobs.
    pub running: usize,
    /// The number of jobs that are due and have no owner.
    pub waiting: usize,
    /// The waiting job that will be claimed first.
    pub first: Option<JobId>,
}

/// The ID of a command, chosen at random by its sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandId(pub [u8; 16]);

/// A request from one node to another. It is deleted when its sender is removed from the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterCommand {
    pub id: CommandId,
    /// The sender.
    pub from: NodeId,
    /// The recipient.
    pub to: NodeId,
    /// The service that handles it.
    pub topic: String,
    /// The request, which only that service interprets.
    pub body: Vec<u8>,
    /// The reply, once there is one.
    pub reply: Option<Vec<u8>>,
}

/// The tables through which daemons coordinate. A method that grants something to a node must fail with
/// [`StoreError::LeaseLost`] if that node is not live.
pub trait Coordinator: Send + Sync {
    /// Adds a live node. The ID of a departed node must not be reused.
    fn join(&self, node_id: NodeId, card: NodeCard) -> StoreFuture<'_, ()>;

    /// Replaces the card of a live node.
    fn update_card(&self, node_id: NodeId, card: NodeCard) -> StoreFuture<'_, ()>;

    /// Returns the cards of the live nodes.
    fn cards(&self) -> StoreFuture<'_, BTreeMap<NodeId, NodeCard>>;

    /// Renews the lease if the poll includes a renewal, and returns the state of the cluster, all in one query.
    fn poll(&self, poll: Poll) -> StoreFuture<'_, ClusterPollResult>;

    /// Removes a node, and returns whether this call removed it. In the same transaction, each of its jobs must lose
    /// its owner, get a new epoch and become due, so that no later append by that node succeeds.
    fn depart(&self, node_id: NodeId, departure: Departure) -> StoreFuture<'_, bool>;

    /// Makes a node the owner of a job, unless another live node owns it.
    fn acquire(&self, acquisition: Acquisition) -> StoreFuture<'_, AcquisitionOutcome>;

    /// Counts the jobs that are due at `now` and have no owner, grouped by their needs.
    fn unclaimed(&self, now: Timestamp) -> StoreFuture<'_, BTreeMap<Resources, u64>>;

    /// Returns the due, unowned jobs that have exactly these needs. The default returns none, because only a cluster
    /// has jobs that no node can run.
    fn unclaimed_with(&self, _needs: Resources, _now: Timestamp) -> StoreFuture<'_, Vec<Assignment>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Returns a tenant's queue as of `now`.
    fn queue(&self, tenant: TenantId, now: Timestamp) -> StoreFuture<'_, TenantQueue>;

    /// Makes a node the owner of due jobs, and returns them. Two nodes must never get the same job.
    fn claim(&self, claim: JobClaimRequest) -> StoreFuture<'_, Vec<Assignment>>;

    /// Stores `rows`, skipping any job that the node does not own. Each row's `owner` must be either the node, or
    /// `None` to release the job.
    fn assign(&self, node_id: NodeId, rows: Vec<Assignment>) -> StoreFuture<'_, ()>;

    /// Returns the rows of the given jobs, omitting jobs that have none.
    fn assignments(&self, jobs: Vec<JobId>) -> StoreFuture<'_, Vec<Assignment>>;

    /// Returns the rows of all jobs that have an owner.
    fn owned(&self) -> StoreFuture<'_, Vec<Assignment>>;

    /// Stores a command, unless one with its id exists.
    fn send(&self, command: ClusterCommand) -> StoreFuture<'_, ()>;

    /// Returns the commands with these IDs, omitting any that do not exist.
    fn commands(&self, ids: Vec<CommandId>) -> StoreFuture<'_, Vec<ClusterCommand>>;

    /// Stores the reply to a command.
    fn reply(&self, id: CommandId, reply: Vec<u8>) -> StoreFuture<'_, ()>;

    /// Removes a command.
    fn forget(&self, id: CommandId) -> StoreFuture<'_, ()>;
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    AcquisitionOutcome as Acquired, ClusterCommand as Command, ClusterPollResult as Polled,
    JobClaimRequest as Claim, StoreFuture as Stored,
};
