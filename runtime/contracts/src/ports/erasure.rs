//! Requests to erase data with all its copies.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::id::{JobId, TenantId};

/// The data to erase. An end user, a conversation or an upload is looked up in the caller's tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ErasureSubject {
    /// A job.
    Job(JobId),
    /// The conversation with this key, and its turns.
    Conversation(String),
    /// The upload with this digest, and the jobs that have read it.
    Upload(Digest),
    /// The jobs, conversations, notes and tokens of an end user.
    User(String),
    /// All data of a tenant except its keys, holds, spending and audit log. Requires access to all tenants.
    Tenant(TenantId),
}

impl ErasureSubject {
    /// Returns the subject's name for records that outlive it. User names and conversation keys are hashed, because
    /// they may be personal data.
    pub fn pseudonym(&self) -> String {
        match self {
            Self::Job(job_id) => job_id.to_string(),
            Self::Conversation(key) => format!("conversation {}", Digest::of(key.as_bytes())),
            Self::Upload(digest) => format!("upload {digest}"),
            Self::User(user) => format!("user {}", Digest::of(user.as_bytes())),
            Self::Tenant(tenant) => format!("tenant {tenant}"),
        }
    }
}

/// A request to erase data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ErasureRequest {
    /// The data.
    pub what: ErasureSubject,
    /// Whether to erase it, which cannot be undone. Otherwise this is a dry run.
    #[serde(default)]
    pub confirm: bool,
    /// Whether the jobs that were shown an erased lesson are erased too.
    #[serde(default)]
    pub with_shown: bool,
    /// Set this to poll an erasure in progress. It is the `round` (the erasure's ID) from an earlier response to the same
    /// request.
    #[serde(default)]
    pub round: Option<u64>,
}

/// The data that was erased, or would be.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Erasure {
    /// Jobs, including forks, shadows and child jobs. Open ones are cancelled.
    pub jobs: u64,
    /// Conversations.
    pub conversations: u64,
    /// Agents' notes about end users.
    pub notes: u64,
    /// Uploads that no other job has read. If a tenant is erased, also its pushed bundles.
    pub files: u64,
    /// Lessons learned from these jobs, and lessons derived from them.
    pub lessons: u64,
    /// Other jobs that were shown one of these lessons. Their journals keep its text.
    pub shown_to: BTreeSet<JobId>,
    /// In a dry run, the reasons why the erasure would be rejected.
    pub obstacles: Vec<String>,
    /// The ID of the erasure, if it is still in progress. The other fields are then empty; repeat the request with this
    /// `round`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round: Option<u64>,
}

/// The data that was erased, or would be, and the data that the erasure cannot reach.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Erasure")]
#[non_exhaustive]
pub struct ErasureReport {
    /// The counts and obstacles.
    #[serde(flatten)]
    pub erasure: Erasure,
    /// The number of erased receipts that were issued to external agents or to calls of the model endpoint.
    #[serde(default)]
    pub recalls: u64,
    /// Nodes of the cluster that keep their copies until they next start.
    #[serde(default)]
    pub absent_nodes: BTreeSet<String>,
    /// Data that may belong to the subject but cannot be traced to it, each with a remedy.
    #[serde(default)]
    pub warnings: Vec<String>,
}

impl From<Erasure> for ErasureReport {
    fn from(erasure: Erasure) -> Self {
        Self {
            erasure,
            ..Self::default()
        }
    }
}
