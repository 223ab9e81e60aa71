//! The protocol between a parent and a child job: the parent's orders, and the reports that it derives from the child's
//! journal.
//!
//! An order describes a desired state rather than an action, so late or duplicate delivery is harmless.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, TaskId, ToolCallId};
use anthill_contracts::job::artifact::{ArtifactVersion, Review};
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::budget::{Amount, BudgetLimits, Dimension};
use anthill_contracts::job::child::{ChildUsage, ParentTask, RelayedCall};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::failures::FailureSummary;
use anthill_contracts::job::plan::{Plan, PlanNode};
use anthill_contracts::job::prompts::TaskWarning;
use anthill_contracts::job::provenance::{ForkPoint, Provenance};
use anthill_contracts::job::shape::NodePurpose;
use anthill_contracts::job::spec::{JobSpec, OmittedFlag, Shape};
use anthill_contracts::job::step::StepKind;
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::job::wait::{DELEGATE, WaitRequest};
use anthill_contracts::ports::store::JobStatus;
use anthill_contracts::trace::JobTrace;
use serde::{Deserialize, Serialize};

use crate::lead::budgeted_job::BudgetedJob;
use crate::lead::machine::effects::inheritance::Inheritance;
use crate::lead::machine::inputs::batches;
use crate::lead::machine::lifecycle::StopMode;
use crate::lead::machine::plan::parts::{PARTS_AUTHOR, lineage};
use crate::lead::machine::tasks::assignment::author_role;

/// The desired state of one run of a child job.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ChildOrder {
    /// The parent's task that the child runs.
    pub task_id: TaskId,
    pub job_id: JobId,
    /// The sequence number of the child's last frame before this run.
    pub after: u64,
    /// The events of the child's first frame. Empty if that frame is known to exist.
    pub opening: Vec<JobEvent>,
    /// The child's budget limits. The wall time limit applies only to this run. `None` cancels the child.
    pub limits: Option<BudgetLimits>,
    /// Whether the child must finish its model calls and pause.
    pub pauses: bool,
    /// The outcomes of the child's relayed calls.
    pub answers: Vec<RelayedAnswer>,
}

impl ChildOrder {
    /// Whether the run that this order requests is unfinished, including if it has not started. `seq` is the child's last
    /// journal frame, and `status` and `reason` are its current state.
    pub fn is_run_open(&self, seq: u64, status: JobStatus, reason: Option<ReasonCode>) -> bool {
        !status.is_terminal()
            && (self.limits.is_none()
                || seq <= self.after
                || status == JobStatus::Running
                || reason == Some(ReasonCode::Interrupted))
    }
}

/// The outcome of a call that a relay task made for a child.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayedAnswer {
    pub(crate) caller: TaskId,
    /// The call's ID in the child job.
    pub call_id: ToolCallId,
    pub(crate) output: Digest,
    pub(crate) has_effect: bool,
}

/// A child job's state according to its journal.
#[derive(Debug, Clone)]
pub struct ChildReport {
    pub(crate) task_id: TaskId,
    pub(crate) job_id: JobId,
    pub(crate) after: u64,
    pub(crate) seq: u64,
    /// The name of the node that runs the child, if known.
    pub node: Option<String>,
    pub(crate) usage: ChildUsage,
    pub(crate) warnings: Vec<TaskWarning>,
    /// The relayed calls that the child is waiting for, each with the ID of its caller's plan node.
    pub calls: Vec<(Arc<RelayedCall>, String)>,
    pub(crate) open_tasks: BTreeSet<TaskId>,
    pub(crate) stop: Option<ChildStop>,
}

/// The way in which a child's run ended.
#[derive(Debug, Clone)]
pub(crate) enum ChildStop {
    Succeeded {
        output: Option<Digest>,
        work: Option<(Arc<ArtifactVersion>, Option<Review>)>,
    },
    Failed(ReasonCode, String),
    /// All of the child's agents are waiting for the parent.
    WaitingForParent,
    Exhausted(Dimension),
    /// The child paused. `Some` means that the parent must pause too, in this mode. `None` means that the parent ordered the
    /// pause, or that its cause may have cleared.
    Paused(Option<StopMode>),
}

