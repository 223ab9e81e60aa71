//! The state of a job, computed by folding its journal.
//!
//! The lead maintains a [`JobState`] while it runs and rebuilds it when it resumes. Projections and the progress view
//! use the same fold, so an event means the same everywhere, and a new event needs handling only here.
//!
//! The fold uses no clock or randomness and never fails, so a damaged journal cannot crash a reader. An
//! inconsistent event is a bug in the code that wrote it; [`JobState::check`] detects it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use thin_vec::ThinVec;

use crate::digest::Digest;
use crate::id::{ArtifactId, JobId, ModelName, ReceiptId, TaskId};
use crate::job::artifact::{ArtifactVersion, Review, Violation};
use crate::job::blocker::Blocker;
use crate::job::budget::Amount;
use crate::job::call::DeferredEnd;
use crate::job::choice::SubmissionChoice;
use crate::job::degradation::DegradationLevel;
use crate::job::event::{JobEvent, Reuse};
use crate::job::extracted_text::StoredText;
use crate::job::plan::{MapItem, Plan, PlanNode};
use crate::job::prompts::{PromptVersion, TaskWarning};
use crate::job::provenance::{ForkPoint, Provenance};
use crate::job::spec::JobSpec;
use crate::job::step::StepRecord;
use crate::job::task::{ReasonCode, TaskStatus};
use crate::job::workspace::PATCH;
use crate::knowledge::recall::SnapshotRef;
use crate::knowledge::signal::{Arm, Proposal, Receipt, TaskScore};
use crate::ports::clock::Timestamp;
use crate::ports::model::{Billing, ModelWarning};
use crate::ports::store::JobStatus;

pub use children::Children;
pub use claims::WorkClaims;
pub use delegations::Delegation;
pub use ledger::{Compensation, EffectLedger, LedgerEntry};
pub use nodes::{NodeState, PlanNodeStatus};
pub use questions::{QuestionState, Questions};
pub use reopening::WorkBaseline;
pub use rows::RowsState;
pub use scores::Scores;
pub use shared_artifacts::{SharedArtifact, SharedArtifacts};
pub use tasks::JobTasks;
pub use tiers::RefusedTier;
pub use waits::{Ballots, Grant, WaitState, Waits};
pub use workspace::{APPLY_NODE, TaskCopy, WorkspaceState};

mod children;
mod claims;
mod delegations;
mod failures;
mod ledger;
mod model_calls;
mod nodes;
mod questions;
mod reopening;
mod rows;
mod scores;
mod shared_artifacts;
mod tasks;
mod tiers;
mod waits;
mod warnings;
mod workspace;

/// The node name under which the planning task is listed. Plan nodes may not use it.
pub const PLANNING_NODE: &str = "#plan";

/// The node name under which compensation tasks are listed.
pub const UNDO_NODE: &str = "#undo";

