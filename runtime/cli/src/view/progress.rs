//! Folds a job's frames into progress information: task counts per plan node, cost and recent events.

use std::collections::BTreeMap;

use anthill_api::team::{branch_prefix, in_tree_order};
use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, ModelName, TaskId};
use anthill_contracts::job::artifact::Review;
use anthill_contracts::job::budget::{Amount, Dimension};
use anthill_contracts::job::bundle::BundleRef;
use anthill_contracts::job::call::{ApprovalVerdict, CallCounts, CallState};
use anthill_contracts::job::event::{Frame, JobEvent, RenderedQuestion};
use anthill_contracts::job::failures::FailureSummary;
use anthill_contracts::job::plan::{Plan, PlanNode};
use anthill_contracts::job::protocol::without_exception;
use anthill_contracts::job::rows::ROWS_NODE;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::{JobState, NodeState};
use anthill_contracts::job::task::{ReasonCode, TaskStatus};

use crate::view::failures::ASSIGNMENT_CHARS_MAX;
use crate::view::{self, escape};
use crate::{bundles, display};

/// The maximum length of a call's detail in a line, in characters.
const DETAIL_CHARS_MAX: usize = 200;

/// The progress of a job, folded from its frames.
#[derive(Debug, Default)]
pub struct ProgressTracker {
    last_seq: u64,
    /// `None` until the first frame.
    state: Option<JobState>,
}

/// The header above the progress bars.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProgressHeader {
    pub job_id: JobId,
    pub name: String,
    /// The job's model, or the models among which routing chooses for its worker agents. Empty if only programs do the work.
    pub model: String,
}

/// The task counts of one plan node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeProgress {
    pub id: String,
    /// The number of tasks, which is unknown until a `map` node is expanded.
    pub total: Option<u64>,
    /// Includes reused tasks.
    pub succeeded: u64,
    /// Tasks whose work was reused from an earlier job.
    pub reused: u64,
    /// Tasks that ended without succeeding.
    pub failed: u64,
    pub running: u64,
    /// For a subtask: its assignment, its cost, its restarts, and the cluster node that runs it.
    pub details: Vec<String>,
}

impl NodeProgress {
    fn new(node: &PlanNode, state: &NodeState) -> Self {
        Self {
            id: node.id.clone(),
            total: state
                .expanded
                .then_some((state.tasks.len() - state.skipped) as u64),
            succeeded: state.succeeded as u64,
            reused: state.reused as u64,
            failed: state.failed as u64,
            running: state.running as u64,
            details: Vec::new(),
        }
    }

    fn add_subtask_details(&mut self, job: &JobState, task_id: TaskId) {
        let task = &job.tasks[&task_id];
        let assignment = job.node_of(task_id).and_then(|(_, node)| node.assignment());
        self.details
            .extend(assignment.map(|text| display::shorten(&text, ASSIGNMENT_CHARS_MAX)));
        self.details
            .extend((task.spent.usd_micro > 0).then(|| display::money(task.spent.usd_micro)));
        self.details.extend(
            (task.attempt > 1).then(|| display::count_with_noun(u64::from(task.attempt - 1), "restart")),
        );
        if let Some(child) = job.children.of.get(&task_id) {
            self.total = Some(1 + child.usage.subtasks.0);
            self.succeeded += child.usage.subtasks.1;
            self.details.extend(
                (!child.node.is_empty()).then(|| format!("on {}", display::sanitize_line(&child.node))),
            );
        }
    }

    fn five_percent_steps(&self) -> u64 {
        self.ended() * 20 / self.total.unwrap_or(1).max(1)
    }

    /// Returns the number of tasks that have succeeded or failed.
    pub const fn ended(&self) -> u64 {
        self.succeeded + self.failed
    }
}

