//! What the nodes of a fleet ask of one model with the same key, and how they share the rate that their account bears.
//!
//! A node gets what it asks for as long as no other one has less, and what none asks for is shared out evenly. So the parts
//! add up to the whole, and a node that asks for everything gets no more than an equal part. Each node works out its own part.
//! Rejected: one node that hands out permits. Every request would wait for it, and all of them when it is gone.

use std::time::Duration;

/// The time over which requests are counted. Those that wait are taken for as many as would go out within it.
const SPAN: Duration = Duration::from_secs(10);

/// The requests of this node that went out of late.
#[derive(Default)]
pub(crate) struct Sent {
    /// How many, each the less the longer ago it was.
    lately: f64,
    at: Duration,
}

impl Sent {
    /// Takes in that one goes out.
    pub(crate) fn add(&mut self, now: Duration) {
        self.lately = self.lately(now) + 1.0;
        self.at = now;
    }

    /// How many there are in a minute, with those that wait.
    pub(crate) fn per_minute(&self, now: Duration, waiting: f64) -> f64 {
        (self.lately(now) + waiting) * 60.0 / SPAN.as_secs_f64()
    }

    fn lately(&self, now: Duration) -> f64 {
        let passed = now.saturating_sub(self.at).as_secs_f64() / SPAN.as_secs_f64();
        self.lately * (-passed).exp()
    }
}

/// How many requests a minute each node asks for.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Demand {
    /// This one; above 0, for it is asking.
    pub(crate) own: f64,
    /// The others that ask at all.
    pub(crate) others: Vec<f64>,
}

impl Demand {
    /// The part that this node has of an account that bears this many requests a minute, from 0 to 1.
    pub(crate) fn part(&self, per_minute: f64) -> f64 {
        if self.others.is_empty() {
            return 1.0;
        }
        let mut wanted = self.others.clone();
        wanted.push(self.own);
        wanted.sort_by(f64::total_cmp);
        let all = wanted.len() as f64;
        let mut left = per_minute;
        let mut nodes = all;
        for one in wanted {
            let even = left / nodes;
            if one >= even {
                return self.own.min(even) / per_minute;
            }
            left -= one;
            nodes -= 1.0;
        }
        (self.own + left / all) / per_minute
    }
}

/// A rate as nodes tell it to each other.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a rate is at least 0, and one above the largest number becomes that"
)]
pub(crate) fn rounded(rate: f64) -> u32 {
    rate.round() as u32
}

#[cfg(test)]
mod tests;
