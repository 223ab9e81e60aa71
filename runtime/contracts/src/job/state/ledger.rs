//! A job's effect ledger, folded from its tool call events.
//!
//! Invariant: a task that ends or restarts leaves no call open. A call that may have been sent becomes in
//! doubt, and one that was not sent is withdrawn. Both transitions are derived here and need no event, so no
//! code path that ends a task can omit them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::digest::Digest;
use crate::id::{ApprovalId, TaskId, ToolCallId};
use crate::job::call::{
    Approval, ApprovalTerms, ApprovalVerdict, CallCounts, CallDecision, CallState, DeferredEnd,
    PolicyDecision, arguments_blob,
};
use crate::job::event::JobEvent;
use crate::ports::clock::Timestamp;
use crate::ports::tool::EffectClass;

/// One call in the ledger.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerEntry {
    pub call_id: ToolCallId,
    pub task_id: TaskId,
    /// Sequence number of the call's step.
    pub seq: u32,
    pub tool: String,
    pub effect: EffectClass,
    /// Digest of the arguments that the agent requested.
    pub requested: Digest,
    /// Digest of the arguments to send. Equals `requested`, unless an approver edited them.
    pub arguments: Digest,
    /// The arguments as edited by an approver.
    pub edit: Option<Arc<Value>>,
    /// Digest of the agent's reason for the call.
    pub reason: Option<Digest>,
    /// The latest decision.
    pub decision: PolicyDecision,
    /// The deciding rule.
    pub rule: Option<String>,
    /// The latest request for approval.
    pub approval: Option<Box<Approval>>,
    pub state: CallState,
    /// Explanation of the state.
    pub detail: String,
    /// The caller who denied or resolved the call.
    pub settled_by: Option<String>,
    /// Number of times the call was prepared for sending.
    pub sends: u32,
    /// The time at which the call was first sent. Sends that are known to have had no effect do not count.
    pub sent_at: Option<Timestamp>,
    /// Digest of the tool's result text.
    pub result: Option<Digest>,
    /// The earlier call whose outcome was reused for this one.
    pub replays: Option<ToolCallId>,
    /// The call that this one compensates.
    pub undoes: Option<ToolCallId>,
    /// Whether the call's task has ended or restarted since the call.
    pub is_earlier: bool,
    /// Whether a person has requested a redo of some of the job's work since the call took effect or was undone.
    pub is_acknowledged: bool,
    /// Digests of the requested and edited arguments with their numbers normalized, if normalizing changes them.
    #[serde(default)]
    pub normalized: Vec<Digest>,
    /// The deduplication key, if the write must happen only once.
    #[serde(default)]
    pub once: Option<Digest>,
}

impl LedgerEntry {
    /// Returns the argument digests that match this entry. An approver may have edited the arguments, and an agent may
    /// request either version.
    pub fn digests(&self) -> impl Iterator<Item = Digest> {
        [self.requested, self.arguments]
            .into_iter()
            .chain(self.normalized.iter().copied())
    }

    /// Whether the call is a write that took effect and was not undone.
    pub const fn is_in_effect(&self) -> bool {
        matches!(self.state, CallState::Done) && self.effect.writes()
    }

    /// Whether the call prevents automatic retries. This is true of an irreversible write that took effect, was not undone,
    /// and has not been acknowledged by a person.
    pub const fn forbids_retry(&self) -> bool {
        self.is_in_effect() && matches!(self.effect, EffectClass::Irreversible) && !self.is_acknowledged
    }

    /// Whether a quorum has approved the call's arguments under `binding`, the hash of the tool's version and
    /// the deciding rule.
    pub fn is_approved(&self, binding: Digest) -> bool {
        self.approval.as_ref().is_some_and(|approval| {
            approval.terms.binding == binding && approval.approved_by.len() >= approval.terms.quorum as usize
        })
    }

    /// Replaces the approval request. The new id is derived in part from the previous one, so ids never
    /// repeat.
    fn request_approval(&mut self, terms: ApprovalTerms) {
        let earlier = self.approval.as_ref().map(|approval| approval.approval_id);
        let approval_id = ApprovalId::derive(
            self.call_id,
            earlier,
            terms.binding.as_bytes(),
            self.arguments.as_bytes(),
        );
        self.approval = Some(Box::new(Approval {
            approval_id,
            terms,
            approved_by: Vec::new(),
        }));
    }

