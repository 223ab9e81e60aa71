//! The pure state machine for a role that a program runs. Each of the program's requests is either replayed, or
//! reserved, run and recorded.
//!
//! A restarted program repeats its requests from the start. Requests are matched with the journal by digest,
//! and identical ones by order, so parallel requests can replay in any order. An unrecorded request runs live
//! only once all recorded writes have been replayed, because a program that has diverged could repeat such a
//! write in another form.
//!
//! A step's label contains the path of its enclosing steps. A step with a recorded outcome does not run
//! again, so the requests inside it count as replayed.
//!
//! Repeated calls do not indicate a stall, because a program may make the same lookup for each row of a table. Its
//! budget and timeout limit its calls, and it counts as stalled only if it resubmits work that was already rejected.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{StepId, TaskId, ToolCallId};
use anthill_contracts::job::call::arguments_blob;
use anthill_contracts::job::protocol::{RuntimeMessage, is_within};
use anthill_contracts::ports::model::{ModelReply, ModelRequest};
use anthill_contracts::ports::tool::{ToolCall, canonical_json};
use serde::{Deserialize, Serialize};

use crate::stall::StallDetector;
use crate::step_loop::StepAction;

/// The prefix of [`ToolCall::call`] for a step that the program runs itself. The step's key follows.
pub const PROGRAM_STEP_PREFIX: &str = "step:";

/// The prefix of [`ToolCall::call`] if the program gave the tool call a key. Without a key, that field is empty.
pub const KEYED_CALL_PREFIX: &str = "key:";

/// Maximum number of recorded model calls that a request is compared with, and of fruitless searches in a row. It equals
/// the number of calls that can be in flight.
const SEARCH_MAX: usize = 64;

/// A recorded request with its answer.
#[derive(Debug, Clone, PartialEq)]
pub struct ReplayEntry {
    /// The step's sequence number.
    pub seq: u32,
    /// The digest of the whole request.
    pub request: Digest,
    /// The digest of the stored request blob, which may be a delta on an earlier one.
    pub body: Digest,
    pub answer: RuntimeMessage,
    /// The call, or `None` for a model request.
    pub call: Option<RecordedCall>,
}

/// The stored form of a model's reply.
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredReply<'a> {
    #[serde(flatten)]
    pub(crate) reply: Cow<'a, ModelReply>,
    /// The path of the steps that enclose the call.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) within: String,
}

/// A recorded tool call or program step, without its arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordedCall {
    pub id: ToolCallId,
    pub tool: String,
    /// The value of its [`ToolCall::call`].
    pub label: String,
}

/// Writes by call ID, each with its tool's name and the digest of the requested arguments.
pub type Writes = BTreeMap<ToolCallId, (String, Digest)>;

/// The steps that earlier runs of a program recorded in this round.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ReplayLog {
    /// The sequence number of the round's first step, if any.
    pub first_seq: Option<u32>,
    /// The recorded answers, in request order.
    pub answers: Vec<ReplayEntry>,
    /// The failed requests that run again instead of being replayed.
    pub repeats: Vec<Digest>,
    /// The writes that took effect or were approved. The last one may have no step yet.
    pub writes: Writes,
    /// The calls that are in the effect ledger but have no step yet.
    pub open_calls: BTreeSet<ToolCallId>,
    /// The paths of the model calls made inside other steps, by sequence number.
    pub paths: BTreeMap<u32, String>,
    /// Recorded writes that had no effect. They run again under new call IDs.
    pub retired: BTreeSet<ToolCallId>,
}

/// A program's request.
#[derive(Debug, Clone, PartialEq)]
pub enum ProgramRequest {
    /// A model call.
    Model(Arc<ModelRequest>),
    /// A tool call, or a step that the program runs itself.
    Tool {
        call: Arc<ToolCall>,
        /// Whether the call is a write.
        writes: bool,
    },
}

/// The decision on how to serve a program's request.
#[derive(Debug, Clone, PartialEq)]
pub enum ReplayDecision {
    /// The request is journaled, with this answer.
    Replay(RuntimeMessage),
    /// The request is new and runs live.
    RunLive(StepAction),
    /// The request differs from the one that the journal predicts.
    Mismatch(Mismatch),
}

/// A request that diverges from the journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mismatch {
    /// The sequence number and blob digest of the recorded request to compare it with.
    pub expected: Option<(u32, Digest)>,
    /// The tool name of a recorded write that has not been replayed yet. If `None`, the mismatch is harmless, and the request
    /// runs live when it is retried.
    pub write: Option<String>,
}

/// The recorded model calls that a request is compared with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplayCandidates {
    /// The sequence number and blob digest of each, in request order.
    pub calls: Vec<(u32, Digest)>,
    /// Whether a recorded write follows them.
    pub precede_write: bool,
}

