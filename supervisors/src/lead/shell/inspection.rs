//! Shows a lead's agents in the live supervision tree, and crashes one on request.

use anthill_contracts::id::TaskId;
use anthill_contracts::ports::actor_tree::ActorRow;

use super::LeadShell;

/// Maximum number of agents per job shown in the tree.
const AGENTS_MAX: usize = 200;

/// The part of the live supervision tree that only the lead knows.
#[derive(Debug, Default)]
pub(crate) struct LeadView {
    pub(crate) job_name: String,
    pub(crate) agents: Vec<ActorRow>,
    pub(crate) omitted: usize,
}

impl LeadShell {
    pub(super) fn view(&self) -> LeadView {
        let (mut agents, omitted) = self.machine.agent_rows(AGENTS_MAX);
        for row in &mut agents {
            let key = row.task_id.and_then(|task_id| self.machine.agent_of(task_id));
            row.mailbox = key
                .and_then(|key| self.registry.handle(key))
                .map(|agent| agent.backlog() as u64);
        }
        let spec = self.machine.job().spec.as_ref();
        LeadView {
            job_name: spec.map_or_default(|spec| spec.name.clone()),
            agents,
            omitted,
        }
    }

    /// Kills a task's agent. Returns `false` if it has none.
    pub(super) fn crash_agent(&mut self, task_id: TaskId, cause: String) -> bool {
        let Some(actor) = self
            .machine
            .agent_of(task_id)
            .and_then(|key| self.registry.actor(key))
        else {
            return false;
        };
        self.injected_crashes.insert(actor, cause);
        self.branches.kill(Some(actor));
        true
    }
}
