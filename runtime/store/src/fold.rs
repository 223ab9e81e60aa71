//! Computes the rows of a job's projections by folding its journal.
//!
//! The projector, readers whose projection lags behind, and their tests all use this code, so a row means the same
//! whatever its source. [`JobState`] defines what an event means. This module determines which rows the event changes,
//! and emits append-only data (steps, versions, reviews, memos) through the [`ProjectionDelta`].

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeBounds;
use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ArtifactId, JobId, ModelName, StepId, TaskId, TenantId};
use anthill_contracts::job::artifact::{ArtifactVersion, Review};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::bundle::BundleRef;
use anthill_contracts::job::event::{Frame, JobEvent};
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::state::{APPLY_NODE, JobState, NodeState, PLANNING_NODE, TaskState, UNDO_NODE};
use anthill_contracts::job::step::StepRecord;
use anthill_contracts::job::table::chunk_warning;
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::{
    ArtifactRow, DailySpending, JobRow, JobStatus, Memo, ModelCosts, QuestionRow, StepRow, TaskRow,
};

use calls::CallMetadata;
use pending_replies::PendingReplies;

mod calls;
mod pending_replies;

/// The state that results from replaying one job's journal. The job's mutable rows are computed from it.
#[derive(Debug, Clone)]
pub struct JobFold {
    head: Digest,
    seq: u64,
    epoch: u64,
    state: JobState,
    submitted_at: Option<Timestamp>,
    updated_at: Timestamp,
    /// Start and end times, indexed by task position.
    times: Vec<TaskTimestamps>,
    steps: u64,
    /// Model costs per hour, keyed by the start of the hour.
    costs: BTreeMap<Timestamp, ModelCosts>,
    spending: Vec<DailySpending>,
    /// The model budget reserved for each step in flight. Once the step's request is sent, also holds the hour of sending.
    reservations: BTreeMap<StepId, (Amount, Option<Timestamp>)>,
    versions: HashMap<(ArtifactId, u32), VersionEntry>,
    /// One element for each ledger entry.
    calls: Vec<CallMetadata>,
    pending_replies: PendingReplies,
    /// A warning that a `map` node reads a table file in chunks instead of by row. Only the first such file
    /// is reported.
    chunk_warning: Option<String>,
}

#[derive(Debug, Clone, Copy, Default)]
struct TaskTimestamps {
    started: Option<Timestamp>,
    ended: Option<Timestamp>,
    attempt: Option<Timestamp>,
}

#[derive(Debug, Clone, Copy)]
struct VersionEntry {
    position: u64,
    reviews: u64,
}

/// The projection changes caused by one or more frames.
#[derive(Debug, Clone, Default)]
pub struct ProjectionDelta {
    /// Positions of tasks that are new or changed.
    pub tasks: BTreeSet<usize>,
    /// Positions of ledger entries that are new or changed.
    pub calls: BTreeSet<usize>,
    /// New steps with their positions.
    pub steps: Vec<(u64, StepRow)>,
    /// New artifact versions with their positions, without reviews.
    pub artifacts: Vec<(u64, ArtifactRow)>,
    pub reviews: Vec<ReviewEntry>,
    pub memos: Vec<MemoEntry>,
    /// Start times of the hours whose costs have changed.
    pub hours: BTreeSet<Timestamp>,
    /// Whether a plan was proposed or patched.
    pub has_new_plan: bool,
}

/// A review and its position in the projection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReviewEntry {
    /// Position of the reviewed artifact version.
    pub artifact: u64,
    /// Zero-based index of the review among those of the artifact version.
    pub number: u64,
    pub review: Review,
}

/// A memo and its lookup key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemoEntry {
    pub tenant: TenantId,
    pub key: Digest,
    /// When the task ended.
    pub at: Timestamp,
    pub memo: Memo,
}

