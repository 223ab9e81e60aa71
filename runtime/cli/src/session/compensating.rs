//! Reports which writes a compensation undid, and which remain.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::call::CallState;
use anthill_contracts::ports::calls::CallView;
use anthill_contracts::ports::services::JobReads;
use anthill_contracts::ports::store::JobRow;
use serde_json::json;

use crate::console::{CommandFailure, Console};
use crate::view::fields::LabelledLines;
use crate::view::{self, escape};
use crate::{display, ledger};

/// Maximum length of a call's arguments, in characters.
const ARGUMENTS_CHARS_MAX: usize = 200;

/// Prints the result, and fails if any write may still be in effect.
pub(super) async fn print_report(
    jobs: &dyn JobReads,
    job: &JobRow,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let filter = ledger::all_calls_filter(Some(job.job_id));
    let writes = ledger::read_calls(jobs, filter, |row| row.effect.writes()).await?;
    let in_state = |state| -> Vec<&CallView> {
        let is_listed = |view: &&CallView| view.row.undoes.is_none() || state == CallState::InDoubt;
        let found = writes.iter().filter(|view| view.row.state == state);
        found.filter(is_listed).collect()
    };
    let [mut undone, remaining, in_doubt] =
        [CallState::Compensated, CallState::Done, CallState::InDoubt].map(in_state);
    undone.sort_by_key(|view| view.row.updated_at);
    if console.is_json() {
        let result =
            json!({ "job_id": job.job_id, "undone": undone, "remaining": remaining, "in_doubt": in_doubt });
        console.object(&json!({ "compensation": result }))?;
    } else {
        let count = display::count_with_noun(job.effects.compensated, "write");
        console.line(format!("{} `{}`: {count} undone", job.job_id, job.name))?;
        let mut fields = LabelledLines::default();
        fields.add("undone", undone.into_iter().map(call_line));
        for view in remaining {
            let attempt = writes
                .iter()
                .rfind(|undo| undo.row.undoes == Some(view.row.call_id));
            fields.add(
                "remains",
                [call_line(view)].into_iter().chain(attempt.map(failed_undo_line)),
            );
        }
        fields.add("in doubt", in_doubt.into_iter().map(call_line));
        fields.lines(8).try_for_each(|line| console.line(line))?;
    }
    let (code, count, state) = match (job.effects.done, job.effects.in_doubt) {
        (0, 0) => return Ok(0),
        (0, count) => (&codes::JOB_IN_DOUBT, count, "in doubt"),
        (count, _) => (&codes::COMPENSATION_INCOMPLETE, count, "still in effect"),
    };
    let message = format!(
        "{} has {} {state}",
        job.job_id,
        display::count_with_noun(count, "write")
    );
    Err(UserError::new(code, message).into())
}

fn call_line(view: &CallView) -> String {
    let arguments = escape::preview(&view.arguments, ARGUMENTS_CHARS_MAX);
    format!("{} {} {arguments}", view.row.call_id, view.row.tool)
}

fn failed_undo_line(undo: &CallView) -> String {
    let row = &undo.row;
    let state = view::call::state_label(undo.row.state);
    format!("  `{}` {state}: {}", row.tool, escape::line(&row.detail))
}