/// The state of a job, built by applying its journal's events in order.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct JobState {
    pub job_id: JobId,
    /// The submitted spec; set by the first event.
    pub spec: Option<Arc<JobSpec>>,
    pub status: JobStatus,
    /// Epoch of the job's latest lead.
    pub epoch: u64,
    /// The validated plan, including all nodes added to it later.
    pub plan: Option<Plan>,
    /// Validation errors of rejected plans, one list per proposal.
    pub refused: Vec<Vec<String>>,
    /// The state of each plan node, in plan order.
    pub nodes: Vec<NodeState>,
    /// All known tasks, including the planning task.
    pub tasks: JobTasks,
    /// Number of tasks that succeeded.
    pub succeeded: usize,
    /// Number of successful tasks whose work was reused from an earlier job.
    pub reused: usize,
    /// Total cost so far, across all runs.
    pub spent: Amount,
    /// Cost avoided by reusing work.
    pub saved: Amount,
    /// Aggregated scores of the job's tasks.
    pub scores: Scores,
    /// The result, or a partial one while the job is paused.
    pub output: Option<Digest>,
    /// The reason the job paused or failed.
    pub reason: Option<ReasonCode>,
    /// Human-readable detail, if the job paused or failed.
    pub detail: String,
    /// Receipts of the signals that were shown to the job's agents.
    pub receipts: BTreeMap<ReceiptId, ReceiptState>,
    /// The knowledge snapshot and inputs from which the job's signals are selected.
    pub beginning: Option<JobSeed>,
    /// Paths of documents that changed after the job listed them.
    pub set_aside: BTreeSet<String>,
    /// Whether the job paused with a partial result, and the failed tasks have not been retried yet.
    pub retry_due: bool,
    /// For each artifact, the position of the task that posts it.
    owners: BTreeMap<ArtifactId, usize>,
    /// Whether steps, versions, reviews and receipts are retained, or only the state derived from them.
    keeps_history: bool,
    /// Version of the current plan: 1 for the first plan, and 0 before there is one.
    #[serde(default)]
    pub plan_version: u32,
    /// The time at which a daemon resumes the paused job automatically, if known.
    #[serde(default)]
    pub until: Option<Timestamp>,
    /// Questions that tasks have asked people.
    #[serde(default)]
    pub questions: Questions,
    /// The blocker, if the job paused with the reason `held`.
    #[serde(default)]
    pub obstacle: Option<Box<Blocker>>,
    /// Work that tasks have claimed.
    #[serde(default)]
    pub claims: WorkClaims,
    /// The provider whose error paused the job.
    #[serde(default)]
    pub provider: Option<String>,
    /// Breakdown of `spent`.
    #[serde(default)]
    pub billing: Billing,
    /// Warnings from the job's model calls.
    #[serde(default)]
    pub warnings: BTreeSet<ModelWarning>,
    /// The effect ledger: the job's writes, and other calls that a rule applied to.
    #[serde(default)]
    pub calls: EffectLedger,
    /// The compensation in progress.
    #[serde(default)]
    pub compensation: Option<Box<Compensation>>,
    /// The stored extracted texts. Empty if history is not retained.
    #[serde(default)]
    pub texts: BTreeMap<ArtifactId, StoredText>,
    /// The workspace state. Contains only the patch if history is not retained.
    #[serde(default)]
    pub workspace: WorkspaceState,
    /// Tool calls that the lead handles, such as delegations and locks.
    #[serde(default)]
    pub waits: Waits,
    /// The choices made at submission.
    #[serde(default)]
    pub choices: Vec<SubmissionChoice>,
    /// The job's origin: bundle version, rollout, fork point or parent.
    #[serde(default)]
    pub provenance: Option<Box<Provenance>>,
    /// Whether the job has ever ended, in which case forks of it may have executed writes.
    #[serde(default)]
    pub has_ended: bool,
    /// Artifacts that belong to no task.
    #[serde(default)]
    pub shared: SharedArtifacts,
    #[serde(default)]
    pub children: Children,
    /// Row progress, if the job runs on a table.
    #[serde(default)]
    pub rows: RowsState,
    /// The version of the built-in prompts that the job uses.
    #[serde(default)]
    pub prompts: PromptVersion,
    /// For each warning, the positions of the tasks that have it.
    #[serde(default)]
    warned: BTreeMap<TaskWarning, BTreeSet<usize>>,
    // Deliberately not `serde(default)`: an older snapshot must fail to decode, so that its state is rebuilt
    // from the journal.
    delegations: delegations::Delegations,
    failures: failures::FailureIndex,
}

/// The knowledge snapshot and inputs that a job started with. They seed all random choices for its tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSeed {
    /// The knowledge snapshot.
    pub cut: SnapshotRef,
    /// Digest of the inputs' content, regardless of file names.
    pub inputs: Digest,
    /// Number of input documents.
    pub documents: u32,
}

/// The receipt of one of a task's agents, and whether its outcome has been credited.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptState {
    pub task_id: TaskId,
    /// The signals that the agent was shown. Dropped once no attempt can need them again.
    pub receipt: Option<Box<Receipt>>,
    /// Lessons proposed by the agent's run.
    pub proposals: Vec<Proposal>,
    /// Whether the knowledge actor has recorded the run's outcome.
    pub credited: bool,
}

/// The state of one task, as recorded in the journal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "they are independent facts about a task"
)]
pub struct TaskState {
    /// Position of the task's node in the plan; `None` for the planning task.
    pub node: Option<usize>,
    /// The task's item, if its node is a map.
    pub item: Option<Arc<MapItem>>,
    pub status: TaskStatus,
    /// Number of the latest attempt; 0 before the first.
    pub attempt: u32,
    /// Number of worker crashes with the current model.
    pub crashes: u32,
    /// The task's cost so far.
    pub spent: Amount,
    /// Whether `spent` includes tokens that no provider counted, which are charged at their reserved upper bound.
    pub estimated: bool,
    /// Recorded steps, indexed by sequence number.
    pub steps: ThinVec<StepRecord>,
    /// Posted artifact versions, in order.
    pub versions: ThinVec<Arc<ArtifactVersion>>,
    /// Reviews of the posted versions, in order.
    pub reviews: ThinVec<Review>,
    pub output: Option<Digest>,
    /// The earlier job's work that was reused instead of running the task.
    pub reused: Option<Box<Reuse>>,
    /// The reason the task failed or was cancelled.
    pub reason: Option<ReasonCode>,
    /// Human-readable detail, such as why the task failed or was skipped.
    pub detail: Option<Box<str>>,
    /// The model chosen for the task's worker, if the job routes between several.
    pub model: Option<Box<ModelName>>,
    /// The score of the task's work, if a check or a known answer gave one.
    pub score: Option<TaskScore>,
    /// The worker agent's experiment group (treatment or control); `None` if the job uses no knowledge.
    arm: Option<Arm>,
    has_posted: bool,
    base: Option<Box<WorkBaseline>>,
    /// Whether the task's inputs have changed since it was created or last reopened.
    pub outdated: bool,
    /// A description of each stalled attempt with the current model.
    #[serde(default)]
    pub stalls: ThinVec<String>,
    /// The models from which the task was escalated, in order.
    #[serde(default)]
    pub refused_tiers: ThinVec<RefusedTier>,
    /// The degradation level at which the task runs.
    #[serde(default)]
    pub level: DegradationLevel,
    /// Switches to fallback models.
    #[serde(default)]
    fallbacks: ThinVec<model_calls::Fallback>,
    /// Whether a model server truncated one of the task's prompts. Also set by any task warning except `ContextShortened`,
    /// because the warning would be lost if the work were reused.
    #[serde(default)]
    is_truncated: bool,
    /// Whether the current attempt is suspended to wait for a person, a subtask or other tasks.
    #[serde(default)]
    pub is_parked: bool,
}

