//! The queue that delivers a task's concurrent requests to its agent. The agent handles one at a time, but can detach a
//! model call and handle further requests while that runs.
//!
//! Requests come from an SDK worker, or from a sandboxed program and its calls of the model endpoint. The agent sees
//! the queue as a [`Process`](anthill_contracts::ports::program::Process). A worker's inbox is also its lease: it
//! closes if the worker is silent for too long, and then rejects all further requests.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::budget::Dimension;
use anthill_contracts::job::protocol::{
    AskReply, AskRequest, ProgramMessage, ProtocolLine, RuntimeMessage, StepEffect, ToolCallRequest,
    is_within,
};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::gateway::PendingReply;
use anthill_contracts::ports::model::DeltaSink;
use tokio::sync::{Notify, SetOnce};

use crate::agent::AgentEvent;

mod listener;
mod report;

pub use listener::Listener;
pub(crate) use listener::{NOT_UTF8, parse_endpoint_call, run_filter};
pub(crate) use report::{REPORTED_KEY, RESTORE_REQUEST, StepReport};

/// Maximum number of queued requests. One extra request is accepted if an unfinished exclusive step needs it to proceed. One
/// `fail` request is always accepted.
const QUEUED_MAX: usize = 64;

/// Total size of the queued requests above which new ones are rejected.
const QUEUED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Time for which a postponed request waits for other requests.
const POSTPONE_TIME: Duration = Duration::from_secs(1);

/// Receives the response to a request. `Ok` holds the protocol line to send back, if any. `Err` says why the task stopped.
pub type ResponseSlot = Arc<SetOnce<Result<Option<Arc<ProtocolLine>>, UserError>>>;

/// The stage at which a worker was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkerLoss {
    /// Before the worker received its task.
    Unstarted,
    /// After the worker received its task.
    Started,
}

/// The request queue of one run of a task.
pub struct TaskInbox {
    state: Mutex<TaskInboxState>,
    arrived: Notify,
    /// Notifies the agent of a request that it can handle while model calls are detached.
    on_ask: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// Receives the task's description.
    description: ResponseSlot,
    /// Maximum time for which the worker may be silent. `None` for a program.
    lease_time: Option<Duration>,
    /// Whether an in-process agent serves this inbox.
    pub(crate) is_local: bool,
    /// Whether a coding agent serves this inbox.
    pub(crate) is_coding_agent: bool,
    clock: Arc<dyn Clock>,
}

#[derive(Default)]
struct TaskInboxState {
    queue: VecDeque<InboxRequest>,
    /// The request that the agent is handling.
    current: Option<InboxRequest>,
    /// The response slots of the detached model calls.
    detached: Vec<ResponseSlot>,
    /// The IDs of the unfinished exclusive steps, outermost first. Only requests nested in such a step may run during it.
    exclusive: Vec<String>,
    /// The IDs of the unfinished read-only steps that are nested in the steps in `exclusive`.
    inner_reads: Vec<String>,
    /// The number of requests answered so far.
    answered: u64,
    /// The time of the worker's last message or heartbeat.
    seen_at: Duration,
    has_started: bool,
    loss: Option<WorkerLoss>,
    close_reason: Option<UserError>,
    /// Whether the task is expected to continue under another lease.
    is_suspended: bool,
}

/// The parts of a request that are not in its line.
#[derive(Default)]
struct InboxPayload {
    /// The conversation of a model endpoint call. It is too long to encode and parse again.
    items: Vec<String>,
    report: Option<Box<StepReport>>,
}

struct InboxRequest {
    line: Vec<u8>,
    payload: InboxPayload,
    kind: InboxRequestKind,
    /// The path of the steps that enclose the request.
    path: String,
    deltas: Option<DeltaSink>,
    slot: ResponseSlot,
    /// Set if the request is postponed. Holds the inbox's `answered` count at that moment, and the time at which the request
    /// stops waiting for another request to be answered.
    postponed: Option<(u64, Duration)>,
}

