//! How fast one model may be asked: a machine that is told the time.
//!
//! A request takes a place in time or hears how long to wait. Three things decide: the limits that the provider names in
//! its headers, the rate that its refusals (429) teach, and the way back after an outage. Where there has been none of
//! them, nothing waits but for the first response: its headers may name a limit, and two hundred agents that begin at once
//! would have found it by their refusals.
//!
//! What is left of a known limit may be used at once. Behind a refusal or an outage one request goes out, and the others
//! follow at the limit's rate, so a reset releases no burst. That is right for limits that fill steadily and for those
//! that end with a minute, and the headers do not tell which of them a provider has. Where the provider says that less is
//! left than is known here, it is believed. Where it says more, only for tokens that answers did not need.
//!
//! Limits and rates are those of the account. Where other nodes use it too, this one keeps to its part of them. Of the rate that
//! others have found it takes only what it begins with: as soon as the provider names a limit, or refuses a request, that counts.
//!
//! Rejected: limits of a second. Headers do not tell them from those of a minute, which all large providers have.

use std::time::Duration;

use anthill_contracts::ports::fleet::ProviderPace;

use super::demand::{Demand, rounded};
use super::limits::Limit;

/// Requests that go out before the first response.
const FIRST_REQUESTS: u32 = 8;
/// Longest time for which the others wait for it.
const FIRST_RESPONSE: Duration = Duration::from_secs(5);
/// The share of a known limit that is used. The rest makes up for requests that travel faster than those before them.
const SHARE: f64 = 0.98;
/// A limit whose whole is there again only after this time is none of a minute.
const LONG: Duration = Duration::from_secs(90);
/// Longest time without a request because of known limits: only an answer tells that they have changed.
const SILENCE_MAX: Duration = Duration::from_mins(2);
/// Longest time between two requests because of refusals.
const INTERVAL_MAX: Duration = Duration::from_secs(5);
/// How slowly the rate grows beyond that of the last refusal.
const CAUTION: Duration = Duration::from_secs(100);
/// How slowly it grows after an outage.
const RECOVERY: Duration = Duration::from_secs(5);
/// How long this node goes by the rate that others have found.
const FOLLOW: Duration = Duration::from_mins(1);
/// How long after that has begun it may do so again: a rate that is wrong must not hold for ever.
const FOLLOW_AGAIN: Duration = Duration::from_hours(1);
/// Where tokens stand in what a request costs.
const TOKENS: usize = 1;

/// The pace of one model.
pub(crate) struct Pace {
    /// The limits that the provider names, on requests and on tokens.
    known: [Option<Allowance>; 2],
    learned: Option<Learned>,
    /// Requests and tokens that have gone out and were not refused.
    sent: [f64; 2],
    /// When the last request went out.
    last: Duration,
    /// When the first request went out and how many have since; nothing once the outcome of one is known.
    first: Option<(Duration, u32)>,
    /// Requests a second that are no burden: a rate that has grown to them is forgotten.
    free: f64,
    /// Longest wait that the configuration allows.
    wait_max: Duration,
    /// What is asked of the account.
    demand: Demand,
    /// When this node began to go by the rate that others have found.
    followed: Option<Duration>,
}

/// The place in time of a request that has gone out.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Place {
    at: Duration,
    /// One request, and its tokens by estimate.
    cost: [f64; 2],
    /// What had been sent by then, itself included.
    sent: [f64; 2],
}

/// What can be used of a known limit.
struct Allowance {
    whole: f64,
    per_second: f64,
    /// The part of it that is this node's.
    part: f64,
    /// What was left at the time `at`; it grows from there.
    left: f64,
    /// In the future where the provider has asked to wait.
    at: Duration,
    /// Tokens that were estimated for answers and not needed.
    spared: f64,
    /// When the whole is there again, where too little was left for the last request that heard of it.
    spent_until: Option<Duration>,
}

/// A rate found by trying, of all nodes together.
struct Learned {
    /// Requests a second at the last refusal.
    top: f64,
    /// When that was.
    since: Duration,
    /// How long the rate takes from `top` to twice as much.
    doubling: Duration,
    /// When the next request may go out.
    next: Duration,
    /// Whether other nodes have found it, and not this one.
    is_told: bool,
}

impl Pace {
    /// The pace of a model of which nothing is known.
    pub(crate) fn new(free: f64, wait_max: Duration) -> Self {
        Self {
            known: [None, None],
            learned: None,
            sent: [0.0; 2],
            last: Duration::ZERO,
            first: Some((Duration::ZERO, 0)),
            free,
            wait_max,
            demand: Demand::default(),
            followed: None,
        }
    }

    /// Goes by what all nodes ask of the account, and by the rate that others have found.
    pub(crate) fn heed(&mut self, now: Duration, demand: Demand, found: Option<ProviderPace>) {
        self.demand = demand;
        for unit in [0, TOKENS] {
            let size = self.size(unit);
            if let Some(known) = &mut self.known[unit] {
                known.part = self.demand.part(known.per_second * 60.0 / size);
            }
        }
        let is_own = |learned: &Learned| !learned.is_told;
        if self.known[0].is_none() && !self.learned.as_ref().is_some_and(is_own) {
            self.follow(now, found);
        }
    }