impl TaskState {
    fn new(node: Option<usize>, item: Option<Arc<MapItem>>) -> Self {
        Self {
            node,
            item,
            status: TaskStatus::Pending,
            attempt: 0,
            crashes: 0,
            spent: Amount::ZERO,
            estimated: false,
            steps: ThinVec::new(),
            versions: ThinVec::new(),
            reviews: ThinVec::new(),
            output: None,
            reused: None,
            reason: None,
            detail: None,
            model: None,
            score: None,
            arm: None,
            has_posted: false,
            base: None,
            outdated: false,
            stalls: ThinVec::new(),
            refused_tiers: ThinVec::new(),
            level: DegradationLevel::Usual,
            fallbacks: ThinVec::new(),
            is_truncated: false,
            is_parked: false,
        }
    }

    /// Returns the current round of work and review, starting at 0.
    pub fn round(&self) -> u32 {
        u32::try_from(self.rejected().count()).unwrap_or(u32::MAX)
    }

    /// Returns the reviews that rejected the task's current work, excluding reviews by people.
    pub fn rejected(&self) -> impl Iterator<Item = &Review> {
        let reviews = self.current_reviews().iter();
        reviews.filter(|review| !review.accepted() && !review.is_by_person())
    }

    /// Returns the violations that people have reported in the task's current or earlier work.
    pub fn objections(&self) -> impl Iterator<Item = &Violation> {
        let reviews = self.reviews.iter().filter(|review| review.is_by_person());
        reviews.flat_map(|review| &review.violations)
    }

    /// Returns the number of attempts with the current model that crashed or stalled.
    pub fn lost_attempts(&self) -> u32 {
        let stalls = u32::try_from(self.stalls.len()).unwrap_or(u32::MAX);
        self.crashes.saturating_add(stalls)
    }

    /// Records a stall, so that the next attempt starts without this attempt's steps. Posted versions and their reviews
    /// remain valid.
    fn record_stall(&mut self, seen: &str) {
        let steps = self.steps.len();
        self.base = Some(Box::new(WorkBaseline { steps, ..self.base() }));
        self.stalls.push(seen.to_owned());
    }

    /// Returns the latest version, if it has not been reviewed yet.
    pub fn unreviewed(&self) -> Option<&ArtifactVersion> {
        let newest = self.current_versions().last()?;
        let reviewed = self
            .current_reviews()
            .last()
            .is_some_and(|review| review.version == newest.version);
        (!reviewed).then_some(newest)
    }

    /// Returns the path of the task's document, if it has one.
    pub fn path(&self) -> Option<&str> {
        let document = self.item.as_ref()?.document.as_ref()?;
        Some(document.path.as_str())
    }
}

impl JobState {
    /// Returns the task that delegated `task_id`, if any.
    pub fn parent_of(&self, task_id: TaskId) -> Option<TaskId> {
        self.node_of(task_id)?.1.parent()
    }

    /// Creates the state of a job before its first event.
    pub fn new(job_id: JobId) -> Self {
        Self {
            job_id,
            spec: None,
            status: JobStatus::Running,
            epoch: 0,
            plan: None,
            refused: Vec::new(),
            nodes: Vec::new(),
            tasks: JobTasks::default(),
            succeeded: 0,
            reused: 0,
            spent: Amount::ZERO,
            saved: Amount::ZERO,
            scores: Scores::default(),
            output: None,
            reason: None,
            detail: String::new(),
            receipts: BTreeMap::new(),
            beginning: None,
            set_aside: BTreeSet::new(),
            retry_due: false,
            owners: BTreeMap::new(),
            keeps_history: true,
            plan_version: 0,
            until: None,
            questions: Questions::default(),
            obstacle: None,
            provider: None,
            billing: Billing::default(),
            warnings: BTreeSet::new(),
            claims: WorkClaims::default(),
            calls: EffectLedger::default(),
            compensation: None,
            texts: BTreeMap::new(),
            workspace: WorkspaceState::default(),
            waits: Waits::default(),
            choices: Vec::new(),
            provenance: None,
            has_ended: false,
            shared: SharedArtifacts::default(),
            children: Children::default(),
            rows: RowsState::default(),
            prompts: PromptVersion::default(),
            warned: BTreeMap::new(),
            delegations: delegations::Delegations::default(),
            failures: failures::FailureIndex::default(),
        }
    }

