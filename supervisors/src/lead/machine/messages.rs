//! The inputs and actions of the lead's state machine. Each action is self-contained, so the shell performs it without
//! further decisions.

use std::sync::Arc;

use anthill_actors::agent::{AgentCommand, AgentFailure, AgentKey, AgentReport};
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::{ModelName, NodeId, ReceiptId, TaskId};
use anthill_contracts::job::artifact::ArtifactVersion;
use anthill_contracts::job::budget::BudgetLimits;
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::job::document::DocumentSlice;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::TaskCopy;
use anthill_contracts::knowledge::recall::{RecallRequest, RunReport, SnapshotRef};
use anthill_contracts::knowledge::signal::Receipt;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::Memo;

use anthill_contracts::fault::UserError;
use serde::{Deserialize, Serialize};

use super::effects::call_answer::CallAnswer;
use super::inputs::listed_text::{ListedText, LoadedText};
use super::inputs::listing::InputListing;
use super::inputs::node_inputs::{NodeInputQuery, NodeInputs};
use super::plan::lookup::{MemoLookup, PartialResult};
use super::plan::planning::{PlanProposal, PlanRequest};
use super::tasks::assignment::AgentAssignment;
use super::tasks::questions::PersonAnswer;
use super::teams::child_protocol::{ChildOrder, ChildReport, RelayedAnswer};

/// The values that the shell supplies with each input.
#[derive(Debug, Clone, Copy, Default)]
pub struct LeadContext {
    /// Milliseconds since this run started, by the monotonic clock.
    pub run_ms: u64,
    pub random: u64,
    /// The wall clock time, used for timestamps and deadlines.
    pub now: Timestamp,
    /// The degradation level at which the job's next tasks start.
    pub degradation: DegradationLevel,
}

/// A person's rejection of a task's work. The task is redone, along with everything built on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invalidation {
    pub task_id: TaskId,
    /// The number of times the task was reopened before this request. It lets the lead detect a duplicate
    /// request.
    pub times: u32,
    /// The objection, which is shown to the task's next worker.
    pub because: String,
}

/// A request to a job, which may or may not have a running lead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobRequest {
    /// Apply a person's answer to a question.
    Answer(PersonAnswer),
    /// Raise the budget. Dimensions that are not set are unchanged.
    TopUp(BudgetLimits),
    /// Answer an approval request, or resolve a write in doubt.
    Call(CallAnswer),
    /// Deliver the outcomes of the calls that a child job relayed to its parent.
    Relayed(Vec<RelayedAnswer>),
    /// Make a child job finish its model calls and pause.
    PauseWithParent,
    /// Start no more writes, and cancel the job when a write in flight ends.
    Interrupt,
    /// Undo the writes of a job that has ended.
    Compensate {
        /// The caller who requested it.
        by: String,
    },
    /// Retry a table's failed rows with another model.
    RetryRows {
        model: ModelName,
        /// The number of earlier retries, so that a restarted lead does not retry again.
        retries: u32,
    },
}

/// The parameters of one run of a job.
#[derive(Debug, Clone)]
pub struct RunStart {
    /// The node that this lead runs on.
    pub node_id: NodeId,
    /// The epoch that the store granted.
    pub epoch: u64,
    /// The spec of a new job, or `None` if it is already journaled.
    pub spec: Option<Arc<JobSpec>>,
    /// The blobs of the bundle that the spec refers to.
    pub bundle: Vec<Blob>,
    /// Raised limits for this run.
    pub topup: Option<BudgetLimits>,
    /// Work that a person has rejected.
    pub invalid: Option<Invalidation>,
    /// A request to apply at the start of this run: an answer, a retry of rows, or a compensation.
    pub request: Option<JobRequest>,
}

