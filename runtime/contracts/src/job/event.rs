//! Job events, which are the only content of a journal, and the frames that group them.
//!
//! Events are encoded with `MessagePack`, as arrays in the base format and with field names in later formats. Variants
//! and fields may only be added, and a new field goes last and has a default. `tests/golden/` has one encoded frame per
//! format version, and all of them must still decode.

use std::collections::BTreeMap;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::id::{ApprovalId, JobId, ModelName, NodeId, ReceiptId, StepId, TaskId, ToolCallId};
use crate::job::artifact::{ArtifactVersion, Review, Splice};
use crate::job::blocker::Blocker;
use crate::job::budget::{Amount, BudgetLimits, Dimension};
use crate::job::call::{ApprovalVerdict, CallDecision, CallState, DeferredEnd, arguments_blob};
use crate::job::child::{Child, RelayedCall};
use crate::job::choice::SubmissionChoice;
use crate::job::degradation::DegradationLevel;
use crate::job::plan::{MapItem, Plan, PlanPatch};
use crate::job::prompts::{PromptVersion, TaskWarning};
use crate::job::provenance::Provenance;
use crate::job::shape::ResultSelection;
use crate::job::spec::JobSpec;
use crate::job::step::StepRecord;
use crate::job::table_source::TableSource;
use crate::job::task::ReasonCode;
use crate::job::wait::{Wait, WaitOutcome};
use crate::knowledge::recall::SnapshotRef;
use crate::knowledge::signal::{Proposal, Receipt, ScoredOutcome, TaskScore};
use crate::ports::clock::Timestamp;

pub use super::format::{BASE_FORMAT, EVENT_FORMAT, LABELS_FORMAT, PROMPTS_FORMAT};