/// A model call that the agent answers later.
pub(crate) struct DetachedModelCall {
    slot: ResponseSlot,
    /// The sink for the streamed response.
    pub(crate) deltas: Option<DeltaSink>,
}

#[derive(PartialEq, Eq)]
enum InboxRequestKind {
    Ask,
    /// The start of a step that only reads.
    Read,
    Done(String),
    Progress,
    Fail,
    Other,
}

impl TaskInboxState {
    /// Whether this request may be handled now. During an exclusive step, most requests must be nested in that step.
    fn may_handle(&self, kind: &InboxRequestKind, path: &str) -> bool {
        match (kind, self.exclusive.last()) {
            (InboxRequestKind::Done(id), Some(open)) => id == open || self.inner_reads.contains(id),
            (InboxRequestKind::Ask | InboxRequestKind::Read | InboxRequestKind::Other, Some(open)) => {
                is_within(path, open)
            }
            _ => true,
        }
    }

    /// Returns the index of the first ready request, if it can be handled while model calls are in flight. That applies to
    /// another model call, and to the start or end of a read-only step. Progress messages are skipped.
    fn next_concurrent_index(&self) -> Option<usize> {
        let is_ready = |request: &InboxRequest| {
            request.kind != InboxRequestKind::Progress
                && self.may_handle(&request.kind, &request.path)
                && self.ready_at(request).is_zero()
        };
        let place = self.queue.iter().position(is_ready)?;
        match &self.queue[place].kind {
            InboxRequestKind::Ask | InboxRequestKind::Read => Some(place),
            InboxRequestKind::Done(id) if !self.exclusive.contains(id) => Some(place),
            _ => None,
        }
    }

    /// Returns the time at which a request becomes ready.
    fn ready_at(&self, request: &InboxRequest) -> Duration {
        let postponed = request
            .postponed
            .filter(|(answered, _)| *answered == self.answered);
        postponed.map_or(Duration::ZERO, |(_, until)| until)
    }
}

/// Returns the error for a message that arrives after the lease has ended.
pub fn lease_ended(why: &str) -> UserError {
    UserError::new(&codes::LEASE_ENDED, format!("the lease has ended: {why}"))
}

impl TaskInbox {
    fn new(lease_time: Option<Duration>, clock: Arc<dyn Clock>) -> Self {
        let description = ResponseSlot::default();
        let state = TaskInboxState {
            current: Some(InboxRequest {
                line: Vec::new(),
                payload: InboxPayload::default(),
                kind: InboxRequestKind::Other,
                path: String::new(),
                deltas: None,
                slot: Arc::clone(&description),
                postponed: None,
            }),
            seen_at: clock.mono(),
            ..TaskInboxState::default()
        };
        Self {
            state: Mutex::new(state),
            arrived: Notify::new(),
            on_ask: OnceLock::new(),
            description,
            lease_time,
            is_local: false,
            is_coding_agent: false,
            clock,
        }
    }

    pub(crate) fn for_coding_agent(clock: Arc<dyn Clock>) -> Self {
        Self {
            is_coding_agent: true,
            ..Self::new(None, clock)
        }
    }

    /// Returns the slot that receives the task's description.
    pub fn description(&self) -> ResponseSlot {
        Arc::clone(&self.description)
    }

    /// Records that the worker has received its task.
    pub fn mark_started(&self) {
        self.lock().has_started = true;
    }

    /// Ends the lease immediately if the worker has not received its task.
    pub fn close_if_unstarted(&self) {
        let mut state = self.lock();
        if !state.has_started && state.close_reason.is_none() {
            state.loss = Some(WorkerLoss::Unstarted);
            self.close_locked(&mut state, lease_ended("the task was not delivered"));
        }
    }

    /// Extends the lease, or returns why it has ended.
    pub fn renew(&self) -> Result<(), UserError> {
        let mut state = self.lock_unexpired();
        state.seen_at = self.clock.mono();
        state.close_reason.clone().map_or(Ok(()), Err)
    }

    /// Whether the inbox has stopped accepting requests.
    pub fn is_closed(&self) -> bool {
        self.lock_unexpired().close_reason.is_some()
    }

