//! Delivery of writes, and recovery of a write with an unknown outcome through its idempotency key, its probe or a
//! person.
//!
//! Invariant: a write that may have taken effect is resent only with the same key within that key's lifetime,
//! or after a probe found no trace of it. That probe must not start until the tool's settling time has passed
//! since this lead learned that the sender was gone.

use std::sync::Arc;
use std::time::Duration;

use anthill_actors::agent::{AgentCommand, AgentKey};
use anthill_actors::dispatch::{CallIntent, CallOrder};
use anthill_contracts::digest::Blob;
use anthill_contracts::id::{StepId, TaskId, ToolCallId};
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::call::{CallState, NOTE_CHARS_MAX};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::protocol::{is_within, without_exception};
use anthill_contracts::job::state::LedgerEntry;
use anthill_contracts::ports::tool::{BundleTool, EffectClass, WriteOutcome, WriteStep};
use serde_json::Value;

use super::dispatch::{AfterStop, PendingCall, order_for_entry};
use crate::lead::machine::journal::buffer::DeferredAction;
use crate::lead::machine::messages::{LeadAction, LeadContext};
use crate::lead::machine::{Lead, MutantConfig};

/// Maximum length of the exception record in a call's detail.
const EXCEPTION_CHARS_MAX: usize = 16_000;

/// Maximum number of inconclusive sends and probes per lead before a write is in doubt.
const TRIES_MAX: u32 = 10;

/// Maximum number of tries if a write cannot be sent, or if its resends are rejected. In those cases this limit applies
/// instead of [`TRIES_MAX`].
const UNSENT_TRIES_MAX: u32 = 5;

/// The delay before the second try. It doubles with each further try.
const BACKOFF_MS: u64 = 250;

/// Maximum delay between two tries, unless the receiver asks for a longer one.
const BACKOFF_MS_MAX: u64 = 60_000;

/// Maximum total time by which a receiver may postpone a write. A write whose key has a lifetime may wait for that
/// lifetime instead.
const POSTPONE_MS_MAX: u64 = 3_600_000;

/// Maximum time that an agent is ordered to wait before it asks again, so that a long backoff does not delay a pause.
const WAIT_MS_MAX: u64 = 1000;

/// This lead's progress with a task's current write. Times are milliseconds since the start of this run.
#[derive(Debug, Clone)]
pub(crate) struct WriteDelivery {
    call_id: ToolCallId,
    /// The operation that the agent was ordered to perform, and when.
    in_flight: Option<(WriteStep, u64)>,
    /// Whether an earlier send may have taken effect.
    is_ambiguous: bool,
    tries: u32,
    not_before: u64,
    /// The earliest time at which a negative probe result is trusted.
    settled_at: u64,
    /// The time of the receiver's first request to retry later, and the number of such requests.
    postponed: Option<(u64, u32)>,
}

impl WriteDelivery {
    fn new(call_id: ToolCallId) -> Self {
        Self {
            call_id,
            in_flight: None,
            is_ambiguous: false,
            tries: 0,
            not_before: 0,
            settled_at: 0,
            postponed: None,
        }
    }

    /// Records that a send may have taken effect, and that its sender is now gone.
    fn mark_ambiguous(&mut self, cx: LeadContext, tool: Option<&BundleTool>) {
        let settle = tool
            .and_then(|tool| tool.probe.as_ref())
            .map_or(0, |probe| probe.settle.0);
        self.in_flight = None;
        self.is_ambiguous = true;
        // Add 1 ms, because the clock is rounded down.
        self.settled_at = cx.run_ms.saturating_add(settle).saturating_add(1);
    }

    /// Schedules another try. Returns `false` if no tries are left.
    fn back_off(&mut self, cx: LeadContext, tries_max: u32) -> bool {
        let wait_ms = BACKOFF_MS << self.tries.min(TRIES_MAX);
        self.not_before = cx.run_ms + wait_ms / 2 + cx.random % (wait_ms / 2 + 1);
        self.tries += 1;
        self.tries < tries_max
    }

