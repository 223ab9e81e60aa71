//! The rate limiter of one model: a state machine that takes the time as an input.
//!
//! A request either gets a ticket or a time to wait. The rate comes from three sources: the limits in the provider's
//! headers, a rate learned from 429 responses, and a ramp-up after an outage. Without any of them, requests wait only
//! for the first response, whose headers may report a limit. Otherwise, two hundred agents that start together would
//! discover the limit by being rejected.
//!
//! The remaining capacity of a known limit may be used at once. After a 429 or an outage, one request is sent
//! and the rest follow at the limit's rate, so a reset causes no burst. This suits both steadily refilled
//! limits and fixed one-minute windows, which the headers do not distinguish. If the provider reports less
//! remaining capacity than the local estimate, its value is used. If it reports more, the estimate rises by
//! at most the number of tokens that were overestimated.
//!
//! Limits and rates apply to the whole account, so a node uses only its share if other nodes use the account too. A
//! rate reported by other nodes is only a starting point, which is replaced as soon as the provider reports a limit or
//! rejects a request.
//!
//! Per-second limits are not supported, because headers do not distinguish them from the per-minute limits that all
//! large providers have.

use std::time::Duration;

use anthill_contracts::ports::fleet::ProviderRateLimit;

use super::demand::{FleetDemand, round_rate};
use super::rate_headers::ReportedLimit;

/// Maximum number of requests sent before the first response arrives.
const INITIAL_BURST_MAX: u32 = 8;
/// Maximum time that further requests wait for the first response.
const FIRST_RESPONSE_WAIT: Duration = Duration::from_secs(5);
/// The fraction of a known limit that is used. The margin allows for requests that network jitter brings closer together.
const UTILIZATION: f64 = 0.98;
/// A limit that takes longer than this to reset is not a per-minute limit.
const LONG_RESET: Duration = Duration::from_secs(90);
/// Maximum time that known limits may block all requests. One must get through eventually, because only a
/// response can show that the limits have changed.
const BLOCKED_MAX: Duration = Duration::from_mins(2);
/// Maximum interval between requests at a rate learned from 429 responses.
const INTERVAL_MAX: Duration = Duration::from_secs(5);
/// The time after a 429 response at which the learned rate reaches twice the rate that caused that response.
const REJECTION_DOUBLING: Duration = Duration::from_secs(100);
/// The doubling time of the rate after an outage.
const RECOVERY_DOUBLING: Duration = Duration::from_secs(5);
/// The time for which this node follows a rate reported by other nodes.
const PEER_RATE_DURATION: Duration = Duration::from_mins(1);
/// After this node starts to follow a rate reported by other nodes, it cannot start again for this long. This
/// keeps a wrong rate from applying forever.
const PEER_RATE_COOLDOWN: Duration = Duration::from_hours(1);
/// The index of tokens in `[requests, tokens]` arrays.
const TOKENS: usize = 1;

/// The rate limiter of one model.
pub(crate) struct ModelRateLimiter {
    /// The request and token limits that the provider reports.
    known: [Option<LimitBucket>; 2],
    learned: Option<LearnedRate>,
    /// The total requests and tokens sent, excluding rate-limited requests.
    sent: [f64; 2],
    last_sent_at: Duration,
    /// The time of the first request and the number of requests so far, or `None` once any outcome is known.
    initial_burst: Option<(Duration, u32)>,
    /// The rate, in requests per second, that counts as unlimited. A learned rate that reaches it is discarded.
    unlimited_rate: f64,
    /// The configured maximum wait before a retry.
    wait_max: Duration,
    demand: FleetDemand,
    /// The time at which this node started to follow a rate reported by other nodes.
    followed: Option<Duration>,
}

/// The send time and cost of an admitted request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SendTicket {
    at: Duration,
    /// The cost as `[requests, tokens]`: 1, and the estimated token count.
    cost: [f64; 2],
    /// The total requests and tokens sent up to and including this request.
    sent: [f64; 2],
}

/// A token bucket for a limit that the provider reports.
struct LimitBucket {
    capacity: f64,
    per_second: f64,
    /// This node's share of the limit, from 0 to 1.
    share: f64,
    /// The amount available at time `at`, from which the bucket refills.
    left: f64,
    /// May be in the future if the provider requested a wait.
    at: Duration,
    /// Tokens that were estimated for requests but not used.
    overestimated: f64,
    /// The time at which the limit resets. Set only if the latest response reported too little remaining
    /// capacity for another request of the same size.
    spent_until: Option<Duration>,
}

