//! Matches tasks that are waiting for an SDK worker with the workers' long polls.
//!
//! A task wakes one poll, which then leases as many tasks as it has free slots. When a poll ends while tasks
//! remain, it wakes another poll.
//!
//! A task whose handler may still be running in a worker is reserved for that worker at first. Nodes need not remember
//! which worker that is, because each poll lists the tasks that its worker holds.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::id::{JobId, TaskId, TenantId};
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::gateway::LeaseRequest;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, oneshot};

use crate::inbox::{Listener, TaskInbox};
use crate::metrics;

/// How long a task stays reserved for the SDK worker that may still be running the task's handler.
const RESERVATION_TIME: Duration = Duration::from_secs(2);

/// A task's requirements for its worker.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Demand {
    pub tenant: TenantId,
    /// The role that the worker must run.
    pub role: String,
    /// The required worker version, or `None` for any.
    pub version: Option<String>,
    /// The task's ID, if the task is currently reserved for the SDK worker that may still be running its handler.
    #[serde(default)]
    pub reserved: Option<TaskId>,
}

impl Demand {
    /// Whether `poll` may lease the task. The caller must already have matched the tenant and role.
    pub fn is_met_by(&self, poll: &LeaseRequest) -> bool {
        let has_room = match (self.reserved, &poll.holding) {
            (Some(task_id), Some(held)) => held.contains(&task_id),
            _ => poll.slots > 0,
        };
        has_room && self.accepts(poll.version.as_deref())
    }

    /// Whether a worker with this version is acceptable.
    pub fn accepts(&self, version: Option<&str>) -> bool {
        self.version.is_none() || self.version.as_deref() == version
    }
}

/// The waiting tasks of one job that have the same worker requirements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerWait {
    pub demand: Demand,
    /// The number of tasks.
    pub tasks: u64,
    /// The start of the longest wait.
    pub since: Timestamp,
    /// The versions of the workers that are polling this node for the role.
    pub polling: BTreeSet<Option<String>>,
}

/// A tenant, a role and an arrival sequence number.
type QueueKey = (TenantId, String, u64);

fn key_range(tenant: &TenantId, role: &str) -> RangeInclusive<QueueKey> {
    (tenant.clone(), role.to_owned(), 0)..=(tenant.clone(), role.to_owned(), u64::MAX)
}

/// An in-process agent: a function that serves one task's inbox.
pub type LocalAgent = Arc<dyn Fn(Arc<TaskInbox>) -> BoxFuture<'static, ()> + Send + Sync>;

/// In-process agents by role.
pub type LocalAgents = BTreeMap<String, LocalAgent>;

/// A node's queues of waiting tasks and worker polls.
pub struct WorkerQueues {
    state: Mutex<WorkerQueuesState>,
    clock: Arc<dyn Clock>,
    /// The in-process agents, if no worker can connect to this process. `None` in a daemon.
    local: Option<LocalAgents>,
}

#[derive(Default)]
struct WorkerQueuesState {
    arrivals: u64,
    tasks: BTreeMap<QueueKey, WaitingTask>,
    polls: BTreeMap<QueueKey, Arc<WaitingPoll>>,
}

struct WaitingTask {
    demand: Demand,
    job_id: JobId,
    since: Timestamp,
    worker: oneshot::Sender<Listener>,
}

struct WaitingPoll {
    request: LeaseRequest,
    woken: Notify,
}

impl WorkerQueuesState {
    fn wake(&self, demand: &Demand) {
        let mut polls = self.polls.range(key_range(&demand.tenant, &demand.role));
        if let Some((_, poll)) = polls.find(|(_, poll)| demand.is_met_by(&poll.request)) {
            poll.woken.notify_one();
        }
    }

    /// Returns the oldest task of a role that a poll can take.
    fn oldest_task(
        &self,
        tenant: &TenantId,
        role: &str,
        poll: &LeaseRequest,
    ) -> Option<(&QueueKey, &WaitingTask)> {
        let mut tasks = self.tasks.range(key_range(tenant, role));
        tasks.find(|(_, task)| task.demand.is_met_by(poll))
    }
}

