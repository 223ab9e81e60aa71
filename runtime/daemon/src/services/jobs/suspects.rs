//! Crash loop protection for a cluster: the rules for jobs that may be killing their nodes.
//!
//! A dead node cannot report the cause, so the death is counted against each of its jobs, and a job's
//! progress clears the earlier deaths. After one death, all jobs resume at once. A job whose next node also
//! dies before the job makes progress is a suspect. Each node runs at most one suspect, so a third death
//! identifies the job. A small cluster has no node to spare for such a trial: it quarantines a sole suspect
//! at once, and its last remaining node runs no suspects.

use anthill_contracts::ports::cluster::Assignment;

/// The prefix of marker needs: artificial needs that only delay a suspect. No real resource has this prefix.
const PREFIX: &str = "suspect:";

/// The marker need of a job that waits for a node on which no other suspect runs.
pub(super) const TRIAL: &str = "suspect:trial";

/// The number of deaths after which a job is a suspect.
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
    /// Run it on a node without another suspect.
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

    /// Whether this node may run a suspect. The last survivor of a cluster may not.
    pub(super) const fn allows_trial(self) -> bool {
        self.nodes > 1 || self.nodes_max < SMALL_NODES
    }
}

/// Returns the node deaths that count against a job whose progress counter is `done`. Progress clears all but
/// the latest death, which happened while the job was running.
pub(super) fn counted_deaths(row: &Assignment, done: u64) -> u32 {
    if done == row.progress {
        row.deaths
    } else {
        row.deaths.min(1)
    }
}

/// Returns the marker need of the jobs that a single daemon resumes in this group.
pub(super) fn group_marker(number: usize) -> String {
    format!("{PREFIX}{number}")
}

/// Whether a need is a marker that only delays a suspect.
pub(super) fn is_marker(need: &str) -> bool {
    need.starts_with(PREFIX)
}

#[cfg(test)]
mod tests;