    /// Like [`Self::new`], but for readers that only need progress: steps, versions, reviews and receipts are counted
    /// but not retained.
    pub fn without_history(job_id: JobId) -> Self {
        Self {
            keeps_history: false,
            ..Self::new(job_id)
        }
    }

    /// Returns a receipt, if it was recorded and is still retained.
    pub fn receipt(&self, receipt_id: ReceiptId) -> Option<&Receipt> {
        self.receipts.get(&receipt_id)?.receipt.as_deref()
    }

    /// Returns a task's plan node and the node's position.
    pub fn node_of(&self, task_id: TaskId) -> Option<(usize, &Arc<PlanNode>)> {
        let index = self.tasks.get(&task_id)?.node?;
        Some((index, self.plan.as_ref()?.nodes.get(index)?))
    }

    /// Returns the position of the node `name` in the plan.
    pub fn node_index(&self, name: &str) -> Option<usize> {
        self.plan.as_ref()?.nodes.iter().position(|node| node.id == name)
    }

    /// Returns the outputs of the successful tasks of the node at position `node`.
    pub fn outputs_of(&self, node: usize) -> Vec<Digest> {
        let tasks = self
            .nodes
            .get(node)
            .map_or_default(|state| state.tasks.as_slice());
        tasks
            .iter()
            .filter_map(|task_id| self.tasks.get(task_id)?.output)
            .collect()
    }

    /// Whether each attempt of this task counts against the budget's limit on agents.
    pub fn has_agent(&self, task_id: TaskId) -> bool {
        self.node_of(task_id).map_or_else(
            || task_id == TaskId::planning(self.job_id),
            |(_, node)| node.has_agent() && !node.is_relay(),
        )
    }

    /// Applies an event, and returns the positions of the tasks that it changed.
    pub fn apply(&mut self, event: &JobEvent) -> Vec<usize> {
        self.apply_to_delegations(event);
        let changed = self.apply_event(event);
        let mut failures = std::mem::take(&mut self.failures);
        failures.apply(self, event, &changed);
        self.failures = failures;
        changed
    }

    fn apply_event(&mut self, event: &JobEvent) -> Vec<usize> {
        self.calls.clear_changed();
        self.apply_to_warnings(event);
        if self.keeps_history {
            self.shared.apply(event);
        }
        if self.has_workspace() {
            self.apply_to_workspace(event);
        }
        match event {
            JobEvent::JobSubmitted { spec } => {
                self.scores.set_known_answers(spec);
                self.spec = Some(Arc::clone(spec));
            }
            JobEvent::LeadChanged { epoch, .. } => return self.change_lead(*epoch),
            JobEvent::PlanRefused { reasons, .. } => self.refused.push(reasons.clone()),
            JobEvent::PlanProposed { plan, .. } => return self.adopt_plan(plan),
            JobEvent::NodeExpanded { node, items } => return self.expand_map(node, items),
            JobEvent::NodeGrown { node, items } => return self.grow_map(node, items),
            JobEvent::NodeSkipped { node, detail } => return self.skip_node(node, detail),
            JobEvent::PlanPatched {
                patch,
                version,
                reason,
                ..
            } => return self.patch_plan(patch, *version, reason),
            JobEvent::KnowledgeCut {
                cut,
                inputs,
                documents,
            } => {
                self.beginning = Some(JobSeed {
                    cut: *cut,
                    inputs: *inputs,
                    documents: *documents,
                });
            }
            JobEvent::InputsChanged { paths } => self.set_aside.extend(paths.iter().cloned()),
            JobEvent::TextExtracted { version } if self.keeps_history => {
                let stored = StoredText {
                    version: version.version,
                    body: version.body,
                };
                self.texts.insert(version.artifact_id, stored);
            }
            JobEvent::WorkClaimed { task_id, name } => self.claims.grant(name, *task_id, &self.tasks),
            JobEvent::WaitStarted { wait } => self.waits.start(wait, &self.tasks),
            JobEvent::WaitEnded { task_id, outcome } => self.waits.end(*task_id, outcome, &self.tasks),
            JobEvent::ChildChanged { task_id, child } => return vec![self.update_child(*task_id, child)],
            JobEvent::CallRelayed { task_id, call } => self.relay_call(*task_id, call),
            JobEvent::RowSkipped { task_id } => return self.skip_task(*task_id).into_iter().collect(),
            JobEvent::RowsRetried { model } => self.retry_rows(model.as_ref()),
            JobEvent::PromptsSelected { version } => self.prompts = *version,
            JobEvent::ChoiceMade { choice } => self.record_choice(choice),
            JobEvent::ProvenanceRecorded { provenance } => self.provenance = Some(provenance.clone()),
            JobEvent::CallDecided { .. }
            | JobEvent::ApprovalAnswered { .. }
            | JobEvent::EffectPrepared { .. }
            | JobEvent::CallSettled { .. }
            | JobEvent::EffectReplayed { .. } => self.calls.apply(event),
            JobEvent::CompensationStarted { then, .. } => {
                self.compensation = Some(Box::new(Compensation {
                    then: DeferredEnd::clone(then),
                    tasks_before: self.tasks.len(),
                }));
            }
            // Reservations and limits are tracked in the lead's budget ledger.
            JobEvent::BudgetReserved { .. }
            | JobEvent::BudgetReleased { .. }
            | JobEvent::StepAsked { .. }
            | JobEvent::BudgetExhausted { .. }
            | JobEvent::BudgetToppedUp { .. }
            | JobEvent::TableRead { .. }
            | JobEvent::TaskWarned { .. } => {}
            event => {
                if !self.apply_run_end(event) {
                    return self.apply_to_task(event).into_iter().collect();
                }
            }
        }
        Vec::new()
    }