/// An event in a job's journal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum JobEvent {
    /// The job was accepted and is durable.
    JobSubmitted {
        /// The submitted job specification.
        spec: Arc<JobSpec>,
    },
    /// A lead took the job over.
    LeadChanged {
        /// The node that the lead runs on.
        node_id: NodeId,
        /// The lead's fencing epoch; later writes by an older lead are rejected.
        epoch: u64,
    },
    /// A plan failed validation and was returned to its author.
    PlanRefused {
        /// Proposal number, starting at 1.
        proposal: u32,
        /// Validation errors.
        reasons: Vec<String>,
    },
    /// A plan passed validation.
    PlanProposed {
        /// The plan.
        plan: Plan,
        /// Author of the plan: `template:NAME`, `spec` or a model name.
        author: String,
    },
    /// The item list of a map was resolved or replaced. A task whose item is in both the old and the new list keeps its
    /// work.
    NodeExpanded {
        /// The map node.
        node: String,
        /// The items, one task each, in order.
        items: Vec<Arc<MapItem>>,
    },
    /// An attempt of a task started.
    TaskStarted {
        /// The task.
        task_id: TaskId,
        /// Attempt number, starting at 1.
        attempt: u32,
    },
    /// The worst-case cost of a step was reserved.
    BudgetReserved {
        /// The task.
        task_id: TaskId,
        /// The step. Its reservation survives new attempts and changes of lead.
        step_id: StepId,
        /// The reserved amount.
        amount: Amount,
    },
    /// A step completed; its reservation is settled at the actual cost.
    StepRecorded {
        /// The task.
        task_id: TaskId,
        /// The step.
        step: StepRecord,
    },
    /// A reservation was released unused.
    BudgetReleased {
        /// The task.
        task_id: TaskId,
        /// The step that did not run.
        step_id: StepId,
    },
    /// A limit was reached.
    BudgetExhausted {
        /// The task whose reservation was denied.
        task_id: Option<TaskId>,
        /// The dimension.
        dimension: Dimension,
    },
    /// Budget limits were raised.
    BudgetToppedUp {
        /// The new limits; an omitted dimension keeps its limit.
        limits: BudgetLimits,
    },
    /// A task posted a version of its artifact.
    ArtifactPosted {
        /// The task.
        task_id: TaskId,
        /// The version.
        version: Arc<ArtifactVersion>,
    },
    /// A critic reviewed a version.
    ArtifactReviewed {
        /// The task.
        task_id: TaskId,
        /// The verdict.
        review: Review,
    },
    /// A task succeeded.
    TaskSucceeded {
        /// The task.
        task_id: TaskId,
        /// Digest of the output that later tasks read, if any.
        output: Option<Digest>,
        /// The work reused from an earlier job, if any.
        reused: Option<Reuse>,
        /// Cache key under which a later job can reuse this work; null if it must not be reused.
        memo: Option<Digest>,
    },
    /// An attempt crashed or stalled, and the task is retried.
    TaskRetried {
        /// The task.
        task_id: TaskId,
        /// Number of the attempt that ended.
        attempt: u32,
        /// Description of the failure, truncated.
        detail: String,
        /// The reason the attempt stalled. The next attempt then discards the recorded steps and is shown `detail`. Absent
        /// after a crash, in which case the next attempt resumes from the recorded steps.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        reason: Option<ReasonCode>,
    },
    /// A task failed.
    TaskFailed {
        /// The task.
        task_id: TaskId,
        /// Reason for the failure.
        reason: ReasonCode,
        /// Human-readable detail, truncated.
        detail: String,
    },
    /// A task was cancelled.
    TaskCancelled {
        /// The task.
        task_id: TaskId,
        /// Reason for the cancellation.
        reason: ReasonCode,
    },
    /// The job paused and can be resumed.
    JobPaused {
        /// Reason for the pause.
        reason: ReasonCode,
        /// Digest of the partial result, if any.
        partial: Option<Digest>,
        /// Wall time since the job last started or resumed, in milliseconds. It is charged to the budget.
        wall_ms: u64,
        /// Human-readable detail, truncated.
        detail: String,
        /// Time at which a daemon resumes the job automatically, if known.
        // Always serialized, because the journal encodes fields by position.
        #[serde(default)]
        until: Option<Timestamp>,
        /// The hold or limit that blocks the job, if the reason is `held`.
        #[serde(default)]
        obstacle: Option<Box<Blocker>>,
        /// The provider whose error paused the job, if the reason is `model_error`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        provider: Option<String>,
    },
    /// The job succeeded.
    JobSucceeded {
        /// Digest of the result.
        output: Option<Digest>,
        /// Wall time since the job last started or resumed, in milliseconds.
        wall_ms: u64,
    },
    /// The job failed.
    JobFailed {
        /// Reason for the failure.
        reason: ReasonCode,
        /// Human-readable detail, truncated.
        detail: String,
        /// Wall time since the job last started or resumed, in milliseconds.
        wall_ms: u64,
    },
    /// The job was cancelled.
    JobCancelled {
        /// Wall time since the job last started or resumed, in milliseconds.
        wall_ms: u64,
    },
    /// Signals were selected for an agent that is about to start.
    SignalExposed {
        /// The task.
        task_id: TaskId,
        /// The signals shown and the agent that they are shown to.
        receipt: Box<Receipt>,
    },
    /// A task proposed lessons. The event that is recorded when the agent posts a version lists all of them. The event at
    /// the end of the task lists only those that are consistent with the verdict. The latest event replaces earlier ones.
    SignalsProposed {
        /// The task.
        task_id: TaskId,
        /// The lessons.
        proposals: Vec<Proposal>,
    },
    /// The knowledge service recorded the outcome of the agent run for which a receipt was issued.
    SignalCredited {
        /// The task.
        task_id: TaskId,
        /// The receipt.
        receipt_id: ReceiptId,
        /// The credited outcome; null if the run ended for a reason unrelated to its quality, such as an exhausted budget.
        outcome: Option<ScoredOutcome>,
    },
    /// The knowledge snapshot from which the job's signals are selected. The latest event applies; a new snapshot is taken
    /// only if the previous one is gone when the job resumes.
    KnowledgeCut {
        /// The snapshot and its time.
        cut: SnapshotRef,
        /// Digest of the job's input content at that time, regardless of file names.
        inputs: Digest,
        /// Number of input documents.
        documents: u32,
    },
    /// A task restarts with its attempts reset, because a user requested a retry or its inputs changed. Earlier steps,
    /// versions and reviews stay in the journal but are not used.
    TaskReopened {
        /// The task.
        task_id: TaskId,
        /// The task's new item, if its document was listed again.
        item: Option<Arc<MapItem>>,
    },
    /// Items were appended to a map, because a document was listed again and now splits into more parts.
    NodeGrown {
        /// The map node.
        node: String,
        /// The new items, one task each, appended in order.
        items: Vec<Arc<MapItem>>,
    },
    /// Documents were excluded because they changed after the job listed them.
    InputsChanged {
        /// Paths of the documents.
        paths: Vec<String>,
    },
    /// A node was skipped because its condition is false or none of its inputs is available.
    NodeSkipped {
        /// The node.
        node: String,
        /// Human-readable reason.
        detail: String,
    },
    /// The plan changed, either after a failure or to add or cancel rounds, attempts, debate statements or subtasks.
    PlanPatched {
        /// New plan version; the first plan is version 1.
        version: u32,
        /// The changes.
        patch: PlanPatch,
        /// Author of the patch.
        author: String,
        /// Human-readable reason for the change.
        reason: String,
    },
    /// A task was escalated to a larger model on its list, because checks rejected the work in every round or the model
    /// stalled. Earlier steps, versions and reviews stay in the journal but are not used. The task's budget is not raised.
    TaskEscalated {
        /// The task.
        task_id: TaskId,
        /// The two models and the reason.
        escalation: Escalation,
    },
    /// A task asked a person a question and is waiting for the answer.
    QuestionAsked {
        /// The task. Its plan node contains the question.
        task_id: TaskId,
        /// Deadline for the answer, if any. A restart does not extend it.
        until: Option<Timestamp>,
        /// The rendered question and its subject; absent if the plan node already has the full question.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        wording: Option<Box<RenderedQuestion>>,
    },
    /// A task's question was answered, which completes the task.
    QuestionAnswered {
        /// The task.
        task_id: TaskId,
        /// The answer.
        text: String,
        /// The caller who answered; null if the deadline passed and the plan's default answer was used.
        by: Option<String>,
    },
    /// The task's degradation level changed. The level applies until the task restarts.
    TaskDegraded {
        /// The task.
        task_id: TaskId,
        /// The new degradation level.
        level: DegradationLevel,
    },
    /// The result of a model call was lost because its process or agent crashed or was stopped. Its possible cost is
    /// charged. The step keeps the rest of its reservation and is retried.
    StepLost {
        /// The task.
        task_id: TaskId,
        /// The step.
        step_id: StepId,
        /// The amount that was reserved for the model call.
        cost: Amount,
    },
    /// A step's request left the queue and was sent to the model. From this point, the step's reservation may have been
    /// spent.
    StepAsked {
        /// The task.
        task_id: TaskId,
        /// The step.
        step_id: StepId,
    },
    /// A task claimed an unclaimed piece of work. Other tasks cannot claim it while this claim is in effect.
    WorkClaimed {
        /// The task.
        task_id: TaskId,
        /// Name of the work, as used by the job's agents.
        name: String,
    },
    /// A model was chosen for a worker agent from its list of models. This event is used only if no receipt records the
    /// choice, because the job uses no knowledge or the knowledge service did not respond.
    ModelChosen {
        /// The task.
        task_id: TaskId,
        /// The model.
        model: ModelName,
    },
    /// A task whose model was unavailable switched to that model's fallback.
    ModelFellBack {
        /// The task.
        task_id: TaskId,
        /// The unavailable model.
        from: ModelName,
        /// Its fallback.
        to: ModelName,
        /// Whether only the task's critic switched.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        critic: bool,
    },
    /// Policy decided on a tool call. It decides again each time the call is about to be sent.
    CallDecided {
        /// The task.
        task_id: TaskId,
        /// The call and the decision.
        call: Box<CallDecision>,
    },
    /// An approver answered a request for approval.
    ApprovalAnswered {
        /// The task.
        task_id: TaskId,
        /// The call.
        call_id: ToolCallId,
        /// The request that was answered.
        approval_id: ApprovalId,
        /// The approver.
        by: String,
        /// The answer.
        verdict: ApprovalVerdict,
    },
    /// A write is about to be sent. It may take effect from this point.
    EffectPrepared {
        /// The task.
        task_id: TaskId,
        /// The call.
        call_id: ToolCallId,
        /// The time from which the lifetime of the idempotency key is counted.
        at: Timestamp,
    },
    /// A call entered a new state: it has an outcome, is in doubt, has expired, or may be sent again.
    CallSettled {
        /// The task.
        task_id: TaskId,
        /// The call.
        call_id: ToolCallId,
        /// The new state.
        state: CallState,
        /// Digest of the tool's result, as text.
        result: Option<Digest>,
        /// Human-readable detail, truncated.
        detail: String,
        /// The caller who resolved it, if a person did.
        by: Option<String>,
    },
    /// A write was not sent, because the outcome of an identical earlier write was reused.
    EffectReplayed {
        /// The task.
        task_id: TaskId,
        /// The call.
        call_id: ToolCallId,
        /// Sequence number of its step within the task.
        seq: u32,
        /// The earlier call. In a fork, it may be a call of the parent job.
        of: ToolCallId,
    },
    /// A task released its agent and its reservations to wait for a person, a subtask or other tasks.
    TaskParked {
        /// The task.
        task_id: TaskId,
    },
    /// A parked task continues its attempt.
    TaskResumed {
        /// The task.
        task_id: TaskId,
    },
    /// The job started to undo its effects, the latest first.
    CompensationStarted {
        /// The caller who requested it; null if the plan's `on_failure` triggered it.
        by: Option<String>,
        /// The final outcome to record afterwards.
        then: Box<DeferredEnd>,
    },
    /// The text of a PDF, Office or mail file was stored as an artifact that no task owns.
    TextExtracted {
        /// The version; a document that changes while the job is open gets another one.
        version: Arc<ArtifactVersion>,
    },
    /// A task changed its copy of the workspace, a task's changes were merged, or the patch was created.
    WorkspaceChanged {
        /// The new artifact version. Its owner and name indicate which of the three cases applies.
        version: Arc<ArtifactVersion>,
    },
    /// A task's copy of the workspace was rebased onto a later state. The task's own changes are then recorded again as one
    /// version.
    WorkspaceRebased {
        /// The task.
        task_id: TaskId,
        /// Number of merges that the copy now includes.
        onto: u32,
    },
    /// The job's shape, the form of a debate or a role was chosen.
    ChoiceMade {
        /// The choice, with the options that were rejected.
        choice: Box<SubmissionChoice>,
    },
    /// The result of a node with `width` or `debate` was selected.
    ResultSelected {
        /// The node's task.
        task_id: TaskId,
        /// The selection.
        selection: Box<ResultSelection>,
    },
    /// A task called a tool that the lead handles, such as `delegate` or `lock`.
    WaitStarted {
        /// The call.
        wait: Box<Wait>,
    },
    /// A task's waiting call completed.
    WaitEnded {
        /// The task.
        task_id: TaskId,
        /// The outcome.
        outcome: Box<WaitOutcome>,
    },
    /// The job's origin was recorded: its bundle version, its rollout, or the job that it was forked from.
    ProvenanceRecorded {
        /// The job's origin.
        provenance: Box<Provenance>,
    },
    /// A shared artifact has a new version, whose content is stored only as a diff.
    SharedArtifactChanged {
        /// The version.
        version: Arc<ArtifactVersion>,
        /// The diff from the previous version.
        splice: Box<Splice>,
    },
    /// A child job's state changed, for example because it was granted a budget, was assigned to a node, or stopped. Also
    /// recorded when the parent is charged for the child's usage, which happens periodically while the child runs.
    ChildChanged {
        /// The task that the child works on.
        task_id: TaskId,
        /// The child's new state.
        child: Arc<Child>,
    },
    /// A child job requested a tool call.
    CallRelayed {
        /// The relay task that makes the call.
        task_id: TaskId,
        /// The call.
        call: Arc<RelayedCall>,
    },
    /// The failed rows of a table are retried.
    RowsRetried {
        /// The model for all remaining rows, if it changes.
        model: Option<ModelName>,
    },
    /// The job uses this version of the built-in prompts. The event is in the job's first frame.
    PromptsSelected {
        /// The version.
        version: PromptVersion,
    },
    /// A warning was attached to a task's work. It applies until that work is rejected or redone.
    TaskWarned {
        /// The task.
        task_id: TaskId,
        /// The warning.
        warning: TaskWarning,
    },
    /// The job's table was read. The event is in the job's first frame.
    TableRead {
        /// The file that it was read from.
        source: Box<TableSource>,
    },
    /// A row of a table was skipped, because all cells that its agent would get are empty.
    RowSkipped {
        /// The row's task.
        task_id: TaskId,
    },
}

