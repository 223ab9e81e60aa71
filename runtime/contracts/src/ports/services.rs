//! The services that anthill offers to a caller, whether in the caller's own process, alongside a daemon, or over a
//! network.
//!
//! Each service is bound to one caller, by a [`ServiceProvider`] or by a client that holds the caller's key.
//! No method takes a tenant, so none can omit the tenant check, and one wrong argument cannot expose another
//! tenant's data. Data that the caller may not see is reported as nonexistent.
//!
//! Errors are user-facing. Their codes indicate what to do, and are the same on both sides of a network.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::{Blob, Digest};
use crate::fault::UserError;
use crate::id::{ApprovalId, JobId, ModelName, SignalId, TaskId, TenantId, ToolCallId};
use crate::job::budget::BudgetLimits;
use crate::job::bundle::Bundle;
use crate::job::call::{ApprovalVerdict, Resolution};
use crate::job::comparison::JobComparison;
use crate::job::event::Frame;
use crate::job::explanation::JobExplanation;
use crate::job::forecast::Forecast;
use crate::job::plan::Plan;
use crate::job::provenance::ForkRequest;
use crate::job::rows::BatchResults;
use crate::job::run::{JobEnd, JobUpdate};
use crate::job::spec::JobSpec;
use crate::job::supervision::JobRestarts;
use crate::job::table::{self, TableFormat};
use crate::knowledge::benefit::Benefit;
use crate::knowledge::external::{
    AcceptedLesson, Consolidation, LessonProposal, OutcomeReport, OutcomeResponse, PinRequest, RecallQuery,
    RecallResponse,
};
use crate::knowledge::report::{
    ContributionOutcome, ImportOutcome, KnowledgeQuery, KnowledgeStats, QueryAnswer, RevocationImpact,
    RevocationRequest, SignalContribution, SignalDetails, SignalFilter, SignalRow,
};
use crate::knowledge::usage::{JobLessons, KindCost};
use crate::knowledge::verdict::{JobVerdict, VerdictResponse};
use crate::ports::actor_tree::{ActorRow, ActorTree};
use crate::ports::calls::{CallAudit, CallAuditQuery, CallFilter, CallView};
use crate::ports::clock::Timestamp;
use crate::ports::cluster::Resources;
use crate::ports::conversations::ChatGrant;
use crate::ports::conversations::Conversations;
use crate::ports::fleet::FleetControl;
use crate::ports::gateway::Gateway;
use crate::ports::identity::{Caller, KeyControl};
use crate::ports::inspection::Inspection;
use crate::ports::operations::{HoldControl, MaintenanceControl, TenantReads};
use crate::ports::rollouts::RolloutControl;
use crate::ports::store::{ALL_ROWS, ArtifactRow, AuditReport, JobFilter, JobRow, StepRow, TaskRow};

/// The future that a service method returns.
pub type PortFuture<'a, T> = BoxFuture<'a, Result<T, UserError>>;

/// A function that modifies the results of a batch before they are returned to the caller.
pub type BatchFilter = dyn Fn(&mut BatchResults) + Send + Sync;

/// An ordered stream of a job's updates. It ends after [`JobUpdate::Ended`], or with an error.
pub type JobUpdates = BoxStream<'static, Result<JobUpdate, UserError>>;

/// Maximum number of rows in one response over a network. In-process calls have no such limit.
pub const PAGE_ROWS_MAX: usize = 1000;

/// The services available to one caller. Clones are bound to the same caller.
#[derive(Clone)]
pub struct CallerServices {
    pub jobs: Arc<dyn JobReads>,
    /// Submits, resumes, cancels and rates jobs.
    pub control: Arc<dyn JobControl>,
    /// Reads the knowledge base.
    pub knowledge: Arc<dyn KnowledgeReads>,
    /// Adds to the knowledge base and revokes signals.
    pub teaching: Arc<dyn KnowledgeControl>,
    /// Stores documents for use as job inputs.
    pub uploads: Arc<dyn Uploads>,
    /// Manages the bundles that jobs can name.
    pub bundles: Arc<dyn BundleControl>,
    /// Manages rollouts of new bundle versions.
    pub rollouts: Arc<dyn RolloutControl>,
    /// Manages API keys.
    pub keys: Arc<dyn KeyControl>,
    /// Places and releases holds.
    pub holds: Arc<dyn HoldControl>,
    /// Reports the activity and spending of tenants.
    pub tenants: Arc<dyn TenantReads>,
    /// Runs maintenance operations on the daemon.
    pub upkeep: Arc<dyn MaintenanceControl>,
    /// Manages the fleet of daemons that share knowledge.
    pub fleet: Arc<dyn FleetControl>,
    /// The local paths that a server hides in its responses to this caller.
    pub private_paths: Arc<[PrivatePath]>,
}

