//! The storage ports: a journal per job, content-addressed blobs, and read projections.
//!
//! An append must be acknowledged only after it is durable. If an append fails, its outcome is *unknown*: the frame may
//! or may not exist after a restart. The engine therefore stops, and the caller must read the journal again.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::codes::{self, Code};
use crate::digest::{Blob, Digest};
use crate::fault::{FaultKind, UserError};
use crate::id::{JobId, ModelName, NodeId, StepId, TaskId, TenantId};
use crate::job::artifact::{ArtifactVersion, Review};
use crate::job::blocker::Blocker;
use crate::job::budget::Amount;
use crate::job::call::CallCounts;
use crate::job::child::Child;
use crate::job::degradation::DegradationLevel;
use crate::job::event::{Frame, JobEvent, Reuse};
use crate::job::failures::FailureSummary;
use crate::job::plan::Plan;
use crate::job::provenance::Provenance;
use crate::job::spec::JobSpec;
pub use crate::job::status::JobStatus;
use crate::job::step::{CallDetails, StepKind};
use crate::job::task::{ReasonCode, TaskStatus};
use crate::knowledge::signal::{Arm, EvidenceClass, TaskScore};
use crate::ports::calls::{CallFilter, CallRow, OpenCallCounts};
use crate::ports::clock::Timestamp;
use crate::ports::model::Billing;

/// A frame of events to append, with the blobs that they reference.
#[derive(Debug, Clone)]
pub struct Append {
    pub job_id: JobId,
    /// The writer's fencing token: the epoch that [`JournalStore::take_lease`] returned.
    pub epoch: u64,
    /// The new frame's sequence number, which must follow the last frame's.
    pub seq: u64,
    /// The wall clock time, for display.
    pub at: Timestamp,
    /// The events; at least one. They are shared so that a rejected append can be retried without a copy.
    pub events: Arc<[JobEvent]>,
    /// The blobs that the events reference. They must become durable with or before the events.
    pub blobs: Vec<Blob>,
}

/// A granted lease on a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    /// The fencing token, which is higher than all earlier epochs of this job.
    pub epoch: u64,
    /// The sequence number of the last frame; 0 if the journal is empty.
    pub last_seq: u64,
}

/// A job's state, folded from its journal. It is opaque to the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JournalSnapshot {
    /// The sequence number of the last frame that the state includes.
    pub seq: u64,
    /// The state, as encoded by its writer.
    pub state: Vec<u8>,
}

/// The storage that is reclaimed from removed jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReclaimedStorage {
    /// The number of blobs that no other journal references.
    pub bodies: u64,
    /// The total size of these blobs and of the journals.
    pub bytes: u64,
}

/// How thoroughly deleted data is purged from a store's files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScrubDepth {
    /// Truncates the write-ahead log, and rewrites the database file if that is quick.
    Routine,
    /// Rewrites the file regardless of its size. Writes are blocked in the meantime.
    Full,
}

/// A future that resolves once a frame is durable.
pub type DurabilityFuture = BoxFuture<'static, Result<(), StoreError>>;

/// A resource that holds files, threads or connections.
pub trait Close {
    /// Flushes queued writes and releases all resources. Further calls have no effect. Returns the error that stopped
    /// the store, if any.
    ///
    /// This blocks, so an actor must call it on the blocking pool.
    fn close(&self) -> Result<(), StoreError>;
}

/// Stores the journals of jobs. Each journal has a single writer, which holds its lease.
pub trait JournalStore: Close + Send + Sync {
    /// Makes `holder` the job's single writer. Every later append with a lower epoch must be rejected.
    ///
    /// In a cluster, fails with [`StoreError::Owned`] if another live node owns the job, and with
    /// [`StoreError::LeaseLost`] if the holder has departed.
    fn take_lease(&self, job_id: JobId, holder: NodeId) -> BoxFuture<'_, Result<Lease, StoreError>>;

    /// Queues one frame, and returns a future that resolves once the frame and its blobs are durable.
    ///
    /// Frames must be written in the order in which they are queued, and if one is not written, all later ones must be
    /// discarded. The caller may therefore queue a frame before the previous one is durable. A frame that reuses the
    /// output of a job that has since been removed is rejected with [`StoreError::NoBlob`].
    fn enqueue(&self, append: Append) -> BoxFuture<'_, Result<DurabilityFuture, StoreError>>;

