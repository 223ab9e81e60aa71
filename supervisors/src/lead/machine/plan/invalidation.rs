//! Invalidation: redoing work that a person rejected or whose documents changed, and retrying unread documents when a
//! job is resumed.
//!
//! A document that has changed since the job listed it is excluded. The work of its readers is discarded, and anything
//! built on that work is rebuilt from the remaining documents. A resumed job retries only the documents that could not
//! be read, and redoes dependent work only if a retry yields something.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ArtifactId, TaskId};
use anthill_contracts::job::artifact::{Review, Violation};
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::{MapItem, PlanPatch};
use anthill_contracts::job::state::{LedgerEntry, TaskState};
use anthill_contracts::job::task::{ReasonCode, TaskStatus};

use super::parts::{PARTS_AUTHOR, members, node_tasks, nodes_where, owning_ensemble};
use super::plan_progress::{NodePhase, PlanProgress};
use crate::lead::machine::Invalidation;
use crate::lead::machine::journal::buffer::JournalBuffer;
use crate::lead::machine::learning::objections::Objections;
use crate::lead::machine::mutants::LeadMutants;

/// The artifact name under which a person's verdict on reused work is recorded.
const PERSON: &str = "person";

/// Invalidates and reopens tasks, and journals the reason.
#[derive(Debug)]
pub(crate) struct Invalidator<'a> {
    pub(crate) journal: &'a mut JournalBuffer,
    /// Tasks whose memo lookup has finished.
    pub(crate) memo_keys: &'a mut BTreeMap<TaskId, Option<Digest>>,
    pub(crate) nodes: &'a BTreeMap<usize, NodePhase>,
    pub(crate) mutants: LeadMutants,
}

impl JournalBuffer {
    /// Before a forked job's task starts, journals the objections that a person raised against it in the parent job. Does the
    /// same for the ensemble node that owns the task.
    pub(crate) fn inherit_objections(&mut self, task_id: TaskId) {
        if self.inheritance.objections.is_empty() {
            return;
        }
        let owner = self
            .job
            .node_of(task_id)
            .and_then(|(_, node)| owning_ensemble(&self.job, node));
        let owner = owner.map(|(node, _)| TaskId::derive(self.job.job_id, &node.id, None));
        if self.job.tasks.get(&task_id).is_some_and(|task| task.attempt == 0) {
            for task_id in owner.into_iter().chain([task_id]) {
                if let Some(review) = Objections::review(&self.inheritance.objections, &self.job, task_id) {
                    self.emit(JobEvent::ArtifactReviewed { task_id, review });
                }
            }
        }
    }
}