/// A file or directory on the daemon's machine, and the name that a caller sees in its place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrivatePath {
    /// The absolute path. Each trailing `/*` is a wildcard for one path component.
    pub path: String,
    /// The replacement, such as the path's name in the operator's configuration. A `*` in the replacement expands to the
    /// last matched path component.
    pub name: String,
    /// Whether the path is common enough to occur in text that users write. If so, it is not replaced in such
    /// text.
    pub is_common: bool,
}

/// The only entry point to the services of this process.
pub trait ServiceProvider: Send + Sync {
    /// Returns the services bound to `caller`. Fails while the process has no services open.
    fn enter(&self, caller: &Caller) -> Result<CallerServices, UserError>;

    /// Returns the gateway bound to `caller`. Only a daemon has one; the default returns an error.
    fn gateway(&self, caller: &Caller) -> Result<Arc<dyn Gateway>, UserError> {
        let message = format!("this server has no gateway for {}", caller.name);
        Err(UserError::new(&crate::codes::REQUEST_INVALID, message))
    }

    /// Returns the daemon-only reports, bound to `caller`. The default returns an error.
    fn inspection(&self, caller: &Caller) -> Result<Arc<dyn Inspection>, UserError> {
        let message = format!("this server has no such report for {}", caller.name);
        Err(UserError::new(&crate::codes::REQUEST_INVALID, message))
    }

    /// Returns the conversations of the caller's tenant. Only a daemon has them; the default returns an error.
    fn conversations(&self, caller: &Caller) -> Result<Arc<dyn Conversations>, UserError> {
        let message = format!("this server has no conversations for {}", caller.name);
        Err(UserError::new(&crate::codes::REQUEST_INVALID, message))
    }

    /// Returns the rights that an end user's token grants. The default rejects every token.
    fn chat_grant(&self, _token: String) -> PortFuture<'_, ChatGrant> {
        Box::pin(std::future::ready(Err(UserError::new(
            &crate::codes::CALLER_UNKNOWN,
            "this server has no end users",
        ))))
    }

    /// Resolves with the error to report once the cluster's database is unavailable, because a change in flight then cannot
    /// finish soon. The default never resolves.
    fn outage(&self) -> BoxFuture<'static, UserError> {
        Box::pin(std::future::pending())
    }
}

/// A job's summary and whether it is being run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobView {
    /// The job's state according to its journal.
    #[serde(flatten)]
    pub row: JobRow,
    /// Whether a lead is running the job, or a daemon is about to start one. If this is false for a job whose status is
    /// `running`, the job's process has died.
    pub is_led: bool,
    /// Whether the job waits for a job slot or a suitable node; absent if it does not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_queued: bool,
}

/// Read access to jobs. It also works while another process holds the data directory.
pub trait JobReads: Send + Sync {
    /// Lists jobs, newest first. The filter can narrow what the caller sees, but must never widen it.
    fn list(&self, filter: JobFilter) -> PortFuture<'_, Vec<JobView>>;

    /// Returns one job.
    fn show(&self, job_id: JobId) -> PortFuture<'_, JobView>;

    /// Explains what the job is doing, or why it is not making progress.
    fn why(&self, job_id: JobId) -> PortFuture<'_, JobExplanation>;

    /// Compares two jobs of the same tenant.
    fn compare(&self, jobs: [JobId; 2]) -> PortFuture<'_, JobComparison>;

    /// Returns the job's current plan, including the nodes that the job has dropped. The plan is empty until it has
    /// been created.
    fn plan(&self, job_id: JobId) -> PortFuture<'_, Plan>;

    /// Returns the job's tasks at these zero-based positions, in the order in which they became known.
    fn tasks_at(&self, job_id: JobId, positions: Range<u64>) -> PortFuture<'_, Vec<TaskRow>>;

    /// Returns the job's recorded steps at these zero-based positions, in order.
    fn steps_at(&self, job_id: JobId, positions: Range<u64>) -> PortFuture<'_, Vec<StepRow>>;