impl JobFold {
    pub fn new(job_id: JobId) -> Self {
        Self {
            head: crate::journal::GENESIS,
            seq: 0,
            epoch: 0,
            state: JobState::without_history(job_id),
            submitted_at: None,
            updated_at: Timestamp::default(),
            times: Vec::new(),
            steps: 0,
            costs: BTreeMap::new(),
            spending: Vec::new(),
            reservations: BTreeMap::new(),
            versions: HashMap::new(),
            calls: Vec::new(),
            pending_replies: PendingReplies::default(),
            chunk_warning: None,
        }
    }

    /// Returns the sequence number of the last applied frame.
    pub const fn seq(&self) -> u64 {
        self.seq
    }

    /// Returns the hash of the last applied frame.
    pub const fn head(&self) -> Digest {
        self.head
    }

    /// Whether the job runs the rows of a table.
    pub fn is_table(&self) -> bool {
        self.state.table().is_some()
    }

    pub const fn status(&self) -> JobStatus {
        self.state.status
    }

    pub const fn task_count(&self) -> usize {
        self.state.tasks.len()
    }

    /// Returns `None` until the job has been submitted.
    pub fn tenant(&self) -> Option<&TenantId> {
        self.state.spec.as_ref().map(|spec| &spec.tenant)
    }

    /// Returns the model costs of the hours that start within `hours`.
    pub fn costs(&self, hours: impl RangeBounds<Timestamp>) -> ModelCosts {
        let costs = self.costs.range(hours);
        costs.fold(ModelCosts::default(), |sum, (_, costs)| sum.plus(*costs))
    }

    /// Returns the job's row, or `None` until the job has been submitted.
    pub fn job_row(&self) -> Option<JobRow> {
        let state = &self.state;
        let spec = self.state.spec.as_ref()?;
        let (tasks, tasks_succeeded) = state.task_counts();
        Some(JobRow {
            job_id: state.job_id,
            name: spec.name.clone(),
            tenant: spec.tenant.clone(),
            goal: spec.short_goal().to_owned(),
            status: state.status,
            reason: state.reason,
            detail: Some(state.detail.clone()).filter(|text| !text.is_empty()),
            submitted_at: self.submitted_at?,
            updated_at: self.updated_at,
            seq: self.seq,
            epoch: self.epoch,
            tasks,
            tasks_succeeded,
            tasks_reused: state.reused as u64,
            spent: state.spent,
            saved: state.saved,
            output: state.output,
            score: state.scores.of_job().cloned(),
            submitter: spec.submitter.clone(),
            until: state.until,
            bundle: spec.bundle.as_ref().and_then(BundleRef::name).map(str::to_owned),
            obstacle: state.obstacle.clone(),
            provider: state.provider.clone(),
            billing: state.billing,
            warnings: state
                .warnings
                .iter()
                .map(ToString::to_string)
                .chain(state.task_warning_lines())
                .chain(self.chunk_warning.clone())
                .chain(
                    spec.table()
                        .into_iter()
                        .flat_map(|table| table.layout.header.warnings.clone()),
                )
                .collect(),
            draft: spec.draft,
            effects: state.calls.counts(),
            provenance: state.provenance.clone(),
            trouble: state.failure_summary(),
            user: spec.end_user().cloned(),
            labels: spec.labels.clone(),
            conversation: spec.conversation.as_ref().map(|context| context.key.clone()),
            spending: Some(self.spending.clone()),
        })
    }

    /// Returns the plan, or an empty one if there is none yet.
    pub fn plan(&self) -> Plan {
        self.state.plan.clone().unwrap_or_default()
    }

    /// Returns the row of the task at `position`. Tasks are numbered in order of first appearance.
    pub fn task_row(&self, position: usize) -> TaskRow {
        let task_id = self.state.tasks.id_at(position);
        let task = &self.state.tasks[position];
        let times = self.times.get(position).copied().unwrap_or_default();
        TaskRow {
            task_id,
            node: self.node_name(task_id),
            label: task.item.as_ref().map(|item| item.label.clone()),
            status: task.status,
            attempt: task.attempt,
            reason: task.reason,
            detail: task.detail.as_deref().map(str::to_owned).or_else(|| {
                let is_answered_row = task.status == TaskStatus::Succeeded && self.state.table().is_some();
                is_answered_row.then(|| self.state.incomplete_reason(task_id))?
            }),
            spent: task.spent,
            reused: task.reused.as_deref().cloned(),
            output: task.output,
            started_at: times.started,
            ended_at: times.ended,
            model: self.task_model(task).cloned(),
            score: task.score,
            estimated: task.estimated,
            role: self.task_role(task_id),
            tiers: task.tiers(),
            question: self.question_row(task_id).map(Box::new),
            level: task.level,
            attempt_at: times.attempt,
            child: self.state.children.of.get(&task_id).cloned(),
            dropped: task
                .node
                .and_then(|node| self.state.nodes.get(node))
                .is_some_and(NodeState::is_dropped),
        }
    }

