//! The store as a port: a journal per job, blobs by content, and projections to read.
//!
//! An append is acknowledged after it is durable and never before. An error of an append means *unknown*: the frame
//! may or may not stand after a restart, so the engine fails stop and the caller must read the journal again.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::codes::{self, Code};
use crate::digest::{Blob, Digest};
use crate::fault::{Fault, UserError};
use crate::id::{JobId, ModelName, NodeId, StepId, TaskId, TenantId};
use crate::job::artifact::{ArtifactVersion, Review};
use crate::job::budget::Amount;
use crate::job::call::CallCounts;
use crate::job::child::Child;
use crate::job::event::{Frame, JobEvent, Reuse};
use crate::job::level::Level;
use crate::job::obstacle::Obstacle;
use crate::job::plan::Plan;
use crate::job::provenance::Provenance;
use crate::job::spec::JobSpec;
pub use crate::job::status::JobStatus;
use crate::job::step::{CallDetails, StepKind};
use crate::job::task::{ReasonCode, TaskStatus};
use crate::job::trouble::Trouble;
use crate::knowledge::signal::{Arm, EvidenceClass, TaskScore};
use crate::ports::calls::{CallFilter, CallRow, OpenCalls};
use crate::ports::clock::Timestamp;
use crate::ports::model::Billing;

/// Some events to append, with the blobs that they name.
#[derive(Debug, Clone)]
pub struct Append {
    /// The job.
    pub job_id: JobId,
    /// The writer's fence: the epoch that [`JournalStore::take_lease`] gave it.
    pub epoch: u64,
    /// Number that the new frame must get; the one after the last.
    pub seq: u64,
    /// When, for people.
    pub at: Timestamp,
    /// The events; at least one. Shared, so that an append that was refused can be tried again without a copy.
    pub events: Arc<[JobEvent]>,
    /// Bodies named by the events; durable with them or before them.
    pub blobs: Vec<Blob>,
}

/// A granted lease on a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    /// The fence; higher than every earlier one of this job.
    pub epoch: u64,
    /// Number of the last frame; 0 where there is none.
    pub last_seq: u64,
}

/// A fold of a job's journal, opaque to the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// Number of the last frame in it.
    pub seq: u64,
    /// The fold, as its writer encoded it.
    pub state: Vec<u8>,
}

/// What removed jobs leave free.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Freed {
    /// Bodies that no other journal names.
    pub bodies: u64,
    /// Bytes of these and of the journals.
    pub bytes: u64,
}

/// How thoroughly a store's files are cleared of removed data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scrub {
    /// Empties the log, and rewrites the file if that is quick.
    Routine,
    /// Rewrites the file at any size. Writes wait meanwhile.
    Full,
}

/// Waits until a frame is durable.
pub type Durable = BoxFuture<'static, Result<(), StoreError>>;

/// Something that holds files, threads or connections.
pub trait Close {
    /// Writes what is queued and gives everything free; a second call does nothing more. Blocks: in an actor, call it on the
    /// blocking pool. Answers the failure that stopped it, if one did.
    fn close(&self) -> Result<(), StoreError>;
}

/// The journals of jobs: each has one writer, which holds its lease.
pub trait JournalStore: Close + Send + Sync {
    /// Makes the holder the job's single writer: every later append with a lower epoch is refused. In a cluster it fails with
    /// [`StoreError::Owned`] if another live node owns the job, and with [`StoreError::LeaseLost`] if the holder has departed.
    fn take_lease(&self, job_id: JobId, holder: NodeId) -> BoxFuture<'_, Result<Lease, StoreError>>;

    /// Takes one frame in; what it answers with waits until the frame and its blobs are durable.
    ///
    /// Frames that are taken in one after the other are written in that order, and one that is not written takes back
    /// all that follow it. So the next one may be handed in before the last one is durable. One that takes over the output
    /// of a job that was removed meanwhile is refused with [`StoreError::NoBlob`].
    fn enqueue(&self, append: Append) -> BoxFuture<'_, Result<Durable, StoreError>>;

