//! Redoing tasks whose documents or dependencies have changed.

use anthill_actors::agent::{AgentKey, AgentKind};
use anthill_contracts::id::TaskId;
use anthill_contracts::job::task::{ReasonCode, TaskStatus};

use super::ending::LeadState;
use super::phases::TaskPhase;
use super::standing::NodePhase;
use super::{Bugs, Lead};

/// How often one task is begun anew in a run because documents changed; files that never stand still would else have
/// a job written for ever.
pub(super) const REWORKED_MAX: u32 = 3;

impl<B: Bugs> Lead<B> {
    /// Documents are not what they were: sets them aside, and begins anew what was built on them.
    pub(super) fn on_inputs_changed(&mut self, from: AgentKey, paths: &[String]) {
        self.phases.let_go(from);
        if self.state != LeadState::Working {
            // The next lead meets the same.
            return;
        }
        let fresh: Vec<String> = paths
            .iter()
            .filter(|path| !self.record.job.set_aside.contains(*path))
            .cloned()
            .collect();
        let is_news = !fresh.is_empty();
        if is_news {
            self.reopening().set_aside(fresh);
        }
        let task_id = from.task_id;
        if is_news && self.record.job.finds_own_way(task_id) {
            // What it has said stands, but for what it says of these: its answer is composed again.
            self.start_agent(AgentKey {
                kind: AgentKind::Worker,
                ..from
            });
            return;
        }
        self.record.release_all(task_id);
        self.advance_nodes();
        if self.state == LeadState::Working && self.is_stranded(task_id) {
            let detail = format!("`{}` changed while it was being processed", paths.join("`, `"));
            self.fail(task_id, ReasonCode::InputChanged, detail);
        }
    }

    /// Finds out which nodes came to nothing because one that they build on did.
    pub(super) fn find_broken(&mut self) {
        loop {
            let builds_on_none = |index: &usize| {
                let deps = self.standing().dep_indexes(*index);
                !self.standing().is_broken(*index)
                    && !deps.iter().all(|dep| self.standing().node_is_sound(*dep))
            };
            let found: Vec<usize> = (0..self.record.job.nodes.len()).filter(builds_on_none).collect();
            if found.is_empty() {
                return;
            }
            let broken = found.into_iter().map(|index| (index, NodePhase::Broken));
            self.nodes.extend(broken);
        }
    }

    /// Whether a task has begun and no agent works on it any more.
    fn is_stranded(&self, task_id: TaskId) -> bool {
        let is_running = self
            .record
            .job
            .tasks
            .get(&task_id)
            .is_some_and(|task| task.status == TaskStatus::Running);
        is_running && !self.is_under_way(task_id)
    }

    /// Whether an agent works on a task, or is about to.
    fn is_under_way(&self, task_id: TaskId) -> bool {
        self.phases.of(task_id).is_some()
    }

    /// Reopens nodes that were begun on other ground than there is now, once that ground stands. Who works on such a
    /// task still may end first: the call is paid for. What only waits for a worker need not begin.
    pub(super) fn reopen_outdated(&mut self) {
        for index in 0..self.record.job.nodes.len() {
            if !self.standing().is_outdated(index) || self.state != LeadState::Working {
                continue;
            }
            let tasks = self.record.job.nodes[index].tasks.clone();
            for task_id in &tasks {
                self.phases.leave(*task_id, TaskPhase::Queued);
            }
            if let Some(task_id) = tasks.first().filter(|_| self.awaits_new_input(index)) {
                self.reopening().drop_members(*task_id);
            }
            let mut deps = self.standing().dep_indexes(index);
            let restarts = self.may_restart(index);
            if restarts {
                // Its own result is begun anew with it.
                deps.pop();
            }
            let is_due = deps.iter().all(|dep| self.standing().stands(*dep))
                && !tasks.iter().any(|task_id| self.is_under_way(*task_id));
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

    /// Begins a task anew that was made for other ground; one that an earlier lead has begun anew stays.
    fn rework(&mut self, task_id: TaskId) {
        let is_outdated = self
            .record
            .job
            .tasks
            .get(&task_id)
            .is_some_and(|task| task.outdated);
        if !is_outdated || self.state != LeadState::Working {
            return;
        }
        let reworked = self.reworked.entry(task_id).or_default();
        *reworked += 1;
        if *reworked > REWORKED_MAX {
            let detail =
                "documents kept changing while the job used them; resume the job when they stop changing";
            self.pause(ReasonCode::InputChanged, detail.to_owned());
            return;
        }
        self.record.release_all(task_id);
        self.reopening().reopen(task_id, None);
    }
}