    /// Whether a task is waiting for a person, a subtask or other tasks.
    pub fn is_blocked(&self, task_id: TaskId) -> bool {
        let wait = self.waits.of(task_id, &self.tasks);
        self.calls.blocks(task_id)
            || self.awaits_relay(task_id)
            || wait.is_some_and(|wait| wait.outcome.is_none())
    }

    fn record_choice(&mut self, choice: &SubmissionChoice) {
        let spec = self.spec.as_ref().filter(|_| self.keeps_history);
        if let Some(receipt) = spec.and_then(|spec| choice.receipt(self.job_id, spec, self.choices.len())) {
            self.record_receipt(receipt.task_id, &receipt);
        }
        self.choices.push(choice.clone());
    }

    /// Returns the fork point, if the job is a fork.
    pub fn fork(&self) -> Option<ForkPoint> {
        self.provenance.as_ref()?.fork
    }

    /// Whether the job has a workspace.
    pub fn has_workspace(&self) -> bool {
        self.spec.as_ref().is_some_and(|spec| spec.workspace.is_some())
    }

    fn apply_to_workspace(&mut self, event: &JobEvent) {
        let workspace = &mut self.workspace;
        match event {
            JobEvent::WorkspaceChanged { version } if self.keeps_history || version.name == PATCH => {
                workspace.record_version(version);
                self.calls.record_workspace_edit(version.owner);
            }
            _ if !self.keeps_history => {}
            JobEvent::TaskStarted { task_id, .. } => {
                let parent = self.parent_of(*task_id);
                self.workspace.ensure_copy(*task_id, parent);
            }
            JobEvent::WorkspaceRebased { task_id, onto } => workspace.rebase(*task_id, *onto),
            JobEvent::TaskRetried {
                task_id,
                reason: Some(_),
                ..
            }
            | JobEvent::TaskEscalated { task_id, .. }
            | JobEvent::TaskSucceeded { task_id, .. } => workspace.discard_copy(*task_id),
            JobEvent::TaskReopened { task_id, .. } => {
                workspace.discard_copy(*task_id);
                workspace.outdate_patch();
            }
            _ => {}
        }
    }

    /// Verifies the state's invariants: steps have no gaps, and each node's counts match its tasks.
    pub fn check(&self) -> Result<(), String> {
        for (task_id, task) in self.tasks.iter() {
            let gap = task
                .steps
                .iter()
                .enumerate()
                .find(|(position, step)| step.seq as usize != *position);
            if let Some((position, _)) = gap {
                return Err(format!("{task_id} has a gap at step {position}"));
            }
        }
        for (position, node) in self.nodes.iter().enumerate() {
            let count = |wanted: fn(&TaskState) -> bool| {
                let tasks = node.tasks.iter().filter_map(|id| self.tasks.get(id));
                tasks.filter(|task| wanted(task)).count()
            };
            let counted = NodeState {
                tasks: node.tasks.clone(),
                expanded: node.expanded,
                running: count(|task| task.status == TaskStatus::Running),
                succeeded: count(|task| task.status == TaskStatus::Succeeded),
                skipped: count(|task| task.status == TaskStatus::Skipped),
                reused: count(|task| task.reused.is_some()),
                failed: count(|task| matches!(task.status, TaskStatus::Failed | TaskStatus::Cancelled)),
                outdated: count(|task| task.outdated),
                standing: node.standing,
                stale: node.stale,
            };
            if counted != *node {
                return Err(format!(
                    "node {position} records {node:?}, but its tasks add up to {counted:?}"
                ));
            }
        }
        Ok(())
    }

    /// Resets running tasks to pending, because a new lead starts every attempt again.
    fn change_lead(&mut self, epoch: u64) -> Vec<usize> {
        self.epoch = epoch;
        self.status = JobStatus::Running;
        self.reason = None;
        self.until = None;
        self.obstacle = None;
        self.provider = None;
        if !self.job_id.is_call() {
            self.detail.clear();
        }
        let mut stopped = Vec::new();
        for (position, (_, task)) in self.tasks.iter_mut().enumerate() {
            if task.status == TaskStatus::Running {
                task.status = TaskStatus::Pending;
                task.fallbacks.retain(|fallback| fallback.has_responded);
                stopped.push(position);
            }
        }
        for node in &mut self.nodes {
            node.running = 0;
        }
        stopped
    }

