//! A job's inheritance: the writes of the job that it was forked from and of the other live forks, and people's answers
//! to that job. A table with a key also inherits other jobs' writes for the same rows.
//!
//! Invariant: a write that took effect in one of these jobs is not sent by another without a person's approval,
//! whichever task requests it. Only one of the jobs writes at a time, so the others' ledgers do not change meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_actors::dispatch::{CallIntent, CallOrder};
use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, TaskId, ToolCallId};
use anthill_contracts::job::call::{CallState, arguments_blob, deduplication_key, normalized_digest};
use anthill_contracts::job::event::RenderedQuestion;
use anthill_contracts::job::plan::PlanNode;
use anthill_contracts::job::state::{JobState, LedgerEntry, QuestionState};
use anthill_contracts::job::status::JobStatus;
use anthill_contracts::job::step::StepKind;
use anthill_contracts::job::wait::ARTIFACT_CHANGES;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::tool::{BundleTool, Repeats};
use serde_json::Value;

use super::row_history::RowHistory;
use super::turn_history::{TurnHistory, TurnWrites};
use crate::lead::machine::learning::objections::Objections;
use crate::lead::machine::plan::parts::{is_unsettled, root_task};

/// The calls and human answers that a job inherits from related jobs. Empty if it has none. Task IDs are this job's.
#[derive(Debug, Default)]
pub struct Inheritance {
    /// Ordered by job, then by position in that job's ledger.
    calls: Vec<InheritedCall>,
    positions: BTreeMap<ToolCallId, usize>,
    /// Positions in `calls`, indexed by argument digest and by `once` identity.
    by_digest: BTreeMap<Digest, Vec<usize>>,
    questions: BTreeMap<TaskId, (Arc<PlanNode>, QuestionState)>,
    reused: BTreeSet<TaskId>,
    /// Whether the parent's agents changed shared artifacts. Those changes may happen in a different order in this job.
    depends_on_order: bool,
    pub(crate) objections: Vec<Objections>,
    /// A related job that may still write, if there is one.
    pub(crate) rival: Option<JobId>,
    /// Maps this job's task IDs to the parent's, for replayed tasks that the parent ran as child jobs.
    pub(crate) tasks: BTreeMap<TaskId, TaskId>,
    /// Other jobs' writes for this table's rows.
    pub(crate) rows: RowHistory,
    /// The writes of the conversation's other turns.
    pub(crate) turns: TurnHistory,
    /// The calls whose outcomes the parent replayed.
    replayed: BTreeSet<ToolCallId>,
}

/// Another job's call that has an outcome.
#[derive(Debug, Clone)]
pub(crate) struct InheritedCall {
    pub(crate) entry: LedgerEntry,
    pub(crate) job_id: JobId,
    task_id: Option<TaskId>,
    /// The digest of the tool output that the parent's agent received for this call, if it received one.
    output: Option<Digest>,
}

/// Returns the exact and the normalized digest of a call's arguments, used to find identical calls. Calls journaled by
/// older versions have only the first.
pub(crate) fn argument_digests(arguments: &Value) -> [Digest; 2] {
    [arguments_blob(arguments).digest(), normalized_digest(arguments)]
}

impl Inheritance {
    /// Builds a fork's inheritance. `tasks` maps the parent's task IDs to the fork's, and `live` lists the parent's
    /// tasks that always run again.
    pub fn new(
        parent: &JobState,
        tasks: &BTreeMap<TaskId, TaskId>,
        live: &BTreeSet<TaskId>,
        is_draft: bool,
    ) -> Self {
        let mut inheritance = Self::default();
        let mut outputs = BTreeMap::new();
        for (task_id, task) in parent.tasks.iter() {
            outputs.extend(task.steps.iter().filter_map(|step| match step.kind {
                StepKind::Tool { call_id, .. } => Some((call_id, step.answer)),
                StepKind::Model { .. } => None,
            }));
            let objections = tasks
                .get(task_id)
                .and_then(|own| Objections::from_parent(parent, *task_id, *own));
            inheritance.objections.extend(objections);
            let Some(own) = tasks.get(task_id).filter(|_| !live.contains(task_id)) else {
                continue;
            };
            inheritance.tasks.extend(
                parent
                    .children
                    .of
                    .contains_key(task_id)
                    .then_some((*own, *task_id)),
            );
            inheritance.reused.extend(task.reused.as_ref().map(|_| *own));
            if let Some(((_, node), question)) = parent.node_of(*task_id).zip(parent.questions.get(*task_id))
            {
                inheritance
                    .questions
                    .insert(*own, (Arc::clone(node), question.clone()));
            }
        }
        for entry in parent.calls.entries() {
            let output = outputs.get(&entry.call_id).copied();
            inheritance.replayed.extend(entry.replays);
            let original = entry.replays.and_then(|of| parent.calls.get(of));
            let is_in_effect = original.unwrap_or(entry).is_in_effect();
            // A draft also replays calls that had no effect, except for policy denials, because the policy is
            // evaluated again. A live fork does not, because it needs new approvals.
            let is_settled =
                output.is_some() && (entry.state != CallState::Denied || entry.settled_by.is_some());
            if is_in_effect || is_draft && is_settled && (entry.effect.writes() || entry.approval.is_some()) {
                inheritance.add(parent.job_id, entry, tasks, output);
            }
        }
        if !is_draft {
            inheritance.record_active_writer(parent);
            let mut steps = parent.tasks.values().flat_map(|task| &task.steps);
            inheritance.depends_on_order = steps.any(|step| matches!(&step.kind, StepKind::Tool { tool, .. } if ARTIFACT_CHANGES.contains(&tool.as_str())));
        }
        inheritance
    }