    /// Returns the model of a task's worker agent, if that model was chosen from a list or is a fallback.
    fn task_model<'a>(&'a self, task: &'a TaskState) -> Option<&'a ModelName> {
        let chosen = task.model.as_deref();
        let model = task.model_for(chosen.or_else(|| Some(&self.state.spec.as_ref()?.model))?, false);
        (chosen.is_some() || task.fell_back_to(model)).then_some(model)
    }

    fn question_row(&self, task_id: TaskId) -> Option<QuestionRow> {
        let asked = self.state.questions.get(task_id)?;
        let (_, node) = self.state.node_of(task_id)?;
        let (text, about) = match asked.wording.as_deref() {
            Some(wording) => (wording.text.clone(), wording.about.clone()),
            None => (node.instructions.clone().unwrap_or_default(), BTreeMap::new()),
        };
        Some(QuestionRow {
            text,
            about,
            choices: node.choices.clone(),
            until: asked.until,
            answer: asked.answer.clone(),
        })
    }

    pub fn task_rows(&self) -> Vec<TaskRow> {
        (0..self.task_count())
            .map(|position| self.task_row(position))
            .collect()
    }

    /// Applies the next frame, and adds its changes to `delta`.
    pub fn apply(&mut self, frame: Frame, delta: &mut ProjectionDelta) {
        assert_eq!(frame.seq, self.seq + 1, "a journal is folded frame by frame");
        self.seq = frame.seq;
        self.head = frame.hash;
        self.epoch = frame.epoch;
        self.updated_at = frame.at;
        for event in frame.events {
            let changed = self.state.apply(&event);
            let is_start = matches!(event, JobEvent::TaskStarted { .. });
            for position in &changed {
                self.update_times(*position, frame.at);
                if is_start && let Some(times) = self.times.get_mut(*position) {
                    times.attempt = Some(frame.at);
                }
            }
            self.update_calls(frame.at, delta);
            self.emit_rows(event, frame.at, changed.first().copied(), delta);
            delta.tasks.extend(changed);
        }
    }

    /// Returns the name of the plan node under which a task is listed. Tasks for planning, applying a patch
    /// and compensation have no node, and get a fixed name.
    fn node_name(&self, task_id: TaskId) -> String {
        match self.state.node_of(task_id) {
            Some((_, node)) => node.id.clone(),
            None if task_id == TaskId::planning(self.state.job_id) => PLANNING_NODE.to_owned(),
            None if self.state.workspace.is_applying(self.state.job_id, task_id) => APPLY_NODE.to_owned(),
            None => UNDO_NODE.to_owned(),
        }
    }

    fn update_times(&mut self, position: usize, at: Timestamp) {
        let status = self.state.tasks[position].status;
        if position >= self.times.len() {
            if status == TaskStatus::Pending {
                return;
            }
            self.times.resize(position + 1, TaskTimestamps::default());
        }
        let times = &mut self.times[position];
        match status {
            // The task was reopened. Reset its times, so that the gap does not count as work.
            TaskStatus::Pending if times.ended.is_some() => *times = TaskTimestamps::default(),
            TaskStatus::Pending => {}
            TaskStatus::Running => {
                times.started.get_or_insert(at);
            }
            TaskStatus::Succeeded | TaskStatus::Failed | TaskStatus::Cancelled | TaskStatus::Skipped => {
                times.ended.get_or_insert(at);
            }
        }
    }