/// The replay and step state of one run of a program.
#[derive(Debug)]
pub struct ProgramLoop {
    task_id: TaskId,
    first_seq: u32,
    next_seq: u32,
    /// The entries not yet replayed, by sequence number. `by_request` indexes them by digest.
    unreplayed: BTreeMap<u32, ReplayEntry>,
    by_request: BTreeMap<Digest, VecDeque<u32>>,
    /// The sequence numbers of all entries, in request order.
    request_order: Vec<u32>,
    repeats: Vec<Digest>,
    /// The recorded writes that the program has not requested again yet.
    writes: Writes,
    open_calls: BTreeSet<ToolCallId>,
    paths: BTreeMap<u32, String>,
    /// The calls requested in this run.
    requested: BTreeSet<ToolCallId>,
    /// The sequence number after the latest replayed step.
    replayed_to: u32,
    has_mismatched: bool,
    /// The number of searches in a row that found no resembling request.
    failed_searches: usize,
    /// The steps in flight. Only model calls, and requests inside a step, run concurrently with another step.
    steps: BTreeMap<StepId, StepAction>,
    /// The sequence number of this run's first step, and the number of steps that it has started concurrently with
    /// others.
    concurrent: (u32, u32),
    stalls: StallDetector,
}

impl ProgramLoop {
    /// Creates the state machine for a task whose next step has the sequence number `next_seq`.
    pub fn new(task_id: TaskId, next_seq: u32, record: ReplayLog) -> Self {
        let mut by_request = BTreeMap::<_, VecDeque<_>>::new();
        for known in &record.answers {
            by_request.entry(known.request).or_default().push_back(known.seq);
        }
        Self {
            task_id,
            first_seq: record.first_seq.unwrap_or(next_seq),
            next_seq,
            request_order: record.answers.iter().map(|known| known.seq).collect(),
            unreplayed: record
                .answers
                .into_iter()
                .map(|known| (known.seq, known))
                .collect(),
            by_request,
            repeats: record.repeats,
            writes: record.writes,
            open_calls: record.open_calls,
            paths: record.paths,
            requested: record.retired,
            replayed_to: 0,
            has_mismatched: false,
            failed_searches: 0,
            steps: BTreeMap::new(),
            concurrent: (next_seq, 0),
            stalls: StallDetector::default(),
        }
    }

    /// Matches a request, whose digest is `request`, against the journal.
    pub fn match_request(&mut self, program_request: &ProgramRequest, request: Digest) -> ReplayDecision {
        if let Some(answer) = self.replay(request) {
            return ReplayDecision::Replay(answer);
        }
        let action = match program_request {
            ProgramRequest::Model(request) => StepAction::CallModel(Arc::clone(request)),
            ProgramRequest::Tool { call, .. } => {
                StepAction::CallTool(Arc::clone(call), self.call_id(call, request))
            }
        };
        let is_known = matches!(&action, StepAction::CallTool(_, id) if self.writes.contains_key(id) || self.open_calls.contains(id));
        if !is_known && let Some(mismatch) = self.find_mismatch(program_request) {
            self.has_mismatched |= mismatch.write.is_none();
            return ReplayDecision::Mismatch(mismatch);
        }
        if let StepAction::CallTool(_, id) = &action {
            self.mark_requested(*id);
        }
        ReplayDecision::RunLive(action)
    }

    /// Consumes the next recorded answer to a request.
    fn replay(&mut self, request: Digest) -> Option<RuntimeMessage> {
        let known = self.mark_replayed(self.next_recorded(request)?)?;
        if let Some(call) = &known.call {
            self.skip_nested_steps(call.id);
        }
        Some(known.answer)
    }

    fn next_recorded(&self, request: Digest) -> Option<u32> {
        self.by_request.get(&request)?.front().copied()
    }

    /// Marks a step as replayed and returns it.
    pub fn mark_replayed(&mut self, seq: u32) -> Option<ReplayEntry> {
        let known = self.unreplayed.remove(&seq)?;
        self.by_request
            .get_mut(&known.request)?
            .retain(|other| *other != seq);
        self.replayed_to = self.replayed_to.max(seq + 1);
        self.failed_searches = 0;
        if let Some(call) = &known.call {
            self.mark_requested(call.id);
        }
        Some(known)
    }

    fn skip_nested_steps(&mut self, id: ToolCallId) {
        for seq in self.nested_steps(id) {
            self.mark_replayed(seq);
        }
    }