/// The combined request rate of all nodes, learned from 429 responses.
struct LearnedRate {
    /// Requests per second at the last 429 response.
    top: f64,
    /// The time at which `top` was set.
    since: Duration,
    /// The time that the rate takes to grow from `top` to twice that.
    doubling: Duration,
    /// The earliest time for the next request.
    next: Duration,
    is_from_peers: bool,
}

impl ModelRateLimiter {
    pub(crate) fn new(unlimited_rate: f64, wait_max: Duration) -> Self {
        Self {
            known: [None, None],
            learned: None,
            sent: [0.0; 2],
            last_sent_at: Duration::ZERO,
            initial_burst: Some((Duration::ZERO, 0)),
            unlimited_rate,
            wait_max,
            demand: FleetDemand::default(),
            followed: None,
        }
    }

    /// Applies the demand of all nodes and the rate that other nodes have found.
    pub(crate) fn apply_peer_reports(
        &mut self,
        now: Duration,
        demand: FleetDemand,
        found: Option<ProviderRateLimit>,
    ) {
        self.demand = demand;
        for unit in [0, TOKENS] {
            let size = self.average_cost(unit);
            if let Some(known) = &mut self.known[unit] {
                known.share = self.demand.share(known.per_second * 60.0 / size);
            }
        }
        let is_own = |learned: &LearnedRate| !learned.is_from_peers;
        if self.known[0].is_none() && !self.learned.as_ref().is_some_and(is_own) {
            self.follow_peer_rate(now, found);
        }
    }

    fn follow_peer_rate(&mut self, now: Duration, found: Option<ProviderRateLimit>) {
        let units = found.map_or([None, None], |found| [found.requests, found.tokens]);
        let rates = units.into_iter().enumerate();
        let rates = rates.filter_map(|(unit, rate)| Some(f64::from(rate?) / 60.0 / self.average_cost(unit)));
        let Some(rate) = rates.reduce(f64::min) else {
            return;
        };
        let before = self
            .followed
            .filter(|started| now < *started + PEER_RATE_COOLDOWN);
        let started = *self.followed.insert(before.unwrap_or(now));
        if now >= started + PEER_RATE_DURATION {
            return;
        }
        self.learned = Some(LearnedRate {
            top: rate.max(self.top_min()),
            // Backdate the curve so that it starts at `top`.
            since: now.saturating_sub(REJECTION_DOUBLING.mul_f64(0.5_f64.cbrt())),
            doubling: REJECTION_DOUBLING,
            next: self.learned.as_ref().map_or(now, |learned| learned.next),
            is_from_peers: true,
        });
    }

    /// Returns the account's rate limit as this node has observed it, excluding reports from other nodes.
    pub(crate) fn observed_rate(&self, now: Duration) -> Option<ProviderRateLimit> {
        let learned = self.learned.as_ref().filter(|learned| !learned.is_from_peers);
        let [requests, tokens] = self.known.each_ref().map(|known| {
            let known = known.as_ref().filter(|known| known.is_per_minute());
            known.map(|known| known.per_second)
        });
        let requests = requests
            .into_iter()
            .chain(learned.map(|learned| learned.per_second(now)))
            .reduce(f64::min);
        let per_minute = |rate: f64| round_rate(rate * 60.0);
        requests.or(tokens)?;
        Some(ProviderRateLimit {
            requests: requests.map(per_minute),
            tokens: tokens.map(per_minute),
            ago: now
                .saturating_sub(learned.map_or(self.last_sent_at, |learned| learned.since))
                .into(),
        })
    }

    /// Returns the average cost of a request in the given unit.
    fn average_cost(&self, unit: usize) -> f64 {
        // Before the first request this is NaN, which `max` turns into 1.
        (self.sent[unit] / self.sent[0]).max(1.0)
    }

    /// Returns the lowest allowed `top`. The rate right after a 429 response is half of `top`.
    fn top_min(&self) -> f64 {
        let interval_max = INTERVAL_MAX.min(self.wait_max).max(Duration::from_millis(1));
        2.0 / interval_max.as_secs_f64()
    }

