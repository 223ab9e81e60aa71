//! The queue through which the concurrent requests of one task reach its agent. It handles one at a time, but detaches a model
//! call and takes the next one meanwhile.
//!
//! They come from a worker, or from a sandboxed program and its calls of the model endpoint. To the agent the queue is a
//! [`Process`](anthill_contracts::ports::program::Process). A worker's inbox is also its lease: it closes when the worker has been
//! silent for too long, and whatever arrives later is refused.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::budget::Dimension;
use anthill_contracts::job::obstacle::Obstacle;
use anthill_contracts::job::protocol::{Answer, Call, Line, Question, Reply, Word, is_within};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::gateway::PendingReply;
use anthill_contracts::ports::model::DeltaSink;
use tokio::sync::{Notify, SetOnce};

use crate::agent::AgentEvent;

mod listener;

pub use listener::Listener;
pub(crate) use listener::{NOT_UTF8, filtered};

/// Maximum number of requests that wait. The `done` that the others wait for, and one `fail`, are always accepted.
const QUEUED_MAX: usize = 64;

/// The size of the waiting requests beyond which no more are accepted.
const QUEUED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// How long a postponed request waits for others.
const POSTPONEMENT: Duration = Duration::from_secs(1);

/// The answer to a request, once there is one: a line or nothing, or the reason why the task has stopped.
pub type Slot = Arc<SetOnce<Result<Option<Arc<Line>>, UserError>>>;

/// How a worker was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// Before it had received its task.
    Unstarted,
    /// Afterwards.
    AtWork,
}

/// The requests of one run of a task.
pub struct Inbox {
    state: Mutex<State>,
    arrived: Notify,
    /// Tells the agent of a model call that waits while others are detached.
    on_ask: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// The description of the task.
    begin: Slot,
    /// The longest silence of its worker; `None` for a program.
    lease_time: Option<Duration>,
    /// Whether an agent of this process serves it.
    pub(crate) is_local: bool,
    clock: Arc<dyn Clock>,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Request>,
    /// The request that the agent is handling.
    current: Option<Request>,
    /// The slots of the model calls that are open.
    detached: Vec<Slot>,
    /// The ids of the steps that run alone, each within the one before it.
    exclusive: Vec<String>,
    /// The ids of the open reads within those steps.
    inner_reads: Vec<String>,
    /// The number of requests that were answered.
    answered: u64,
    /// The time of the worker's last sign of life.
    seen_at: Duration,
    has_started: bool,
    loss: Option<Loss>,
    end: Option<UserError>,
    /// Whether its task is expected to continue under another lease.
    is_suspended: bool,
}

struct Request {
    line: Vec<u8>,
    /// The conversation of a call of the model endpoint, which is too long to encode into its line and parse again.
    items: Vec<String>,
    kind: Kind,
    /// The text that names the steps within which it is made.
    path: String,
    deltas: Option<DeltaSink>,
    slot: Slot,
    /// The number of answered requests when it was last postponed, and the time until which it waits for another.
    postponed: Option<(u64, Duration)>,
}

/// A model call that its agent answers later.
pub(crate) struct Detached {
    slot: Slot,
    /// The sink for the stream of its response.
    pub(crate) deltas: Option<DeltaSink>,
}

#[derive(PartialEq, Eq)]
enum Kind {
    Ask,
    Done(String),
    Progress,
    Fail,
    Other,
}

impl State {
    /// Whether a request may be handled while the innermost exclusive step, if any, is open.
    fn admits(&self, kind: &Kind, path: &str) -> bool {
        match (kind, self.exclusive.last()) {
            (Kind::Done(id), Some(open)) => id == open || self.inner_reads.contains(id),
            (Kind::Ask | Kind::Other, Some(open)) => is_within(path, open),
            _ => true,
        }
    }

    /// Returns the place of the first model call, unless another kind of request has waited longer.
    fn next_ask(&self) -> Option<usize> {
        let is_ready = |request: &Request| {
            request.kind != Kind::Progress
                && self.admits(&request.kind, &request.path)
                && self.ready_at(request).is_zero()
        };
        let place = self.queue.iter().position(is_ready)?;
        (self.queue[place].kind == Kind::Ask).then_some(place)
    }

    /// Returns the time from which a request is ready.
    fn ready_at(&self, request: &Request) -> Duration {
        let postponed = request
            .postponed
            .filter(|(answered, _)| *answered == self.answered);
        postponed.map_or(Duration::ZERO, |(_, until)| until)
    }
}

