//! Admission control for a provider's models: applies each model's rate limit and circuit breaker.
//!
//! Attempts wait in a queue, and only its head checks the limits, so a newly learned limit applies to all
//! waiters. Attempts are not given a send time when they arrive, because the limits may change while they
//! wait.
//!
//! Each request's `RequestScheduler` decides the queue order. The head holds a concurrency slot while it
//! checks the limits, so that the result is still valid when it sends. It releases the slot if it must wait,
//! so that requests for other models can use it.
//!
//! Reports from other nodes of a fleet are read at each check, so an expired report has no lasting effect.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::fleet::ProviderReport;
use anthill_contracts::ports::model::{ModelDelay, ModelError, RequestPermit, RequestScheduler};
use metrics::{gauge, histogram};
use reqwest::header::HeaderMap;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

use super::breaker::{AttemptKind, CircuitBreaker};
use super::demand::{FleetDemand, RequestRateMeter};
use super::failure::{AttemptFailure, FailureKind};
use super::peers::{AccountModel, PeerModelStatus, ProviderAccount, REPORT_LIFETIME};
use super::rate_headers;
use super::rate_limit::{ModelRateLimiter, SendTicket};
use super::time_left::TimeLeft;
use crate::config::ProviderConfig;
use crate::metrics::{OPEN_BREAKERS, PACE_SECONDS};

/// Idle limiters are evicted once a provider has this many. Eviction is needed because jobs can name any number of models.
const MODELS_MAX: usize = 256;

/// The limiters of one provider.
pub(crate) struct Limiters {
    provider: String,
    clock: Arc<dyn Clock>,
    concurrency_max: u32,
    permits: Arc<Semaphore>,
    wait_max: Duration,
    account: ProviderAccount,
    by_model: Mutex<BTreeMap<String, Arc<Limiter>>>,
    /// While requests keep failing with provider-wide errors, the time of the first failure and the latest
    /// error. `None` if the last request got a response.
    failing_since: Mutex<Option<(Timestamp, String)>>,
}

/// The rate limiter and circuit breaker of one model.
pub(crate) struct Limiter {
    provider: String,
    clock: Arc<dyn Clock>,
    /// The provider's concurrency limit, shared by all of its models.
    permits: Arc<Semaphore>,
    /// Held by the attempt at the head of the queue.
    queue_head: tokio::sync::Mutex<()>,
    state: Mutex<LimiterState>,
    /// Wakes the head of the queue.
    changed: Notify,
    /// Cloned by each queued attempt, so that the reference count gives the queue length.
    waiting: Arc<()>,
    /// Exchanges this model's status with other nodes.
    account: AccountModel,
}

struct LimiterState {
    pace: ModelRateLimiter,
    breaker: CircuitBreaker,
    sent: RequestRateMeter,
    /// The time until which the rate limit or an outage blocks the head of the queue, or `Duration::MAX` if that is
    /// unknown. Waiting for a concurrency slot does not count.
    blocked_until: Option<Duration>,
}

/// Permission to send one attempt, which holds a concurrency slot. Dropping it without an outcome, as on cancellation,
/// counts as neither success nor failure.
pub(crate) struct AttemptPermit<'a> {
    limiter: &'a Limiter,
    ticket: SendTicket,
    attempt: AttemptKind,
    _slot: (RequestPermit, SemaphorePermit<'a>),
}

impl Limiters {
    pub(crate) fn new(
        provider: &str,
        config: &ProviderConfig,
        clock: Arc<dyn Clock>,
        account: ProviderAccount,
    ) -> Self {
        Self {
            provider: provider.to_owned(),
            clock,
            concurrency_max: config.concurrency_max,
            permits: Arc::new(Semaphore::new(config.concurrency_max as usize)),
            wait_max: config.retry_wait_max.duration(),
            account,
            by_model: Mutex::default(),
            failing_since: Mutex::default(),
        }
    }

