//! Bounded mailboxes, through which all messages to anthill's actors are sent.
//!
//! ractor's queue has no limit, priorities or length. An `ActorRef` therefore never leaves its actor's file: handles
//! hold a [`Mailbox`], which acquires a permit for each message. The permit travels inside the [`Envelope`] and is released
//! when the message is handled or dropped, even if the actor crashes with a full queue. Sending to a full lane fails
//! immediately with [`MailboxError::Busy`]; only [`Mailbox::call_queued`] waits for capacity.
//!
//! Control messages (cancel, pause, kill) have their own small lane, which the receiver drains before each data
//! message, so they never wait behind a backlog. A separate bounded channel is not used, because it needs a forwarding
//! task per actor, which loses messages when the actor dies.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ractor::concurrency::oneshot;
use ractor::{ActorRef, RpcReplyPort};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, TryAcquireError};

mod restartable;

pub use restartable::RestartableMailbox;

/// An error from sending a message or waiting for its reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
pub enum MailboxError {
    /// The lane is full. The caller should shed load or retry later.
    #[error("the mailbox is full")]
    Busy,
    /// The actor has stopped, or dropped the request without replying.
    #[error("the actor has stopped")]
    Closed,
    /// No reply arrived before the deadline. The message may or may not have been handled.
    #[error("timed out waiting for a response")]
    TimedOut,
}

/// The capacity, in messages, of a mailbox's data and control queues (lanes). The message being handled counts too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MailboxBounds {
    pub data: usize,
    pub control: usize,
}

impl Default for MailboxBounds {
    fn default() -> Self {
        Self {
            data: 256,
            control: 16,
        }
    }
}

/// The sending side of an actor. Create one per actor and clone it; clones share the capacity.
#[derive(Debug)]
pub struct Mailbox<M> {
    actor: ActorRef<Envelope<M>>,
    lanes: Arc<Lanes<M>>,
}

impl<M> Clone for Mailbox<M> {
    fn clone(&self) -> Self {
        Self {
            actor: self.actor.clone(),
            lanes: Arc::clone(&self.lanes),
        }
    }
}

impl<M: Send + 'static> Mailbox<M> {
    /// Wraps an actor in a bounded mailbox.
    pub fn new(actor: ActorRef<Envelope<M>>, bounds: MailboxBounds) -> Self {
        let lanes = Lanes {
            bounds,
            data: Arc::new(Semaphore::new(bounds.data)),
            control: Arc::new(Semaphore::new(bounds.control)),
            control_queue: Mutex::new(VecDeque::with_capacity(bounds.control)),
        };
        Self {
            actor,
            lanes: Arc::new(lanes),
        }
    }

    /// Sends a message on the data lane without waiting.
    pub fn try_send(&self, message: M) -> Result<(), MailboxError> {
        let permit = take_permit(&self.lanes.data)?;
        self.post_data(message, permit)
    }

    /// Sends a message on the control lane, ahead of all queued data messages.
    pub fn send_control(&self, message: M) -> Result<(), MailboxError> {
        let permit = take_permit(&self.lanes.control)?;
        self.lanes.push((message, MailboxPermit(Some(permit))));
        self.post(Envelope {
            lanes: Some(Arc::clone(&self.lanes)),
            payload: EnvelopePayload::Wakeup,
        })
    }

    /// Sends a request on the data lane, and waits up to `deadline` for the reply.
    pub async fn call<R: Send + 'static>(
        &self,
        build: impl FnOnce(RpcReplyPort<R>) -> M,
        deadline: Duration,
    ) -> Result<R, MailboxError> {
        let (tx, rx) = oneshot();
        self.try_send(build(tx.into()))?;
        await_reply(rx, deadline).await
    }

    /// Waits in FIFO order for capacity on the data lane, sends a request, and waits for the reply.
    ///
    /// There is no timeout, so use this only for work whose duration the actor limits. Fails if the actor stops.
    pub async fn call_queued<R: Send + 'static>(
        &self,
        build: impl FnOnce(RpcReplyPort<R>) -> M,
    ) -> Result<R, MailboxError> {
        let (tx, rx) = oneshot();
        let permit = Arc::clone(&self.lanes.data).acquire_owned().await;
        self.post_data(build(tx.into()), permit.map_err(|_| MailboxError::Closed)?)?;
        rx.await.map_err(|_| MailboxError::Closed)
    }

    /// Sends a request on the control lane, and waits up to `deadline` for the reply.
    pub async fn call_control<R: Send + 'static>(
        &self,
        build: impl FnOnce(RpcReplyPort<R>) -> M,
        deadline: Duration,
    ) -> Result<R, MailboxError> {
        let (tx, rx) = oneshot();
        self.send_control(build(tx.into()))?;
        await_reply(rx, deadline).await
    }

    /// Returns the number of data messages that are queued or being handled, for metrics and load reports.
    pub fn backlog(&self) -> usize {
        self.lanes
            .bounds
            .data
            .saturating_sub(self.lanes.data.available_permits())
    }

    fn post_data(&self, message: M, permit: OwnedSemaphorePermit) -> Result<(), MailboxError> {
        self.post(Envelope {
            lanes: Some(Arc::clone(&self.lanes)),
            payload: EnvelopePayload::Data {
                message,
                permit: Some(permit),
            },
        })
    }

    fn post(&self, mail: Envelope<M>) -> Result<(), MailboxError> {
        // On failure the envelope is dropped here, which releases its permit.
        self.actor.send_message(mail).map_err(|_| MailboxError::Closed)
    }
}

