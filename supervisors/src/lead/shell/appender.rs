//! Submits a lead's frames to the store in order. The next frame is enqueued before the previous one is durable.
//!
//! Outcomes are returned in the same order. None follows the first failure, because the frames after a failed one are
//! not written either, and the lead stops.

use std::sync::Arc;

use anthill_contracts::ports::store::{Append, Store};
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

use super::LeadMessage;
use crate::lead::journal::enqueue_with_retry;
use crate::lead::machine::FRAMES_AHEAD_MAX;

/// A handle to the task that appends frames.
pub(super) struct Appender(mpsc::Sender<Append>);

impl Appender {
    /// Returns the handle and the task's future. `tell` receives the outcome of each frame.
    pub(super) fn new(
        store: Arc<dyn Store>,
        tell: impl Fn(LeadMessage) + Send,
    ) -> (Self, impl Future<Output = ()> + Send) {
        let (frames, waiting) = mpsc::channel(FRAMES_AHEAD_MAX);
        (Self(frames), run(store, waiting, tell))
    }

    /// Queues the next frame. The machine never has more frames in flight than the channel holds. If the task has
    /// ended, the failure that ended it is already in the lead's mailbox.
    pub(super) fn append(&self, frame: Append) {
        let taken = self.0.try_send(frame);
        assert!(
            !matches!(taken, Err(TrySendError::Full(_))),
            "too many journal frames in flight"
        );
    }
}

async fn run(store: Arc<dyn Store>, mut frames: mpsc::Receiver<Append>, tell: impl Fn(LeadMessage) + Send) {
    let mut written = FuturesOrdered::new();
    loop {
        let (seq, outcome) = tokio::select! {
            biased;
            Some(ended) = written.next() => ended,
            Some(frame) = frames.recv() => {
                let seq = frame.seq;
                let taken = enqueue_with_retry(&*store, frame).await;
                // Report a rejected frame after the earlier ones, because one of their failures is the real cause.
                written.push_back(async move {
                    match taken {
                        Ok(durable) => (seq, durable.await),
                        Err(error) => (seq, Err(error)),
                    }
                });
                continue;
            }
            else => return,
        };
        let is_over = outcome.is_err();
        tell(LeadMessage::Appended { seq, outcome });
        if is_over {
            return;
        }
    }
}