    fn apply_to_task(&mut self, event: &JobEvent) -> Option<usize> {
        match event {
            JobEvent::TaskStarted { task_id, attempt } => Some(self.start_task(*task_id, *attempt)),
            JobEvent::TaskParked { task_id } => self.park(*task_id),
            JobEvent::TaskResumed { task_id } => {
                let position = self.tasks.position(task_id)?;
                Some(self.mark_running(position, self.tasks[position].attempt))
            }
            JobEvent::StepRecorded { task_id, step } => {
                self.waits.remove_recorded(*task_id, step);
                Some(self.record_step(*task_id, step))
            }
            JobEvent::ResultSelected { task_id, selection } => {
                self.update_task(*task_id, |task| task.detail = Some(selection.why.as_str().into()))
            }
            JobEvent::StepLost { task_id, cost, .. } => Some(self.charge_lost_step(*task_id, *cost)),
            JobEvent::ModelFellBack {
                task_id,
                from,
                to,
                critic,
            } => self.fall_back(*task_id, from, to, *critic),
            JobEvent::ArtifactPosted { task_id, version } => {
                let position = self.tasks.position(task_id)?;
                self.owners.insert(version.artifact_id, position);
                let task = &mut self.tasks[position];
                task.has_posted = true;
                if self.keeps_history {
                    task.versions.push(Arc::clone(version));
                }
                Some(position)
            }
            JobEvent::ArtifactReviewed { task_id, review } => self.record_review(*task_id, review),
            JobEvent::TaskRetried {
                task_id,
                detail,
                reason: Some(_),
                ..
            } => {
                self.calls.close_task(*task_id);
                self.update_task(*task_id, |task| task.record_stall(detail))
            }
            JobEvent::TaskRetried { task_id, .. } => self.update_task(*task_id, |task| task.crashes += 1),
            JobEvent::SignalExposed { task_id, receipt } => self.record_receipt(*task_id, receipt),
            JobEvent::SignalsProposed { task_id, proposals } => {
                let receipt_id = self.tasks.get(task_id)?.worker_receipt(*task_id);
                if let Some(state) = self.receipts.get_mut(&receipt_id) {
                    state.proposals.clone_from(proposals);
                }
                None
            }
            JobEvent::SignalCredited { receipt_id, .. } => {
                self.mark_credited(*receipt_id);
                None
            }
            JobEvent::TaskReopened { task_id, item } => Some(self.reopen(*task_id, item.as_ref())),
            JobEvent::TaskEscalated { task_id, escalation } => {
                self.calls.close_task(*task_id);
                let position = self.tasks.position(task_id)?;
                let task = &mut self.tasks[position];
                let was_running = task.status == TaskStatus::Running;
                if task.escalate(escalation)
                    && was_running
                    && let Some(node) = task.node.and_then(|index| self.nodes.get_mut(index))
                {
                    node.running -= 1;
                }
                Some(position)
            }
            JobEvent::ModelChosen { task_id, model } => {
                self.update_task(*task_id, |task| task.model = Some(Box::new(model.clone())))
            }
            JobEvent::TaskDegraded { task_id, level } => {
                self.update_task(*task_id, |task| task.level = *level)
            }
            JobEvent::QuestionAsked { .. } | JobEvent::QuestionAnswered { .. } => {
                let task_id = self.questions.apply(event)?;
                self.tasks.position(&task_id)
            }
            event => self.apply_task_end(event),
        }
    }

    fn start_task(&mut self, task_id: TaskId, attempt: u32) -> usize {
        let position = self.tasks.position_or_insert(task_id);
        if self.has_agent(task_id) {
            let agent = Amount {
                agents: 1,
                ..Amount::ZERO
            };
            self.charge(task_id, agent);
        }
        self.mark_running(position, attempt)
    }

    fn park(&mut self, task_id: TaskId) -> Option<usize> {
        let position = self.tasks.position(&task_id)?;
        let task = &mut self.tasks[position];
        if task.status == TaskStatus::Running {
            task.status = TaskStatus::Pending;
            task.is_parked = true;
            if let Some(node) = task.node.and_then(|index| self.nodes.get_mut(index)) {
                node.running -= 1;
            }
        }
        Some(position)
    }

    fn mark_running(&mut self, position: usize, attempt: u32) -> usize {
        let task = &mut self.tasks[position];
        if !task.status.may_become(TaskStatus::Running) {
            return position;
        }
        task.attempt = attempt;
        task.is_parked = false;
        let was_running = std::mem::replace(&mut task.status, TaskStatus::Running) == TaskStatus::Running;
        if let Some(node) = task.node.and_then(|index| self.nodes.get_mut(index)) {
            node.running += usize::from(!was_running);
        }
        position
    }

    /// Charges `cost` to a task and to the job, and returns the task's position.
    fn charge(&mut self, task_id: TaskId, cost: Amount) -> usize {
        let position = self.tasks.position_or_insert(task_id);
        self.spent = self.spent.plus(cost);
        let task = &mut self.tasks[position];
        task.spent = task.spent.plus(cost);
        position
    }

