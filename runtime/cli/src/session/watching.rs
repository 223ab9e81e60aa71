//! Watches a job, in this process or on a daemon, until it ends or pauses, or until an OS signal ends the watch.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::run::{JobEnd, JobUpdate};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::services::{JobReads, JobUpdates};
use anthill_contracts::ports::store::{JobFilter, JobRow};
use anthill_supervisors::node::Node;
use futures::StreamExt as _;
use tokio::task::JoinSet;

use super::exit_status;
use crate::console::{CommandFailure, Console};
use crate::context::CommandContext;
use crate::invocation::CliInvocation;
use crate::ledger;
use crate::os_signals::{KILLED_EXIT, OsSignals, exit_immediately};
use crate::view::effects::Effects;
use crate::view::questions::OpenQuestion;
use crate::view::score;
use crate::view::summary::{ResultSummary, Summary};
use crate::view::{Audience, ProgressView};

/// The number of past frames read per request.
const PAGE_FRAMES: usize = 500;

/// The node and message needed to stop an in-process job gracefully on the first OS signal.
pub(super) struct GracefulStop {
    pub(super) node: Node,
    /// The message to print when the stop starts.
    pub(super) hint: String,
}

/// Shows progress until the job ends or pauses. With `stop`, the first OS signal stops the job gracefully and the
/// second kills the process. Without `stop`, the first signal only ends the watch, and this returns `None`.
pub(super) async fn watch_until_end(
    view: &mut ProgressView,
    console: &mut Console,
    mut updates: JobUpdates,
    stop: Option<GracefulStop>,
) -> Result<Option<JobEnd>, CommandFailure> {
    let mut signals = OsSignals::listen()?;
    let mut stopping = JoinSet::new();
    loop {
        tokio::select! {
            update = updates.next() => match update.transpose()? {
                Some(JobUpdate::Events(frame)) => view.frame(&frame, console)?,
                Some(JobUpdate::Live { task_id, delta }) => view.delta(task_id, &delta),
                Some(JobUpdate::Delayed { why }) => {
                    view.say(&format!("{why}; the job resumes automatically once this is fixed"));
                }
                Some(JobUpdate::Ended(end)) => return Ok(Some(end)),
                None => return Err(UserError::new(&codes::DEFECT, "the job's lead exited without a result").into()),
            },
            () = signals.next() => {
                let Some(GracefulStop { node, hint }) = &stop else {
                    return Ok(None);
                };
                if !stopping.is_empty() {
                    view.close();
                    exit_immediately();
                }
                view.say(hint);
                let node = node.clone();
                stopping.spawn(async move { node.stop().await });
            }
        }
    }
}

/// Replays a job's frames up to `last_seq` into the view, without printing them.
pub(super) async fn replay_past(
    jobs: &dyn JobReads,
    view: &mut ProgressView,
    job_id: JobId,
    last_seq: u64,
) -> Result<(), CommandFailure> {
    while view.progress().last_seq() < last_seq {
        let from = view.progress().last_seq() + 1;
        let frames = jobs.frames(job_id, from, PAGE_FRAMES).await?;
        if frames.is_empty() {
            break;
        }
        for frame in frames.iter().filter(|frame| frame.seq <= last_seq) {
            view.replay_frame(frame);
        }
    }
    Ok(())
}

/// Returns the summary of a job, with its effects and open questions.
pub(super) async fn build_summary(
    jobs: &dyn JobReads,
    row: &JobRow,
    call: &CliInvocation,
    result: Option<ResultSummary>,
) -> Result<Summary, UserError> {
    let mut summary = Summary::new((row, call), result).with_questions(open_questions(jobs, row, call).await);
    summary.effects = Effects::read(jobs, row).await?;
    summary.task_labels = crate::view::failures::read_labels(jobs, row.job_id, row.trouble.as_deref()).await;
    Ok(summary)
}

/// Returns a job's open questions, if it is paused to wait for a person. Read errors are ignored, because the summary
/// can still show the job's status from `row`.
async fn open_questions(jobs: &dyn JobReads, row: &JobRow, call: &CliInvocation) -> Vec<OpenQuestion> {
    if row.reason != Some(ReasonCode::Unanswered) && !ledger::waits_for_person(row.reason) {
        return Vec::new();
    }
    let tasks = jobs.tasks(row.job_id).await.unwrap_or_default();
    OpenQuestion::of(&tasks, (row.job_id, call))
}

/// Returns the scores of the bundle's jobs over time. A failure to list earlier jobs is ignored.
pub(super) async fn score_history(jobs: &dyn JobReads, row: &JobRow) -> Vec<f64> {
    let filter = JobFilter {
        tenant: Some(row.tenant.clone()),
        before: Some(row.job_id),
        ..JobFilter::default()
    };
    let earlier = jobs.list(filter).await.unwrap_or_default();
    score::learning_curve(row, earlier.iter().map(|job| &job.row))
}

/// Returns the message for a watch that ends before the job does.
pub(super) fn still_running_message(job_id: JobId, call: &CliInvocation) -> String {
    let watch = call.command(&format!("job watch {job_id}"));
    let cancel = call.command(&format!("job cancel {job_id}"));
    format!("{job_id} was not stopped; watch it with `{watch}` or cancel it with `{cancel}`")
}

/// Shows a job from `from_seq`, by default from its next frame, until its run ends. Returns the exit code for the job's
/// status. Writes no result and never stops the job.
pub(crate) async fn watch(
    setting: &CommandContext,
    jobs: &dyn JobReads,
    job_id: JobId,
    from_seq: Option<u64>,
    audience: Audience,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let mut view = ProgressView::new(audience, setting.bars.clone());
    let begin = match from_seq {
        Some(seq) => seq.max(1),
        None => jobs.show(job_id).await?.row.seq + 1,
    };
    replay_past(jobs, &mut view, job_id, begin - 1).await?;
    let updates = jobs.watch(job_id, begin).await?;
    let end = watch_until_end(&mut view, &mut *console, updates, None).await;
    view.close();
    let Some(end) = end? else {
        view.say(&still_running_message(job_id, &setting.call));
        return Ok(KILLED_EXIT);
    };
    if let Some(problem) = end.problem {
        return Err(problem.into());
    }
    let row = jobs.show(job_id).await?.row;
    let shown = build_summary(jobs, &row, &setting.call, None)
        .await?
        .print(console);
    let exit = exit_status(&row)?;
    match view.into_output_error().map_or(shown, Err) {
        Ok(()) | Err(CommandFailure::ReaderGone) => Ok(exit),
        Err(failure) => Err(failure),
    }
}
