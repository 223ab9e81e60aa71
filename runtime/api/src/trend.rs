//! Scores and costs of recent tasks over time, for the treatment group and the control group.

use anthill_contracts::fault::UserError;
use anthill_contracts::knowledge::benefit::PeriodBenefit;
use anthill_contracts::knowledge::signal::Arm;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::services::JobReads;
use anthill_contracts::ports::store::{JobFilter, TaskRow};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Number of newest jobs that are considered.
const JOBS_MAX: usize = 1000;

/// Maximum number of tasks that are read.
const TASKS_MAX: u64 = 20_000;

/// Maximum number of periods.
const PERIODS_MAX: usize = 12;

/// Minimum number of tasks in a period, unless there is only one period.
const PERIOD_TASKS_MIN: usize = 10;

/// Scores and costs over time.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Trend {
    /// The scored tasks of the newest jobs, in up to 12 consecutive periods with about the same number of tasks, oldest first.
    pub periods: Vec<TrendPeriod>,
    /// The score gain from lessons and the prompt tokens that they added, for each period of the last 30 days, oldest first.
    /// Covers jobs and external agents.
    #[serde(default)]
    pub benefit: Vec<PeriodBenefit>,
}

/// The scored tasks that ended in one period.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrendPeriod {
    /// End time of the last task.
    pub until: Timestamp,
    /// Tasks that could be shown lessons.
    pub treated: ArmTotals,
    /// Tasks in the control group.
    pub control: ArmTotals,
}

/// The totals of one group's tasks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ArmTotals {
    /// Number of tasks.
    pub tasks: u64,
    /// Sum of their scores, in thousandths.
    pub score_milli: u64,
    /// Their cost in millionths of a US dollar.
    pub usd_micro: u64,
    /// Their input and output tokens.
    pub tokens: u64,
}

/// Reads the trend of a caller's jobs.
pub(crate) async fn read(jobs: &dyn JobReads) -> Result<Vec<TrendPeriod>, UserError> {
    let filter = JobFilter {
        skips_calls: true,
        rows_max: JOBS_MAX,
        ..JobFilter::default()
    };
    let mut scored = Vec::new();
    let mut left = TASKS_MAX;
    for job in jobs.list(filter).await? {
        if left > 0
            && job
                .row
                .score
                .is_some_and(|score| score.with.tasks + score.control.tasks > 0)
        {
            // The job may have been removed in the meantime.
            let tasks = match jobs.tasks_at(job.row.job_id, 0..left).await {
                Err(problem) if problem.code == &anthill_contracts::codes::JOB_NOT_FOUND => continue,
                tasks => tasks?,
            };
            left -= tasks.len() as u64;
            scored.extend(tasks.iter().filter_map(sample));
        }
    }
    Ok(group_into_periods(scored))
}

type Sample = (Timestamp, Arm, ArmTotals);

/// Returns a task's sample. Reused work is skipped, because it cost nothing and does not reflect the current lessons.
fn sample(task: &TaskRow) -> Option<Sample> {
    let score = task.score.as_ref().filter(|_| task.reused.is_none())?;
    let totals = ArmTotals {
        tasks: 1,
        score_milli: score.score_milli.into(),
        usd_micro: task.spent.usd_micro,
        tokens: task.spent.tokens_in + task.spent.tokens_out,
    };
    Some((task.ended_at?, score.arm?, totals))
}

fn group_into_periods(mut samples: Vec<Sample>) -> Vec<TrendPeriod> {
    samples.sort_by_key(|(at, ..)| *at);
    let count = (samples.len() / PERIOD_TASKS_MIN)
        .clamp(1, PERIODS_MAX)
        .min(samples.len());
    let mut periods = vec![TrendPeriod::default(); count];
    for (index, (at, arm, task)) in samples.iter().enumerate() {
        let period = &mut periods[index * count / samples.len()];
        period.until = *at;
        let totals = match arm {
            Arm::Treated => &mut period.treated,
            Arm::Control => &mut period.control,
        };
        totals.tasks += task.tasks;
        totals.score_milli += task.score_milli;
        totals.usd_micro += task.usd_micro;
        totals.tokens += task.tokens;
    }
    periods
}

#[cfg(test)]
mod tests;
