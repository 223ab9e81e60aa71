//! Lets tries out to the models of one provider: at the pace that each bears, and one at a time while it is out of order.
//!
//! Tries wait in line, and only the first of them looks at the clock. So a limit that was learned meanwhile holds for all
//! that wait. Rejected: to give each its moment when it comes. The moments would be those of limits that no longer hold.
//!
//! Who is first is for the turns of the requests to say. The first one asks with a place at the provider in hand, so that what
//! it hears holds when it goes out, and gives the place back where it has to wait: others may use it for other models.
//!
//! What other nodes of a fleet say counts when it is looked at, so what they no longer say leaves nothing behind.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::fleet::ProviderNews;
use anthill_contracts::ports::model::{ModelDelay, ModelError, RequestTurn, RequestTurns};
use metrics::{gauge, histogram};
use reqwest::header::HeaderMap;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

use super::breaker::{Attempt, Breaker};
use super::demand::{Demand, Sent};
use super::failure::{Failure, FailureKind};
use super::limits;
use super::pace::{Pace, Place};
use super::peers::{Account, AccountModel, LIFETIME, Others};
use super::time_left::TimeLeft;
use crate::config::ProviderConfig;
use crate::metrics::{OPEN_BREAKERS, PACE_SECONDS};

/// Most models of a provider that are remembered while none is asked: their names come from jobs.
const MODELS_MAX: usize = 256;

/// The limiters of one provider.
pub(crate) struct Limiters {
    provider: String,
    clock: Arc<dyn Clock>,
    concurrency_max: u32,
    permits: Arc<Semaphore>,
    wait_max: Duration,
    account: Account,
    by_model: Mutex<BTreeMap<String, Arc<Limiter>>>,
    /// Since when every request has ended without an answer, and how the last one has; nothing where that was answered.
    unanswered: Mutex<Option<(Timestamp, String)>>,
}

/// The limiter of one model.
pub(crate) struct Limiter {
    provider: String,
    clock: Arc<dyn Clock>,
    /// For as many tries at a time as the provider takes, whichever of its models they ask.
    permits: Arc<Semaphore>,
    /// Held by the first in line.
    line: tokio::sync::Mutex<()>,
    state: Mutex<State>,
    /// Wakes the first in line.
    changed: Notify,
    /// Held once more by each that waits in line.
    waiting: Arc<()>,
    /// For what other nodes find of the model.
    account: AccountModel,
}

struct State {
    pace: Pace,
    breaker: Breaker,
    sent: Sent,
    /// Until when the first in line has to wait for the pace or for an outage, and not for a place; the latest time there is
    /// where that is not known.
    held: Option<Duration>,
}

/// A try that was let out, with its place at the provider. Dropped without an outcome, because its caller has gone, it says
/// nothing of the provider.
pub(crate) struct Admission<'a> {
    limiter: &'a Limiter,
    place: Place,
    attempt: Attempt,
    _room: (RequestTurn, SemaphorePermit<'a>),
}

impl Limiters {
    /// Those of a provider that was never asked.
    pub(crate) fn new(
        provider: &str,
        config: &ProviderConfig,
        clock: Arc<dyn Clock>,
        account: Account,
    ) -> Self {
        Self {
            provider: provider.to_owned(),
            clock,
            concurrency_max: config.concurrency_max,
            permits: Arc::new(Semaphore::new(config.concurrency_max as usize)),
            wait_max: config.retry_wait_max.duration(),
            account,
            by_model: Mutex::default(),
            unanswered: Mutex::default(),
        }
    }

    /// Takes in how a request has ended, after all its tries.
    pub(crate) fn ended(&self, error: Option<&ModelError>) {
        // What concerns one request or one model is an answer.
        let failure =
            error.filter(|error| error.concerns_all() && !matches!(error, ModelError::ModelMissing { .. }));
        let mut unanswered = self.unanswered.lock().unwrap_or_else(PoisonError::into_inner);
        let first = unanswered.take().map(|(since, _)| since);
        *unanswered = failure.map(|error| (first.unwrap_or_else(|| self.clock.now()), error.to_string()));
    }

    /// Since when requests fail, and how that shows; nothing where the last one was answered and no model is out of order.
    pub(crate) fn outage(&self) -> Option<(Timestamp, String)> {
        let unanswered = self.unanswered.lock().unwrap_or_else(PoisonError::into_inner);
        let by_model = self.by_model.lock().unwrap_or_else(PoisonError::into_inner);
        let outages = by_model.values().filter_map(|limiter| limiter.delay()?.outage);
        outages.chain(unanswered.clone()).min_by_key(|(since, _)| *since)
    }

    /// What this node finds of the models that it asks.
    pub(crate) fn news(&self) -> Vec<ProviderNews> {
        let by_model = self.by_model.lock().unwrap_or_else(PoisonError::into_inner);
        by_model.values().filter_map(|limiter| limiter.news()).collect()
    }

