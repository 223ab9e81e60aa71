//! An incremental index of a job's failed tasks and tool calls. It keeps the cost of building a `JobRow` independent of the
//! number of failures.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::JobState;
use crate::digest::Digest;
use crate::id::TaskId;
use crate::job::call::CallState;
use crate::job::event::JobEvent;
use crate::job::failures::{FailedTask, FailedTool, FailureSummary};
use crate::job::step::{StepKind, StepRecord};
use crate::job::task::{ReasonCode, TaskStatus};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct FailureIndex {
    /// Positions of failed tasks, by the position of their node.
    tasks: BTreeMap<usize, BTreeSet<usize>>,
    tools: BTreeMap<String, ToolFailures>,
    /// For each reopened task (by position), the length of the effect ledger at the time that it was last reopened.
    redone_at: BTreeMap<usize, usize>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct ToolFailures {
    calls: u64,
    /// The number of failed calls and the first error message, by task position.
    by_task: BTreeMap<usize, (u64, String)>,
    /// The request and error message of each failed call, by task position.
    #[serde(default)]
    requests: BTreeMap<usize, Vec<(Digest, String)>>,
}

impl ToolFailures {
    /// Removes a task's failures of a request that has now succeeded.
    fn forget_retried(&mut self, request: Digest, position: usize) {
        let (Some(failed), Some((calls, first_message))) =
            (self.requests.get_mut(&position), self.by_task.get_mut(&position))
        else {
            return;
        };
        let retried = failed.extract_if(.., |(failed, _)| *failed == request).count() as u64;
        let retried = retried.min(*calls);
        *calls -= retried;
        self.calls -= retried;
        if *calls == 0 {
            self.by_task.remove(&position);
            self.requests.remove(&position);
        } else if let Some((_, message)) = failed.first() {
            first_message.clone_from(message);
        }
    }
}

impl FailureIndex {
    /// Updates the index for an event that `job` has already applied. `changed` has the positions of the affected
    /// tasks.
    pub(super) fn apply(&mut self, job: &JobState, event: &JobEvent, changed: &[usize]) {
        for position in changed {
            let task = &job.tasks[*position];
            let Some(node) = task.node else { continue };
            if task.status == TaskStatus::Failed && task.reason != Some(ReasonCode::DependencyFailed) {
                self.tasks.entry(node).or_default().insert(*position);
            } else if let Some(failed) = self.tasks.get_mut(&node) {
                failed.remove(position);
            }
        }
        match (event, changed.first()) {
            (JobEvent::StepRecorded { step, .. }, Some(position)) => self.record_step(job, step, *position),
            (JobEvent::ChildChanged { child, .. }, Some(position)) => {
                for (tool, failed) in &child.usage.failed_tools {
                    let failures = self.tools.entry(tool.clone()).or_default();
                    failures.calls += failed.0;
                    failures.calls -= failures
                        .by_task
                        .insert(*position, failed.clone())
                        .map_or(0, |(calls, _)| calls);
                }
            }
            (JobEvent::TaskReopened { .. }, Some(position)) => {
                self.redone_at.insert(*position, job.calls.entries().len());
                self.tools.retain(|_, failures| {
                    failures.calls -= failures.by_task.remove(position).map_or(0, |(calls, _)| calls);
                    failures.requests.remove(position);
                    failures.calls > 0
                });
            }
            _ => {}
        }
    }

    fn record_step(&mut self, job: &JobState, step: &StepRecord, position: usize) {
        let StepKind::Tool { call_id, tool, ok } = &step.kind else {
            return;
        };
        if let Some(failures) = self.tools.get_mut(tool).filter(|_| *ok) {
            return failures.forget_retried(step.request, position);
        }
        let Some(message) = step.details.as_ref().and_then(|details| details.failure.as_ref()) else {
            return;
        };
        let is_decided = job.calls.get(*call_id).is_some_and(|call| {
            call.state == CallState::Denied && (call.rule.is_some() || call.settled_by.is_some())
        });
        // A denied call is not a failure, except in a table job, where it leaves the row incomplete.
        if !is_decided || job.table().is_some() {
            let failures = self.tools.entry(tool.clone()).or_default();
            failures.calls += 1;
            failures
                .by_task
                .entry(position)
                .or_insert_with(|| (0, message.clone()))
                .0 += 1;
            failures
                .requests
                .entry(position)
                .or_default()
                .push((step.request, message.clone()));
        }
    }

    fn summary(&self, job: &JobState) -> Option<Box<FailureSummary>> {
        let plan = job.plan.as_ref()?;
        let nodes = self.tasks.iter().filter(|(node, _)| {
            !job.nodes[**node].is_dropped()
                && !job.nodes[**node]
                    .tasks
                    .first()
                    .is_some_and(|task_id| job.is_superseded(*task_id))
                && (plan.nodes[**node].part.is_none() || plan.nodes[**node].parent().is_some())
        });
        let tasks = nodes
            .clone()
            .flat_map(|(node, failed)| failed.iter().map(move |position| (*node, *position)));
        let tasks = tasks.take(FailureSummary::NAMED_MAX).map(|(node, position)| {
            let task = &job.tasks[position];
            let reason = task.reason.map_or_default(|reason| reason.to_string());
            FailedTask {
                task_id: job.tasks.id_at(position),
                node: plan.nodes[node].id.clone(),
                item: task
                    .item
                    .as_ref()
                    .map(|item| FailureSummary::message(&item.label)),
                message: FailureSummary::message(task.detail.as_deref().unwrap_or(&reason)),
            }
        });
        let tools = self.tools.iter().filter_map(|(tool, failures)| {
            let (position, (_, message)) = failures.by_task.first_key_value()?;
            Some(FailedTool {
                tool: FailureSummary::message(tool),
                failed_calls: failures.calls,
                task_id: job.tasks.id_at(*position),
                message: message.clone(),
            })
        });
        let mut failure = FailureSummary {
            failed_tasks: nodes.map(|(_, failed)| failed.len() as u64).sum(),
            tasks: tasks.collect(),
            tools: tools.take(FailureSummary::NAMED_MAX).collect(),
        };
        if job.has_batches() && job.row_counts().failed > 0 {
            failure.failed_tasks = job.row_counts().failed;
            failure.tasks = job.failed_rows().take(FailureSummary::NAMED_MAX).collect();
        }
        (!failure.is_empty()).then(|| Box::new(failure))
    }
}

impl JobState {
    /// Returns a summary of the failed tasks and tool calls, or `None` if there are none.
    pub fn failure_summary(&self) -> Option<Box<FailureSummary>> {
        self.failures.summary(self)
    }

    /// Returns the first reason why the work of a task or its subtasks is incomplete: a failed subtask, a failed call or an
    /// unsent write.
    pub fn incomplete_reason(&self, task_id: TaskId) -> Option<String> {
        let mut subtasks = self
            .delegations
            .subtasks_of(task_id)
            .filter(|(subtask, _)| !self.is_superseded(*subtask));
        self.direct_incomplete_reason(task_id)
            .or_else(|| subtasks.find_map(|(subtask, _)| self.incomplete_reason(subtask)))
    }

    /// Whether a subtask is left over from before one of its ancestors was reopened.
    fn is_superseded(&self, task_id: TaskId) -> bool {
        self.parent_of(task_id)
            .zip(self.delegation(task_id))
            .is_some_and(|(parent, delegation)| {
                delegation.is_abandoned && self.tasks[&parent].base().times > 0 || self.is_superseded(parent)
            })
    }

    fn direct_incomplete_reason(&self, task_id: TaskId) -> Option<String> {
        let position = self.tasks.position(&task_id)?;
        let task = &self.tasks[position];
        if task.status == TaskStatus::Failed {
            return Some(format!(
                "a subtask failed: {}",
                FailureSummary::message(task.detail.as_deref().unwrap_or_default())
            ));
        }
        let failed =
            self.failures.tools.iter().find_map(|(tool, failures)| {
                Some(format!("`{tool}`: {}", failures.by_task.get(&position)?.1))
            });
        failed.or_else(|| {
            let unsent = self.calls.of_task(task_id).find(|call| {
                matches!(call.state, CallState::Denied | CallState::Drafted)
                    && self.calls.position(call.call_id) >= self.failures.redone_at.get(&position).copied()
            })?;
            Some(format!("`{}` was {}, and not sent", unsent.tool, unsent.state))
        })
    }
}