    /// Schedules the retry that a receiver requested. Returns `false` if that would be too late.
    fn postpone(&mut self, cx: LeadContext, asked: Option<Duration>, tool: Option<&BundleTool>) -> bool {
        let (since, times) = self.postponed.get_or_insert((cx.run_ms, 0));
        let backoff_ms = (BACKOFF_MS << (*times).min(TRIES_MAX)).min(BACKOFF_MS_MAX);
        *times += 1;
        let asked_ms = asked.map_or(0, |asked| u64::try_from(asked.as_millis()).unwrap_or(u64::MAX));
        let wait_ms = asked_ms
            .max(backoff_ms / 2)
            .saturating_add(cx.random % (backoff_ms / 2 + 1));
        self.not_before = cx.run_ms.saturating_add(wait_ms);
        let lifetime = tool.and_then(|tool| tool.key.as_ref()?.lifetime);
        self.not_before - *since <= lifetime.map_or(POSTPONE_MS_MAX, |lifetime| lifetime.0)
    }

    fn wait_order(&self, cx: LeadContext) -> CallOrder {
        CallOrder::Wait(self.not_before.saturating_sub(cx.run_ms).min(WAIT_MS_MAX))
    }
}

impl<B: MutantConfig> Lead<B> {
    /// Journals a permitted write as prepared, and orders the agent to send it once that is durable.
    pub(crate) fn prepare_write(
        &mut self,
        cx: LeadContext,
        call: &PendingCall<'_>,
        edit: Option<Arc<Value>>,
    ) {
        let from = call.from;
        let call_id = call.intent.call_id;
        let planted = self.mutants.enabled();
        let sending = self.delivery_for(call);
        sending.in_flight = Some((WriteStep::Send, cx.run_ms));
        let key = match sending.tries {
            tries if planted.new_key_on_retry => {
                ToolCallId::derive(StepId::derive(from.task_id, tries), "", &call_id.to_string())
            }
            _ => call_id,
        };
        self.journal.emit(JobEvent::EffectPrepared {
            task_id: from.task_id,
            call_id,
            at: self.journal.now,
        });
        let step = WriteStep::Send;
        let order = CallOrder::Write { step, key, edit };
        if planted.sends_before_prepare {
            return self.send_order(from, order);
        }
        self.journal.defer(DeferredAction::Send(from, order));
    }

    /// Returns the action that orders an agent to send a write, now that the write's preparation is durable. Returns `None`
    /// if the agent was stopped in the meantime.
    pub(crate) fn release_send(&mut self, from: AgentKey, order: CallOrder) -> Option<LeadAction> {
        if self.phases.is_running(from) && !self.is_stopping_agents {
            // The key may have expired while the store was slow. The agent's repeated request handles that.
            let sending = self
                .effects
                .deliveries
                .get(&from.task_id)
                .filter(|sending| sending.is_ambiguous);
            let is_late = sending.is_some_and(|sending| !self.is_key_current(sending.call_id));
            let order = if is_late { CallOrder::Wait(0) } else { order };
            return Some(LeadAction::SendCommand(from, AgentCommand::Call(order)));
        }
        let sending = self
            .effects
            .deliveries
            .get(&from.task_id)
            .filter(|_| self.phases.is_running(from));
        if let Some(call_id) = sending
            .filter(|sending| !sending.is_ambiguous)
            .map(|sending| sending.call_id)
        {
            self.effects.deliveries.remove(&from.task_id);
            self.settle_call(call_id, CallState::Allowed, "it was stopped before it was sent");
        }
        None
    }

    /// Orders the agent to wait if its call is still in backoff. Returns whether it did.
    pub(crate) fn delay_if_backing_off(&mut self, cx: LeadContext, call: &PendingCall<'_>) -> bool {
        let sending = self.effects.deliveries.get(&call.from.task_id);
        let early = sending
            .filter(|sending| sending.call_id == call.intent.call_id && cx.run_ms < sending.not_before);
        let Some(wait) = early.map(|sending| sending.wait_order(cx)) else {
            return false;
        };
        self.send_order(call.from, wait);
        true
    }

