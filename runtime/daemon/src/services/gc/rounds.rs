//! Runs garbage collections and erasures in the background, because they may outlast a request. Each is called a round.
//!
//! A round continues whether or not its caller waits. If it does not finish soon, the request returns the round's ID, with
//! which the caller can request the outcome later. Doing a bounded part of the work in each request is not possible, because
//! the removable blobs are known only after all journals have been scanned.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time;

/// Maximum time that one request waits for an outcome. It is shorter than the server's timeout.
const OUTCOME_WAIT: Duration = Duration::from_secs(20);

/// The number of stored rounds above which finished ones are discarded.
const ENDED_MAX: usize = 64;

/// The result of a round, or its number if it is still in progress.
pub(super) type Outcome<T> = Result<Result<T, u64>, UserError>;

/// The background garbage collections or erasures that callers have started, keyed by request. Each owns the data that it
/// works on, so it continues after its callers are gone.
pub(super) struct BackgroundRounds<K, T>(Mutex<BackgroundRoundsInner<K, T>>);

struct BackgroundRoundsInner<K, T> {
    /// The latest background operation for each request key.
    last: BTreeMap<K, Round<T>>,
    tasks: JoinSet<()>,
}

#[derive(Clone)]
struct Round<T> {
    number: u64,
    outcome: watch::Receiver<Option<Result<T, UserError>>>,
}

impl<T> Round<T> {
    fn is_in_progress(&self) -> bool {
        // A closed channel means that the round ended without an outcome.
        self.outcome.borrow().is_none() && !self.outcome.is_closed()
    }
}

impl<K: Ord, T: Clone + Send + Sync + 'static> BackgroundRounds<K, T> {
    pub(super) fn new() -> Self {
        Self(Mutex::new(BackgroundRoundsInner {
            last: BTreeMap::new(),
            tasks: JoinSet::new(),
        }))
    }

    /// Waits a limited time for the outcome of the latest operation for `key`, if its ID is `asked` or it is still running.
    /// Otherwise starts `work` as a new operation, and waits for that.
    pub(super) async fn wait_for_outcome<C>(
        &self,
        key: K,
        asked: Option<u64>,
        work: impl FnOnce() -> C + Send,
    ) -> Outcome<T>
    where
        C: Future<Output = Result<T, UserError>> + Send + 'static,
    {
        let Round { number, mut outcome } = self.get_or_start(key, asked, work);
        let waiting = time::timeout(OUTCOME_WAIT, outcome.wait_for(Option::is_some));
        let Ok(waited) = waiting.await else {
            return Ok(Err(number));
        };
        let told = waited.ok().and_then(|told| Option::clone(&told));
        told.ok_or_else(|| UserError::new(&codes::DEFECT, "the round ended without a result"))?
            .map(Ok)
    }

    fn get_or_start<C>(&self, key: K, asked: Option<u64>, work: impl FnOnce() -> C) -> Round<T>
    where
        C: Future<Output = Result<T, UserError>> + Send + 'static,
    {
        let mut started = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let BackgroundRoundsInner { last, tasks } = &mut *started;
        let known = last.get(&key);
        if let Some(round) = known
            && (asked == Some(round.number) || round.is_in_progress())
        {
            return round.clone();
        }
        let (tell, outcome) = watch::channel(None);
        let round = Round {
            number: known.map_or(1, |round| round.number + 1),
            outcome,
        };
        if last.len() > ENDED_MAX {
            last.retain(|_, round| round.is_in_progress());
        }
        last.insert(key, round.clone());
        while tasks.try_join_next().is_some() {}
        let working = work();
        tasks.spawn(async move {
            tell.send_replace(Some(working.await));
        });
        round
    }
}

#[cfg(test)]
mod tests;
