//! Ports for a fleet: peer events, requests between nodes, signatures, and node management for operators.
//!
//! `runtime/cluster` establishes the links and treats their payload as opaque. The fleet's certificates authenticate the
//! peer of each link. Data is also signed if other nodes must be able to verify it later, when its author may be gone.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::fault::UserError;
use crate::id::{SignalId, TenantId};
use crate::job::budget::Millis;
use crate::knowledge::external::{ReceiptCall, ReceiptResult};
use crate::ports::clock::Timestamp;

/// Maximum number of nodes in a fleet. Each node has links to all others.
pub const MEMBERS_MAX: usize = 64;

/// A node, with the tenants and sharing groups that it serves.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PeerCard {
    /// The node's numeric ID, as in `FactOrigin::node`.
    pub node: u64,
    /// The numeric IDs (name hashes) of the tenants that the node serves.
    pub tenants: BTreeSet<u128>,
    /// The sharing groups that the node has opted in to.
    pub groups: BTreeSet<u32>,
}

/// Receives events about other nodes. Methods must return immediately. A message that cannot be handled may be dropped,
/// because its sender repeats it.
pub trait PeerEvents: Send + Sync {
    /// Called when a link to a node comes up, or when the node's tenants or groups change.
    fn connected(&self, peer: PeerCard);

    /// Called when the last link to a node closes.
    fn gone(&self, node: u64);

    /// Called when a gossip message arrives.
    fn arrived(&self, from: u64, message: Vec<u8>);

    /// Called when a node of the same cluster sends a message about jobs.
    fn relayed(&self, _from: u64, _message: Vec<u8>) {}

    /// Called when a node reports its current observations about model providers. The report replaces all earlier ones from
    /// that node. An implementation that calls no providers can ignore it.
    fn provider_news(&self, from: u64, news: Vec<ProviderReport>) {
        let _ = (from, news);
    }
}

/// A node's observations about a model, for nodes that call the same model with the same API key. Unlike knowledge facts,
/// they are never persisted. They apply until the node's next report, and for a few seconds at most.
///
/// Times are durations instead of timestamps, because the nodes' clocks differ.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderReport {
    /// A fingerprint of the provider's address, the key and the model's name. Neither keys nor names are transmitted,
    /// and a node with a different key ignores the entry.
    pub about: u64,
    /// The node's own demand, in requests per minute.
    pub wanted: u32,
    /// The account's rate limit, if the node has discovered it itself.
    pub pace: Option<ProviderRateLimit>,
    /// Set if the node has found the model to be unavailable: how long the node will wait before calling it again.
    pub closed_for: Option<Millis>,
}

impl ProviderReport {
    /// Maximum number of models that one node reports on.
    pub const MODELS_MAX: usize = 64;
}

/// An account's rate limit, which all nodes share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderRateLimit {
    /// Requests per minute.
    pub requests: Option<u32>,
    /// Tokens per minute.
    pub tokens: Option<u32>,
    /// The time since the limit was discovered.
    pub ago: Millis,
}

/// A request from one node to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerQuestion {
    /// Counts the runs that were shown one of these signals, and their jobs.
    Exposed {
        /// The signals, at most [`PeerQuestion::SIGNALS_MAX`].
        signals: Vec<SignalId>,
    },
    /// A request about a receipt. It is sent to the node that issued the receipt.
    Receipt(ReceiptCall),
}

impl PeerQuestion {
    /// Maximum number of signals in one request.
    pub const SIGNALS_MAX: usize = 4096;
}

/// The response to a [`PeerQuestion`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerAnswer {
    /// The response to [`PeerQuestion::Exposed`].
    Exposed {
        /// The number of runs that were shown one of the signals, within the node's receipt retention.
        runs: u64,
        /// The number of jobs that these runs belong to.
        jobs: u64,
    },
    /// The response to [`PeerQuestion::Receipt`].
    Receipt(ReceiptResult),
}

/// Sends requests to other nodes of the fleet.
pub trait FleetQuestions: Send + Sync {
    /// Sends a request to the node with this ID. Returns `None` if the fleet has no such peer, or has revoked it.
    fn ask(&self, node: u64, question: PeerQuestion) -> BoxFuture<'_, Option<Result<PeerAnswer, String>>>;

    /// Sends a request to all peers concurrently. Returns each peer's name with its response, or with a human-readable
    /// error.
    fn ask_all(&self, question: PeerQuestion) -> BoxFuture<'_, Vec<(String, Result<PeerAnswer, String>)>>;
}

/// Handles requests from other nodes.
pub trait PeerRequestHandler: Send + Sync {
    /// Handles a request from the node `from`. An error is a human-readable message, which is returned to that node.
    fn answer(&self, from: u64, question: PeerQuestion) -> BoxFuture<'_, Result<PeerAnswer, String>>;
}

/// A timestamp later than any other. Pass it to check which keys and tenants are currently valid.
pub const FROM_NOW_ON: Timestamp = Timestamp(u64::MAX);

/// Signs this node's statements, verifies other nodes' signatures, and looks up the tenants that they may act for.
pub trait Signatures: Send + Sync {
    /// Signs `bytes` with this node's key (Ed25519, RFC 8032).
    fn sign(&self, bytes: &[u8]) -> [u8; 64];

    /// Whether `signature` is a node's valid signature of `bytes`. `by` holds the node's ID, and a time at which the signing
    /// key must still have been current. Returns `false` if the node's key is not known locally.
    fn is_signed(&self, by: (u64, Timestamp), bytes: &[u8], signature: &[u8; 64]) -> bool;

