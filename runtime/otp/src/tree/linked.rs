//! Tasks owned by a supervisor, and the inbox that receives their results.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use ractor::ActorRef;
use ractor::concurrency::JoinHandle;
use tokio::sync::Notify;

use super::{StartError, SupervisorMessage};
use crate::mailbox::Mail;
use crate::strategy::{Incarnation, Slot, TimerId};

/// A task that is aborted when dropped.
#[derive(Debug)]
pub(super) struct LinkedTask(JoinHandle<()>);

impl LinkedTask {
    pub(super) fn spawn(work: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(ractor::concurrency::spawn(work))
    }
}

impl Drop for LinkedTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// An event reported by a linked task.
#[derive(Debug)]
pub(super) enum Arrival {
    Started {
        slot: Slot,
        incarnation: Incarnation,
        cell: ractor::ActorCell,
    },
    StartFailed {
        slot: Slot,
        incarnation: Incarnation,
        error: StartError,
    },
    StartCancelled {
        slot: Slot,
        incarnation: Incarnation,
    },
    Gone {
        slot: Slot,
        incarnation: Incarnation,
    },
    TimerFired {
        timer: TimerId,
    },
}

/// A queue of events from linked tasks to the state machine.
///
/// They bypass ractor's queue, which carries only the wake-up, because a supervisor also needs them in `pre_start` and
/// `post_stop`, when ractor does not poll that queue. The length is limited by the number of linked tasks, and thus by
/// `children_max`.
#[derive(Debug)]
pub(super) struct Inbox {
    arrivals: Mutex<VecDeque<Arrival>>,
    arrived: Notify,
    owner: ActorRef<Mail<SupervisorMessage>>,
}

impl Inbox {
    pub(super) fn new(owner: ActorRef<Mail<SupervisorMessage>>) -> Self {
        Self {
            arrivals: Mutex::default(),
            arrived: Notify::new(),
            owner,
        }
    }

    pub(super) fn deposit(&self, arrival: Arrival) {
        self.arrivals
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push_back(arrival);
        self.arrived.notify_one();
        // A stopped supervisor needs no wake-up.
        let _ = self.owner.send_message(Mail::own(SupervisorMessage::Woken));
    }

    pub(super) fn take(&self) -> Option<Arrival> {
        self.arrivals
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .pop_front()
    }

    /// Waits for an event. For use outside the actor's message loop.
    pub(super) async fn arrived(&self) {
        self.arrived.notified().await;
    }
}
