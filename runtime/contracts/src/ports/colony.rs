//! A colony of agents as its callers use it: in their own process, beside a daemon, or over a network.
//!
//! Every value of these ports was made for one caller, by a [`ColonyGate`] or by a client that holds the caller's key. So
//! no method takes a tenant and none can forget one: what is not the caller's is not there, and is answered as what does
//! not exist. The way rejected was a tenant as an argument of each read; one wrong argument shows all of another team.
//!
//! Errors are those that people see. Their codes say what to do, on each side of a network alike.

use std::ops::Range;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::{Blob, Digest};
use crate::fault::UserError;
use crate::id::{ApprovalId, JobId, ModelName, SignalId, TaskId, TenantId, ToolCallId};
use crate::job::budget::Limits;
use crate::job::bundle::Bundle;
use crate::job::call::{Resolution, Verdict};
use crate::job::comparison::Comparison;
use crate::job::event::Frame;
use crate::job::forecast::Forecast;
use crate::job::plan::Plan;
use crate::job::provenance::ForkRequest;
use crate::job::rows::BatchResults;
use crate::job::run::{JobEnd, JobUpdate};
use crate::job::spec::JobSpec;
use crate::job::supervision::JobRestarts;
use crate::job::table::{self, TableFormat};
use crate::job::why::Why;
use crate::knowledge::benefit::Benefit;
use crate::knowledge::external::{
    Consolidation, LessonProposal, OutcomeReport, OutcomeResponse, Pin, Proposed, RecallQuery, Recalled,
};
use crate::knowledge::report::{
    ContributionOutcome, ImportOutcome, KnowledgeQuery, KnowledgeStats, QueryAnswer, Reach,
    RevocationRequest, SignalContribution, SignalFilter, SignalLife, SignalRow,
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
use crate::ports::operations::{HoldControl, TenantReads, Upkeep};
use crate::ports::rollouts::RolloutControl;
use crate::ports::store::{ALL_ROWS, ArtifactRow, AuditReport, JobFilter, JobRow, StepRow, TaskRow};

/// What a method answers later.
pub type Answer<'a, T> = BoxFuture<'a, Result<T, UserError>>;

/// A function that changes the results of a batch before a caller gets them.
pub type BatchFilter = dyn Fn(&mut BatchResults) + Send + Sync;

/// Everything that happens to a job, in order. It ends behind [`JobUpdate::Ended`], or with an error.
pub type JobUpdates = BoxStream<'static, Result<JobUpdate, UserError>>;

/// Most rows of one answer over a network; in one process there is no such bound.
pub const PAGE_ROWS_MAX: usize = 1000;

/// What one caller can do with a colony. Clones are for the same caller.
#[derive(Clone)]
pub struct Colony {
    /// Its jobs, to look at.
    pub jobs: Arc<dyn JobReads>,
    /// Its jobs, to submit, resume, cancel and judge.
    pub control: Arc<dyn JobControl>,
    /// What was learned, to look at.
    pub knowledge: Arc<dyn KnowledgeReads>,
    /// What was learned, to add to and to take back.
    pub teaching: Arc<dyn KnowledgeControl>,
    /// Documents that jobs can be given.
    pub uploads: Arc<dyn Uploads>,
    /// Bundles that jobs can name.
    pub bundles: Arc<dyn BundleControl>,
    /// New versions of bundles on their way into use.
    pub rollouts: Arc<dyn RolloutControl>,
    /// Keys for further callers.
    pub keys: Arc<dyn KeyControl>,
    /// Work that is held back.
    pub holds: Arc<dyn HoldControl>,
    /// What tenants do and spend.
    pub tenants: Arc<dyn TenantReads>,
    /// What keeps a daemon in order.
    pub upkeep: Arc<dyn Upkeep>,
    /// The other daemons that share what they learn.
    pub fleet: Arc<dyn FleetControl>,
    /// The paths that a server replaces in its responses to this caller.
    pub private_paths: Arc<[PrivatePath]>,
}

/// A file or directory on the daemon's machine, and the name that a caller sees in its place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrivatePath {
    /// The absolute path. Each `/*` at its end matches one more component.
    pub path: String,
    /// Its replacement, such as the name under which the operator has listed it. A `*` becomes the last matched component.
    pub name: String,
    /// Whether users' own text may plausibly mention the path. It is then left unchanged in such text.
    pub is_common: bool,
}