/// An event that is worth a line of progress output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProgressNote {
    /// The job was durably recorded.
    Submitted(ProgressHeader),
    /// A new lead resumed the job.
    Resumed {
        job_id: JobId,
        epoch: u64,
    },
    Planned {
        /// The node IDs, in dependency order.
        nodes: Vec<String>,
        author: String,
    },
    /// A plan was rejected and returned to its author.
    PlanRefused {
        reasons: Vec<String>,
    },
    /// A `map` node's items became known.
    Expanded {
        node: String,
        items: u64,
    },
    Skipped {
        node: String,
        detail: String,
    },
    /// A planner changed the plan.
    Replanned {
        /// The IDs of the added nodes.
        nodes: Vec<String>,
        /// The failure that caused the change.
        reason: String,
    },
    /// A person invalidated a task's work.
    Invalidated {
        task: String,
        because: String,
    },
    /// A critic rejected a task's work.
    Rejected {
        task: String,
        /// The distinct reason codes of the violations.
        reasons: Vec<ReasonCode>,
        /// Whether this was the last round, so that the task fails or escalates instead of being revised.
        is_last: bool,
    },
    /// A larger model takes over a task, because checks rejected the previous model's work or it stalled.
    Escalated {
        task: String,
        /// The smaller model.
        from: ModelName,
        reason: ReasonCode,
    },
    /// An attempt crashed or stalled, and the task is retried.
    Retried {
        task: String,
        detail: String,
        /// The reason for a stall, or `None` after a crash.
        reason: Option<ReasonCode>,
    },
    /// A task asked a person a question.
    Asked {
        task: String,
        question: String,
        /// The outputs that the question refers to, by plan node.
        about: BTreeMap<String, String>,
    },
    Answered {
        task: String,
        answer: String,
        /// The person who answered, or `None` if the question timed out.
        by: Option<String>,
    },
    /// A call in the effect ledger was decided, answered or settled.
    Call {
        task: String,
        /// The call's state after the event.
        state: CallState,
        /// The tool's name and a description of the event.
        text: String,
    },
    /// The job started to undo its writes.
    Compensating,
    TaskEnded(TaskEnd),
    /// A budget limit was reached.
    Exhausted(Dimension),
    /// Describes how the job's table was read.
    Table(String),
    /// Another 5 % of the table's rows have been processed. Includes the job's cost so far.
    Rows(NodeProgress, Amount),
}

/// The outcome of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskEnd {
    pub task: String,
    /// How many tasks of this task's plan node have ended, and how many it has in total (if known).
    pub position: (u64, Option<u64>),
    pub status: TaskStatus,
    /// Whether the work was reused from an earlier job.
    pub reused: bool,
    /// The reason code, if the task did not succeed.
    pub reason: Option<ReasonCode>,
    /// A human-readable explanation, if the task did not succeed.
    pub detail: String,
    pub spent: Amount,
    /// The model chosen for the task, if the job routes between several.
    pub model: Option<ModelName>,
}

impl ProgressTracker {
    /// Returns the sequence number of the last applied frame.
    pub const fn last_seq(&self) -> u64 {
        self.last_seq
    }

    /// Returns the header, once the job's spec is known.
    pub fn title(&self) -> Option<ProgressHeader> {
        let state = self.state.as_ref()?;
        let spec = state.spec.as_ref()?;
        Some(ProgressHeader {
            job_id: state.job_id,
            name: spec.name.clone(),
            model: models_label(spec),
        })
    }

    /// Returns the digest of the job's `DocumentListing`, if a plan node has already listed the inputs.
    pub fn listing(&self) -> Option<Digest> {
        let state = self.state.as_ref()?;
        let node = state.plan.as_ref()?.iter().position(PlanNode::lists_inputs)?;
        state.outputs_of(node).pop()
    }

    /// Returns the progress of each plan node in tree order, or a single entry for a job over a table.
    pub fn nodes(&self) -> Vec<NodeProgress> {
        if let Some(rows) = self.rows() {
            return vec![rows];
        }
        let Some(state) = &self.state else {
            return Vec::new();
        };
        let nodes = state.plan.iter().flat_map(Plan::iter).zip(&state.nodes);
        let nodes = nodes.enumerate().filter(|(_, (node, _))| !node.is_relay());
        let nodes = in_tree_order(nodes, |(index, (node, _))| {
            (
                *index,
                node.parent().and_then(|parent| state.tasks.get(&parent)?.node),
            )
        });
        nodes
            .into_iter()
            .map(|(depth, (_, (node, tasks)))| {
                let mut progress = NodeProgress::new(node, tasks);
                if depth > 0 {
                    progress.id = branch_prefix(depth) + node.role.as_ref().unwrap_or(&node.id);
                    progress.add_subtask_details(state, tasks.tasks[0]);
                }
                progress
            })
            .collect()
    }

