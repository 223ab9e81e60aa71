//! Tool calls that wait for the lead (see `Wait`), and the locks, group leaderships and ballots that they create.
//!
//! All of these belong to a task's current conversation with its model. A crash changes nothing here, because the
//! conversation survives it. A task that ends or restarts loses its waits and locks implicitly, without an event.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::JobTasks;
use crate::digest::Digest;
use crate::id::TaskId;
use crate::job::budget::Amount;
use crate::job::step::{StepKind, StepRecord};
use crate::job::wait::{Wait, WaitOutcome, WaitRequest};
use crate::ports::clock::Timestamp;
use crate::ports::tool::EffectClass;

/// The state of a job's waiting calls.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waits {
    /// The latest call of each task, until its step is recorded.
    calls: BTreeMap<TaskId, WaitState>,
    arrivals: u64,
    locks: BTreeMap<String, Grant>,
    leaders: BTreeMap<String, Grant>,
    votes: BTreeMap<String, Ballots>,
    /// For each task: its reopen count when the entry was recorded, and the cost of its subtasks.
    delegated: BTreeMap<TaskId, (u32, Amount)>,
    /// For each task, the `delegate` calls that are queued behind its current one. Their subtasks are already running.
    #[serde(default)]
    queued: BTreeMap<TaskId, VecDeque<WaitState>>,
    /// For each task, the effect classes of the writes that it has relayed to the parent job and that may have taken effect.
    #[serde(default)]
    pub relayed_writes: BTreeMap<TaskId, Vec<EffectClass>>,
    /// Completed calls whose outcome was not collected, because the calling program made another call first.
    #[serde(default)]
    overtaken: Vec<WaitState>,
}

/// A waiting call and its outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitState {
    pub wait: Wait,
    /// The outcome, or `None` while the call is waiting.
    pub outcome: Option<WaitOutcome>,
    /// The call's position in arrival order.
    pub arrival: u64,
    by: TaskConversation,
}

/// The latest grant of a lock or a leadership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The task that received the grant.
    pub task_id: TaskId,
    /// A fencing token, which increases with each change of holder.
    pub token: u64,
    /// The expiry time; zero once the grant is released.
    pub until: Timestamp,
    by: TaskConversation,
}

/// The ballots of a vote. The first ballot sets the number of voters, and a task cannot change its ballot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ballots {
    /// Number of voters.
    pub voters: u32,
    /// Each voter's choice.
    pub cast: BTreeMap<TaskId, String>,
}

/// Identifies a task's conversation with its model, by the task's reopen count and the step at which the conversation
/// started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct TaskConversation(u32, usize);

impl TaskConversation {
    fn current(task_id: TaskId, tasks: &JobTasks) -> Option<Self> {
        let task = tasks.get(&task_id).filter(|task| !task.status.is_terminal())?;
        Some(Self(task.base().times, task.base().steps))
    }
}

impl Grant {
    /// Whether the task still holds the grant at `now`.
    pub fn is_held(&self, tasks: &JobTasks, now: Timestamp) -> bool {
        now < self.until && TaskConversation::current(self.task_id, tasks) == Some(self.by)
    }
}

impl Waits {
    /// Whether no task has ever waited.
    pub const fn is_unused(&self) -> bool {
        self.arrivals == 0
    }

    /// Returns the current call of a task.
    pub fn of(&self, task_id: TaskId, tasks: &JobTasks) -> Option<&WaitState> {
        let state = self.calls.get(&task_id)?;
        (TaskConversation::current(task_id, tasks) == Some(state.by)).then_some(state)
    }

    /// Finds a call of the task by its `request` digest, among the calls whose outcome the task has not recorded yet.
    pub fn uncollected(&self, task_id: TaskId, request: Digest, tasks: &JobTasks) -> Option<&WaitState> {
        let mut calls = self
            .overtaken
            .iter()
            .chain(self.calls.get(&task_id))
            .chain(self.queued.get(&task_id).into_iter().flatten());
        calls.find(|call| {
            (call.wait.task_id, call.wait.request) == (task_id, Some(request))
                && TaskConversation::current(task_id, tasks) == Some(call.by)
        })
    }

    /// Returns the calls without an outcome, the oldest first.
    pub fn open(&self, tasks: &JobTasks) -> Vec<&Wait> {
        let states = self.calls.keys().filter_map(|task_id| self.of(*task_id, tasks));
        let mut open: Vec<&WaitState> = states.filter(|state| state.outcome.is_none()).collect();
        open.sort_unstable_by_key(|state| state.arrival);
        open.into_iter().map(|state| &state.wait).collect()
    }

    /// Returns the `delegate` calls that are still queued behind their task's current call.
    pub fn queued<'a>(&'a self, tasks: &'a JobTasks) -> impl Iterator<Item = &'a Wait> {
        let states = self.queued.values().flatten();
        states
            .filter(|state| TaskConversation::current(state.wait.task_id, tasks) == Some(state.by))
            .map(|state| &state.wait)
    }

