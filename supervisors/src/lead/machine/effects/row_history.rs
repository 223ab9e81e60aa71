//! The writes that other jobs have made for a table's rows.
//!
//! A job may reverse the writes of earlier jobs, so only the last job that wrote for a row reflects the current external
//! state. A call that is identical to one of that job's writes gets the recorded result. If there is any other sign that
//! the write was already made, the call needs a person's approval.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::{JobId, TaskId, ToolCallId};
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::state::{JobState, LedgerEntry};
use anthill_contracts::ports::clock::Timestamp;

use crate::lead::machine::plan::parts::{root_task, subtree_calls};

/// The write history of each row, keyed by the row's task in this job.
#[derive(Debug, Default)]
pub(crate) struct RowHistory {
    writes: BTreeMap<TaskId, Vec<RowWrite>>,
    /// The other jobs whose writes have been loaded. For each row, `reused_from` lists the still earlier jobs whose results
    /// these jobs reused.
    jobs: BTreeSet<JobId>,
    reused_from: BTreeMap<TaskId, BTreeSet<JobId>>,
    undone: BTreeSet<ToolCallId>,
    has_other_key: bool,
    /// For each job: its ID, its end time (`None` if it has not ended) and its rows (`None` if they are unknown).
    runs: Vec<(JobId, Option<Timestamp>, Option<BTreeSet<TaskId>>)>,
}

/// A write that a job made or replayed.
#[derive(Debug)]
struct RowWrite {
    job_id: JobId,
    original: ToolCallId,
    tool: String,
    sent_at: Option<Timestamp>,
}

impl RowHistory {
    pub(crate) fn is_empty(&self) -> bool {
        self.jobs.is_empty()
    }

    /// Adds a job, and returns its writes that are in effect, each with its row.
    pub(crate) fn add<'a>(
        &mut self,
        other: &'a JobState,
        key: &str,
        own: &BTreeMap<&str, TaskId>,
    ) -> Vec<(TaskId, &'a LedgerEntry)> {
        self.jobs.insert(other.job_id);
        if other.table().and_then(|table| table.layout.key_name()) != Some(key) {
            self.has_other_key |= other.calls.in_effect().next().is_some();
            return Vec::new();
        }
        let row_of = |task_id| {
            own.get(
                other
                    .tasks
                    .get(&root_task(other, task_id))?
                    .item
                    .as_ref()?
                    .label
                    .as_str(),
            )
            .copied()
        };
        for (source, row) in other
            .tasks
            .iter()
            .filter_map(|(task_id, task)| Some((task.reused.as_ref()?.job_id, row_of(*task_id)?)))
        {
            self.reused_from.entry(row).or_default().insert(source);
        }
        for entry in other.calls.entries() {
            let is_undone = entry.state == CallState::Compensated;
            self.undone.extend(is_undone.then_some(entry.call_id));
            if let Some(row) =
                row_of(entry.task_id).filter(|_| is_undone || entry.is_in_effect() || entry.replays.is_some())
            {
                self.writes.entry(row).or_default().push(RowWrite {
                    job_id: other.job_id,
                    original: entry.replays.unwrap_or(entry.call_id),
                    tool: entry.tool.clone(),
                    sent_at: entry.sent_at.filter(|_| entry.replays.is_none()),
                });
            }
        }
        other
            .calls
            .in_effect()
            .filter_map(|entry| Some((row_of(entry.task_id)?, entry)))
            .collect()
    }

    /// Records which rows a job had, and when it ended.
    pub(crate) fn add_run(
        &mut self,
        other: &JobState,
        updated_at: Timestamp,
        key: &str,
        own: &BTreeMap<&str, TaskId>,
    ) {
        let is_known = other.table().and_then(|table| table.layout.key_name()) == Some(key)
            && other.nodes.first().is_some_and(|node| node.expanded);
        let rows = other
            .tasks
            .values()
            .filter_map(|task| own.get(task.item.as_ref()?.label.as_str()).copied());
        self.runs.push((
            other.job_id,
            other.status.is_terminal().then_some(updated_at),
            is_known.then(|| rows.collect()),
        ));
    }

    /// Whether a job with this row was unfinished at `at`, when a restore from backup may have lost that job's writes.
    pub(crate) fn was_open_at(&self, row: TaskId, at: Timestamp) -> bool {
        self.runs.iter().any(|(job_id, end, rows)| {
            *job_id < JobId::new(at.0, 0)
                && end.is_none_or(|end| end >= at)
                && rows.as_ref().is_none_or(|rows| rows.contains(&row))
        })
    }

    fn row_writes(&self, row: TaskId) -> impl Iterator<Item = &RowWrite> {
        self.writes.get(&row).into_iter().flatten()
    }

    /// Whether the last job that wrote for a row made or replayed this write, and the write was not undone.
    pub(crate) fn is_latest(&self, row: TaskId, original: ToolCallId) -> bool {
        let last = self
            .row_writes(row)
            .map(|write| (write.sent_at, write.job_id))
            .max()
            .map(|(_, job_id)| job_id);
        !self.undone.contains(&original)
            && self
                .row_writes(row)
                .any(|write| write.original == original && Some(write.job_id) == last)
    }

    /// Whether a job's result for a row is still valid, because none of its writes was superseded or undone.
    pub(crate) fn is_current(&self, row: TaskId, job_id: JobId) -> bool {
        self.row_writes(row)
            .all(|write| write.job_id != job_id || self.is_latest(row, write.original))
    }

    /// Returns a warning if a row's new write may duplicate an earlier one.
    pub(crate) fn duplicate_warning(&self, job: &JobState, row: TaskId, tool: &str) -> Option<&'static str> {
        let is_open = |write: &RowWrite| {
            write.tool == tool
                && !self.undone.contains(&write.original)
                && subtree_calls(job, row).all(|own| own.replays != Some(write.original))
        };
        let is_gone = |source: &JobId| *source != job.job_id && !self.jobs.contains(source);
        if self.row_writes(row).any(is_open) {
            Some("an earlier job has called this tool for the same row")
        } else if self
            .reused_from
            .get(&row)
            .is_some_and(|sources| sources.iter().any(is_gone))
        {
            Some("a job that has been deleted since ran this row, and may have made this write")
        } else {
            self.has_other_key.then_some(
                "an earlier job of this name wrote under another key column, perhaps for the same row",
            )
        }
    }
}
