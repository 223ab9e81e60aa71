//! The text of a response while it arrives.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::protocol::Reply;
use anthill_contracts::ports::gateway::PendingReply;
use anthill_contracts::ports::model::{DeltaSink, ModelDelta};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::sync::Notify;

/// Collects text until its client reads it, so that a slow client delays no model.
#[derive(Default)]
pub struct LiveText {
    state: Mutex<State>,
    grown: Notify,
}

#[derive(Default)]
struct State {
    text: String,
    /// The bytes of it that were passed on.
    sent: usize,
    /// Whether the request was retried after that, so that more text would not continue it.
    is_broken: bool,
}

/// A part of a streamed response.
pub(crate) enum Piece {
    Text(String),
    End(Result<Reply, UserError>),
}

impl LiveText {
    /// Returns an empty text, and the sink that fills it.
    pub fn new() -> (Arc<Self>, DeltaSink) {
        let live = Arc::new(Self::default());
        let filled = Arc::clone(&live);
        (live, Arc::new(move |delta| filled.add(delta)))
    }

    fn add(&self, delta: ModelDelta) {
        let mut state = self.lock();
        match delta {
            ModelDelta::Text(text) if !state.is_broken => state.text.push_str(&text),
            ModelDelta::Text(_) => {}
            ModelDelta::Retry { .. } => {
                let sent = state.sent;
                state.text.truncate(sent);
                state.is_broken = sent > 0;
            }
        }
        self.grown.notify_one();
    }

    fn take(&self) -> Option<Piece> {
        let mut state = self.lock();
        let new = state.text[state.sent..].to_owned();
        state.sent = state.text.len();
        (!new.is_empty()).then_some(Piece::Text(new))
    }

    /// Returns the rest of a reply's text, and its end.
    fn rest(&self, reply: Result<Reply, UserError>) -> Vec<Piece> {
        let state = self.lock();
        let rest = reply
            .as_ref()
            .map(|reply| reply.text.strip_prefix(&state.text[..state.sent]));
        match rest {
            Ok(Some("")) | Err(_) => vec![Piece::End(reply)],
            Ok(Some(rest)) => vec![Piece::Text(rest.to_owned()), Piece::End(reply)],
            Ok(None) => {
                let message = "the provider failed within the stream, and its retry gave another response";
                vec![Piece::End(Err(UserError::new(
                    &codes::MODEL_UNAVAILABLE,
                    message,
                )))]
            }
        }
    }

    /// Returns the text as it arrives, and then the end.
    pub(crate) fn pieces(self: Arc<Self>, reply: PendingReply) -> BoxStream<'static, Piece> {
        let batches = stream::unfold(Some((self, reply)), |open| async move {
            let (live, mut reply) = open?;
            loop {
                tokio::select! {
                    biased;
                    reply = &mut reply => return Some((live.rest(reply), None)),
                    () = live.grown.notified() => {}
                }
                if let Some(piece) = live.take() {
                    return Some((vec![piece], Some((live, reply))));
                }
            }
        });
        batches.flat_map(stream::iter).boxed()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