    /// Records a review. If a task reviews an artifact that another task posted, the score goes to the posting task.
    fn record_review(&mut self, task_id: TaskId, review: &Review) -> Option<usize> {
        // A person's review acknowledges the writes so far, unless it is inherited from the forked job: that
        // person has not seen this fork's writes.
        if review.is_by_person() && review.artifact_id != Review::inherited_id(task_id) {
            self.calls.acknowledge();
        }
        if self.keeps_history
            && let Some(task) = self.tasks.get_mut(&task_id)
        {
            task.reviews.push(review.clone());
        }
        let owner = self.owners.get(&review.artifact_id).copied()?;
        if review.accepted() {
            let score = review.score_milli.and_then(|score| u16::try_from(score).ok());
            self.score_task(owner, score);
        }
        Some(owner)
    }

    fn record_receipt(&mut self, task_id: TaskId, receipt: &Receipt) -> Option<usize> {
        if self.keeps_history {
            let state = ReceiptState {
                task_id,
                receipt: Some(Box::new(receipt.clone())),
                proposals: Vec::new(),
                credited: false,
            };
            self.receipts.insert(receipt.receipt_id, state);
        }
        let position = self.tasks.position(&task_id)?;
        let task = &mut self.tasks[position];
        if receipt.receipt_id == task.worker_receipt(task_id) {
            task.arm = Some(receipt.arm);
        }
        if let Some(model) = &receipt.model {
            task.model = Some(Box::new(model.clone()));
        }
        Some(position)
    }

    fn update_task(&mut self, task_id: TaskId, change: impl FnOnce(&mut TaskState)) -> Option<usize> {
        let position = self.tasks.position(&task_id)?;
        change(&mut self.tasks[position]);
        Some(position)
    }

    fn mark_credited(&mut self, receipt_id: ReceiptId) {
        let Some(state) = self.receipts.get_mut(&receipt_id) else {
            return;
        };
        state.credited = true;
        state.proposals = Vec::new();
        let task = self.tasks.get(&state.task_id);
        // Drop the receipts of finished tasks, so that memory does not grow with their text. A task that may
        // be retried keeps its receipt, so that it is shown the same signals again.
        let is_done = |task: &TaskState| match task.status {
            _ if task.is_refused(state.task_id, receipt_id) => true,
            TaskStatus::Succeeded => task.item.is_some() || task.node.is_none(),
            status => status.is_terminal() && task.item.is_none(),
        };
        if task.is_some_and(is_done) {
            state.receipt = None;
        }
    }
}

impl JobState {
    /// Applies an event that ends a run of the job. Returns `false` for any other event.
    pub(super) fn apply_run_end(&mut self, event: &JobEvent) -> bool {
        let (status, reason, detail) = match event {
            JobEvent::JobPaused { reason, detail, .. } => (JobStatus::Paused, Some(*reason), detail.as_str()),
            JobEvent::JobSucceeded { .. } => (JobStatus::Succeeded, None, ""),
            JobEvent::JobFailed { reason, detail, .. } => (JobStatus::Failed, Some(*reason), detail.as_str()),
            JobEvent::JobCancelled { .. } => (JobStatus::Cancelled, Some(ReasonCode::Cancelled), ""),
            _ => return false,
        };
        let (output, wall_ms) = match event {
            JobEvent::JobPaused { partial, wall_ms, .. } => (*partial, *wall_ms),
            JobEvent::JobSucceeded { output, wall_ms } => (*output, *wall_ms),
            JobEvent::JobFailed { wall_ms, .. } | JobEvent::JobCancelled { wall_ms } => (None, *wall_ms),
            _ => (None, 0),
        };
        if status.is_terminal() {
            self.compensation = None;
            self.has_ended = true;
        }
        self.retry_due |= status == JobStatus::Paused && reason.is_some_and(ReasonCode::ends_partial);
        self.status = status;
        self.reason = reason;
        self.output = output;
        (self.until, self.obstacle, self.provider) = match event {
            JobEvent::JobPaused {
                until,
                obstacle,
                provider,
                ..
            } => (*until, obstacle.clone(), provider.clone()),
            _ => (None, None, None),
        };
        // A model endpoint call is cancelled in cases where an ordinary job would stay paused. Keep the cause
        // from the pause's detail, but drop the advice on resuming.
        if status == JobStatus::Cancelled && self.job_id.is_call() {
            let advice = ["; the job resumes", ": the job stays"].map(|start| self.detail.find(start));
            self.detail
                .truncate(advice.into_iter().flatten().min().unwrap_or(usize::MAX));
        } else {
            detail.clone_into(&mut self.detail);
        }
        self.spent = self.spent.plus(Amount {
            wall_ms,
            ..Amount::ZERO
        });
        true
    }

