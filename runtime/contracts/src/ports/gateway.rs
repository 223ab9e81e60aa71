//! The gateway: tasks that workers lease over HTTP, and the calls of the model endpoint.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::fault::UserError;
use crate::id::{JobId, ModelName, TaskId, TenantId};
use crate::job::bundle::RoleSpec;
use crate::job::protocol::{AskReply, AskRequest, ProgramMessage, ProtocolLine};
use crate::job::shape::Card;
use crate::ports::model::DeltaSink;
use crate::trace::TraceParent;

/// The header that makes a model call a step of a leased task.
pub const TASK_HEADER: &str = "anthill-task";

/// The header that lists the unfinished steps that enclose a task's model call.
pub const WITHIN_HEADER: &str = "anthill-within";

/// The built-in bundle for jobs that consist of one model endpoint call. The HTTP request itself acts as the
/// job's worker.
pub const CALL_BUNDLE: &str = "anthill-endpoint";

/// A role that a worker declares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RoleDeclaration {
    /// The name of the role, and of the bundle that holds it.
    pub name: String,
    /// The SDK worker's version. Unless `candidate` is set, jobs submitted from now on go only to workers of this version.
    pub version: Option<String>,
    /// A description of the role.
    pub description: Option<String>,
    /// `text` or `json`. Default: `text`.
    pub output: Option<String>,
    /// The role's model, instead of the job's.
    pub model: Option<ModelName>,
    /// Maximum time that a worker may spend on a task, in seconds. Default: 3 600.
    pub seconds_max: Option<u32>,
    /// The role's capability card, which is matched against the `needs` of plan nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub card: Option<Card>,
    /// Whether to store a new version without activating it, so that a rollout can try it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub candidate: bool,
    /// Whether its worker scores each result, in a step named `anthill-check`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub check: bool,
}

/// A role that workers have declared.
#[derive(Debug, Clone)]
pub struct WorkerRole {
    pub name: String,
    /// The version in use.
    pub role: Arc<RoleSpec>,
    /// Whether any node has a worker for it.
    pub is_connected: bool,
}

/// The registry of worker roles, which all nodes of a cluster share.
pub trait WorkerDirectory: Send + Sync {
    /// Returns the roles that a tenant's workers have declared.
    fn roles(&self, tenant: TenantId) -> BoxFuture<'_, Result<Vec<WorkerRole>, UserError>>;
}

/// The outcome of a declaration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Declared")]
pub struct DeclarationOutcome {
    /// Whether new jobs use the declared role. If not, a later version or a bundle that the tenant has pushed
    /// is active instead.
    pub is_in_use: bool,
}

/// A worker's request for tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LeaseRequest {
    /// The roles that it runs: 1 to 64.
    pub roles: Vec<String>,
    /// Its version.
    pub version: Option<String>,
    /// Maximum number of tasks: 1 to 1 000. It may be 0 if `holding` is not empty. Tasks reserved for this worker are
    /// leased regardless of this limit.
    pub slots: usize,
    /// Maximum wait for a task, in seconds: 0 to 25.
    pub wait_seconds: u64,
    /// Time without a message or heartbeat after which a lease expires, in seconds: 1 to 300.
    pub lease_seconds: u64,
    /// The tasks whose handlers are still running in this worker; at most 10 000. A task with an unfinished call is reserved
    /// for two seconds, during which it goes to the worker that lists it here. A request that omits this field ignores such
    /// reservations.
    pub holding: Option<BTreeSet<TaskId>>,
}

impl Default for LeaseRequest {
    fn default() -> Self {
        Self {
            roles: Vec::new(),
            version: None,
            slots: 1,
            wait_seconds: 25,
            lease_seconds: 30,
            holding: None,
        }
    }
}

/// The tasks that a worker has leased.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Leased")]
pub struct LeaseResponse {
    /// The tasks; empty if none became available in time.
    pub tasks: Vec<LeasedTask>,
}

/// A leased task.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LeasedTask {
    /// The token to send with the task's messages. It is valid only with the API key that leased the task.
    pub token: String,
    /// Its role.
    pub role: String,
    /// Its job.
    pub job_id: JobId,
    /// The task's description (the answer to message 0), if it is ready. The worker can then skip message 0.
    pub begin: Option<Arc<ProtocolLine>>,
}

/// A numbered message of a leased task.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TaskMessage {
    /// The task's token.
    pub token: String,
    /// Its number. A retry has the same number.
    pub n: u64,
    /// A line of the program protocol. Message 0 has none, and asks for the task's description.
    pub message: Option<ProgramMessage>,
}

/// The response to a message.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MessageResponse {
    /// Whether the answer is not ready yet, in which case the message must be sent again.
    pub pending: bool,
    /// The runtime's answer, if any, as the protocol line that it would send to a local program.
    pub answer: Option<Arc<ProtocolLine>>,
}

/// A heartbeat that extends a worker's leases.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Heartbeat {
    /// The tokens of its tasks: at most 10 000.
    pub tokens: Vec<String>,
}

/// The response to a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct LostLeases {
    /// The tokens whose leases have ended.
    pub lost: Vec<String>,
    /// The subset of `lost` whose tasks are expected to continue. Their handlers may wait for the next lease.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub suspended: Vec<String>,
}

impl LostLeases {
    /// Adds the token of a lost lease.
    pub fn add(&mut self, token: String, is_suspended: bool) {
        self.suspended.extend(is_suspended.then(|| token.clone()));
        self.lost.push(token);
    }
}

/// The future reply to a model call. Dropping it does not cancel the call.
pub type PendingReply = BoxFuture<'static, Result<AskReply, UserError>>;

/// A model call that belongs to no task.
#[derive(Debug, Clone)]
pub struct PlainCall {
    /// The model's name, which may omit the provider.
    pub model: String,
    /// The latest prompt in the request.
    pub prompt: String,
    /// The request.
    pub question: AskRequest,
    /// The idempotency key, with the digest of the request body.
    pub key: Option<(String, Digest)>,
    /// The client's span.
    pub trace: Option<TraceParent>,
}

/// The gateway, bound to one caller.
pub trait Gateway: Send + Sync {
    /// Stores a bundle with one role that workers run.
    fn declare(&self, role: RoleDeclaration) -> BoxFuture<'_, Result<DeclarationOutcome, UserError>>;

    /// Waits for tasks of the caller's tenant, and leases them.
    fn lease(&self, request: LeaseRequest) -> BoxFuture<'_, Result<LeaseResponse, UserError>>;

    /// Handles a message only once, even if it is resent, and waits a limited time for its answer.
    fn send(&self, message: TaskMessage) -> BoxFuture<'_, Result<MessageResponse, UserError>>;

    /// Extends leases.
    fn heartbeat(&self, heartbeat: Heartbeat) -> BoxFuture<'_, Result<LostLeases, UserError>>;

    /// Makes a model call as a step of a leased task.
    fn ask_in_task(&self, token: String, question: AskRequest, deltas: DeltaSink) -> PendingReply;

    /// Makes a model call as a job of its own.
    fn ask(
        &self,
        call: PlainCall,
        deltas: DeltaSink,
    ) -> BoxFuture<'_, Result<(JobId, PendingReply), UserError>>;

    /// Returns the known models that the caller may use.
    fn models(&self) -> Vec<ModelName>;
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{DeclarationOutcome as Declared, LeaseResponse as Leased};