    /// Adds an event's append-only rows to `delta`, and updates the costs. `changed` is the position of the task that
    /// the event changed, if any.
    fn emit_rows(
        &mut self,
        event: JobEvent,
        at: Timestamp,
        changed: Option<usize>,
        delta: &mut ProjectionDelta,
    ) {
        match event {
            JobEvent::JobSubmitted { .. } => {
                self.submitted_at.get_or_insert(at);
            }
            JobEvent::PlanProposed { .. } | JobEvent::PlanPatched { .. } => delta.has_new_plan = true,
            JobEvent::BudgetReserved { step_id, amount, .. } => {
                self.release_reservation(step_id, delta);
                self.reservations.insert(step_id, (amount.model_usage(), None));
            }
            JobEvent::NodeExpanded { items, .. } if self.chunk_warning.is_none() => {
                let is_brief = self
                    .state
                    .spec
                    .as_ref()
                    .and_then(|spec| spec.bundle.as_ref()?.name())
                    .is_none_or(|name| name == "brief");
                self.chunk_warning = items
                    .iter()
                    .filter_map(|item| item.document.as_ref())
                    .filter(|chunk| !is_brief || chunk.start > 0)
                    .find_map(|chunk| chunk_warning(&chunk.path));
            }
            JobEvent::StepAsked { step_id, .. } => self.mark_request_sent(step_id, at, delta),
            JobEvent::BudgetReleased { step_id, .. } => self.release_reservation(step_id, delta),
            // The reservation stays charged as an unknown cost. Mark the request as sent, which older
            // versions did not journal.
            JobEvent::StepLost { step_id, .. } => {
                self.mark_request_sent(step_id, at, delta);
                if let Some((amount, asked)) = self.reservations.remove(&step_id) {
                    DailySpending::add_to(&mut self.spending, asked.unwrap_or(at), None, amount);
                }
            }
            JobEvent::StepRecorded { task_id, step } => {
                let details = step.details.as_deref();
                let entry = |key: Digest, id: [u8; 16]| self.answer_cache_entry(&step, key, id, at);
                let names = details.into_iter().flat_map(|details| &details.names);
                delta
                    .memos
                    .extend(names.filter_map(|name| entry(*name, *name.as_bytes().first_chunk()?)));
                let answer = details.and_then(|details| entry(details.cache_key?, *step.step_id.as_bytes()));
                delta
                    .memos
                    .extend(self.pending_replies.on_step(task_id, &step, answer));
                self.record_step(task_id, step, at, delta);
            }
            JobEvent::ArtifactPosted { version, .. }
            | JobEvent::TextExtracted { version }
            | JobEvent::WorkspaceChanged { version }
            | JobEvent::SharedArtifactChanged { version, .. } => {
                self.record_artifact(version, at, delta);
            }
            JobEvent::ArtifactReviewed { review, .. } => self.record_review(review, delta),
            JobEvent::TaskFailed { task_id, .. }
            | JobEvent::TaskRetried {
                task_id,
                reason: Some(_),
                ..
            } => drop(self.pending_replies.take(task_id)),
            JobEvent::TaskSucceeded { task_id, memo, .. } => {
                delta.memos.extend(self.pending_replies.take(task_id));
                delta.memos.extend(
                    changed
                        .zip(memo)
                        .and_then(|(position, key)| self.task_memo(position, key, at)),
                );
            }
            _ => {}
        }
    }

    fn record_step(&mut self, task_id: TaskId, step: StepRecord, at: Timestamp, delta: &mut ProjectionDelta) {
        let at_bound = step.billing().at_bound;
        DailySpending::add_to(&mut self.spending, at, Some(&step.kind), step.cost);
        let row = StepRow {
            task_id,
            step_id: step.step_id,
            seq: step.seq,
            kind: step.kind,
            cost: step.cost,
            request: step.request,
            answer: step.answer,
            at,
            details: step.details,
        };
        delta.steps.push((self.steps, row));
        self.steps += 1;
        self.release_reservation(step.step_id, delta);
        let cost = step.cost.model_usage();
        if !cost.is_zero() {
            let hour = at.start_of_hour();
            let costs = self.costs.entry(hour).or_default();
            costs.known = costs.known.plus(cost.minus(at_bound));
            costs.unknown = costs.unknown.plus(at_bound);
            delta.hours.insert(hour);
        }
    }