/// The error for a message that comes too late.
pub fn lease_ended(why: &str) -> UserError {
    UserError::new(&codes::LEASE_ENDED, format!("the lease has ended: {why}"))
}

impl Inbox {
    fn new(lease_time: Option<Duration>, clock: Arc<dyn Clock>) -> Self {
        let begin = Slot::default();
        let state = State {
            current: Some(Request {
                line: Vec::new(),
                items: Vec::new(),
                kind: Kind::Other,
                path: String::new(),
                deltas: None,
                slot: Arc::clone(&begin),
                postponed: None,
            }),
            seen_at: clock.mono(),
            ..State::default()
        };
        Self {
            state: Mutex::new(state),
            arrived: Notify::new(),
            on_ask: OnceLock::new(),
            begin,
            lease_time,
            is_local: false,
            clock,
        }
    }

    /// Returns the slot for the description of the task.
    pub fn begin(&self) -> Slot {
        Arc::clone(&self.begin)
    }

    /// Notes that the worker has received its task.
    pub fn start(&self) {
        self.lock().has_started = true;
    }

    /// Ends the lease at once if the worker has not received its task.
    pub fn withdraw(&self) {
        let mut state = self.lock();
        if !state.has_started && state.end.is_none() {
            state.loss = Some(Loss::Unstarted);
            self.close_locked(&mut state, lease_ended("the task was not delivered"));
        }
    }

    /// Extends the lease, or returns why it has ended.
    pub fn renew(&self) -> Result<(), UserError> {
        let mut state = self.lock_unexpired();
        state.seen_at = self.clock.mono();
        state.end.clone().map_or(Ok(()), Err)
    }

    /// Whether it accepts no more requests.
    pub fn is_closed(&self) -> bool {
        self.lock_unexpired().end.is_some()
    }

    /// Whether it has closed for a reason that its task is expected to outlast.
    pub fn is_suspended(&self) -> bool {
        let state = self.lock_unexpired();
        state.is_suspended || state.loss.is_some()
    }

    /// Queues a request.
    pub fn push(&self, word: &Word, deltas: Option<DeltaSink>) -> Result<Slot, UserError> {
        self.push_with(word, Vec::new(), deltas)
    }

    fn push_with(
        &self,
        word: &Word,
        items: Vec<String>,
        deltas: Option<DeltaSink>,
    ) -> Result<Slot, UserError> {
        let line = serde_json::to_vec(word).map_err(|error| UserError::new(&codes::DEFECT, error))?;
        self.push_line(line, items, Some(word), deltas)
    }

    fn push_line(
        &self,
        line: Vec<u8>,
        items: Vec<String>,
        word: Option<&Word>,
        deltas: Option<DeltaSink>,
    ) -> Result<Slot, UserError> {
        let kind = match word {
            Some(Word::Done(outcome)) => Kind::Done(outcome.id.clone()),
            Some(Word::Ask(_)) => Kind::Ask,
            Some(Word::Progress(_)) => Kind::Progress,
            Some(Word::Fail(_)) => Kind::Fail,
            _ => Kind::Other,
        };
        let mut state = self.lock_unexpired();
        if let Some(end) = &state.end {
            return Err(end.clone());
        }
        let path = word.map(Word::path).unwrap_or_default().to_owned();
        let unblocks = !state.exclusive.is_empty() && kind != Kind::Progress && state.admits(&kind, &path);
        let bytes: usize = state
            .queue
            .iter()
            .map(|request| request.line.len() + request.items.iter().map(String::len).sum::<usize>())
            .sum();
        let is_full = state.queue.len() >= QUEUED_MAX + usize::from(unblocks)
            || bytes > QUEUED_BYTES_MAX * (1 + usize::from(unblocks));
        let is_first_fail =
            kind == Kind::Fail && state.queue.iter().all(|request| request.kind != Kind::Fail);
        if is_full && !is_first_fail {
            let message = "the task has too many messages in flight; this one was not accepted";
            return Err(UserError::new(&codes::SERVER_BUSY, message));
        }
        let slot = Slot::default();
        state.queue.push_back(Request {
            line,
            items,
            kind,
            path,
            deltas,
            slot: Arc::clone(&slot),
            postponed: None,
        });
        self.arrived.notify_one();
        self.announce_ask(&state);
        Ok(slot)
    }