    /// Whether the inbox has closed but its task is expected to continue under another lease.
    pub fn is_suspended(&self) -> bool {
        let state = self.lock_unexpired();
        state.is_suspended || state.loss.is_some()
    }

    /// Queues a request.
    pub fn push(
        &self,
        message: &ProgramMessage,
        deltas: Option<DeltaSink>,
    ) -> Result<ResponseSlot, UserError> {
        self.push_with(message, InboxPayload::default(), deltas)
    }

    fn push_with(
        &self,
        message: &ProgramMessage,
        payload: InboxPayload,
        deltas: Option<DeltaSink>,
    ) -> Result<ResponseSlot, UserError> {
        let line = serde_json::to_vec(message).map_err(|error| UserError::new(&codes::DEFECT, error))?;
        self.push_line(line, payload, Some(message), deltas)
    }

    fn push_line(
        &self,
        line: Vec<u8>,
        payload: InboxPayload,
        program_message: Option<&ProgramMessage>,
        deltas: Option<DeltaSink>,
    ) -> Result<ResponseSlot, UserError> {
        let kind = match program_message {
            Some(ProgramMessage::Done(outcome)) => InboxRequestKind::Done(outcome.id.clone()),
            Some(ProgramMessage::Ask(_)) => InboxRequestKind::Ask,
            Some(ProgramMessage::Step(step)) if step.effect == StepEffect::Read => InboxRequestKind::Read,
            Some(ProgramMessage::Progress(_)) => InboxRequestKind::Progress,
            Some(ProgramMessage::Fail(_)) => InboxRequestKind::Fail,
            _ => InboxRequestKind::Other,
        };
        let mut state = self.lock_unexpired();
        if let Some(end) = &state.close_reason {
            return Err(end.clone());
        }
        let path = program_message.map_or_default(ProgramMessage::path).to_owned();
        let unblocks = !state.exclusive.is_empty()
            && kind != InboxRequestKind::Progress
            && state.may_handle(&kind, &path);
        let bytes: usize = state
            .queue
            .iter()
            .map(|request| request.line.len() + request.payload.items.iter().map(String::len).sum::<usize>())
            .sum();
        let is_full = state.queue.len() >= QUEUED_MAX + usize::from(unblocks)
            || bytes > QUEUED_BYTES_MAX * (1 + usize::from(unblocks));
        let is_first_fail = kind == InboxRequestKind::Fail
            && state
                .queue
                .iter()
                .all(|request| request.kind != InboxRequestKind::Fail);
        if is_full && !is_first_fail {
            let message = "the task has too many messages in flight; this one was not accepted";
            return Err(UserError::new(&codes::SERVER_BUSY, message));
        }
        let slot = ResponseSlot::default();
        state.queue.push_back(InboxRequest {
            line,
            payload,
            kind,
            path,
            deltas,
            slot: Arc::clone(&slot),
            postponed: None,
        });
        self.arrived.notify_one();
        self.notify_queued_ask(&state);
        Ok(slot)
    }

    /// Queues a call of the task's model.
    pub fn ask(&self, mut question: AskRequest, deltas: DeltaSink) -> PendingReply {
        let items = question.raw.as_mut().map(|raw| std::mem::take(&mut raw.items));
        let slot = self.push_with(
            &ProgramMessage::Ask(Box::new(question)),
            InboxPayload {
                items: items.unwrap_or_default(),
                report: None,
            },
            Some(deltas),
        );
        Box::pin(async move { extract_reply(slot?.wait().await.clone()?.as_deref()) })
    }

    /// Sets the callback that notifies the agent when [`Self::take_concurrent`] has a request for it.
    pub(crate) fn on_ask(&self, tell: Box<dyn Fn() + Send + Sync>) {
        // The callback is set only once, because an inbox has one agent.
        let _ = self.on_ask.set(tell);
    }

    fn notify_queued_ask(&self, state: &TaskInboxState) {
        if let Some(tell) = self.on_ask.get()
            && !state.detached.is_empty()
            && state.next_concurrent_index().is_some()
        {
            tell();
        }
    }

