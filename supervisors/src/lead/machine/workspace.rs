//! The lead's handling of a workspace: recording edits and merges, and building and applying the patch.
//!
//! A task's changes are merged like a proposed change to an artifact. The task's critic merges them with the
//! workspace's newest state and checks the result. The lead accepts that result only if no other merge came
//! first, and records it in the frame that ends the task.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;

use anthill_actors::agent::{AgentEvent, AgentFailure, AgentKey, AgentReport, MergedCopy};
use anthill_actors::worker::NodeOutput;
use anthill_contracts::digest::Blob;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::artifact::ArtifactVersion;
use anthill_contracts::job::bundle::RoleRunner;
use anthill_contracts::job::bundle::tool_role_name;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::{NodeKind, PlanNode};
use anthill_contracts::job::state::{APPLY_NODE, JobState, TaskCopy, WorkspaceState};
use anthill_contracts::job::step::StepKind;
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::job::wait::DELEGATE;
use anthill_contracts::job::workspace::{APPLY_TOOL, CHANGES, EDITS, INTERIM_PATCH, PATCH};
use anthill_contracts::ports::program::ProgramIoFormat;

use super::messages::{LeadAction, LeadContext};
use super::tasks::phases::TaskPhase;
use super::{Lead, MutantConfig};

/// The progress of merging tasks' changes into the job's workspace.
#[derive(Debug, Clone, Default)]
pub(super) struct WorkspaceProgress {
    /// The changes that belong to the review being handled.
    pub(super) changes_to_merge: Option<Blob>,
    pub(super) is_patch_requested: bool,
    pub(super) interim_patch: InterimPatch,
    /// The tasks whose copy of the workspace a subtask has changed since their agent opened it.
    pub(super) stale_copies: BTreeSet<TaskId>,
}

/// Whether the interim patch for a pause has been requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum InterimPatch {
    #[default]
    NotRequested,
    Requested,
}

/// Returns a task's workspace copy, layered on its parent tasks' copies.
pub(super) fn workspace_copy(job: &JobState, task_id: TaskId) -> Option<TaskCopy> {
    let own = job.workspace.copy(task_id)?.clone();
    let upstream = job
        .parent_of(task_id)
        .and_then(|parent| workspace_copy(job, parent))
        .map(Box::new);
    Some(TaskCopy { upstream, ..own })
}

impl<B: MutantConfig> Lead<B> {
    /// Records the next version of `owner`'s changes, or of the patch.
    pub(super) fn record_files(&mut self, owner: TaskId, name: &str, body: Blob) {
        let version = self.journal.job.workspace.next_version(owner, name, &body);
        self.record_file_version(Arc::new(version), body);
    }

    fn record_file_version(&mut self, version: Arc<ArtifactVersion>, body: Blob) {
        self.journal.outbox.blobs.push(body);

        self.journal.emit(JobEvent::WorkspaceChanged {
            version: Arc::clone(&version),
        });
        self.journal.defer(LeadAction::ShowVersion(version));
    }

    /// Whether a task has changes that must be merged before it ends.
    pub(super) fn has_edits(&self, task_id: TaskId) -> bool {
        self.journal
            .job
            .workspace
            .copy(task_id)
            .is_some_and(|copy| !copy.edits.is_empty())
    }

    pub(super) fn on_rebased(
        &mut self,
        cx: LeadContext,
        from: AgentKey,
        copy: MergedCopy,
        verdict: AgentEvent,
    ) {
        let task_id = from.task_id;
        let MergedCopy { onto, changes } = copy;
        let is_accepted = !matches!(&verdict, AgentEvent::Reviewed { review } if !review.accepted());
        let workspace = &self.journal.job.workspace;
        if is_accepted && changes.is_some() && onto != workspace.newest(self.journal.job.parent_of(task_id)) {
            self.phases.remove_agent(from);
            return self.start_critic(from);
        }
        let edits = changes.iter().map(Blob::digest).collect();
        // A worker that revises its work must see the files that were checked.
        if workspace.copy(task_id)
            != Some(&TaskCopy {
                merges: onto,
                edits,
                upstream: None,
            })
        {
            self.journal.emit(JobEvent::WorkspaceRebased { task_id, onto });
            changes
                .clone()
                .into_iter()
                .for_each(|changes| self.record_files(task_id, EDITS, changes));
        }
        self.workspace.changes_to_merge = changes;
        self.on_report(cx, AgentReport { from, event: verdict });
        self.workspace.changes_to_merge = None;
    }