impl Invalidator<'_> {
    fn progress(&self) -> PlanProgress<'_> {
        PlanProgress {
            job: &self.journal.job,
            nodes: self.nodes,
            mutants: self.mutants,
        }
    }

    /// Reopens work that a person has rejected. Other tasks that had failed, or were cancelled when the job ended, are
    /// retried too.
    pub(crate) fn invalidate(&mut self, invalid: &Invalidation) {
        let task_id = invalid.task_id;
        let known = self.journal.job.tasks.get(&task_id);
        let is_needed = |task: &&TaskState| {
            let node = task.node.and_then(|index| self.journal.job.nodes.get(index));
            node.is_some_and(|node| !node.is_dropped())
        };
        let fresh = known.filter(|task| task.base().times == invalid.times);
        let Some(task) = fresh.filter(is_needed) else {
            // An earlier lead has already applied this request.
            return;
        };
        let posted = task.versions.last();
        let review = Review {
            artifact_id: posted.map_or_else(
                || ArtifactId::derive(task_id, PERSON),
                |version| version.artifact_id,
            ),
            version: posted.map_or(0, |version| version.version),
            round: 0,
            violations: vec![Violation {
                reason: ReasonCode::Invalidated,
                detail: invalid.because.clone(),
            }],
            score_milli: None,
            merged_with: None,
        };
        // Retry the other failures too, or a failed job would fail again because of them.
        let has_failed = |task: &TaskState| {
            let is_cause = task.reason != Some(ReasonCode::DependencyFailed);
            is_cause
                && task
                    .node
                    .is_some_and(|index| !self.progress().node_succeeded(index))
        };
        let is_cut_off = |task: &TaskState| match task.status {
            TaskStatus::Cancelled => task
                .node
                .and_then(|index| self.progress().plan_node(index))
                .is_some_and(|node| node.part.is_none()),
            TaskStatus::Failed => has_failed(task),
            _ => false,
        };
        let tasks = self.journal.job.tasks.iter().filter(|(_, task)| is_cut_off(task));
        let mut cut_off: Vec<TaskId> = tasks.map(|(task_id, _)| *task_id).collect();
        // Redo the tasks that rely on a write that was undone, or the job would succeed without that write.
        let entries = self.journal.job.calls.entries().iter();
        let relies = |entry: &&LedgerEntry| {
            let write = entry
                .replays
                .and_then(|of| self.journal.job.calls.get(of))
                .unwrap_or(entry);
            write.state == CallState::Compensated && !write.is_acknowledged
        };
        let undone: BTreeSet<TaskId> = entries.filter(relies).map(|entry| entry.task_id).collect();
        let has_succeeded = |task_id: &TaskId| {
            let task = self.journal.job.tasks.get(task_id).filter(is_needed);
            task.is_some_and(|task| task.status == TaskStatus::Succeeded)
        };
        cut_off.extend(undone.into_iter().filter(has_succeeded));
        for task_id in cut_off.into_iter().filter(|other| *other != task_id) {
            self.reopen(task_id, None);
        }
        self.reopen(task_id, None);
        // Emitted after the reopening, so that the objection applies to the new work.
        self.journal.emit(JobEvent::ArtifactReviewed { task_id, review });
    }

    pub(crate) fn reopen(&mut self, task_id: TaskId, item: Option<Arc<MapItem>>) {
        if !self
            .journal
            .job
            .tasks
            .get(&task_id)
            .is_some_and(|task| task.outdated)
        {
            self.drop_members(task_id);
        }
        // The work is different now, so look up its memo again.
        self.memo_keys.remove(&task_id);
        self.journal.emit(JobEvent::TaskReopened { task_id, item });
        // Lessons from the earlier work do not apply to the new work.
        self.journal.discard_lessons(task_id);
    }

    /// Drops an ensemble node's earlier members, so that the node restarts with its full budget.
    pub(crate) fn drop_members(&mut self, task_id: TaskId) {
        let job = &self.journal.job;
        let owner = job
            .node_of(task_id)
            .filter(|(_, node)| node.is_ensemble() && !members(job, &node.id).is_empty());
        let Some((_, owner)) = owner else { return };
        let nodes = nodes_where(job, |node| node.within.as_ref() == Some(&owner.id));
        let drop: Vec<String> = nodes
            .iter()
            .filter_map(|index| Some(self.progress().plan_node(*index)?.id.clone()))
            .collect();
        for task_id in node_tasks(job, &nodes) {
            self.journal.release_task(task_id);
            self.journal.emit(JobEvent::TaskReopened { task_id, item: None });
        }
        if !drop.is_empty() {
            self.journal.emit(JobEvent::PlanPatched {
                version: self.progress().next_version(),
                patch: PlanPatch {
                    drop,
                    ..PlanPatch::default()
                },
                author: PARTS_AUTHOR.to_owned(),
                reason: "its node starts over".to_owned(),
            });
        }
    }

    /// Reopens the tasks of a `map` node that failed only because of its dependencies, which have now succeeded. A task
    /// whose item is listed again normally retains its result, but these tasks never ran.
    pub(crate) fn retry_dependency_failures(&mut self, index: usize) {
        let job = &self.journal.job;
        let has_failed = |task_id: &&TaskId| {
            let task = job.tasks.get(task_id);
            task.is_some_and(|task| {
                task.status == TaskStatus::Failed && task.reason == Some(ReasonCode::DependencyFailed)
            })
        };
        let failed: Vec<TaskId> = job.nodes[index]
            .tasks
            .iter()
            .filter(has_failed)
            .copied()
            .collect();
        for task_id in failed {
            self.reopen(task_id, None);
        }
    }

    pub(crate) fn exclude_changed_documents(&mut self, paths: Vec<String>) {
        let paths: BTreeSet<String> = paths.into_iter().collect();
        let read: Vec<(TaskId, String)> = self
            .journal
            .job
            .tasks
            .iter()
            .filter(|(_, task)| task.status == TaskStatus::Succeeded)
            .filter_map(|(task_id, task)| Some((*task_id, task.path()?.to_owned())))
            .filter(|(_, path)| paths.contains(path))
            .collect();
        self.journal.emit(JobEvent::InputsChanged {
            paths: paths.into_iter().collect(),
        });
        for (task_id, path) in read {
            self.journal.emit(JobEvent::TaskReopened { task_id, item: None });
            self.journal.emit(JobEvent::TaskFailed {
                task_id,
                reason: ReasonCode::InputChanged,
                detail: format!("`{path}` has changed since the job listed it"),
            });
        }
    }

    /// Retries the unread documents according to the new listing. Documents that have changed since they were read are read
    /// again, and the work on deleted ones is discarded. Also retries the task that writes the job's result, if it alone
    /// failed.
    pub(crate) fn retry_unread(&mut self, listed: &[Arc<MapItem>]) {
        if let Some(writer) = self.progress().failed_writer() {
            self.reopen(writer, None);
        }
        let changed = self.progress().changed_documents(listed);
        if !changed.is_empty() {
            self.exclude_changed_documents(changed);
        }
        let unread: BTreeSet<String> = self.journal.job.unread().into_keys().map(str::to_owned).collect();
        for index in 0..self.journal.job.nodes.len() {
            self.retry_node(index, &unread, listed);
        }
    }

    fn retry_node(&mut self, index: usize, unread: &BTreeSet<String>, listed: &[Arc<MapItem>]) {
        let dropped = self.journal.job.nodes[index].is_dropped();
        let Some(node) = self
            .progress()
            .plan_node(index)
            .filter(|node| !dropped && node.part.is_none())
        else {
            return;
        };
        let finds_own_way = self
            .journal
            .job
            .plan
            .as_ref()
            .is_some_and(|plan| plan.reads_documents_directly(node));
        if finds_own_way && !self.journal.job.set_aside.is_empty() {
            for task_id in self.journal.job.nodes[index].tasks.clone() {
                self.reopen(task_id, None);
            }
            return;
        }
        if node.lists_inputs() {
            for task_id in self.journal.job.nodes[index].tasks.clone() {
                self.reopen(task_id, None);
            }
            return;
        }
        let name = node.id.clone();
        let mut more = Vec::new();
        for (path, tasks) in self.progress().tasks_by_path(index) {
            if unread.contains(&path) {
                more.extend(self.retry_document(&path, &tasks, listed));
            }
        }
        if !more.is_empty() {
            self.journal.emit(JobEvent::NodeGrown {
                node: name,
                items: more,
            });
        }
    }

    /// Reopens the tasks of one document. Returns the document's chunks that have no task yet.
    fn retry_document(&mut self, path: &str, tasks: &[TaskId], listed: &[Arc<MapItem>]) -> Vec<Arc<MapItem>> {
        let now = document_parts(path, listed);
        let is_same = |task_id: &TaskId| {
            let slice = self.progress().document_slice(*task_id);
            now.first()
                .and_then(|item| item.document.as_ref())
                .map(|now| now.digest)
                == slice.map(|slice| slice.digest)
        };
        if now.is_empty() {
            // The document is gone, so its recorded failure remains.
            return Vec::new();
        }
        if tasks.iter().all(is_same) {
            let failed = tasks
                .iter()
                .copied()
                .filter(|task_id| self.progress().has_failed(*task_id));
            let mut again: Vec<TaskId> = failed.collect();
            if again.is_empty() {
                // The document was excluded as changed, but has its original content again.
                again = tasks.to_vec();
            }
            for task_id in again {
                let item = self
                    .journal
                    .job
                    .tasks
                    .get(&task_id)
                    .and_then(|task| task.item.clone());
                self.reopen(task_id, item);
            }
            return Vec::new();
        }
        for (task_id, item) in tasks.iter().zip(&now) {
            self.reopen(*task_id, Some(Arc::clone(item)));
        }
        for task_id in tasks.iter().skip(now.len()) {
            // The document is shorter now. Clear this part, so that its old content is not mistaken for the current
            // one.
            let item = self
                .journal
                .job
                .tasks
                .get(task_id)
                .and_then(|task| task.item.as_ref());
            let gone = item.map(|item| Arc::new(MapItem::inline(&*item.label)));
            self.reopen(*task_id, gone);
            self.journal.emit(JobEvent::TaskSucceeded {
                task_id: *task_id,
                output: None,
                reused: None,
                memo: None,
            });
        }
        now.into_iter().skip(tasks.len()).collect()
    }
}