    /// Records the final outcome of a request, after all its attempts.
    pub(crate) fn record_outcome(&self, error: Option<&ModelError>) {
        // An error about one request or one model shows that the provider is up.
        let failure =
            error.filter(|error| error.concerns_all() && !matches!(error, ModelError::ModelMissing { .. }));
        let mut unanswered = self.failing_since.lock().unwrap_or_else(PoisonError::into_inner);
        let first = unanswered.take().map(|(since, _)| since);
        *unanswered = failure.map(|error| (first.unwrap_or_else(|| self.clock.now()), error.to_string()));
    }

    /// Returns the start and reason of the provider's outage, or `None` if the last request got a response and no
    /// breaker is open.
    pub(crate) fn outage(&self) -> Option<(Timestamp, String)> {
        let unanswered = self.failing_since.lock().unwrap_or_else(PoisonError::into_inner);
        let by_model = self.by_model.lock().unwrap_or_else(PoisonError::into_inner);
        let outages = by_model.values().filter_map(|limiter| limiter.delay()?.outage);
        outages.chain(unanswered.clone()).min_by_key(|(since, _)| *since)
    }

    /// Returns the status of each model that this node uses, for the other nodes.
    pub(crate) fn peer_reports(&self) -> Vec<ProviderReport> {
        let by_model = self.by_model.lock().unwrap_or_else(PoisonError::into_inner);
        by_model
            .values()
            .filter_map(|limiter| limiter.peer_report())
            .collect()
    }

    /// Wakes the head of each queue to recheck the reports of other nodes.
    pub(crate) fn wake(&self) {
        let by_model = self.by_model.lock().unwrap_or_else(PoisonError::into_inner);
        for limiter in by_model.values() {
            limiter.changed.notify_one();
        }
    }

    /// Returns the outage or rate limit that delays requests to `model`, if any.
    pub(crate) fn delay(&self, model: &str) -> Option<ModelDelay> {
        let by_model = self.by_model.lock().unwrap_or_else(PoisonError::into_inner);
        by_model.get(model)?.delay()
    }

    /// Returns the limiter for `model`, creating it if necessary.
    pub(crate) fn for_model(&self, model: &str) -> Arc<Limiter> {
        let mut by_model = self.by_model.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(limiter) = by_model.get(model) {
            return Arc::clone(limiter);
        }
        if by_model.len() >= MODELS_MAX {
            by_model.retain(|_, limiter| Arc::strong_count(limiter) > 1);
        }
        // Responses take at least a second, so one request per second per concurrency slot is effectively unlimited.
        let free = f64::from(self.concurrency_max);
        let limiter = Arc::new(Limiter {
            provider: self.provider.clone(),
            clock: Arc::clone(&self.clock),
            permits: Arc::clone(&self.permits),
            queue_head: tokio::sync::Mutex::default(),
            state: Mutex::new(LimiterState {
                pace: ModelRateLimiter::new(free, self.wait_max),
                breaker: CircuitBreaker::default(),
                sent: RequestRateMeter::default(),
                blocked_until: None,
            }),
            changed: Notify::new(),
            waiting: Arc::default(),
            account: self.account.model(model),
        });
        // Export the gauge before the breaker first opens.
        limiter.adjust_open_gauge(0.0);
        by_model.insert(model.to_owned(), Arc::clone(&limiter));
        limiter
    }
}

