//! Hands a lead's frames to the store in their order: the next one is on its way before the last one is durable.
//!
//! The outcomes come back in the same order. After the first failure none follows: what stands behind a frame that was
//! not written is not written either, and the lead stops.

use std::sync::Arc;

use anthill_contracts::ports::store::{Append, Store};
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

use super::LeadMessage;
use crate::lead::journal::enqueue_patiently;
use crate::lead::machine::FRAMES_AHEAD_MAX;

/// The way to a task that appends.
pub(super) struct Appender(mpsc::Sender<Append>);

impl Appender {
    /// The way, and the work of the task behind it; `tell` hears how each frame ended.
    pub(super) fn new(
        store: Arc<dyn Store>,
        tell: impl Fn(LeadMessage) + Send,
    ) -> (Self, impl Future<Output = ()> + Send) {
        let (frames, waiting) = mpsc::channel(FRAMES_AHEAD_MAX);
        (Self(frames), run(store, waiting, tell))
    }

    /// Takes the next frame. The machine has no more of them under way than fit; where the task has ended, the failure
    /// that ended it is in the lead's mail already.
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
                let taken = enqueue_patiently(&*store, frame).await;
                // A frame that is refused waits for those before it: theirs is the failure that says why.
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
