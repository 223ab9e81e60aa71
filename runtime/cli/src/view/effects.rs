//! The effects of a job as part of its result: counts, the calls that need a person, and every call of a draft.

use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::call::{CallCounts, CallState};
use anthill_contracts::ports::calls::{CallFilter, CallView};
use anthill_contracts::ports::services::JobReads;
use anthill_contracts::ports::store::JobRow;
use serde::Serialize;

use crate::invocation::CliInvocation;
use crate::view::fields::LabelledLines;
use crate::view::{self, escape};
use crate::{display, ledger};

/// Maximum number of waiting calls in a result; `approval list` has the rest.
const WAITING_MAX: usize = 10;

/// Maximum length of the arguments of a call that needs a person, in characters.
const ARGUMENTS_CHARS_MAX: usize = 400;

/// The effects of a job, as shown in its result.
#[derive(Debug, Default, Serialize)]
pub struct Effects {
    /// Whether the job is a draft, which executes no write.
    pub draft: bool,
    #[serde(flatten)]
    pub counts: CallCounts,
    /// For a draft, every write. For any other job, every effect in doubt and the first calls that wait for approval.
    pub calls: Vec<CallView>,
}

impl Effects {
    /// Reads the effects of a job.
    pub async fn read(jobs: &dyn JobReads, row: &JobRow) -> Result<Self, UserError> {
        let filter = |state, rows_max| CallFilter {
            state,
            rows_max,
            ..ledger::all_calls_filter(Some(row.job_id))
        };
        let mut calls = Vec::new();
        if row.draft {
            calls = ledger::read_calls(jobs, filter(None, usize::MAX), |call| call.effect.writes()).await?;
        }
        if row.effects.in_doubt > 0 {
            calls.extend(
                ledger::read_calls(jobs, filter(Some(CallState::InDoubt), usize::MAX), |_| true).await?,
            );
        }
        if row.effects.waiting > 0 {
            calls.extend(jobs.calls(filter(Some(CallState::Waiting), WAITING_MAX)).await?);
        }
        Ok(Self {
            draft: row.draft,
            counts: row.effects,
            calls,
        })
    }

    pub fn is_empty(&self) -> bool {
        !self.draft && self.counts == CallCounts::default()
    }

    /// Returns the summary's lines about the effects.
    pub fn fields(&self, job_id: JobId, call: &CliInvocation) -> LabelledLines {
        let mut fields = LabelledLines::default();
        if self.draft {
            let writes = display::count_with_noun(self.counts.drafted, "write");
            fields.add(
                "draft",
                [match self.counts.drafted {
                    0 => "no write was executed".to_owned(),
                    _ => format!("no write was executed: {writes} only recorded"),
                }],
            );
            fields.add("", self.calls.iter().flat_map(drafted_call_lines));
            return fields;
        }
        fields.add("effects", (!self.is_empty()).then(|| format_counts(self.counts)));
        for view in &self.calls {
            let is_waiting = view.row.state == CallState::Waiting;
            let arguments = escape::preview(&view.arguments, ARGUMENTS_CHARS_MAX);
            let label = if is_waiting { "waiting" } else { "in doubt" };
            let commands = view::call::answer_commands(&view.row, call).into_iter();
            fields.add(label, [format!("{} {arguments}", view.row.tool)]);
            fields.add("", [view::call::show_command(&view.row, call)]);
            fields.add("", commands.filter(|command| !command.contains(" --set ")));
        }
        let is_served =
            |view: &CallView| view.row.state == CallState::Waiting && view.row.submitter.is_some();
        if self.calls.iter().any(is_served) {
            fields.add("", ["approving needs an approver other than the submitter, unless `policy.self_approval` is set".to_owned()]);
        }
        let more = self.counts.waiting.saturating_sub(WAITING_MAX as u64);
        if more > 0 {
            let list = call.command(&format!("approval list --job {job_id}"));
            fields.add("waiting", [format!("{} more: {list}", display::count(more))]);
            let all = call.command(&format!("approval approve-all --job {job_id} --tool TOOL"));
            fields.add("", [format!("to answer them together: {all}")]);
        }
        fields
    }
}

/// Formats a call of a draft, with its full arguments and the policy decision.
fn drafted_call_lines(view: &CallView) -> [String; 2] {
    let row = &view.row;
    let note = match row.state {
        CallState::Drafted => String::new(),
        CallState::Denied if !row.detail.is_empty() => format!(": {}", escape::line(&row.detail)),
        state => format!(" ({state})"),
    };
    [
        format!("{} {}", row.tool, escape::compact(&view.arguments)),
        format!("  policy: {}{note}", view::call::describe_decision(row)),
    ]
}

fn format_counts(counts: CallCounts) -> String {
    let parts = [
        (counts.done, "done"),
        (counts.compensated, "undone"),
        (counts.waiting, "waiting for approval"),
        (counts.in_doubt, "in doubt"),
    ];
    let parts = parts.into_iter().filter(|(count, _)| *count > 0);
    let parts = parts.map(|(count, state)| format!("{} {state}", display::count(count)));
    parts.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests;