/// The only way to a colony in this process.
pub trait ColonyGate: Send + Sync {
    /// The colony as this caller may use it; refused while its process has none open.
    fn enter(&self, caller: &Caller) -> Result<Colony, UserError>;

    /// The gateway as this caller may use it. Only a daemon has one.
    fn gateway(&self, caller: &Caller) -> Result<Arc<dyn Gateway>, UserError> {
        let message = format!("this server has no gateway for {}", caller.name);
        Err(UserError::new(&crate::codes::REQUEST_INVALID, message))
    }

    /// Returns the reports that only a daemon has, as this caller may see them.
    fn inspection(&self, caller: &Caller) -> Result<Arc<dyn Inspection>, UserError> {
        let message = format!("this server has no such report for {}", caller.name);
        Err(UserError::new(&crate::codes::REQUEST_INVALID, message))
    }

    /// Returns the conversations of the caller's tenant. Only a daemon has them.
    fn conversations(&self, caller: &Caller) -> Result<Arc<dyn Conversations>, UserError> {
        let message = format!("this server has no conversations for {}", caller.name);
        Err(UserError::new(&crate::codes::REQUEST_INVALID, message))
    }

    /// Returns what an end user's token allows.
    fn chat_grant(&self, _token: String) -> Answer<'_, ChatGrant> {
        Box::pin(std::future::ready(Err(UserError::new(
            &crate::codes::CALLER_UNKNOWN,
            "this server has no end users",
        ))))
    }

    /// Waits until a change in flight cannot finish soon, because the cluster's database is unavailable.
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
    /// Whether a lead is running the job or a daemon is about to start one. A running job without a lead was orphaned by a
    /// process that died.
    pub is_led: bool,
    /// Whether the job waits for a job slot or a suitable node; absent if it does not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_queued: bool,
}

/// Looks at jobs. Works beside a process that holds the data directory as well.
pub trait JobReads: Send + Sync {
    /// Jobs, the newest first. The filter narrows what the caller sees and never widens it.
    fn list(&self, filter: JobFilter) -> Answer<'_, Vec<JobView>>;

    /// One job.
    fn show(&self, job_id: JobId) -> Answer<'_, JobView>;

    /// Why it does not move, or what it does.
    fn why(&self, job_id: JobId) -> Answer<'_, Why>;

    /// How two jobs of one tenant differ.
    fn compare(&self, jobs: [JobId; 2]) -> Answer<'_, Comparison>;

    /// Its plan as it stands, the nodes included without which it goes on; it has none before the plan is made.
    fn plan(&self, job_id: JobId) -> Answer<'_, Plan>;

    /// Its tasks, in the order in which they became known: those at these positions, from 0.
    fn tasks_at(&self, job_id: JobId, positions: Range<u64>) -> Answer<'_, Vec<TaskRow>>;

    /// Its recorded steps, in their order: those at these positions, from 0.
    fn steps_at(&self, job_id: JobId, positions: Range<u64>) -> Answer<'_, Vec<StepRow>>;

    /// Versions of its artifacts, in the order in which they were posted, with their reviews: those at these positions, from 0.
    fn artifacts_at(&self, job_id: JobId, positions: Range<u64>) -> Answer<'_, Vec<ArtifactRow>>;

