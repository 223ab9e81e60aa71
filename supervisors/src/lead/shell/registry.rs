//! The registry of a lead's live agents and their keys.
//!
//! A key consists of task, attempt and kind, so the next round's worker has the same key as the previous one. An actor
//! releases its key with its final report, so its exit, which may be delivered later, is not mistaken for a crash.
//! Adding the round to the key would not help, because an exit after a final report would still have to be
//! distinguished from a crash.

use std::collections::BTreeMap;

use anthill_actors::agent::AgentKey;
use ractor::ActorId;

/// The agents that have started and not yet exited, with the handles for sending them commands.
#[derive(Debug)]
pub(super) struct AgentRegistry<H> {
    /// Each live actor, with its key until it sends its final report.
    actors: BTreeMap<ActorId, Option<AgentKey>>,
    by_key: BTreeMap<AgentKey, (ActorId, H)>,
}

impl<H> Default for AgentRegistry<H> {
    fn default() -> Self {
        Self {
            actors: BTreeMap::new(),
            by_key: BTreeMap::new(),
        }
    }
}

impl<H> AgentRegistry<H> {
    pub(super) fn insert(&mut self, key: AgentKey, actor: ActorId, handle: H) {
        self.actors.insert(actor, Some(key));
        self.by_key.insert(key, (actor, handle));
    }

    /// Returns the handle of the agent that holds `key`.
    pub(super) fn handle(&self, key: AgentKey) -> Option<&H> {
        self.by_key.get(&key).map(|(_, handle)| handle)
    }

    /// Releases the key of an agent that has sent its final report.
    pub(super) fn mark_final(&mut self, key: AgentKey) {
        if let Some((actor, _)) = self.by_key.remove(&key) {
            self.actors.insert(actor, None);
        }
    }

    /// Removes an actor. Returns its key if it exited without a final report.
    pub(super) fn remove(&mut self, actor: ActorId) -> Option<AgentKey> {
        let key = self.actors.remove(&actor)??;
        self.by_key.remove(&key);
        Some(key)
    }

    /// Returns the actor that holds `key`.
    pub(super) fn actor(&self, key: AgentKey) -> Option<ActorId> {
        self.by_key.get(&key).map(|(actor, _)| *actor)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.actors.is_empty()
    }
}

#[cfg(test)]
mod tests;