    /// Handles an unsettled write that a program has already started and can still report on, by ordering the agent to wait
    /// for the outcome. Returns whether `call` is such a write. No policy decision is needed, because nothing is sent.
    pub(crate) fn try_await_outcome(&mut self, cx: LeadContext, call: &PendingCall<'_>) -> bool {
        let key = call.intent.call_id;
        let is_started = call.intent.declared_step.is_some_and(|step| step.is_started);
        let entry = self.journal.job.calls.get(key);
        let Some(entry) = entry.filter(|entry| is_started && entry.state == CallState::Prepared) else {
            return false;
        };
        let edit = entry.edit.clone();
        let step = WriteStep::Send;
        self.delivery_for(call).in_flight = Some((step, cx.run_ms));
        self.send_order(call.from, CallOrder::Write { step, key, edit });
        true
    }

    /// Stops tracking a write that a program performs itself. Called when the program makes a request nested in that write,
    /// because a hold that blocks the nested request must not count as aborting the write. The agent declares the write again
    /// before it reports the outcome.
    pub(crate) fn leave_enclosing_write(&mut self, task_id: TaskId) {
        let sending = self
            .effects
            .deliveries
            .get(&task_id)
            .filter(|sending| sending.in_flight.is_some());
        let entry = sending.and_then(|sending| self.journal.job.calls.get(sending.call_id));
        if entry.is_some_and(|entry| !self.roles.own_tools().tools.contains_key(&entry.tool)) {
            self.effects.deliveries.remove(&task_id);
        }
    }

    /// Resumes a write that may have taken effect, by resending it, probing it or marking it as in doubt.
    pub(crate) fn recover_write(&mut self, cx: LeadContext, call: &PendingCall<'_>) {
        let from = call.from;
        let call_id = call.intent.call_id;
        let tool = call.tool.as_deref();
        let entry = self.journal.job.calls.get(call_id);
        let edit = entry.and_then(|entry| entry.edit.clone());
        let is_key_current = self.is_key_current(call_id);
        let sending = self.delivery_for(call);
        if !sending.is_ambiguous || sending.in_flight.is_some() {
            // The write's agent, or an earlier lead, died without reporting the outcome.
            sending.mark_ambiguous(cx, tool);
        }
        let detail = match call.effect() {
            EffectClass::IdempotentWrite if is_key_current => return self.decide(cx, call),
            EffectClass::IdempotentWrite => "its outcome is unknown, and its key is too old to send it again",
            EffectClass::ProbeableWrite => {
                let step = WriteStep::Probe;
                let key = call_id;
                sending.in_flight = Some((step, cx.run_ms));
                return self.send_order(from, CallOrder::Write { step, key, edit });
            }
            _ => "its sender stopped before the outcome was recorded",
        };
        self.settle_call(call_id, CallState::InDoubt, detail);
        self.order_by_state(from, call_id);
    }

    /// Whether a resend would finish within the lifetime of the call's idempotency key.
    fn is_key_current(&self, call_id: ToolCallId) -> bool {
        let left_ms = || {
            let entry = self.journal.job.calls.get(call_id)?;
            let tool = self.roles.own_tools().tools.get(&entry.tool)?;
            // If the clock was set back, the key's age is unknown.
            let age_ms = self.journal.now.0.checked_sub(entry.sent_at?.0)?;
            let lifetime_ms = tool.key.as_ref()?.lifetime?.0;
            lifetime_ms
                .checked_sub(age_ms)?
                .checked_sub(u64::from(tool.seconds_max()) * 1000)
        };
        // The idempotency key of a write that a program performs itself never expires.
        let is_own_step = |entry: &LedgerEntry| {
            entry.effect == EffectClass::IdempotentWrite
                && !self.roles.own_tools().tools.contains_key(&entry.tool)
        };
        self.journal.job.calls.get(call_id).is_some_and(is_own_step)
            || left_ms().is_some_and(|left_ms| left_ms > 0)
    }