impl Limiter {
    /// Waits until an attempt of about `tokens` tokens may be sent. Time is deducted from `left` only while the
    /// rate limit or the breaker blocks the attempt.
    ///
    /// Returns `None` if `left` runs out, or if the request has a fallback and would have to wait during an outage.
    pub(crate) async fn admit(
        &self,
        tokens: u64,
        turns: &dyn RequestScheduler,
        left: &mut TimeLeft,
    ) -> Option<AttemptPermit<'_>> {
        let came = self.clock.mono();
        let has_fallback = turns.fallback().is_some();
        if turns.are_patient() || has_fallback {
            self.lock().breaker.assume_reachable();
        }
        let _waiting = Arc::clone(&self.waiting);
        let _next = turns.next().await;
        // If `turns` does not queue requests, several can reach this point at once, and the lock serializes
        // them.
        let _first = self.queue_head.lock().await;
        let (room, (ticket, attempt)) = loop {
            let turn = turns.place().await;
            let permit = self.permits.acquire().await;
            let room = (turn, permit.expect("the semaphore is never closed"));
            match self.try_admit(tokens) {
                Ok(admitted) => break (room, admitted),
                Err(_) if has_fallback && self.lock().breaker.outage().is_some() => return None,
                Err(wait) => {
                    drop(room);
                    // Other attempts' responses may shorten the wait, as may the expiry of other nodes' reports.
                    let waiting = tokio::time::timeout(wait.min(REPORT_LIFETIME), self.changed.notified());
                    let _ = left.spend(waiting).await.ok()?;
                }
            }
        };
        let waited = self.clock.mono().saturating_sub(came);
        histogram!(PACE_SECONDS, "provider" => self.provider.clone()).record(waited.as_secs_f64());
        Some(AttemptPermit {
            limiter: self,
            ticket,
            attempt,
            _slot: room,
        })
    }

    /// Describes the start and reason of the outage, if the breaker is open.
    pub(crate) fn outage(&self) -> Option<String> {
        let (since, reason) = self.delay()?.outage?;
        Some(format!("unavailable since {since}: {reason}"))
    }

    /// Records that a request has exhausted its retries; `failure` is its last error. If this node has
    /// confirmed an outage, returns the time until the next probe.
    pub(crate) fn record_retries_exhausted(
        &self,
        retries_max: u32,
        failure: &AttemptFailure,
    ) -> Option<Duration> {
        self.update(|state, now| {
            if state
                .breaker
                .record_retries_exhausted(now, retries_max, failure.summary())
            {
                self.report_outage(failure);
            }
            state.breaker.time_until_probe(now)
        })
    }

    /// Returns the outage or rate limit that delays requests, if any.
    fn delay(&self) -> Option<ModelDelay> {
        let state = self.lock();
        let mono = self.clock.mono();
        let now = self.clock.now();
        let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        let outage = state.breaker.outage().map(|outage| {
            let ago = millis(mono.saturating_sub(outage.since));
            (Timestamp(now.0.saturating_sub(ago)), outage.reason.clone())
        });
        let held = state.blocked_until.filter(|until| *until > mono);
        if outage.is_none() && held.is_none() {
            return None;
        }
        // There is no known end time while the queue waits for the outcome of a single request.
        let known = held.filter(|until| *until < Duration::MAX);
        let until = known.map(|until| Timestamp(now.0.saturating_add(millis(until.saturating_sub(mono)))));
        Some(ModelDelay { outage, until })
    }

    fn try_admit(&self, tokens: u64) -> Result<(SendTicket, AttemptKind), Duration> {
        let others = self.account.peer_status(self.clock.mono());
        let mut state = self.lock();
        let now = self.clock.mono();
        self.apply_peer_reports(&mut state, now, others);
        let admitted = state.try_admit(now, tokens);
        state.blocked_until = admitted.as_ref().err().map(|wait| now.saturating_add(*wait));
        if admitted.is_ok() {
            state.sent.record(now);
        }
        admitted
    }

    /// Applies the reports of other nodes to the rate limiter and the breaker.
    fn apply_peer_reports(&self, state: &mut LimiterState, now: Duration, others: PeerModelStatus) {
        let demand = FleetDemand {
            // The calling attempt always counts as waiting.
            local: state.sent.per_minute(now, self.blocked_count(state).max(1.0)),
            others: others.demands,
        };
        state.pace.apply_peer_reports(now, demand, others.pace);
        let was_open = state.breaker.outage().is_some();
        state.breaker.apply_peer_reports(now, others.probe_at);
        match (was_open, state.breaker.outage().is_some()) {
            (false, true) => {
                self.adjust_open_gauge(1.0);
                tracing::info!(
                    provider = %self.provider,
                    "other nodes get no response from the provider; sending one request at a time"
                );
            }
            (true, false) => self.adjust_open_gauge(-1.0),
            _ => {}
        }
    }

    /// Returns this model's status for the other nodes.
    fn peer_report(&self) -> Option<ProviderReport> {
        let state = self.lock();
        let now = self.clock.mono();
        let wanted = state.sent.per_minute(now, self.blocked_count(&state));
        let closed_for = state.breaker.time_until_probe(now);
        self.account
            .report(wanted, state.pace.observed_rate(now), closed_for)
    }

    /// Returns the number of attempts that are blocked by the rate limit or the breaker.
    fn blocked_count(&self, state: &LimiterState) -> f64 {
        if state.blocked_until.is_some() {
            (Arc::strong_count(&self.waiting) - 1) as f64
        } else {
            0.0
        }
    }

    fn update<T>(&self, change: impl FnOnce(&mut LimiterState, Duration) -> T) -> T {
        let result = change(&mut self.lock(), self.clock.mono());
        self.changed.notify_one();
        result
    }

    fn lock(&self) -> MutexGuard<'_, LimiterState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Logs and counts the opening of the breaker.
    fn report_outage(&self, failure: &AttemptFailure) {
        self.adjust_open_gauge(1.0);
        tracing::warn!(
            provider = %self.provider,
            reason = failure.summary(),
            "most requests are failing; sending one request at a time until the provider recovers"
        );
    }

    /// Adds `more` to the provider's gauge of open breakers.
    fn adjust_open_gauge(&self, more: f64) {
        gauge!(OPEN_BREAKERS, "provider" => self.provider.clone()).increment(more);
    }
}

