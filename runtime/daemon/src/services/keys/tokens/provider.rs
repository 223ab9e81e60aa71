//! The background task that fetches one identity provider's keys.
//!
//! The task belongs to the provider and not to a request; otherwise a caller that disconnects would cancel a fetch that
//! others are waiting for. It fetches at most once every 5 seconds, however many tokens name unknown keys.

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

/// The time for which a request waits for new keys. A working provider responds within it.
const WAIT: Duration = Duration::from_secs(6);

/// A handle to an identity provider's keys. Dropping it stops the fetches.
pub(super) struct Provider {
    known: watch::Receiver<KeySet>,
    wanted: Arc<Notify>,
    clock: Arc<dyn Clock>,
    _asking: JoinSet<()>,
}

impl Provider {
    /// Starts fetching an issuer's keys. Must be called within a tokio runtime.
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

    /// Returns the currently cached keys.
    pub(super) fn known(&self) -> KeySet {
        self.known.borrow().clone()
    }

    /// Requests a fetch and waits for it, unless the last one was too recent.
    pub(super) async fn renew(&self) {
        let mut known = self.known.clone();
        let may_ask = known.borrow_and_update().may_ask(self.clock.mono());
        if may_ask {
            self.wanted.notify_one();
            // After the timeout, continue with the cached keys.
            let _ = time::timeout(WAIT, known.changed()).await;
        }
    }

    /// Returns the error of the last fetch, if it failed. Waits for the first fetch if necessary.
    pub(super) async fn trouble(&self) -> Option<String> {
        if !self.known().was_asked() {
            self.renew().await;
        }
        self.known().trouble().map(str::to_owned)
    }
}

/// Fetches an issuer's keys periodically, and sooner if a caller needs an unknown key.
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
        // A timeout and a caller's request both trigger the next fetch.
        let _ = time::timeout(rest, wanted.notified()).await;
    }
}