    /// Admits a request with an estimated `tokens`, or returns how long to wait before trying again.
    pub(crate) fn try_acquire(&mut self, now: Duration, tokens: u64) -> Result<SendTicket, Duration> {
        let is_grown = |learned: &LearnedRate| {
            learned.next <= now && learned.local_per_second(now, &self.demand) >= self.unlimited_rate
        };
        if self.learned.as_ref().is_some_and(is_grown) {
            self.learned = None;
        }
        let cost = [1.0, tokens as f64];
        let wait = self.wait_time(now, cost);
        if !wait.is_zero() {
            return Err(wait);
        }
        for (unit, amount) in cost.into_iter().enumerate() {
            self.sent[unit] += amount;
            if let Some(known) = &mut self.known[unit] {
                known.left = known.available(now, amount) - amount;
                known.at = now;
            }
        }
        if let Some(learned) = &mut self.learned {
            learned.next = now + Duration::from_secs_f64(1.0 / learned.local_per_second(now, &self.demand));
        }
        if let Some((since, requests)) = &mut self.initial_burst {
            *since = if *requests == 0 { now } else { *since };
            *requests += 1;
        }
        self.last_sent_at = now;
        Ok(SendTicket {
            at: now,
            cost,
            sent: self.sent,
        })
    }

    fn wait_time(&self, now: Duration, cost: [f64; 2]) -> Duration {
        let known = self.known.iter().zip(cost);
        let waits = known.filter_map(|(known, cost)| Some(known.as_ref()?.wait_time(now, cost)));
        let silence = BLOCKED_MAX.saturating_sub(now.saturating_sub(self.last_sent_at));
        let next = self.learned.as_ref().map_or(now, |learned| learned.next);
        let response = self
            .initial_burst
            .filter(|(_, requests)| *requests >= INITIAL_BURST_MAX);
        let response = response.map_or(now, |(since, _)| since + FIRST_RESPONSE_WAIT);
        waits
            .max()
            .unwrap_or_default()
            .min(silence)
            .max(next.max(response).saturating_sub(now))
    }

    /// Records the limits in a response's headers. Both are `None` if the request failed without a response.
    pub(crate) fn record_limits(
        &mut self,
        now: Duration,
        ticket: &SendTicket,
        limits: [Option<ReportedLimit>; 2],
    ) {
        let is_first = self.initial_burst.take().is_some();
        if limits[0].is_some() && self.learned.as_ref().is_some_and(|learned| learned.is_from_peers) {
            self.learned = None;
        }
        for (unit, limit) in limits.into_iter().enumerate() {
            let Some(limit) = limit else { continue };
            // The provider may not yet have counted later requests or, in the initial burst, earlier ones.
            let counted = if is_first { ticket.cost } else { ticket.sent };
            let uncounted = (self.sent[unit] - counted[unit]).max(0.0);
            let rate = refill_rate(&limit);
            let share = self.demand.share(rate * 60.0 / self.average_cost(unit));
            // Each other node may send one request before it learns of this one.
            let theirs = self.demand.others.len() as f64 * ticket.cost[unit];
            let told = ((limit.remaining - theirs) * share - uncounted).clamp(0.0, limit.capacity);
            let (left, overestimated, at) = match &self.known[unit] {
                None => (told, 0.0, now),
                Some(known) => {
                    let own = known.available(now, ticket.cost[unit]);
                    let left = told.min(own + known.overestimated);
                    (
                        left,
                        known.overestimated - (left - own).max(0.0),
                        known.at.max(now),
                    )
                }
            };
            let reset = limit.reset.unwrap_or_default();
            self.known[unit] = Some(LimitBucket {
                capacity: limit.capacity,
                per_second: rate,
                share,
                left,
                at,
                overestimated,
                spent_until: (limit.remaining < ticket.cost[unit]).then(|| now.saturating_add(reset)),
            });
        }
    }

    /// Records the actual token count of a completed request.
    pub(crate) fn record_usage(&mut self, ticket: &SendTicket, tokens: u64) {
        if let Some(known) = &mut self.known[TOKENS] {
            known.overestimated =
                (known.overestimated + ticket.cost[TOKENS] - tokens as f64).clamp(0.0, known.capacity);
        }
    }