    /// Appends one frame. On success, the frame and its blobs are durable.
    fn append(&self, append: Append) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { self.enqueue(append).await?.await })
    }

    /// Returns up to `frames_max` frames of a job in order, starting at `from_seq`. The hash chain must be verified as
    /// it is read.
    fn frames(
        &self,
        job_id: JobId,
        from_seq: u64,
        frames_max: usize,
    ) -> BoxFuture<'_, Result<Vec<Frame>, StoreError>>;

    /// Returns a job's specification, from its first frame.
    fn spec(&self, job_id: JobId) -> BoxFuture<'_, Result<Option<Arc<JobSpec>>, StoreError>> {
        Box::pin(async move {
            Ok(self
                .frames(job_id, 1, 1)
                .await?
                .first()
                .and_then(Frame::spec)
                .cloned())
        })
    }

    /// Stores a snapshot of a job's state, replacing any older one.
    fn put_snapshot(&self, job_id: JobId, snapshot: JournalSnapshot)
    -> BoxFuture<'_, Result<(), StoreError>>;

    /// Returns the newest snapshot of a job.
    fn snapshot(&self, job_id: JobId) -> BoxFuture<'_, Result<Option<JournalSnapshot>, StoreError>>;

    /// Verifies the hash chain of one job, or of all jobs, and every blob that they reference.
    fn verify(&self, job_id: Option<JobId>) -> BoxFuture<'_, Result<AuditReport, StoreError>>;

    /// Removes a job's journal and everything derived from it, if its last frame is still `last_seq`. Fails with
    /// [`StoreError::OutOfOrder`] if the journal has grown.
    ///
    /// On success, no reader can find the job any more. Its storage is reclaimed later by [`BlobStore::sweep`].
    fn remove(&self, job_id: JobId, last_seq: u64) -> BoxFuture<'_, Result<(), StoreError>>;
}

/// Content-addressed blobs. They are written together with the frames that reference them.
pub trait BlobStore: Close + Send + Sync {
    /// Returns a blob, after verifying its content against `digest`.
    fn blob(&self, digest: Digest) -> BoxFuture<'_, Result<Blob, StoreError>>;

    /// Reclaims the storage of removed journals, and the blobs that no other journal references. Appends continue
    /// concurrently, and the blobs that they reference must be retained. An interrupted sweep resumes on the next call.
    fn sweep(&self) -> BoxFuture<'_, Result<ReclaimedStorage, StoreError>>;

    /// Returns the amount that [`Self::sweep`] would reclaim if these jobs were removed as well.
    fn would_free(&self, jobs: Vec<JobId>) -> BoxFuture<'_, Result<ReclaimedStorage, StoreError>>;
}

/// The range that selects all rows of one of a job's lists. These lists are append-only, and their positions start
/// at 0.
pub const ALL_ROWS: Range<u64> = 0..u64::MAX;

/// Projections of the journals for users and later jobs: tables that can be rebuilt from the journals.
pub trait ReadModels: Close + Send + Sync {
    /// Returns the tenant's newest finished task with this cache key. Tasks that the requesting job `asker`
    /// has just finished may be missing, because a job does not wait for its projections to be updated.
    fn memo(
        &self,
        asker: JobId,
        tenant: TenantId,
        key: Digest,
    ) -> BoxFuture<'_, Result<Option<Memo>, StoreError>>;

    /// Lists jobs, newest first.
    fn jobs(&self, filter: JobFilter) -> BoxFuture<'_, Result<Vec<JobRow>, StoreError>>;

    /// Returns the job with this ID, if it exists.
    fn job(&self, job_id: JobId) -> BoxFuture<'_, Result<Option<JobRow>, StoreError>>;

    /// Returns a job's current plan, including the nodes that the job has dropped. The plan is empty until it has been
    /// created.
    fn plan(&self, job_id: JobId) -> BoxFuture<'_, Result<Plan, StoreError>>;

    /// Returns a job's tasks at these positions, in the order in which they became known.
    fn tasks_at(
        &self,
        job_id: JobId,
        positions: Range<u64>,
    ) -> BoxFuture<'_, Result<Vec<TaskRow>, StoreError>>;

    /// Returns a job's steps at these positions, in the order in which they were recorded.
    fn steps_at(
        &self,
        job_id: JobId,
        positions: Range<u64>,
    ) -> BoxFuture<'_, Result<Vec<StepRow>, StoreError>>;

    /// Returns a job's artifact versions at these positions, with their reviews, in the order in which they were
    /// posted.
    fn artifacts_at(
        &self,
        job_id: JobId,
        positions: Range<u64>,
    ) -> BoxFuture<'_, Result<Vec<ArtifactRow>, StoreError>>;