    /// All of its tasks.
    fn tasks(&self, job_id: JobId) -> Answer<'_, Vec<TaskRow>> {
        self.tasks_at(job_id, ALL_ROWS)
    }

    /// All of its steps.
    fn steps(&self, job_id: JobId) -> Answer<'_, Vec<StepRow>> {
        self.steps_at(job_id, ALL_ROWS)
    }

    /// All versions of its artifacts.
    fn artifacts(&self, job_id: JobId) -> Answer<'_, Vec<ArtifactRow>> {
        self.artifacts_at(job_id, ALL_ROWS)
    }

    /// Entries of the effect ledgers of the caller's jobs. The filter narrows what the caller sees and never widens it.
    fn calls(&self, filter: CallFilter) -> Answer<'_, Vec<CallView>>;

    /// One page of all tool calls of the caller's jobs, reads included.
    fn audit_calls(&self, query: CallAuditQuery) -> Answer<'_, CallAudit>;

    /// Frames of its journal from number `from_seq` on, at most `frames_max`; none where there are none yet.
    fn frames(&self, job_id: JobId, from_seq: u64, frames_max: usize) -> Answer<'_, Vec<Frame>>;

    /// Returns its specification, which its first frame holds.
    fn spec(&self, job_id: JobId) -> Answer<'_, Option<Arc<JobSpec>>> {
        Box::pin(async move {
            Ok(self
                .frames(job_id, 1, 1)
                .await?
                .first()
                .and_then(Frame::spec)
                .cloned())
        })
    }

    /// A body that its journal or its bundle names. Any other address is answered as one that does not exist, also where
    /// another job has such a body.
    fn body(&self, job_id: JobId, digest: Digest) -> Answer<'_, Blob>;

    /// Walks the chain of one journal, or of all, and every body that it names. Only those who see all tenants have all
    /// walked.
    fn verify(&self, job_id: Option<JobId>) -> Answer<'_, AuditReport>;

    /// Every frame from number `from_seq` on, and what follows until the run ends that is under way or about to begin. Of a
    /// job without one, what is recorded and then how it stands.
    fn watch(&self, job_id: JobId, from_seq: u64) -> Answer<'_, JobUpdates>;

    /// Returns a batch of a table's rows, counted from 0, with their results so far.
    fn batch(&self, job_id: JobId, batch: usize) -> Answer<'_, BatchResults> {
        Box::pin(async move { Err(table::invalid(format!("{job_id} has no batch {batch}"))) })
    }

    /// Returns the restarts of its tasks, and of those of its child jobs.
    fn restarts(&self, _job_id: JobId) -> Answer<'_, JobRestarts> {
        Box::pin(async { Ok(JobRestarts::default()) })
    }

    /// Returns the supervisors and actors that are alive, of one job with its children or of all.
    fn actor_tree(&self, _job_id: Option<JobId>) -> Answer<'_, ActorTree> {
        Box::pin(async { Ok(ActorTree::default()) })
    }

    /// Returns the lessons that it has learned and used.
    fn lessons(&self, _job_id: JobId) -> Answer<'_, JobLessons> {
        Box::pin(async { Ok(JobLessons::default()) })
    }

    /// Returns all rows as a file. `filter` may change each batch first.
    fn table<'a>(
        &'a self,
        job_id: JobId,
        format: Option<TableFormat>,
        filter: &'a BatchFilter,
    ) -> Answer<'a, Vec<u8>> {
        let _ = (format, filter);
        Box::pin(async move { Err(table::invalid(format!("read the rows of {job_id} in batches"))) })
    }
}

/// A job to submit.
#[derive(Debug, Clone, PartialEq)]
pub struct Submission {
    /// What is asked for. Its tenant counts only where the caller sees all tenants.
    pub spec: JobSpec,
    /// Under which name: the same name with the same job answers with the job that it has started, also after a restart.
    /// 1 to 200 visible ASCII characters.
    pub key: Option<String>,
}

/// Options for resuming a job.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Resumption {
    /// Limits to raise; an omitted dimension keeps its limit.
    pub budget: Option<Limits>,
    /// Work to invalidate and redo, with everything that depends on it. The job may already have ended.
    pub invalid: Option<InvalidWork>,
    /// For a table with failed rows: the model for them and for the rows that have not run.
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