    /// Appends one frame. When this returns well, the frame and its blobs are durable.
    fn append(&self, append: Append) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { self.enqueue(append).await?.await })
    }

    /// Frames of a job from number `from_seq` on, in order, at most `frames_max`. The chain is checked as it is read.
    fn frames(
        &self,
        job_id: JobId,
        from_seq: u64,
        frames_max: usize,
    ) -> BoxFuture<'_, Result<Vec<Frame>, StoreError>>;

    /// Returns a job's specification, which its first frame holds.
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

    /// Keeps a fold of the journal; replaces an older one.
    fn put_snapshot(&self, job_id: JobId, snapshot: Snapshot) -> BoxFuture<'_, Result<(), StoreError>>;

    /// The newest snapshot of a job.
    fn snapshot(&self, job_id: JobId) -> BoxFuture<'_, Result<Option<Snapshot>, StoreError>>;

    /// Walks the chain of one job, or of all, and every blob that it names.
    fn verify(&self, job_id: Option<JobId>) -> BoxFuture<'_, Result<AuditReport, StoreError>>;

    /// Removes the journal of a job whose last frame is still this one, with all that was made of it; of one that has gone
    /// on it is [`StoreError::OutOfOrder`]. No reader finds the job any more when this returns well. What it has held is
    /// given back by [`BlobStore::sweep`].
    fn remove(&self, job_id: JobId, last_seq: u64) -> BoxFuture<'_, Result<(), StoreError>>;
}

/// Bodies by their content. They are written with the frames that name them.
pub trait BlobStore: Close + Send + Sync {
    /// A blob's bytes. Checked against the address.
    fn blob(&self, digest: Digest) -> BoxFuture<'_, Result<Blob, StoreError>>;

    /// Gives back what removed journals have held, and the bodies that no other journal names. Appends go on meanwhile, and
    /// keep what they name. Broken off anywhere, it goes on from there the next time.
    fn sweep(&self) -> BoxFuture<'_, Result<Freed, StoreError>>;

    /// What [`Self::sweep`] would give back if these jobs were removed as well.
    fn would_free(&self, jobs: Vec<JobId>) -> BoxFuture<'_, Result<Freed, StoreError>>;
}

/// Every row of a list of a job. Such a list only grows, and its first row has the position 0.
pub const ALL_ROWS: Range<u64> = 0..u64::MAX;

/// What people and later jobs see of journals: tables that can be made again from them.
pub trait ReadModels: Close + Send + Sync {
    /// The newest finished task under this memo key, of this tenant only. What the asking job itself has just finished
    /// may be missing: a job does not wait for its own tables.
    fn memo(
        &self,
        asker: JobId,
        tenant: TenantId,
        key: Digest,
    ) -> BoxFuture<'_, Result<Option<Memo>, StoreError>>;

    /// Jobs, newest first.
    fn jobs(&self, filter: JobFilter) -> BoxFuture<'_, Result<Vec<JobRow>, StoreError>>;

    /// One job.
    fn job(&self, job_id: JobId) -> BoxFuture<'_, Result<Option<JobRow>, StoreError>>;

    /// The plan of a job as it stands, the nodes included without which the job goes on; it has none before it is made.
    fn plan(&self, job_id: JobId) -> BoxFuture<'_, Result<Plan, StoreError>>;

    /// Tasks of a job in the order in which they became known: those at these positions.
    fn tasks_at(
        &self,
        job_id: JobId,
        positions: Range<u64>,
    ) -> BoxFuture<'_, Result<Vec<TaskRow>, StoreError>>;

    /// Steps of a job in the order in which they were recorded: those at these positions.
    fn steps_at(
        &self,
        job_id: JobId,
        positions: Range<u64>,
    ) -> BoxFuture<'_, Result<Vec<StepRow>, StoreError>>;

    /// Versions of artifacts of a job in the order in which they were posted, with their reviews: those at these positions.
    fn artifacts_at(
        &self,
        job_id: JobId,
        positions: Range<u64>,
    ) -> BoxFuture<'_, Result<Vec<ArtifactRow>, StoreError>>;

