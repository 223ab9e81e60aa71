//! The timing and size of a cluster node's claims, and the hour at which held jobs are retried.

use std::collections::BTreeSet;
use std::time::Duration;

use anthill_contracts::id::NodeId;
use anthill_contracts::ports::clock::Timestamp;

/// For this long a node claims only its share of the due jobs. Every other node polls at least once meanwhile.
const SHARING: Duration = Duration::from_millis(500);

/// For this long it claims after every poll. Jobs that are still due then wait for room or resources.
const EAGER: Duration = Duration::from_secs(3);

/// The time between its later claims.
const BACKOFF: Duration = Duration::from_secs(1);

/// An hour, in milliseconds.
const HOUR_MS: u64 = 60 * 60 * 1000;

/// The number of due jobs that a node claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Portion {
    /// As many as bring it to the average load.
    Share,
    /// As many as it has room for.
    All,
}

/// The state behind a node's decisions to claim.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The nodes that accepted jobs at the last poll.
    nodes: BTreeSet<NodeId>,
    due_since: Option<Duration>,
    next_claim: Duration,
}

impl Pace {
    /// Notes that no job is due.
    pub(super) const fn rest(&mut self) {
        self.due_since = None;
    }

    /// Lifts the backoff, because this node has a free slot or has released a job.
    pub(super) const fn hurry(&mut self) {
        self.next_claim = Duration::ZERO;
    }

    /// Returns what to claim while jobs are due and these nodes accept jobs.
    pub(super) fn portion(&mut self, now: Duration, nodes: &BTreeSet<NodeId>) -> Option<Portion> {
        if self.nodes != *nodes {
            self.nodes.clone_from(nodes);
            self.rest();
        }
        let age = now.saturating_sub(*self.due_since.get_or_insert(now));
        if age >= EAGER && now < self.next_claim {
            return None;
        }
        self.next_claim = now + BACKOFF;
        Some(if age < SHARING && nodes.len() > 1 {
            Portion::Share
        } else {
            Portion::All
        })
    }
}

/// Returns how many jobs bring a node to the average, given its own jobs and all that run or are due on this many nodes.
pub(super) fn share(own: usize, all: usize, nodes: usize) -> usize {
    all.div_ceil(nodes.max(1)).saturating_sub(own)
}

/// Returns the number of the hour. The periods of tenants' budgets all end when it changes.
pub(super) const fn hour(now: Timestamp) -> u64 {
    now.0 / HOUR_MS
}

#[cfg(test)]
mod tests;