    fn apply_decision(&mut self, decided: &CallDecision) {
        self.decision = decided.decision;
        self.arguments = decided.arguments;
        self.is_earlier = false;
        self.rule.clone_from(&decided.rule);
        self.once = decided.once;
        if let Some(digest) = decided
            .normalized
            .filter(|digest| !self.normalized.contains(digest))
        {
            self.normalized.push(digest);
        }
        self.detail.clone_from(&decided.message);
        self.state = match (decided.decision, &decided.approval) {
            (PolicyDecision::Deny, _) => {
                self.settled_by = None;
                CallState::Denied
            }
            (_, Some(terms)) => {
                self.request_approval(terms.clone());
                CallState::Waiting
            }
            // Stay `Prepared` when a resend is allowed, because the first send may have taken effect.
            (_, None) if self.state == CallState::Prepared => CallState::Prepared,
            (_, None) => CallState::Allowed,
        };
    }

    fn apply_verdict(&mut self, by: &str, verdict: &ApprovalVerdict) {
        match (verdict, &self.approval) {
            (ApprovalVerdict::Deny(because), _) => {
                self.state = CallState::Denied;
                self.settled_by = Some(by.to_owned());
                return self.detail.clone_from(because);
            }
            (ApprovalVerdict::Edit(arguments), Some(approval)) => {
                let terms = approval.terms.clone();
                self.arguments = arguments_blob(arguments).digest();
                self.edit = Some(Arc::clone(arguments));
                self.request_approval(terms);
            }
            _ => {}
        }
        if let Some(approval) = &mut self.approval {
            approval.approved_by.push(by.to_owned());
            if approval.approved_by.len() >= approval.terms.quorum as usize {
                self.state = CallState::Allowed;
            }
        }
    }

    fn expiry(&self) -> Option<Timestamp> {
        let approval = self
            .approval
            .as_ref()
            .filter(|_| self.state == CallState::Waiting);
        approval.map(|approval| approval.terms.expires_at)
    }

    /// Returns the counter in `counts` that includes this entry, if any.
    fn counter<'a>(&self, counts: &'a mut CallCounts) -> Option<&'a mut u64> {
        match self.state {
            CallState::Waiting => Some(&mut counts.waiting),
            CallState::InDoubt => Some(&mut counts.in_doubt),
            CallState::Done if self.effect.writes() && self.undoes.is_none() => Some(&mut counts.done),
            CallState::Drafted => Some(&mut counts.drafted),
            CallState::Compensated => Some(&mut counts.compensated),
            _ => None,
        }
    }
}

/// A compensation in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compensation {
    /// The final outcome to record afterwards.
    pub then: DeferredEnd,
    /// Number of tasks that the job had when the compensation started.
    pub tasks_before: usize,
}

/// The calls of a job, in the order in which they were first decided.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct EffectLedger {
    entries: Vec<LedgerEntry>,
    positions: BTreeMap<ToolCallId, usize>,
    by_task: BTreeSet<(TaskId, usize)>,
    /// Calls waiting for approval, ordered by expiry.
    expiries: BTreeSet<(Timestamp, usize)>,
    /// Writes in the order in which they were last sent.
    sent: Vec<usize>,
    counts: CallCounts,
    /// Number of writes in the `Prepared` state.
    prepared: u64,
    /// Entries that the last event changed.
    #[serde(skip)]
    changed: Vec<usize>,
    /// Entry positions by deduplication key. An entry stays listed under every key that it has had.
    #[serde(default)]
    by_once: BTreeSet<(Digest, usize)>,
    /// For each task, the length of the ledger at the time that the task last edited its workspace.
    #[serde(default)]
    edits: BTreeMap<TaskId, usize>,
}

impl EffectLedger {
    /// Returns all entries.
    pub fn entries(&self) -> &[LedgerEntry] {
        &self.entries
    }

    /// Returns the entry of a call.
    pub fn get(&self, call_id: ToolCallId) -> Option<&LedgerEntry> {
        self.entries.get(*self.positions.get(&call_id)?)
    }

    /// Returns the entries of a task, oldest first.
    pub fn of_task(&self, task_id: TaskId) -> impl Iterator<Item = &LedgerEntry> + Clone {
        self.positions_of(task_id).map(|position| &self.entries[position])
    }

    /// Returns a call's position among the entries.
    pub fn position(&self, call_id: ToolCallId) -> Option<usize> {
        self.positions.get(&call_id).copied()
    }