    /// Returns the job's artifact versions at these zero-based positions, with their reviews, in the order in which
    /// they were posted.
    fn artifacts_at(&self, job_id: JobId, positions: Range<u64>) -> PortFuture<'_, Vec<ArtifactRow>>;

    /// Returns all of the job's tasks.
    fn tasks(&self, job_id: JobId) -> PortFuture<'_, Vec<TaskRow>> {
        self.tasks_at(job_id, ALL_ROWS)
    }

    /// Returns all of the job's steps.
    fn steps(&self, job_id: JobId) -> PortFuture<'_, Vec<StepRow>> {
        self.steps_at(job_id, ALL_ROWS)
    }

    /// Returns all versions of the job's artifacts.
    fn artifacts(&self, job_id: JobId) -> PortFuture<'_, Vec<ArtifactRow>> {
        self.artifacts_at(job_id, ALL_ROWS)
    }

    /// Lists entries of the effect ledgers of the caller's jobs. The filter can narrow what the caller sees, but must
    /// never widen it.
    fn calls(&self, filter: CallFilter) -> PortFuture<'_, Vec<CallView>>;

    /// Returns one page of all tool calls of the caller's jobs, including reads.
    fn audit_calls(&self, query: CallAuditQuery) -> PortFuture<'_, CallAudit>;

    /// Returns up to `frames_max` frames of the job's journal, starting at `from_seq`. The list is empty if there are
    /// no such frames yet.
    fn frames(&self, job_id: JobId, from_seq: u64, frames_max: usize) -> PortFuture<'_, Vec<Frame>>;

    /// Returns the job's specification, from its first frame.
    fn spec(&self, job_id: JobId) -> PortFuture<'_, Option<Arc<JobSpec>>> {
        Box::pin(async move {
            Ok(self
                .frames(job_id, 1, 1)
                .await?
                .first()
                .and_then(Frame::spec)
                .cloned())
        })
    }

    /// Returns a blob that the job's journal or bundle references. Any other digest must be reported as nonexistent,
    /// even if another job has that blob.
    fn body(&self, job_id: JobId, digest: Digest) -> PortFuture<'_, Blob>;

    /// Verifies the hash chain of one journal, or of all journals, and every blob that they reference. Verifying all of
    /// them requires access to all tenants.
    fn verify(&self, job_id: Option<JobId>) -> PortFuture<'_, AuditReport>;

    /// Streams the job's frames from `from_seq`, and then live updates until the job pauses or ends. If the job is neither
    /// running nor about to run, the stream ends with the job's current status.
    fn watch(&self, job_id: JobId, from_seq: u64) -> PortFuture<'_, JobUpdates>;

    /// Returns a batch of a table's rows, with their results so far. Batches are numbered from 0.
    fn batch(&self, job_id: JobId, batch: usize) -> PortFuture<'_, BatchResults> {
        Box::pin(async move { Err(table::invalid_table(format!("{job_id} has no batch {batch}"))) })
    }

    /// Returns the answer that a person gave in a verdict on one of the job's tasks, unless it was withdrawn or revoked.
    fn correction(&self, _job_id: JobId, _task_id: TaskId) -> PortFuture<'_, Option<String>> {
        Box::pin(async { Ok(None) })
    }

    /// Returns the text that a correction gives to each output field of a task. It is empty if the correction is prose.
    fn corrected_fields(
        &self,
        _job_id: JobId,
        _task_id: TaskId,
        _correction: String,
    ) -> PortFuture<'_, BTreeMap<String, String>> {
        Box::pin(async { Ok(BTreeMap::new()) })
    }

    /// Returns the task restarts of the job and of its child jobs.
    fn restarts(&self, _job_id: JobId) -> PortFuture<'_, JobRestarts> {
        Box::pin(async { Ok(JobRestarts::default()) })
    }

    /// Returns the live supervisors and actors of one job and its child jobs, or of all jobs.
    fn actor_tree(&self, _job_id: Option<JobId>) -> PortFuture<'_, ActorTree> {
        Box::pin(async { Ok(ActorTree::default()) })
    }

    /// Returns the lessons that the job has learned and used.
    fn lessons(&self, _job_id: JobId) -> PortFuture<'_, JobLessons> {
        Box::pin(async { Ok(JobLessons::default()) })
    }

    /// Returns all rows of a table as the contents of a file. `filter` is applied to each batch first.
    fn table<'a>(
        &'a self,
        job_id: JobId,
        format: Option<TableFormat>,
        filter: &'a BatchFilter,
    ) -> PortFuture<'a, Vec<u8>> {
        let _ = (format, filter);
        Box::pin(async move {
            Err(table::invalid_table(format!(
                "read the rows of {job_id} in batches"
            )))
        })
    }
}

