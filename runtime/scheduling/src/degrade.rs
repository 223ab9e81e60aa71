//! Automatic degradation of each tenant, based on how long its agents wait for a slot and how many of its calls fail.
//! Tenants do not affect each other's level.
//!
//! The level rises by one after a limit has been reached for some time, and falls by one after all metrics have stayed
//! below half of their limits for twice as long. This hysteresis ignores brief spikes and oscillation around a limit.
//! The level is not computed directly from the metrics, because it would fall as soon as it helped, and then rise
//! again.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use anthill_contracts::id::TenantId;
use anthill_contracts::job::degradation::DegradationLevel;

/// The window over which the error rate is measured.
const WINDOW: Duration = Duration::from_mins(2);

/// With fewer calls than this in the window, the error rate counts as zero.
const CALLS_MIN: u64 = 10;

/// The fraction of its limit below which a metric counts as recovered.
const RECOVERY_RATIO: f64 = 0.5;

/// The thresholds at which a tenant is degraded automatically. Without any, it never is.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct DegradeRule {
    /// The limit on an agent's wait for a slot. Must be positive.
    pub queue_age: Option<Duration>,
    /// The limit on the fraction of calls that fail. Must be positive.
    pub error_rate: Option<f64>,
    /// The time for which a metric must stay at or above its limit before the level rises.
    pub lasting: Duration,
}

/// Counts of one tenant's model and tool calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TenantCallCounts {
    /// All finished calls, including failed ones.
    pub ended: u64,
    pub failed: u64,
}

/// A tenant's current wait for a slot, and its calls that finished since the previous sample.
pub type LoadSample = (Duration, TenantCallCounts);

/// A tenant's load relative to its limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum LoadBand {
    /// At or above a limit.
    AtLimit,
    /// Between a limit and half of it.
    #[default]
    Elevated,
    /// Below half of every limit.
    Low,
}

/// Tracks the degradation levels of all tenants.
#[derive(Debug, Default)]
pub struct Regulators(BTreeMap<TenantId, Regulator>);

/// Tracks the degradation level of one tenant.
#[derive(Debug, Default)]
struct Regulator {
    level: DegradationLevel,
    load: LoadBand,
    /// The time of the last change to the load or the level.
    since: Duration,
    /// The call counts within the window, with the times of their samples, oldest first.
    window: VecDeque<(Duration, TenantCallCounts)>,
}

impl DegradeRule {
    /// Returns the highest ratio of a metric to its limit, or `None` if there are no limits.
    fn load_ratio(&self, queue_age: Duration, error_rate: f64) -> Option<f64> {
        let waits = self
            .queue_age
            .map(|most| queue_age.as_secs_f64() / most.as_secs_f64());
        let fails = self.error_rate.map(|most| error_rate / most);
        waits.into_iter().chain(fails).reduce(f64::max)
    }
}

impl Regulators {
    /// Maximum number of tracked tenants. Others are not degraded until a tracked tenant becomes idle.
    pub const TENANTS_MAX: usize = 1000;

    /// Applies new samples, and returns the levels that changed. A tenant without a sample is treated as idle. `now`
    /// must not decrease.
    pub fn regulate(
        &mut self,
        rule: &DegradeRule,
        stats: &BTreeMap<TenantId, LoadSample>,
        now: Duration,
    ) -> Vec<(TenantId, DegradationLevel)> {
        for tenant in stats.keys() {
            if self.0.len() < Self::TENANTS_MAX {
                self.0.entry(tenant.clone()).or_default();
            }
        }
        let mut changed = Vec::new();
        self.0.retain(|tenant, regulator| {
            let before = regulator.level;
            let own = stats.get(tenant).copied().unwrap_or_default();
            let level = regulator.regulate(rule, own, now);
            if level != before {
                changed.push((tenant.clone(), level));
            }
            !regulator.is_idle()
        });
        changed
    }
}

impl Regulator {
    /// Applies a sample, and returns the new level.
    fn regulate(
        &mut self,
        rule: &DegradeRule,
        (queue_age, calls): LoadSample,
        now: Duration,
    ) -> DegradationLevel {
        let error_rate = self.error_rate(calls, now);
        let Some(nearness) = rule.load_ratio(queue_age, error_rate) else {
            *self = Self::default();
            return self.level;
        };
        let reading = if nearness >= 1.0 {
            LoadBand::AtLimit
        } else if nearness < RECOVERY_RATIO {
            LoadBand::Low
        } else {
            LoadBand::Elevated
        };
        if reading != self.load {
            self.load = reading;
            self.since = now;
        }
        let lasted = now.saturating_sub(self.since);
        let level = match reading {
            LoadBand::AtLimit if lasted >= rule.lasting => self.level.higher(),
            LoadBand::Low if lasted >= 2 * rule.lasting => self.level.lower(),
            _ => return self.level,
        };
        // Restart the timer for the next level change.
        self.level = level;
        self.since = now;
        level
    }

    /// Adds `calls` to the window, and returns the fraction of its calls that failed.
    fn error_rate(&mut self, calls: TenantCallCounts, now: Duration) -> f64 {
        if calls.ended > 0 {
            self.window.push_back((now, calls));
        }
        let is_over = |(at, _): &mut (Duration, TenantCallCounts)| now.saturating_sub(*at) >= WINDOW;
        while self.window.pop_front_if(is_over).is_some() {}
        let ended: u64 = self.window.iter().map(|(_, calls)| calls.ended).sum();
        if ended < CALLS_MIN {
            return 0.0;
        }
        let failed: u64 = self.window.iter().map(|(_, calls)| calls.failed).sum();
        failed as f64 / ended as f64
    }

    /// Whether this is equivalent to a new regulator, and can be dropped.
    fn is_idle(&self) -> bool {
        self.level == DegradationLevel::Usual && self.load != LoadBand::AtLimit && self.window.is_empty()
    }
}

#[cfg(test)]
mod tests;
