//! A buffer for the events of a streamed response.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::ports::model::{DeltaSink, ModelDelta, RelayedChunk};
use tokio::sync::Notify;

/// Buffers events until the client reads them, so that a slow client does not delay the model.
#[derive(Default)]
pub struct LiveEvents {
    state: Mutex<EventBuffer>,
    has_events: Notify,
}

#[derive(Default)]
struct EventBuffer {
    unsent: String,
    held: String,
    ignored: Vec<String>,
    /// The number of events that were passed to the client.
    sent: usize,
    /// Whether the request was resent after the client had received events. The new response's events cannot
    /// continue that stream.
    is_broken: bool,
}

impl LiveEvents {
    /// Returns an empty stream, and the sink that fills it.
    pub fn new() -> (Arc<Self>, DeltaSink) {
        let live = Arc::new(Self::default());
        let filled = Arc::clone(&live);
        (live, Arc::new(move |delta| filled.add(delta)))
    }

    fn add(&self, delta: ModelDelta) {
        let ModelDelta::Relayed(relayed) = delta else {
            return;
        };
        let mut state = self.lock();
        match relayed {
            RelayedChunk::Begin(ignored) => {
                *state = EventBuffer {
                    ignored,
                    sent: state.sent,
                    is_broken: state.sent > 0,
                    ..EventBuffer::default()
                };
            }
            _ if state.is_broken => {}
            RelayedChunk::Events(events) => {
                state.unsent += &events;
                self.has_events.notify_one();
            }
            RelayedChunk::Held(events) => state.held += &events,
        }
    }

    /// Waits for events that can be sent before the response is journaled.
    pub(crate) async fn next(&self) -> String {
        loop {
            let events = self.lock().take_unsent();
            if !events.is_empty() {
                return events;
            }
            self.has_events.notified().await;
        }
    }

    /// Returns the remaining events. Call it once the response is journaled. Returns `None` if a retry broke the stream.
    pub(crate) fn remaining(&self) -> Option<String> {
        let mut state = self.lock();
        (!state.is_broken).then(|| state.take_unsent() + &state.held)
    }

    pub(crate) fn sent_count(&self) -> usize {
        self.lock().sent
    }

    pub(crate) fn ignored_hints(&self) -> Vec<String> {
        self.lock().ignored.clone()
    }

    fn lock(&self) -> MutexGuard<'_, EventBuffer> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl EventBuffer {
    fn take_unsent(&mut self) -> String {
        self.sent += self.unsent.matches("\n\n").count();
        std::mem::take(&mut self.unsent)
    }
}
