//! What people want to know of a job while it runs: how far each node is, what runs, what it cost, and what just happened.

use std::collections::BTreeMap;

use anthill_api::team::{branch, in_tree_order};
use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, ModelName, TaskId};
use anthill_contracts::job::artifact::Review;
use anthill_contracts::job::budget::{Amount, Dimension};
use anthill_contracts::job::bundle::BundleRef;
use anthill_contracts::job::call::{CallCounts, CallState, Verdict};
use anthill_contracts::job::event::{Frame, JobEvent, Wording};
use anthill_contracts::job::plan::{Plan, PlanNode};
use anthill_contracts::job::rows::ROWS_NODE;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::{JobState, NodeState};
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::job::trouble::Trouble;

use crate::view::trouble::ASSIGNMENT_CHARS_MAX;
use crate::view::{self, exact};
use crate::{bundles, words};

/// Maximum length of the detail of a call within a line, in characters.
const DETAIL_CHARS: usize = 200;

/// How far a job is.
#[derive(Debug, Default)]
pub struct Progress {
    last_seq: u64,
    /// Where the job stands; unknown until the first frame.
    state: Option<JobState>,
}

/// What stands above the bars.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Title {
    /// The job.
    pub job_id: JobId,
    /// Its name.
    pub name: String,
    /// The model that works, or those between which workers are routed; empty where only programs do.
    pub model: String,
}

/// How far a node of the plan is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeProgress {
    /// Its name.
    pub id: String,
    /// Its tasks; unknown until a map's list is.
    pub total: Option<u64>,
    /// Tasks that ended well, reused ones included.
    pub succeeded: u64,
    /// Tasks whose work was taken from an earlier job.
    pub reused: u64,
    /// Tasks that ended otherwise.
    pub failed: u64,
    /// Tasks that are being worked on.
    pub running: u64,
    /// A subtask's cost, restarts and node.
    pub details: Vec<String>,
}

impl NodeProgress {
    fn of(node: &PlanNode, state: &NodeState) -> Self {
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

    fn add_subtask(&mut self, job: &JobState, task_id: TaskId) {
        let task = &job.tasks[&task_id];
        let assignment = job.node_of(task_id).and_then(|(_, node)| node.assignment());
        self.details
            .extend(assignment.map(|text| words::shortened(&text, ASSIGNMENT_CHARS_MAX)));
        self.details
            .extend((task.spent.usd_micro > 0).then(|| words::money(task.spent.usd_micro)));
        self.details
            .extend((task.attempt > 1).then(|| words::counted(u64::from(task.attempt - 1), "restart")));
        if let Some(child) = job.children.of.get(&task_id) {
            self.total = Some(1 + child.usage.subtasks.0);
            self.succeeded += child.usage.subtasks.1;
            self.details
                .extend((!child.node.is_empty()).then(|| format!("on {}", words::name(&child.node))));
        }
    }

    fn twentieths(&self) -> u64 {
        self.ended() * 20 / self.total.unwrap_or(1).max(1)
    }

    /// Tasks that have ended.
    pub const fn ended(&self) -> u64 {
        self.succeeded + self.failed
    }
}

/// Something worth a line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Note {
    /// The job is durable.
    Submitted(Title),
    /// Another process goes on with the job.
    Resumed {
        /// The job.
        job_id: JobId,
        /// The lead's fence.
        epoch: u64,
    },
    /// There is a plan.
    Planned {
        /// Names of the nodes.
        nodes: Vec<String>,
        /// Who wrote it.
        author: String,
    },
    /// A plan went back to its author.
    PlanRefused {
        /// Why.
        reasons: Vec<String>,
    },
    /// The list of a map became known.
    Expanded {
        /// The node.
        node: String,
        /// How many items.
        items: u64,
    },
    /// A node is not worked on.
    Skipped {
        /// The node.
        node: String,
        /// Why.
        detail: String,
    },
    /// A planner has changed the plan.
    Replanned {
        /// Names of the new nodes.
        nodes: Vec<String>,
        /// The failure.
        reason: String,
    },
    /// A person has called work wrong.
    Invalidated {
        /// The task's name.
        task: String,
        /// What is wrong.
        because: String,
    },
    /// A critic has refused work.
    Rejected {
        /// The task's name.
        task: String,
        /// The kinds of flaws.
        reasons: Vec<ReasonCode>,
        /// Whether that was the last round. Then nothing is mended: the task fails, or a larger model takes it over.
        is_last: bool,
    },
    /// Checks have refused the work of a model, or it has stalled, and a larger one takes the task over.
    Escalated {
        /// The task's name.
        task: String,
        /// The smaller model.
        from: ModelName,
        /// Why.
        reason: ReasonCode,
    },
    /// An attempt crashed or got nowhere, and another follows.
    Retried {
        /// The task's name.
        task: String,
        /// What was seen.
        detail: String,
        /// Why it got nowhere; `None` where it crashed.
        reason: Option<ReasonCode>,
    },
    /// A task asks a person.
    Asked {
        /// The task's name.
        task: String,
        /// The question.
        question: String,
        /// The outputs that it is about, by node.
        about: BTreeMap<String, String>,
    },
    /// A question has its answer.
    Answered {
        /// The task's name.
        task: String,
        /// The answer.
        answer: String,
        /// Who has given it; nothing where the time was over.
        by: Option<String>,
    },
    /// A call in the effect ledger was decided, answered or settled.
    Call {
        /// The task's name.
        task: String,
        /// The call's state afterwards.
        state: CallState,
        /// The tool, and what happened.
        text: String,
    },
    /// The job started to undo its writes.
    Compensating,
    /// A task ended.
    TaskEnded(TaskEnd),
    /// A limit of the budget was reached.
    Exhausted(Dimension),
    /// A table was read as this text describes.
    Table(String),
    /// Another twentieth of its rows has ended, at this cost so far.
    Rows(NodeProgress, Amount),
}