    /// Returns the queued calls of `tool` that no open exclusive step blocks.
    pub(crate) fn queued_tool_calls(&self, tool: &str) -> Vec<ToolCallRequest> {
        let state = self.lock();
        let admitted = state.queue.iter().filter(|request| {
            request.kind == InboxRequestKind::Other && state.may_handle(&request.kind, &request.path)
        });
        admitted
            .filter_map(|request| match serde_json::from_slice(&request.line) {
                Ok(ProgramMessage::Tool(call)) if call.name == tool => Some(call),
                _ => None,
            })
            .collect()
    }

    /// Whether the agent is handling a request that it has not detached.
    pub(crate) fn has_current(&self) -> bool {
        self.lock().current.is_some()
    }

    /// Returns the current request's conversation if it came through the model endpoint, which has already validated
    /// its format.
    pub(crate) fn endpoint_items(&self) -> Option<Vec<String>> {
        let state = self.lock();
        let request = state.current.as_ref().filter(|request| request.deltas.is_some());
        request.map(|request| request.payload.items.clone())
    }

    /// Detaches the current request, so that later ones can be handled before it is answered.
    pub(crate) fn detach(&self) -> Option<DetachedModelCall> {
        let mut state = self.lock();
        let InboxRequest { slot, deltas, .. } = state.current.take()?;
        state.detached.push(Arc::clone(&slot));
        self.notify_queued_ask(&state);
        Some(DetachedModelCall { slot, deltas })
    }

    /// Responds to a detached request.
    pub(crate) fn answer_detached(&self, request: &DetachedModelCall, line: ProtocolLine) {
        let mut state = self.lock();
        state.detached.retain(|slot| !Arc::ptr_eq(slot, &request.slot));
        state.answered += 1;
        // The slot is already set if the inbox has closed.
        let _ = request.slot.set(Ok(Some(Arc::new(line))));
    }

    /// Makes the next request the current one, if it can be handled while model calls are in flight. If that request is
    /// itself a model call, it is taken only if `may_ask` is true.
    pub(crate) fn take_concurrent(&self, may_ask: bool) -> Option<Vec<u8>> {
        let mut state = self.lock_unexpired();
        let place = state
            .next_concurrent_index()
            .filter(|place| may_ask || state.queue[*place].kind != InboxRequestKind::Ask)?;
        let request = state.queue.remove(place)?;
        Some(state.current.insert(request).line.clone())
    }

    /// Returns the stage at which the worker was lost, if it was.
    pub(crate) fn loss(&self) -> Option<WorkerLoss> {
        self.lock().loss
    }

    /// Moves the current request to the back of the queue. Does nothing and returns `false` if the request was postponed
    /// before and no other request has been answered since.
    pub(crate) fn postpone(&self) -> bool {
        let mut state = self.lock();
        let answered = state.answered;
        let is_due = |request: &mut InboxRequest| request.postponed.is_none_or(|(then, _)| then < answered);
        let Some(mut request) = state.current.take_if(is_due) else {
            return false;
        };
        request.postponed = Some((answered, self.clock.mono() + POSTPONE_TIME));
        state.queue.push_back(request);
        true
    }