/// A job to submit.
#[derive(Debug, Clone, PartialEq)]
pub struct Submission {
    /// The job's specification. Its tenant is ignored unless the caller has access to all tenants.
    pub spec: JobSpec,
    /// An idempotency key of 1 to 200 visible ASCII characters. Submitting the same job with the same key returns the
    /// existing job, even after a restart.
    pub key: Option<String>,
}

/// Options for resuming a job.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Resumption {
    /// Limits to raise; an omitted dimension keeps its limit.
    pub budget: Option<BudgetLimits>,
    /// Work to invalidate and redo, with everything that depends on it. The job may already have ended.
    pub invalid: Option<InvalidWork>,
    /// For a table job with failed rows: the model to use for those rows and for the rows that have not run
    /// yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub model: Option<ModelName>,
}

/// A task's work that a person marks as invalid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct InvalidWork {
    /// The task.
    pub task_id: TaskId,
    /// Reason the work is invalid; passed to the task's next agent.
    pub because: String,
}

/// Starts, resumes and cancels jobs.
pub trait JobControl: Send + Sync {
    /// Kills the actor with this ID, or the only one with this name, and returns its row. Its supervisor restarts it.
    fn crash(&self, actor: String) -> PortFuture<'_, ActorRow> {
        Box::pin(async move { Err(UserError::new(&crate::codes::ACTOR_NOT_FOUND, actor)) })
    }

    /// Submits a job. Returns its ID once the job is durable.
    fn submit(&self, submission: Submission) -> PortFuture<'_, JobId>;

    /// Forecasts what a job would do and what it may cost, without running any of it. Rejects a job that the caller may
    /// not submit.
    fn forecast(&self, spec: JobSpec) -> PortFuture<'_, Forecast>;

    /// Starts a job that replays the recorded steps of `parent` until its requests differ. Returns its ID once the job
    /// is durable.
    fn fork(&self, parent: JobId, request: ForkRequest) -> PortFuture<'_, JobId>;

    /// Resumes a job that is paused or whose process has died. Returns once its lead has started.
    fn resume(&self, job_id: JobId, how: Resumption) -> PortFuture<'_, ()>;

    /// Cancels a job permanently, whether or not it is running. Returns once the cancellation is durable.
    fn cancel(&self, job_id: JobId) -> PortFuture<'_, JobEnd>;

    /// Records a person's verdict, which replaces a checker's outcome or an earlier verdict.
    fn judge(&self, job_id: JobId, verdict: JobVerdict) -> PortFuture<'_, VerdictResponse>;

    /// Submits the answer to the question of a task that is waiting for a person, and returns once it is durable.
    /// Repeating the same answer has no effect; a different one fails with
    /// [`codes::QUESTION_CLOSED`](crate::codes::QUESTION_CLOSED).
    fn answer(&self, job_id: JobId, task_id: TaskId, text: String) -> PortFuture<'_, ()>;

    /// Approves or denies a call that is waiting for approval. Returns the updated call once the decision is durable.
    fn approve(&self, approval_id: ApprovalId, verdict: ApprovalVerdict) -> PortFuture<'_, CallView>;

    /// Returns whether the submitter of a job may approve its calls, or `None` if finding out would need a
    /// network request.
    fn allows_self_approval(&self) -> Option<bool> {
        None
    }

    /// Resolves an effect in doubt, even if its job has ended. Returns the updated call once the resolution is durable.
    fn resolve(&self, call_id: ToolCallId, resolution: Resolution) -> PortFuture<'_, CallView>;

    /// Starts undoing the writes of a job that has ended, latest first. Returns once its lead has started.
    fn compensate(&self, job_id: JobId) -> PortFuture<'_, ()>;

    /// Raises the budget of a job that has not ended, whether or not it is running. An omitted dimension keeps its
    /// limit.
    fn top_up(&self, job_id: JobId, budget: BudgetLimits) -> PortFuture<'_, ()>;
}

