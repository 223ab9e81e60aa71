//! What an agent is started with: everything that the journal says of its task.

use std::sync::Arc;

use anthill_actors::agent::{AgentKey, AgentKind};
use anthill_actors::planning::PlannerTask;
use anthill_actors::review::{CriticTask, Subject, Work};
use anthill_actors::worker::{Covered, WorkerTask};
use anthill_bundle::roles::Roles;
use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ArtifactId, ModelName, ReceiptId, TaskId};
use anthill_contracts::job::artifact::ArtifactVersion;
use anthill_contracts::job::bundle::RoleSpec;
use anthill_contracts::job::document::{SkipReason, Skipped};
use anthill_contracts::job::level::Level;
use anthill_contracts::job::plan::{NodeKind, PlanNode};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::{JobState, ReceiptState};
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::knowledge::signal::worker_receipt;
use anthill_contracts::ports::tool::Setting;

use super::changes::outputs_for;
use super::parts::pinned_model;

/// An agent to start.
#[derive(Debug, Clone)]
pub struct AgentPlan {
    /// Which.
    pub key: AgentKey,
    /// The job as this agent sees it: a worker's names the model that was chosen for it.
    pub spec: Arc<JobSpec>,
    /// Number of the task's next step.
    pub next_seq: u32,
    /// The round of work and review, from 0; for a planner the number of its proposals that were refused.
    pub round: u32,
    /// How often work that was refused may be mended.
    pub rounds_max: u32,
    /// Whether its model is the fallback of another one.
    pub is_fallback: bool,
    /// Whether its output limit must not be lowered.
    pub needs_full_limit: bool,
    /// Tells its requests from equal ones that must not share a cached answer.
    pub sample: u64,
    /// The supervisors that it runs under, the outermost first.
    pub branches: Vec<String>,
    /// What its task is like, for the guards of its tool calls.
    pub setting: Arc<Setting>,
    /// What it has to do.
    pub task: AgentTask,
}

/// What an agent has to do.
#[derive(Debug, Clone)]
pub enum AgentTask {
    /// Write a plan.
    Plan(Box<PlannerTask>),
    /// Turn a task into an artifact.
    Work(Box<WorkerTask>),
    /// Review a version of one.
    Review(Box<CriticTask>),
}

impl AgentTask {
    /// The role whose work is done or reviewed; nothing for a plan.
    pub fn role(&self) -> Option<&str> {
        match self {
            Self::Plan(_) => None,
            Self::Work(task) => task.node.role.as_deref(),
            Self::Review(task) => Some(&task.subject.role),
        }
    }
}

/// The receipt of an agent. Each model that takes a task over is a worker of its own.
pub(super) fn receipt_of(job: &JobState, key: AgentKey) -> ReceiptId {
    match key.kind {
        AgentKind::Worker => worker_of(job, key.task_id),
        AgentKind::Critic | AgentKind::Planner => ReceiptId::derive(key.task_id, key.kind.as_str()),
    }
}

/// The receipt of a task's worker.
pub(super) fn worker_of(job: &JobState, task_id: TaskId) -> ReceiptId {
    let task = job.tasks.get(&task_id);
    worker_receipt(task_id, task.map_or(0, |task| task.refused_tiers.len()))
}

/// What is on record of an agent's receipt.
pub(super) fn receipt_state(job: &JobState, key: AgentKey) -> Option<&ReceiptState> {
    // An id is a hash, and a job whose tasks ask no model has no receipt to look for.
    if job.receipts.is_empty() {
        return None;
    }
    job.receipts.get(&receipt_of(job, key))
}

/// The model that the receipt of a worker names, or else the one that has taken its task over.
pub(super) fn routed(job: &JobState, key: AgentKey) -> Option<&ModelName> {
    if job.rows.has_other_model {
        return None;
    }
    let receipt = receipt_state(job, key).and_then(|state| state.receipt.as_deref());
    let pinned = job.node_of(key.task_id).and_then(|(_, node)| pinned_model(node));
    let chosen = pinned.or_else(|| receipt?.model.as_ref());
    chosen.or_else(|| {
        let refused = job.tasks.get(&key.task_id)?.refused_tiers.last();
        refused.map(|refused| &refused.escalation.to)
    })
}