    /// Returns all tasks of a job.
    fn tasks(&self, job_id: JobId) -> BoxFuture<'_, Result<Vec<TaskRow>, StoreError>> {
        self.tasks_at(job_id, ALL_ROWS)
    }

    /// Returns all steps of a job.
    fn steps(&self, job_id: JobId) -> BoxFuture<'_, Result<Vec<StepRow>, StoreError>> {
        self.steps_at(job_id, ALL_ROWS)
    }

    /// Returns all artifact versions of a job.
    fn artifacts(&self, job_id: JobId) -> BoxFuture<'_, Result<Vec<ArtifactRow>, StoreError>> {
        self.artifacts_at(job_id, ALL_ROWS)
    }

    /// Returns the entries of the effect ledgers that match the filter.
    fn calls(&self, filter: CallFilter) -> BoxFuture<'_, Result<Vec<CallRow>, StoreError>>;

    /// Counts the calls that are waiting for a person, by tenant. The latest changes may be missing.
    fn open_calls(&self) -> BoxFuture<'_, Result<BTreeMap<TenantId, OpenCallCounts>, StoreError>>;

    /// Returns each tenant's model costs since `since`, which must be the start of an hour. Costs in the current month
    /// include those of removed jobs. Tenants that have spent nothing in that time are omitted.
    fn spent(&self, since: Timestamp) -> BoxFuture<'_, Result<BTreeMap<TenantId, ModelCosts>, StoreError>>;

    /// Returns one tenant's entry of [`Self::spent`].
    fn spent_by(&self, tenant: TenantId, since: Timestamp) -> BoxFuture<'_, Result<ModelCosts, StoreError>> {
        let spent = self.spent(since);
        Box::pin(async move { Ok(spent.await?.remove(&tenant).unwrap_or_default()) })
    }

    /// Counts the jobs that have not ended. The latest changes may be missing, because this is polled
    /// frequently and must not slow down writers.
    fn open_jobs(&self) -> BoxFuture<'_, Result<OpenJobs, StoreError>>;

    /// Returns the approximate disk usage of each of a tenant's jobs, in bytes. The latest changes may be missing.
    fn sizes(&self, tenant: TenantId) -> BoxFuture<'_, Result<BTreeMap<JobId, u64>, StoreError>>;

    /// Returns the sum of [`Self::sizes`], and the number of jobs.
    fn total_size(&self, tenant: TenantId) -> BoxFuture<'_, Result<(u64, u64), StoreError>> {
        let sizes = self.sizes(tenant);
        Box::pin(async move {
            sizes
                .await
                .map(|sizes| (sizes.values().sum(), sizes.len() as u64))
        })
    }
}

/// Counts of open jobs by tenant and pause reason. Jobs without a reason are not paused: they are running or
/// waiting for a lead.
pub type OpenJobs = BTreeMap<(TenantId, Option<ReasonCode>), u64>;

/// Model costs. Only the token and dollar fields of the amounts are used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ModelCosts {
    /// The cost based on usage that providers reported.
    pub known: Amount,
    /// The cost that was charged at its upper bound. This includes any step whose request was sent, but whose end is not in
    /// the journal.
    pub unknown: Amount,
}

impl ModelCosts {
    /// Returns the sum of two costs.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            known: self.known.plus(other.known),
            unknown: self.unknown.plus(other.unknown),
        }
    }

    /// Whether both amounts are zero.
    pub fn is_zero(&self) -> bool {
        self.known.is_zero() && self.unknown.is_zero()
    }
}

/// A complete storage engine: journals, blobs and projections.
pub trait Store: JournalStore + BlobStore + ReadModels {}

impl<T: JournalStore + BlobStore + ReadModels + ?Sized> Store for T {}

/// Selects the jobs to list.
#[derive(Debug, Clone, Default)]
pub struct JobFilter {
    /// Only jobs of this tenant.
    pub tenant: Option<TenantId>,
    /// Only jobs with this status.
    pub state: Option<JobStatus>,
    /// Only jobs older than this one, for paging.
    pub before: Option<JobId>,
    /// Only the forks of this job. This filter is not backed by an index.
    pub forks_of: Option<JobId>,
    /// Only jobs of this end user. An engine may return other jobs too; filter them with [`Self::matches_user_and_label`].
    pub user: Option<String>,
    /// Only jobs with this label, as `NAME=VALUE`. As with `user`, an engine may return other jobs too.
    pub label: Option<String>,
    /// Whether to omit plain calls of the model endpoint.
    pub skips_calls: bool,
    /// Maximum number of rows, up to 10 000; 0 means 100.
    pub rows_max: usize,
}

impl JobFilter {
    /// Returns a filter for all forks of a job.
    pub fn forks(parent: JobId, tenant: &TenantId) -> Self {
        Self {
            tenant: Some(tenant.clone()),
            forks_of: Some(parent),
            rows_max: usize::MAX,
            ..Self::default()
        }
    }