    /// Returns the progress of all rows, if the job has a table.
    pub(super) fn rows(&self) -> Option<NodeProgress> {
        let state = self.state.as_ref()?;
        let total = Some(state.table()?.rows());
        let counts = state.row_counts();
        Some(NodeProgress {
            id: ROWS_NODE.to_owned(),
            total,
            succeeded: counts.succeeded,
            reused: counts.reused,
            failed: counts.failed,
            running: 0,
            details: Vec::new(),
        })
    }

    pub fn spent(&self) -> Amount {
        self.state.as_ref().map_or(Amount::ZERO, |state| state.spent)
    }

    /// Returns the cost that reuse saved.
    pub fn saved(&self) -> Amount {
        self.state.as_ref().map_or(Amount::ZERO, |state| state.saved)
    }

    pub fn running(&self) -> usize {
        let nodes = self.state.iter().flat_map(|state| &state.nodes);
        nodes.map(|node| node.running).sum()
    }

    pub fn calls(&self) -> CallCounts {
        self.state.as_ref().map_or_default(|state| state.calls.counts())
    }

    /// Returns a task's display name, made from its plan node and its item.
    pub fn name_of(&self, task_id: TaskId) -> String {
        self.state
            .as_ref()
            .map_or_else(|| "plan".to_owned(), |state| task_display_name(state, task_id))
    }

    /// Applies a frame, and returns the `ProgressNote`s for its events.
    pub fn apply(&mut self, frame: &Frame) -> Vec<ProgressNote> {
        self.last_seq = frame.seq;
        let before = self.rows().map_or(0, |rows| rows.five_percent_steps());
        let state = self
            .state
            .get_or_insert_with(|| JobState::without_history(frame.job_id));
        let notes = frame.events.iter().enumerate().filter_map(|(place, event)| {
            let changed = state.apply(event);
            match event {
                // A duplicate end of the same task changes nothing.
                JobEvent::TaskSucceeded { task_id, .. }
                | JobEvent::TaskFailed { task_id, .. }
                | JobEvent::TaskCancelled { task_id, .. } => changed
                    .first()
                    .and_then(|_| task_end(state, *task_id))
                    .map(ProgressNote::TaskEnded),
                event => event_note(state, event, &frame.events[place + 1..]),
            }
        });
        let mut notes: Vec<ProgressNote> = notes.collect();
        if let Some(rows) = self.rows() {
            notes.retain(|note| match note {
                ProgressNote::TaskEnded(end) => {
                    end.status == TaskStatus::Failed && rows.failed <= FailureSummary::NAMED_MAX as u64
                }
                ProgressNote::Call { state, .. } => matches!(state, CallState::Waiting | CallState::InDoubt),
                ProgressNote::Expanded { .. }
                | ProgressNote::Rejected { .. }
                | ProgressNote::Escalated { .. }
                | ProgressNote::Replanned { .. } => false,
                _ => true,
            });
            if let Some(table) = frame.spec().and_then(|spec| spec.table()) {
                notes.extend(
                    super::rows::describe_table(table, frame.table_source())
                        .into_iter()
                        .map(ProgressNote::Table),
                );
            }
            notes
                .extend((rows.five_percent_steps() > before).then(|| ProgressNote::Rows(rows, self.spent())));
        }
        notes
    }
}

