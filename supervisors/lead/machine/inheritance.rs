//! A fork's inheritance from its parent: the outcomes of its writes, and people's answers.
//!
//! Invariant: a write that took effect in the parent is not sent by the fork, whichever task asks for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_actors::dispatch::{CallIntent, CallOrder};
use anthill_contracts::digest::Digest;
use anthill_contracts::id::{TaskId, ToolCallId};
use anthill_contracts::job::call::{CallState, arguments_blob};
use anthill_contracts::job::event::Wording;
use anthill_contracts::job::plan::PlanNode;
use anthill_contracts::job::state::{JobState, LedgerEntry, Question};
use anthill_contracts::job::step::StepKind;

/// Empty for a job that is no fork. Tasks have the ids that they have in the fork.
#[derive(Debug, Default)]
pub struct Inheritance {
    calls: BTreeMap<(String, Digest), Vec<InheritedCall>>,
    questions: BTreeMap<TaskId, (Arc<PlanNode>, Question)>,
    reused: BTreeSet<TaskId>,
}

/// A call of the parent that has an outcome.
#[derive(Debug, Clone)]
pub(super) struct InheritedCall {
    pub(super) entry: LedgerEntry,
    task_id: Option<TaskId>,
    /// The outcome as the parent's agent read it, if it did.
    output: Option<Digest>,
}

impl Inheritance {
    /// `tasks` maps the parent's tasks to the fork's, and `live` are those of the parent that run again in any case.
    pub fn new(
        parent: &JobState,
        tasks: &BTreeMap<TaskId, TaskId>,
        live: &BTreeSet<TaskId>,
        is_draft: bool,
    ) -> Self {
        let (mut inheritance, mut outputs) = (Self::default(), BTreeMap::new());
        for (task_id, task) in parent.tasks.iter() {
            outputs.extend(task.steps.iter().filter_map(|step| match step.kind {
                StepKind::Tool { call_id, .. } => Some((call_id, step.answer)),
                StepKind::Model { .. } => None,
            }));
            let Some(own) = tasks.get(task_id).filter(|_| !live.contains(task_id)) else {
                continue;
            };
            inheritance.reused.extend(task.reused.as_ref().map(|_| *own));
            if let Some(((_, node), question)) = parent.node_of(*task_id).zip(parent.questions.get(*task_id))
            {
                inheritance
                    .questions
                    .insert(*own, (Arc::clone(node), question.clone()));
            }
        }
        for entry in parent.calls.entries() {
            let (output, original) = (
                outputs.get(&entry.call_id).copied(),
                entry.replays.and_then(|of| parent.calls.get(of)),
            );
            let is_in_effect = original.unwrap_or(entry).is_in_effect();
            // A draft also replays calls without effect. The policy is evaluated again, and a live fork needs new approvals.
            let is_settled =
                output.is_some() && (entry.state != CallState::Denied || entry.settled_by.is_some());
            if is_in_effect || is_draft && is_settled && (entry.effect.writes() || entry.approval.is_some()) {
                let call = InheritedCall {
                    entry: entry.clone(),
                    task_id: tasks.get(&entry.task_id).copied(),
                    output,
                };
                // An approver may have changed the arguments, and the fork may ask for either.
                for arguments in BTreeSet::from([entry.requested, entry.arguments]) {
                    inheritance
                        .calls
                        .entry((entry.tool.clone(), arguments))
                        .or_default()
                        .push(call.clone());
                }
            }
        }
        inheritance
    }

    /// Whether the parent reused earlier work for a task, so that it has no steps to serve.
    pub fn was_reused(&self, task_id: TaskId) -> bool {
        self.reused.contains(&task_id)
    }

    /// Returns the parent's call that answers this one, preferring those of the same task. A program repeats a write on purpose,
    /// so each answers it once; a model that repeats one never gets a second effect.
    pub(super) fn call(
        &self,
        job: &JobState,
        task_id: TaskId,
        intent: &CallIntent,
        is_model: bool,
    ) -> Option<&InheritedCall> {
        if self.calls.is_empty() {
            return None;
        }
        let equal = self.calls.get(&(
            intent.call.tool.clone(),
            arguments_blob(&intent.call.args).digest(),
        ))?;
        let used: BTreeSet<ToolCallId> = job
            .calls
            .of_task(task_id)
            .filter(|own| !own.is_earlier)
            .filter_map(|own| own.replays)
            .collect();
        let open = equal
            .iter()
            .filter(|call| is_model || !used.contains(&call.entry.call_id));
        open.min_by_key(|call| (used.contains(&call.entry.call_id), call.task_id != Some(task_id)))
    }

    /// Returns the parent's call that has answered an entry of the fork.
    pub(super) fn call_behind(&self, entry: &LedgerEntry) -> Option<&InheritedCall> {
        let of = entry.replays?;
        self.calls
            .get(&(entry.tool.clone(), entry.requested))?
            .iter()
            .find(|call| call.entry.call_id == of)
    }

    /// Returns the answer that the parent got to the same question.
    pub(super) fn answer(
        &self,
        task_id: TaskId,
        node: &PlanNode,
        wording: Option<&Wording>,
    ) -> Option<String> {
        let (asked, question) = self.questions.get(&task_id)?;
        question
            .answer
            .clone()
            .filter(|_| **asked == *node && question.wording.as_deref() == wording)
    }
}

impl InheritedCall {
    /// Returns the order that gives an agent the outcome that the parent's agent read.
    pub(super) fn order(&self) -> Option<CallOrder> {
        self.output.map(CallOrder::Recorded)
    }
}