impl LimiterState {
    fn try_admit(&mut self, now: Duration, tokens: u64) -> Result<(SendTicket, AttemptKind), Duration> {
        let wait = self.breaker.wait_time(now);
        if !wait.is_zero() {
            return Err(wait);
        }
        let place = self.pace.try_acquire(now, tokens)?;
        Ok((place, self.breaker.start_attempt()))
    }
}

impl Drop for Limiter {
    fn drop(&mut self) {
        if self.lock().breaker.outage().is_some() {
            self.adjust_open_gauge(-1.0);
        }
    }
}

impl AttemptPermit<'_> {
    /// Records the rate limits in the response headers. Call it as soon as they arrive.
    pub(crate) fn record_headers(&self, headers: &HeaderMap) {
        let limits = rate_headers::parse_limits(headers, self.limiter.clock.now());
        self.limiter
            .update(|state, now| state.pace.record_limits(now, &self.ticket, limits));
    }

    /// Records a complete response, with the token count that the provider reported.
    pub(crate) fn record_success(mut self, tokens: Option<u64>) {
        let attempt = self.take_kind();
        self.limiter.update(|state, now| {
            if let Some(tokens) = tokens {
                state.pace.record_usage(&self.ticket, tokens);
            }
            self.mark_reachable(state, now, attempt);
        });
    }

    /// Records a failure. During an outage, returns the time until the next probe.
    pub(crate) fn record_failure(mut self, failure: &AttemptFailure) -> Option<Duration> {
        let attempt = self.take_kind();
        self.limiter.update(|state, now| {
            // A connection failure has no headers, so release the requests that wait for the first response's
            // limits.
            state.pace.record_limits(now, &self.ticket, [None, None]);
            if failure.is_rate_limited {
                state
                    .pace
                    .record_rate_limited(now, &self.ticket, failure.retry_after);
            }
            if failure.kind != FailureKind::Transient || failure.is_rate_limited {
                self.mark_reachable(state, now, attempt);
            } else if state.breaker.record_failure(now, attempt, failure.summary()) {
                self.limiter.report_outage(failure);
            }
            let outage = state.breaker.outage()?;
            Some(outage.next_probe.saturating_sub(now))
        })
    }

    /// Records that the provider responded, even if with an error.
    fn mark_reachable(&self, state: &mut LimiterState, now: Duration, attempt: AttemptKind) {
        if state.breaker.record_success(attempt) {
            state.pace.resume(now, &self.ticket);
            self.limiter.adjust_open_gauge(-1.0);
            tracing::info!(provider = %self.limiter.provider, "the provider has recovered");
        }
    }

    /// Takes the attempt's kind, so that `drop` does not report an abandoned probe.
    fn take_kind(&mut self) -> AttemptKind {
        std::mem::replace(&mut self.attempt, AttemptKind::Normal)
    }
}

impl Drop for AttemptPermit<'_> {
    fn drop(&mut self) {
        if self.attempt == AttemptKind::Probe {
            self.limiter.update(|state, _| state.breaker.abandon_probe());
        }
    }
}

#[cfg(test)]
mod tests;
