//! `anthill job verdict`: a person's rating and correction of a job's work.

use anthill_contracts::knowledge::report::Rating;
use anthill_contracts::knowledge::verdict::JobVerdict;
use clap::{Args, ValueEnum};
use serde_json::json;

use super::knowledge::lesson_line;
use super::{GlobalOptions, prefix};
use crate::console::{CommandFailure, Console};
use crate::{blocking, connect, display};

/// `anthill job verdict`.
#[derive(Debug, Args)]
#[command(allow_missing_positional = true)]
pub struct VerdictArguments {
    /// Job ID, ID prefix, or name (selects the newest job with that name)
    pub job: String,
    /// Task or its artifact: ID, ID prefix, or name [default: every finished task without a verdict of its own]
    pub work: Option<String>,
    /// Your rating of the work
    pub verdict: VerdictRating,
    /// Advice for similar tasks, which becomes a lesson
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    pub comment: Option<String>,
    /// The right answer, which becomes a lesson for similar tasks
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    pub answer: Option<String>,
}

/// A person's rating of a task's work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum VerdictRating {
    /// The work is useful
    Good,
    /// The work is not useful
    Bad,
    /// The work caused harm; a signal that was relevant to two harmful runs is quarantined
    Harmful,
}

impl From<VerdictRating> for Rating {
    fn from(verdict: VerdictRating) -> Self {
        match verdict {
            VerdictRating::Good => Self::Good,
            VerdictRating::Bad => Self::Bad,
            VerdictRating::Harmful => Self::Harmful,
        }
    }
}

pub(super) fn submit_verdict(
    common: &GlobalOptions,
    arguments: VerdictArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    blocking::block_on_all_cores(async {
        let jobs = connect::job_reads(&setting).await?;
        let job_id = prefix::resolve_job(&*jobs, &arguments.job).await?;
        let (job_id, task_id) = match &arguments.work {
            Some(work) => match prefix::find_row_task(&*jobs, job_id, work).await? {
                Some((job_id, task_id)) => (job_id, Some(task_id)),
                None => (job_id, Some(prefix::resolve_work(&*jobs, job_id, work).await?)),
            },
            None => (job_id, None),
        };
        drop(jobs);
        let verdict = JobVerdict {
            task_id,
            rating: arguments.verdict.into(),
            comment: arguments.comment,
            answer: arguments.answer,
        };
        let rating = verdict.rating.as_str();
        let place = connect::job_backend(&setting).await?;
        let judged = place.control.judge(job_id, verdict).await;
        let response = place.close_after(judged).await?;
        if console.is_json() {
            let mut document = json!(response);
            document["task_id"] = json!(task_id);
            document["verdict"] = json!(rating);
            console.document(&document)?;
            return Ok(0);
        }
        let changed = display::count_with_noun(response.changed, "task");
        console.line(match task_id {
            Some(task_id) if response.changed == 0 => format!("{task_id}: {rating} (already recorded)"),
            Some(task_id) => format!("{task_id}: {rating}"),
            None => format!(
                "{job_id}: {rating} for {changed}, {} unchanged",
                response.unchanged
            ),
        })?;
        if arguments.verdict == VerdictRating::Harmful {
            console.line(
                "two harmful runs quarantine a lesson; see `anthill knowledge list --state quarantined`",
            )?;
        }
        for lesson in &response.withdrawn {
            console.line(format!("{lesson}: the earlier verdict's correction is withdrawn"))?;
        }
        for lesson in &response.lessons {
            console.line(lesson_line(lesson))?;
        }
        Ok(0)
    })
}
