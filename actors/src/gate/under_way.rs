//! What is under way for each job: its agents, what they wait for, and their requests to models. A journal tells of a request only
//! when it has ended, and those who ask why a job does not move want to know before.
//!
//! A job that has written nothing for long is stuck, unless it only waits. To look for it in all queues was rejected: a request that
//! waits for the rate of its model stands in none of them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::id::{JobId, ModelName};
use anthill_contracts::ports::clock::{Clock, Timestamp};

/// A request to a model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The model.
    pub model: ModelName,
    /// When it was made. It may have gone out several times since.
    pub since: Timestamp,
    /// How far it has come.
    pub phase: Phase,
}

/// How far a request has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// It waits for what other requests leave of a budget.
    Budget,
    /// It waits until it may go out: for its turn, for the rate of its model, or for the end of an outage.
    Provider,
    /// The provider has it.
    Out,
}

/// Something that is under way. An agent does one thing at a time.
pub(super) enum Activity {
    /// An agent, from before its turn to its end.
    Agent,
    /// An agent waits until it may begin, or until it may call a tool.
    Wait,
    /// An agent asks a model.
    Request(Request),
}

/// What is under way on a node.
pub struct UnderWay {
    activities: Mutex<BTreeMap<(JobId, u64), Activity>>,
    clock: Arc<dyn Clock>,
}

impl UnderWay {
    /// Nothing yet.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            activities: Mutex::default(),
            clock,
        }
    }

    /// The requests of a job.
    pub fn of(&self, job_id: JobId) -> Vec<Request> {
        let activities = self.lock();
        let own = activities.range(all_of(job_id));
        let requests = own.filter_map(|(_, activity)| match activity {
            Activity::Request(request) => Some(request.clone()),
            Activity::Agent | Activity::Wait => None,
        });
        requests.collect()
    }

    /// Whether a job has agents, and all of them wait.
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

    /// Notes a request that is about to be made, until the answer is dropped.
    pub(super) fn ask(self: &Arc<Self>, job_id: JobId, model: &ModelName) -> Noted {
        let request = Request {
            model: model.clone(),
            since: self.clock.now(),
            phase: Phase::Budget,
        };
        self.begin(job_id, Activity::Request(request))
    }

    /// Notes something that begins, until the answer is dropped.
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

/// Where everything of a job is noted.
const fn all_of(job_id: JobId) -> RangeInclusive<(JobId, u64)> {
    (job_id, 0)..=(job_id, u64::MAX)
}

/// The note of something that is under way.
pub(super) struct Noted {
    under_way: Arc<UnderWay>,
    place: (JobId, u64),
}

impl Noted {
    /// The request has come this far.
    pub(super) fn is_now(&self, phase: Phase) {
        if let Some(Activity::Request(request)) = self.under_way.lock().get_mut(&self.place) {
            request.phase = phase;
        }
    }

    /// Whether the provider has the request.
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