    /// Counts a step's reservation as an unknown cost once its request is sent, because nothing else records the cost
    /// if the process dies.
    fn mark_request_sent(&mut self, step_id: StepId, at: Timestamp, delta: &mut ProjectionDelta) {
        if let Some((amount, asked @ None)) = self.reservations.get_mut(&step_id) {
            let hour = at.start_of_hour();
            *asked = Some(hour);
            let costs = self.costs.entry(hour).or_default();
            costs.unknown = costs.unknown.plus(*amount);
            delta.hours.insert(hour);
        }
    }

    fn release_reservation(&mut self, step_id: StepId, delta: &mut ProjectionDelta) {
        if let Some((amount, Some(hour))) = self.reservations.remove(&step_id) {
            let costs = self.costs.entry(hour).or_default();
            costs.unknown = costs.unknown.minus(amount);
            delta.hours.insert(hour);
        }
    }

    fn record_artifact(&mut self, version: Arc<ArtifactVersion>, at: Timestamp, delta: &mut ProjectionDelta) {
        let position = self.versions.len() as u64;
        let key = (version.artifact_id, version.version);
        if self.versions.contains_key(&key) {
            return;
        }
        self.versions.insert(key, VersionEntry { position, reviews: 0 });
        let row = ArtifactRow {
            version,
            reviews: Vec::new(),
            at,
        };
        delta.artifacts.push((position, row));
    }

    fn record_review(&mut self, review: Review, delta: &mut ProjectionDelta) {
        let Some(entry) = self.versions.get_mut(&(review.artifact_id, review.version)) else {
            return;
        };
        delta.reviews.push(ReviewEntry {
            artifact: entry.position,
            number: entry.reviews,
            review,
        });
        entry.reviews += 1;
    }

    /// Builds the cache entry for a model's response. The entry stores `id` instead of the task ID, because one task has
    /// many such entries.
    fn answer_cache_entry(
        &self,
        step: &StepRecord,
        key: Digest,
        id: [u8; 16],
        at: Timestamp,
    ) -> Option<MemoEntry> {
        Some(MemoEntry {
            key,
            tenant: self.state.spec.as_ref()?.tenant.clone(),
            at,
            memo: Memo {
                job_id: self.state.job_id,
                task_id: TaskId::from_bytes(id),
                output: step.answer,
                cost: step.cost,
                score: None,
            },
        })
    }

    /// Builds the memo through which a later job can reuse a finished task.
    fn task_memo(&self, position: usize, key: Digest, at: Timestamp) -> Option<MemoEntry> {
        let task = &self.state.tasks[position];
        let spec = self.state.spec.as_ref()?;
        let memo = Memo {
            job_id: self.state.job_id,
            task_id: self.state.tasks.id_at(position),
            output: task.output?,
            // For reused work, the memo has the cost of the original run.
            cost: task.reused.as_ref().map_or(task.spent, |reuse| reuse.saved),
            score: task.score,
        };
        Some(MemoEntry {
            tenant: spec.tenant.clone(),
            key,
            at,
            memo,
        })
    }
}

/// Attaches the reviews that a fold emitted to their artifact versions.
pub fn join_reviews(artifacts: Vec<(u64, ArtifactRow)>, reviews: Vec<ReviewEntry>) -> Vec<ArtifactRow> {
    let mut of: HashMap<u64, Vec<ReviewEntry>> = HashMap::new();
    for entry in reviews {
        of.entry(entry.artifact).or_default().push(entry);
    }
    let join = |(position, mut row): (u64, ArtifactRow)| {
        let mut entries = of.remove(&position).unwrap_or_default();
        entries.sort_by_key(|entry| entry.number);
        row.reviews = entries.into_iter().map(|entry| entry.review).collect();
        row
    };
    artifacts.into_iter().map(join).collect()
}

#[cfg(test)]
mod tests;