/// Returns the `ProgressNote`, if any, for an event that does not end a task. `next` holds the frame's later events.
fn event_note(state: &JobState, event: &JobEvent, next: &[JobEvent]) -> Option<ProgressNote> {
    let note = match event {
        JobEvent::JobSubmitted { spec } => ProgressNote::Submitted(ProgressHeader {
            job_id: state.job_id,
            name: spec.name.clone(),
            model: models_label(spec),
        }),
        JobEvent::LeadChanged { epoch, .. } if *epoch > 1 => ProgressNote::Resumed {
            job_id: state.job_id,
            epoch: *epoch,
        },
        JobEvent::PlanProposed { plan, author } => ProgressNote::Planned {
            nodes: in_dependency_order(plan),
            author: author.clone(),
        },
        JobEvent::PlanRefused { reasons, .. } => ProgressNote::PlanRefused {
            reasons: reasons.clone(),
        },
        JobEvent::NodeExpanded { node, items } | JobEvent::NodeGrown { node, items } => {
            ProgressNote::Expanded {
                node: node.clone(),
                items: items.len() as u64,
            }
        }
        JobEvent::BudgetExhausted { dimension, .. } => ProgressNote::Exhausted(*dimension),
        JobEvent::NodeSkipped { node, detail } => ProgressNote::Skipped {
            node: node.clone(),
            detail: detail.clone(),
        },
        JobEvent::PlanPatched { patch, .. } if patch.add.iter().any(|node| node.is_relay()) => return None,
        JobEvent::PlanPatched { patch, reason, .. } => ProgressNote::Replanned {
            nodes: patch.add.iter().map(|node| node.id.clone()).collect(),
            reason: reason.clone(),
        },
        JobEvent::ArtifactReviewed { task_id, review }
            if violation_reasons(review) == [ReasonCode::Invalidated] =>
        {
            ProgressNote::Invalidated {
                task: task_display_name(state, *task_id),
                because: review.violations[0].detail.clone(),
            }
        }
        JobEvent::ArtifactReviewed { task_id, review } if !review.accepted() => ProgressNote::Rejected {
            task: task_display_name(state, *task_id),
            reasons: violation_reasons(review),
            is_last: next.iter().any(|next| fails_or_escalates(next, *task_id)),
        },
        JobEvent::TaskEscalated { task_id, escalation } => ProgressNote::Escalated {
            task: task_display_name(state, *task_id),
            from: escalation.from.clone(),
            reason: escalation.reason,
        },
        JobEvent::TaskRetried {
            task_id,
            detail,
            reason,
            ..
        } => ProgressNote::Retried {
            task: task_display_name(state, *task_id),
            detail: detail.clone(),
            reason: *reason,
        },
        JobEvent::QuestionAsked { task_id, wording, .. } => {
            question_note(state, *task_id, wording.as_deref())?
        }
        JobEvent::QuestionAnswered { task_id, text, by } => ProgressNote::Answered {
            task: task_display_name(state, *task_id),
            answer: text.clone(),
            by: by.clone(),
        },
        JobEvent::CompensationStarted { .. } => ProgressNote::Compensating,
        _ => return call_note(state, event),
    };
    Some(note)
}

fn question_note(
    state: &JobState,
    task_id: TaskId,
    wording: Option<&RenderedQuestion>,
) -> Option<ProgressNote> {
    let (question, about) = match wording {
        Some(wording) => (wording.text.clone(), wording.about.clone()),
        None => (
            state.node_of(task_id)?.1.instructions.clone().unwrap_or_default(),
            BTreeMap::new(),
        ),
    };
    let task = task_display_name(state, task_id);
    Some(ProgressNote::Asked {
        task,
        question,
        about,
    })
}

/// Returns the `ProgressNote` for an effect ledger event. Returns `None` for an allowed call that has no outcome yet.
fn call_note(state: &JobState, event: &JobEvent) -> Option<ProgressNote> {
    let (call_id, answer) = match event {
        JobEvent::CallDecided { call, .. } => (call.call_id, None),
        JobEvent::CallSettled { call_id, .. } | JobEvent::EffectReplayed { call_id, .. } => (*call_id, None),
        JobEvent::ApprovalAnswered {
            call_id, by, verdict, ..
        } => (*call_id, Some((by, verdict))),
        _ => return None,
    };
    let entry = state.calls.get(call_id)?;
    let detail = match display::shorten(without_exception(&entry.detail), DETAIL_CHARS_MAX) {
        detail if detail.is_empty() => detail,
        detail => format!(" ({detail})"),
    };
    let what = match (answer, entry.state) {
        (Some((by, ApprovalVerdict::Approve)), _) => format!("approved by {by}"),
        (Some((by, ApprovalVerdict::Edit(_))), _) => format!("edited and approved by {by}"),
        (Some((by, ApprovalVerdict::Deny(_))), _) => format!("denied by {by}{detail}"),
        (None, CallState::Allowed | CallState::Prepared) => return None,
        (None, CallState::Replayed) => "not repeated; the recorded outcome is returned".to_owned(),
        (None, state) => format!("{}{detail}", view::call::state_label(state)),
    };
    Some(ProgressNote::Call {
        task: task_display_name(state, entry.task_id),
        state: entry.state,
        text: escape::line(&format!("`{}` {what}", entry.tool)),
    })
}

