//! Crash loop protection for a cluster: the rules for jobs that may be killing their nodes.
//!
//! A dead node cannot report the cause, so its death is counted against each job that it was running. When a job makes
//! progress, the earlier deaths no longer count. After one death, all jobs resume at once. A job becomes a suspect if its
//! next node also dies before the job makes progress. Each node runs at most one suspect, so a third death identifies the
//! job. A small cluster cannot risk a node on such a trial. It quarantines a sole suspect at once, and its last remaining
//! node runs no suspects.

use anthill_contracts::ports::cluster::Assignment;

/// The prefix of pseudo-resources, which a job suspected of crashes requires only to delay it. No real resource has it.
const PREFIX: &str = "suspect:";

/// The pseudo-resource that makes a job wait for a node that runs no other job suspected of crashes.
pub(super) const TRIAL: &str = "suspect:trial";

/// The number of node deaths after which a job is suspected of causing them.
pub(super) const SUSPECT_DEATHS: u32 = 2;

/// Maximum number of nodes in a cluster that counts as small.
const SMALL_NODES: usize = 3;

/// The pause detail of a quarantined job.
pub(super) const QUARANTINE_DETAIL: &str = "nodes died repeatedly while they ran this job, and it made no progress in between; the job is no \
 longer resumed automatically, but `anthill job resume` retries it";

/// The action to take for a claimed job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClaimAction {
    /// Run it normally.
    Run,
    /// Run it on a node that runs no other job suspected of crashes.
    Trial,
    /// Pause it until a person resumes it.
    Quarantine,
}

/// The state of the cluster when a node claimed some jobs.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ClaimClusterState {
    /// The number of live nodes.
    pub(super) nodes: usize,
    /// The largest number of live nodes that this node has seen.
    pub(super) nodes_max: usize,
    /// The number of suspects in the whole cluster.
    pub(super) suspects: usize,
}

impl ClaimClusterState {
    /// Returns the action for a job whose progress counter is `done`.
    pub(super) fn action_for(self, row: &Assignment, done: u64) -> ClaimAction {
        let is_alone = self.suspects <= 1 && !row.needs.contains(TRIAL);
        match counted_deaths(row, done) {
            ..SUSPECT_DEATHS => ClaimAction::Run,
            SUSPECT_DEATHS if !is_alone || self.nodes > SMALL_NODES => ClaimAction::Trial,
            _ => ClaimAction::Quarantine,
        }
    }

    /// Whether this node may run a job suspected of crashes. The last surviving node of a cluster may not.
    pub(super) const fn allows_trial(self) -> bool {
        self.nodes > 1 || self.nodes_max < SMALL_NODES
    }
}

/// Returns the number of node deaths that count against a job whose progress counter is `done`. If the job has made
/// progress, only the latest death counts, because that one happened while the job was running.
pub(super) fn counted_deaths(row: &Assignment, done: u64) -> u32 {
    if done == row.progress {
        row.deaths
    } else {
        row.deaths.min(1)
    }
}

/// Returns the pseudo-resource that delays one group of jobs when a single daemon resumes them after crashes.
pub(super) fn group_marker(number: usize) -> String {
    format!("{PREFIX}{number}")
}

/// Whether `need` is a pseudo-resource that only delays a job suspected of crashes.
pub(super) fn is_marker(need: &str) -> bool {
    need.starts_with(PREFIX)
}

#[cfg(test)]
mod tests;