    /// Applies an event that ends a task. The first such event wins, until the task is reopened.
    pub(super) fn apply_task_end(&mut self, event: &JobEvent) -> Option<usize> {
        match event {
            JobEvent::TaskSucceeded {
                task_id,
                output,
                reused,
                ..
            } => {
                let position = self.tasks.position_or_insert(*task_id);
                self.end_task(position, TaskStatus::Succeeded)?;
                self.tasks[position].output = *output;
                if let Some(reuse) = reused {
                    self.record_reuse(position, reuse);
                }
                self.propagate_new_output(position);
                Some(position)
            }
            JobEvent::TaskFailed {
                task_id,
                reason,
                detail,
            } => {
                let position = self.tasks.position_or_insert(*task_id);
                self.end_task(position, TaskStatus::Failed)?;
                let task = &mut self.tasks[position];
                task.reason = Some(*reason);
                task.detail = (!detail.is_empty()).then(|| detail.as_str().into());
                self.score_task(position, reason.judges_work().then_some(0));
                Some(position)
            }
            JobEvent::TaskCancelled { task_id, reason } => {
                let position = self.tasks.position_or_insert(*task_id);
                self.end_task(position, TaskStatus::Cancelled)?;
                self.tasks[position].reason = Some(*reason);
                Some(position)
            }
            // The callers handle all other events.
            _ => None,
        }
    }

    /// Ends a task. Returns `None` if it has already ended.
    pub(super) fn end_task(&mut self, position: usize, status: TaskStatus) -> Option<usize> {
        let task = &mut self.tasks[position];
        if !task.status.may_become(status) {
            return None;
        }
        let was_running = std::mem::replace(&mut task.status, status) == TaskStatus::Running;
        let succeeded = status == TaskStatus::Succeeded;
        self.succeeded += usize::from(succeeded);
        if let Some(node) = task.node.and_then(|index| self.nodes.get_mut(index)) {
            node.running -= usize::from(was_running);
            node.succeeded += usize::from(succeeded);
            node.skipped += usize::from(status == TaskStatus::Skipped);
            node.failed += usize::from(matches!(status, TaskStatus::Failed | TaskStatus::Cancelled));
        }
        self.calls.close_task(self.tasks.id_at(position));
        Some(position)
    }

    fn record_reuse(&mut self, position: usize, reuse: &Reuse) {
        let task = &mut self.tasks[position];
        task.reused = Some(Box::new(reuse.clone()));
        self.reused += 1;
        self.saved = self.saved.plus(reuse.saved);
        if let Some(node) = task.node.and_then(|index| self.nodes.get_mut(index)) {
            node.reused += 1;
        }
        if let Some(score) = reuse.score {
            self.inherit_score(position, score);
        }
    }

    /// Resets a task to pending and removes it from the counts of finished tasks. Returns its previous
    /// output.
    pub(super) fn reset_task(&mut self, position: usize) -> Option<Digest> {
        self.score_task(position, None);
        self.calls.close_task(self.tasks.id_at(position));
        let task = &mut self.tasks[position];
        task.is_parked = false;
        let before = std::mem::replace(&mut task.status, TaskStatus::Pending);
        let reused = task.reused.take();
        task.crashes = 0;
        task.reason = None;
        task.detail = None;
        task.stalls.clear();
        let output = task.output.take();
        let succeeded = before == TaskStatus::Succeeded;
        self.succeeded -= usize::from(succeeded);
        if let Some(reuse) = &reused {
            self.reused -= 1;
            self.saved = self.saved.minus(reuse.saved);
        }
        if let Some(node) = task.node.and_then(|index| self.nodes.get_mut(index)) {
            node.running -= usize::from(before == TaskStatus::Running);
            node.succeeded -= usize::from(succeeded);
            node.reused -= usize::from(reused.is_some());
            node.skipped -= usize::from(before == TaskStatus::Skipped);
            node.failed -= usize::from(matches!(before, TaskStatus::Failed | TaskStatus::Cancelled));
        }
        output
    }
}

impl JobState {
    /// Replaces a task's score. A task that has no document and has posted no version gets no score.
    pub(super) fn score_task(&mut self, position: usize, score_milli: Option<u16>) {
        let task = &self.tasks[position];
        let is_judged = task.has_posted || task.path().is_some();
        let score = score_milli.filter(|_| is_judged).map(|score_milli| TaskScore {
            score_milli,
            class: self.scores.evidence_class(task.path()),
            arm: task.arm,
        });
        self.set_score(position, score);
    }

    /// Gives a task the score of the work that it reuses. The task gets no score if the evidence classes differ, for example
    /// because the score came from known answers that this job lacks.
    pub(super) fn inherit_score(&mut self, position: usize, score: TaskScore) {
        let class = self.scores.evidence_class(self.tasks[position].path());
        self.set_score(position, Some(score).filter(|score| score.class == class));
    }

    fn set_score(&mut self, position: usize, score: Option<TaskScore>) {
        let earlier = std::mem::replace(&mut self.tasks[position].score, score);
        if let Some(earlier) = &earlier {
            self.scores.total_mut(earlier.class).remove(earlier);
        }
        if let Some(score) = &score {
            self.scores.total_mut(score.class).add(score);
        }
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    APPLY_NODE as APPLYING, JobSeed as Beginning, JobTasks as Tasks, PLANNING_NODE as PLANNING,
    PlanNodeStatus as NodeStanding, QuestionState as Question, UNDO_NODE as UNDOING, WorkBaseline as Base,
    WorkClaims as Claims,
};

#[cfg(test)]
mod tests;