    /// Adds the writes of a live fork. `tasks` maps that fork's task IDs to this job's.
    pub fn add_fork(&mut self, fork: &JobState, tasks: &BTreeMap<TaskId, TaskId>) {
        for entry in fork.calls.in_effect() {
            self.add(fork.job_id, entry, tasks, None);
        }
        self.record_active_writer(fork);
    }

    /// Returns the tool name and argument digest of each call.
    pub fn arguments(&self) -> Vec<(String, Digest)> {
        self.calls
            .iter()
            .map(|call| (call.entry.tool.clone(), call.entry.arguments))
            .collect()
    }

    /// Indexes an inherited call by its deduplication keys under this job's tool definition, because an older version or
    /// bundle may have computed different keys. `position` is the call's index in [`Self::arguments`].
    pub fn identify(&mut self, position: usize, arguments: &Value, tool: Option<&BundleTool>) {
        let entry = &mut self.calls[position].entry;
        entry.normalized.push(normalized_digest(arguments));
        if let Some(Repeats::Once(names)) = tool.map(|tool| &tool.repeats) {
            entry.once = Some(deduplication_key(&entry.tool, names, arguments));
        }
        for digest in entry.normalized.iter().copied().chain(entry.once) {
            let positions = self.by_digest.entry(digest).or_default();
            if !positions.contains(&position) {
                positions.push(position);
            }
        }
    }

    fn record_active_writer(&mut self, job: &JobState) {
        let is_live = job.spec.as_ref().is_some_and(|spec| !spec.draft);
        if is_live && (!job.status.is_terminal() || job.calls.counts().in_doubt > 0) {
            self.rival = Some(job.job_id);
        }
    }

    fn add(
        &mut self,
        job_id: JobId,
        entry: &LedgerEntry,
        tasks: &BTreeMap<TaskId, TaskId>,
        output: Option<Digest>,
    ) {
        let position = self.calls.len();
        self.positions.insert(entry.call_id, position);
        for digest in entry.digests().chain(entry.once).collect::<BTreeSet<_>>() {
            self.by_digest.entry(digest).or_default().push(position);
        }
        self.calls.push(InheritedCall {
            entry: entry.clone(),
            job_id,
            task_id: tasks.get(&entry.task_id).copied(),
            output,
        });
    }

    /// Whether the parent reused earlier work for a task, and therefore has no steps to serve.
    pub fn was_reused(&self, task_id: TaskId) -> bool {
        self.reused.contains(&task_id)
    }

    /// Finds an inherited call to replay for `intent`, preferring one from the same task. A task replays each inherited call
    /// at most once per attempt and round.
    pub(crate) fn find_replay(
        &self,
        job: &JobState,
        task_id: TaskId,
        intent: &CallIntent,
        is_served: impl Fn() -> bool,
        is_of_run: impl Fn(&LedgerEntry) -> bool,
        is_superseded: impl Fn(&LedgerEntry) -> bool,
    ) -> Option<&InheritedCall> {
        if self.calls.is_empty() {
            return None;
        }
        let own = job.calls.of_task(task_id).filter(|own| is_of_run(own));
        let used: BTreeSet<ToolCallId> = own.filter_map(|own| own.replays).collect();
        let equal = argument_digests(&intent.call.args)
            .into_iter()
            .flat_map(|digest| self.calls_with_digest(digest));
        let open = equal.filter(|call| {
            call.entry.tool == intent.call.tool
                && !used.contains(&call.entry.call_id)
                && !is_unsettled(&call.entry)
        });
        let open = open.filter(|call| {
            self.rows.is_empty() || self.rows.is_latest(root_task(job, task_id), call.entry.call_id)
        });
        // Skip a call that the parent replayed from its own ledger, because it is not a second write, unless
        // the task must receive the parent's exact outcomes.
        let open =
            open.filter(|call| call.entry.replays.is_none_or(|of| self.get(of).is_none()) || is_served());
        let open = open.filter(|call| call.task_id == Some(task_id) || !is_superseded(&call.entry));
        open.min_by_key(|call| (call.task_id != Some(task_id), self.positions[&call.entry.call_id]))
    }