    fn nested_steps(&self, id: ToolCallId) -> Vec<u32> {
        let id = id.to_string();
        let is_inner = |known: &&ReplayEntry| {
            let path = known.call.as_ref().map(|call| &call.label);
            path.or_else(|| self.paths.get(&known.seq))
                .is_some_and(|path| is_within(path, &id))
        };
        self.unreplayed
            .values()
            .filter(is_inner)
            .map(|known| known.seq)
            .collect()
    }

    /// Skips the requests whose answers a still-running program has already received, and returns those answers. It skips the
    /// calls whose digests are in `calls`, all steps nested in those calls, and the first `replies` of the remaining model
    /// calls. If any of these is not recorded, changes nothing and returns `None`.
    pub fn skip_answered(&mut self, replies: usize, calls: &[Digest]) -> Option<Vec<RuntimeMessage>> {
        let mut counts = BTreeMap::<Digest, usize>::new();
        let mut seen = Vec::new();
        let mut repeats = self.repeats.clone();
        for request in calls {
            let count = counts.entry(*request).or_default();
            if let Some(seq) = self.by_request.get(request).and_then(|steps| steps.get(*count)) {
                seen.push(*seq);
            } else {
                // The program has seen this failure, so a later identical request does not replace it.
                let place = repeats.iter().position(|repeat| repeat == request)?;
                repeats.swap_remove(place);
            }
            *count += 1;
        }
        let ids = seen
            .iter()
            .filter_map(|seq| Some(self.unreplayed.get(seq)?.call.as_ref()?.id));
        let inner: BTreeSet<u32> = ids.flat_map(|id| self.nested_steps(id)).collect();
        let mut of_models = self
            .unreplayed
            .values()
            .filter(|known| known.call.is_none() && !inner.contains(&known.seq));
        let mut left = replies;
        while left > 0 {
            let known = of_models.next()?;
            let is_refusal = matches!(&known.answer, RuntimeMessage::Reply(reply) if reply.raw.as_ref().is_some_and(|raw| raw.refusal.is_some()));
            left -= usize::from(!is_refusal);
            seen.push(known.seq);
        }
        self.repeats = repeats;
        let taken = seen
            .into_iter()
            .chain(inner)
            .filter_map(|seq| self.mark_replayed(seq));
        Some(taken.map(|known| known.answer).collect())
    }

    /// Returns the ID of a new call. The ID is the same in every attempt and epoch and on every node. It depends on the
    /// call's position in the task only if the call has no label (`call.call` is empty).
    fn call_id(&self, call: &ToolCall, request: Digest) -> ToolCallId {
        if call.call.is_empty() {
            return ToolCallId::derive(self.next_step_id(), &call.tool, &canonical_json(&call.args));
        }
        let round = StepId::derive(self.task_id, self.first_seq);
        let mut ids = (0..=self.requested.len())
            .map(|nth| ToolCallId::derive(round, &call.tool, &format!("{request} {nth}")));
        let id = ids
            .find(|id| !self.requested.contains(id))
            .expect("there are more candidates than calls");
        if !self.has_mismatched || self.writes.contains_key(&id) {
            return id;
        }
        // After a mismatch, a model call that runs live gives its tool call a new ID. Reuse the ID of an
        // identical recorded write, because a person may have approved or resolved that write.
        let write = (call.tool.clone(), arguments_blob(&call.args).digest());
        let has_step = |id| {
            self.unreplayed
                .values()
                .any(|known| known.call.as_ref().is_some_and(|call| call.id == id))
        };
        let mut equal = self
            .writes
            .iter()
            .filter(|(_, known)| **known == write)
            .map(|(id, _)| *id);
        equal.find(|id| !has_step(*id)).unwrap_or(id)
    }

    fn mark_requested(&mut self, id: ToolCallId) {
        self.writes.remove(&id);
        self.requested.insert(id);
    }

    /// Returns how an unrecorded request diverges from the journal. Mismatches that involve no pending write
    /// are harmless, and only the first of them is reported.
    fn find_mismatch(&self, request: &ProgramRequest) -> Option<Mismatch> {
        let (call, writes) = match request {
            ProgramRequest::Model(_) => (None, false),
            ProgramRequest::Tool { call, writes } => (Some(call), *writes),
        };
        let label = call.map_or("", |call| &call.call);
        let has_key = !["", PROGRAM_STEP_PREFIX].contains(&label);
        let is_alike = |known: &&ReplayEntry| match (&known.call, call) {
            (Some(known), Some(call)) => known.tool == call.tool && known.label == call.call,
            (known, call) => known.is_none() && call.is_none(),
        };
        let later = || self.unreplayed.range(self.replayed_to..).map(|(_, known)| known);
        let expected = if has_key {
            self.unreplayed.values().find(is_alike)
        } else {
            later().find(is_alike).or_else(|| later().next())
        };
        let write = if writes && !label.is_empty() {
            self.writes.values().next()
        } else if has_key && expected.is_none() {
            None
        } else {
            // Consider only writes that have a step. The lead compares an unlabelled write with the recorded
            // writes that have none yet.
            let mut calls = self.unreplayed.values().filter_map(|known| known.call.as_ref());
            calls.find_map(|call| self.writes.get(&call.id))
        };
        (write.is_some() || expected.is_some() && !self.has_mismatched).then(|| Mismatch {
            expected: expected.map(|known| (known.seq, known.body)),
            write: write.map(|(tool, _)| tool.clone()),
        })
    }