    /// Returns the latest grant of the lock or leadership that `request` refers to.
    pub fn grant(&self, request: &WaitRequest) -> Option<&Grant> {
        match request {
            WaitRequest::Lock { name, .. } | WaitRequest::Unlock { name } => self.locks.get(name),
            WaitRequest::Leader { name, .. } => self.leaders.get(name),
            _ => None,
        }
    }

    /// Returns the fencing token for the calling task's next grant. The token is unchanged if that task still
    /// has the latest grant.
    pub fn next_token(&self, wait: &Wait, tasks: &JobTasks) -> u64 {
        let is_own = |grant: &Grant| grant.task_id == wait.task_id && grant.is_held(tasks, Timestamp(0));
        self.grant(&wait.wanted)
            .map_or(1, |grant| grant.token + u64::from(!is_own(grant)))
    }

    /// Returns the ballots of a vote.
    pub fn ballots(&self, name: &str) -> Option<&Ballots> {
        self.votes.get(name)
    }

    /// Returns the cost of the subtasks that have finished since the task was created or last reopened.
    pub fn delegated(&self, task_id: TaskId, tasks: &JobTasks) -> Amount {
        let times = tasks.get(&task_id).map(|task| task.base().times);
        let known = self
            .delegated
            .get(&task_id)
            .filter(|(then, _)| Some(*then) == times);
        known.map_or(Amount::ZERO, |(_, spent)| *spent)
    }

    pub(super) fn start(&mut self, wait: &Wait, tasks: &JobTasks) {
        let Some(by) = TaskConversation::current(wait.task_id, tasks) else {
            return;
        };
        if let WaitRequest::Vote { name, choice, voters } = &wait.wanted {
            let ballots = self.votes.entry(name.clone()).or_insert_with(|| Ballots {
                voters: *voters,
                cast: BTreeMap::new(),
            });
            if ballots.cast.len() < ballots.voters as usize {
                ballots.cast.entry(wait.task_id).or_insert_with(|| choice.clone());
            }
        }
        if let WaitRequest::Parent(call) = &wait.wanted
            && call.effect.writes()
        {
            self.relayed_writes
                .entry(wait.task_id)
                .or_default()
                .push(call.effect);
        }
        self.arrivals += 1;
        let state = WaitState {
            wait: wait.clone(),
            outcome: None,
            arrival: self.arrivals,
            by,
        };
        let current = self.of(wait.task_id, tasks);
        if current.is_some_and(|current| current.outcome.is_none() && current.wait.subtask().is_some()) {
            self.queued.entry(wait.task_id).or_default().push_back(state);
        } else {
            // A program may collect its delegations in any order.
            self.queued.entry(wait.task_id).and_modify(|queued| {
                queued.retain(|other| {
                    other.by == by && other.wait.request.is_some() && other.wait.wanted != wait.wanted
                });
            });
            let before = self.calls.insert(wait.task_id, state);
            self.overtaken
                .extend(before.filter(|before| before.wait.request.is_some() && before.outcome.is_some()));
            self.overtaken.retain(|other| {
                TaskConversation::current(other.wait.task_id, tasks) == Some(other.by)
                    && (other.wait.task_id, other.wait.request) != (wait.task_id, wait.request)
            });
        }
    }

    pub(super) fn end(&mut self, task_id: TaskId, outcome: &WaitOutcome, tasks: &JobTasks) {
        let Some(mut state) = self.calls.remove(&task_id) else {
            return;
        };
        let token = self.next_token(&state.wait, tasks);
        let by = state.by;
        let grant = outcome.held_until.map(|until| Grant {
            task_id,
            token,
            until,
            by,
        });
        match &state.wait.wanted {
            WaitRequest::Lock { name, .. } | WaitRequest::Unlock { name } => {
                self.locks.extend(grant.map(|grant| (name.clone(), grant)));
            }
            WaitRequest::Leader { name, .. } => self.leaders.extend(grant.map(|grant| (name.clone(), grant))),
            WaitRequest::Parent(call) if call.effect.writes() && !outcome.is_granted => {
                self.relayed_writes.entry(task_id).or_default().pop();
            }
            WaitRequest::Subtask { .. } => {
                let spent = self.delegated(task_id, tasks).plus(outcome.spent);
                self.delegated.insert(task_id, (by.0, spent));
            }
            _ => {}
        }
        state.outcome = Some(outcome.clone());
        self.calls.insert(task_id, state);
    }

    /// Removes a call once its step is recorded. The next queued call, if any, becomes current.
    pub(super) fn remove_recorded(&mut self, task_id: TaskId, step: &StepRecord) {
        if let (Some(state), StepKind::Tool { call_id, .. }) = (self.calls.get(&task_id), &step.kind)
            && state.wait.call_id == *call_id
        {
            match self
                .queued
                .get_mut(&task_id)
                .filter(|_| state.wait.request.is_none())
                .and_then(VecDeque::pop_front)
            {
                Some(next) => self.calls.insert(task_id, next),
                None => self.calls.remove(&task_id),
            };
        }
    }
}