impl ChildReport {
    /// Builds a report for a child whose journal has `seq` frames. `is_recent` is true if this lead saw the child's run
    /// before it ended.
    pub fn new(order: &ChildOrder, child: &BudgetedJob, seq: u64, is_recent: bool) -> Self {
        let calls = child
            .waits
            .open(&child.tasks)
            .into_iter()
            .filter_map(|wait| match &wait.wanted {
                WaitRequest::Parent(call) => {
                    Some((Arc::clone(call), child.node_of(wait.task_id)?.1.id.clone()))
                }
                _ => None,
            });
        let open = child.tasks.iter().filter(|(_, task)| !task.status.is_terminal());
        Self {
            task_id: order.task_id,
            job_id: order.job_id,
            after: order.after,
            seq,
            node: None,
            usage: child_usage(child),
            warnings: child.task_warnings().collect(),
            calls: calls.collect(),
            open_tasks: open.map(|(task_id, _)| *task_id).collect(),
            stop: (!order.is_run_open(seq, child.status, child.reason)).then(|| child_stop(child, is_recent)),
        }
    }

    /// Whether the run has ended.
    pub const fn is_final(&self) -> bool {
        self.stop.is_some()
    }
}

fn child_usage(child: &BudgetedJob) -> ChildUsage {
    let mut failed_tools = BTreeMap::new();
    // A relay task reports its own failures.
    for step in child.tasks.values().flat_map(|task| &task.steps).filter(
        |step| !matches!(&step.kind, StepKind::Tool { tool, .. } if child.relayed_tools.contains(tool)),
    ) {
        if let (StepKind::Tool { tool, .. }, Some(failure)) = (
            &step.kind,
            step.details.as_ref().and_then(|details| details.failure.as_ref()),
        ) {
            failed_tools
                .entry(tool.clone())
                .or_insert_with(|| (0, failure.clone()))
                .0 += 1;
        }
    }
    let subtasks = |fits: fn(TaskStatus) -> bool| {
        child
            .tasks
            .values()
            .skip(if child.table().is_some() { usize::MAX } else { 1 })
            .filter(move |task| fits(task.status))
    };
    let failed = child
        .tasks
        .iter()
        .filter(|(task_id, task)| task.status == TaskStatus::Failed && child.parent_of(**task_id).is_some());
    for (_, task) in failed {
        let failure = FailureSummary::message(task.detail.as_deref().unwrap_or_default());
        failed_tools.entry(DELEGATE.to_owned()).or_insert((0, failure)).0 += 1;
    }
    ChildUsage {
        subtasks: (
            subtasks(|status| status != TaskStatus::Skipped).count() as u64,
            subtasks(|status| status == TaskStatus::Succeeded).count() as u64,
        ),
        spent: child.spent.minus(Amount {
            agents: 1,
            wall_ms: u64::MAX,
            ..child.relayed
        }),
        billing: child.billing,
        warnings: child.warnings.clone(),
        failed_tools,
        rows: child.table().map(|_| Box::new(child.batch_progress())),
    }
}

/// Returns the blocker with which a child pauses when its parent orders it to.
pub(crate) fn parent_pause_blocker() -> Blocker {
    Blocker::Other("its parent job has paused".to_owned())
}

