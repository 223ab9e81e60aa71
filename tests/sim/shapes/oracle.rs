//! The invariants of shapes, checked against the durable journal and against what the model's provider has billed.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, TaskId, ToolCallId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::{Plan, PlanNode};
use anthill_contracts::job::shape::{NodePurpose, Selector};
use anthill_contracts::job::wait::{WaitOutcome, WaitRequest};
use anthill_supervisors::lead::budgeted_job::BudgetedJob;
use serde_json::Value;

use crate::oracle::{Breach, ensure};

pub(super) const SAME_SELECTION: &str = "a resumed job makes the same selection";
pub(super) const RETURNED: &str = "a cancelled task holds no budget";
pub(super) const ONE_HOLDER: &str = "a lock or a leadership has one holder";
const WITHIN_BUDGET: &str = "a node with all its parts stays within its budget";
const REPLAYED: &str = "a recorded call is not sent again";
const CHARGED: &str = "every model call is charged";
const ONCE: &str = "a call delegates once, and a node selects once";

#[derive(Debug)]
pub(super) struct Oracle {
    /// The fold of the durable journal.
    pub(super) job: BudgetedJob,
    /// The results of the shaped nodes that do not depend on timing.
    pub(super) results: BTreeMap<String, Option<Digest>>,
    pub(super) reached: BTreeSet<String>,
    /// The output tokens that each task has really used.
    pub(super) billed: BTreeMap<TaskId, u64>,
    /// The holder of each lock and leadership, and its expiry.
    holders: BTreeMap<String, (TaskId, u64)>,
    winner: Option<Value>,
    delegated: BTreeSet<ToolCallId>,
    selected: BTreeSet<TaskId>,
    /// The requests of all durable steps, and one that a worker has sent again all the same.
    recorded: BTreeSet<Digest>,
    repeated: Option<Digest>,
}

impl Oracle {
    pub(super) fn new(job_id: JobId) -> Self {
        Self {
            job: BudgetedJob::new(job_id),
            results: BTreeMap::new(),
            reached: BTreeSet::new(),
            billed: BTreeMap::new(),
            holders: BTreeMap::new(),
            winner: None,
            delegated: BTreeSet::new(),
            selected: BTreeSet::new(),
            recorded: BTreeSet::new(),
            repeated: None,
        }
    }

    pub(super) fn note_if(&mut self, has_happened: bool, situation: &str) {
        self.reached.extend(has_happened.then(|| situation.to_owned()));
    }

    pub(super) fn bill(&mut self, task_id: TaskId, tokens: u64) {
        *self.billed.entry(task_id).or_default() += tokens;
    }

    /// Notes that a worker sends a request to its model.
    pub(super) fn ask(&mut self, request: Digest) {
        self.repeated = self.repeated.or_else(|| self.recorded.get(&request).copied());
    }

    /// Checks an event that has become durable, and folds it.
    pub(super) fn take(&mut self, event: &JobEvent, now_ms: u64) -> Result<(), Breach> {
        let is_new = match event {
            JobEvent::ResultSelected { task_id, .. } => {
                let (_, node) = self.job.node_of(*task_id).expect("a task has a node");
                self.reached
                    .extend(node.width.iter().map(|width| format!("{:?}", width.select)));
                self.reached.extend(
                    node.debate
                        .iter()
                        .filter_map(|debate| Some(format!("{:?}", debate.form?))),
                );
                self.selected.insert(*task_id)
            }
            JobEvent::PlanPatched { patch, .. } => patch.add.iter().all(|node| match node.part.as_deref() {
                Some(NodePurpose::Subtask { call_id, .. }) => self.delegated.insert(*call_id),
                _ => true,
            }),
            JobEvent::StepRecorded { step, .. } => {
                self.recorded.insert(step.request);
                true
            }
            JobEvent::WaitEnded { task_id, outcome } => {
                self.check_outcome(*task_id, outcome, now_ms)?;
                true
            }
            _ => true,
        };
        self.job.apply(event);
        ensure(is_new, ONCE, || format!("{event:?}"))
    }