/// An input to the lead's state machine.
#[derive(Debug, Clone)]
pub enum LeadInput {
    /// The lease is granted and the journal is folded, so the job can start or resume.
    Start(RunStart),
    /// The frame `seq` is durable.
    Appended { seq: u64 },
    /// The result of [`LeadAction::ListInputs`].
    InputsListed {
        listed: Result<InputListing, AgentFailure>,
    },
    /// The result of [`LeadAction::LoadTexts`].
    TextsLoaded {
        /// The texts of the documents that have not changed since they were listed.
        texts: Result<Vec<LoadedText>, AgentFailure>,
    },
    /// The result of [`LeadAction::QueryInputs`].
    InputsQueried {
        /// The query that was evaluated.
        reading: Box<NodeInputQuery>,
        found: Result<NodeInputs, AgentFailure>,
    },
    /// The result of [`LeadAction::MakePlan`].
    PlanMade {
        /// The plan and its author, or `None` if a model must write the plan.
        plan: Option<(Plan, String)>,
        /// The plan's validation errors.
        reasons: Vec<String>,
    },
    /// The result of [`LeadAction::LookUpMemo`].
    MemoLookedUp {
        task_id: TaskId,
        /// The key under which this task's result will be stored.
        key: Option<Digest>,
        /// The earlier work, if any.
        memo: Option<Memo>,
    },
    /// The result of [`LeadAction::Recall`].
    Recalled {
        key: AgentKey,
        /// The signals to show, or `None` if the knowledge actor is unavailable or too slow.
        receipt: Option<Box<Receipt>>,
    },
    /// The result of [`LeadAction::PinSnapshot`].
    SnapshotPinned {
        /// The pinned snapshot, or `None` if the knowledge actor is unavailable or too slow.
        cut: Option<SnapshotRef>,
    },
    /// A recall failed because the knowledge actor no longer has the job's snapshot.
    SnapshotLost {
        /// The agent that is waiting for the recall.
        key: AgentKey,
    },
    /// The result of [`LeadAction::ReportRun`].
    RunReported {
        receipt_id: ReceiptId,
        /// Whether the knowledge actor acknowledged the report. If not, it is not resent in this run.
        is_acknowledged: bool,
    },
    /// A report from an agent.
    Report(AgentReport),
    /// A report derived from new frames in a child job's journal.
    Child(Box<ChildReport>),
    /// The result of [`LeadAction::ValidatePlan`].
    PlanValidated {
        plan: Plan,
        author: String,
        /// The plan's validation errors.
        reasons: Vec<String>,
    },
    /// An agent ended without a final report.
    Crashed {
        agent: AgentKey,
        /// A description of the crash.
        detail: String,
    },
    /// A task's timer fired: its retry backoff, cancellation grace period or time for an answer has elapsed.
    BackoffOver { task_id: TaskId },
    /// The timer of [`LeadAction::ArmExpiry`] fired.
    ExpiryDue,
    /// The wall time budget is used up.
    WallTimeExhausted,
    /// Buffered events have waited long enough for the next frame, and must be written now.
    Flush,
    /// A request to the job. Each gets a [`LeadAction::Reply`] in request order, unless the lead is about to end.
    Request(JobRequest),
    /// The job was cancelled.
    Cancel,
    /// The node is about to stop. Calls in flight may finish, no new ones start, and the job can be resumed.
    Drain,
    /// The node is stopping now. The job can be resumed.
    Interrupt,
    /// The blackboard has ended. Any post that was not reported to the lead is lost.
    BlackboardEnded,
    /// Every agent has ended after [`LeadAction::StopAgents`].
    AgentsStopped,
    /// The result of [`LeadAction::MakePatch`].
    PatchMade {
        /// The number of merges that the patch includes.
        merges: u32,
        patch: Result<Blob, AgentFailure>,
    },
    /// The result of [`LeadAction::Compose`].
    PartialReady {
        /// The partial result, if there was anything to compose.
        body: Option<Blob>,
    },
}

/// An action for the shell to perform.
#[derive(Debug, Clone)]
pub enum LeadAction {
    /// Append one frame to the journal.
    Append {
        seq: u64,
        events: Vec<JobEvent>,
        /// The blobs that the events refer to.
        blobs: Vec<Blob>,
    },
    ListInputs,
    /// Load these extracted texts.
    LoadTexts(Vec<ListedText>),
    /// Evaluate a plan node's query on the outputs of other nodes.
    QueryInputs(Box<NodeInputQuery>),
    /// Build a plan from the bundle's templates or the spec, and validate it.
    MakePlan(Box<PlanRequest>),
    /// Validate a plan that a model wrote.
    ValidatePlan(Box<PlanProposal>),
    /// Look up an earlier result for the same work.
    LookUpMemo(Box<MemoLookup>),
    /// Pin a snapshot of the current knowledge for the job, unless one is already pinned.
    PinSnapshot {
        /// The snapshot recorded in the journal, if any.
        known: Option<SnapshotRef>,
    },
    /// Recall the signals to show to an agent.
    Recall {
        key: AgentKey,
        request: Box<RecallRequest>,
        /// The task's document. The start of its text is prepended to the text of the recall request.
        document: Option<DocumentSlice>,
    },
    /// Report a run's outcome to the knowledge actor.
    ReportRun(Box<RunReport>),
    /// Start the job's blackboard, or replace one that has ended.
    OpenBlackboard {
        /// The initial versions. Each artifact's versions are in order.
        versions: Vec<Arc<ArtifactVersion>>,
    },
    /// Publish a version on the blackboard, now that it is durable.
    ShowVersion(Arc<ArtifactVersion>),
    StartAgent(Box<AgentAssignment>),
    /// Drive a child job to the ordered state, and report on it until its run ends.
    Child(Arc<ChildOrder>),
    SendCommand(AgentKey, AgentCommand),
    /// Send [`LeadInput::WallTimeExhausted`] after `left_ms`, not counting database outages.
    ArmWallTimer {
        left_ms: u64,
    },
    /// Send [`LeadInput::BackoffOver`] after `wait_ms`.
    ArmBackoff {
        task_id: TaskId,
        wait_ms: u64,
    },
    /// Send [`LeadInput::ExpiryDue`] after `wait_ms`, when the next approval request or waiting call expires.
    ArmExpiry {
        wait_ms: u64,
    },
    /// Reply to the oldest request: either its effects are durable, or it failed with this error.
    Reply(Result<(), UserError>),
    /// Stop an agent if it is still waiting for a slot. An agent that has started is unaffected.
    StopWaiting(AgentKey),
    /// Stop the agent of a cancelled task.
    StopAgent(AgentKey),
    /// Stop every agent and report when they are gone.
    StopAgents,
    /// Build the workspace patch.
    MakePatch {
        /// The number of merges so far.
        merges: u32,
        /// The workspace copies of paused tasks, or of the task that failed the job, so that their work is not lost.
        unfinished: Vec<TaskCopy>,
    },
    /// Compose a partial result from the finished work.
    Compose(Box<PartialResult>),
    /// The job has ended or paused. This is the last action.
    End,
}
