//! Branch supervisors for subplans, ensemble nodes and subtasks.
//!
//! Each exists while an agent is running below it. It forwards its children's exits to the lead, whose state machine
//! decides on restarts. If it dies, exactly the actors below it die too.

use std::collections::BTreeMap;
use std::sync::Arc;

use ractor::{
    Actor, ActorCell, ActorId, ActorProcessingErr, ActorRef, ActorStatus, SpawnErr, SupervisionEvent,
};

/// A callback for an actor's exit and its cause.
pub(super) type ExitSink = Arc<dyn Fn(ActorId, String) + Send + Sync>;

/// Returns the actor and the cause if `event` is an exit.
pub(super) fn parse_exit(event: SupervisionEvent) -> Option<(ActorId, String)> {
    match event {
        SupervisionEvent::ActorTerminated(cell, _, reason) => Some((
            cell.get_id(),
            reason.unwrap_or_else(|| "it stopped without reporting a result".to_owned()),
        )),
        SupervisionEvent::ActorFailed(cell, error) => Some((cell.get_id(), error.to_string())),
        _ => None,
    }
}

struct Branch;

impl Actor for Branch {
    type Msg = ();
    type State = ExitSink;
    type Arguments = ExitSink;

    async fn pre_start(&self, _: ActorRef<()>, ends: ExitSink) -> Result<ExitSink, ActorProcessingErr> {
        Ok(ends)
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<()>,
        event: SupervisionEvent,
        ends: &mut ExitSink,
    ) -> Result<(), ActorProcessingErr> {
        if let Some((actor, detail)) = parse_exit(event) {
            ends(actor, detail);
        }
        Ok(())
    }
}

/// The supervision tree below a lead.
pub(super) struct Branches {
    exits: ExitSink,
    /// The supervisors, keyed by parent and name, each with the number of agents below it.
    supervisors: BTreeMap<(ActorId, String), (ActorCell, usize)>,
    /// The agents, each with its path of supervisors.
    agents: BTreeMap<ActorId, (ActorCell, BranchPath)>,
}

/// The key and ID of each supervisor above an agent, outermost first.
#[derive(Default)]
pub(super) struct BranchPath(Vec<((ActorId, String), ActorId)>);

impl Branches {
    pub(super) fn new(exits: ExitSink) -> Self {
        Self {
            exits,
            supervisors: BTreeMap::new(),
            agents: BTreeMap::new(),
        }
    }

    /// Returns the innermost supervisor on the path `names`, starting any that are missing.
    pub(super) async fn ensure_path(
        &mut self,
        mut parent: ActorCell,
        names: Vec<String>,
    ) -> Result<(ActorCell, BranchPath), SpawnErr> {
        let mut path = BranchPath::default();
        for name in names {
            let key = (parent.get_id(), name);
            let known = self
                .supervisors
                .get(&key)
                .filter(|(cell, _)| cell.get_status() < ActorStatus::Draining);
            let (cell, agents) = match known {
                Some(known) => known.clone(),
                None => (
                    Actor::spawn_linked(None, Branch, Arc::clone(&self.exits), parent)
                        .await?
                        .0
                        .get_cell(),
                    0,
                ),
            };
            path.0.push((key.clone(), cell.get_id()));
            self.supervisors.insert(key, (cell.clone(), agents + 1));
            parent = cell;
        }
        Ok((parent, path))
    }

    /// Registers an agent that was started under `path`.
    pub(super) fn insert(&mut self, agent: ActorCell, path: BranchPath) {
        self.agents.insert(agent.get_id(), (agent, path));
    }

    /// Removes an actor that has exited, and returns the agents that ended with it: the actor itself, or all agents
    /// below it. Stops any supervisor that is left without agents.
    pub(super) fn remove(&mut self, actor: ActorId) -> Vec<ActorId> {
        let ended: Vec<ActorId> = if self.agents.contains_key(&actor) {
            vec![actor]
        } else {
            let below = self
                .agents
                .iter()
                .filter(|(_, (_, path))| path.0.iter().any(|(_, id)| *id == actor));
            below.map(|(id, _)| *id).collect()
        };
        for (agent, path) in ended.iter().filter_map(|id| self.agents.remove(id)) {
            agent.kill();
            for (key, id) in path.0 {
                let Some((cell, agents)) = self
                    .supervisors
                    .get_mut(&key)
                    .filter(|(cell, _)| cell.get_id() == id)
                else {
                    continue;
                };
                *agents -= 1;
                if *agents == 0 {
                    cell.stop(None);
                    self.supervisors.remove(&key);
                }
            }
        }
        ended
    }

    /// Kills the agent `only`, or all agents if it is `None`.
    pub(super) fn kill(&self, only: Option<ActorId>) {
        for (_, (agent, _)) in self
            .agents
            .iter()
            .filter(|(id, _)| only.is_none_or(|only| only == **id))
        {
            agent.kill();
        }
    }
}

#[cfg(test)]
mod tests;