/// Begins, resumes and ends jobs.
pub trait JobControl: Send + Sync {
    /// Kills the actor with this id, or the only one with this name, and returns it. Its supervisor restarts it.
    fn crash(&self, actor: String) -> Answer<'_, ActorRow> {
        Box::pin(async move { Err(UserError::new(&crate::codes::ACTOR_NOT_FOUND, actor)) })
    }

    /// Accepts a job, and answers when it is durable.
    fn submit(&self, submission: Submission) -> Answer<'_, JobId>;

    /// Says what a job would do and what it may cost, and does none of it. What the caller may not submit is refused.
    fn forecast(&self, spec: JobSpec) -> Answer<'_, Forecast>;

    /// Starts a job that is served the record of another one until its requests differ. Returns its id when it is durable.
    fn fork(&self, parent: JobId, request: ForkRequest) -> Answer<'_, JobId>;

    /// Goes on with a job that has paused or lost its process. Answers when its lead has begun.
    fn resume(&self, job_id: JobId, how: Resumption) -> Answer<'_, ()>;

    /// Ends a job for good, running or not. Answers when that is durable.
    fn cancel(&self, job_id: JobId) -> Answer<'_, JobEnd>;

    /// Records a person's verdict in place of a checker's outcome or an earlier verdict.
    fn judge(&self, job_id: JobId, verdict: JobVerdict) -> Answer<'_, VerdictResponse>;

    /// Answers the question of a task that waits for a person, and answers itself when that is durable. The same answer
    /// once more changes nothing; another one is [`codes::QUESTION_CLOSED`](crate::codes::QUESTION_CLOSED).
    fn answer(&self, job_id: JobId, task_id: TaskId, text: String) -> Answer<'_, ()>;

    /// Answers a request for approval. Returns the call as it is once the answer is durable.
    fn approve(&self, approval_id: ApprovalId, verdict: Verdict) -> Answer<'_, CallView>;

    /// Whether the submitter of a job may approve its calls, if that is known without a request.
    fn allows_self_approval(&self) -> Option<bool> {
        None
    }

    /// Resolves an effect in doubt, also of a job that has ended. Returns the call as it is once that is durable.
    fn resolve(&self, call_id: ToolCallId, resolution: Resolution) -> Answer<'_, CallView>;

    /// Starts to undo the writes of a job that has ended, the latest first. Returns when its lead has started.
    fn compensate(&self, job_id: JobId) -> Answer<'_, ()>;

    /// Raises limits of a job that has not ended, running or not. A dimension without one keeps its own.
    fn top_up(&self, job_id: JobId, budget: Limits) -> Answer<'_, ()>;
}

/// Looks at what was learned, as far as the caller's tenant may see it.
pub trait KnowledgeReads: Send + Sync {
    /// Signals, strongest evidence first.
    fn signals(&self, filter: SignalFilter) -> Answer<'_, Vec<SignalRow>>;

    /// The life of one signal.
    fn signal(&self, signal: SignalId) -> Answer<'_, SignalLife>;

    /// What a run would be shown now, and why not the rest.
    fn query(&self, query: KnowledgeQuery) -> Answer<'_, QueryAnswer>;

    /// What the knowledge is worth.
    fn stats(&self) -> Answer<'_, KnowledgeStats>;

    /// Returns the part of the statistics that compares runs with the control group.
    fn benefit(&self) -> Answer<'_, Benefit> {
        Box::pin(async { Ok(self.stats().await?.benefit) })
    }

    /// Returns what checked work has cost in each kind of task, the most costly first.
    fn costs(&self) -> Answer<'_, Vec<KindCost>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Everything that the tenant may carry elsewhere, without what the older export `known` holds; that may be empty.
    fn export(&self, known: Vec<u8>) -> Answer<'_, Vec<u8>>;
}

/// Changes what was learned. Answers when that is durable.
pub trait KnowledgeControl: Send + Sync {
    /// Chooses lessons for the task of an external agent, and issues a receipt.
    fn recall(&self, query: RecallQuery) -> Answer<'_, Recalled>;

    /// Returns the receipt and the lessons of the model endpoint's response that is recorded under this name, or else new ones.
    /// The receipt is erased with any of these end users.
    fn recall_for_call(
        &self,
        query: RecallQuery,
        _response: Option<Digest>,
        _users: Vec<String>,
    ) -> Answer<'_, Recalled> {
        self.recall(query)
    }

    /// Reports the outcome of such a task. Only the first report by a checker counts.
    fn outcome(&self, report: OutcomeReport) -> Answer<'_, OutcomeResponse>;

    /// Adds a lesson that such a task taught.
    fn propose(&self, proposal: LessonProposal) -> Answer<'_, Proposed>;

    /// Pins or unpins a lesson for the caller's tenant.
    fn pin(&self, pin: Pin) -> Answer<'_, ()>;

    /// Starts jobs that merge the near-duplicate lessons of the caller's tenant.
    fn consolidate(&self) -> Answer<'_, Consolidation>;

    /// Adds a signal.
    fn contribute(&self, contribution: SignalContribution) -> Answer<'_, ContributionOutcome>;

    /// Takes signals out of use, and says what they have reached among the caller's jobs.
    fn revoke(&self, request: RevocationRequest) -> Answer<'_, Reach>;

    /// Takes in what another colony has exported.
    fn import(&self, export: Vec<u8>) -> Answer<'_, ImportOutcome>;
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

