//! The jobs that run on a node.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_actors::blackboard::BlackboardHandle;
use anthill_contracts::id::{JobId, TenantId};
use dashmap::DashMap;

use crate::lead::shell::LeadSlot;
use crate::watch::{JobEnd, JobProgress};

/// Most ends that are remembered because no journal tells them.
const UNTOLD_ENDS_MAX: usize = 256;

/// One run of a job: what it tells, and where its lead and its blackboard are reached.
#[derive(Clone, Default)]
pub(crate) struct Run {
    pub(crate) job_progress: JobProgress,
    pub(crate) slot: Arc<LeadSlot>,
    /// The way to the job's blackboard; it stays the same when a lead opens another one.
    pub(crate) blackboard: BlackboardHandle,
    /// Whose job it is.
    pub(crate) tenant: TenantId,
}

/// Every run, by its job. A job runs at most once at a time.
#[derive(Clone, Default)]
pub(crate) struct Runs(Arc<Shared>);

#[derive(Default)]
struct Shared {
    runs: DashMap<JobId, Run>,
    is_closed: AtomicBool,
    /// How runs ended that something else than their journal stopped, the oldest first.
    untold: Mutex<VecDeque<(JobId, JobEnd)>>,
}

/// Why a run does not begin.
pub(crate) enum NotBegun {
    /// The job has one that is not over yet.
    Earlier(Run),
    /// The node stops.
    Closed,
}

impl Runs {
    /// Begins a run of a tenant's job.
    pub(crate) fn begin(&self, job_id: JobId, tenant: &TenantId) -> Result<Run, NotBegun> {
        match self.0.runs.entry(job_id) {
            dashmap::Entry::Occupied(occupied) => Err(NotBegun::Earlier(occupied.get().clone())),
            // Read behind the lock of the entry: a node that closes and then lists its runs misses none.
            dashmap::Entry::Vacant(_) if self.0.is_closed.load(Ordering::SeqCst) => Err(NotBegun::Closed),
            dashmap::Entry::Vacant(vacant) => {
                self.untold().retain(|(ended, _)| *ended != job_id);
                let run = Run {
                    tenant: tenant.clone(),
                    job_progress: JobProgress::of(job_id),
                    slot: Arc::default(),
                    blackboard: BlackboardHandle::default(),
                };
                Ok(vacant.insert(run).clone())
            }
        }
    }

    /// Lets no run begin any more.
    pub(crate) fn close(&self) {
        self.0.is_closed.store(true, Ordering::SeqCst);
    }

    /// Forgets a run of which nothing lives any more. `end` is what is said of it where its lead said nothing.
    pub(crate) fn over(&self, job_id: JobId, end: JobEnd) {
        let dashmap::Entry::Occupied(occupied) = self.0.runs.entry(job_id) else {
            return;
        };
        let job_progress = occupied.get().job_progress.clone();
        job_progress.ended(end);
        if let Some(end) = job_progress.end_now().filter(|end| end.problem.is_some()) {
            // Before the run is gone: a watcher that comes too late for it finds its end.
            self.remember(job_id, end);
        }
        occupied.remove();
        job_progress.gone();
    }

    /// Forgets every run.
    pub(crate) fn all_over(&self, end: &JobEnd) {
        for (job_id, _) in self.all() {
            self.over(job_id, end.clone());
        }
    }

    /// The run of a job.
    pub(crate) fn get(&self, job_id: JobId) -> Option<Run> {
        self.0.runs.get(&job_id).map(|run| run.clone())
    }

    /// How many runs have not ended.
    pub(crate) fn count(&self) -> usize {
        let runs = self.0.runs.iter();
        runs.filter(|run| run.job_progress.end_now().is_none()).count()
    }

    /// Every run.
    pub(crate) fn all(&self) -> Vec<(JobId, Run)> {
        self.0
            .runs
            .iter()
            .map(|entry| (*entry.key(), entry.value().clone()))
            .collect()
    }

    /// How the last run of a job ended, where its journal does not tell it.
    pub(crate) fn untold_end(&self, job_id: JobId) -> Option<JobEnd> {
        let untold = self.untold();
        let ended = untold.iter().find(|(ended, _)| *ended == job_id);
        ended.map(|(_, end)| end.clone())
    }

    fn remember(&self, job_id: JobId, end: JobEnd) {
        let mut untold = self.untold();
        if untold.len() >= UNTOLD_ENDS_MAX {
            untold.pop_front();
        }
        untold.push_back((job_id, end));
    }

    fn untold(&self) -> MutexGuard<'_, VecDeque<(JobId, JobEnd)>> {
        self.0.untold.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