    /// All tasks of a job.
    fn tasks(&self, job_id: JobId) -> BoxFuture<'_, Result<Vec<TaskRow>, StoreError>> {
        self.tasks_at(job_id, ALL_ROWS)
    }

    /// All steps of a job.
    fn steps(&self, job_id: JobId) -> BoxFuture<'_, Result<Vec<StepRow>, StoreError>> {
        self.steps_at(job_id, ALL_ROWS)
    }

    /// All versions of artifacts of a job.
    fn artifacts(&self, job_id: JobId) -> BoxFuture<'_, Result<Vec<ArtifactRow>, StoreError>> {
        self.artifacts_at(job_id, ALL_ROWS)
    }

    /// Entries of the effect ledgers that pass the filter.
    fn calls(&self, filter: CallFilter) -> BoxFuture<'_, Result<Vec<CallRow>, StoreError>>;

    /// The calls that wait for a person, by tenant. The latest changes may be missing.
    fn open_calls(&self) -> BoxFuture<'_, Result<BTreeMap<TenantId, OpenCalls>, StoreError>>;

    /// What models have cost the jobs of each tenant since the start of an hour; within this month, also those that were removed. A
    /// tenant that has spent nothing since is left out.
    fn spent(&self, since: Timestamp) -> BoxFuture<'_, Result<BTreeMap<TenantId, Costs>, StoreError>>;

    /// Returns one tenant's entry of [`Self::spent`].
    fn spent_by(&self, tenant: TenantId, since: Timestamp) -> BoxFuture<'_, Result<Costs, StoreError>> {
        let spent = self.spent(since);
        Box::pin(async move { Ok(spent.await?.remove(&tenant).unwrap_or_default()) })
    }

    /// How many jobs have not ended. What has just changed may be missing: this is asked again and again, and keeps no writer busy.
    fn open_jobs(&self) -> BoxFuture<'_, Result<OpenJobs, StoreError>>;

    /// About how many bytes each job of a tenant takes on the disk. What has just changed may be missing here as well.
    fn sizes(&self, tenant: TenantId) -> BoxFuture<'_, Result<BTreeMap<JobId, u64>, StoreError>>;

    /// Returns the sum of [`Self::sizes`], and their number.
    fn total_size(&self, tenant: TenantId) -> BoxFuture<'_, Result<(u64, u64), StoreError>> {
        let sizes = self.sizes(tenant);
        Box::pin(async move {
            sizes
                .await
                .map(|sizes| (sizes.values().sum(), sizes.len() as u64))
        })
    }
}

/// Numbers of jobs by tenant and by why they have paused; without a reason they run, or would if they had a lead.
pub type OpenJobs = BTreeMap<(TenantId, Option<ReasonCode>), u64>;

/// What models have cost: tokens and money, and nothing else of the amounts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Costs {
    /// The cost that providers counted.
    pub known: Amount,
    /// The cost booked at its upper bound. A step whose end is not on record counts from when its model was asked.
    pub unknown: Amount,
}

impl Costs {
    /// Adds both.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            known: self.known.plus(other.known),
            unknown: self.unknown.plus(other.unknown),
        }
    }

    /// Whether there are none.
    pub fn is_zero(&self) -> bool {
        self.known.is_zero() && self.unknown.is_zero()
    }
}

/// An engine that has all three.
pub trait Store: JournalStore + BlobStore + ReadModels {}

impl<T: JournalStore + BlobStore + ReadModels + ?Sized> Store for T {}

/// Which jobs to list.
#[derive(Debug, Clone, Default)]
pub struct JobFilter {
    /// Only this tenant's.
    pub tenant: Option<TenantId>,
    /// Only in this state.
    pub state: Option<JobStatus>,
    /// Only jobs older than this one, for paging.
    pub before: Option<JobId>,
    /// Only the forks of this job. No index serves it.
    pub forks_of: Option<JobId>,
    /// Only this end user's. An engine may return others too, which [`Self::has_marks`] tells apart.
    pub user: Option<String>,
    /// Only those with this label, as `NAME=VALUE`. The same applies.
    pub label: Option<String>,
    /// Whether the plain calls of the model endpoint are left out.
    pub skips_calls: bool,
    /// Most rows of the answer, up to 10 000; 0 means 100.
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