    /// Returns a substring that the JSON of every matching row contains, for use as a prefilter. Text written
    /// by users cannot contain it, because JSON escapes quotes within strings.
    pub fn row_text(&self) -> Option<String> {
        if let Some(parent) = self.forks_of {
            return Some(format!(r#""fork":{{"parent":"{parent}""#));
        }
        let user = self.user.as_deref().map(|user| ("user", user));
        let (name, value) = user.or_else(|| self.label.as_ref()?.split_once('='))?;
        Some(format!("{}:{}", json!(name), json!(value)))
    }

    /// Whether an item with this end user and these labels matches the filter's `user` and `label`.
    pub fn matches_user_and_label(&self, user: Option<&String>, labels: &BTreeMap<String, String>) -> bool {
        let has_label = |label: &String| {
            label
                .split_once('=')
                .is_some_and(|(name, value)| labels.get(name).is_some_and(|own| own == value))
        };
        self.user.as_ref().is_none_or(|wanted| user == Some(wanted))
            && self.label.as_ref().is_none_or(has_label)
    }

    /// Rejects a label without a value.
    pub fn check(&self) -> Result<(), UserError> {
        if self.label.as_ref().is_some_and(|label| !label.contains('=')) {
            return Err(UserError::new(
                &codes::REQUEST_INVALID,
                "invalid label: expected `NAME=VALUE`",
            ));
        }
        Ok(())
    }
}

/// Summary of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobRow {
    /// The job.
    pub job_id: JobId,
    /// Job name.
    pub name: String,
    /// The tenant that owns the job.
    pub tenant: TenantId,
    /// The job's goal.
    pub goal: String,
    /// Job status.
    pub status: JobStatus,
    /// Reason code, if the job is paused or did not succeed.
    pub reason: Option<ReasonCode>,
    /// Human-readable detail, if the job failed.
    pub detail: Option<String>,
    /// Submission time.
    pub submitted_at: Timestamp,
    /// Time of the last journal frame.
    pub updated_at: Timestamp,
    /// Sequence number of the last journal frame.
    pub seq: u64,
    /// Epoch of the last lead.
    pub epoch: u64,
    /// Tasks known so far.
    pub tasks: u64,
    /// Tasks that succeeded.
    pub tasks_succeeded: u64,
    /// Tasks whose work was reused from an earlier job.
    pub tasks_reused: u64,
    /// Cost so far.
    pub spent: Amount,
    /// Cost saved by reuse.
    pub saved: Amount,
    /// Digest of the result, or of a partial result while the job is paused.
    pub output: Option<Digest>,
    /// The job's score, if any of its work was scored.
    #[serde(default)]
    pub score: Option<JobScore>,
    /// The caller who submitted the job to a daemon; null for a job run directly by a command.
    #[serde(default)]
    pub submitter: Option<String>,
    /// Time at which a daemon resumes the paused job automatically, if known.
    #[serde(default)]
    pub until: Option<Timestamp>,
    /// Name of the job's bundle.
    #[serde(default)]
    pub bundle: Option<String>,
    /// The hold or limit that blocks the job, if it paused with the reason `held`.
    #[serde(default)]
    pub obstacle: Option<Box<Blocker>>,
    /// The provider whose error paused the job, if the reason is `model_error`.
    #[serde(default)]
    pub provider: Option<String>,
    /// Breakdown of `spent`: cached tokens, and the cost charged at its upper bound.
    #[serde(default)]
    pub billing: Billing,
    /// Problems with model calls that did not fail the job, such as a truncated prompt.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Whether the job is a draft, whose writes are recorded and not executed.
    #[serde(default)]
    pub draft: bool,
    /// Counts of its writes and of its calls that are waiting for a person.
    #[serde(default)]
    pub effects: CallCounts,
    /// The version of its bundle, its part in a rollout, or the job that it was forked from; absent if it has none of these.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provenance: Option<Box<Provenance>>,
    /// Its failed items and failed tool calls; absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<Box<FailureSummary>>,
    /// Its end user, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Its labels, if it has any.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The key of the conversation of which it is a turn, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conversation: Option<String>,
    /// The cost of the job's own calls by day and model, excluding child jobs. Absent in rows that an older
    /// version wrote in a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spending: Option<Vec<DailySpending>>,
}

/// The cost of the calls of one model on one day.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DailySpending {
    /// The start of the day, in UTC.
    pub day: Timestamp,
    /// The model; empty for tools, and for calls whose response was lost.
    pub model: String,
    /// Input and output tokens.
    pub tokens: u64,
    /// Millionths of a US dollar.
    pub usd_micro: u64,
}