/// A message and its permit, as they travel through ractor's queue. This is the actor's `Msg` type.
#[derive(Debug)]
pub struct Envelope<M> {
    lanes: Option<Arc<Lanes<M>>>,
    payload: EnvelopePayload<M>,
}

impl<M> Envelope<M> {
    /// Wraps an internal message, such as the result of one of the actor's tasks or timers. It needs no
    /// permit, because the number of such messages is bounded by the number of tasks.
    pub fn internal(message: M) -> Self {
        Self {
            lanes: None,
            payload: EnvelopePayload::Data {
                message,
                permit: None,
            },
        }
    }

    /// Returns an iterator over the messages, control before data. Hold each permit until its message has been handled.
    pub fn open(mut self) -> OpenEnvelope<M> {
        let payload = std::mem::replace(&mut self.payload, EnvelopePayload::Taken);
        OpenEnvelope {
            lanes: self.lanes.take(),
            payload,
            popped: 0,
        }
    }
}

impl<M> Drop for Envelope<M> {
    fn drop(&mut self) {
        // If a wake-up is dropped unhandled, drop one control message too, so that its caller gets an error
        // and its permit is released. It does not matter which, because an envelope is dropped unopened only
        // once the actor has stopped.
        if let (EnvelopePayload::Wakeup, Some(lanes)) = (&self.payload, &self.lanes) {
            drop(lanes.pop());
        }
    }
}

/// An opened [`Envelope`]. Yields the queued control messages, then the envelope's own message.
#[derive(Debug)]
pub struct OpenEnvelope<M> {
    lanes: Option<Arc<Lanes<M>>>,
    payload: EnvelopePayload<M>,
    popped: usize,
}

impl<M> Iterator for OpenEnvelope<M> {
    type Item = (M, MailboxPermit);

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(control) = self.lanes.as_ref().and_then(|lanes| lanes.pop()) {
            self.popped += 1;
            return Some(control);
        }
        match std::mem::replace(&mut self.payload, EnvelopePayload::Taken) {
            EnvelopePayload::Data { message, permit } => Some((message, MailboxPermit(permit))),
            EnvelopePayload::Wakeup | EnvelopePayload::Taken => {
                self.popped += 1;
                None
            }
        }
    }
}

impl<M> Drop for OpenEnvelope<M> {
    fn drop(&mut self) {
        // The actor opened this wake-up but crashed before taking a message. See `Envelope::drop`.
        if let (EnvelopePayload::Wakeup, 0, Some(lanes)) = (&self.payload, self.popped, &self.lanes) {
            drop(lanes.pop());
        }
    }
}

/// A unit of capacity in a lane, released on drop.
#[derive(Debug)]
pub struct MailboxPermit(#[expect(dead_code, reason = "held for its drop")] Option<OwnedSemaphorePermit>);

#[derive(Debug)]
enum EnvelopePayload<M> {
    Data {
        message: M,
        permit: Option<OwnedSemaphorePermit>,
    },
    /// Prompts the actor to check the control lane. One is sent for each control message.
    Wakeup,
    Taken,
}

/// The state shared by all mailboxes and envelopes of one actor.
#[derive(Debug)]
struct Lanes<M> {
    bounds: MailboxBounds,
    data: Arc<Semaphore>,
    control: Arc<Semaphore>,
    /// The queued control messages. Each holds a `control` permit, which limits their number.
    control_queue: Mutex<VecDeque<(M, MailboxPermit)>>,
}

impl<M> Lanes<M> {
    fn push(&self, item: (M, MailboxPermit)) {
        self.control_queue
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push_back(item);
    }

    fn pop(&self) -> Option<(M, MailboxPermit)> {
        self.control_queue
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .pop_front()
    }
}

fn take_permit(lane: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, MailboxError> {
    Arc::clone(lane).try_acquire_owned().map_err(|error| match error {
        TryAcquireError::NoPermits => MailboxError::Busy,
        TryAcquireError::Closed => MailboxError::Closed,
    })
}

async fn await_reply<R>(
    receiver: ractor::concurrency::OneshotReceiver<R>,
    deadline: Duration,
) -> Result<R, MailboxError> {
    match tokio::time::timeout(deadline, receiver).await {
        Ok(Ok(reply)) => Ok(reply),
        Ok(Err(_)) => Err(MailboxError::Closed),
        Err(_) => Err(MailboxError::TimedOut),
    }
}

#[cfg(test)]
mod tests;
