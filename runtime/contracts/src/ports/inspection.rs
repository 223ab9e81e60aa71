//! Reports that only a running daemon can give: its current activity, cited sources, and previews of revocations.

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::fault::UserError;
use crate::id::{JobId, SignalId, TenantId};
use crate::knowledge::report::RevocationImpact;
use crate::ports::clock::Timestamp;
use crate::ports::store::DailySpending;

/// The daemon-only reports, bound to one caller.
pub trait Inspection: Send + Sync {
    /// Returns the leases, workers, providers, triggers and webhooks that the caller may see.
    fn activity(&self) -> BoxFuture<'_, Result<DaemonActivity, UserError>>;

    /// Returns the citation with this number from a job's result, with the source text around it.
    fn citation(&self, job_id: JobId, number: u32) -> BoxFuture<'_, Result<CitedSource, UserError>>;

    /// Returns the impact that revoking a signal would have. Changes nothing.
    fn reach(&self, signal: SignalId) -> BoxFuture<'_, Result<RevocationImpact, UserError>>;

    /// Returns the spending of the caller's stored jobs over the given number of days, up to today.
    fn spending(&self, _days: u16) -> BoxFuture<'_, Result<SpendingReport, UserError>> {
        Box::pin(async {
            Err(UserError::new(
                &crate::codes::REQUEST_INVALID,
                "this server does not report spending",
            ))
        })
    }
}

/// The spending of stored jobs. Unlike budgets, it leaves out removed jobs, calls in flight and the embeddings of lessons.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Spending")]
pub struct SpendingReport {
    /// The start of the first day, in UTC.
    pub since: Timestamp,
    /// One row for each day, model and bundle, oldest first.
    pub rows: Vec<BundleSpending>,
    /// Whether jobs were omitted. At most 200,000 jobs are counted. In a cluster, at most 2,000 jobs that ran on an older
    /// version of anthill are counted.
    pub is_incomplete: bool,
}

/// The amount that one bundle's jobs spent on one model on one day.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BundleSpending {
    /// The bundle; empty for jobs without one.
    pub bundle: String,
    /// The cost.
    #[serde(flatten)]
    pub spent: DailySpending,
}

/// The current activity of a daemon or cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Activity")]
pub struct DaemonActivity {
    /// The jobs that a node currently owns.
    pub leases: Vec<JobLease>,
    /// Workers and the tasks that wait for them.
    pub workers: Vec<WorkerGroup>,
    /// Nodes that did not report their workers.
    pub unanswered: Vec<String>,
    /// The model providers of the responding node.
    pub providers: Vec<ProviderStatus>,
    /// Triggers; null unless the caller has access to all tenants.
    pub triggers: Option<Vec<TriggerStatus>>,
    /// Webhook endpoints; null unless the caller has access to all tenants.
    pub webhooks: Option<Vec<WebhookStatus>>,
}

/// A node's ownership of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobLease {
    /// The job.
    pub job_id: JobId,
    /// The job's tenant.
    pub tenant: TenantId,
    /// The node's name; empty on a single daemon.
    pub node: String,
}

/// The workers of one role and tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WorkerGroup {
    /// The tenant.
    pub tenant: TenantId,
    /// The role.
    pub role: String,
    /// Number of workers that are polling for a task.
    pub polling: u64,
    /// Number of tasks that workers have leased.
    pub leased: u64,
    /// Number of tasks that wait for a worker.
    pub queued: u64,
}

/// The status of a model provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProviderStatus {
    /// The provider's name.
    pub name: String,
    /// Time at which its requests started to fail; null if they are succeeding.
    pub failing_since: Option<Timestamp>,
    /// The last error; hidden from callers limited to one tenant.
    pub problem: Option<String>,
}

/// The status of a trigger.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct TriggerStatus {
    /// Name in the configuration.
    pub name: String,
    /// The cron expression and time zone; null for an incoming webhook.
    pub schedule: Option<String>,
    /// The next three scheduled times.
    pub next: Vec<Timestamp>,
    /// Number of scheduled times whose jobs have not started yet.
    pub queued: u64,
    /// The last job that the schedule started.
    pub last_job: Option<JobId>,
    /// Reason the next job cannot be started, if any.
    pub problem: Option<String>,
}

/// The status of a webhook endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WebhookStatus {
    /// Name in the configuration.
    pub name: String,
    /// Number of messages that wait for a retry, counted up to 1000.
    pub retrying: u64,
    /// Reason the last delivery failed; null if it succeeded.
    pub problem: Option<String>,
}

/// A citation in its source document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CitedSource {
    /// Path of the document, relative to its input.
    pub document: String,
    /// The page, slide or cells, if the document has any.
    pub location: Option<String>,
    /// Offset of the quotation in bytes.
    pub start: u64,
    /// The text before the quotation, the quotation, and the text after it.
    pub text: [String; 3],
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{DaemonActivity as Activity, SpendingReport as Spending};
