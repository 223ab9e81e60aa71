//! Write deduplication: which calls are replayed from the effect ledger, and which are new writes.
//!
//! A run is one round of one attempt. Each write from outside the current run is replayed for one identical
//! call. Within a run, a repeated write counts as intentional if a program makes it, or if a model makes it
//! after another write or an edit.

use anthill_actors::dispatch::{CallIntent, CallOrder};
use anthill_contracts::digest::Digest;
use anthill_contracts::id::{TaskId, ToolCallId};
use anthill_contracts::job::call::{CallState, PolicyDecision, deduplication_key};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::state::LedgerEntry;
use anthill_contracts::job::step::StepKind;
use anthill_contracts::ports::mcp::SESSION_LOST;
use anthill_contracts::ports::policy::PolicyRuling;
use anthill_contracts::ports::tool::{Repeats, ToolRun};
use serde_json::Value;

use super::dispatch::{PendingCall, order_for_entry};
use super::history::{has_outcome, other_calls_in_tree, same_call_as};
use super::inheritance::InheritedCall;
use crate::lead::machine::messages::LeadContext;
use crate::lead::machine::plan::parts::{is_unsettled, lineage, root_task, subtree_calls};
use crate::lead::machine::tasks::phases::TaskPhase;
use crate::lead::machine::teams::relays::relay_callers;
use crate::lead::machine::{Lead, MutantConfig};

/// The interval at which a call checks whether another task's write with the same identity has ended.
const POLL_MS: u64 = 100;

impl<B: MutantConfig> Lead<B> {
    /// Returns this job's earlier write whose outcome can be replayed for a call, if any.
    pub(crate) fn duplicate_write(&self, task_id: TaskId, intent: &CallIntent) -> Option<ToolCallId> {
        let job = &*self.journal.job;
        let is_equal = same_call_as(intent);
        if self.may_repeat_by_mistake(task_id, intent)
            && let Some(last) = self
                .calls_of_run(task_id)
                .filter(|entry| has_outcome(entry) && is_equal(entry))
                .last()
        {
            // Only later writes by this task or its own subtasks justify repeating the write. Those of
            // concurrent subtasks do not.
            let root = root_task(job, task_id);
            let is_own = |write: &&LedgerEntry| {
                root_task(job, write.task_id) != root
                    || lineage(job, write.task_id).any(|above| above == task_id)
                    || relay_callers(job, task_id).next().is_some_and(|(own, _)| {
                        relay_callers(job, write.task_id).any(|(above, _)| above == own)
                    })
            };
            let is_outdated = job.calls.is_before_edit(last)
                || self.is_before_lost_session(last)
                || self.writes_after(task_id, Some(last.call_id)).iter().any(is_own);
            return (!is_outdated).then_some(last.call_id);
        }
        let beside = other_calls_in_tree(job, task_id)
            .filter(|entry| has_outcome(entry) && is_equal(entry) && !self.is_superseded(task_id, entry));
        let own = job.calls.of_task(task_id);
        let orphans = own.filter(|entry| has_outcome(entry) && self.is_orphan(entry, intent));
        let mut recorded = self
            .earlier_writes(task_id, self.run_start(task_id))
            .chain(beside)
            .chain(orphans);
        let found = recorded.find(|entry| is_equal(entry) && !self.is_replayed(task_id, entry, intent));
        found.map(|entry| entry.call_id)
    }

    /// Whether a model is requesting a write again, although it was already given that write's replayed result.
    pub(crate) fn insists_on_replayed_write(&self, call: &PendingCall<'_>) -> bool {
        let task_id = call.from.task_id;
        let mut own = self.journal.job.calls.of_task(task_id);
        if !call.effect().writes()
            || own.all(|entry| entry.replays.is_none())
            || !self.may_repeat_by_mistake(task_id, call.intent)
        {
            return false;
        }
        let is_equal = same_call_as(call.intent);
        let equal: Vec<_> = self
            .calls_of_run(task_id)
            .filter(|entry| is_equal(entry))
            .collect();
        equal.iter().any(|entry| entry.state == CallState::Replayed)
            && !equal.iter().any(|entry| has_outcome(entry))
    }

    /// Returns the identity of a write that must happen only once, computed from the arguments that would be sent.
    pub(crate) fn once_identity(&self, call: &PendingCall<'_>) -> Option<Digest> {
        let Repeats::Once(names) = &call.tool.as_ref()?.repeats else {
            return None;
        };
        let entry = self.journal.job.calls.get(call.intent.call_id);
        let arguments = entry
            .and_then(|entry| entry.edit.as_deref())
            .unwrap_or(&call.intent.call.args);
        Some(deduplication_key(&call.intent.call.tool, names, arguments))
    }