impl DailySpending {
    /// Adds a step's cost to the entry for its day and model. `kind` is `None` for a lost step.
    pub fn add_to(list: &mut Vec<Self>, at: Timestamp, kind: Option<&StepKind>, cost: Amount) {
        let day = at.start_of_day();
        let tokens = cost.tokens_in.saturating_add(cost.tokens_out);
        let model = match kind {
            Some(StepKind::Model { model, .. }) => model,
            _ => "",
        };
        if let Some(known) = list
            .iter_mut()
            .rfind(|known| known.day == day && known.model == model)
        {
            known.tokens = known.tokens.saturating_add(tokens);
            known.usd_micro = known.usd_micro.saturating_add(cost.usd_micro);
        } else if tokens > 0 || cost.usd_micro > 0 {
            list.push(Self {
                day,
                model: model.to_owned(),
                tokens,
                usd_micro: cost.usd_micro,
            });
        }
    }
}

impl JobRow {
    /// Whether its result is [clean](crate::job::failures::is_clean).
    pub fn is_clean(&self) -> bool {
        crate::job::failures::is_clean(self.status, self.trouble.as_deref(), self.effects)
    }

    /// Returns its parent, if it is a child job.
    pub fn parent(&self) -> Option<JobId> {
        Some(self.provenance.as_ref()?.parent.as_ref()?.job_id)
    }

    /// Returns an error code that says why the job ended or paused, and what to do about it; `None` if the job succeeded.
    pub fn code(&self) -> Option<&'static Code> {
        match (self.status, self.reason) {
            (JobStatus::Succeeded, _) => None,
            (JobStatus::Paused, Some(ReasonCode::BudgetExhausted(_))) => Some(&codes::JOB_PARTIAL),
            (JobStatus::Paused, Some(ReasonCode::DocumentsUnread)) => Some(&codes::JOB_UNREAD),
            (JobStatus::Paused, Some(ReasonCode::RowsFailed)) => Some(&codes::ROWS_FAILED),
            (JobStatus::Paused, Some(ReasonCode::WriterFailed)) => Some(&codes::JOB_UNWRITTEN),
            (JobStatus::Paused, Some(ReasonCode::Unanswered)) => Some(&codes::JOB_ASKS),
            (JobStatus::Paused, Some(ReasonCode::AwaitingApproval)) => Some(&codes::JOB_NEEDS_APPROVAL),
            (JobStatus::Paused, Some(ReasonCode::EffectInDoubt)) => Some(&codes::JOB_IN_DOUBT),
            (_, Some(ReasonCode::DescriptorsExhausted)) => Some(&codes::DESCRIPTORS_EXHAUSTED),
            (JobStatus::Paused | JobStatus::Running, Some(ReasonCode::Interrupted) | None) => {
                Some(&codes::INTERRUPTED)
            }
            // The journaled detail starts with the code of the provider's error.
            (JobStatus::Paused | JobStatus::Failed, Some(ReasonCode::ModelError)) => {
                Some(self.code_in_detail().unwrap_or(&codes::MODEL_UNAVAILABLE))
            }
            // An input that was never readable has a different code, which `detail` then contains.
            (JobStatus::Failed | JobStatus::Paused, Some(ReasonCode::InputChanged)) => {
                Some(self.code_in_detail().unwrap_or(&codes::INPUT_CHANGED))
            }
            // A program failure pauses a job only if it affects every task.
            (JobStatus::Paused, Some(ReasonCode::ProgramFailed | ReasonCode::SecretMissing)) => {
                Some(&codes::JOB_HINDERED)
            }
            (JobStatus::Failed, Some(ReasonCode::InputUnreadable)) => Some(&codes::INPUT_UNREADABLE),
            (JobStatus::Failed, Some(ReasonCode::PlanInvalid)) => Some(&codes::PLAN_INVALID),
            (JobStatus::Cancelled, _) => Some(&codes::JOB_CANCELLED),
            (JobStatus::Failed | JobStatus::Paused | JobStatus::Running, _) => Some(&codes::JOB_FAILED),
        }
    }

    /// Returns the first error code that `detail` mentions.
    fn code_in_detail(&self) -> Option<&'static Code> {
        let detail = self.detail.as_deref()?;
        let mut words = detail.split(|character: char| !character.is_ascii_alphanumeric());
        words.find_map(codes::find)
    }
}

/// The score of a job. It is based on known answers if any of the job's documents has them, and on the checks otherwise.
/// Tasks that ran without knowledge are totalled separately for comparison.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct JobScore {
    /// Whether the score is based on known answers.
    pub by_answers: bool,
    /// Tasks in the treatment group, whose workers could be shown signals.
    pub with: ScoreSum,
    /// Tasks in the control group, whose workers were shown no signals.
    pub control: ScoreSum,
    /// Tasks of a job that uses no knowledge.
    pub unaided: ScoreSum,
}

/// The total score of a set of tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ScoreSum {
    /// Number of tasks.
    pub tasks: u64,
    /// Sum of their scores, in thousandths.
    pub sum_milli: u64,
}

