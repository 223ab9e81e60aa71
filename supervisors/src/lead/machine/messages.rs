//! What the lead hears and what it says: every step is a finished value, which the shell performs as it stands.

use std::sync::Arc;

use anthill_actors::agent::{AgentCommand, AgentFailure, AgentKey, AgentReport};
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::{ModelName, NodeId, ReceiptId, TaskId};
use anthill_contracts::job::artifact::ArtifactVersion;
use anthill_contracts::job::budget::Limits;
use anthill_contracts::job::document::DocumentSlice;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::level::Level;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::TaskCopy;
use anthill_contracts::knowledge::recall::{Cut, RecallRequest, RunReport};
use anthill_contracts::knowledge::signal::Receipt;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::Memo;

use anthill_contracts::fault::UserError;
use serde::{Deserialize, Serialize};

use super::assignment::AgentPlan;
use super::call_answer::CallAnswer;
use super::child_protocol::{ChildOrder, ChildReport, RelayedAnswer};
use super::listed_text::{ListedText, LoadedText};
use super::listing::Listed;
use super::lookup::{Lookup, PartialResult};
use super::planning::{PlanProposal, PlanRequest};
use super::questions::PersonAnswer;
use super::reading::{Found, Reading};

/// Numbers from outside that a step may need.
#[derive(Debug, Clone, Copy, Default)]
pub struct Cx {
    /// Milliseconds of wall time since this run began, by the monotonic clock.
    pub run_ms: u64,
    /// A random number.
    pub random: u64,
    /// The time, for people. Nothing is decided by it but when the time for their answers is over.
    pub now: Timestamp,
    /// With how much less than usual the job's next tasks begin.
    pub level: Level,
}

/// Work that a person calls wrong: it is done anew, and what was built on it as well.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invalidation {
    /// The task that has done it.
    pub task_id: TaskId,
    /// How often the task was reopened before, so that saying it twice has one effect.
    pub times: u32,
    /// What is wrong with it; its next worker is told.
    pub because: String,
}

/// What a person asks of a job, whether or not a lead works on it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobRequest {
    /// Take an answer in.
    Answer(PersonAnswer),
    /// Raise limits; a dimension without one keeps its own.
    TopUp(Limits),
    /// Answer a request for approval, or resolve an effect in doubt.
    Call(CallAnswer),
    /// The outcomes of calls that a child job has passed to its parent.
    Relayed(Vec<RelayedAnswer>),
    /// Has a child job finish its model calls and pause.
    PauseWithParent,
    /// Start no more writes, and cancel the job if one that is in flight ends.
    Interrupt,
    /// Undo the writes of a job that has ended.
    Compensate {
        /// The caller.
        by: String,
    },
    /// Retries the failed rows of a table with another model.
    RetryRows {
        /// The model.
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
    /// The fence that the store granted.
    pub epoch: u64,
    /// The spec of a new job; `None` where the journal has it.
    pub spec: Option<Arc<JobSpec>>,
    /// The body of the bundle that the spec names.
    pub bundle: Vec<Blob>,
    /// Limits that were raised for this run.
    pub topup: Option<Limits>,
    /// Work that a person calls wrong.
    pub invalid: Option<Invalidation>,
    /// The answer to a question, or the request for compensation, that this run starts with.
    pub request: Option<JobRequest>,
}