/// Takes documents in, for jobs of the caller's tenant alone.
pub trait Uploads: Send + Sync {
    /// Stores the files of a tar, tar.gz or zip archive. Returns when all of them are durable.
    fn take(&self, archive: BoxStream<'static, std::io::Result<Vec<u8>>>) -> Answer<'_, Upload>;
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

/// Takes bundles of the caller's tenant in, and says for which version the name of each stands. A job keeps the version on
/// which it began.
pub trait BundleControl: Send + Sync {
    /// The bundles that the operator has listed, and every version that the tenant has pushed, the newest first.
    fn list(&self) -> Answer<'_, Vec<BundleRow>>;

    /// The bundle on which a new job runs that has this name for it.
    fn show(&self, name: String) -> Answer<'_, Bundle>;

    /// Stores an archive of a bundle's folder. One with programs, or with secrets of the daemon's machine, is rejected.
    /// The first version under a name is in use at once, a later one when it is promoted. Answers when that is durable.
    fn push(&self, archive: Vec<u8>) -> Answer<'_, BundleRow>;

    /// Lets a name stand for the version with this address. Answers when that is durable.
    fn promote(&self, name: String, address: Digest) -> Answer<'_, BundleRow>;

    /// Lets a name stand for the version that was in use before. Answers when that is durable.
    fn rollback(&self, name: String) -> Answer<'_, BundleRow>;

    /// Removes a bundle with all its versions, unless open jobs run on it. Answers when that is durable.
    fn remove(&self, name: String) -> Answer<'_, ()>;
}

/// Makes of a job what may be submitted for a caller: its tenant, its inputs, its bundle and its models.
pub trait Admission: Send + Sync {
    /// The job as it is submitted. Of a caller who does not own the process, inputs become folders that the operator has
    /// listed or uploads of its tenant, and every other path is refused. Blocks on the disk.
    fn admit(&self, caller: &Caller, spec: JobSpec) -> Result<JobSpec, UserError>;

    /// Rejects resuming an admitted job whose tenant has since lost access to its inputs or bundle. Blocks on the disk.
    fn readmit(&self, spec: &JobSpec) -> Result<(), UserError> {
        let _ = spec;
        Ok(())
    }

    /// Rejects a caller that could not have submitted a journaled job's inputs and bundle itself. Blocks on the disk.
    fn check_fork(&self, caller: &Caller, spec: &JobSpec) -> Result<(), UserError> {
        let _ = (caller, spec);
        Ok(())
    }

    /// Returns the resources that this node lists in its card. Blocks on the disk.
    fn offers(&self) -> Resources {
        Resources::new()
    }

    /// Returns the resources that a node needs to run a job, either as submitted or as journaled. The spec's tenant must be the
    /// job's. Blocks on the disk and the store.
    fn needs(&self, spec: &JobSpec) -> Resources {
        let _ = spec;
        Resources::new()
    }

    /// Returns those of these needs that this node meets, including needs that no card can list, such as paths. Blocks on the disk.
    fn met(&self, needs: Resources) -> Resources {
        needs
    }

    /// Returns the number of plain calls of the model endpoint that the node may have in flight.
    fn calls_max(&self) -> usize {
        1
    }

    /// Most jobs that a tenant may run at once, where that is limited.
    fn jobs_max(&self, tenant: &TenantId) -> Option<usize> {
        let _ = tenant;
        None
    }

    /// Returns the tenants that have a queue, each with the number of jobs that it may have beyond [`Self::jobs_max`].
    fn queues(&self) -> std::collections::BTreeMap<TenantId, usize> {
        std::collections::BTreeMap::new()
    }
}

/// The tenant for which a caller that sees several of them speaks, as HTTP names it.
pub const TENANT_HEADER: &str = "anthill-tenant";

/// The tenant of a request that names one, as far as the caller may speak for it.
pub fn speaking_for(caller: Caller, tenant: Option<TenantId>) -> Result<Caller, UserError> {
    let Some(tenant) = tenant else { return Ok(caller) };
    let name = caller.name.clone();
    caller.of_tenant(tenant).ok_or_else(|| {
        let message = format!("{name} does not belong to the tenant named in `{TENANT_HEADER}`");
        UserError::new(&crate::codes::CALLER_REFUSED, message)
    })
}