    pub(crate) fn on_write_outcome(&mut self, cx: LeadContext, from: AgentKey, outcome: WriteOutcome) {
        let Some(sending) = self.effects.deliveries.get_mut(&from.task_id) else {
            return self.order_stop(from, None);
        };
        let call_id = sending.call_id;
        let is_ambiguous = sending.is_ambiguous;
        let entry = self.journal.job.calls.get(call_id);
        let tool = entry.and_then(|entry| self.roles.own_tools().tools.get(&entry.tool));
        let (Some(effect), Some((step, started))) =
            (entry.map(|entry| entry.effect), sending.in_flight.take())
        else {
            return self.order_stop(from, None);
        };
        // The call's next state: either a final one, or the state from which it is retried.
        let (state, detail) = match (step, outcome) {
            (_, WriteOutcome::Done(result)) => return self.commit_write(from, call_id, step, result),
            (_, WriteOutcome::Blocked(failure)) => {
                if !is_ambiguous {
                    self.settle_call(call_id, CallState::Allowed, &failure.detail);
                }
                return self.order_stop(from, Some(AfterStop::Fail(failure)));
            }
            (WriteStep::Probe, WriteOutcome::NoEffect(_)) if started >= sending.settled_at => {
                sending.is_ambiguous = false;
                (
                    CallState::Allowed,
                    "its probe found no trace of it after the settling time".to_owned(),
                )
            }
            (WriteStep::Probe, WriteOutcome::NoEffect(_)) => {
                sending.not_before = sending.settled_at;
                (CallState::Prepared, String::new())
            }
            (WriteStep::Send, WriteOutcome::NoEffect(detail)) if !is_ambiguous => (CallState::Failed, detail),
            // The tool asked a question. The agent requests the call again, with that question attached.
            (WriteStep::Send, WriteOutcome::Asks(detail)) if !is_ambiguous => (CallState::Allowed, detail),
            // A rejected resend, for example because of bad credentials, reveals nothing about the earlier send.
            (WriteStep::Send, WriteOutcome::NoEffect(detail)) => {
                let continues = sending.back_off(cx, UNSENT_TRIES_MAX);
                let detail = format!("its outcome is unknown, and a resend was rejected: {detail}");
                (
                    retry_or_end(continues, CallState::Prepared, CallState::InDoubt),
                    detail,
                )
            }
            (WriteStep::Send, WriteOutcome::NotSent(detail)) if !is_ambiguous => {
                let continues = sending.back_off(cx, UNSENT_TRIES_MAX);
                (
                    retry_or_end(continues, CallState::Allowed, CallState::Failed),
                    detail,
                )
            }
            (_, WriteOutcome::Later { detail, wait }) => {
                let continues = sending.postpone(cx, wait, tool.map(|tool| &**tool));
                let state = if is_ambiguous {
                    retry_or_end(continues, CallState::Prepared, CallState::InDoubt)
                } else {
                    retry_or_end(continues, CallState::Allowed, CallState::Failed)
                };
                (state, detail)
            }
            (
                step,
                WriteOutcome::NotSent(detail) | WriteOutcome::Unknown(detail) | WriteOutcome::Asks(detail),
            ) => {
                if step == WriteStep::Send {
                    sending.mark_ambiguous(cx, tool.map(|tool| &**tool));
                }
                let continues = effect != EffectClass::Irreversible && sending.back_off(cx, TRIES_MAX);
                (
                    retry_or_end(continues, CallState::Prepared, CallState::InDoubt),
                    detail,
                )
            }
        };
        let wait = sending.wait_order(cx);
        if state != CallState::Prepared {
            self.settle_call(call_id, state, &detail);
        }
        match state {
            CallState::Prepared | CallState::Allowed => self.send_order(from, wait),
            _ => self.order_by_state(from, call_id),
        }
    }

    /// Records that a write took effect. The event shares the step's frame, which is durable before the agent reads the
    /// result.
    fn commit_write(&mut self, from: AgentKey, call_id: ToolCallId, step: WriteStep, result: String) {
        self.effects.deliveries.remove(&from.task_id);
        let blob = Blob::new(result.clone().into_bytes());
        self.journal.emit_buffered(JobEvent::CallSettled {
            task_id: from.task_id,
            call_id,
            state: CallState::Done,
            result: Some(blob.digest()),
            detail: match step {
                WriteStep::Send => String::new(),
                WriteStep::Probe => "confirmed by its probe".to_owned(),
            },
            by: None,
        });
        self.journal.outbox.blobs.push(blob);
        if let Some(CallOrder::Return { mut output, .. }) =
            self.journal.job.calls.get(call_id).map(order_for_entry)
        {
            output.text = result;
            self.send_order(from, CallOrder::from_output(*output));
        }
    }