/// Read access to the knowledge that is visible to the caller's tenant.
pub trait KnowledgeReads: Send + Sync {
    /// Lists signals, strongest evidence first.
    fn signals(&self, filter: SignalFilter) -> PortFuture<'_, Vec<SignalRow>>;

    /// Returns the history and evidence of one signal.
    fn signal(&self, signal: SignalId) -> PortFuture<'_, SignalDetails>;

    /// Returns the signals that a run would be shown now, and why the other candidates would not be.
    fn query(&self, query: KnowledgeQuery) -> PortFuture<'_, QueryAnswer>;

    /// Returns knowledge statistics, including the measured benefit.
    fn stats(&self) -> PortFuture<'_, KnowledgeStats>;

    /// Returns the part of the statistics that compares runs with the control group.
    fn benefit(&self) -> PortFuture<'_, Benefit> {
        Box::pin(async { Ok(self.stats().await?.benefit) })
    }

    /// Returns the cost of checked work for each kind of task, most expensive first.
    fn costs(&self) -> PortFuture<'_, Vec<KindCost>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Exports all facts that the tenant may transfer elsewhere. Facts in `known`, which is an earlier export
    /// or empty, are omitted.
    fn export(&self, known: Vec<u8>) -> PortFuture<'_, Vec<u8>>;
}

/// Write access to the knowledge base. Each method returns once its change is durable.
pub trait KnowledgeControl: Send + Sync {
    /// Chooses lessons for the task of an external agent, and issues a receipt.
    fn recall(&self, query: RecallQuery) -> PortFuture<'_, RecallResponse>;

    /// Like [`Self::recall`], for a call of the model endpoint. The digest identifies an earlier response. If that response
    /// has a receipt, the receipt and its lessons are reused. Erasing any of the given end users also erases the receipt.
    fn recall_for_call(
        &self,
        query: RecallQuery,
        _response: Option<Digest>,
        _users: Vec<String>,
    ) -> PortFuture<'_, RecallResponse> {
        self.recall(query)
    }

    /// Reports the outcome of an external agent's task. Only the first report by a checker counts.
    fn outcome(&self, report: OutcomeReport) -> PortFuture<'_, OutcomeResponse>;

    /// Adds a lesson learned from an external agent's task.
    fn propose(&self, proposal: LessonProposal) -> PortFuture<'_, AcceptedLesson>;

    /// Pins or unpins a lesson for the caller's tenant.
    fn pin(&self, pin: PinRequest) -> PortFuture<'_, ()>;

    /// Starts jobs that merge the near-duplicate lessons of the caller's tenant.
    fn consolidate(&self) -> PortFuture<'_, Consolidation>;

    /// Adds a signal.
    fn contribute(&self, contribution: SignalContribution) -> PortFuture<'_, ContributionOutcome>;

    /// Revokes signals, and returns their impact on the caller's jobs.
    fn revoke(&self, request: RevocationRequest) -> PortFuture<'_, RevocationImpact>;

    /// Imports the facts that another deployment has exported.
    fn import(&self, export: Vec<u8>) -> PortFuture<'_, ImportOutcome>;
}

/// A set of uploaded documents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Upload {
    /// The input path to use in a job, such as `upload/b3:…`; identical documents get the same path.
    pub path: String,
    /// Number of files.
    pub files: u64,
    /// Total size in bytes.
    pub bytes: u64,
}

/// Stores uploaded documents, which only the jobs of the caller's tenant can use.
pub trait Uploads: Send + Sync {
    /// Stores the files of a tar, tar.gz or zip archive. Returns when all of them are durable.
    fn take(&self, archive: BoxStream<'static, std::io::Result<Vec<u8>>>) -> PortFuture<'_, Upload>;
}

/// A bundle available to jobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BundleRow {
    /// Bundle name.
    pub name: String,
    /// The version; null for a bundle configured by the operator, which uses the current contents of its directory.
    pub version: Option<BundleVersion>,
    /// Whether new jobs that name the bundle use this version.
    pub is_in_use: bool,
}

/// A pushed version of a bundle.
// Add fields only at the end, with a default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BundleVersion {
    /// Version number, starting at 1 for each bundle name.
    pub number: u64,
    /// Content address, also recorded in every job that uses this version.
    pub address: Digest,
    /// Time of the push.
    pub pushed_at: Timestamp,
}