impl JobScore {
    /// Returns the number of scored tasks.
    pub const fn tasks(&self) -> u64 {
        self.with.tasks + self.control.tasks + self.unaided.tasks
    }

    /// Adds the score of a task.
    pub fn add(&mut self, score: &TaskScore) {
        self.by_answers = score.class == EvidenceClass::Test;
        let sum = self.arm_sum_mut(score.arm);
        (sum.tasks, sum.sum_milli) = (sum.tasks + 1, sum.sum_milli + u64::from(score.score_milli));
    }

    /// Removes the score of a task that was added earlier.
    pub fn remove(&mut self, score: &TaskScore) {
        let sum = self.arm_sum_mut(score.arm);
        (sum.tasks, sum.sum_milli) = (sum.tasks - 1, sum.sum_milli - u64::from(score.score_milli));
    }

    const fn arm_sum_mut(&mut self, arm: Option<Arm>) -> &mut ScoreSum {
        match arm {
            Some(Arm::Treated) => &mut self.with,
            Some(Arm::Control) => &mut self.control,
            None => &mut self.unaided,
        }
    }
}

/// Summary of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TaskRow {
    /// The task.
    pub task_id: TaskId,
    /// The task's plan node.
    pub node: String,
    /// Label of the task's item, if its node maps over a list.
    pub label: Option<String>,
    /// Task status.
    pub status: TaskStatus,
    /// Number of the latest attempt; 0 before the first.
    pub attempt: u32,
    /// Reason code, if the task did not succeed.
    pub reason: Option<ReasonCode>,
    /// Human-readable detail, if the task failed.
    pub detail: Option<String>,
    /// Cost so far.
    pub spent: Amount,
    /// The work reused from an earlier job, if any.
    pub reused: Option<Reuse>,
    /// Digest of the output.
    pub output: Option<Digest>,
    /// Start time of the first attempt.
    pub started_at: Option<Timestamp>,
    /// End time.
    pub ended_at: Option<Timestamp>,
    /// The model chosen for the worker, if the job routes between several.
    #[serde(default)]
    pub model: Option<ModelName>,
    /// The score from a check or a known answer, if any.
    #[serde(default)]
    pub score: Option<TaskScore>,
    /// Whether `spent` includes tokens that no provider reported, which are charged at the reserved maximum.
    #[serde(default)]
    pub estimated: bool,
    /// The role of the task's agents, if its node has one.
    #[serde(default)]
    pub role: Option<String>,
    /// The models chosen for the task from a list, in the order in which they ran.
    #[serde(default)]
    pub tiers: Vec<TierRow>,
    /// The question that the task asks or asked a person.
    #[serde(default)]
    pub question: Option<Box<QuestionRow>>,
    /// The task's degradation level.
    #[serde(default)]
    pub level: DegradationLevel,
    /// Time at which the latest attempt started, or restarted under another lead.
    #[serde(default)]
    pub attempt_at: Option<Timestamp>,
    /// The child job that works on the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub child: Option<Arc<Child>>,
    /// Whether a plan patch has dropped the task's node, so that the task cannot be redone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dropped: bool,
}

impl TaskRow {
    /// Returns the status for display. A table row whose work partly failed is `incomplete`.
    pub fn status_label(&self) -> &'static str {
        if self.status == TaskStatus::Succeeded && self.label.is_some() && self.detail.is_some() {
            "incomplete"
        } else {
            self.status.as_str()
        }
    }
}

/// A question that a task asks a person.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QuestionRow {
    /// The question.
    pub text: String,
    /// The allowed answers; if empty, any text is allowed.
    pub choices: Vec<String>,
    /// Deadline for the answer, if any.
    pub until: Option<Timestamp>,
    /// The answer, once there is one.
    pub answer: Option<String>,
    /// The outputs that the question is about, by node; long ones are truncated.
    #[serde(default)]
    pub about: BTreeMap<String, String>,
}

/// The work that one model from a routing list did on a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TierRow {
    /// The model.
    pub model: ModelName,
    /// Number of attempts with this model.
    pub attempts: u32,
    /// Cost of these attempts, including their reviews.
    pub spent: Amount,
    /// Outcome of the model's work.
    pub outcome: TierOutcome,
}

/// The outcome of one model's work on a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TierOutcome {
    /// The work was accepted.
    Accepted,
    /// Checks rejected the work in every round.
    Refused,
    /// The work is in progress, or ended for a reason unrelated to its quality, such as an exhausted budget.
    Open,
}

impl TierOutcome {
    /// Returns the name used in tables and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Refused => "refused",
            Self::Open => "open",
        }
    }
}

