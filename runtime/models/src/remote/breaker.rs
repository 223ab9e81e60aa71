//! A circuit breaker that pauses requests during a provider outage and detects recovery.
//!
//! The breaker opens when more than half of the last `WINDOW_SIZE` attempts failed with transient errors. It
//! then allows one probe at a time, with growing delays, and closes after consecutive successes. A rejected
//! request counts as a success, because waiting would not change the result. The window counts attempts and
//! not time, so that it also works for a model that is called twice an hour.
//!
//! For interactive requests, the breaker does not open until the provider has responded once. A provider that never
//! responded more likely has a wrong address than an outage, and the user should learn that at once. A daemon's jobs
//! wait instead, and the first request that exhausts its retries opens the breaker.
//!
//! In a fleet, one node probes for all. Another node probes only if the nodes ahead of it in the probe order
//! stop reporting, or if it has waited long enough, because an outage may not affect all nodes alike.

use std::collections::VecDeque;
use std::time::Duration;

/// The number of recent attempts that the breaker considers.
const WINDOW_SIZE: usize = 20;
/// The number of consecutive successful probes that end an outage.
const SUCCESSES_TO_CLOSE: u32 = 2;
/// The wait before the first probe.
const PROBE_WAIT_FIRST: Duration = Duration::from_secs(1);
/// Maximum delay between a failed probe and the next one.
const PROBE_WAIT_MAX: Duration = Duration::from_secs(15);

/// Maximum time that this node lets other nodes probe on its behalf, if its own latest attempt also failed.
const CONFIRMED_DEFERRAL_MAX: Duration = Duration::from_mins(1);
/// Maximum time that this node lets other nodes probe on its behalf, if it knows of the outage only from their reports.
const UNCONFIRMED_DEFERRAL_MAX: Duration = Duration::from_secs(10);
/// For this long after an outage starts, reports from other nodes cannot open the breaker again.
const PEER_REPORT_COOLDOWN: Duration = Duration::from_mins(10);

/// The circuit breaker of one model.
#[derive(Default)]
pub(crate) struct CircuitBreaker {
    /// The outcomes of recent attempts, with `true` for a failure.
    recent: VecDeque<bool>,
    /// Whether the provider has responded or is assumed to be reachable. Only then can a high failure rate open the breaker.
    is_trusted: bool,
    outage: Option<Outage>,
    /// The earliest time at which this node may probe, given the nodes ahead of it in the probe order.
    probe_at: Duration,
    /// The earliest time at which reports from other nodes can start an outage.
    peer_cooldown_until: Duration,
}

/// The breaker's classification of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AttemptKind {
    /// Started while the breaker was closed.
    Normal,
    /// The single attempt allowed at a time during an outage.
    Probe,
}

/// The state of an open breaker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Outage {
    /// When the breaker opened.
    pub(crate) since: Duration,
    /// The message of the latest failure.
    pub(crate) reason: String,
    /// The earliest time for the next probe.
    pub(crate) next_probe: Duration,
    /// The time after which this node probes regardless of other nodes.
    probe_deadline: Duration,
    wait: Duration,
    is_probing: bool,
    successes: u32,
    /// Whether this node has seen a failure itself, and not only received reports from others.
    is_confirmed: bool,
}

impl CircuitBreaker {
    pub(crate) fn outage(&self) -> Option<&Outage> {
        self.outage.as_ref()
    }

    /// Returns how long an attempt must wait, or zero if it may be sent now.
    pub(crate) fn wait_time(&self, now: Duration) -> Duration {
        match &self.outage {
            None => Duration::ZERO,
            Some(outage) if outage.is_probing => Duration::MAX,
            Some(outage) => outage
                .next_probe
                .max(self.probe_at.min(outage.probe_deadline))
                .saturating_sub(now),
        }
    }

    /// Applies the reports of other nodes. If any of them reports an outage, `turn` is the time at which this node may
    /// probe.
    pub(crate) fn apply_peer_reports(&mut self, now: Duration, turn: Option<Duration>) {
        self.probe_at = turn.unwrap_or_default();
        match (self.outage.as_ref().map(|outage| outage.is_confirmed), turn) {
            (None, Some(_)) if now >= self.peer_cooldown_until => {
                self.start_outage(now, "other nodes get no response".to_owned());
            }
            (Some(false), None) => self.outage = None,
            _ => {}
        }
    }