/// Stores the bundles of the caller's tenant, and tracks the version that each name resolves to. A job keeps the
/// version that it started with.
pub trait BundleControl: Send + Sync {
    /// Lists the bundles that the operator has configured and every version that the tenant has pushed, newest first.
    fn list(&self) -> PortFuture<'_, Vec<BundleRow>>;

    /// Returns the bundle that a new job with this bundle name would use.
    fn show(&self, name: String) -> PortFuture<'_, Bundle>;

    /// Stores an archive of a bundle's directory, and returns once it is durable. Rejects a bundle that has programs or
    /// uses secrets of the daemon's machine.
    ///
    /// The first version under a name is used immediately, and later versions once they are promoted.
    fn push(&self, archive: Vec<u8>) -> PortFuture<'_, BundleRow>;

    /// Makes `name` resolve to the version with this address. Returns once the change is durable.
    fn promote(&self, name: String, address: Digest) -> PortFuture<'_, BundleRow>;

    /// Makes `name` resolve to the version that was previously in use. Returns once the change is durable.
    fn rollback(&self, name: String) -> PortFuture<'_, BundleRow>;

    /// Removes a bundle with all its versions, unless open jobs use it. Returns once the removal is durable.
    fn remove(&self, name: String) -> PortFuture<'_, ()>;
}

/// Admission control for jobs: resolves and authorizes a job's tenant, inputs, bundle and models for a caller.
pub trait JobAdmission: Send + Sync {
    /// Returns the spec to submit. Unless the caller is the user who runs this process, each input must be in a folder from
    /// the operator's configuration or in an upload of the caller's tenant. Any other path is rejected. Blocks on disk I/O.
    fn admit(&self, caller: &Caller, spec: JobSpec) -> Result<JobSpec, UserError>;

    /// Checks that an admitted job may resume. Fails if its tenant has since lost access to its inputs or bundle.
    /// Blocks on disk I/O.
    fn readmit(&self, spec: &JobSpec) -> Result<(), UserError> {
        let _ = spec;
        Ok(())
    }

    /// Checks that `caller` may fork a journaled job. Fails if the caller could not have submitted the job's inputs and
    /// bundle itself. Blocks on disk I/O.
    fn check_fork(&self, caller: &Caller, spec: &JobSpec) -> Result<(), UserError> {
        let _ = (caller, spec);
        Ok(())
    }

    /// Returns the resources that this node advertises in its `NodeCard`. Blocks on disk I/O.
    fn offers(&self) -> Resources {
        Resources::new()
    }

    /// Returns the resources that a node needs to run a job, either as submitted or as journaled. The spec's tenant
    /// must be the job's. Blocks on disk I/O and the store.
    fn needs(&self, spec: &JobSpec) -> Resources {
        let _ = spec;
        Resources::new()
    }

    /// Returns the subset of `needs` that this node meets, including needs that a `NodeCard` cannot list,
    /// such as paths. Blocks on disk I/O.
    fn met(&self, needs: Resources) -> Resources {
        needs
    }

    /// Returns the maximum number of plain calls of the model endpoint that the node may have in flight.
    fn calls_max(&self) -> usize {
        1
    }

    /// Returns the maximum number of jobs that a tenant may run at once, if it has a limit.
    fn jobs_max(&self, tenant: &TenantId) -> Option<usize> {
        let _ = tenant;
        None
    }

    /// Returns the tenants that have a job queue, each with the number of jobs that may wait in it once
    /// [`Self::jobs_max`] is reached.
    fn queues(&self) -> BTreeMap<TenantId, usize> {
        BTreeMap::new()
    }
}

/// The HTTP header with which a caller that has access to several tenants selects the one to act for.
pub const TENANT_HEADER: &str = "anthill-tenant";

/// Restricts `caller` to the tenant that a request names, if any. Fails if the caller may not act for that tenant.
pub fn scope_to_tenant(caller: Caller, tenant: Option<TenantId>) -> Result<Caller, UserError> {
    let Some(tenant) = tenant else { return Ok(caller) };
    let name = caller.name.clone();
    caller.of_tenant(tenant).ok_or_else(|| {
        let message = format!("{name} does not belong to the tenant named in `{TENANT_HEADER}`");
        UserError::new(&crate::codes::CALLER_REFUSED, message)
    })
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    CallerServices as Colony, JobAdmission as Admission, PortFuture as Answer, ServiceProvider as ColonyGate,
    scope_to_tenant as speaking_for,
};