/// Whether `event` fails or escalates the task instead of requesting a revision. The lead records this
/// decision in the same frame as the review.
fn fails_or_escalates(event: &JobEvent, task: TaskId) -> bool {
    match event {
        JobEvent::TaskFailed { task_id, .. } | JobEvent::TaskEscalated { task_id, .. } => *task_id == task,
        _ => false,
    }
}

/// Returns the outcome of a task. Returns `None` if it has no plan node, or only relays a child job's tool calls.
fn task_end(state: &JobState, task_id: TaskId) -> Option<TaskEnd> {
    let task = state.tasks.get(&task_id)?;
    let (index, node) = state.node_of(task_id).filter(|(_, node)| !node.is_relay())?;
    let node = NodeProgress::new(node, &state.nodes[index]);
    Some(TaskEnd {
        task: task_display_name(state, task_id),
        position: (node.ended(), state.table().map_or(node.total, |_| Some(1))),
        status: task.status,
        reused: task.reused.is_some(),
        reason: task.reason,
        detail: task.detail.as_deref().unwrap_or_default().to_owned(),
        spent: Amount {
            agents: 0,
            ..task.spent
        },
        model: task.model.as_deref().cloned(),
    })
}

fn task_display_name(state: &JobState, task_id: TaskId) -> String {
    let Some((_, node)) = state.node_of(task_id) else {
        return if state.compensation.is_some() {
            "undo"
        } else {
            "plan"
        }
        .to_owned();
    };
    let item = state.tasks.get(&task_id).and_then(|task| task.item.as_ref());
    match item {
        Some(item) if state.table().is_some() => display::sanitize_line(&item.label).into_owned(),
        Some(item) => format!("{} {}", node.id, display::sanitize_line(&item.label)),
        None => super::failures::task_label(node),
    }
}

/// Returns the job's model, or the models among which routing chooses for its worker agents. Returns an empty string if
/// the job has a custom bundle and names no model. Programs must then be doing the work, because the built-in model
/// supports only the built-in bundle.
fn models_label(spec: &JobSpec) -> String {
    if spec.routing.is_on() {
        return display::join_with_or(&spec.routing.models);
    }
    let own = bundles::default_bundle().bundle().name.as_str();
    let is_own = spec.bundle.as_ref().and_then(BundleRef::name) == Some(own);
    if is_own || spec.model != ModelName::default() {
        return spec.model.to_string();
    }
    String::new()
}

/// Returns the distinct reason codes of a review's violations.
fn violation_reasons(review: &Review) -> Vec<ReasonCode> {
    let mut kinds: Vec<ReasonCode> = review
        .violations
        .iter()
        .map(|violation| violation.reason)
        .collect();
    kinds.sort_unstable();
    kinds.dedup();
    kinds
}

/// Returns the IDs of a plan's nodes, each after its dependencies.
pub(crate) fn in_dependency_order(plan: &Plan) -> Vec<String> {
    let mut left: Vec<_> = plan.iter().collect();
    let mut ordered = Vec::new();
    while !left.is_empty() {
        let next = left
            .iter()
            .position(|node| node.deps.iter().all(|dep| ordered.contains(dep)));
        ordered.push(left.remove(next.unwrap_or(0)).id.clone());
    }
    ordered
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{ProgressHeader as Title, ProgressNote as Note, ProgressTracker as Progress};

#[cfg(test)]
mod tests;