/// A question as it is shown to a person.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Wording")]
pub struct RenderedQuestion {
    /// The question, with its template rendered.
    pub text: String,
    /// The outputs that the question is about, by node; long ones are truncated.
    pub about: BTreeMap<String, String>,
}

/// The escalation of a task to a larger model.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Escalation {
    /// The model that stalled or whose work was rejected.
    pub from: ModelName,
    /// The next model on the list. It takes over the task unless learned routing selects a later one.
    pub to: ModelName,
    /// Reason the work was rejected, or `stalled`.
    pub reason: ReasonCode,
    /// Human-readable summary of the first violations, truncated.
    pub detail: String,
}

/// Work reused from an earlier job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Reuse {
    /// The job that did the work.
    pub job_id: JobId,
    /// The task that did the work.
    pub task_id: TaskId,
    /// The original cost, which reuse saved.
    pub saved: Amount,
    /// The original score.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub score: Option<TaskScore>,
}

impl PromptVersion {
    /// Returns the event that records this version. `V1` has no event, so that older nodes can run the jobs that use it.
    pub fn to_event(self) -> Option<JobEvent> {
        (self != Self::V1).then_some(JobEvent::PromptsSelected { version: self })
    }

    /// Finds the prompt version in `events`, which are those of a job's first frame. Defaults to `V1`.
    pub fn from_events(events: &[JobEvent]) -> Self {
        let recorded = events.iter().find_map(|event| match event {
            JobEvent::PromptsSelected { version } => Some(*version),
            _ => None,
        });
        recorded.unwrap_or_default()
    }
}