/// Returns a document's parts in the new listing. For a directory that could not be read before, returns the parts of
/// all its files.
fn document_parts(path: &str, listed: &[Arc<MapItem>]) -> Vec<Arc<MapItem>> {
    let of = |wanted: &dyn Fn(&str) -> bool| -> Vec<Arc<MapItem>> {
        let parts = listed.iter().filter(|item| {
            let document = item.document.as_ref();
            document.is_some_and(|document| wanted(&document.path))
        });
        parts.cloned().collect()
    };
    let own = of(&|listed| listed == path);
    if own.is_empty() {
        return of(&|listed| {
            listed
                .strip_prefix(path)
                .is_some_and(|rest| rest.starts_with('/'))
        });
    }
    own
}

/// Returns the phrase that explains why documents were not read. It follows their count in a message.
pub(crate) const fn unread_reason_text(reason: ReasonCode) -> &'static str {
    match reason {
        ReasonCode::InputChanged => "changed or deleted",
        ReasonCode::InputUnreadable => "not readable",
        ReasonCode::PromptTooLong => "too long for the model",
        ReasonCode::AnswerRefused => "refused by the model",
        ReasonCode::AnswerCut => "with a truncated response",
        ReasonCode::Poison => "crashed its reader",
        ReasonCode::Stalled => "with a stalled reader",
        ReasonCode::ContractViolation | ReasonCode::CriticRejected => {
            "without an answer that passes the checks"
        }
        ReasonCode::BudgetExhausted(_) => "over the limits of one task",
        ReasonCode::ModelError => "rejected by the provider",
        _ => "failed",
    }
}