    /// Discards the rejected changes of a program that edits its copy directly, because its next run makes them again.
    /// Changes that include those of subtasks are kept.
    pub(super) fn discard_program_edits(&mut self, task_id: TaskId) {
        let job = &self.journal.job;
        let edits_directly = self.role_of(task_id).is_some_and(|role| {
            matches!(&role.spec.run, RoleRunner::Program(program)
                if program.speaks == ProgramIoFormat::Text || !self.roles.bundle().needs_workspace(&role.spec))
        });
        let is_own = !job.tasks[&task_id]
            .steps
            .iter()
            .any(|step| matches!(&step.kind, StepKind::Tool { tool, .. } if tool == DELEGATE));
        if edits_directly && is_own && !self.runs_coding_agent(task_id) && self.has_edits(task_id) {
            let onto = job.workspace.newest(job.parent_of(task_id));
            self.journal.emit(JobEvent::WorkspaceRebased { task_id, onto });
        }
    }

    /// Merges the changes of the task whose review is being accepted. A subtask's changes become edits of its parent
    /// task.
    pub(super) fn merge_files(&mut self, task_id: TaskId) {
        let Some(changes) = self.workspace.changes_to_merge.take() else {
            return;
        };
        match self.journal.job.parent_of(task_id) {
            None => self.record_files(WorkspaceState::owner(self.journal.job.job_id), CHANGES, changes),
            Some(parent) if self.is_awaited(task_id) => {
                self.record_files(parent, EDITS, changes);
                self.workspace.stale_copies.insert(parent);
                self.journal.outbox.copies_seq = self.journal.seq + 1;
            }
            Some(_) => {}
        }
    }

    pub(super) fn on_patch(&mut self, merges: u32, patch: Result<Blob, AgentFailure>) {
        self.workspace.is_patch_requested = false;
        let job = &self.journal.job;
        match patch {
            // The job pauses even if building the patch failed.
            _ if self.workspace.interim_patch == InterimPatch::Requested => {
                if let Some(patch) = patch
                    .ok()
                    .filter(|patch| Some(patch.digest()) != job.workspace.last_patch())
                {
                    let mut version =
                        job.workspace
                            .next_version(WorkspaceState::owner(job.job_id), PATCH, &patch);
                    INTERIM_PATCH.clone_into(&mut version.contract);
                    self.record_file_version(Arc::new(version), patch);
                }
            }
            Ok(_) if merges != self.journal.job.workspace.merges => {}
            Ok(patch) => self.record_files(WorkspaceState::owner(self.journal.job.job_id), PATCH, patch),
            Err(failure) => self.pause(failure.reason, failure.detail),
        }
    }

    /// Whether a job whose tasks have ended must still build or apply its patch.
    pub(super) fn has_patch_work(&self) -> bool {
        let job = &self.journal.job;
        job.has_workspace() && (job.workspace.patch().is_none() || self.open_apply_task().is_some())
    }

    /// Starts building or applying the patch, unless that is in flight or waiting for a person.
    pub(super) fn start_patch_work(&mut self) {
        let job = &self.journal.job;
        match self.open_apply_task() {
            Some(task_id) if self.phases.get(task_id).is_some() || job.calls.blocks(task_id) => {}
            Some(task_id) => {
                self.phases.enter(task_id, TaskPhase::Queued);
                self.start_ready();
            }
            None if self.workspace.is_patch_requested => {}
            None => {
                let merges = job.workspace.merges;
                let unfinished = self.failed_copy().into_iter().cloned().collect();
                self.workspace.is_patch_requested = true;
                self.journal.defer(LeadAction::MakePatch { merges, unfinished });
            }
        }
    }