/// Summary of a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StepRow {
    /// The task.
    pub task_id: TaskId,
    /// The step.
    pub step_id: StepId,
    /// Sequence number within the task.
    pub seq: u32,
    /// Kind of step.
    pub kind: StepKind,
    /// Cost of the step.
    pub cost: Amount,
    /// Digest of the request blob.
    pub request: Digest,
    /// Digest of the response blob.
    pub answer: Digest,
    /// Time at which it was recorded.
    pub at: Timestamp,
    /// Details of a model call, if there are any.
    #[serde(default)]
    pub details: Option<Box<CallDetails>>,
}

/// An artifact version with its reviews.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ArtifactRow {
    /// The version.
    pub version: Arc<ArtifactVersion>,
    /// The reviews of this version, in order.
    pub reviews: Vec<Review>,
    /// Time at which it was posted.
    pub at: Timestamp,
}

/// Finished work that can be reused instead of repeated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Memo {
    /// The job that did the work.
    pub job_id: JobId,
    /// The task that did the work.
    pub task_id: TaskId,
    /// The digest of the task's output.
    pub output: Digest,
    /// The cost of the original work.
    pub cost: Amount,
    /// The score from a check or a known answer, if any.
    pub score: Option<TaskScore>,
}

/// The result of verifying the journal's hash chains.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct AuditReport {
    /// Jobs checked.
    pub jobs: u64,
    /// Frames checked.
    pub frames: u64,
    /// Events in those frames.
    pub events: u64,
    /// Blobs checked.
    pub blobs: u64,
    /// The first error in each job's chain, with its frame number.
    pub flaws: Vec<HashChainViolation>,
    /// The result for the operators' audit log; absent if it was not verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trail: Option<AuditLogReport>,
}

/// The result of verifying the hash chains of the operators' audit log.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TrailReport")]
pub struct AuditLogReport {
    /// Entries checked.
    pub entries: u64,
    /// Hash over the last entries of all chains. Keep a copy elsewhere to detect a log that was rewritten as
    /// a whole.
    pub head: Option<Digest>,
    /// Descriptions of entries that were changed, inserted or removed.
    pub flaws: Vec<String>,
}

/// The first error in a job's hash chain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AuditFlaw")]
pub struct HashChainViolation {
    /// The job.
    pub job_id: JobId,
    /// Sequence number of the frame.
    pub seq: u64,
    /// Description of the error.
    pub detail: String,
}

/// A failure to read or write the store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// Another process holds the data directory.
    #[error("the data directory `{path}` is in use by {holder}")]
    InUse {
        path: String,
        /// A description of the holder, if it could be determined.
        holder: String,
    },
    /// The data directory cannot be written.
    #[error("the data directory `{path}` cannot be written: {detail}")]
    NotWritable {
        path: String,
        /// The operating system's error message.
        detail: String,
    },
    /// The process has reached its limit of open files.
    #[error("`{path}` cannot be opened: too many open files")]
    DescriptorsExhausted {
        /// The file that could not be opened.
        path: String,
    },
    /// The data directory does not exist, and may not be created.
    #[error("there is no data directory at `{path}`")]
    NoData { path: String },
    /// The journal was deleted, moved or replaced, so further writes to it would be lost.
    #[error("the journal `{path}` was removed or replaced")]
    JournalGone {
        /// The journal's former path.
        path: String,
    },
    /// The disk is full.
    #[error("the disk is full: {detail}")]
    DiskFull {
        /// The storage engine's error message.
        detail: String,
    },
    /// The data was written by a newer version of anthill.
    #[error("the data was written by a newer version of anthill: {detail}")]
    TooNew {
        /// The file or record, and how it differs from the format that this version reads.
        detail: String,
    },
    /// The data that was read differs from the data that was written.
    #[error("the store is corrupt: {detail}")]
    Corrupt {
        /// The location and nature of the corruption.
        detail: String,
    },
    /// A newer lead owns the job.
    #[error("epoch {epoch} of job {job_id} is fenced off by epoch {current}")]
    Fenced {
        job_id: JobId,
        /// The rejected epoch.
        epoch: u64,
        /// The epoch of the job's current lease.
        current: u64,
    },
    /// The frame's sequence number does not follow the last frame's.
    #[error("frame {seq} of job {job_id} does not follow frame {last}")]
    OutOfOrder {
        job_id: JobId,
        /// The rejected sequence number.
        seq: u64,
        /// The sequence number of the last frame.
        last: u64,
    },
    /// The data can never be stored, such as a frame that has no events or exceeds the size limit.
    #[error("cannot store the data: {detail}")]
    Invalid {
        /// A description of the problem.
        detail: String,
    },
    /// The tenant has reached its storage limit for uploads and bundles.
    #[error(
        "the tenant's uploads and bundles would exceed its `uploads_bytes_max` of {bytes_max} bytes: \
         remove a bundle with `anthill bundle remove NAME`, or wait for unused uploads to expire"
    )]
    TenantFull { bytes_max: u64 },
    /// The job does not exist.
    #[error("no such job {job_id}")]
    NoJob { job_id: JobId },
    /// The blob does not exist.
    #[error("there is no blob {digest}")]
    NoBlob { digest: Digest },
    /// The writer's queue is full.
    #[error("the store is busy: its queue of {queue_max} appends is full")]
    Busy {
        /// The queue's capacity.
        queue_max: usize,
    },
    /// A write or sync failed, now or earlier. No write is acknowledged until the store is reopened.
    #[error("the store has stopped after a failed write: {detail}")]
    Stopped {
        /// The first failure.
        detail: String,
    },
    /// The database does not respond. The outcome of a write that was in flight is unknown.
    #[error("the database is unavailable: {detail}")]
    Unavailable {
        /// The error of the connection or the server, without credentials.
        detail: String,
    },
    /// The database rejects the URL, the credentials or a statement.
    #[error("cannot use the database: {detail}")]
    Unusable {
        /// The reason, without credentials.
        detail: String,
    },
    /// Another live node owns the job.
    #[error("job {job_id} is owned by node {owner}")]
    Owned { job_id: JobId, owner: NodeId },
    /// The node is no longer a live member of its cluster.
    #[error("this node has lost its lease, and other nodes continue its jobs")]
    LeaseLost,
}