    /// Returns the tenants that a node was allowed to serve at a given time, or `None` for all tenants. A certificate that
    /// names no tenants allows all of them.
    fn tenants_of(&self, node: (u64, Timestamp)) -> Option<BTreeSet<u128>> {
        let _ = node;
        None
    }

    /// Returns the sharing groups that the node's certificates allow. Only relevant for a node that is restricted to some
    /// tenants, because an unrestricted node receives all shared knowledge.
    fn groups_of(&self, node: u64) -> BTreeSet<u32> {
        let _ = node;
        BTreeSet::new()
    }
}

/// State of the link to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LinkState {
    /// The local node.
    Here,
    /// The link is up and the node responds.
    Up,
    /// The node does not respond; the connection is retried automatically.
    Down,
    /// The node's certificate was revoked; no node of the fleet connects to it.
    Revoked,
    /// The reporting node cannot reach any other node because of a local problem.
    Unknown,
}

/// A node of the fleet, as seen from the reporting node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FleetNode {
    /// The node's hexadecimal ID, as in `knowledge show`.
    pub node: String,
    /// Name given by the operator.
    pub name: String,
    /// Address at which it accepts links, as `HOST:PORT`.
    pub address: String,
    /// State of the link.
    pub state: LinkState,
    /// Time at which it entered this state, if known.
    pub since: Option<Timestamp>,
    /// Latest round-trip time in microseconds; null while the link is down.
    pub round_trip_us: Option<u64>,
    /// Number of facts that this node says it has written, but that the reporting node has not received yet. Null while the
    /// link is down.
    pub lag: Option<u64>,
    /// Expiry time of its certificate.
    pub certificate_ends: Timestamp,
    /// Version of anthill that it runs.
    pub version: String,
    /// The commit that its program was built from, if it reports one.
    #[serde(default)]
    pub commit: Option<String>,
    /// Reason the link is down; for the reporting node, the reason it has no links.
    pub problem: Option<String>,
    /// The tenants that its certificate allows it to serve; null for all tenants.
    pub tenants: Option<BTreeSet<TenantId>>,
    /// Its state in the cluster; absent unless it is a live node of a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterNode>,
}

/// The state of a live node in a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterNode {
    /// Number of jobs that it ran at its last lease renewal.
    pub jobs: u64,
    /// Maximum number of jobs that it runs at once.
    pub jobs_max: u64,
    /// Whether it accepts no jobs because it was drained.
    pub is_draining: bool,
    /// Whether it does the work that only one node may do, such as garbage collection.
    pub is_leader: bool,
    /// Configuration keys that should be equal on all nodes and differ on this one.
    pub differing_settings: Vec<String>,
}

/// A request for a token that lets one node join the fleet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct JoinTokenRequest {
    /// Lifetime of the token.
    pub valid: Millis,
    /// The name or ID prefix of a node that is rejoining after losing its key.
    #[serde(default)]
    pub node: Option<String>,
    /// The tenants that the node may serve. If empty, a node that already has tenants keeps them, and any other node may
    /// serve all tenants.
    #[serde(default)]
    pub tenants: BTreeSet<TenantId>,
    /// The sharing groups of those tenants. The node receives the knowledge that other tenants share with these groups.
    #[serde(default)]
    pub groups: BTreeSet<u32>,
}

/// A newly created join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JoinToken {
    /// The token. It is shown only once.
    pub token: String,
    /// Expiry time, in milliseconds since the Unix epoch.
    pub expires_at: Timestamp,
}

/// A node that was revoked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RevokedNode {
    /// The node's hexadecimal ID.
    pub node: String,
    /// Name given by the operator.
    pub name: String,
    /// Further steps that are needed to lock the node out; present in a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notice: Option<String>,
}

/// A node that has handed its jobs over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DrainedNode {
    /// The node's hexadecimal ID.
    pub node: String,
    /// Name given by the operator.
    pub name: String,
    /// Number of jobs that it handed over.
    pub jobs: u64,
}

/// The new certificate authority of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RotatedAuthority {
    /// Fingerprint of its certificate.
    pub fingerprint: String,
}

/// Lists and manages the nodes of a fleet. Changes require access to all tenants, and return once they are
/// durable. Outside a cluster, only the node with the fleet's certificate authority accepts changes.
pub trait FleetControl: Send + Sync {
    /// Lists all known nodes, by name. Fails with [`codes::FLEET_NONE`](crate::codes::FLEET_NONE) if this node is not
    /// in a fleet.
    fn nodes(&self) -> BoxFuture<'_, Result<Vec<FleetNode>, UserError>>;

    /// Creates a token with which one node can join.
    fn create_token(&self, request: JoinTokenRequest) -> BoxFuture<'_, Result<JoinToken, UserError>>;

    /// Permanently revokes a node. `node` is its name or, if no name matches, a prefix of its ID.
    fn revoke(&self, node: String) -> BoxFuture<'_, Result<RevokedNode, UserError>>;

    /// Makes a cluster node hand over its jobs and accept no more. Defaults to the node that handles the request.
    fn drain(&self, node: Option<String>) -> BoxFuture<'_, Result<DrainedNode, UserError>>;

    /// Replaces the certificate authority of a cluster. Returns when every node has a new certificate.
    fn rotate_authority(&self) -> BoxFuture<'_, Result<RotatedAuthority, UserError>>;
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    PeerRequestHandler as PeerDesk, ProviderRateLimit as ProviderPace, ProviderReport as ProviderNews,
};
