//! The data that an agent starts with, derived from the journaled state of its task.

use std::sync::Arc;

use anthill_actors::agent::{AgentKey, AgentKind};
use anthill_actors::planning::PlannerTask;
use anthill_actors::review::{CriticTask, ReviewSubject, WorkSource};
use anthill_actors::worker::{StoredCoverage, WorkerTask};
use anthill_bundle::roles::Roles;
use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ArtifactId, ModelName, ReceiptId, TaskId};
use anthill_contracts::job::artifact::ArtifactVersion;
use anthill_contracts::job::bundle::RoleSpec;
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::job::document::{SkipReason, SkippedFile};
use anthill_contracts::job::plan::{NodeKind, PlanNode};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::{JobState, ReceiptState};
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::knowledge::signal::worker_receipt;
use anthill_contracts::ports::tool::TaskProperties;

use crate::lead::machine::plan::parts::pinned_model;
use crate::lead::machine::teams::changes::outputs_for;

/// Everything needed to start an agent.
#[derive(Debug, Clone)]
pub struct AgentAssignment {
    pub key: AgentKey,
    /// The job's spec as this agent sees it. For a worker, it names the chosen model.
    pub spec: Arc<JobSpec>,
    /// The sequence number of the task's next step.
    pub next_seq: u32,
    /// The round of work and review, from 0. For a planner, the number of its rejected proposals.
    pub round: u32,
    /// Maximum number of times that rejected work may be revised.
    pub rounds_max: u32,
    /// Whether the agent's model is the fallback for another model.
    pub is_fallback: bool,
    /// Whether the agent's output limit must not be lowered.
    pub needs_full_limit: bool,
    /// Distinguishes the agent's requests from identical ones that must not share a cached response.
    pub sample: u64,
    /// The branch supervisors that the agent runs under, outermost first.
    pub branches: Vec<String>,
    /// The task's scope and attributes, used to match guards against its tool calls.
    pub setting: Arc<TaskProperties>,
    pub task: AgentTask,
}

/// The work assigned to an agent.
#[derive(Debug, Clone)]
pub enum AgentTask {
    /// Write a plan.
    Plan(Box<PlannerTask>),
    /// Produce a task's artifact.
    Work(Box<WorkerTask>),
    /// Review a version of an artifact.
    Review(Box<CriticTask>),
}

impl AgentTask {
    /// Returns the role whose work is produced or reviewed, or `None` for a planner.
    pub fn role(&self) -> Option<&str> {
        match self {
            Self::Plan(_) => None,
            Self::Work(task) => task.node.role.as_deref(),
            Self::Review(task) => Some(&task.subject.role),
        }
    }
}

/// Returns the ID of an agent's receipt. After an escalation, the new model's worker has a separate receipt.
pub(crate) fn agent_receipt_id(job: &JobState, key: AgentKey) -> ReceiptId {
    match key.kind {
        AgentKind::Worker => worker_receipt_id(job, key.task_id),
        AgentKind::Critic | AgentKind::Planner => ReceiptId::derive(key.task_id, key.kind.as_str()),
    }
}

/// Returns the receipt ID of a task's current worker.
pub(crate) fn worker_receipt_id(job: &JobState, task_id: TaskId) -> ReceiptId {
    let task = job.tasks.get(&task_id);
    worker_receipt(task_id, task.map_or(0, |task| task.refused_tiers.len()))
}

/// Returns the journaled state of an agent's receipt.
pub(crate) fn receipt_state(job: &JobState, key: AgentKey) -> Option<&ReceiptState> {
    // Avoid hashing an ID if the job has no receipts, as when no task calls a model.
    if job.receipts.is_empty() {
        return None;
    }
    job.receipts.get(&agent_receipt_id(job, key))
}

/// Returns the model chosen for a worker. In order of precedence: the model fixed by its plan node, the model in its receipt,
/// and the model that the task escalated to.
pub(crate) fn routed_model(job: &JobState, key: AgentKey) -> Option<&ModelName> {
    if job.rows.has_other_model {
        return None;
    }
    let receipt = receipt_state(job, key).and_then(|state| state.receipt.as_deref());
    let pinned = job.node_of(key.task_id).and_then(|(_, node)| pinned_model(node));
    let chosen = pinned.or_else(|| receipt?.model.as_ref());
    chosen.or_else(|| {
        let rejected = job.tasks.get(&key.task_id)?.refused_tiers.last();
        rejected.map(|rejected| &rejected.escalation.to)
    })
}

/// Returns a task's degradation level.
pub(crate) fn task_degradation(job: &JobState, task_id: TaskId) -> DegradationLevel {
    let task = job.tasks.get(&task_id);
    task.map_or(DegradationLevel::Usual, |task| task.level)
}