    /// Has all that wait look again at what other nodes say.
    pub(crate) fn wake(&self) {
        let by_model = self.by_model.lock().unwrap_or_else(PoisonError::into_inner);
        for limiter in by_model.values() {
            limiter.changed.notify_one();
        }
    }

    /// What keeps requests to a model waiting.
    pub(crate) fn delay(&self, model: &str) -> Option<ModelDelay> {
        let by_model = self.by_model.lock().unwrap_or_else(PoisonError::into_inner);
        by_model.get(model)?.delay()
    }

    /// The one of this model.
    pub(crate) fn of(&self, model: &str) -> Arc<Limiter> {
        let mut by_model = self.by_model.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(limiter) = by_model.get(model) {
            return Arc::clone(limiter);
        }
        if by_model.len() >= MODELS_MAX {
            by_model.retain(|_, limiter| Arc::strong_count(limiter) > 1);
        }
        // Answers of models take a second and longer, so a rate of one a second for each request at a time binds nothing.
        let free = f64::from(self.concurrency_max);
        let limiter = Arc::new(Limiter {
            provider: self.provider.clone(),
            clock: Arc::clone(&self.clock),
            permits: Arc::clone(&self.permits),
            line: tokio::sync::Mutex::default(),
            state: Mutex::new(State {
                pace: Pace::new(free, self.wait_max),
                breaker: Breaker::default(),
                sent: Sent::default(),
                held: None,
            }),
            changed: Notify::new(),
            waiting: Arc::default(),
            account: self.account.model(model),
        });
        // Shows that the breaker is closed before it opens for the first time.
        limiter.count_open(0.0);
        by_model.insert(model.to_owned(), Arc::clone(&limiter));
        limiter
    }
}

impl Limiter {
    /// Waits in turn until a try with this estimate of tokens may go out. Only the time for which the provider keeps it waiting
    /// is taken from what it has left.
    ///
    /// Returns `None` if its time is up, or if it has a fallback and the breaker would make it wait.
    pub(crate) async fn admit(
        &self,
        tokens: u64,
        turns: &dyn RequestTurns,
        left: &mut TimeLeft,
    ) -> Option<Admission<'_>> {
        let came = self.clock.mono();
        let has_fallback = turns.fallback().is_some();
        if turns.are_patient() || has_fallback {
            self.lock().breaker.trust();
        }
        let _waiting = Arc::clone(&self.waiting);
        let _next = turns.next().await;
        // Where turns come at once, there may be several that are next.
        let _first = self.line.lock().await;
        let (room, (place, attempt)) = loop {
            let turn = turns.place().await;
            let permit = self.permits.acquire().await;
            let room = (turn, permit.expect("the semaphore is never closed"));
            match self.ask(tokens) {
                Ok(admitted) => break (room, admitted),
                Err(_) if has_fallback && self.lock().breaker.outage().is_some() => return None,
                Err(wait) => {
                    drop(room);
                    // What other tries hear may shorten the wait, and so may the silence of other nodes.
                    let waiting = tokio::time::timeout(wait.min(LIFETIME), self.changed.notified());
                    let _ = left.spend(waiting).await.ok()?;
                }
            }
        };
        let waited = self.clock.mono().saturating_sub(came);
        histogram!(PACE_SECONDS, "provider" => self.provider.clone()).record(waited.as_secs_f64());
        Some(Admission {
            limiter: self,
            place,
            attempt,
            _room: room,
        })
    }

    /// Since when and why the provider does not answer, where it is out of order.
    pub(crate) fn outage(&self) -> Option<String> {
        let (since, reason) = self.delay()?.outage?;
        Some(format!("unavailable since {since}: {reason}"))
    }

    /// Takes in that a request has used up its retries, with this failure at last. Where the provider is out of order, answers how
    /// long it is left alone.
    pub(crate) fn used_up(&self, retries_max: u32, failure: &Failure) -> Option<Duration> {
        self.change(|state, now| {
            if state.breaker.used_up(now, retries_max, failure.outline()) {
                self.tell_outage(failure);
            }
            state.breaker.closed_for(now)
        })
    }

    /// What keeps requests waiting.
    fn delay(&self) -> Option<ModelDelay> {
        let state = self.lock();
        let mono = self.clock.mono();
        let now = self.clock.now();
        let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        let outage = state.breaker.outage().map(|outage| {
            let ago = millis(mono.saturating_sub(outage.since));
            (Timestamp(now.0.saturating_sub(ago)), outage.reason.clone())
        });
        let held = state.held.filter(|until| *until > mono);
        if outage.is_none() && held.is_none() {
            return None;
        }
        // While a single request is out, the others wait for what comes of it.
        let known = held.filter(|until| *until < Duration::MAX);
        let until = known.map(|until| Timestamp(now.0.saturating_add(millis(until.saturating_sub(mono)))));
        Some(ModelDelay { outage, until })
    }

    fn ask(&self, tokens: u64) -> Result<(Place, Attempt), Duration> {
        let others = self.account.others(self.clock.mono());
        let mut state = self.lock();
        let now = self.clock.mono();
        self.heed(&mut state, now, others);
        let admitted = state.ask(now, tokens);
        state.held = admitted.as_ref().err().map(|wait| now.saturating_add(*wait));
        if admitted.is_ok() {
            state.sent.add(now);
        }
        admitted
    }

    /// Goes by what other nodes find.
    fn heed(&self, state: &mut State, now: Duration, others: Others) {
        let demand = Demand {
            // The one that asks is there in any case.
            own: state.sent.per_minute(now, self.held(state).max(1.0)),
            others: others.wanted,
        };
        state.pace.heed(now, demand, others.pace);
        let was_open = state.breaker.outage().is_some();
        state.breaker.heed(now, others.turn);
        match (was_open, state.breaker.outage().is_some()) {
            (false, true) => {
                self.count_open(1.0);
                tracing::info!(
                    provider = %self.provider,
                    "other nodes get no response from the provider; sending one request at a time"
                );
            }
            (true, false) => self.count_open(-1.0),
            _ => {}
        }
    }

    /// What this node finds of the model.
    fn news(&self) -> Option<ProviderNews> {
        let state = self.lock();
        let now = self.clock.mono();
        let wanted = state.sent.per_minute(now, self.held(&state));
        let closed_for = state.breaker.closed_for(now);
        self.account.news(wanted, state.pace.found(now), closed_for)
    }

    /// How many tries wait that would go out if the provider let them.
    fn held(&self, state: &State) -> f64 {
        if state.held.is_some() {
            (Arc::strong_count(&self.waiting) - 1) as f64
        } else {
            0.0
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut State, Duration) -> T) -> T {
        let result = change(&mut self.lock(), self.clock.mono());
        self.changed.notify_one();
        result
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells that the breaker has opened over this failure.
    fn tell_outage(&self, failure: &Failure) {
        self.count_open(1.0);
        tracing::warn!(
            provider = %self.provider,
            reason = failure.outline(),
            "most requests are failing; sending one request at a time until the provider recovers"
        );
    }

    /// Adds to the open breakers of the provider.
    fn count_open(&self, more: f64) {
        gauge!(OPEN_BREAKERS, "provider" => self.provider.clone()).increment(more);
    }
}

