//! A job's score, and the effect of knowledge on it.
//!
//! A mean score is reported with its Wilson score interval (Wilson 1927), and the difference of two means
//! with Newcombe's hybrid of two such intervals (Newcombe 1998, method 10). Both are designed for binary
//! outcomes, which have the largest variance of any scores from 0 to 1 with the same mean, so the intervals
//! are never too narrow. Unlike Student's or Welch's, they remain valid for five tasks with identical scores.
//! The control group, which is shown no knowledge, is sampled at random, so its difference from the other
//! tasks is the gain from knowledge. No gain is reported for fewer than [`CONTROLS_MIN`] control tasks.

use anthill_contracts::knowledge::report::Interval;
use anthill_contracts::knowledge::signal::{Arm, TaskScore};
use anthill_contracts::ports::store::{JobRow, JobScore, ScoreSum};
use serde::Serialize;

use crate::display;

/// The minimum size of the control group for which a gain is reported.
pub const CONTROLS_MIN: u64 = 5;

/// The maximum number of scores in a learning curve.
const CURVE_SCORES_MAX: usize = 12;

/// A job's mean score, with and without knowledge.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Score {
    /// The source of the scores.
    pub by: ScoreSource,
    /// The mean over all scored tasks.
    pub all: MeanScore,
    /// The mean over the tasks that were shown knowledge.
    pub with_knowledge: Option<MeanScore>,
    /// The mean over the tasks that were shown no knowledge, because they are in the control group or the job uses
    /// none.
    pub without_knowledge: Option<MeanScore>,
    /// The gain from knowledge, if the control group is large enough.
    pub gain: Option<Interval>,
    /// The reason why `gain` is `None`.
    pub gain_unknown: Option<GainUnknownReason>,
}

/// The source of a score.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ScoreSource {
    /// Agreement with answers that are known in advance.
    Answers,
    /// The checks' measurements, such as the share of verified claims and their word overlap with the
    /// question.
    Checks,
}

/// The reason why the gain from knowledge is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum GainUnknownReason {
    /// The job uses no knowledge.
    NotUsed,
    /// Every task was shown knowledge.
    NoControls,
    /// The control group is too small, or no task was shown knowledge.
    FewControls,
}

/// The mean score of a group of tasks.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct MeanScore {
    pub tasks: u64,
    #[serde(flatten)]
    pub score: Interval,
}

impl Score {
    /// Computes the score from a job's sums.
    pub fn of(sums: &JobScore) -> Self {
        let JobScore {
            with,
            control,
            unaided,
            ..
        } = sums;
        let treated = mean(*with);
        let controls = mean(*control);
        let gain_unknown = match (with.tasks, control.tasks) {
            (0, 0) => Some(GainUnknownReason::NotUsed),
            (_, 0) => Some(GainUnknownReason::NoControls),
            (0, _) | (_, ..CONTROLS_MIN) => Some(GainUnknownReason::FewControls),
            _ => None,
        };
        let pair = treated.zip(controls).filter(|_| gain_unknown.is_none());
        Self {
            by: if sums.by_answers {
                ScoreSource::Answers
            } else {
                ScoreSource::Checks
            },
            all: mean(add_sums(add_sums(*with, *control), *unaided)).unwrap_or(MeanScore {
                tasks: 0,
                score: Interval::wilson(0.0, 0.0),
            }),
            with_knowledge: treated,
            without_knowledge: mean(add_sums(*control, *unaided)),
            gain: pair.map(|(with, without)| with.score.less(without.score)),
            gain_unknown,
        }
    }

    /// Formats the overall score for a table column.
    pub fn short(&self) -> String {
        format!("{:.2}", self.all.score.mean)
    }

    /// Formats the score and the effect of knowledge as lines, each with a label padded to nine characters.
    pub fn lines(&self) -> Vec<String> {
        self.lines_for(false)
    }