    /// Queues a call of the task's model.
    pub fn ask(&self, mut question: Question, deltas: DeltaSink) -> PendingReply {
        let items = question.raw.as_mut().map(|raw| std::mem::take(&mut raw.items));
        let slot = self.push_with(
            &Word::Ask(Box::new(question)),
            items.unwrap_or_default(),
            Some(deltas),
        );
        Box::pin(async move { reply_in(slot?.wait().await.clone()?.as_deref()) })
    }

    /// Sets the function that tells the agent of a model call that it can take with [`Self::next_ask`].
    pub(crate) fn on_ask(&self, tell: Box<dyn Fn() + Send + Sync>) {
        // An inbox has one agent.
        let _ = self.on_ask.set(tell);
    }

    fn announce_ask(&self, state: &State) {
        if let Some(tell) = self.on_ask.get()
            && !state.detached.is_empty()
            && state.next_ask().is_some()
        {
            tell();
        }
    }

    /// Returns the queued calls of a tool that may run now.
    pub(crate) fn calls_of(&self, tool: &str) -> Vec<Call> {
        let state = self.lock();
        let admitted = state
            .queue
            .iter()
            .filter(|request| request.kind == Kind::Other && state.admits(&request.kind, &request.path));
        admitted
            .filter_map(|request| match serde_json::from_slice(&request.line) {
                Ok(Word::Tool(call)) if call.name == tool => Some(call),
                _ => None,
            })
            .collect()
    }

    /// Whether the agent is handling a request that it has not detached.
    pub(crate) fn has_current(&self) -> bool {
        self.lock().current.is_some()
    }

    /// Returns the conversation of the current request if that has come through the model endpoint, which has checked its form.
    pub(crate) fn items_of_endpoint(&self) -> Option<Vec<String>> {
        let state = self.lock();
        let request = state.current.as_ref().filter(|request| request.deltas.is_some());
        request.map(|request| request.items.clone())
    }

    /// Takes the current request out of the way of the next ones.
    pub(crate) fn detach(&self) -> Option<Detached> {
        let mut state = self.lock();
        let Request { slot, deltas, .. } = state.current.take()?;
        state.detached.push(Arc::clone(&slot));
        self.announce_ask(&state);
        Some(Detached { slot, deltas })
    }

    /// Answers a detached request.
    pub(crate) fn answer_detached(&self, request: &Detached, line: Line) {
        let mut state = self.lock();
        state.detached.retain(|slot| !Arc::ptr_eq(slot, &request.slot));
        state.answered += 1;
        // It is set already if the inbox has been closed.
        let _ = request.slot.set(Ok(Some(Arc::new(line))));
    }

    /// Makes the next request the current one, if it is a model call.
    pub(crate) fn next_ask(&self) -> Option<Vec<u8>> {
        let mut state = self.lock_unexpired();
        let place = state.next_ask()?;
        let request = state.queue.remove(place)?;
        Some(state.current.insert(request).line.clone())
    }

    /// Returns how its worker was lost, if it was.
    pub(crate) fn loss(&self) -> Option<Loss> {
        self.lock().loss
    }

    /// Puts the current request back, unless nothing else was answered since it was last put back.
    pub(crate) fn postpone(&self) -> bool {
        let mut state = self.lock();
        let answered = state.answered;
        let is_due = |request: &mut Request| request.postponed.is_none_or(|(then, _)| then < answered);
        let Some(mut request) = state.current.take_if(is_due) else {
            return false;
        };
        request.postponed = Some((answered, self.clock.mono() + POSTPONEMENT));
        state.queue.push_back(request);
        true
    }

    /// Closes it with the reason that follows from its agent's last report.
    pub(crate) fn close_after(&self, news: &AgentEvent) {
        let mut state = self.lock();
        state.is_suspended |= state.end.is_none()
            && match news {
                AgentEvent::Held(_) | AgentEvent::Stopped => true,
                AgentEvent::Failed { failure } => match failure.reason {
                    ReasonCode::Diverged => false,
                    // Stopping the handler would put its open write in doubt.
                    ReasonCode::BudgetExhausted(_) => !state.exclusive.is_empty(),
                    ReasonCode::ProgramFailed => failure.concerns_job && !state.exclusive.is_empty(),
                    _ => failure.concerns_job,
                },
                _ => false,
            };
        let reason = match news {
            AgentEvent::Held(obstacle) if matches!(**obstacle, Obstacle::Budget(_)) => {
                UserError::new(&codes::BUDGET_SPENT, obstacle)
            }
            AgentEvent::Held(obstacle) => lease_ended(&obstacle.to_string()),
            AgentEvent::Failed { failure } => match failure.reason {
                ReasonCode::BudgetExhausted(Dimension::Steps) => UserError::new(
                    &codes::BUDGET_SPENT,
                    "the task has reached `work.steps_per_task_max`, or its job its budget of steps",
                ),
                ReasonCode::BudgetExhausted(dimension) => {
                    let message = format!("the job or its task has reached its limit on {dimension}");
                    UserError::new(&codes::BUDGET_SPENT, message)
                }
                _ => lease_ended(&failure.detail),
            },
            _ => lease_ended("the task waits for a person, or starts again"),
        };
        self.close_locked(&mut state, reason);
    }