/// Returns the models that a worker may be routed to. At `DegradationLevel::SmallModels` or above, returns only the smallest.
pub(crate) fn routable_models<'a>(
    spec: &'a JobSpec,
    role: Option<&'a RoleSpec>,
    level: DegradationLevel,
) -> &'a [ModelName] {
    let models = spec.models_of(role);
    if level >= DegradationLevel::SmallModels {
        return models.get(..1).unwrap_or_default();
    }
    models
}

/// Returns the model that a worker uses at this degradation level if none was chosen.
pub(crate) fn default_model<'a>(
    spec: &'a JobSpec,
    role: Option<&'a RoleSpec>,
    level: DegradationLevel,
) -> &'a ModelName {
    match routable_models(spec, role, level) {
        [smallest] => smallest,
        _ => spec.default_model(role),
    }
}

/// Returns the index of the plan node whose work the `check` node at `index` verifies.
pub(crate) fn verified_node(job: &JobState, index: usize) -> Option<usize> {
    let plan = job.plan.as_ref()?;
    let node = plan.nodes.get(index)?;
    let deps = node.deps.iter().filter(|dep| !node.after.contains(dep));
    let mut indexes = deps.filter_map(|dep| job.node_index(dep));
    indexes.find(|dep| plan.nodes[*dep].has_agent())
}

/// Returns the role whose work a task's agents produce or review.
pub(crate) fn author_role(job: &JobState, task_id: TaskId) -> Option<&str> {
    let (index, node) = job.node_of(task_id)?;
    if node.kind != NodeKind::Check {
        return node.role.as_deref();
    }
    let plan = job.plan.as_ref()?;
    plan.nodes[verified_node(job, index)?].role.as_deref()
}

/// Returns the work that a `check` node verifies: the output of its dependency, whichever role produced it.
pub(crate) fn verified_subject(job: &JobState, index: usize, roles: &Roles) -> Option<ReviewSubject> {
    let dep = verified_node(job, index)?;
    let role = job.plan.as_ref()?.nodes[dep].role.as_ref()?;
    let contract = &roles.get(role)?.spec.output;
    let task_id = *job.nodes[dep].tasks.first()?;
    let task = job.tasks.get(&task_id)?;
    let output = task.output?;
    // A version merged from a proposal does not count as one of the task's own.
    let is_own = |version: &&Arc<ArtifactVersion>| version.body == output && version.change.is_none();
    let posted = task.versions.last().filter(is_own);
    Some(ReviewSubject {
        artifact_id: posted.map_or_else(
            || ArtifactId::derive(task_id, contract),
            |version| version.artifact_id,
        ),
        role: role.clone(),
        work: match posted {
            Some(version) => WorkSource::Posted(version.version),
            None => WorkSource::Reused(output, contract.clone()),
        },
        document: None,
    })
}

/// Returns the outputs that a node receives from its dependencies, including all changes made before that node.
pub(crate) fn input_digests(job: &JobState, node: &PlanNode) -> Vec<Digest> {
    let deps = node.deps.iter().filter_map(|dep| job.node_index(dep));
    let makers = deps.filter(|index| {
        let plan = job.plan.as_ref();
        plan.is_some_and(|plan| node.receives_output_of(&plan.nodes[*index]))
    });
    outputs_for(job, node, makers)
}

/// Returns which of the job's documents have been read so far. If the node `asking` is in a subplan, other subplans are
/// excluded, because they read the documents separately.
pub(crate) fn coverage(job: &JobState, asking: Option<&PlanNode>) -> StoredCoverage {
    let mut covered = StoredCoverage::default();
    let Some(plan) = job.plan.as_ref() else {
        return covered;
    };
    let asking = asking.filter(|node| node.within.is_some());
    let concerns = |node: &PlanNode| {
        asking.is_none_or(|asking| {
            let is_around = |subplan: &PlanNode| plan.subplans_around(asking).any(|own| own.id == subplan.id);
            plan.subplans_around(node).all(is_around)
        })
    };
    let concerned: Vec<bool> = plan.iter().map(concerns).collect();
    for (index, node) in plan.iter().enumerate() {
        if node.lists_inputs() && concerned[index] {
            covered.listing = job.outputs_of(index).first().copied();
        }
    }
    let tasks = job.tasks.values();
    for task in tasks.filter(|task| task.node.is_some_and(|index| concerned[index])) {
        let Some(document) = task.item.as_ref().and_then(|item| item.document.as_ref()) else {
            continue;
        };
        covered.digests.insert(document.path.clone(), document.digest);
        if matches!(task.status, TaskStatus::Pending | TaskStatus::Running) {
            covered.unread.push(document.path.clone());
        }
    }
    for (path, reason) in job.unread() {
        covered.failed.push(SkippedFile {
            path: path.to_owned(),
            reason: SkipReason::of_failure(reason),
        });
    }
    covered.changed.clone_from(&job.set_aside);
    covered.unread.sort();
    covered.unread.dedup();
    covered
}
