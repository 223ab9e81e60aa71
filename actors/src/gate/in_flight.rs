//! Tracks each job's running agents, their waits and their model requests. The journal shows a request's outcome only after
//! it ends, which is too late to explain why a job makes no progress.
//!
//! A job that has journaled nothing for a long time is stuck, unless all its agents are waiting. The slot queues alone do
//! not show whether an agent is waiting, because a request that is delayed by its model's rate limit is not in any queue.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::id::{JobId, ModelName};
use anthill_contracts::ports::clock::{Clock, Timestamp};

/// A model request in flight.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InFlightRequest {
    pub model: ModelName,
    /// The time at which the request was made. It may have been sent several times since.
    pub since: Timestamp,
    pub phase: RequestPhase,
}

/// The progress of a model request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestPhase {
    /// Waiting for other requests to release reserved budget.
    AwaitingBudget,
    /// Waiting to be sent: for a slot, for the model's rate limit, or for an outage to end.
    AwaitingProvider,
    /// Sent to the provider.
    Sent,
}

/// A tracked activity. An agent has at most one wait or request at a time.
pub(super) enum InFlightActivity {
    /// An agent, from before it acquires its slot until it ends.
    Agent,
    /// An agent waiting to start or to call a tool.
    Wait,
    /// An agent's model request.
    Request(InFlightRequest),
}

/// The activities in flight on a node, by job.
pub struct InFlightTracker {
    activities: Mutex<BTreeMap<(JobId, u64), InFlightActivity>>,
    clock: Arc<dyn Clock>,
}

impl InFlightTracker {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            activities: Mutex::default(),
            clock,
        }
    }

    /// Returns the job's model requests in flight.
    pub fn requests(&self, job_id: JobId) -> Vec<InFlightRequest> {
        let activities = self.lock();
        let own = activities.range(job_range(job_id));
        let requests = own.filter_map(|(_, activity)| match activity {
            InFlightActivity::Request(request) => Some(request.clone()),
            InFlightActivity::Agent | InFlightActivity::Wait => None,
        });
        requests.collect()
    }

    /// Whether the job has agents and all of them are waiting.
    pub(super) fn is_only_waiting(&self, job_id: JobId) -> bool {
        let mut agents = 0;
        let mut waits = 0;
        for (_, activity) in self.lock().range(job_range(job_id)) {
            match activity {
                InFlightActivity::Agent => agents += 1,
                InFlightActivity::Wait => waits += 1,
                InFlightActivity::Request(request) => waits += u64::from(request.phase != RequestPhase::Sent),
            }
        }
        agents > 0 && waits >= agents
    }

    /// Tracks a new model request until the returned guard is dropped.
    pub(super) fn track_request(self: &Arc<Self>, job_id: JobId, model: &ModelName) -> InFlightGuard {
        let request = InFlightRequest {
            model: model.clone(),
            since: self.clock.now(),
            phase: RequestPhase::AwaitingBudget,
        };
        self.track(job_id, InFlightActivity::Request(request))
    }

    /// Tracks an activity until the returned guard is dropped.
    pub(super) fn track(self: &Arc<Self>, job_id: JobId, activity: InFlightActivity) -> InFlightGuard {
        let mut activities = self.lock();
        let last = activities.range(job_range(job_id)).next_back();
        let key = (job_id, last.map_or(0, |((_, number), _)| number + 1));
        activities.insert(key, activity);
        drop(activities);
        InFlightGuard {
            tracker: Arc::clone(self),
            key,
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(JobId, u64), InFlightActivity>> {
        self.activities.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the key range of a job's activities.
const fn job_range(job_id: JobId) -> RangeInclusive<(JobId, u64)> {
    (job_id, 0)..=(job_id, u64::MAX)
}

/// Removes an activity from the tracker when dropped.
pub(super) struct InFlightGuard {
    tracker: Arc<InFlightTracker>,
    key: (JobId, u64),
}

impl InFlightGuard {
    pub(super) fn set_phase(&self, phase: RequestPhase) {
        if let Some(InFlightActivity::Request(request)) = self.tracker.lock().get_mut(&self.key) {
            request.phase = phase;
        }
    }

    /// Whether the request is currently at its provider.
    pub(super) fn is_sent(&self) -> bool {
        let activities = self.tracker.lock();
        matches!(activities.get(&self.key), Some(InFlightActivity::Request(request)) if request.phase == RequestPhase::Sent)
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.tracker.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests;
