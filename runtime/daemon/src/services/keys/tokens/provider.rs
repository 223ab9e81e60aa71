//! One identity provider, which is asked for its keys in the background.
//!
//! The task belongs to the provider and to no request: a caller that breaks off would otherwise end the question that others
//! wait for. It asks at most once in 5 seconds, however many tokens name keys that are not known.

use std::sync::Arc;
use std::time::Duration;

use anthill_api::signing_keys;
use anthill_contracts::ports::clock::Clock;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time;
use tracing::warn;

use super::jwk::public_keys;
use super::key_set::{ASK_EVERY, KeySet};

/// How long a request waits for new keys. A provider that answers at all has done so by then.
const WAIT: Duration = Duration::from_secs(6);

/// An identity provider at work. It is asked no more when this is dropped.
pub(super) struct Provider {
    known: watch::Receiver<KeySet>,
    wanted: Arc<Notify>,
    clock: Arc<dyn Clock>,
    _asking: JoinSet<()>,
}

impl Provider {
    /// Begins to ask an issuer. Called within a runtime.
    pub(super) fn start(issuer: &str, clock: Arc<dyn Clock>) -> Self {
        let (news, known) = watch::channel(KeySet::default());
        let wanted = Arc::new(Notify::new());
        let mut asking = JoinSet::new();
        asking.spawn(ask(
            issuer.to_owned(),
            news,
            Arc::clone(&wanted),
            Arc::clone(&clock),
        ));
        Self {
            known,
            wanted,
            clock,
            _asking: asking,
        }
    }

    /// What is known of its keys now.
    pub(super) fn known(&self) -> KeySet {
        self.known.borrow().clone()
    }

    /// Has it asked for its keys once more and waits for the answer, unless it was asked a moment ago.
    pub(super) async fn renew(&self) {
        let mut known = self.known.clone();
        let may_ask = known.borrow_and_update().may_ask(self.clock.mono());
        if may_ask {
            self.wanted.notify_one();
            // What is known when the time is over has to do.
            let _ = time::timeout(WAIT, known.changed()).await;
        }
    }

    /// Why its keys cannot be read; nothing where they can.
    pub(super) async fn trouble(&self) -> Option<String> {
        if !self.known().was_asked() {
            self.renew().await;
        }
        self.known().trouble().map(str::to_owned)
    }
}

/// Asks an issuer for its keys again and again: now and then, and sooner where a caller needs one that is not known.
async fn ask(issuer: String, news: watch::Sender<KeySet>, wanted: Arc<Notify>, clock: Arc<dyn Clock>) {
    loop {
        let answer = signing_keys(&issuer).await;
        let answer = answer.and_then(|document| public_keys(&document));
        let was_well = news.borrow().trouble().is_none();
        if let Err(problem) = &answer
            && was_well
        {
            warn!(issuer, problem, "cannot fetch the keys of an identity provider");
        }
        news.send_modify(|known| known.take(answer, clock.mono()));
        time::sleep(ASK_EVERY).await;
        let rest = news.borrow().rest();
        // Time that is over and a caller that waits are the same here.
        let _ = time::timeout(rest, wanted.notified()).await;
    }
}
