//! Rounds that callers ask for: a collection may take longer than a request.
//!
//! A round goes on whether or not its caller waits. An answer comes soon in any case, and names the round where that is not
//! over; a caller that asks for this round gets its outcome. The way rejected was to do a bounded part of the work in each
//! request: which bodies may go is known only when all journals were looked through.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::operations::{Collection, CollectionRequest};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time;

/// How long a caller waits for an outcome at once; a server gives up later.
const ANSWERED_WITHIN: Duration = Duration::from_secs(20);

/// What has come of a round.
type Outcome = Result<Collection, UserError>;

/// The rounds that callers have begun. Each holds what it works on, also where its callers are gone.
#[derive(Default)]
pub(super) struct Rounds(Mutex<Begun>);

#[derive(Default)]
struct Begun {
    /// The last round that removes, and the last one that only tells what it would.
    last: BTreeMap<bool, Round>,
    tasks: JoinSet<()>,
}

#[derive(Clone)]
struct Round {
    number: u64,
    outcome: watch::Receiver<Option<Outcome>>,
}

impl Round {
    fn is_under_way(&self) -> bool {
        // Without a sender it has ended without an outcome.
        self.outcome.borrow().is_none() && !self.outcome.is_closed()
    }
}

impl Rounds {
    /// The outcome of the round that is asked for, or of the one under way, or of another one that begins now. Where it is
    /// not over soon, the answer names it and tells nothing else.
    pub(super) async fn outcome<C>(
        &self,
        request: &CollectionRequest,
        collect: impl FnOnce() -> C + Send,
    ) -> Outcome
    where
        C: Future<Output = Outcome> + Send + 'static,
    {
        let Round { number, mut outcome } = self.round(request, collect);
        let waiting = time::timeout(ANSWERED_WITHIN, outcome.wait_for(Option::is_some));
        let Ok(waited) = waiting.await else {
            return Ok(Collection {
                round: Some(number),
                ..Collection::default()
            });
        };
        let told = waited.ok().and_then(|told| Option::clone(&told));
        told.unwrap_or_else(|| {
            let message = "garbage collection ended without a result";
            Err(UserError::new(&codes::DEFECT, message))
        })
    }

    fn round<C>(&self, request: &CollectionRequest, collect: impl FnOnce() -> C) -> Round
    where
        C: Future<Output = Outcome> + Send + 'static,
    {
        let mut begun = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Begun { last, tasks } = &mut *begun;
        let known = last.get(&request.dry_run);
        if let Some(round) = known
            && (request.round == Some(round.number) || round.is_under_way())
        {
            return round.clone();
        }
        let (tell, outcome) = watch::channel(None);
        let round = Round {
            number: known.map_or(1, |round| round.number + 1),
            outcome,
        };
        last.insert(request.dry_run, round.clone());
        while tasks.try_join_next().is_some() {}
        let collecting = collect();
        tasks.spawn(async move {
            tell.send_replace(Some(collecting.await));
        });
        round
    }
}

#[cfg(test)]
mod tests;