    /// Returns the recorded model calls that an unrecorded one may stand for: those before the first unreplayed write,
    /// which the program may have made in parallel.
    pub fn search_candidates(&self) -> ReplayCandidates {
        let is_write = |known: &&ReplayEntry| {
            known
                .call
                .as_ref()
                .is_some_and(|call| self.writes.contains_key(&call.id))
        };
        let write = self.unreplayed.values().find(is_write);
        let end = match write {
            Some(write) => write.seq,
            None if self.failed_searches < SEARCH_MAX => u32::MAX,
            None => 0,
        };
        let entries = self
            .request_order
            .iter()
            .filter_map(|seq| self.unreplayed.get(seq));
        let calls = entries.filter(|known| known.call.is_none() && known.seq < end);
        ReplayCandidates {
            calls: calls
                .map(|known| (known.seq, known.body))
                .take(SEARCH_MAX)
                .collect(),
            precede_write: write.is_some(),
        }
    }

    /// Records that a request resembles none of the candidates.
    pub const fn count_failed_search(&mut self) {
        self.failed_searches += 1;
    }

    /// Returns the tool of a recorded or approved write that the program has not requested again.
    pub fn skipped_write(&self) -> Option<&str> {
        self.writes.values().next().map(|(tool, _)| tool.as_str())
    }

    /// Returns the recorded requests that have not been replayed.
    pub fn unreplayed_requests(&self) -> BTreeSet<Digest> {
        self.unreplayed.values().map(|known| known.request).collect()
    }

    /// Whether any recorded request has not been replayed.
    pub fn has_unreplayed(&self) -> bool {
        !self.unreplayed.is_empty()
    }

    /// Returns the blob digest of the recorded request that would be replayed for `request`.
    pub fn recorded_body(&self, request: Digest) -> Option<Digest> {
        Some(self.unreplayed.get(&self.next_recorded(request)?)?.body)
    }

    /// Starts a step and returns its ID. The sequence number is assigned when it ends.
    pub fn start_step(&mut self, action: StepAction) -> StepId {
        let step_id = if self.steps.is_empty() {
            self.next_step_id()
        } else {
            self.concurrent.1 += 1;
            StepId::beside(self.task_id, self.concurrent.0, self.concurrent.1)
        };
        self.steps.insert(step_id, action);
        step_id
    }

    /// Discards a step that will not run.
    pub fn cancel_step(&mut self, step_id: StepId) {
        self.steps.remove(&step_id);
    }

    /// Returns the action to run for a granted reservation, or `None` if the step is not in flight.
    pub fn on_granted(&self, step_id: StepId) -> Option<StepAction> {
        self.steps.get(&step_id).cloned()
    }

    /// Ends a step and returns its sequence number and action, or `None` if it is not in flight.
    pub fn finish_step(&mut self, step_id: StepId) -> Option<(u32, StepAction)> {
        let action = self.steps.remove(&step_id)?;
        if let StepAction::CallTool(_, id) = &action {
            self.skip_nested_steps(*id);
        }
        let seq = self.next_seq;
        self.next_seq += 1;
        Some((seq, action))
    }

    /// Returns whether this request's outcome replaces a failed one, and if so removes it from `repeats`.
    pub fn take_repeat(&mut self, request: impl FnOnce() -> Option<Digest>) -> bool {
        let request = (!self.repeats.is_empty()).then(request).flatten();
        let place = self.repeats.iter().position(|known| Some(*known) == request);
        place.map(|place| self.repeats.swap_remove(place)).is_some()
    }

    /// Records that the work with this digest was rejected. If the program has stalled, returns a description of the
    /// repetition.
    pub fn record_rejection(&mut self, work: Digest, reasons: &str) -> Option<String> {
        self.stalls.record_rejection(&work.to_string(), reasons)
    }

    /// Returns the sequence number of the next step to end.
    pub const fn next_seq(&self) -> u32 {
        self.next_seq
    }

    /// Returns the ID of the next step. An artifact posted before that step derives its idempotency key from
    /// this ID.
    pub fn next_step_id(&self) -> StepId {
        StepId::derive(self.task_id, self.next_seq)
    }
}

#[cfg(test)]
mod tests;