    /// Returns the time until the next probe, if this node has confirmed the outage itself.
    pub(crate) fn time_until_probe(&self, now: Duration) -> Option<Duration> {
        let outage = self.outage.as_ref().filter(|outage| outage.is_confirmed)?;
        Some(outage.next_probe.saturating_sub(now))
    }

    /// Records the start of an attempt and returns its kind.
    pub(crate) fn start_attempt(&mut self) -> AttemptKind {
        match &mut self.outage {
            None => AttemptKind::Normal,
            Some(outage) => {
                outage.is_probing = true;
                AttemptKind::Probe
            }
        }
    }

    /// Records that the current probe ended without an outcome.
    pub(crate) fn abandon_probe(&mut self) {
        if let Some(outage) = &mut self.outage {
            outage.is_probing = false;
        }
    }

    /// Records a response from the provider. Returns whether it ends an outage.
    pub(crate) fn record_success(&mut self, attempt: AttemptKind) -> bool {
        self.is_trusted = true;
        let Some(outage) = &mut self.outage else {
            self.push_outcome(false);
            return false;
        };
        // An attempt that started before the outage cannot end it.
        if attempt == AttemptKind::Normal {
            return false;
        }
        outage.is_probing = false;
        outage.successes += 1;
        let is_over = outage.successes >= SUCCESSES_TO_CLOSE || !outage.is_confirmed;
        if is_over {
            self.outage = None;
            self.recent.clear();
        }
        is_over
    }

    /// Records a transient failure. Returns whether it starts an outage.
    pub(crate) fn record_failure(&mut self, now: Duration, attempt: AttemptKind, reason: String) -> bool {
        if let Some(outage) = &mut self.outage {
            if attempt == AttemptKind::Probe {
                outage.reason = reason;
                outage.wait = (outage.wait * 2).min(PROBE_WAIT_MAX);
                outage.next_probe = now + outage.wait;
                outage.probe_deadline = now + CONFIRMED_DEFERRAL_MAX;
                outage.is_probing = false;
                outage.successes = 0;
                outage.is_confirmed = true;
            }
            return false;
        }
        self.push_outcome(true);
        let failures = self.recent.iter().filter(|is_failure| **is_failure).count();
        let begins = self.is_trusted && failures > WINDOW_SIZE / 2;
        if begins {
            self.start_outage(now, reason);
        }
        begins
    }

    /// Allows failures to open the breaker even if the provider has never responded.
    pub(crate) fn assume_reachable(&mut self) {
        self.is_trusted = true;
    }

    /// Records that a request has exhausted its retries. Returns whether this starts an outage, which requires more
    /// than `retries_max` consecutive failures with no success in between.
    pub(crate) fn record_retries_exhausted(
        &mut self,
        now: Duration,
        retries_max: u32,
        reason: String,
    ) -> bool {
        let in_a_row = self.recent.iter().rev().take_while(|is_failure| **is_failure);
        let begins = self.outage.is_none() && in_a_row.count() > retries_max as usize;
        if begins {
            self.start_outage(now, reason);
        }
        begins
    }

    fn start_outage(&mut self, now: Duration, reason: String) {
        let is_confirmed = self.recent.back() == Some(&true);
        self.peer_cooldown_until = now + PEER_REPORT_COOLDOWN;
        self.outage = Some(Outage {
            since: now,
            reason,
            next_probe: now + PROBE_WAIT_FIRST,
            probe_deadline: now
                + if is_confirmed {
                    CONFIRMED_DEFERRAL_MAX
                } else {
                    UNCONFIRMED_DEFERRAL_MAX
                },
            wait: PROBE_WAIT_FIRST,
            is_probing: false,
            successes: 0,
            is_confirmed,
        });
    }

    fn push_outcome(&mut self, is_failure: bool) {
        if self.recent.len() == WINDOW_SIZE {
            self.recent.pop_front();
        }
        self.recent.push_back(is_failure);
    }
}

#[cfg(test)]
mod tests;
