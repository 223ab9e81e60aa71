//! The rules for jobs that may be what kills their nodes.
//!
//! A node that dies does not say why, so each of its jobs counts one death, and progress clears the earlier ones. After one death
//! all jobs resume at once. A job whose next node also dies before the job has made progress is a suspect. Suspects run one per
//! node, so a third death identifies the job. A small cluster has no node to spare for that: there a suspect without company is set
//! aside at once, and the last node that is left runs none.

use anthill_contracts::ports::cluster::Assignment;

/// The prefix of needs that only hold a suspect back. No resource has it.
const PREFIX: &str = "suspect:";

/// The need of a job that waits for a node on which no other suspect runs.
pub(super) const TRIAL: &str = "suspect:trial";

/// The deaths after which a job is a suspect.
pub(super) const SUSPECT_DEATHS: u32 = 2;

/// The size up to which a cluster is small.
const SMALL_NODES: usize = 3;

/// The detail of a job that is set aside.
pub(super) const WHY: &str = "nodes died repeatedly while they ran this job, and it made no progress in between; the job is no \
 longer resumed automatically, but `anthill job resume` retries it";

/// The treatment of a claimed job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Treatment {
    /// It runs.
    Run,
    /// It runs on a node without another suspect.
    Trial,
    /// It waits for a person.
    SetAside,
}

/// The state of the cluster when a node claimed some jobs.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Scene {
    /// The live nodes.
    pub(super) nodes: usize,
    /// The most nodes that this one has seen at once.
    pub(super) nodes_max: usize,
    /// The suspects in the whole cluster.
    pub(super) suspects: usize,
}

impl Scene {
    /// Returns the treatment of a job that has done this much.
    pub(super) fn treatment(self, row: &Assignment, done: u64) -> Treatment {
        let is_alone = self.suspects <= 1 && !row.needs.contains(TRIAL);
        match deaths(row, done) {
            ..SUSPECT_DEATHS => Treatment::Run,
            SUSPECT_DEATHS if !is_alone || self.nodes > SMALL_NODES => Treatment::Trial,
            _ => Treatment::SetAside,
        }
    }

    /// Whether this node may run a suspect: it is not the last of a cluster.
    pub(super) const fn allows_trial(self) -> bool {
        self.nodes > 1 || self.nodes_max < SMALL_NODES
    }
}

/// Returns the deaths that count against a job that has done this much. It was present at the last one in any case.
pub(super) fn deaths(row: &Assignment, done: u64) -> u32 {
    if done == row.progress {
        row.deaths
    } else {
        row.deaths.min(1)
    }
}

/// Returns the need of the jobs that a single daemon resumes with this group of suspects.
pub(super) fn group(number: usize) -> String {
    format!("{PREFIX}{number}")
}

/// Whether a need only holds a suspect back.
pub(super) fn is_marker(need: &str) -> bool {
    need.starts_with(PREFIX)
}

#[cfg(test)]
mod tests;
