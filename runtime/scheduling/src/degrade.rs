//! At which level the work of a tenant goes on by itself: by how long its agents wait for a place, and by how many of its calls
//! fail. The figures of other tenants change nothing for it.
//!
//! It goes one level up when a limit was reached for a while, and one down when everything was below half of its limit for
//! twice as long. So a bad moment changes nothing, and figures that swing around a limit do not make the level swing. The way
//! rejected was to read the level off the figures: it would fall as soon as it helps, and rise again at once.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use anthill_contracts::id::TenantId;
use anthill_contracts::job::level::Level;

/// For how long a call counts.
const WINDOW: Duration = Duration::from_mins(2);

/// Of fewer calls than this, the share that has failed says nothing.
const CALLS_MIN: u64 = 10;

/// Below this part of its limit a figure is clearly away from it.
const AWAY: f64 = 0.5;

/// When the work of a tenant goes on with less by itself. Without a limit it never does.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct DegradeRule {
    /// How long an agent may wait for a place; above 0.
    pub queue_age: Option<Duration>,
    /// Which share of the calls may fail; above 0.
    pub error_rate: Option<f64>,
    /// For how long a limit must be reached.
    pub lasting: Duration,
}

/// Calls of models and tools of one tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Calls {
    /// Those that have ended.
    pub ended: u64,
    /// Of these, those that have failed.
    pub failed: u64,
}

/// How a tenant is: for how long it waits for a place, and its calls that have ended since the last look.
pub type Figures = (Duration, Calls);

/// Where the figures are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Reading {
    /// At a limit, or beyond it.
    Reached,
    /// Between a limit and half of it.
    #[default]
    Near,
    /// Clearly away from every limit.
    Away,
}

/// Finds the levels of all tenants, again and again.
#[derive(Debug, Default)]
pub struct Regulators(BTreeMap<TenantId, Regulator>);

/// Finds the level of one tenant.
#[derive(Debug, Default)]
struct Regulator {
    level: Level,
    reading: Reading,
    /// Since when the figures are where they are, or since the level was last changed.
    since: Duration,
    /// The calls of the window by the moments at which they were told, the oldest first.
    seen: VecDeque<(Duration, Calls)>,
}

impl DegradeRule {
    /// How near the figures are to their limits: from 1 on, one is reached. Nothing where there is no limit.
    fn nearness(&self, queue_age: Duration, error_rate: f64) -> Option<f64> {
        let waits = self
            .queue_age
            .map(|most| queue_age.as_secs_f64() / most.as_secs_f64());
        let fails = self.error_rate.map(|most| error_rate / most);
        waits.into_iter().chain(fails).reduce(f64::max)
    }
}

impl Regulators {
    /// Most tenants that are looked at; further ones go on as usual until one of these is at rest.
    pub const TENANTS_MAX: usize = 1000;

    /// The levels that change now. A tenant without figures is at rest. The time never goes back.
    pub fn regulate(
        &mut self,
        rule: &DegradeRule,
        figures: &BTreeMap<TenantId, Figures>,
        now: Duration,
    ) -> Vec<(TenantId, Level)> {
        for tenant in figures.keys() {
            if self.0.len() < Self::TENANTS_MAX {
                self.0.entry(tenant.clone()).or_default();
            }
        }
        let mut changed = Vec::new();
        self.0.retain(|tenant, regulator| {
            let before = regulator.level;
            let own = figures.get(tenant).copied().unwrap_or_default();
            let level = regulator.regulate(rule, own, now);
            if level != before {
                changed.push((tenant.clone(), level));
            }
            !regulator.is_at_rest()
        });
        changed
    }
}

impl Regulator {
    /// The level from now on.
    fn regulate(&mut self, rule: &DegradeRule, (queue_age, calls): Figures, now: Duration) -> Level {
        let error_rate = self.error_rate(calls, now);
        let Some(nearness) = rule.nearness(queue_age, error_rate) else {
            *self = Self::default();
            return self.level;
        };
        let reading = if nearness >= 1.0 {
            Reading::Reached
        } else if nearness < AWAY {
            Reading::Away
        } else {
            Reading::Near
        };
        if reading != self.reading {
            self.reading = reading;
            self.since = now;
        }
        let lasted = now.saturating_sub(self.since);
        let level = match reading {
            Reading::Reached if lasted >= rule.lasting => self.level.higher(),
            Reading::Away if lasted >= 2 * rule.lasting => self.level.lower(),
            _ => return self.level,
        };
        // The next step takes as long again.
        self.level = level;
        self.since = now;
        level
    }

    /// The share of the calls in the window that has failed.
    fn error_rate(&mut self, calls: Calls, now: Duration) -> f64 {
        if calls.ended > 0 {
            self.seen.push_back((now, calls));
        }
        let is_over = |(at, _): &mut (Duration, Calls)| now.saturating_sub(*at) >= WINDOW;
        while self.seen.pop_front_if(is_over).is_some() {}
        let ended: u64 = self.seen.iter().map(|(_, calls)| calls.ended).sum();
        if ended < CALLS_MIN {
            return 0.0;
        }
        let failed: u64 = self.seen.iter().map(|(_, calls)| calls.failed).sum();
        failed as f64 / ended as f64
    }

    /// Whether a new one would find the same from now on.
    fn is_at_rest(&self) -> bool {
        self.level == Level::Usual && self.reading != Reading::Reached && self.seen.is_empty()
    }
}

#[cfg(test)]
mod tests;