    fn follow(&mut self, now: Duration, found: Option<ProviderPace>) {
        let units = found.map_or([None, None], |found| [found.requests, found.tokens]);
        let rates = units.into_iter().enumerate();
        let rates = rates.filter_map(|(unit, rate)| Some(f64::from(rate?) / 60.0 / self.size(unit)));
        let Some(rate) = rates.reduce(f64::min) else {
            return;
        };
        let before = self.followed.filter(|begun| now < *begun + FOLLOW_AGAIN);
        let begun = *self.followed.insert(before.unwrap_or(now));
        if now >= begun + FOLLOW {
            return;
        }
        self.learned = Some(Learned {
            top: rate.max(self.top_min()),
            // It is near its top then.
            since: now.saturating_sub(CAUTION.mul_f64(0.5_f64.cbrt())),
            doubling: CAUTION,
            next: self.learned.as_ref().map_or(now, |learned| learned.next),
            is_told: true,
        });
    }

    /// The rate that the account bears, as far as this node has found it out itself.
    pub(crate) fn found(&self, now: Duration) -> Option<ProviderPace> {
        let learned = self.learned.as_ref().filter(|learned| !learned.is_told);
        let [requests, tokens] = self.known.each_ref().map(|known| {
            let known = known.as_ref().filter(|known| known.is_of_minute());
            known.map(|known| known.per_second)
        });
        let requests = requests
            .into_iter()
            .chain(learned.map(|learned| learned.per_second(now)))
            .reduce(f64::min);
        let per_minute = |rate: f64| rounded(rate * 60.0);
        requests.or(tokens)?;
        Some(ProviderPace {
            requests: requests.map(per_minute),
            tokens: tokens.map(per_minute),
            ago: now
                .saturating_sub(learned.map_or(self.last, |learned| learned.since))
                .into(),
        })
    }

    /// How much of a limit a request uses, as far as they are known.
    fn size(&self, unit: usize) -> f64 {
        // Before the first one this is no number, of which `max` makes 1.
        (self.sent[unit] / self.sent[0]).max(1.0)
    }

    /// The lowest rate at a refusal. Half of it is the rate behind one.
    fn top_min(&self) -> f64 {
        let interval_max = INTERVAL_MAX.min(self.wait_max).max(Duration::from_millis(1));
        2.0 / interval_max.as_secs_f64()
    }

    /// Takes a place for a request with this estimate of tokens, or answers how long to wait before asking again.
    pub(crate) fn ask(&mut self, now: Duration, tokens: u64) -> Result<Place, Duration> {
        let is_grown =
            |learned: &Learned| learned.next <= now && learned.own_per_second(now, &self.demand) >= self.free;
        if self.learned.as_ref().is_some_and(is_grown) {
            self.learned = None;
        }
        let cost = [1.0, tokens as f64];
        let wait = self.wait(now, cost);
        if !wait.is_zero() {
            return Err(wait);
        }
        for (unit, amount) in cost.into_iter().enumerate() {
            self.sent[unit] += amount;
            if let Some(known) = &mut self.known[unit] {
                known.left = known.left(now, amount) - amount;
                known.at = now;
            }
        }
        if let Some(learned) = &mut self.learned {
            learned.next = now + Duration::from_secs_f64(1.0 / learned.own_per_second(now, &self.demand));
        }
        if let Some((since, requests)) = &mut self.first {
            *since = if *requests == 0 { now } else { *since };
            *requests += 1;
        }
        self.last = now;
        Ok(Place {
            at: now,
            cost,
            sent: self.sent,
        })
    }

    fn wait(&self, now: Duration, cost: [f64; 2]) -> Duration {
        let known = self.known.iter().zip(cost);
        let waits = known.filter_map(|(known, cost)| Some(known.as_ref()?.wait(now, cost)));
        let silence = SILENCE_MAX.saturating_sub(now.saturating_sub(self.last));
        let next = self.learned.as_ref().map_or(now, |learned| learned.next);
        let response = self.first.filter(|(_, requests)| *requests >= FIRST_REQUESTS);
        let response = response.map_or(now, |(since, _)| since + FIRST_RESPONSE);
        waits
            .max()
            .unwrap_or_default()
            .min(silence)
            .max(next.max(response).saturating_sub(now))
    }

