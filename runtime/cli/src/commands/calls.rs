//! Code shared by `anthill approval` and `anthill effect`: listing, showing and answering calls.

use anthill_contracts::job::call::CallState;
use anthill_contracts::ports::calls::{CallFilter, CallRow, CallView};

use crate::call_answer::CallAnswer;
use crate::commands::{GlobalOptions, prefix, run};
use crate::connect::{self, JobBackend};
use crate::console::{CommandFailure, Console};
use crate::context::CommandContext;
use crate::session::Continuation;
use crate::view::fields::LabelledLines;
use crate::view::{self, Audience};
use crate::{blocking, boot, ledger};

/// Maximum length of the arguments in a table, in characters.
pub(super) const ARGUMENTS_CHARS_MAX: usize = 100;

/// Returns the calls that satisfy `keep`, optionally restricted to one job and one state.
pub(super) fn list(
    common: &GlobalOptions,
    job: Option<&str>,
    state: Option<CallState>,
    keep: impl Fn(&CallRow) -> bool,
) -> Result<Vec<CallView>, CommandFailure> {
    list_with_context(&common.load_settings(None)?, job, state, keep)
}

pub(super) fn list_with_context(
    setting: &CommandContext,
    job: Option<&str>,
    state: Option<CallState>,
    keep: impl Fn(&CallRow) -> bool,
) -> Result<Vec<CallView>, CommandFailure> {
    blocking::block_on(async {
        let jobs = connect::job_reads(setting).await?;
        let job_id = match job {
            Some(job) => Some(prefix::resolve_job(&*jobs, job).await?),
            None => None,
        };
        let filter = CallFilter {
            state,
            ..ledger::all_calls_filter(job_id)
        };
        Ok(ledger::read_calls(&*jobs, filter, keep).await?)
    })
}

/// Prints the call whose ID starts with `id`. `kind` is the type prefix to assume if `id` has none.
pub(super) fn show(
    common: &GlobalOptions,
    id: &str,
    kind: &str,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    blocking::block_on(async {
        let jobs = connect::job_reads(&setting).await?;
        let view = prefix::resolve_call(&*jobs, id, kind).await?;
        if console.is_json() {
            return console.document(&view).map(|()| 0);
        }
        let row = &view.row;
        let call = common.invocation_for_job(row.job_id, &connect::output_record_dir(&setting));
        let job = jobs.show(row.job_id).await?.row;
        let expires_at = row.approval.as_ref().map(|approval| approval.terms.expires_at);
        let mut next = LabelledLines::default();
        if row.state == CallState::Waiting && expires_at.is_some_and(|at| at <= boot::clock().now()) {
            let resume = call.command(&format!("job resume {}", row.job_id));
            next.add("next", [format!("the request has expired: {resume}")]);
        } else {
            next.add("next", view::call::answer_commands(row, &call));
        }
        let sheet = view::call::detail_lines(&view, &job).into_iter();
        for line in sheet.chain(next.lines(view::call::LABEL_WIDTH)) {
            console.line(line)?;
        }
        Ok(0)
    })
}

/// Submits an answer to the call whose ID starts with `id`. Without a daemon, an unfinished job then continues in this
/// process.
pub(super) fn answer(
    common: &GlobalOptions,
    id: &str,
    kind: &str,
    answer_to: impl FnOnce(&CallView) -> Result<CallAnswer, CommandFailure>,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    let audience = Audience::of(console, common.quiet);
    blocking::block_on_all_cores(async {
        let jobs = connect::job_reads(&setting).await?;
        let view = prefix::resolve_call(&*jobs, id, kind).await?;
        let answer = answer_to(&view)?;
        let job_id = view.row.job_id;
        let has_ended = jobs.show(job_id).await?.row.status.is_terminal();
        drop(jobs);
        let place = match JobBackend::with_daemon(&setting).await? {
            Some(place) => setting.reject_policy_flag().map(|()| place)?,
            None if has_ended => JobBackend::in_process(&setting.config).await?,
            None => {
                let how = Continuation::Call(answer);
                return run::resume_locally(&setting, job_id, how, audience, console).await;
            }
        };
        let answered = place.close_after(answer.submit(&*place.control).await).await?;
        if console.is_json() {
            console.document(&answered)?;
        } else {
            console.line(answer.describe_outcome(&answered.row, &setting.call))?;
        }
        Ok(0)
    })
}