    /// Records a 429 response. `asked` is the delay that the provider requested.
    pub(crate) fn record_rate_limited(
        &mut self,
        now: Duration,
        ticket: &SendTicket,
        asked: Option<Duration>,
    ) {
        let reset = self.known.iter().flatten().filter_map(|known| known.spent_until);
        let told = asked.map_or_else(|| reset.max(), |asked| Some(now.saturating_add(asked)));
        let until = told.unwrap_or(now).clamp(now, now + self.wait_max);
        for (unit, cost) in ticket.cost.into_iter().enumerate() {
            self.sent[unit] -= cost;
        }
        self.release_one(until, ticket);
        let top_min = self.top_min();
        let learned = self.learned.get_or_insert(LearnedRate {
            top: self.unlimited_rate.max(top_min),
            since: now,
            doubling: REJECTION_DOUBLING,
            next: now,
            is_from_peers: false,
        });
        // A request sent before the rate was lowered is no evidence against the new rate.
        if ticket.at > learned.since {
            learned.top = learned.per_second(now).max(top_min);
            learned.since = now;
            learned.doubling = REJECTION_DOUBLING;
            learned.is_from_peers = false;
        }
        learned.next = learned.next.max(until);
    }

    /// Starts the ramp-up after an outage. `ticket` belongs to the request that ended it.
    pub(crate) fn resume(&mut self, now: Duration, ticket: &SendTicket) {
        self.release_one(now, ticket);
        if self.learned.is_none() {
            // Start high enough to release all waiters within a few seconds, whatever the concurrency limit.
            self.learned = Some(LearnedRate {
                top: (self.unlimited_rate / 8.0).max(1.0),
                since: now,
                doubling: RECOVERY_DOUBLING,
                next: now,
                is_from_peers: false,
            });
        }
    }

    /// Allows one request with the cost of `ticket` at time `at`. Later requests follow as the limits refill.
    fn release_one(&mut self, at: Duration, ticket: &SendTicket) {
        for (known, cost) in self.known.iter_mut().zip(ticket.cost) {
            let Some(known) = known else { continue };
            // The remaining capacity of a daily limit may still be used at once, because its refill rate is
            // far too low for pacing.
            if known.is_per_minute() {
                known.left = cost.min(known.capacity);
            }
            known.at = known.at.max(at);
        }
    }
}

impl LimitBucket {
    /// Whether the bucket refills completely in about a minute.
    fn is_per_minute(&self) -> bool {
        self.per_second * 60.0 > self.capacity / 2.0
    }

    /// Returns the amount available to this node. The bucket can fill up to `cost` even if the node's share is smaller.
    fn available(&self, now: Duration, cost: f64) -> f64 {
        let grown = self.per_second * self.share * now.saturating_sub(self.at).as_secs_f64();
        let most = (self.capacity * self.share).max(cost).min(self.capacity);
        (self.left + grown).min(most)
    }

    fn wait_time(&self, now: Duration, cost: f64) -> Duration {
        // A request larger than the whole limit is sent once the bucket is full.
        let missing = (cost.min(self.capacity) - self.available(now, cost)).max(0.0);
        let growing = missing / (self.per_second * self.share);
        let growing = Duration::try_from_secs_f64(growing).unwrap_or(Duration::MAX);
        self.at.saturating_sub(now).saturating_add(growing)
    }
}

impl LearnedRate {
    /// Returns the rate at `now`. As in TCP CUBIC, it starts at half of `top`, stays near `top` for a long time, and
    /// then grows ever faster.
    fn per_second(&self, now: Duration) -> f64 {
        let passed = now.saturating_sub(self.since).as_secs_f64() / self.doubling.as_secs_f64();
        self.top * (1.0 + (passed - 0.5_f64.cbrt()).powi(3))
    }

    /// Returns this node's share of the rate.
    fn local_per_second(&self, now: Duration, demand: &FleetDemand) -> f64 {
        let all = self.per_second(now);
        all * demand.share(all * 60.0)
    }
}

/// Returns the rate per second at which a limit may be used.
fn refill_rate(limit: &ReportedLimit) -> f64 {
    match limit.reset {
        Some(reset) if reset > LONG_RESET => {
            UTILIZATION * (limit.capacity - limit.remaining).max(1.0) / reset.as_secs_f64()
        }
        _ => UTILIZATION * limit.capacity / 60.0,
    }
}

#[cfg(test)]
mod tests;