    /// Takes in the limits that the response to a request names; none where the request failed without one.
    pub(crate) fn heard(&mut self, now: Duration, place: &Place, limits: [Option<Limit>; 2]) {
        let is_first = self.first.take().is_some();
        if limits[0].is_some() && self.learned.as_ref().is_some_and(|learned| learned.is_told) {
            self.learned = None;
        }
        for (unit, limit) in limits.into_iter().enumerate() {
            let Some(limit) = limit else { continue };
            // The provider may not have counted yet what went out later, and of the first requests those before it either.
            let counted = if is_first { place.cost } else { place.sent };
            let uncounted = (self.sent[unit] - counted[unit]).max(0.0);
            let rate = per_second(&limit);
            let part = self.demand.part(rate * 60.0 / self.size(unit));
            // Each of the other nodes may send a request before it hears of this one.
            let theirs = self.demand.others.len() as f64 * place.cost[unit];
            let told = ((limit.left - theirs) * part - uncounted).clamp(0.0, limit.whole);
            let (left, spared, at) = match &self.known[unit] {
                None => (told, 0.0, now),
                Some(known) => {
                    let own = known.left(now, place.cost[unit]);
                    let left = told.min(own + known.spared);
                    (left, known.spared - (left - own).max(0.0), known.at.max(now))
                }
            };
            let reset = limit.reset.unwrap_or_default();
            self.known[unit] = Some(Allowance {
                whole: limit.whole,
                per_second: rate,
                part,
                left,
                at,
                spared,
                spent_until: (limit.left < place.cost[unit]).then(|| now.saturating_add(reset)),
            });
        }
    }

    /// Takes in that the answer to a request has come, and its tokens.
    pub(crate) fn answered(&mut self, place: &Place, tokens: u64) {
        if let Some(known) = &mut self.known[TOKENS] {
            known.spared = (known.spared + place.cost[TOKENS] - tokens as f64).clamp(0.0, known.whole);
        }
    }

    /// Takes in that a request was refused for the rate, and how long the provider asks to wait.
    pub(crate) fn refused(&mut self, now: Duration, place: &Place, asked: Option<Duration>) {
        let reset = self.known.iter().flatten().filter_map(|known| known.spent_until);
        let told = asked.map_or_else(|| reset.max(), |asked| Some(now.saturating_add(asked)));
        let until = told.unwrap_or(now).clamp(now, now + self.wait_max);
        for (unit, cost) in place.cost.into_iter().enumerate() {
            self.sent[unit] -= cost;
        }
        self.release_one(until, place);
        let top_min = self.top_min();
        let learned = self.learned.get_or_insert(Learned {
            top: self.free.max(top_min),
            since: now,
            doubling: CAUTION,
            next: now,
            is_told: false,
        });
        // What went out before the rate was lowered says nothing of the new rate.
        if place.at > learned.since {
            learned.top = learned.per_second(now).max(top_min);
            learned.since = now;
            learned.doubling = CAUTION;
            learned.is_told = false;
        }
        learned.next = learned.next.max(until);
    }

    /// Begins anew after an outage, of which this request has seen the end.
    pub(crate) fn resume(&mut self, now: Duration, place: &Place) {
        self.release_one(now, place);
        if self.learned.is_none() {
            // All that wait are released within some seconds, however many may be asked at a time.
            self.learned = Some(Learned {
                top: (self.free / 8.0).max(1.0),
                since: now,
                doubling: RECOVERY,
                next: now,
                is_told: false,
            });
        }
    }

    /// Lets one request like this out at a time, and the others behind it at the rate of the limits.
    fn release_one(&mut self, at: Duration, place: &Place) {
        for (known, cost) in self.known.iter_mut().zip(place.cost) {
            let Some(known) = known else { continue };
            // What is left of a day may still be used at once: its rate would be far below that of a minute.
            if known.is_of_minute() {
                known.left = cost.min(known.whole);
            }
            known.at = known.at.max(at);
        }
    }
}

impl Allowance {
    /// Whether all of it is there again within about a minute.
    fn is_of_minute(&self) -> bool {
        self.per_second * 60.0 > self.whole / 2.0
    }

    /// What this node may use of it. However small its part is, it saves up for a request of this size.
    fn left(&self, now: Duration, cost: f64) -> f64 {
        let grown = self.per_second * self.part * now.saturating_sub(self.at).as_secs_f64();
        let most = (self.whole * self.part).max(cost).min(self.whole);
        (self.left + grown).min(most)
    }

    fn wait(&self, now: Duration, cost: f64) -> Duration {
        // A request above the whole limit goes out when nothing of it is used.
        let missing = (cost.min(self.whole) - self.left(now, cost)).max(0.0);
        let growing = missing / (self.per_second * self.part);
        let growing = Duration::try_from_secs_f64(growing).unwrap_or(Duration::MAX);
        self.at.saturating_sub(now).saturating_add(growing)
    }
}

impl Learned {
    /// Half of `top` at first, then near `top` for long, and after that ever faster: as CUBIC has it for TCP.
    fn per_second(&self, now: Duration) -> f64 {
        let passed = now.saturating_sub(self.since).as_secs_f64() / self.doubling.as_secs_f64();
        self.top * (1.0 + (passed - 0.5_f64.cbrt()).powi(3))
    }

    /// The part of it that is this node's.
    fn own_per_second(&self, now: Duration, demand: &Demand) -> f64 {
        let all = self.per_second(now);
        all * demand.part(all * 60.0)
    }
}

/// How fast a limit may be used.
fn per_second(limit: &Limit) -> f64 {
    match limit.reset {
        Some(reset) if reset > LONG => SHARE * (limit.whole - limit.left).max(1.0) / reset.as_secs_f64(),
        _ => SHARE * limit.whole / 60.0,
    }
}

#[cfg(test)]
mod tests;