    /// Closes the inbox with a reason derived from the agent's final report.
    pub(crate) fn close_after(&self, news: &AgentEvent) {
        let mut state = self.lock();
        state.is_suspended |= state.close_reason.is_none()
            && match news {
                AgentEvent::Blocked(_) | AgentEvent::Stopped => true,
                AgentEvent::Failed { failure } => match failure.reason {
                    ReasonCode::Diverged => false,
                    // Suspend instead of ending while an exclusive step is open, because stopping the handler
                    // would put its write in doubt.
                    ReasonCode::BudgetExhausted(_) => !state.exclusive.is_empty(),
                    ReasonCode::ProgramFailed => failure.concerns_job && !state.exclusive.is_empty(),
                    _ => failure.concerns_job,
                },
                _ => false,
            };
        let reason = match news {
            AgentEvent::Blocked(blocker) if matches!(**blocker, Blocker::Budget(_)) => {
                UserError::new(&codes::BUDGET_SPENT, blocker)
            }
            AgentEvent::Blocked(blocker) => lease_ended(&blocker.to_string()),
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

    /// Closes the inbox and completes every open request. If it is already closed, the first reason is retained.
    fn close_locked(&self, state: &mut TaskInboxState, reason: UserError) {
        let reason = state.close_reason.get_or_insert(reason).clone();
        if let Some(request) = state
            .current
            .take_if(|request| request.kind == InboxRequestKind::Fail)
        {
            let _ = request.slot.set(Ok(None));
        }
        let requests = state.current.take().into_iter().chain(state.queue.drain(..));
        for slot in requests
            .map(|request| request.slot)
            .chain(state.detached.drain(..))
        {
            // An error means that the slot already has a response.
            let _ = slot.set(Err(reason.clone()));
        }
        self.arrived.notify_one();
    }

    /// Responds to the current request.
    pub(crate) fn answer(&self, line: Option<ProtocolLine>) {
        let mut state = self.lock();
        let current = state.current.take();
        state.answered += u64::from(current.is_some() && line.is_some());
        self.notify_queued_ask(&state);
        let Some(request) = current else { return };
        if let InboxRequestKind::Done(id) = &request.kind {
            state.exclusive.pop_if(|open| open == id);
            state.inner_reads.retain(|open| open != id);
        }
        if let Some(ProtocolLine::Answer(RuntimeMessage::Run { id, exclusive, .. })) = &line {
            if *exclusive {
                state.exclusive.push(id.clone());
            } else if !state.exclusive.is_empty() {
                state.inner_reads.push(id.clone());
            }
        }
        let _ = request.slot.set(Ok(line.map(Arc::new)));
    }

    /// Waits for the next request that may be handled. Returns `None` once the inbox is closed.
    async fn next(&self) -> Option<Vec<u8>> {
        loop {
            let wait = {
                let mut state = self.lock_unexpired();
                let now = self.clock.mono();
                if state.close_reason.is_some() {
                    return None;
                }
                let admitted = state
                    .queue
                    .iter()
                    .enumerate()
                    .filter(|(_, request)| state.may_handle(&request.kind, &request.path));
                // Handle other requests before model calls, so that any further model calls that they trigger
                // can run concurrently.
                let first = admitted
                    .map(|(place, request)| {
                        (
                            state.ready_at(request),
                            request.kind == InboxRequestKind::Ask,
                            place,
                        )
                    })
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
            // Recheck the state after either a notification or a timeout.
            let _ = tokio::time::timeout(wait, self.arrived.notified()).await;
        }
    }

    /// Locks the state, first ending the lease if it has expired.
    fn lock_unexpired(&self) -> MutexGuard<'_, TaskInboxState> {
        let mut state = self.lock();
        let is_up =
            |time: &Duration| state.close_reason.is_none() && self.clock.mono() >= state.seen_at + *time;
        if let Some(time) = self.lease_time.filter(is_up) {
            state.loss = Some(if state.has_started {
                WorkerLoss::Started
            } else {
                WorkerLoss::Unstarted
            });
            let why = format!("no message or heartbeat arrived for {} s", time.as_secs());
            self.close_locked(&mut state, lease_ended(&why));
        }
        state
    }

    fn lock(&self) -> MutexGuard<'_, TaskInboxState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Extracts the model's reply from the response to an `ask`.
pub fn extract_reply(answer: Option<&ProtocolLine>) -> Result<AskReply, UserError> {
    match answer {
        Some(ProtocolLine::Answer(RuntimeMessage::Reply(reply))) => Ok(AskReply::clone(reply)),
        Some(ProtocolLine::Answer(RuntimeMessage::Rejected(errors))) => {
            let detail = errors.first().map_or("", |error| &error.detail);
            Err(UserError::new(&codes::REQUEST_INVALID, detail))
        }
        _ => Err(UserError::new(&codes::DEFECT, "a model call has no reply")),
    }
}
