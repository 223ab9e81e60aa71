//! Crash handling: charging a crashed agent's open calls, and retrying its task with backoff.

use anthill_actors::agent::{AgentKey, HANDLER_FAILED};
use anthill_contracts::id::TaskId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::state::TaskState;
use anthill_contracts::job::task::ReasonCode;

use super::phases::{TaskPhase, TaskPhases};
use super::questions;
use super::stalls::attempts_max;
use crate::lead::machine::journal::buffer::JournalBuffer;
use crate::lead::machine::mutants::LeadMutants;
use crate::lead::machine::{LeadAction, LeadContext};

/// The backoff after a task's second crash. It doubles with each further crash.
const BACKOFF_MS: u64 = 400;

/// Maximum backoff between two attempts.
pub(crate) const BACKOFF_MS_MAX: u64 = 30_000;

/// Handles tasks whose agents have crashed.
#[derive(Debug)]
pub(crate) struct CrashHandler<'a> {
    pub(crate) journal: &'a mut JournalBuffer,
    pub(crate) phases: &'a mut TaskPhases,
    /// Whether this lead is still starting agents. If not, the next lead retries the task.
    pub(crate) starts_agents: bool,
    pub(crate) mutants: LeadMutants,
}

impl CrashHandler<'_> {
    /// Removes a crashed agent and charges its open calls. Returns whether this lead must decide what happens to the
    /// task.
    pub(crate) fn handle_crash(&mut self, agent: AgentKey) -> bool {
        if !self.phases.remove_agent(agent) {
            return false;
        }
        if !self.mutants.forgets_calls {
            self.journal.charge_lost_calls(Some(agent.task_id));
        }
        self.starts_agents
    }

    /// Schedules a retry of a crashed agent's task from its recorded steps. Returns the failure message instead if no
    /// attempts are left.
    pub(crate) fn retry(&mut self, cx: LeadContext, agent: AgentKey, detail: &str) -> Option<String> {
        let task_id = agent.task_id;
        let task = self.journal.job.tasks.get(&task_id);
        let crashes = task.map_or(0, |task| task.crashes) + 1;
        if task.map_or(0, TaskState::lost_attempts) + 1 >= attempts_max(&self.journal.job) {
            let often = match crashes {
                1 => "once".to_owned(),
                _ => format!("{crashes} times, most recently"),
            };
            return Some(match detail.strip_prefix(HANDLER_FAILED) {
                Some(error) => format!("{HANDLER_FAILED} {often}{error}"),
                None => format!("its {} crashed {often}: {detail}", agent.kind.as_str()),
            });
        }
        self.journal.emit(JobEvent::TaskRetried {
            task_id,
            attempt: agent.attempt,
            detail: detail.to_owned(),
            reason: None,
        });
        self.phases.enter(task_id, TaskPhase::BackingOff);
        let wait_ms = backoff_ms(crashes, cx.random);
        self.journal.defer(LeadAction::ArmBackoff { task_id, wait_ms });
        None
    }

    /// Handles a task's timer. After a crash backoff, queues the task. Otherwise rearms the timer for a person's answer.
    pub(crate) fn end_backoff(&mut self, task_id: TaskId) {
        if self.phases.leave(task_id, TaskPhase::BackingOff) {
            self.phases.enter(task_id, TaskPhase::Queued);
        } else {
            questions::arm_answer_timer(self.journal, task_id);
        }
    }
}

/// Returns the reason with which a crash fails its task.
pub(crate) fn crash_reason(detail: &str) -> ReasonCode {
    if detail.starts_with(HANDLER_FAILED) {
        ReasonCode::ProgramFailed
    } else {
        ReasonCode::Poison
    }
}

/// Returns the backoff after `crashes` crashes. The first retry is immediate.
fn backoff_ms(crashes: u32, random: u64) -> u64 {
    let Some(doublings) = crashes.checked_sub(2) else {
        return 0;
    };
    let ceiling = BACKOFF_MS
        .saturating_mul(1 << doublings.min(20))
        .min(BACKOFF_MS_MAX);
    // Half of the delay is random jitter, so that crashed tasks do not all retry at once.
    ceiling / 2 + random % (ceiling / 2 + 1)
}

#[cfg(test)]
mod tests;