/// With how much less than usual a task is worked on.
pub(super) fn level_of(job: &JobState, task_id: TaskId) -> Level {
    let task = job.tasks.get(&task_id);
    task.map_or(Level::Usual, |task| task.level)
}

/// The models between which a worker at this level is routed: the smallest one alone where it has less than usual.
pub(super) fn models_of<'a>(spec: &'a JobSpec, role: Option<&'a RoleSpec>, level: Level) -> &'a [ModelName] {
    let models = spec.models_of(role);
    if level >= Level::SmallModels {
        return models.get(..1).unwrap_or_default();
    }
    models
}

/// The model of a worker at this level for which none was chosen.
pub(super) fn usual_model<'a>(spec: &'a JobSpec, role: Option<&'a RoleSpec>, level: Level) -> &'a ModelName {
    match models_of(spec, role, level) {
        [smallest] => smallest,
        _ => spec.usual_model(role),
    }
}

/// The node whose work a `check` node checks again, by its position.
pub(super) fn verified_node(job: &JobState, index: usize) -> Option<usize> {
    let plan = job.plan.as_ref()?;
    let node = plan.nodes.get(index)?;
    let deps = node.deps.iter().filter(|dep| !node.after.contains(dep));
    let mut indexes = deps.filter_map(|dep| job.node_index(dep));
    indexes.find(|dep| plan.nodes[*dep].has_agent())
}

/// The role whose work the agents of a task make or review.
pub(super) fn author_of(job: &JobState, task_id: TaskId) -> Option<&str> {
    let (index, node) = job.node_of(task_id)?;
    if node.kind != NodeKind::Check {
        return node.role.as_deref();
    }
    let plan = job.plan.as_ref()?;
    plan.nodes[verified_node(job, index)?].role.as_deref()
}

/// The work that a `check` node checks again: its dependency's output, of any role.
pub(super) fn verified_subject(job: &JobState, index: usize, roles: &Roles) -> Option<Subject> {
    let dep = verified_node(job, index)?;
    let role = job.plan.as_ref()?.nodes[dep].role.as_ref()?;
    let contract = &roles.get(role)?.spec.output;
    let task_id = *job.nodes[dep].tasks.first()?;
    let task = job.tasks.get(&task_id)?;
    let output = task.output?;
    // What has come of a proposal is no version of its task.
    let is_own = |version: &&Arc<ArtifactVersion>| version.body == output && version.change.is_none();
    let posted = task.versions.last().filter(is_own);
    Some(Subject {
        artifact_id: posted.map_or_else(
            || ArtifactId::derive(task_id, contract),
            |version| version.artifact_id,
        ),
        role: role.clone(),
        work: match posted {
            Some(version) => Work::Posted(version.version),
            None => Work::Reused(output, contract.clone()),
        },
        document: None,
    })
}

/// Outputs of the agents that a node builds on, with all changes that were made before it.
pub(super) fn inputs(job: &JobState, node: &PlanNode) -> Vec<Digest> {
    let deps = node.deps.iter().filter_map(|dep| job.node_index(dep));
    let makers = deps.filter(|index| {
        let plan = job.plan.as_ref();
        plan.is_some_and(|plan| node.is_given(&plan.nodes[*index]))
    });
    outputs_for(job, node, makers)
}

/// What the job's tasks have covered of its documents so far, as far as it concerns a node: other subplans read for
/// themselves.
pub(super) fn covered(job: &JobState, asking: Option<&PlanNode>) -> Covered {
    let mut covered = Covered::default();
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
        covered.failed.push(Skipped {
            path: path.to_owned(),
            reason: SkipReason::of_failure(reason),
        });
    }
    covered.set_aside.clone_from(&job.set_aside);
    covered.unread.sort();
    covered.unread.dedup();
    covered
}