    /// Requests a patch of all work so far before a pause. Returns whether a patch is still being built.
    pub(super) fn poll_interim_patch(&mut self) -> bool {
        let job = &self.journal.job;
        let is_due = job.has_workspace()
            && job.workspace.patch().is_none()
            && self.workspace.interim_patch == InterimPatch::NotRequested;
        if is_due && !self.workspace.is_patch_requested {
            let tasks = self
                .progress()
                .unfinished_tasks()
                .into_iter()
                .filter(|task_id| job.parent_of(*task_id).is_none());
            let copies = tasks.filter_map(|task_id| job.workspace.copy(task_id));
            let unfinished: Vec<TaskCopy> = copies.filter(|copy| !copy.edits.is_empty()).cloned().collect();
            let merges = job.workspace.merges;
            if merges > 0 || !unfinished.is_empty() || job.workspace.last_patch().is_some() {
                self.workspace.interim_patch = InterimPatch::Requested;
                self.workspace.is_patch_requested = true;
                self.journal.defer(LeadAction::MakePatch { merges, unfinished });
            }
        }
        self.workspace.is_patch_requested
    }

    /// Returns the first edited workspace copy among the tasks of the plan node that made the job fail.
    fn failed_copy(&self) -> Option<&TaskCopy> {
        let job = &self.journal.job;
        let standing = self.progress();
        let tasks = job.nodes[standing.failure_origin(standing.first_unsuccessful_node()?)]
            .tasks
            .iter();
        tasks
            .filter_map(|task_id| job.workspace.copy(*task_id))
            .find(|copy| !copy.edits.is_empty())
    }

    /// Cancels any task that would apply an outdated patch.
    pub(super) fn withdraw_patch(&mut self) {
        let job = &self.journal.job;
        let open = job.tasks.iter().filter(|(task_id, task)| {
            job.workspace.patch().is_none() && !task.status.is_terminal() && self.is_applying(**task_id)
        });
        for task_id in open.map(|(task_id, _)| *task_id).collect::<Vec<_>>() {
            self.journal.release_task(task_id);
            let reason = ReasonCode::Invalidated;
            self.journal.emit(JobEvent::TaskCancelled { task_id, reason });
        }
    }

    /// Returns the unfinished task that applies the current patch, if the job is set to apply it.
    fn open_apply_task(&self) -> Option<TaskId> {
        let job = &self.journal.job;
        let is_wanted = job.spec.as_ref()?.workspace.as_ref()?.apply
            && self.progress().first_unsuccessful_node().is_none();
        let patch = job
            .workspace
            .patch()
            .filter(|patch| is_wanted && patch.bytes > 0)?;
        let task_id = WorkspaceState::apply_task_id(job.job_id, patch.version);
        let status = job
            .tasks
            .get(&task_id)
            .map_or(TaskStatus::Pending, |task| task.status);
        (!status.is_terminal()).then_some(task_id)
    }

    /// Whether a task is the one that applies the patch.
    pub(super) fn is_applying(&self, task_id: TaskId) -> bool {
        self.journal
            .job
            .workspace
            .is_applying(self.journal.job.job_id, task_id)
    }

    /// If this task applies the workspace patch, returns its `tool` node and a reference to the patch as its input.
    pub(super) fn patch_tool_node(
        &self,
        task_id: TaskId,
    ) -> Option<(Arc<PlanNode>, BTreeMap<String, NodeOutput>)> {
        let job = &self.journal.job;
        let body = job.workspace.patch().filter(|_| self.is_applying(task_id))?.body;
        let directory = job.spec.as_ref()?.inputs.first()?.path.to_string_lossy();
        let node = PlanNode {
            role: Some(tool_role_name(APPLY_TOOL)),
            tool: Some(APPLY_TOOL.to_owned()),
            given: [("directory".to_owned(), directory.into())].into_iter().collect(),
            take: [("patch".to_owned(), "patch#".to_owned())].into(),
            ..PlanNode::new(APPLY_NODE, NodeKind::Tool)
        };
        Some((
            Arc::new(node),
            [("patch".to_owned(), NodeOutput { body, is_text: true })].into(),
        ))
    }
}
