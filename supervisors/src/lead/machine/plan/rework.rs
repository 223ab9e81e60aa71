//! Redoing tasks whose documents or dependencies have changed.

use anthill_actors::agent::{AgentKey, AgentKind};
use anthill_contracts::id::TaskId;
use anthill_contracts::job::task::{ReasonCode, TaskStatus};

use super::plan_progress::NodePhase;
use crate::lead::machine::lifecycle::LeadState;
use crate::lead::machine::tasks::phases::TaskPhase;
use crate::lead::machine::{Lead, MutantConfig};

/// Maximum number of times that one lead reopens a task because its documents changed. Without a limit, constantly changing
/// files would keep a job running forever.
pub(crate) const REWORKS_MAX: u32 = 3;

impl<B: MutantConfig> Lead<B> {
    /// Handles an agent's report that documents have changed: excludes them, and reopens the work built on them.
    pub(crate) fn on_inputs_changed(&mut self, from: AgentKey, paths: &[String]) {
        self.phases.remove_agent(from);
        if self.state != LeadState::Working {
            // The next lead will detect the same change.
            return;
        }
        let fresh: Vec<String> = paths
            .iter()
            .filter(|path| !self.journal.job.set_aside.contains(*path))
            .cloned()
            .collect();
        let is_news = !fresh.is_empty();
        if is_news {
            self.invalidator().exclude_changed_documents(fresh);
        }
        let task_id = from.task_id;
        if is_news && self.journal.job.reads_documents_directly(task_id) {
            // The agent's work stays valid except for these documents, so only its answer is composed again.
            self.start_agent(AgentKey {
                kind: AgentKind::Worker,
                ..from
            });
            return;
        }
        self.journal.release_task(task_id);
        self.advance_nodes();
        if self.state == LeadState::Working && self.is_stranded(task_id) {
            let detail = format!("`{}` changed while it was being processed", paths.join("`, `"));
            self.fail_task(task_id, ReasonCode::InputChanged, detail);
        }
    }

    /// Marks the nodes that cannot succeed because a dependency did not.
    pub(crate) fn propagate_failures(&mut self) {
        loop {
            let builds_on_none = |index: &usize| {
                let deps = self.progress().dep_indexes(*index);
                !self.progress().has_failed_dependency(*index)
                    && !deps.iter().all(|dep| self.progress().node_succeeded(*dep))
            };
            let found: Vec<usize> = (0..self.journal.job.nodes.len()).filter(builds_on_none).collect();
            if found.is_empty() {
                return;
            }
            let broken = found
                .into_iter()
                .map(|index| (index, NodePhase::DependencyFailed));
            self.nodes.extend(broken);
        }
    }

    /// Whether a task is running according to the journal, but has no phase in this lead.
    fn is_stranded(&self, task_id: TaskId) -> bool {
        let is_running = self
            .journal
            .job
            .tasks
            .get(&task_id)
            .is_some_and(|task| task.status == TaskStatus::Running);
        is_running && !self.is_active(task_id)
    }

    /// Whether an agent is running a task or is about to.
    fn is_active(&self, task_id: TaskId) -> bool {
        self.phases.get(task_id).is_some()
    }

    /// Reopens nodes whose inputs have changed, once the new inputs are finished. A running agent may finish first,
    /// because its call is paid for. Tasks that are only queued are dequeued.
    pub(crate) fn reopen_outdated(&mut self) {
        for index in 0..self.journal.job.nodes.len() {
            if !self.progress().is_outdated(index) || self.state != LeadState::Working {
                continue;
            }
            let tasks = self.journal.job.nodes[index].tasks.clone();
            for task_id in &tasks {
                self.phases.leave(*task_id, TaskPhase::Queued);
            }
            if let Some(task_id) = tasks.first().filter(|_| self.awaits_new_input(index)) {
                self.invalidator().drop_members(*task_id);
            }
            let mut deps = self.progress().dep_indexes(index);
            let restarts = self.may_restart(index);
            if restarts {
                // The subplan's own last node is reopened together with the subplan, so do not wait for it.
                deps.pop();
            }
            let is_due = deps.iter().all(|dep| self.progress().is_finished(*dep))
                && !tasks.iter().any(|task_id| self.is_active(*task_id));
            if is_due {
                self.nodes.remove(&index);
                for task_id in tasks {
                    self.rework(task_id);
                }
                if restarts && self.state == LeadState::Working {
                    self.rounds().restart_rounds(index);
                }
            }
        }
    }

    /// Reopens a task whose inputs have changed, unless an earlier lead already did.
    fn rework(&mut self, task_id: TaskId) {
        let is_outdated = self
            .journal
            .job
            .tasks
            .get(&task_id)
            .is_some_and(|task| task.outdated);
        if !is_outdated || self.state != LeadState::Working {
            return;
        }
        let reworked = self.rework_counts.entry(task_id).or_default();
        *reworked += 1;
        if *reworked > REWORKS_MAX {
            let detail =
                "documents kept changing while the job used them; resume the job when they stop changing";
            self.pause(ReasonCode::InputChanged, detail.to_owned());
            return;
        }
        self.journal.release_task(task_id);
        self.invalidator().reopen(task_id, None);
    }
}
