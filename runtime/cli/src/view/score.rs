//! How good the work of a job was found, and what the knowledge had to do with it.
//!
//! A mean of scores has the Wilson score interval (Wilson 1927), the difference of two means Newcombe's hybrid of two such
//! intervals (Newcombe 1998, method 10). Both are made for shares of yes and no; no score from 0 to 1 varies more than
//! those at the same mean, so for scores they are never too narrow, and unlike those of Student or Welch they stay sound for
//! five tasks that all came out alike. Tasks that were shown nothing are drawn by lot, so the difference between them
//! and the rest is what the knowledge brought; below [`CONTROLS_MIN`] of them it is not told.

use anthill_contracts::knowledge::report::Interval;
use anthill_contracts::knowledge::signal::{Arm, TaskScore};
use anthill_contracts::ports::store::{JobRow, JobScore, ScoreSum};
use serde::Serialize;

use crate::words;

/// Fewest tasks that were shown nothing from which anything is told of the difference.
pub const CONTROLS_MIN: u64 = 5;

/// Most scores of a learning curve.
const CURVE_SCORES_MAX: usize = 12;

/// How good the work of a job was found.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Score {
    /// Who says so: `answers` that are known beforehand, or `checks`.
    pub by: By,
    /// Over all tasks that have a score.
    pub all: Mean,
    /// Over those that were given what the knowledge holds.
    pub with_knowledge: Option<Mean>,
    /// Over those that were shown nothing, by lot or because the job uses no knowledge.
    pub without_knowledge: Option<Mean>,
    /// What the knowledge brought, where enough tasks were shown nothing by lot.
    pub gain: Option<Interval>,
    /// Why there is no gain to tell, where there is none.
    pub gain_unknown: Option<Unknown>,
}

/// Who says how good it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum By {
    /// Answers that are known beforehand.
    Answers,
    /// What the checks measured: claims that stand, and words of the question in them.
    Checks,
}

/// Why nothing is told of what the knowledge brought.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Unknown {
    /// The job uses no knowledge.
    NotUsed,
    /// Every task was given what the knowledge holds.
    NoControls,
    /// Too few tasks were shown nothing.
    FewControls,
}

/// A mean score of some tasks.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Mean {
    /// How many tasks.
    pub tasks: u64,
    /// Their mean with its interval.
    #[serde(flatten)]
    pub score: Interval,
}

impl Score {
    /// What the sums of a job say.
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
            (0, 0) => Some(Unknown::NotUsed),
            (_, 0) => Some(Unknown::NoControls),
            (0, _) | (_, ..CONTROLS_MIN) => Some(Unknown::FewControls),
            _ => None,
        };
        let pair = treated.zip(controls).filter(|_| gain_unknown.is_none());
        Self {
            by: if sums.by_answers { By::Answers } else { By::Checks },
            all: mean(plus(plus(*with, *control), *unaided)).unwrap_or(Mean {
                tasks: 0,
                score: Interval::wilson(0.0, 0.0),
            }),
            with_knowledge: treated,
            without_knowledge: mean(plus(*control, *unaided)),
            gain: pair.map(|(with, without)| with.score.less(without.score)),
            gain_unknown,
        }
    }

    /// The score alone, for a column of a table.
    pub fn short(&self) -> String {
        format!("{:.2}", self.all.score.mean)
    }

    /// The score and what the knowledge had to do with it, on lines that begin with a head of nine columns.
    pub fn lines(&self) -> Vec<String> {
        let measure = match self.by {
            By::Answers => "agreement with the known answers, from 0 to 1",
            By::Checks => "rating by the bundle's checks, from 0 to 1 (see `anthill explain score`)",
        };
        let first = format!("score    {}: {measure}", in_words(&self.all));
        let second = match (&self.gain, &self.with_knowledge, &self.without_knowledge) {
            (Some(gain), Some(with), Some(without)) => {
                return vec![
                    first,
                    format!("         with knowledge {}", in_words(with)),
                    format!("         without {}", in_words(without)),
                    format!("         gain {}", signed(gain)),
                ];
            }
            (_, _, without) => self.why_unknown(without.as_ref()),
        };
        vec![first, format!("         without knowledge: {second}")]
    }

    fn why_unknown(&self, without: Option<&Mean>) -> String {
        match (self.gain_unknown, without) {
            (Some(Unknown::FewControls), Some(mean)) => format!(
                "{:.2} over {}, too few to compare (minimum {CONTROLS_MIN})",
                mean.score.mean,
                words::counted(mean.tasks, "task")
            ),
            (Some(Unknown::NotUsed), _) => "same score, the job uses no knowledge".to_owned(),
            _ => "not measured, the control group is empty".to_owned(),
        }
    }
}

/// How the scores of a bundle have grown: those of the last jobs that have learned from earlier ones, up to this one and
/// the oldest first. `earlier` begins with the newest. One score alone is no curve, and a job that has taken over all its work says
/// nothing new.
pub fn curve<'a>(row: &'a JobRow, earlier: impl Iterator<Item = &'a JobRow>) -> Vec<f64> {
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

/// The share of some runs that did well.
pub fn share(well: u64, runs: u64) -> Interval {
    Interval::wilson(well as f64 / runs.max(1) as f64, runs as f64)
}

/// The score of one task, for a column of a table.
pub fn of_task(score: &TaskScore) -> String {
    let number = f64::from(score.score_milli) / 1000.0;
    let mark = if score.arm == Some(Arm::Control) {
        " (control)"
    } else {
        ""
    };
    format!("{number:.2}{mark}")
}

fn in_words(mean: &Mean) -> String {
    let Interval {
        mean: score,
        low,
        high,
    } = mean.score;
    let tasks = words::counted(mean.tasks, "task");
    format!("{score:.2} ({low:.2} to {high:.2}) over {tasks}")
}

/// Formats a difference with its sign and interval.
fn signed(gain: &Interval) -> String {
    format!(
        "{:+.2} (95% CI: {:+.2} to {:+.2})",
        gain.mean, gain.low, gain.high
    )
}

const fn plus(one: ScoreSum, other: ScoreSum) -> ScoreSum {
    ScoreSum {
        tasks: one.tasks + other.tasks,
        sum_milli: one.sum_milli + other.sum_milli,
    }
}

fn mean(sum: ScoreSum) -> Option<Mean> {
    let tasks = sum.tasks as f64;
    (sum.tasks > 0).then(|| Mean {
        tasks: sum.tasks,
        score: Interval::wilson(sum.sum_milli as f64 / 1000.0 / tasks, tasks),
    })
}

#[cfg(test)]
mod tests;
