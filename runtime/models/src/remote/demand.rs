//! Max-min fair sharing of an account's rate limit among the nodes of a fleet that call one model with the same key.
//!
//! Each node's demand is met up to an equal share of the capacity left by smaller demands, and unused capacity is
//! divided evenly. The shares therefore add up to the limit, and a node with unlimited demand cannot starve the others.
//! Each node computes its own share. No central node hands out permits, because every request would wait for it and its
//! failure would block them all.

use std::time::Duration;

/// The window over which the request rate is measured. Queued requests count as if they had been sent within
/// the window.
const RATE_WINDOW: Duration = Duration::from_secs(10);

/// An exponentially decaying count of the requests that this node has sent.
#[derive(Default)]
pub(crate) struct RequestRateMeter {
    /// The count at time `at`.
    count: f64,
    at: Duration,
}

impl RequestRateMeter {
    pub(crate) fn record(&mut self, now: Duration) {
        self.count = self.decayed_count(now) + 1.0;
        self.at = now;
    }

    /// Returns the demand in requests per minute, including `waiting` queued requests.
    pub(crate) fn per_minute(&self, now: Duration, waiting: f64) -> f64 {
        (self.decayed_count(now) + waiting) * 60.0 / RATE_WINDOW.as_secs_f64()
    }

    fn decayed_count(&self, now: Duration) -> f64 {
        let passed = now.saturating_sub(self.at).as_secs_f64() / RATE_WINDOW.as_secs_f64();
        self.count * (-passed).exp()
    }
}

/// The demand of each node, in requests per minute.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct FleetDemand {
    /// This node's demand, which is above 0 because it has a request to send.
    pub(crate) local: f64,
    /// The demands of the other active nodes.
    pub(crate) others: Vec<f64>,
}

impl FleetDemand {
    /// Returns this node's share, from 0 to 1, of a limit of `per_minute` requests.
    pub(crate) fn share(&self, per_minute: f64) -> f64 {
        if self.others.is_empty() {
            return 1.0;
        }
        let mut wanted = self.others.clone();
        wanted.push(self.local);
        wanted.sort_by(f64::total_cmp);
        let all = wanted.len() as f64;
        let mut left = per_minute;
        let mut nodes = all;
        for one in wanted {
            let even = left / nodes;
            if one >= even {
                return self.local.min(even) / per_minute;
            }
            left -= one;
            nodes -= 1.0;
        }
        (self.local + left / all) / per_minute
    }
}

/// Rounds a rate for sending to other nodes.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a rate is at least 0, and one above the largest number becomes that"
)]
pub(crate) fn round_rate(rate: f64) -> u32 {
    rate.round() as u32
}

#[cfg(test)]
mod tests;
