//! Tracks each job's running agents, their waits and their model requests. The journal shows a request's outcome only
//! after it ends, which is too late to explain why a job makes no progress.
//!
//! A job that has written nothing for a long time is stuck, unless it is only waiting. Searching the slot queues cannot
//! determine that, because a request that waits for its model's rate limit is in none of them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::id::{JobId, ModelName};
use anthill_contracts::ports::clock::{Clock, Timestamp};

/// A model request in flight.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub model: ModelName,
    /// The time at which the request was made. It may have been sent several times since.
    pub since: Timestamp,
    pub phase: Phase,
}

/// The progress of a model request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Waiting for other requests to release reserved budget.
    Budget,
    /// Waiting to be sent: for a slot, for the model's rate limit, or for an outage to end.
    Provider,
    /// Sent to the provider.
    Out,
}

/// A tracked activity. An agent has at most one wait or request at a time.
pub(super) enum Activity {
    /// An agent, from before it acquires its slot until it ends.
    Agent,
    /// An agent waiting to start or to call a tool.
    Wait,
    /// An agent's model request.
    Request(Request),
}

/// The activities in flight on a node, by job.
pub struct UnderWay {
    activities: Mutex<BTreeMap<(JobId, u64), Activity>>,
    clock: Arc<dyn Clock>,
}

impl UnderWay {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            activities: Mutex::default(),
            clock,
        }
    }

    /// Returns the job's model requests in flight.
    pub fn of(&self, job_id: JobId) -> Vec<Request> {
        let activities = self.lock();
        let own = activities.range(all_of(job_id));
        let requests = own.filter_map(|(_, activity)| match activity {
            Activity::Request(request) => Some(request.clone()),
            Activity::Agent | Activity::Wait => None,
        });
        requests.collect()
    }

    /// Whether the job has agents and all of them are waiting.
    pub(super) fn only_waits(&self, job_id: JobId) -> bool {
        let mut agents = 0;
        let mut waits = 0;
        for (_, activity) in self.lock().range(all_of(job_id)) {
            match activity {
                Activity::Agent => agents += 1,
                Activity::Wait => waits += 1,
                Activity::Request(request) => waits += u64::from(request.phase != Phase::Out),
            }
        }
        agents > 0 && waits >= agents
    }

    /// Tracks a new model request until the returned guard is dropped.
    pub(super) fn ask(self: &Arc<Self>, job_id: JobId, model: &ModelName) -> Noted {
        let request = Request {
            model: model.clone(),
            since: self.clock.now(),
            phase: Phase::Budget,
        };
        self.begin(job_id, Activity::Request(request))
    }

    /// Tracks an activity until the returned guard is dropped.
    pub(super) fn begin(self: &Arc<Self>, job_id: JobId, activity: Activity) -> Noted {
        let mut activities = self.lock();
        let last = activities.range(all_of(job_id)).next_back();
        let place = (job_id, last.map_or(0, |((_, number), _)| number + 1));
        activities.insert(place, activity);
        drop(activities);
        Noted {
            under_way: Arc::clone(self),
            place,
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(JobId, u64), Activity>> {
        self.activities.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the key range of a job's activities.
const fn all_of(job_id: JobId) -> RangeInclusive<(JobId, u64)> {
    (job_id, 0)..=(job_id, u64::MAX)
}

/// Removes an activity from the tracker when dropped.
pub(super) struct Noted {
    under_way: Arc<UnderWay>,
    place: (JobId, u64),
}

impl Noted {
    pub(super) fn is_now(&self, phase: Phase) {
        if let Some(Activity::Request(request)) = self.under_way.lock().get_mut(&self.place) {
            request.phase = phase;
        }
    }

    /// Whether the request is currently at its provider.
    pub(super) fn is_out(&self) -> bool {
        let activities = self.under_way.lock();
        matches!(activities.get(&self.place), Some(Activity::Request(request)) if request.phase == Phase::Out)
    }
}

impl Drop for Noted {
    fn drop(&mut self) {
        self.under_way.lock().remove(&self.place);
    }
}

#[cfg(test)]
mod tests;
