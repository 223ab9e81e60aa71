//! A mailbox that stays valid across restarts of its actor.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{Mailbox, MailboxError};

/// A shared reference to the mailbox of an actor's current incarnation, so that holders need not track restarts.
///
/// A name registry is not used instead, because it would have to be queried on every call and could return an
/// actor of another node in the same process.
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
    /// Creates an unbound mailbox. [`RestartableMailbox::get`] fails until an actor is bound.
    fn default() -> Self {
        Self {
            current: Arc::default(),
        }
    }
}

impl<M> RestartableMailbox<M> {
    /// Points this mailbox and all its clones at a new actor.
    pub fn bind(&self, mailbox: Mailbox<M>) {
        *self.current() = Some(mailbox);
    }

    /// Returns the most recently bound mailbox, or [`MailboxError::Closed`] if none was ever bound.
    pub fn get(&self) -> Result<Mailbox<M>, MailboxError> {
        self.current().clone().ok_or(MailboxError::Closed)
    }

    /// Returns the number of messages queued for the current actor.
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