impl JobEvent {
    /// Returns the oldest format that can encode this event.
    pub fn format(&self) -> u8 {
        match self {
            Self::JobSubmitted { spec } => spec.format(),
            Self::PromptsSelected { .. }
            | Self::TaskWarned { .. }
            | Self::TableRead { .. }
            | Self::RowSkipped { .. } => PROMPTS_FORMAT,
            _ => BASE_FORMAT,
        }
    }

    /// Returns the event's name as used in lists, filters and metrics.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::JobSubmitted { .. } => "job_submitted",
            Self::LeadChanged { .. } => "lead_changed",
            Self::PlanRefused { .. } => "plan_refused",
            Self::PlanProposed { .. } => "plan_proposed",
            Self::NodeExpanded { .. } => "node_expanded",
            Self::TaskStarted { .. } => "task_started",
            Self::BudgetReserved { .. } => "budget_reserved",
            Self::StepRecorded { .. } => "step_recorded",
            Self::BudgetReleased { .. } => "budget_released",
            Self::BudgetExhausted { .. } => "budget_exhausted",
            Self::BudgetToppedUp { .. } => "budget_topped_up",
            Self::ArtifactPosted { .. } => "artifact_posted",
            Self::ArtifactReviewed { .. } => "artifact_reviewed",
            Self::TaskSucceeded { .. } => "task_succeeded",
            Self::TaskRetried { .. } => "task_retried",
            Self::TaskFailed { .. } => "task_failed",
            Self::TaskCancelled { .. } => "task_cancelled",
            Self::JobPaused { .. } => "job_paused",
            Self::JobSucceeded { .. } => "job_succeeded",
            Self::JobFailed { .. } => "job_failed",
            Self::JobCancelled { .. } => "job_cancelled",
            Self::SignalExposed { .. } => "signal_exposed",
            Self::SignalsProposed { .. } => "signals_proposed",
            Self::SignalCredited { .. } => "signal_credited",
            Self::KnowledgeCut { .. } => "knowledge_cut",
            Self::TaskReopened { .. } => "task_reopened",
            Self::NodeGrown { .. } => "node_grown",
            Self::InputsChanged { .. } => "inputs_changed",
            Self::NodeSkipped { .. } => "node_skipped",
            Self::PlanPatched { .. } => "plan_patched",
            Self::TaskEscalated { .. } => "task_escalated",
            Self::QuestionAsked { .. } => "question_asked",
            Self::QuestionAnswered { .. } => "question_answered",
            Self::TaskDegraded { .. } => "task_degraded",
            Self::StepLost { .. } => "step_lost",
            Self::StepAsked { .. } => "step_asked",
            Self::WorkClaimed { .. } => "work_claimed",
            Self::ModelChosen { .. } => "model_chosen",
            Self::ModelFellBack { .. } => "model_fell_back",
            Self::CallDecided { .. } => "call_decided",
            Self::ApprovalAnswered { .. } => "approval_answered",
            Self::EffectPrepared { .. } => "effect_prepared",
            Self::CallSettled { .. } => "call_settled",
            Self::EffectReplayed { .. } => "effect_replayed",
            Self::TaskParked { .. } => "task_parked",
            Self::TaskResumed { .. } => "task_resumed",
            Self::CompensationStarted { .. } => "compensation_started",
            Self::TextExtracted { .. } => "text_extracted",
            Self::WorkspaceChanged { .. } => "workspace_changed",
            Self::WorkspaceRebased { .. } => "workspace_rebased",
            Self::ChoiceMade { .. } => "choice_made",
            Self::ResultSelected { .. } => "result_selected",
            Self::WaitStarted { .. } => "wait_started",
            Self::WaitEnded { .. } => "wait_ended",
            Self::ProvenanceRecorded { .. } => "provenance_recorded",
            Self::SharedArtifactChanged { .. } => "shared_artifact_changed",
            Self::ChildChanged { .. } => "child_changed",
            Self::CallRelayed { .. } => "call_relayed",
            Self::RowsRetried { .. } => "rows_retried",
            Self::PromptsSelected { .. } => "prompts_selected",
            Self::TaskWarned { .. } => "task_warned",
            Self::TableRead { .. } => "table_read",
            Self::RowSkipped { .. } => "row_skipped",
        }
    }

    /// Whether this event ends the job; a pause does not. No event may follow, unless a person invalidates work,
    /// resolves an effect or requests compensation.
    pub const fn ends_job(&self) -> bool {
        matches!(
            self,
            Self::JobSucceeded { .. } | Self::JobFailed { .. } | Self::JobCancelled { .. }
        )
    }

    /// Returns the cache keys under which later jobs can find a task's work or a model's answer.
    pub fn memo_keys(&self) -> Vec<Digest> {
        match self {
            Self::TaskSucceeded { memo, .. } => memo.iter().copied().collect(),
            Self::StepRecorded { step, .. } => {
                let details = step.details.iter();
                let keys = details.flat_map(|details| details.cache_key.iter().chain(&details.names));
                keys.copied().collect()
            }
            _ => Vec::new(),
        }
    }

    /// Whether this event submits a job with a workspace copy or a table. Both count toward the job's size; a bundle does
    /// not.
    pub fn brings_workspace(&self) -> bool {
        matches!(self, Self::JobSubmitted { spec } if spec.workspace.is_some() || spec.rows.is_some())
    }

    /// Returns the last link of each [chain](super::chain) that this event references. The earlier links of
    /// those chains are stored with the event too.
    pub fn chains(&self) -> &[Digest] {
        match self {
            Self::StepRecorded { step, .. } => step.details.as_ref().map_or(&[], |details| &details.chains),
            _ => &[],
        }
    }

    /// Returns the digests of the blobs that this event references, which are stored alongside the journal. The job's
    /// bundle is not included; the spec references it.
    pub fn blob_digests(&self) -> Vec<Digest> {
        match self {
            Self::StepRecorded { step, .. } => [&[step.request, step.answer], self.chains()].concat(),
            Self::JobSubmitted { spec } => {
                let batches = spec
                    .table()
                    .into_iter()
                    .flat_map(|table| &table.batches)
                    .map(|(body, _)| *body);
                spec.workspace
                    .iter()
                    .flat_map(|copy| copy.base.clone())
                    .chain(batches)
                    .collect()
            }
            Self::ArtifactPosted { version, .. }
            | Self::TextExtracted { version }
            | Self::WorkspaceChanged { version } => vec![version.body],
            Self::TaskSucceeded { output, .. } | Self::JobSucceeded { output, .. } => {
                output.iter().copied().collect()
            }
            Self::TableRead { source } => source
                .workbook
                .into_iter()
                .flat_map(<[Digest; 2]>::from)
                .collect(),
            Self::JobPaused { partial, .. } => partial.iter().copied().collect(),
            Self::CallDecided { call, .. } => call.reason.into_iter().chain([call.arguments]).collect(),
            Self::ApprovalAnswered {
                verdict: ApprovalVerdict::Edit(arguments),
                ..
            } => vec![arguments_blob(arguments).digest()],
            Self::CallSettled { result, .. } => result.iter().copied().collect(),
            _ => Vec::new(),
        }
    }
}