impl StoreError {
    /// Returns the fault class, which determines how the runtime handles the error.
    pub const fn fault(&self) -> FaultKind {
        match self {
            Self::Busy { .. } | Self::Unavailable { .. } => FaultKind::Transient,
            Self::InUse { .. }
            | Self::Unusable { .. }
            | Self::Fenced { .. }
            | Self::Owned { .. }
            | Self::LeaseLost
            | Self::NotWritable { .. }
            | Self::DescriptorsExhausted { .. }
            | Self::NoData { .. }
            | Self::TooNew { .. }
            | Self::TenantFull { .. }
            | Self::NoJob { .. }
            | Self::NoBlob { .. } => FaultKind::Refused,
            Self::OutOfOrder { .. } | Self::Invalid { .. } => FaultKind::Defect,
            Self::JournalGone { .. }
            | Self::DiskFull { .. }
            | Self::Corrupt { .. }
            | Self::Stopped { .. } => FaultKind::Fatal,
        }
    }

    /// Whether another writer has taken over the job, which is a normal way for this writer to stop.
    pub const fn is_ownership_lost(&self) -> bool {
        matches!(self, Self::Fenced { .. } | Self::Owned { .. } | Self::LeaseLost)
    }

    /// Returns the stable error code.
    pub const fn code(&self) -> &'static Code {
        match self {
            Self::InUse { .. } => &codes::DATA_IN_USE,
            Self::NotWritable { .. } => &codes::DATA_NOT_WRITABLE,
            Self::DescriptorsExhausted { .. } => &codes::DESCRIPTORS_EXHAUSTED,
            Self::NoData { .. } => &codes::DATA_MISSING,
            Self::JournalGone { .. } => &codes::JOURNAL_GONE,
            Self::DiskFull { .. } => &codes::DISK_FULL,
            Self::TooNew { .. } => &codes::DATA_TOO_NEW,
            Self::Corrupt { .. } => &codes::DATA_CORRUPT,
            Self::Fenced { .. } => &codes::FENCED,
            Self::OutOfOrder { .. } | Self::Invalid { .. } => &codes::DEFECT,
            Self::TenantFull { .. } => &codes::TENANT_LIMIT,
            Self::NoJob { .. } => &codes::JOB_NOT_FOUND,
            Self::NoBlob { .. } => &codes::BLOB_NOT_FOUND,
            Self::Busy { .. } => &codes::STORE_BUSY,
            Self::Stopped { .. } => &codes::STORE_STOPPED,
            Self::Unavailable { .. } => &codes::DATABASE_UNAVAILABLE,
            Self::Unusable { .. } => &codes::DATABASE_UNUSABLE,
            Self::Owned { .. } | Self::LeaseLost => &codes::OWNER_CHANGED,
        }
    }
}

impl From<StoreError> for UserError {
    fn from(error: StoreError) -> Self {
        Self::new(error.code(), &error)
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    AuditLogReport as TrailReport, DurabilityFuture as Durable, HashChainViolation as AuditFlaw,
    JournalSnapshot as Snapshot, ModelCosts as Costs, ReclaimedStorage as Freed, ScrubDepth as Scrub,
};

#[doc(hidden)]
impl JobFilter {
    pub fn has_marks(&self, user: Option<&String>, labels: &BTreeMap<String, String>) -> bool {
        self.matches_user_and_label(user, labels)
    }
}
