//! Keeps requests from a provider that is out of order, and finds out when it is back.
//!
//! The breaker opens when most of the latest tries failed for reasons that may pass. Then one try at a time goes out,
//! after waits that grow, and the breaker closes when some in a row were answered. Refusals are answers: waiting would not
//! change them.
//!
//! For a request behind which a person waits it does not open before the provider has answered once. What never answered is more
//! often a wrong address than an outage, and the person should hear of that at once. The jobs of a daemon wait instead, and the
//! first request whose tries are used up opens it for them. Rejected: a count in time. A model that is asked twice an hour fails
//! no less.
//!
//! In a fleet one node probes for all. The others wait for their turn, which comes only when those before them say nothing more,
//! or when they have waited long enough: what holds for another node may not hold for this one.

use std::collections::VecDeque;
use std::time::Duration;

/// How many tries are looked at.
const RECENT: usize = 20;
/// How many answers in a row end an outage.
const ANSWERS: u32 = 2;
/// The wait before the first probe.
const PROBE_WAIT_FIRST: Duration = Duration::from_secs(1);
/// Longest wait between a probe that failed and the next.
const PROBE_WAIT_MAX: Duration = Duration::from_secs(15);

/// Longest time for which probes are left to other nodes, where the latest try of this one failed too.
const LEFT_MAX: Duration = Duration::from_mins(1);
/// The same where it did not.
const DOUBTED_MAX: Duration = Duration::from_secs(10);
/// How long after the beginning of an outage the word of other nodes begins no other one.
const HEED_AGAIN: Duration = Duration::from_mins(10);

/// The breaker of one model.
#[derive(Default)]
pub(crate) struct Breaker {
    /// Which of the latest tries failed.
    recent: VecDeque<bool>,
    /// Whether the provider is taken to be there.
    is_trusted: bool,
    outage: Option<Outage>,
    /// When this node may probe, where others go first.
    turn: Duration,
    /// From when on the word of others begins an outage.
    heeds_from: Duration,
}

/// What a try is to the breaker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attempt {
    /// One of many.
    Usual,
    /// The only one during an outage.
    Probe,
}

/// The time while the breaker is open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Outage {
    /// When the breaker opened.
    pub(crate) since: Duration,
    /// The last failure.
    pub(crate) reason: String,
    /// When the next probe may go out.
    pub(crate) next: Duration,
    /// When it goes out whatever the other nodes do.
    latest: Duration,
    wait: Duration,
    is_probed: bool,
    answers: u32,
    /// Whether a try of this node has failed, and not only those of others.
    is_seen: bool,
}

impl Breaker {
    /// The outage, while there is one.
    pub(crate) fn outage(&self) -> Option<&Outage> {
        self.outage.as_ref()
    }

    /// How long a try has to wait; zero where it may go out.
    pub(crate) fn wait(&self, now: Duration) -> Duration {
        match &self.outage {
            None => Duration::ZERO,
            Some(outage) if outage.is_probed => Duration::MAX,
            Some(outage) => outage.next.max(self.turn.min(outage.latest)).saturating_sub(now),
        }
    }

    /// Goes by what other nodes find: `turn` is when this one may probe, where some of them find the provider out of order.
    pub(crate) fn heed(&mut self, now: Duration, turn: Option<Duration>) {
        self.turn = turn.unwrap_or_default();
        match (self.outage.as_ref().map(|outage| outage.is_seen), turn) {
            (None, Some(_)) if now >= self.heeds_from => {
                self.begin_outage(now, "other nodes get no response".to_owned());
            }
            (Some(false), None) => self.outage = None,
            _ => {}
        }
    }

    /// How long the provider is left alone, where this node has seen itself that it is out of order.
    pub(crate) fn closed_for(&self, now: Duration) -> Option<Duration> {
        let outage = self.outage.as_ref().filter(|outage| outage.is_seen)?;
        Some(outage.next.saturating_sub(now))
    }

    /// Takes in that a try goes out.
    pub(crate) fn begin(&mut self) -> Attempt {
        match &mut self.outage {
            None => Attempt::Usual,
            Some(outage) => {
                outage.is_probed = true;
                Attempt::Probe
            }
        }
    }

    /// Takes in that the outcome of a probe will not be known.
    pub(crate) fn abandoned(&mut self) {
        if let Some(outage) = &mut self.outage {
            outage.is_probed = false;
        }
    }

    /// Takes in that the provider has answered, and says whether that ends the outage.
    pub(crate) fn answered(&mut self, attempt: Attempt) -> bool {
        self.is_trusted = true;
        let Some(outage) = &mut self.outage else {
            self.note(false);
            return false;
        };
        // What went out before the outage decides nothing.
        if attempt == Attempt::Usual {
            return false;
        }
        outage.is_probed = false;
        outage.answers += 1;
        let is_over = outage.answers >= ANSWERS || !outage.is_seen;
        if is_over {
            self.outage = None;
            self.recent.clear();
        }
        is_over
    }

    /// Takes in that a try failed for a reason that may pass, and says whether that begins an outage.
    pub(crate) fn failed(&mut self, now: Duration, attempt: Attempt, reason: String) -> bool {
        if let Some(outage) = &mut self.outage {
            if attempt == Attempt::Probe {
                outage.reason = reason;
                outage.wait = (outage.wait * 2).min(PROBE_WAIT_MAX);
                outage.next = now + outage.wait;
                outage.latest = now + LEFT_MAX;
                outage.is_probed = false;
                outage.answers = 0;
                outage.is_seen = true;
            }
            return false;
        }
        self.note(true);
        let failures = self.recent.iter().filter(|is_failure| **is_failure).count();
        let begins = self.is_trusted && failures > RECENT / 2;
        if begins {
            self.begin_outage(now, reason);
        }
        begins
    }

    /// Takes the provider to be there, also where it has never answered.
    pub(crate) fn trust(&mut self) {
        self.is_trusted = true;
    }

    /// Takes in that a request has no retries left, and says whether that begins an outage: where as many tries as one request has
    /// failed in a row, and no other request was answered meanwhile.
    pub(crate) fn used_up(&mut self, now: Duration, retries_max: u32, reason: String) -> bool {
        let in_a_row = self.recent.iter().rev().take_while(|is_failure| **is_failure);
        let begins = self.outage.is_none() && in_a_row.count() > retries_max as usize;
        if begins {
            self.begin_outage(now, reason);
        }
        begins
    }

    fn begin_outage(&mut self, now: Duration, reason: String) {
        let is_seen = self.recent.back() == Some(&true);
        self.heeds_from = now + HEED_AGAIN;
        self.outage = Some(Outage {
            since: now,
            reason,
            next: now + PROBE_WAIT_FIRST,
            latest: now + if is_seen { LEFT_MAX } else { DOUBTED_MAX },
            wait: PROBE_WAIT_FIRST,
            is_probed: false,
            answers: 0,
            is_seen,
        });
    }

    fn note(&mut self, is_failure: bool) {
        if self.recent.len() == RECENT {
            self.recent.pop_front();
        }
        self.recent.push_back(is_failure);
    }
}

#[cfg(test)]
mod tests;
