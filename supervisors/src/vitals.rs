//! Restart statistics and crash injection for one supervised actor.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::ports::actor_tree::{ActorKind, ActorRow, ActorState};
use anthill_otp::strategy::SupervisorEvent;
use ractor::{ActorCell, ActorStatus};

/// A supervised actor's current cell and restart history, which outlive its restarts. Clones share the same state.
#[derive(Clone, Default)]
pub(crate) struct Vitals(Arc<Mutex<VitalsInner>>);

#[derive(Default)]
struct VitalsInner {
    cell: Option<ActorCell>,
    restarts: u32,
    last_cause: Option<String>,
    /// The cause of an injected crash. `ractor` itself reports only that the actor was killed.
    injected_cause: Option<String>,
}

impl Vitals {
    pub(crate) fn set_cell(&self, cell: ActorCell) {
        self.state().cell = Some(cell);
    }

    /// Counts a restart, and returns its cause.
    pub(crate) fn record_restart(&self, cause: String) -> String {
        let mut record = self.state();
        let cause = record.injected_cause.take().unwrap_or(cause);
        record.restarts += 1;
        record.last_cause = Some(cause.clone());
        cause
    }

    /// Returns a listener that counts a supervisor's restarts of one child.
    pub(crate) fn listener(&self, child: &'static str) -> impl Fn(SupervisorEvent) + Send + Sync + 'static {
        let vitals = self.clone();
        move |event| {
            if let SupervisorEvent::ChildRestarting { id, cause, .. } = event
                && id.as_str() == child
            {
                vitals.record_restart(cause.to_string());
            }
        }
    }

    /// Kills the actor. Returns `false` if it is not running.
    pub(crate) fn crash(&self, cause: String) -> bool {
        let mut record = self.state();
        let Some(cell) = record.cell.take_if(|cell| is_alive(cell)) else {
            return false;
        };
        record.injected_cause = Some(cause);
        cell.kill();
        true
    }

    /// Returns the actor's row in the live supervision tree. Its ID is `owner:name`, in which `owner` is the node or
    /// job.
    pub(crate) fn row(
        &self,
        depth: usize,
        kind: ActorKind,
        owner: &str,
        name: &str,
        mailbox: usize,
    ) -> ActorRow {
        let record = self.state();
        let mut row = ActorRow::new(depth, kind, name);
        row.id = Some(format!("{owner}:{name}"));
        if !record.cell.as_ref().is_some_and(is_alive) {
            row.state = ActorState::Restarting;
        }
        row.mailbox = Some(mailbox as u64);
        row.restarts = record.restarts;
        row.last_cause.clone_from(&record.last_cause);
        row
    }

    fn state(&self) -> MutexGuard<'_, VitalsInner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_alive(cell: &ActorCell) -> bool {
    cell.get_status() < ActorStatus::Draining
}
