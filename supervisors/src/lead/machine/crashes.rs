//! Agents that have died without a last word: what their calls may have cost, and when their tasks are tried again.

use anthill_actors::agent::AgentKey;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::state::TaskState;

use super::bugs::LeadBugs;
use super::phases::{Phases, TaskPhase};
use super::record::Record;
use super::stalls::attempts_max;
use super::{Cx, LeadStep, questions};

/// Wait after the second crash of a task; doubles with each further crash.
const BACKOFF_MS: u64 = 400;

/// Longest wait between two attempts.
pub(super) const BACKOFF_MS_MAX: u64 = 30_000;

/// Tasks whose agents have crashed.
#[derive(Debug)]
pub(super) struct Crashes<'a> {
    pub(super) record: &'a mut Record,
    pub(super) phases: &'a mut Phases,
    /// Whether the lead starts agents now; else the next lead does.
    pub(super) starts_agents: bool,
    pub(super) planted: LeadBugs,
}

impl Crashes<'_> {
    /// Books what the calls of a crashed agent may have cost. Returns whether this lead has to decide on its task.
    pub(super) fn take_in(&mut self, agent: AgentKey) -> bool {
        if !self.phases.let_go(agent) {
            return false;
        }
        if !self.planted.forgets_calls {
            self.record.book_lost(Some(agent.task_id));
        }
        self.starts_agents
    }

    /// Retries a crashed agent's task from its recorded steps. Returns the reason instead if it has crashed too often.
    pub(super) fn retry(&mut self, cx: Cx, agent: AgentKey, detail: &str) -> Option<String> {
        let task_id = agent.task_id;
        let task = self.record.job.tasks.get(&task_id);
        let crashes = task.map_or(0, |task| task.crashes) + 1;
        if task.map_or(0, TaskState::lost_attempts) + 1 >= attempts_max(&self.record.job) {
            let often = match crashes {
                1 => "once".to_owned(),
                _ => format!("{crashes} times, most recently"),
            };
            return Some(format!("its {} crashed {often}: {detail}", agent.kind.as_str()));
        }
        self.record.emit(JobEvent::TaskRetried {
            task_id,
            attempt: agent.attempt,
            detail: detail.to_owned(),
            reason: None,
        });
        self.phases.enter(task_id, TaskPhase::BackingOff);
        let wait_ms = backoff_ms(crashes, cx.random);
        self.record.hold(LeadStep::ArmBackoff { task_id, wait_ms });
        None
    }

    /// The wait of a task is over, whether its agent had crashed or a person is asked again.
    pub(super) fn end_wait(&mut self, task_id: TaskId) {
        if self.phases.leave(task_id, TaskPhase::BackingOff) {
            self.phases.enter(task_id, TaskPhase::Queued);
        } else {
            questions::wait(self.record, task_id);
        }
    }
}

/// How long a task waits after this many crashes. The first retry is immediate.
fn backoff_ms(crashes: u32, random: u64) -> u64 {
    let Some(doublings) = crashes.checked_sub(2) else {
        return 0;
    };
    let ceiling = BACKOFF_MS
        .saturating_mul(1 << doublings.min(20))
        .min(BACKOFF_MS_MAX);
    // Half of the wait is fixed, half is drawn: crashed tasks do not come back in step.
    ceiling / 2 + random % (ceiling / 2 + 1)
}

#[cfg(test)]
mod tests;