    /// Returns the calls with this deduplication key.
    pub fn with_once(&self, once: Digest) -> impl Iterator<Item = &LedgerEntry> {
        let positions = self.by_once.range((once, 0)..=(once, usize::MAX));
        let entries = positions.map(|(_, position)| &self.entries[*position]);
        entries.filter(move |entry| entry.once == Some(once))
    }

    /// Whether the call's task has edited its workspace since the call.
    pub fn is_before_edit(&self, entry: &LedgerEntry) -> bool {
        self.edits.get(&entry.task_id).copied() > self.position(entry.call_id)
    }

    pub(super) fn record_workspace_edit(&mut self, task_id: TaskId) {
        if self.of_task(task_id).next().is_some() {
            self.edits.insert(task_id, self.entries.len());
        }
    }

    /// Whether a task cannot continue until a person acts.
    pub fn blocks(&self, task_id: TaskId) -> bool {
        self.of_task(task_id).any(|entry| entry.state.needs_person())
    }

    /// Returns the calls waiting for approval, with their expiry times, earliest first.
    pub fn waiting(&self) -> impl Iterator<Item = (Timestamp, &LedgerEntry)> {
        self.expiries
            .iter()
            .map(|(at, position)| (*at, &self.entries[*position]))
    }

    /// Returns the writes that are in effect, in the order in which they were last sent.
    pub fn in_effect(&self) -> impl DoubleEndedIterator<Item = &LedgerEntry> {
        let sent = self.sent.iter().map(|position| &self.entries[*position]);
        sent.filter(|entry| entry.is_in_effect())
    }

    /// Returns the number of entries by state.
    pub const fn counts(&self) -> CallCounts {
        self.counts
    }

    /// Returns the number of writes that took effect, may have taken effect, or were drafted.
    pub const fn writes(&self) -> u64 {
        let counts = &self.counts;
        counts.done + counts.compensated + counts.in_doubt + counts.drafted + self.prepared
    }

    /// Returns the positions of the entries that the last event changed.
    pub fn changed(&self) -> &[usize] {
        &self.changed
    }

    pub(super) fn clear_changed(&mut self) {
        self.changed.clear();
    }

    pub(super) fn apply(&mut self, event: &JobEvent) {
        match event {
            JobEvent::CallDecided { task_id, call } => {
                if !self.positions.contains_key(&call.call_id) {
                    self.add(new_entry(*task_id, call));
                }
                self.update(call.call_id, |entry| {
                    if entry.replays.is_some() {
                        *entry = new_entry(*task_id, call);
                    }
                    entry.apply_decision(call);
                });
            }
            JobEvent::ApprovalAnswered {
                call_id, by, verdict, ..
            } => self.update(*call_id, |entry| entry.apply_verdict(by, verdict)),
            JobEvent::EffectPrepared { call_id, at, .. } => self.prepare(*call_id, *at),
            JobEvent::CallSettled {
                call_id,
                state,
                result,
                detail,
                by,
                ..
            } => self.settle(*call_id, *state, |entry| {
                entry.result = *result;
                entry.detail.clone_from(detail);
                // Retain the caller who ordered a resend.
                entry.settled_by = by.clone().or(entry.settled_by.take());
                // An approval covers one write, so a resend ordered by a person needs a new approval.
                if let Some(approval) = entry
                    .approval
                    .as_mut()
                    .filter(|_| by.is_some() && *state == CallState::Allowed)
                {
                    approval.approved_by.clear();
                }
            }),
            JobEvent::EffectReplayed {
                task_id,
                call_id,
                seq,
                of,
            } => self.replay(*task_id, *call_id, *seq, *of),
            _ => {}
        }
    }

    /// Settles a read-only call with the outcome of its step.
    pub(super) fn record_step(&mut self, call_id: ToolCallId, is_ok: bool) {
        let entry = self.get(call_id);
        if entry.is_some_and(|entry| entry.state == CallState::Allowed && !entry.effect.writes()) {
            let state = if is_ok { CallState::Done } else { CallState::Failed };
            self.update(call_id, |entry| entry.state = state);
        }
    }

    /// Closes the open calls of a task that ends or restarts.
    pub(super) fn close_task(&mut self, task_id: TaskId) {
        for position in self.positions_of(task_id).collect::<Vec<_>>() {
            let entry = &mut self.entries[position];
            entry.is_earlier = true;
            let (state, detail) = match entry.state {
                CallState::Waiting | CallState::Allowed => (CallState::Withdrawn, "before it was sent"),
                CallState::Prepared => (CallState::InDoubt, "before its outcome was known"),
                _ => continue,
            };
            let call_id = entry.call_id;
            self.update(call_id, |entry| {
                entry.state = state;
                entry.detail = format!("its task ended or restarted {detail}");
            });
        }
    }