    /// Like [`Self::lines`], for a job that may be a brief. A brief's checks measure word overlap.
    pub(crate) fn lines_for(&self, is_brief: bool) -> Vec<String> {
        let measure = match self.by {
            ScoreSource::Answers => "agreement with the known answers, from 0 to 1",
            ScoreSource::Checks if is_brief => {
                "word overlap with the question, which is not a grade (see `anthill explain score`)"
            }
            ScoreSource::Checks => "rating by the bundle's checks, from 0 to 1 (see `anthill explain score`)",
        };
        let first = format!("score    {}: {measure}", format_mean(&self.all));
        let second = match (&self.gain, &self.with_knowledge, &self.without_knowledge) {
            (Some(gain), Some(with), Some(without)) => {
                return vec![
                    first,
                    format!("         with knowledge {}", format_mean(with)),
                    format!("         without {}", format_mean(without)),
                    format!("         gain {}", format_gain(gain)),
                ];
            }
            (_, _, without) => self.explain_unknown_gain(without.as_ref()),
        };
        vec![first, format!("         without knowledge: {second}")]
    }

    fn explain_unknown_gain(&self, without: Option<&MeanScore>) -> String {
        match (self.gain_unknown, without) {
            (Some(GainUnknownReason::FewControls), Some(mean)) => format!(
                "{:.2} over {}, too few to compare (minimum {CONTROLS_MIN})",
                mean.score.mean,
                display::count_with_noun(mean.tasks, "task")
            ),
            (Some(GainUnknownReason::NotUsed), _) => "same score, the job uses no knowledge".to_owned(),
            _ => "not measured, the control group is empty".to_owned(),
        }
    }
}

/// Returns a bundle's learning curve: the scores of its recent jobs that used knowledge, oldest first and ending with
/// `row`. `earlier` must be newest first. Jobs that reused all their work are skipped, and the curve is empty if it
/// would have only one score.
pub fn learning_curve<'a>(row: &'a JobRow, earlier: impl Iterator<Item = &'a JobRow>) -> Vec<f64> {
    let has_worked = |job: &JobRow| job.tasks_reused == 0 || job.spent.agents > 0;
    let sums = |job: &'a JobRow| {
        let score = job.score.as_ref();
        score.filter(|sums| sums.unaided.tasks == 0 && has_worked(job))
    };
    let Some(own) = sums(row) else {
        return Vec::new();
    };
    let alike = earlier.filter(|job| job.bundle == row.bundle).filter_map(sums);
    let alike = alike.filter(|sums| sums.by_answers == own.by_answers);
    let last = std::iter::once(own).chain(alike).take(CURVE_SCORES_MAX);
    let mut curve: Vec<f64> = last.map(|sums| Score::of(sums).all.score.mean).collect();
    if curve.len() == 1 {
        curve.clear();
    }
    curve.reverse();
    curve
}

/// Returns the proportion of successful runs, with its Wilson interval.
pub fn success_rate(well: u64, runs: u64) -> Interval {
    Interval::wilson(well as f64 / runs.max(1) as f64, runs as f64)
}

/// Formats one task's score for a table column.
pub fn format_task_score(score: &TaskScore) -> String {
    let number = f64::from(score.score_milli) / 1000.0;
    let mark = if score.arm == Some(Arm::Control) {
        " (control)"
    } else {
        ""
    };
    format!("{number:.2}{mark}")
}

fn format_mean(mean: &MeanScore) -> String {
    let Interval {
        mean: score,
        low,
        high,
    } = mean.score;
    let tasks = display::count_with_noun(mean.tasks, "task");
    format!("{score:.2} ({low:.2} to {high:.2}) over {tasks}")
}

/// Formats a difference with its sign and interval.
fn format_gain(gain: &Interval) -> String {
    format!(
        "{:+.2} (95% CI: {:+.2} to {:+.2})",
        gain.mean, gain.low, gain.high
    )
}

const fn add_sums(one: ScoreSum, other: ScoreSum) -> ScoreSum {
    ScoreSum {
        tasks: one.tasks + other.tasks,
        sum_milli: one.sum_milli + other.sum_milli,
    }
}

fn mean(sum: ScoreSum) -> Option<MeanScore> {
    let tasks = sum.tasks as f64;
    (sum.tasks > 0).then(|| MeanScore {
        tasks: sum.tasks,
        score: Interval::wilson(sum.sum_milli as f64 / 1000.0 / tasks, tasks),
    })
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    GainUnknownReason as Unknown, MeanScore as Mean, ScoreSource as By, format_task_score as of_task,
    learning_curve as curve, success_rate as share,
};

#[cfg(test)]
mod tests;