    /// Returns a text that the JSON of each selected row contains. JSON escapes the quotes of users' text.
    pub fn row_text(&self) -> Option<String> {
        if let Some(parent) = self.forks_of {
            return Some(format!(r#""fork":{{"parent":"{parent}""#));
        }
        let user = self.user.as_deref().map(|user| ("user", user));
        let (name, value) = user.or_else(|| self.label.as_ref()?.split_once('='))?;
        Some(format!("{}:{}", json!(name), json!(value)))
    }

    /// Whether something with this end user and these labels passes.
    pub fn has_marks(&self, user: Option<&String>, labels: &BTreeMap<String, String>) -> bool {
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
    /// Of these, tasks that succeeded.
    pub tasks_succeeded: u64,
    /// Of these, tasks whose work was reused from an earlier job.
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
    pub obstacle: Option<Box<Obstacle>>,
    /// The provider whose error paused the job, if the reason is `model_error`.
    #[serde(default)]
    pub provider: Option<String>,
    /// Breakdown of `spent`: cached tokens, and the cost booked at its upper bound.
    #[serde(default)]
    pub billing: Billing,
    /// Problems with model calls that did not fail the job, such as a truncated prompt.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Whether the job is a draft, whose writes are recorded and not executed.
    #[serde(default)]
    pub draft: bool,
    /// Numbers of its writes and of its calls that wait for a person.
    #[serde(default)]
    pub effects: CallCounts,
    /// The version of its bundle, its part in a rollout, or the job that it was forked from; absent if it has none of these.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provenance: Option<Box<Provenance>>,
    /// Its failed items and failed tool calls; absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<Box<Trouble>>,
    /// Its end user, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Its labels, if it has any.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The key of the conversation of which it is a turn, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conversation: Option<String>,
    /// The cost of its own calls by day and model, without those of child jobs. Absent in a cluster's rows from older versions.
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
    /// Adds the cost of a step to a list. A lost step has no kind.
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
    /// Whether its result is [clean](crate::job::trouble::is_clean).
    pub fn is_clean(&self) -> bool {
        crate::job::trouble::is_clean(self.status, self.trouble.as_deref(), self.effects)
    }

    /// Returns its parent, if it is a child job.
    pub fn parent(&self) -> Option<JobId> {
        Some(self.provenance.as_ref()?.parent.as_ref()?.job_id)
    }

    /// The code of how it has ended or paused, which says what to do; `None` where it has ended well.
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
            // The journal keeps the provider's own code at the head of what it said.
            (JobStatus::Paused | JobStatus::Failed, Some(ReasonCode::ModelError)) => {
                Some(self.told_code().unwrap_or(&codes::MODEL_UNAVAILABLE))
            }
            // What was never there to read has a code of its own.
            (JobStatus::Failed | JobStatus::Paused, Some(ReasonCode::InputChanged)) => {
                Some(self.told_code().unwrap_or(&codes::INPUT_CHANGED))
            }
            // Only what no task can do without pauses a job for its programs.
            (JobStatus::Paused, Some(ReasonCode::ProgramFailed | ReasonCode::SecretMissing)) => {
                Some(&codes::JOB_HINDERED)
            }
            (JobStatus::Failed, Some(ReasonCode::InputUnreadable)) => Some(&codes::INPUT_UNREADABLE),
            (JobStatus::Failed, Some(ReasonCode::PlanInvalid)) => Some(&codes::PLAN_INVALID),
            (JobStatus::Cancelled, _) => Some(&codes::JOB_CANCELLED),
            (JobStatus::Failed | JobStatus::Paused | JobStatus::Running, _) => Some(&codes::JOB_FAILED),
        }
    }

    /// The first code that its detail names.
    fn told_code(&self) -> Option<&'static Code> {
        let detail = self.detail.as_deref()?;
        let mut words = detail.split(|character: char| !character.is_ascii_alphanumeric());
        words.find_map(codes::find)
    }
}

/// The score of a job: based on known answers if any of its documents has them, otherwise on the checks. Tasks that ran
/// without knowledge are totalled separately for comparison.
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
    /// How many tasks it is made of.
    pub const fn tasks(&self) -> u64 {
        self.with.tasks + self.control.tasks + self.unaided.tasks
    }

    /// Takes in the score of a task.
    pub fn add(&mut self, score: &TaskScore) {
        self.by_answers = score.class == EvidenceClass::Test;
        let sum = self.sum_of(score.arm);
        (sum.tasks, sum.sum_milli) = (sum.tasks + 1, sum.sum_milli + u64::from(score.score_milli));
    }

    /// Takes the score of a task out again.
    pub fn remove(&mut self, score: &TaskScore) {
        let sum = self.sum_of(score.arm);
        (sum.tasks, sum.sum_milli) = (sum.tasks - 1, sum.sum_milli - u64::from(score.score_milli));
    }

    const fn sum_of(&mut self, arm: Option<Arm>) -> &mut ScoreSum {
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
    pub level: Level,
    /// Time at which the latest attempt started, or restarted under another lead.
    #[serde(default)]
    pub attempt_at: Option<Timestamp>,
    /// The child job that works on the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub child: Option<Arc<Child>>,
    /// Whether the plan has continued without its node, so that it cannot be redone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dropped: bool,
}

impl TaskRow {
    /// Returns its status as people read it, in which a row whose work has failed in part is `incomplete`.
    pub fn state(&self) -> &'static str {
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

/// The work of one model from a list on a task.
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
    /// The word used in tables and metrics.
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

/// Finished work that may be taken instead of doing it again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Memo {
    /// The job that did it.
    pub job_id: JobId,
    /// The task that did it.
    pub task_id: TaskId,
    /// Its output.
    pub output: Digest,
    /// What it cost.
    pub cost: Amount,
    /// How good it was found, where a check or a known answer says so.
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
    pub flaws: Vec<AuditFlaw>,
    /// The result for the operators' audit log; absent if it was not verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trail: Option<TrailReport>,
}