    /// Returns a warning if a new write may duplicate an inherited one despite having different arguments.
    pub(crate) fn duplicate_warning(
        &self,
        job: &JobState,
        task_id: TaskId,
        tool: &str,
    ) -> Option<&'static str> {
        if let Some(doubt) = self.turns.duplicate_warning(job, tool) {
            return Some(doubt);
        }
        if !self.depends_on_order {
            return self.rows.duplicate_warning(job, root_task(job, task_id), tool);
        }
        let used: BTreeSet<_> = job.calls.entries().iter().filter_map(|own| own.replays).collect();
        let is_open = |call: &InheritedCall| {
            call.entry.tool == tool && call.entry.is_in_effect() && !used.contains(&call.entry.call_id)
        };
        self.calls.iter().any(is_open).then_some("the forked job has called this tool with other arguments, which may differ only by the order of changes to a shared artifact")
    }

    /// Adds the writes of another job that ran over the same table rows. `own` maps each value in the column `key` to the
    /// task that handles that row in this job.
    pub fn add_rows(
        &mut self,
        other: &JobState,
        updated_at: Timestamp,
        key: &str,
        own: &BTreeMap<&str, TaskId>,
    ) {
        self.rows.add_run(other, updated_at, key, own);
        if other.status == JobStatus::Running || other.calls.entries().iter().any(is_unsettled) {
            self.rival = Some(other.job_id);
        }
        for (task_id, entry) in self.rows.add(other, key, own) {
            self.add(
                other.job_id,
                entry,
                &BTreeMap::from([(entry.task_id, task_id)]),
                None,
            );
        }
    }

    /// Adds the writes that this job inherits from another turn of the same conversation.
    pub(crate) fn add_turn(&mut self, job: &JobState, turn: &TurnWrites) {
        for entry in &turn.writes {
            // A turn that is redone or forked later replays the same writes as the first time.
            let was_replayed = self.replayed.contains(&entry.call_id)
                || job
                    .calls
                    .entries()
                    .iter()
                    .any(|own| own.replays == Some(entry.call_id));
            if self.get(entry.call_id).is_none() && self.turns.add(entry, turn.is_interrupted || was_replayed)
            {
                self.add(
                    turn.job_id,
                    entry,
                    &BTreeMap::from([(entry.task_id, entry.task_id)]),
                    None,
                );
            }
        }
    }

    pub(crate) fn get(&self, call_id: ToolCallId) -> Option<&InheritedCall> {
        self.calls.get(*self.positions.get(&call_id)?)
    }

    /// Returns the calls with this `once` identity.
    pub(crate) fn calls_with_once(&self, once: Digest) -> impl Iterator<Item = &LedgerEntry> {
        self.calls_with_digest(once).map(|call| &call.entry)
    }

    /// Returns the writes that the same task made after `call_id` and that are still in effect.
    pub(crate) fn writes_after(&self, call_id: ToolCallId) -> impl Iterator<Item = &LedgerEntry> {
        let from = self
            .positions
            .get(&call_id)
            .map_or(&[][..], |position| &self.calls[*position..]);
        let later = from
            .iter()
            .skip(1)
            .filter(move |call| call.task_id == from[0].task_id);
        later.map(|call| &call.entry).filter(|entry| entry.is_in_effect())
    }

    fn calls_with_digest(&self, digest: Digest) -> impl Iterator<Item = &InheritedCall> {
        let positions = self.by_digest.get(&digest).into_iter().flatten();
        positions.map(|position| &self.calls[*position])
    }

    /// Returns the answer that the parent received to the same question.
    pub(crate) fn answer(
        &self,
        task_id: TaskId,
        node: &PlanNode,
        rendered_question: Option<&RenderedQuestion>,
    ) -> Option<String> {
        let (asked, question) = self.questions.get(&task_id)?;
        let is_same = if node.part.is_none() {
            **asked == *node && question.wording.as_deref() == rendered_question
        } else {
            let has_same_text =
                |other: &PlanNode| other.instructions == node.instructions && other.choices == node.choices;
            // An agent that was made to redo its work may have received another answer since.
            let is_contradicted = self.questions.values().any(|(other, later)| {
                other.parent() == asked.parent() && has_same_text(other) && later.answer != question.answer
            });
            has_same_text(asked) && !is_contradicted
        };
        question.answer.clone().filter(|_| is_same)
    }
}

impl InheritedCall {
    /// Returns an order to replay the tool output that the parent's agent received, if it received one.
    pub(crate) fn order(&self) -> Option<CallOrder> {
        self.output.map(CallOrder::Recorded)
    }
}