    /// Intercepts a call if a duplicate of it has taken effect or may have. The agent is then told to wait, given the
    /// duplicate's outcome, or denied. Returns whether the call was intercepted.
    pub(crate) fn intercept_duplicate(&mut self, cx: LeadContext, call: &PendingCall<'_>) -> bool {
        let PendingCall { from, intent, .. } = *call;
        let calls = &self.journal.job.calls;
        let own = calls.get(intent.call_id);
        if own.is_some_and(|own| own.state == CallState::Prepared) {
            return false;
        }
        let other = match self.once_identity(call) {
            Some(once) => {
                let mut others = calls
                    .with_once(once)
                    .chain(self.journal.inheritance.calls_with_once(once));
                others.find(|other| has_outcome(other) || is_unsettled(other))
            }
            None => self.concurrent_duplicate(call),
        };
        let Some(other) = other else {
            return false;
        };
        let is_in_flight = other.state == CallState::Prepared
            && matches!(self.phases.get(other.task_id), Some(TaskPhase::Working(_)));
        let is_same_edit = own.is_none_or(|own| own.edit.is_none() || own.edit == other.edit);
        if is_in_flight {
            self.send_order(from, CallOrder::Wait(POLL_MS));
        } else if has_outcome(other) && same_call_as(intent)(other) && is_same_edit {
            self.replay(cx, call, other.call_id);
        } else {
            let what = if has_outcome(other) {
                "has made it with other arguments"
            } else {
                "may have made it"
            };
            let message = format!("this write may happen only once, and {} {what}", other.call_id);
            self.record_decision(
                call,
                PolicyRuling::without_rule(PolicyDecision::Deny, &message),
                None,
            );
            self.order_by_state(from, intent.call_id);
        }
        true
    }

    /// Returns an identical write by another task in the same subtask tree, if that write is unsettled or was made while
    /// `call` was waiting for approval.
    fn concurrent_duplicate(&self, call: &PendingCall<'_>) -> Option<&LedgerEntry> {
        let PendingCall { from, intent, .. } = *call;
        let job = &*self.journal.job;
        let own = job.calls.get(intent.call_id);
        job.node_of(from.task_id)?.1.parent()?;
        let recorded = own.and_then(|_| self.duplicate_write(from.task_id, intent));
        let is_equal = same_call_as(intent);
        other_calls_in_tree(job, from.task_id)
            .find(|other| Some(other.call_id) == recorded || is_unsettled(other) && is_equal(other))
    }

    /// Completes a call with the outcome of the call `of`, which is this job's or inherited.
    pub(crate) fn replay(&mut self, cx: LeadContext, call: &PendingCall<'_>, of: ToolCallId) {
        let PendingCall { from, intent, .. } = *call;
        let inherited = self.journal.inheritance.get(of).map(|found| {
            let detail = format!(
                "answered from the record of {}, where it is {}",
                found.job_id, found.entry.state
            );
            (found.entry.state, detail)
        });
        if let Some((_, detail)) = &inherited {
            self.record_decision(
                call,
                PolicyRuling::without_rule(PolicyDecision::Allow, detail),
                None,
            );
        }
        self.journal.emit(JobEvent::EffectReplayed {
            task_id: from.task_id,
            call_id: intent.call_id,
            seq: self.next_step_seq(from),
            of,
        });
        if let Some((CallState::Denied | CallState::Expired | CallState::Failed, detail)) = inherited {
            self.settle_call(intent.call_id, CallState::Failed, &detail);
        }
        self.on_call(cx, from, intent);
    }

    /// Returns the order for a call whose outcome is already recorded.
    pub(crate) fn recorded_order(&self, entry: &LedgerEntry) -> CallOrder {
        let task_id = entry.task_id;
        let Some(of) = entry.replays else {
            return order_for_entry(entry);
        };
        let inheritance = &self.journal.inheritance;
        let inherited = inheritance.get(of);
        // The forked job's recorded responses apply only if the agent reads exactly the same outcome as its
        // counterpart did.
        let is_served = self.needs_exact_replay(task_id);
        if let Some(order) = inherited
            .filter(|call| is_served || !call.entry.is_in_effect())
            .and_then(InheritedCall::order)
        {
            return order;
        }
        let original = self.journal.job.calls.get(of);
        let is_of_run =
            original.is_some_and(|original| original.task_id == task_id && self.is_in_current_run(original));
        match order_for_entry(inherited.map_or(entry, |call| &call.entry)) {
            CallOrder::Return { mut output, stored } if output.ok && !is_of_run => {
                let note = "An earlier attempt or another task has already made the same call, so it was not sent again. This is the result recorded then.";
                output.note = Some(note.to_owned());
                let own = self.writes_after(task_id, original.map(|original| original.call_id));
                let later = inheritance.writes_after(of).chain(own);
                let later: Vec<_> = later.map(|write| (write.tool.clone(), write.arguments)).collect();
                if later.is_empty() {
                    CallOrder::Return { output, stored }
                } else {
                    CallOrder::Replay {
                        output,
                        stored,
                        later,
                    }
                }
            }
            order => order,
        }
    }