/// How a task ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskEnd {
    /// The task's name.
    pub task: String,
    /// How many of its node's tasks have ended, and how many there are.
    pub position: (u64, Option<u64>),
    /// Where it stands now.
    pub status: TaskStatus,
    /// Whether its work was taken from an earlier job.
    pub reused: bool,
    /// Why it ended badly.
    pub reason: Option<ReasonCode>,
    /// For people, where it ended badly.
    pub detail: String,
    /// What it cost.
    pub spent: Amount,
    /// The model that was chosen for it, where the job routes between several.
    pub model: Option<ModelName>,
}

impl Progress {
    /// Number of the newest frame in it.
    pub const fn last_seq(&self) -> u64 {
        self.last_seq
    }

    /// What stands above the bars, once the job is known.
    pub fn title(&self) -> Option<Title> {
        let state = self.state.as_ref()?;
        let spec = state.spec.as_ref()?;
        Some(Title {
            job_id: state.job_id,
            name: spec.name.clone(),
            model: models(spec),
        })
    }

    /// Returns the digest of the listing of the job's inputs, if a node has listed them.
    pub fn listing(&self) -> Option<Digest> {
        let state = self.state.as_ref()?;
        let node = state.plan.as_ref()?.iter().position(PlanNode::lists_inputs)?;
        state.outputs_of(node).pop()
    }