    /// Marks the writes sent by earlier work as acknowledged, because a person who knows about them has requested a redo.
    pub(super) fn acknowledge(&mut self) {
        for entry in &mut self.entries {
            entry.is_acknowledged = entry.sends > 0 && entry.is_earlier;
        }
    }

    fn settle(&mut self, call_id: ToolCallId, state: CallState, note: impl FnOnce(&mut LedgerEntry)) {
        self.update(call_id, |entry| {
            note(entry);
            entry.state = state;
            if state == CallState::Allowed {
                entry.sent_at = None;
            }
        });
        let done = self.get(call_id).filter(|_| state == CallState::Done);
        if let Some(undone) = done.and_then(|entry| entry.undoes) {
            self.update(undone, |entry| {
                entry.state = CallState::Compensated;
                entry.is_acknowledged = false;
            });
        }
    }

    fn prepare(&mut self, call_id: ToolCallId, at: Timestamp) {
        let Some(&position) = self.positions.get(&call_id) else {
            return;
        };
        if self.entries[position].sends > 0 {
            self.sent.retain(|other| *other != position);
        }
        self.sent.push(position);
        self.update(call_id, |entry| {
            (entry.state, entry.sends) = (CallState::Prepared, entry.sends + 1);
            entry.sent_at.get_or_insert(at);
            entry.is_acknowledged = false;
        });
    }

    fn replay(&mut self, task_id: TaskId, call_id: ToolCallId, seq: u32, of: ToolCallId) {
        let Some(original) = self.get(of) else {
            // The original call is not in this ledger, because it belongs to the job that this one was forked
            // from.
            return self.update(call_id, |entry| {
                entry.state = CallState::Replayed;
                entry.replays = Some(of);
            });
        };
        let replayed = LedgerEntry {
            call_id,
            task_id,
            seq,
            state: CallState::Replayed,
            edit: None,
            approval: None,
            sends: 0,
            sent_at: None,
            replays: Some(of),
            is_earlier: false,
            ..original.clone()
        };
        if !self.positions.contains_key(&call_id) {
            self.add(replayed.clone());
        }
        self.update(call_id, |entry| *entry = replayed);
    }

    fn positions_of(&self, task_id: TaskId) -> impl Iterator<Item = usize> + Clone {
        let own = self.by_task.range((task_id, 0)..=(task_id, usize::MAX));
        own.map(|(_, position)| *position)
    }

    /// Appends an entry. Its state must not be one that `counts` tracks.
    fn add(&mut self, entry: LedgerEntry) {
        let position = self.entries.len();
        self.positions.insert(entry.call_id, position);
        self.by_task.insert((entry.task_id, position));
        self.entries.push(entry);
    }

    /// Modifies an entry and updates the indexes and counts.
    fn update(&mut self, call_id: ToolCallId, change: impl FnOnce(&mut LedgerEntry)) {
        let Some(&position) = self.positions.get(&call_id) else {
            return;
        };
        let entry = &mut self.entries[position];
        if let Some(at) = entry.expiry() {
            self.expiries.remove(&(at, position));
        }
        if let Some(count) = entry.counter(&mut self.counts) {
            *count -= 1;
        }
        self.prepared -= u64::from(entry.state == CallState::Prepared);
        change(entry);
        self.prepared += u64::from(entry.state == CallState::Prepared);
        self.expiries.extend(entry.expiry().map(|at| (at, position)));
        self.by_once.extend(entry.once.map(|once| (once, position)));
        if let Some(count) = entry.counter(&mut self.counts) {
            *count += 1;
        }
        self.changed.push(position);
    }
}

fn new_entry(task_id: TaskId, call: &CallDecision) -> LedgerEntry {
    LedgerEntry {
        call_id: call.call_id,
        task_id,
        seq: call.seq,
        tool: call.tool.clone(),
        effect: call.effect,
        requested: call.arguments,
        arguments: call.arguments,
        edit: None,
        reason: call.reason,
        decision: call.decision,
        rule: None,
        approval: None,
        state: CallState::Allowed,
        detail: String::new(),
        settled_by: None,
        sends: 0,
        sent_at: None,
        result: None,
        replays: None,
        undoes: call.undoes,
        is_earlier: false,
        is_acknowledged: false,
        normalized: Vec::new(),
        once: None,
    }
}