/// The result of verifying the hash chains of the operators' audit log.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct TrailReport {
    /// Entries checked.
    pub entries: u64,
    /// Hash over the ends of all chains. Keep a copy elsewhere to detect a log that was rewritten as a whole.
    pub head: Option<Digest>,
    /// Descriptions of entries that were changed, inserted or removed.
    pub flaws: Vec<String>,
}

/// The first error in a job's hash chain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditFlaw {
    /// The job.
    pub job_id: JobId,
    /// Sequence number of the frame.
    pub seq: u64,
    /// Description of the error.
    pub detail: String,
}

/// Failed to read or write the store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// Another process has the data directory.
    #[error("the data directory `{path}` is in use by {holder}")]
    InUse {
        /// The directory.
        path: String,
        /// Who holds it, as far as it could be read.
        holder: String,
    },
    /// The data directory cannot be written.
    #[error("the data directory `{path}` cannot be written: {detail}")]
    NotWritable {
        /// The directory.
        path: String,
        /// What the operating system said.
        detail: String,
    },
    /// This process may not open one more file.
    #[error("`{path}` cannot be opened: too many open files")]
    DescriptorsExhausted {
        /// What was to be opened.
        path: String,
    },
    /// There is no data directory, and nothing may be made.
    #[error("there is no data directory at `{path}`")]
    NoData {
        /// The directory.
        path: String,
    },
    /// The journal was deleted, moved or replaced. What is written to it would not be found again.
    #[error("the journal `{path}` was removed or replaced")]
    JournalGone {
        /// Where it was.
        path: String,
    },
    /// The disk is full.
    #[error("the disk is full: {detail}")]
    DiskFull {
        /// What the engine said.
        detail: String,
    },
    /// A newer program wrote this data.
    #[error("the data was written by a newer version of anthill: {detail}")]
    TooNew {
        /// The file or record, and how it differs from what this version reads.
        detail: String,
    },
    /// What was read is not what was written.
    #[error("the store is corrupt: {detail}")]
    Corrupt {
        /// What is wrong, and where.
        detail: String,
    },
    /// A newer lead owns the job.
    #[error("epoch {epoch} of job {job_id} is fenced off by epoch {current}")]
    Fenced {
        /// The job.
        job_id: JobId,
        /// The epoch that was refused.
        epoch: u64,
        /// The epoch that owns the job.
        current: u64,
    },
    /// The frame's number is not the next one.
    #[error("frame {seq} of job {job_id} does not follow frame {last}")]
    OutOfOrder {
        /// The job.
        job_id: JobId,
        /// The number that was refused.
        seq: u64,
        /// The last frame's.
        last: u64,
    },
    /// The caller asked for what can never be stored, such as a frame without an event or above the size limit.
    #[error("cannot store the data: {detail}")]
    Invalid {
        /// What is wrong with it.
        detail: String,
    },
    /// The tenant may keep no more documents and bundles.
    #[error(
        "the tenant's uploads and bundles would exceed its `uploads_bytes_max` of {bytes_max} bytes: \
         remove a bundle with `anthill bundle remove NAME`, or wait for unused uploads to expire"
    )]
    TenantFull {
        /// The bound.
        bytes_max: u64,
    },
    /// There is no such job.
    #[error("no such job {job_id}")]
    NoJob {
        /// The job.
        job_id: JobId,
    },
    /// There is no such blob.
    #[error("there is no blob {digest}")]
    NoBlob {
        /// The address.
        digest: Digest,
    },
    /// The writer's queue is full.
    #[error("the store is busy: its queue of {queue_max} appends is full")]
    Busy {
        /// The bound.
        queue_max: usize,
    },
    /// A write or sync failed, now or earlier; nothing is acknowledged any more until the store is opened anew.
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
    Owned {
        /// The job.
        job_id: JobId,
        /// Its owner.
        owner: NodeId,
    },
    /// The node is no longer a live member of its cluster.
    #[error("this node has lost its lease, and other nodes continue its jobs")]
    LeaseLost,
}

impl StoreError {
    /// What the runtime does about it.
    pub const fn fault(&self) -> Fault {
        match self {
            Self::Busy { .. } | Self::Unavailable { .. } => Fault::Transient,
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
            | Self::NoBlob { .. } => Fault::Refused,
            Self::OutOfOrder { .. } | Self::Invalid { .. } => Fault::Defect,
            Self::JournalGone { .. }
            | Self::DiskFull { .. }
            | Self::Corrupt { .. }
            | Self::Stopped { .. } => Fault::Fatal,
        }
    }

    /// Whether the job has passed to another writer, which is a normal end for this one.
    pub const fn is_ownership_lost(&self) -> bool {
        matches!(self, Self::Fenced { .. } | Self::Owned { .. } | Self::LeaseLost)
    }

    /// The stable code.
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