/// What happens to the lead.
#[derive(Debug, Clone)]
pub enum LeadInput {
    /// The lease is granted and the journal is folded: begin, or go on.
    Begin(RunStart),
    /// The append with this frame number is durable.
    Appended {
        /// The frame.
        seq: u64,
    },
    /// The inputs are listed.
    Listed {
        /// What there is to read, as items to map over, with the listing's body.
        listed: Result<Listed, AgentFailure>,
    },
    /// Extracted texts were loaded.
    TextsLoaded {
        /// The texts of the documents that have not changed since they were listed.
        texts: Result<Vec<LoadedText>, AgentFailure>,
    },
    /// Outputs of other nodes were looked into.
    Read {
        /// What was asked.
        reading: Box<Reading>,
        /// What was found.
        found: Result<Found, AgentFailure>,
    },
    /// The template or the spec gave a plan, or it needs a model.
    Templated {
        /// The plan and its author; `None` where a model must write it.
        plan: Option<(Plan, String)>,
        /// What validation has against it.
        reasons: Vec<String>,
    },
    /// Earlier work was looked up.
    MemoLookedUp {
        /// The task.
        task_id: TaskId,
        /// Under which key this task's work is kept.
        key: Option<Digest>,
        /// The earlier work, if any.
        memo: Option<Memo>,
    },
    /// The knowledge was asked what an agent is to be shown.
    Recalled {
        /// The agent.
        key: AgentKey,
        /// What it is shown; `None` where the knowledge is away or slow.
        receipt: Option<Box<Receipt>>,
    },
    /// The knowledge was asked to hold for the job what is known now.
    CutTaken {
        /// What it holds; `None` where it is away or slow.
        cut: Option<Cut>,
    },
    /// The knowledge does not hold any more what was known when the job began.
    CutLost {
        /// The agent that waits to hear what it is shown.
        key: AgentKey,
    },
    /// The knowledge was told how the run behind a receipt ended.
    Concluded {
        /// The receipt.
        receipt_id: ReceiptId,
        /// Whether it has acknowledged; if not, it is not told again in this run.
        kept: bool,
    },
    /// An agent reports.
    Report(AgentReport),
    /// A child job's journal has grown.
    Child(Box<ChildReport>),
    /// A proposal of a model was validated.
    Validated {
        /// The plan and its author.
        plan: Plan,
        /// Who wrote it.
        author: String,
        /// What validation has against it.
        reasons: Vec<String>,
    },
    /// An agent died without a last word.
    Crashed {
        /// Who.
        agent: AgentKey,
        /// What was seen.
        detail: String,
    },
    /// The wait before a task's next attempt is over, or the time for an answer.
    BackoffOver {
        /// The task.
        task_id: TaskId,
    },
    /// The time of [`LeadStep::ArmExpiry`] is over.
    ExpiryDue,
    /// The wall time that the budget allows is over.
    WallOver,
    /// Events that were waiting for the next frame have waited long enough.
    Flush,
    /// A person asks something of the job. [`LeadStep::Reply`] follows, in the order of the requests; none comes from a
    /// lead that is about to end.
    Request(JobRequest),
    /// The job was cancelled.
    Cancel,
    /// The node is about to stop: calls that are under way may end, no new one begins, and the job can be resumed.
    Drain,
    /// The node stops; the job can be resumed.
    Interrupt,
    /// The blackboard has ended; whatever was posted to it and not told to the lead is gone.
    BlackboardEnded,
    /// Every agent has ended after [`LeadStep::StopAgents`].
    AgentsStopped,
    /// The patch of the workspace was made.
    PatchMade {
        /// Number of merges that it includes.
        merges: u32,
        /// The patch.
        patch: Result<Blob, AgentFailure>,
    },
    /// What there is was put together.
    PartialReady {
        /// The body of the partial result, if there is anything.
        body: Option<Blob>,
    },
}

/// What the shell must do.
#[derive(Debug, Clone)]
pub enum LeadStep {
    /// Append one frame.
    Append {
        /// Its number.
        seq: u64,
        /// Its events.
        events: Vec<JobEvent>,
        /// The bodies that they name.
        blobs: Vec<Blob>,
    },
    /// List the inputs.
    ListInputs,
    /// Load these extracted texts.
    LoadTexts(Vec<ListedText>),
    /// Look into outputs of other nodes.
    Read(Box<Reading>),
    /// Make a plan from templates or spec, and validate it.
    MakePlan(Box<PlanRequest>),
    /// Validate a plan that a model wrote.
    ValidatePlan(Box<PlanProposal>),
    /// Look for earlier work of the same kind.
    LookUp(Box<Lookup>),
    /// Have the knowledge hold for the job what is known now; what it holds already stays.
    TakeCut {
        /// What the journal says that it held.
        known: Option<Cut>,
    },
    /// Ask the knowledge what an agent is to be shown.
    Recall {
        /// The agent.
        key: AgentKey,
        /// The question.
        request: Box<RecallRequest>,
        /// The task's document, whose start is put before the question's text.
        document: Option<DocumentSlice>,
    },
    /// Tell the knowledge how the run behind a receipt ended.
    ReportRun(Box<RunReport>),
    /// Start a blackboard, the first one or the one after one that has ended.
    OpenBlackboard {
        /// What it shows from the start; the versions of one artifact in their order.
        versions: Vec<Arc<ArtifactVersion>>,
    },
    /// Have the blackboard show a version: it is durable.
    ShowVersion(Arc<ArtifactVersion>),
    /// Start an agent.
    StartAgent(Box<AgentPlan>),
    /// Keep a child job in this state, and report on it until its run ends.
    Child(Arc<ChildOrder>),
    /// Tell an agent something.
    Tell(AgentKey, AgentCommand),
    /// Tell me when the wall time that is left is over.
    ArmWall {
        /// How long that is.
        left_ms: u64,
    },
    /// Tell me when this long is over.
    ArmBackoff {
        /// The task.
        task_id: TaskId,
        /// How long.
        wait_ms: u64,
    },
    /// Tell me when the next request for approval or waiting call expires.
    ArmExpiry {
        /// How long that is from now.
        wait_ms: u64,
    },
    /// Answer the oldest request: what it asked for is durable, or this is why it cannot be done.
    Reply(Result<(), UserError>),
    /// Have an agent end that still waits for its turn. One that has begun goes on.
    StopWaiting(AgentKey),
    /// Stop the agent of a cancelled task.
    StopAgent(AgentKey),
    /// Stop every agent and report when they are gone.
    StopAgents,
    /// Make the patch of the workspace.
    MakePatch {
        /// Number of merges so far.
        merges: u32,
        /// The copies of paused tasks, or of one that has failed the job, so that their work is not lost.
        unfinished: Vec<TaskCopy>,
    },
    /// Put together what there is.
    Compose(Box<PartialResult>),
    /// The job has ended or paused: nothing follows.
    End,
}