    /// Marks a task's unsettled writes as in doubt, because its agent will not return to them. The call `except` and
    /// the writes that enclose it are exempt.
    pub(crate) fn mark_unsettled_in_doubt(&mut self, task_id: TaskId, except: Option<&CallIntent>) {
        let is_current = |call_id: ToolCallId| {
            except.is_some_and(|intent| {
                intent.call_id == call_id || is_within(&intent.call.call, &call_id.to_string())
            })
        };
        let entries = self.journal.job.calls.of_task(task_id);
        let open = entries.filter(|entry| entry.state == CallState::Prepared && !is_current(entry.call_id));
        for call_id in open.map(|entry| entry.call_id).collect::<Vec<_>>() {
            let detail = "its outcome is unknown, and its program did not ask for it again after a restart";
            self.settle_call(call_id, CallState::InDoubt, detail);
        }
    }

    /// Marks a blocked task's write as in doubt, so that it is not resent. This applies if the write was in flight, or
    /// if a hold stopped it between two tries.
    pub(crate) fn mark_killed_in_doubt(&mut self, task_id: TaskId, blocker: &Blocker) {
        let sending = self.effects.deliveries.remove(&task_id).filter(|sending| {
            let entry = self.journal.job.calls.get(sending.call_id);
            (sending.in_flight.is_some() || matches!(blocker, Blocker::Hold(_)))
                && entry.is_some_and(|entry| entry.state == CallState::Prepared)
        });
        if let Some(sending) = sending {
            self.settle_call(
                sending.call_id,
                CallState::InDoubt,
                "an operator stopped it before its outcome was known",
            );
        }
    }

    /// Journals a call's new state, without a result.
    pub(crate) fn settle_call(&mut self, call_id: ToolCallId, state: CallState, detail: &str) {
        let Some(task_id) = self.journal.job.calls.get(call_id).map(|entry| entry.task_id) else {
            return;
        };
        // A long message must not displace the record from which an SDK restores its exception.
        let (message, exception) = detail.split_at(without_exception(detail).len());
        let exception = exception.chars().take(EXCEPTION_CHARS_MAX);
        let event = JobEvent::CallSettled {
            task_id,
            call_id,
            state,
            result: None,
            detail: message.chars().take(NOTE_CHARS_MAX).chain(exception).collect(),
            by: None,
        };
        match state {
            // The step's frame follows immediately.
            CallState::Failed | CallState::Drafted => self.journal.emit_buffered(event),
            _ => self.journal.emit(event),
        }
    }

    /// Sends an agent the order that corresponds to its call's state.
    pub(crate) fn order_by_state(&mut self, from: AgentKey, call_id: ToolCallId) {
        self.effects.deliveries.remove(&from.task_id);
        let order = self
            .journal
            .job
            .calls
            .get(call_id)
            .map_or(CallOrder::Stop, order_for_entry);
        self.send_order(from, order);
    }

    /// Sends an agent an order without waiting for a sync.
    pub(crate) fn send_order(&mut self, from: AgentKey, order: CallOrder) {
        self.journal
            .issue_now(LeadAction::SendCommand(from, AgentCommand::Call(order)));
    }

    fn delivery_for(&mut self, call: &PendingCall<'_>) -> &mut WriteDelivery {
        let call_id = call.intent.call_id;
        let sending = self
            .effects
            .deliveries
            .entry(call.from.task_id)
            .or_insert_with(|| WriteDelivery::new(call_id));
        if sending.call_id != call_id {
            *sending = WriteDelivery::new(call_id);
        }
        sending
    }
}

const fn retry_or_end(continues: bool, retried: CallState, ended: CallState) -> CallState {
    if continues { retried } else { ended }
}
