//! The way to an actor that may be started again.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{MailError, Mailbox};

/// Leads to whichever actor lives now. It outlives the actor, so its holders need not hear of restarts.
/// Rejected: a registry of names, which would be asked at every call and could answer for another node of the process.
#[derive(Debug)]
pub struct RestartableMailbox<M> {
    current: Arc<Mutex<Option<Mailbox<M>>>>,
}

impl<M> Clone for RestartableMailbox<M> {
    fn clone(&self) -> Self {
        Self {
            current: Arc::clone(&self.current),
        }
    }
}

impl<M> Default for RestartableMailbox<M> {
    /// Leads nowhere yet: [`RestartableMailbox::get`] fails until an actor is bound.
    fn default() -> Self {
        Self {
            current: Arc::default(),
        }
    }
}

impl<M> RestartableMailbox<M> {
    /// Leads to this actor from now on.
    pub fn bind(&self, mailbox: Mailbox<M>) {
        *self.current() = Some(mailbox);
    }

    /// The mailbox of the actor that was started last; [`MailError::Closed`] where none ever was.
    pub fn get(&self) -> Result<Mailbox<M>, MailError> {
        self.current().clone().ok_or(MailError::Closed)
    }

    /// Returns the number of messages that wait for the current actor.
    pub fn backlog(&self) -> usize
    where
        M: Send + 'static,
    {
        self.current().as_ref().map_or(0, Mailbox::backlog)
    }

    fn current(&self) -> MutexGuard<'_, Option<Mailbox<M>>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