    fn close(&self, reason: UserError) {
        self.close_locked(&mut self.lock(), reason);
    }

    /// Answers every open request. The first reason stays.
    fn close_locked(&self, state: &mut State, reason: UserError) {
        let reason = state.end.get_or_insert(reason).clone();
        if let Some(request) = state.current.take_if(|request| request.kind == Kind::Fail) {
            let _ = request.slot.set(Ok(None));
        }
        let requests = state.current.take().into_iter().chain(state.queue.drain(..));
        for slot in requests
            .map(|request| request.slot)
            .chain(state.detached.drain(..))
        {
            // Each slot is set once.
            let _ = slot.set(Err(reason.clone()));
        }
        self.arrived.notify_one();
    }

    /// Answers the current request.
    pub(crate) fn answer(&self, line: Option<Line>) {
        let mut state = self.lock();
        let current = state.current.take();
        state.answered += u64::from(current.is_some() && line.is_some());
        self.announce_ask(&state);
        let Some(request) = current else { return };
        if let Kind::Done(id) = &request.kind {
            state.exclusive.pop_if(|open| open == id);
            state.inner_reads.retain(|open| open != id);
        }
        if let Some(Line::Answer(Answer::Run { id, exclusive, .. })) = &line {
            if *exclusive {
                state.exclusive.push(id.clone());
            } else if !state.exclusive.is_empty() {
                state.inner_reads.push(id.clone());
            }
        }
        let _ = request.slot.set(Ok(line.map(Arc::new)));
    }

    /// Waits for the next request that may be handled; `None` once it is closed.
    async fn next(&self) -> Option<Vec<u8>> {
        loop {
            let wait = {
                let mut state = self.lock_unexpired();
                let now = self.clock.mono();
                if state.end.is_some() {
                    return None;
                }
                let admitted = state
                    .queue
                    .iter()
                    .enumerate()
                    .filter(|(_, request)| state.admits(&request.kind, &request.path));
                // Other requests go first, so that the model calls that they lead to can run together.
                let first = admitted
                    .map(|(place, request)| (state.ready_at(request), request.kind == Kind::Ask, place))
                    .min()
                    .map(|(at, _, place)| (at, place));
                if let Some(request) = first
                    .filter(|(at, _)| *at <= now)
                    .and_then(|(_, place)| state.queue.remove(place))
                {
                    return Some(state.current.insert(request).line.clone());
                }
                let expiry = self.lease_time.map(|time| state.seen_at + time);
                let wake_at = expiry.into_iter().chain(first.map(|(at, _)| at)).min();
                wake_at.map_or(Duration::MAX, |at| at.saturating_sub(now))
            };
            // Either way the state has to be read again.
            let _ = tokio::time::timeout(wait, self.arrived.notified()).await;
        }
    }

    /// Locks the state, and ends a lease whose time is up.
    fn lock_unexpired(&self) -> MutexGuard<'_, State> {
        let mut state = self.lock();
        let is_up = |time: &Duration| state.end.is_none() && self.clock.mono() >= state.seen_at + *time;
        if let Some(time) = self.lease_time.filter(is_up) {
            state.loss = Some(if state.has_started {
                Loss::AtWork
            } else {
                Loss::Unstarted
            });
            let why = format!("no message or heartbeat arrived for {} s", time.as_secs());
            self.close_locked(&mut state, lease_ended(&why));
        }
        state
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the reply in the answer to an `ask`.
pub fn reply_in(answer: Option<&Line>) -> Result<Reply, UserError> {
    match answer {
        Some(Line::Answer(Answer::Reply(reply))) => Ok(Reply::clone(reply)),
        Some(Line::Answer(Answer::Rejected(flaws))) => {
            let detail = flaws.first().map_or("", |flaw| &flaw.detail);
            Err(UserError::new(&codes::REQUEST_INVALID, detail))
        }
        _ => Err(UserError::new(&codes::DEFECT, "a model call has no reply")),
    }
}