fn child_stop(child: &BudgetedJob, is_recent: bool) -> ChildStop {
    let detail = child.detail.clone();
    match (child.status, child.reason.unwrap_or(ReasonCode::Defect)) {
        (JobStatus::Succeeded, _) => {
            let task = child.tasks.values().next().filter(|_| child.table().is_none());
            let work =
                task.and_then(|task| Some((Arc::clone(task.versions.last()?), task.reviews.last().cloned())));
            ChildStop::Succeeded {
                output: child.output,
                work,
            }
        }
        (JobStatus::Cancelled, reason) => ChildStop::Failed(reason, "its child job was cancelled".to_owned()),
        (JobStatus::Failed, reason) => ChildStop::Failed(reason, detail),
        (_, ReasonCode::Unanswered) => ChildStop::WaitingForParent,
        (_, ReasonCode::BudgetExhausted(dimension)) => ChildStop::Exhausted(dimension),
        _ if child.obstacle.as_deref() == Some(&parent_pause_blocker()) => ChildStop::Paused(None),
        (_, reason) => {
            let pause = StopMode::Pause {
                reason,
                detail,
                provider: child.provider.clone(),
            };
            ChildStop::Paused(is_recent.then(|| child.obstacle.clone().map_or(pause, StopMode::Blocked)))
        }
    }
}

/// Returns the events of a child job's first frame: the parent's spec, with this task as the whole plan.
pub(crate) fn initial_child_events(
    job: &BudgetedJob,
    task_id: TaskId,
    budget: BudgetLimits,
    inheritance: &Inheritance,
) -> Option<Vec<JobEvent>> {
    let (_, own) = job.node_of(task_id)?;
    let task = &job.tasks[&task_id];
    let node = PlanNode {
        role: own.role.clone(),
        instructions: own.instructions.clone(),
        review: own.review,
        budget: own.budget,
        optional: job.has_batches(),
        items: task.item.iter().map(|item| item.label.clone()).collect(),
        part: own.part.as_ref().map(|_| Box::new(NodePurpose::Assignment)),
        ..PlanNode::new(own.id.clone(), own.kind)
    };
    let plan = Plan {
        nodes: vec![Arc::new(node)],
        ..Plan::default()
    };
    let current = job.spec.as_deref()?;
    let spec = job.rows.first_pass.as_deref().unwrap_or(current);
    let mut spec = JobSpec {
        shape: Shape::Plan,
        plan: Some(plan.clone()),
        budget,
        trace: Some(JobTrace::new(job.job_id, spec.trace.as_ref()).task(task_id, task.base().times)),
        ..spec.clone()
    };
    spec.work.omits_steps = OmittedFlag::default();
    spec.work.omits_answer_limit = OmittedFlag::default();
    if job.has_batches() {
        batches::narrow_to_batch(&mut spec, job, task_id)?;
    }
    let above = lineage(job, task_id)
        .skip(1)
        .filter_map(|above| author_role(job, above).map(str::to_owned));
    let forked = inheritance
        .tasks
        .get(&task_id)
        .map(|theirs| JobId::child(*theirs, task.base().times));
    let provenance = Box::new(Provenance {
        trial: None,
        // If a fork's child has no counterpart in the forked job, point it at a nonexistent job, so that it does not
        // reuse other jobs' work either.
        fork: job.fork().map(|_| ForkPoint {
            parent: forked.unwrap_or_else(|| JobId::child(task_id, u32::MAX)),
            at: None,
        }),
        parent: Some(ParentTask {
            job_id: job.job_id,
            task_id,
            above: above.collect(),
        }),
        ..job.provenance.as_deref().cloned().unwrap_or_default()
    });
    let mut events = vec![
        JobEvent::JobSubmitted { spec: Arc::new(spec) },
        JobEvent::ProvenanceRecorded { provenance },
        JobEvent::PlanProposed {
            plan,
            author: PARTS_AUTHOR.to_owned(),
        },
    ];
    events.extend(job.prompts.to_event());
    events.extend(job.rows.first_pass.as_ref().map(|_| JobEvent::RowsRetried {
        model: Some(current.model.clone()),
    }));
    events.extend(
        task.item
            .clone()
            .filter(|_| !job.has_batches())
            .map(|item| JobEvent::NodeExpanded {
                node: own.id.clone(),
                items: vec![item],
            }),
    );
    Some(events)
}
