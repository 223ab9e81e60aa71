//! The external system that tools act on. It honours idempotency keys, as tools that write must.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::{StepId, TaskId, ToolCallId};

use crate::oracle::Breach;

/// A call that is on its way.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival {
    /// The task.
    pub(crate) task_id: TaskId,
    /// How often the task had begun anew when its agent was started: then it may work on other inputs, and asks for
    /// another effect.
    pub(crate) opening: u32,
    /// The step.
    pub(crate) step_id: StepId,
    /// The key.
    pub(crate) key: ToolCallId,
}

/// What has happened outside.
#[derive(Debug, Default)]
pub(crate) struct Outside {
    /// Keys whose effect has happened, by step of a task that begins for the nth time.
    effects: BTreeMap<(TaskId, u32, StepId), BTreeSet<ToolCallId>>,
    /// How many calls arrived.
    pub(crate) arrivals: u64,
    /// How many of these were repetitions.
    pub(crate) repetitions: u64,
    /// How often the model of each step was asked.
    asked: BTreeMap<StepId, u32>,
}

impl Outside {
    /// A call arrives. Its effect happens unless its key is known.
    pub(crate) fn arrive(&mut self, arrival: &Arrival) -> Result<(), Breach> {
        self.arrivals += 1;
        let keys = self
            .effects
            .entry((arrival.task_id, arrival.opening, arrival.step_id))
            .or_default();
        if !keys.insert(arrival.key) {
            self.repetitions += 1;
        }
        if keys.len() > 1 {
            let detail = format!(
                "{} of {} had {} effects",
                arrival.step_id,
                arrival.task_id,
                keys.len()
            );
            return Err(Breach::new("I4 effect once", detail));
        }
        Ok(())
    }

    /// A model is asked for a step. Answers how often that has happened by now: each time costs.
    pub(crate) fn ask(&mut self, step_id: StepId) -> u32 {
        let times = self.asked.entry(step_id).or_default();
        *times += 1;
        *times
    }

    /// How many calls there were, without repetitions.
    pub(crate) fn distinct(&self) -> usize {
        self.effects.values().map(BTreeSet::len).sum()
    }
}
