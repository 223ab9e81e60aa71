//! The registry of the jobs running on a node.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_actors::blackboard::BlackboardHandle;
use anthill_contracts::id::{JobId, TenantId};
use dashmap::DashMap;

use crate::lead::shell::LeadSlot;
use crate::watch::{JobEnd, JobProgress};

/// Maximum number of unjournaled run outcomes to remember.
const UNJOURNALED_ENDS_MAX: usize = 256;

/// The handles to one run of a job: its progress, its lead and its blackboard.
#[derive(Clone, Default)]
pub(crate) struct RunHandle {
    pub(crate) job_progress: JobProgress,
    pub(crate) slot: Arc<LeadSlot>,
    /// The handle to the job's blackboard, which stays valid when the blackboard is restarted.
    pub(crate) blackboard: BlackboardHandle,
    pub(crate) tenant: TenantId,
}

/// All runs on a node, by job. A job has at most one run at a time.
#[derive(Clone, Default)]
pub(crate) struct RunRegistry(Arc<RunRegistryInner>);

#[derive(Default)]
struct RunRegistryInner {
    runs: DashMap<JobId, RunHandle>,
    is_closed: AtomicBool,
    /// The outcomes of runs that ended for a reason that is not in their journal, oldest first.
    unjournaled_ends: Mutex<VecDeque<(JobId, JobEnd)>>,
}

/// The reason why a run could not be registered.
pub(crate) enum RegisterRunError {
    /// The job's previous run has not been removed yet.
    AlreadyRunning(RunHandle),
    /// The node is stopping.
    Closed,
}

impl RunRegistry {
    /// Registers a new run of a job.
    pub(crate) fn register(&self, job_id: JobId, tenant: &TenantId) -> Result<RunHandle, RegisterRunError> {
        match self.0.runs.entry(job_id) {
            dashmap::Entry::Occupied(occupied) => {
                Err(RegisterRunError::AlreadyRunning(occupied.get().clone()))
            }
            // Read the flag while holding the entry's lock, so that a node that closes and then lists its runs misses
            // none.
            dashmap::Entry::Vacant(_) if self.0.is_closed.load(Ordering::SeqCst) => {
                Err(RegisterRunError::Closed)
            }
            dashmap::Entry::Vacant(vacant) => {
                self.unjournaled_ends().retain(|(ended, _)| *ended != job_id);
                let run = RunHandle {
                    tenant: tenant.clone(),
                    job_progress: JobProgress::for_job(job_id),
                    slot: Arc::default(),
                    blackboard: BlackboardHandle::default(),
                };
                Ok(vacant.insert(run).clone())
            }
        }
    }

    /// Rejects all further runs.
    pub(crate) fn close(&self) {
        self.0.is_closed.store(true, Ordering::SeqCst);
    }

    /// Removes a run whose actors are all gone. `end` is used as its outcome if its lead published none.
    pub(crate) fn remove(&self, job_id: JobId, end: JobEnd) {
        let dashmap::Entry::Occupied(occupied) = self.0.runs.entry(job_id) else {
            return;
        };
        let job_progress = occupied.get().job_progress.clone();
        job_progress.mark_ended(end);
        if let Some(end) = job_progress.outcome().filter(|end| end.problem.is_some()) {
            // Store the outcome before removing the run, so that a late watcher still finds it.
            self.remember_end(job_id, end);
        }
        occupied.remove();
        job_progress.mark_cleaned_up();
    }

    /// Removes every run.
    pub(crate) fn remove_all(&self, end: &JobEnd) {
        for (job_id, _) in self.all() {
            self.remove(job_id, end.clone());
        }
    }

    pub(crate) fn get(&self, job_id: JobId) -> Option<RunHandle> {
        self.0.runs.get(&job_id).map(|run| run.clone())
    }

    /// Returns the number of runs that have not ended.
    pub(crate) fn count(&self) -> usize {
        let runs = self.0.runs.iter();
        runs.filter(|run| run.job_progress.outcome().is_none()).count()
    }

    pub(crate) fn all(&self) -> Vec<(JobId, RunHandle)> {
        self.0
            .runs
            .iter()
            .map(|entry| (*entry.key(), entry.value().clone()))
            .collect()
    }

    /// Returns the outcome of a job's last run, if it could not be journaled.
    pub(crate) fn unjournaled_end(&self, job_id: JobId) -> Option<JobEnd> {
        let untold = self.unjournaled_ends();
        let ended = untold.iter().find(|(ended, _)| *ended == job_id);
        ended.map(|(_, end)| end.clone())
    }

    fn remember_end(&self, job_id: JobId, end: JobEnd) {
        let mut untold = self.unjournaled_ends();
        if untold.len() >= UNJOURNALED_ENDS_MAX {
            untold.pop_front();
        }
        untold.push_back((job_id, end));
    }

    fn unjournaled_ends(&self) -> MutexGuard<'_, VecDeque<(JobId, JobEnd)>> {
        self.0
            .unjournaled_ends
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