    /// The plan's nodes.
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
                let mut progress = NodeProgress::of(node, tasks);
                if depth > 0 {
                    progress.id = branch(depth) + node.role.as_ref().unwrap_or(&node.id);
                    progress.add_subtask(state, tasks.tasks[0]);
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

    /// What was spent.
    pub fn spent(&self) -> Amount {
        self.state.as_ref().map_or(Amount::ZERO, |state| state.spent)
    }

    /// What reuse saved.
    pub fn saved(&self) -> Amount {
        self.state.as_ref().map_or(Amount::ZERO, |state| state.saved)
    }

    /// Tasks that are being worked on.
    pub fn running(&self) -> usize {
        let nodes = self.state.iter().flat_map(|state| &state.nodes);
        nodes.map(|node| node.running).sum()
    }

    /// Returns the numbers of calls by state.
    pub fn calls(&self) -> CallCounts {
        self.state
            .as_ref()
            .map(|state| state.calls.counts())
            .unwrap_or_default()
    }

    /// A task's name for people: its node and what it works on.
    pub fn name_of(&self, task_id: TaskId) -> String {
        self.state
            .as_ref()
            .map_or_else(|| "plan".to_owned(), |state| name_of(state, task_id))
    }

    /// Takes a frame in and answers with what is worth a line.
    pub fn apply(&mut self, frame: &Frame) -> Vec<Note> {
        self.last_seq = frame.seq;
        let before = self.rows().map_or(0, |rows| rows.twentieths());
        let state = self
            .state
            .get_or_insert_with(|| JobState::without_history(frame.job_id));
        let notes = frame.events.iter().enumerate().filter_map(|(place, event)| {
            let changed = state.apply(event);
            match event {
                // A second end of the same task changes nothing.
                JobEvent::TaskSucceeded { task_id, .. }
                | JobEvent::TaskFailed { task_id, .. }
                | JobEvent::TaskCancelled { task_id, .. } => changed
                    .first()
                    .and_then(|_| end_of(state, *task_id))
                    .map(Note::TaskEnded),
                event => note_of(state, event, &frame.events[place + 1..]),
            }
        });
        let mut notes: Vec<Note> = notes.collect();
        if let Some(rows) = self.rows() {
            notes.retain(|note| match note {
                Note::TaskEnded(end) => {
                    end.status == TaskStatus::Failed && rows.failed <= Trouble::NAMED_MAX as u64
                }
                Note::Call { state, .. } => matches!(state, CallState::Waiting | CallState::InDoubt),
                Note::Expanded { .. }
                | Note::Rejected { .. }
                | Note::Escalated { .. }
                | Note::Replanned { .. } => false,
                _ => true,
            });
            notes.extend(
                frame
                    .spec()
                    .and_then(|spec| spec.table())
                    .map(|table| Note::Table(super::rows::description(table))),
            );
            notes.extend((rows.twentieths() > before).then(|| Note::Rows(rows, self.spent())));
        }
        notes
    }
}

/// What is worth a line of an event that ends no task; `next` are those behind it in its frame.
fn note_of(state: &JobState, event: &JobEvent, next: &[JobEvent]) -> Option<Note> {
    let note = match event {
        JobEvent::JobSubmitted { spec } => Note::Submitted(Title {
            job_id: state.job_id,
            name: spec.name.clone(),
            model: models(spec),
        }),
        JobEvent::LeadChanged { epoch, .. } if *epoch > 1 => Note::Resumed {
            job_id: state.job_id,
            epoch: *epoch,
        },
        JobEvent::PlanProposed { plan, author } => Note::Planned {
            nodes: in_running_order(plan),
            author: author.clone(),
        },
        JobEvent::PlanRefused { reasons, .. } => Note::PlanRefused {
            reasons: reasons.clone(),
        },
        JobEvent::NodeExpanded { node, items } | JobEvent::NodeGrown { node, items } => Note::Expanded {
            node: node.clone(),
            items: items.len() as u64,
        },
        JobEvent::BudgetExhausted { dimension, .. } => Note::Exhausted(*dimension),
        JobEvent::NodeSkipped { node, detail } => Note::Skipped {
            node: node.clone(),
            detail: detail.clone(),
        },
        JobEvent::PlanPatched { patch, .. } if patch.add.iter().any(|node| node.is_relay()) => return None,
        JobEvent::PlanPatched { patch, reason, .. } => Note::Replanned {
            nodes: patch.add.iter().map(|node| node.id.clone()).collect(),
            reason: reason.clone(),
        },
        JobEvent::ArtifactReviewed { task_id, review } if kinds(review) == [ReasonCode::Invalidated] => {
            Note::Invalidated {
                task: name_of(state, *task_id),
                because: review.violations[0].detail.clone(),
            }
        }
        JobEvent::ArtifactReviewed { task_id, review } if !review.accepted() => Note::Rejected {
            task: name_of(state, *task_id),
            reasons: kinds(review),
            is_last: next.iter().any(|next| gives_up(next, *task_id)),
        },
        JobEvent::TaskEscalated { task_id, escalation } => Note::Escalated {
            task: name_of(state, *task_id),
            from: escalation.from.clone(),
            reason: escalation.reason,
        },
        JobEvent::TaskRetried {
            task_id,
            detail,
            reason,
            ..
        } => Note::Retried {
            task: name_of(state, *task_id),
            detail: detail.clone(),
            reason: *reason,
        },
        JobEvent::QuestionAsked { task_id, wording, .. } => asked(state, *task_id, wording.as_deref())?,
        JobEvent::QuestionAnswered { task_id, text, by } => Note::Answered {
            task: name_of(state, *task_id),
            answer: text.clone(),
            by: by.clone(),
        },
        JobEvent::CompensationStarted { .. } => Note::Compensating,
        _ => return call_note(state, event),
    };
    Some(note)
}

fn asked(state: &JobState, task_id: TaskId, wording: Option<&Wording>) -> Option<Note> {
    let (question, about) = match wording {
        Some(wording) => (wording.text.clone(), wording.about.clone()),
        None => (
            state.node_of(task_id)?.1.instructions.clone().unwrap_or_default(),
            BTreeMap::new(),
        ),
    };
    let task = name_of(state, task_id);
    Some(Note::Asked {
        task,
        question,
        about,
    })
}

/// Returns the note for an event of the effect ledger. An allowed call gets one only when it has an outcome.
fn call_note(state: &JobState, event: &JobEvent) -> Option<Note> {
    let (call_id, answer) = match event {
        JobEvent::CallDecided { call, .. } => (call.call_id, None),
        JobEvent::CallSettled { call_id, .. } | JobEvent::EffectReplayed { call_id, .. } => (*call_id, None),
        JobEvent::ApprovalAnswered {
            call_id, by, verdict, ..
        } => (*call_id, Some((by, verdict))),
        _ => return None,
    };
    let entry = state.calls.get(call_id)?;
    let detail = match words::shortened(&entry.detail, DETAIL_CHARS) {
        detail if detail.is_empty() => detail,
        detail => format!(" ({detail})"),
    };
    let what = match (answer, entry.state) {
        (Some((by, Verdict::Approve)), _) => format!("approved by {by}"),
        (Some((by, Verdict::Edit(_))), _) => format!("edited and approved by {by}"),
        (Some((by, Verdict::Deny(_))), _) => format!("denied by {by}{detail}"),
        (None, CallState::Allowed | CallState::Prepared) => return None,
        (None, CallState::Replayed) => "not repeated; the recorded outcome is returned".to_owned(),
        (None, state) => format!("{}{detail}", view::call::state(state)),
    };
    Some(Note::Call {
        task: name_of(state, entry.task_id),
        state: entry.state,
        text: exact::line(&format!("`{}` {what}", entry.tool)),
    })
}

/// Whether an agent's work on a task is not mended any more. The lead decides that with the review, so both stand in one
/// frame.
fn gives_up(event: &JobEvent, task: TaskId) -> bool {
    match event {
        JobEvent::TaskFailed { task_id, .. } | JobEvent::TaskEscalated { task_id, .. } => *task_id == task,
        _ => false,
    }
}

/// How a task ended that a plan has announced.
fn end_of(state: &JobState, task_id: TaskId) -> Option<TaskEnd> {
    let task = state.tasks.get(&task_id)?;
    let (index, node) = state.node_of(task_id).filter(|(_, node)| !node.is_relay())?;
    let node = NodeProgress::of(node, &state.nodes[index]);
    Some(TaskEnd {
        task: name_of(state, task_id),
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

fn name_of(state: &JobState, task_id: TaskId) -> String {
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
        Some(item) if state.table().is_some() => words::name(&item.label).into_owned(),
        Some(item) => format!("{} {}", node.id, words::name(&item.label)),
        None => super::trouble::label(node),
    }
}

/// The models that work: the job's own, or those between which its workers are routed. The built-in one knows no other bundle than
/// the program's own: jobs on others that name no model are done by programs.
fn models(spec: &JobSpec) -> String {
    if spec.routing.is_on() {
        return words::either(&spec.routing.models);
    }
    let own = bundles::own().bundle().name.as_str();
    let is_own = spec.bundle.as_ref().and_then(BundleRef::name) == Some(own);
    if is_own || spec.model != ModelName::default() {
        return spec.model.to_string();
    }
    String::new()
}

/// The kinds of flaws in a review, each once.
fn kinds(review: &Review) -> Vec<ReasonCode> {
    let mut kinds: Vec<ReasonCode> = review
        .violations
        .iter()
        .map(|violation| violation.reason)
        .collect();
    kinds.sort_unstable();
    kinds.dedup();
    kinds
}

/// Returns the IDs of a plan's nodes, each after those that it waits for.
pub(crate) fn in_running_order(plan: &Plan) -> Vec<String> {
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

#[cfg(test)]
mod tests;