impl State {
    fn ask(&mut self, now: Duration, tokens: u64) -> Result<(Place, Attempt), Duration> {
        let wait = self.breaker.wait(now);
        if !wait.is_zero() {
            return Err(wait);
        }
        let place = self.pace.ask(now, tokens)?;
        Ok((place, self.breaker.begin()))
    }
}

impl Drop for Limiter {
    fn drop(&mut self) {
        if self.lock().breaker.outage().is_some() {
            self.count_open(-1.0);
        }
    }
}

impl Admission<'_> {
    /// Takes in the headers of the response, as soon as they have come.
    pub(crate) fn heard(&self, headers: &HeaderMap) {
        let limits = limits::read(headers, self.limiter.clock.now());
        self.limiter
            .change(|state, now| state.pace.heard(now, &self.place, limits));
    }

    /// Takes in the whole answer, and the tokens that the provider has counted.
    pub(crate) fn answered(mut self, tokens: Option<u64>) {
        let attempt = self.end();
        self.limiter.change(|state, now| {
            if let Some(tokens) = tokens {
                state.pace.answered(&self.place, tokens);
            }
            self.has_answer(state, now, attempt);
        });
    }

    /// Takes in a failure. Where the provider is out of order, answers how long it is left alone.
    pub(crate) fn failed(mut self, failure: &Failure) -> Option<Duration> {
        let attempt = self.end();
        self.limiter.change(|state, now| {
            // Where no connection stands there are no headers to wait for.
            state.pace.heard(now, &self.place, [None, None]);
            if failure.is_busy {
                state.pace.refused(now, &self.place, failure.retry_after);
            }
            if failure.kind != FailureKind::Passing || failure.is_busy {
                self.has_answer(state, now, attempt);
            } else if state.breaker.failed(now, attempt, failure.outline()) {
                self.limiter.tell_outage(failure);
            }
            let outage = state.breaker.outage()?;
            Some(outage.next.saturating_sub(now))
        })
    }

    /// The provider is there, whatever it has said.
    fn has_answer(&self, state: &mut State, now: Duration, attempt: Attempt) {
        if state.breaker.answered(attempt) {
            state.pace.resume(now, &self.place);
            self.limiter.count_open(-1.0);
            tracing::info!(provider = %self.limiter.provider, "the provider has recovered");
        }
    }

    /// What the try was to the breaker, which hears of its outcome now.
    fn end(&mut self) -> Attempt {
        std::mem::replace(&mut self.attempt, Attempt::Usual)
    }
}

impl Drop for Admission<'_> {
    fn drop(&mut self) {
        if self.attempt == Attempt::Probe {
            self.limiter.change(|state, _| state.breaker.abandoned());
        }
    }
}

#[cfg(test)]
mod tests;