    fn check_outcome(&mut self, task_id: TaskId, outcome: &WaitOutcome, now_ms: u64) -> Result<(), Breach> {
        let state = self.job.waits.of(task_id, &self.job.tasks);
        let wanted = state.expect("only a call has an outcome").wait.wanted.clone();
        self.note_if(outcome.text.starts_with("timed out"), "wait timed out");
        match (wanted, outcome.held_until) {
            (
                WaitRequest::Lock { name, .. }
                | WaitRequest::Unlock { name }
                | WaitRequest::Leader { name, .. },
                Some(until),
            ) => {
                let before = self.holders.insert(name, (task_id, until.0));
                let other = before
                    .filter(|(holder, _)| *holder != task_id && !self.job.tasks[holder].status.is_terminal());
                self.note_if(other.is_some_and(|(_, until)| until > 0), "lock expired");
                ensure(other.is_none_or(|(_, until)| until <= now_ms), ONE_HOLDER, || {
                    format!("{other:?} and {task_id}")
                })?;
            }
            (WaitRequest::Vote { .. }, _) if outcome.is_granted => {
                let result: Value = serde_json::from_str(&outcome.text).expect("a result is JSON");
                self.note_if(true, "vote decided");
                let first = self.winner.get_or_insert_with(|| result["winner"].clone());
                ensure(*first == result["winner"], "a vote has one result", || {
                    format!("{first} and {result}")
                })?;
            }
            (WaitRequest::Subtask { .. }, _) => {
                let has_more = self.job.waits.queued(&self.job.tasks).next().is_some();
                self.note_if(has_more, "subtasks at once");
                self.note_if(outcome.is_granted, "subtask ended");
                ensure(
                    !outcome.text.contains("no longer waits"),
                    "an awaited subtask is no orphan",
                    || outcome.text.clone(),
                )?;
                self.note_if(outcome.text.contains("deadline"), "subtask cancelled");
            }
            (WaitRequest::Version { .. }, _) => self.note_if(outcome.is_granted, "version delivered"),
            _ => {}
        }
        Ok(())
    }

    /// Checks a task whose agent the lead stops.
    pub(super) fn check_stopped(job: &BudgetedJob, task_id: TaskId) -> Result<(), Breach> {
        let held = job.ledger.task_reserved(task_id);
        ensure(held.is_zero(), RETURNED, || format!("{task_id} holds {held:?}"))
    }

    /// Returns the tokens that a node has really used, with its members and subtasks, whose names start with its own.
    fn billed_below(&self, node: &PlanNode) -> u64 {
        let is_below = |task_id: TaskId| {
            self.job
                .node_of(task_id)
                .is_some_and(|(_, own)| own.id.starts_with(&node.id))
        };
        self.billed
            .iter()
            .filter(|(task_id, _)| is_below(**task_id))
            .map(|(_, tokens)| tokens)
            .sum()
    }

    /// Checks a job that has ended, or has used up its budget.
    pub(super) fn concluded(mut self) -> Result<Self, Breach> {
        self.note_if(!self.job.status.is_terminal(), "job out of budget");
        let job = &self.job;
        let billed = self.billed.values().sum::<u64>();
        ensure(self.repeated.is_none(), REPLAYED, || {
            format!("{:?}", self.repeated)
        })?;
        let limit = job.spec.as_ref().and_then(|spec| spec.budget.tokens_out);
        ensure(billed <= job.spent.tokens_out, CHARGED, || {
            format!("{billed} billed, {:?} spent", job.spent)
        })?;
        ensure(
            limit.is_none_or(|limit| job.spent.tokens_out <= limit),
            WITHIN_BUDGET,
            || format!("{:?}", job.spent),
        )?;
        ensure(
            !job.status.is_terminal() || job.ledger.reserved().is_zero(),
            RETURNED,
            || {
                format!(
                    "{:?}",
                    job.ledger
                        .open_reservations()
                        .map(|(task_id, _, held)| (held, job.node_of(task_id)))
                        .collect::<Vec<_>>()
                )
            },
        )?;
        let nodes: Vec<&PlanNode> = job.plan.iter().flat_map(Plan::iter).collect();
        // Crashes cost tokens, so a budget may end the attempts earlier.
        let has_budget = limit.is_some() || nodes.iter().any(|node| node.budget.tokens_out.is_some());
        for (index, node) in nodes.into_iter().enumerate() {
            let used = self.billed_below(node);
            ensure(
                node.budget.tokens_out.is_none_or(|limit| used <= limit),
                WITHIN_BUDGET,
                || format!("{node:?} used {used}"),
            )?;
            let is_race = node
                .width
                .as_ref()
                .is_some_and(|width| matches!(width.select, Selector::FirstValid | Selector::Check));
            if node.is_ensemble() && !is_race && !has_budget {
                self.results.insert(node.id.clone(), job.outputs_of(index).pop());
            }
        }
        Ok(self)
    }
}