/// One append to a job's journal: events committed atomically and chained to the previous frame.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Frame {
    /// The job.
    pub job_id: JobId,
    /// Sequence number within the job, starting at 1, without gaps.
    pub seq: u64,
    /// The lead's fencing epoch.
    pub epoch: u64,
    /// Time of the append; informational only.
    pub at: Timestamp,
    /// The events, in order.
    pub events: Vec<JobEvent>,
    /// Chain hash over the previous frame's hash and this frame's other encoded fields.
    pub hash: Digest,
}

impl Frame {
    /// Returns the submitted job spec, if this is the job's first frame.
    pub fn spec(&self) -> Option<&Arc<JobSpec>> {
        self.events.iter().find_map(|event| match event {
            JobEvent::JobSubmitted { spec } => Some(spec),
            _ => None,
        })
    }

    /// Returns the source of the job's table, if this is the job's first frame and it has recorded one.
    pub fn table_source(&self) -> Option<&TableSource> {
        self.events.iter().find_map(|event| match event {
            JobEvent::TableRead { source } => Some(&**source),
            _ => None,
        })
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::RenderedQuestion as Wording;

#[doc(hidden)]
impl JobEvent {
    pub fn bodies(&self) -> Vec<Digest> {
        self.blob_digests()
    }
}
