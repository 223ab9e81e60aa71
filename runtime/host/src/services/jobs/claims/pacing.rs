//! Pacing of a cluster node's claims, and of the hourly retry of held jobs.

use std::collections::BTreeSet;
use std::time::Duration;

use anthill_contracts::id::NodeId;
use anthill_contracts::ports::clock::Timestamp;

/// For this long after jobs become due, a node claims only its fair share of them. The period is long enough for every other
/// node to poll at least once.
const SHARING_PERIOD: Duration = Duration::from_millis(500);

/// The period in which a node claims after every poll. Jobs that are still due afterwards are waiting for a slot or for
/// resources.
const EAGER_PERIOD: Duration = Duration::from_secs(3);

/// The interval between claims after [`EAGER_PERIOD`] has passed.
const BACKOFF: Duration = Duration::from_secs(1);

/// An hour, in milliseconds.
const HOUR_MS: u64 = 60 * 60 * 1000;

/// The number of due jobs that a node claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClaimPortion {
    /// Enough to bring the node to the average load.
    FairShare,
    /// Enough to fill its free slots.
    All,
}

/// Decides when a node claims jobs, and how many.
#[derive(Debug, Default)]
pub(super) struct ClaimPacer {
    /// The nodes that were accepting jobs at the last poll.
    nodes: BTreeSet<NodeId>,
    due_since: Option<Duration>,
    next_claim: Duration,
}

impl ClaimPacer {
    /// Resets the pacing, because no job is due.
    pub(super) const fn reset(&mut self) {
        self.due_since = None;
    }

    /// Cancels the backoff, because this node has a free slot or has released a job.
    pub(super) const fn skip_backoff(&mut self) {
        self.next_claim = Duration::ZERO;
    }

    /// Returns the portion of the due jobs to claim, or `None` during the backoff. `nodes` are the nodes that accept
    /// jobs.
    pub(super) fn portion(&mut self, now: Duration, nodes: &BTreeSet<NodeId>) -> Option<ClaimPortion> {
        if self.nodes != *nodes {
            self.nodes.clone_from(nodes);
            self.reset();
        }
        let age = now.saturating_sub(*self.due_since.get_or_insert(now));
        if age >= EAGER_PERIOD && now < self.next_claim {
            return None;
        }
        self.next_claim = now + BACKOFF;
        Some(if age < SHARING_PERIOD && nodes.len() > 1 {
            ClaimPortion::FairShare
        } else {
            ClaimPortion::All
        })
    }
}

/// Returns how many jobs a node must claim to reach the cluster's average load. `own` is the node's number of jobs, and
/// `all` is the number of running or due jobs in the whole cluster.
pub(super) fn fair_share(own: usize, all: usize, nodes: usize) -> usize {
    all.div_ceil(nodes.max(1)).saturating_sub(own)
}

/// Returns the hours since the Unix epoch. Hours are precise enough because every tenant budget period ends on the hour.
pub(super) const fn hours_since_epoch(now: Timestamp) -> u64 {
    now.0 / HOUR_MS
}

#[cfg(test)]
mod tests;
