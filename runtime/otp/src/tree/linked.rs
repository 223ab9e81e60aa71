//! Tasks owned by a supervisor, and the inbox that receives their results.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use ractor::ActorRef;
use ractor::concurrency::JoinHandle;
use tokio::sync::Notify;

use super::{StartError, SupervisorMessage};
use crate::mailbox::Envelope;
use crate::strategy::{ChildSlot, Incarnation, TimerId};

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
pub(super) enum LinkedTaskEvent {
    Started {
        slot: ChildSlot,
        incarnation: Incarnation,
        cell: ractor::ActorCell,
    },
    StartFailed {
        slot: ChildSlot,
        incarnation: Incarnation,
        error: StartError,
    },
    StartCancelled {
        slot: ChildSlot,
        incarnation: Incarnation,
    },
    Exited {
        slot: ChildSlot,
        incarnation: Incarnation,
    },
    TimerFired {
        timer: TimerId,
    },
}

/// A queue of events from linked tasks to the state machine.
///
/// The events bypass ractor's queue, which carries only a wake-up, because a supervisor also needs them in
/// `pre_start` and `post_stop`, when ractor does not poll that queue. The length is limited by the number of
/// linked tasks, and thus by `children_max`.
#[derive(Debug)]
pub(super) struct SupervisorInbox {
    events: Mutex<VecDeque<LinkedTaskEvent>>,
    notify: Notify,
    owner: ActorRef<Envelope<SupervisorMessage>>,
}

impl SupervisorInbox {
    pub(super) fn new(owner: ActorRef<Envelope<SupervisorMessage>>) -> Self {
        Self {
            events: Mutex::default(),
            notify: Notify::new(),
            owner,
        }
    }

    pub(super) fn push(&self, arrival: LinkedTaskEvent) {
        self.events
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push_back(arrival);
        self.notify.notify_one();
        // A stopped supervisor needs no wake-up.
        let _ = self
            .owner
            .send_message(Envelope::internal(SupervisorMessage::Wakeup));
    }

    pub(super) fn pop(&self) -> Option<LinkedTaskEvent> {
        self.events
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .pop_front()
    }

    /// Waits for an event. For use outside the actor's message loop.
    pub(super) async fn notified(&self) {
        self.notify.notified().await;
    }
}