    /// Whether the task that made this call later called the same MCP server and failed because the session was lost.
    fn is_before_lost_session(&self, entry: &LedgerEntry) -> bool {
        let server = |tool: &str| match &self.roles.own_tools().tools.get(tool)?.run {
            ToolRun::Mcp(call) => Some(&call.server.name),
            _ => None,
        };
        let task = self.journal.job.tasks.get(&entry.task_id);
        let mut later = task
            .into_iter()
            .flat_map(|task| task.steps.iter().skip(entry.seq as usize));
        later.any(|step| {
            let failure = step.details.as_ref().and_then(|details| details.failure.as_ref());
            failure.is_some_and(|text| text.contains(SESSION_LOST))
                && matches!(&step.kind, StepKind::Tool { tool, .. } if server(tool).is_some() && server(tool) == server(&entry.tool))
        })
    }

    /// Returns an error message if a write cannot be reliably identified, because an identifying argument is missing or
    /// a number has lost precision.
    pub(crate) fn ambiguity_error(&self, call: &PendingCall<'_>) -> Option<String> {
        let arguments = &call.intent.call.args;
        if let Some(Repeats::Once(names)) = call.tool.as_ref().map(|tool| &tool.repeats)
            && let Some(name) = names.iter().find(|name| arguments[*name].is_null())
        {
            return Some(format!(
                "the argument `{name}` is required, because it identifies this write"
            ));
        }
        (self.runs_model(call.from.task_id) && has_huge_number(arguments))
            .then(|| "a number has too many digits to be sent exactly: pass it as a string".to_owned())
    }

    /// Whether a task must receive exactly the outcomes that its counterpart in the forked job received.
    pub(crate) fn needs_exact_replay(&self, task_id: TaskId) -> bool {
        !self.runs_model(task_id)
            || self.was_response_cached(task_id)
            || self
                .journal
                .job
                .children
                .call_of(task_id)
                .is_some_and(|call| call.is_served)
    }

    /// Whether the latest response of a task's model was served from a recording or cache.
    fn was_response_cached(&self, task_id: TaskId) -> bool {
        let steps = self
            .journal
            .job
            .tasks
            .get(&task_id)
            .map_or(&[][..], |task| &task.steps);
        let response = steps
            .iter()
            .rfind(|step| matches!(step.kind, StepKind::Model { .. }));
        response
            .and_then(|step| step.details.as_ref())
            .is_some_and(|details| details.cached)
    }

    /// Whether a repeated call may be accidental. True if a model makes it, unless the tool is declared as repeatable.
    fn may_repeat_by_mistake(&self, task_id: TaskId, intent: &CallIntent) -> bool {
        let tool = self.roles.own_tools().tools.get(&intent.call.tool);
        (self.runs_model(task_id) || self.runs_coding_agent(task_id))
            && tool.is_none_or(|tool| tool.repeats != Repeats::Allowed)
    }

    fn calls_of_run(&self, task_id: TaskId) -> impl Iterator<Item = &LedgerEntry> {
        let start = self.run_start(task_id);
        let own = self.journal.job.calls.of_task(task_id);
        own.filter(move |entry| !entry.is_earlier && entry.seq >= start)
    }

    /// Returns the writes that a task's subtask tree made after `call_id` (all of them if it is `None`), oldest first.
    fn writes_after(&self, task_id: TaskId, call_id: Option<ToolCallId>) -> Vec<&LedgerEntry> {
        let job = &*self.journal.job;
        let position = |entry: &&LedgerEntry| job.calls.position(entry.call_id);
        let after = call_id.and_then(|call_id| job.calls.position(call_id));
        let tree = subtree_calls(job, root_task(job, task_id)).chain(self.replaced_calls(task_id));
        let mut later: Vec<_> = tree
            .filter(|entry| has_outcome(entry) && position(entry) > after)
            .collect();
        later.sort_by_key(position);
        later.dedup_by_key(|entry| entry.call_id);
        later
    }
}

/// Whether a value contains a number beyond 64 bits, which parsing has rounded.
fn has_huge_number(value: &Value) -> bool {
    match value {
        Value::Number(number) => {
            number.is_f64()
                && number
                    .as_f64()
                    .is_some_and(|number| number.abs() >= 2_f64.powi(63))
        }
        Value::Array(items) => items.iter().any(has_huge_number),
        Value::Object(fields) => fields.values().any(has_huge_number),
        _ => false,
    }
}
