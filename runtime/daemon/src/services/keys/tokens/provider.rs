//! The background task that fetches one identity provider's keys.
//!
//! The fetch runs in a task of its own, so that a caller that disconnects does not cancel a fetch that others are waiting
//! for. The task fetches at most once every 5 seconds, however many tokens name unknown keys.

use std::sync::Arc;
use std::time::Duration;

use anthill_api::signing_keys;
use anthill_contracts::ports::clock::Clock;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time;
use tracing::warn;

use super::jwk::public_keys;
use super::key_set::{FETCH_INTERVAL_MIN, KeySet};

/// Maximum time that a request waits for new keys. A working provider responds sooner.
const FETCH_WAIT: Duration = Duration::from_secs(6);

/// A handle to an identity provider's keys. Dropping it stops the fetches.
pub(super) struct OidcKeyFetcher {
    key_set: watch::Receiver<KeySet>,
    refresh_requested: Arc<Notify>,
    clock: Arc<dyn Clock>,
    _task: JoinSet<()>,
}

impl OidcKeyFetcher {
    /// Starts fetching an issuer's keys. Must be called within a tokio runtime.
    pub(super) fn start(issuer: &str, clock: Arc<dyn Clock>) -> Self {
        let (news, key_set) = watch::channel(KeySet::default());
        let refresh_requested = Arc::new(Notify::new());
        let mut asking = JoinSet::new();
        asking.spawn(fetch_loop(
            issuer.to_owned(),
            news,
            Arc::clone(&refresh_requested),
            Arc::clone(&clock),
        ));
        Self {
            key_set,
            refresh_requested,
            clock,
            _task: asking,
        }
    }

    /// Returns the currently cached keys.
    pub(super) fn key_set(&self) -> KeySet {
        self.key_set.borrow().clone()
    }

    /// Requests a fetch and waits for it, unless the last one was too recent.
    pub(super) async fn refresh(&self) {
        let mut known = self.key_set.clone();
        let may_ask = known.borrow_and_update().may_fetch(self.clock.mono());
        if may_ask {
            self.refresh_requested.notify_one();
            // After the timeout, continue with the cached keys.
            let _ = time::timeout(FETCH_WAIT, known.changed()).await;
        }
    }

    /// Returns the error of the last fetch, if it failed. Waits for the first fetch if necessary.
    pub(super) async fn last_error(&self) -> Option<String> {
        if !self.key_set().was_attempted() {
            self.refresh().await;
        }
        self.key_set().last_error().map(str::to_owned)
    }
}

/// Fetches an issuer's keys periodically, and sooner if a caller needs an unknown key.
async fn fetch_loop(issuer: String, news: watch::Sender<KeySet>, wanted: Arc<Notify>, clock: Arc<dyn Clock>) {
    loop {
        let answer = signing_keys(&issuer).await;
        let answer = answer.and_then(|document| public_keys(&document));
        let was_well = news.borrow().last_error().is_none();
        if let Err(problem) = &answer
            && was_well
        {
            warn!(issuer, problem, "cannot fetch the keys of an identity provider");
        }
        news.send_modify(|known| known.apply_fetch(answer, clock.mono()));
        time::sleep(FETCH_INTERVAL_MIN).await;
        let rest = news.borrow().refresh_delay();
        // A timeout and a caller's request both trigger the next fetch.
        let _ = time::timeout(rest, wanted.notified()).await;
    }
}