impl WorkerQueues {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            state: Mutex::default(),
            clock,
            local: None,
        }
    }

    /// Runs tasks only on these in-process agents, for a process that no worker can connect to.
    #[must_use]
    pub fn with_local_agents(mut self, agents: LocalAgents) -> Self {
        self.local = Some(agents);
        self
    }

    /// Waits until a worker leases the task, or returns `None` if no worker can connect.
    pub(super) async fn wait(&self, job_id: JobId, demand: Demand) -> Option<Listener> {
        struct QueuedTaskGuard<'a>(&'a WorkerQueues, QueueKey);
        impl Drop for QueuedTaskGuard<'_> {
            fn drop(&mut self) {
                self.0.lock().tasks.remove(&self.1);
                metrics::adjust_queue_length("worker", -1.0);
            }
        }
        if let Some(agents) = &self.local {
            return Some(Listener::for_local_agent(
                &**agents.get(&demand.role)?,
                Arc::clone(&self.clock),
            ));
        }
        let (worker, mut leased) = oneshot::channel();
        let is_reserved = demand.reserved.is_some();
        let queued = {
            let mut state = self.lock();
            state.arrivals += 1;
            let place = (demand.tenant.clone(), demand.role.clone(), state.arrivals);
            state.wake(&demand);
            let task = WaitingTask {
                demand,
                job_id,
                since: self.clock.now(),
                worker,
            };
            state.tasks.insert(place.clone(), task);
            metrics::adjust_queue_length("worker", 1.0);
            QueuedTaskGuard(self, place)
        };
        if is_reserved {
            if let Ok(listener) = tokio::time::timeout(RESERVATION_TIME, &mut leased).await {
                return listener.ok();
            }
            let mut state = self.lock();
            if let Some(task) = state.tasks.get_mut(&queued.1) {
                task.demand.reserved = None;
                let demand = task.demand.clone();
                state.wake(&demand);
            }
        }
        leased.await.ok()
    }

    /// Registers a worker's poll until the result is dropped.
    pub fn poll<'a>(&'a self, tenant: &'a TenantId, request: &'a LeaseRequest) -> WorkerPoll<'a> {
        let roles = &request.roles;
        let entry = Arc::new(WaitingPoll {
            request: request.clone(),
            woken: Notify::new(),
        });
        let mut state = self.lock();
        state.arrivals += 1;
        let number = state.arrivals;
        for role in roles {
            state
                .polls
                .insert((tenant.clone(), role.clone(), number), Arc::clone(&entry));
        }
        WorkerPoll {
            queues: self,
            tenant,
            roles,
            number,
            entry,
        }
    }

    /// Wakes an SDK worker's long poll on this node, because a matching task is waiting on another node.
    pub fn wake(&self, demand: &Demand) {
        self.lock().wake(demand);
    }

    /// Returns the distinct worker requirements of all waiting tasks.
    pub fn demands(&self) -> BTreeSet<Demand> {
        self.lock()
            .tasks
            .values()
            .map(|task| task.demand.clone())
            .collect()
    }

    /// Returns the number of polls and of queued tasks, by tenant and role.
    pub fn counts(&self) -> BTreeMap<(TenantId, String), [u64; 2]> {
        let state = self.lock();
        let mut counts = BTreeMap::<_, [u64; 2]>::new();
        let polls = state.polls.keys().map(|place| (place, 0));
        for ((tenant, role, _), index) in polls.chain(state.tasks.keys().map(|place| (place, 1))) {
            counts.entry((tenant.clone(), role.clone())).or_default()[index] += 1;
        }
        counts
    }

    /// Returns the job's waiting tasks, grouped by their worker requirements.
    pub(super) fn job_waits(&self, job_id: JobId) -> Vec<WorkerWait> {
        let state = self.lock();
        let mut waits = BTreeMap::new();
        for task in state.tasks.values().filter(|task| task.job_id == job_id) {
            let polls = state
                .polls
                .range(key_range(&task.demand.tenant, &task.demand.role));
            let wait = waits.entry(&task.demand).or_insert_with(|| WorkerWait {
                demand: task.demand.clone(),
                tasks: 0,
                since: task.since,
                polling: polls.map(|(_, poll)| poll.request.version.clone()).collect(),
            });
            wait.tasks += 1;
        }
        waits.into_values().collect()
    }

    fn lock(&self) -> MutexGuard<'_, WorkerQueuesState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A worker's registered long poll.
pub struct WorkerPoll<'a> {
    queues: &'a WorkerQueues,
    tenant: &'a TenantId,
    roles: &'a [String],
    number: u64,
    entry: Arc<WaitingPoll>,
}

impl WorkerPoll<'_> {
    /// Leases the longest-waiting tasks, and returns the role, job and inbox of each.
    pub fn lease_tasks(&self) -> Vec<(String, JobId, Arc<TaskInbox>)> {
        let mut request = self.entry.request.clone();
        let lease_time = Duration::from_secs(request.lease_seconds);
        let mut state = self.queues.lock();
        let mut taken = Vec::new();
        while request.slots > 0 || request.holding.as_ref().is_some_and(|held| !held.is_empty()) {
            let firsts = self
                .roles
                .iter()
                .filter_map(|role| state.oldest_task(self.tenant, role, &request));
            let place = firsts.map(|(place, _)| place.clone()).min_by_key(|place| place.2);
            let Some(task) = place.and_then(|place| state.tasks.remove(&place)) else {
                break;
            };
            let listener = Listener::for_worker(lease_time, Arc::clone(&self.queues.clock));
            let inbox = listener.inbox();
            if task.worker.send(listener).is_ok() {
                taken.push((task.demand.role, task.job_id, inbox));
                request.slots = request.slots.saturating_sub(1);
            }
        }
        taken
    }

    /// Waits until a task may be available.
    pub async fn wait_for_task(&self) {
        self.entry.woken.notified().await;
    }
}

impl Drop for WorkerPoll<'_> {
    fn drop(&mut self) {
        let mut state = self.queues.lock();
        for role in self.roles {
            state
                .polls
                .remove(&(self.tenant.clone(), role.clone(), self.number));
        }
        for role in self.roles {
            if let Some((_, task)) = state.oldest_task(self.tenant, role, &self.entry.request) {
                state.wake(&task.demand);
            }
        }
    }
}
