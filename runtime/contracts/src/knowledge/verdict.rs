//! A person's verdict on the work of a job or of an external agent.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::external::{AcceptedLesson, RunVerdict, check_text, invalid_field};
use super::report::Rating;
use crate::fault::UserError;
use crate::id::{SignalId, TaskId};

/// Maximum combined length of a comment and an answer, in bytes.
const CORRECTION_BYTES_MAX: usize = 550;

/// The prefix of a lesson that states the right answer.
pub const ANSWER_PREFIX: &str = "Right answer for a similar task: ";

/// A verdict on one task of a job, or on all of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct JobVerdict {
    /// The task; defaults to every finished task that has no verdict of its own.
    pub task_id: Option<TaskId>,
    /// The rating of the work.
    pub rating: Rating,
    /// Advice for similar tasks, which becomes a lesson.
    pub comment: Option<String>,
    /// The right answer, which becomes a lesson for similar tasks.
    pub answer: Option<String>,
}

impl JobVerdict {
    /// Returns a verdict on one task, without a comment or answer, so that no lesson is made from it.
    pub const fn on_task(task_id: TaskId, rating: Rating) -> Self {
        Self {
            task_id: Some(task_id),
            rating,
            comment: None,
            answer: None,
        }
    }
}

/// The effect of a [`JobVerdict`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct VerdictResponse {
    /// Number of tasks whose verdict is new or has changed.
    pub changed: u64,
    /// Number of tasks that already had this verdict, or whose own verdict takes precedence over a verdict on the job.
    pub unchanged: u64,
    /// The lessons made from the comment and the answer, one for each kind of task.
    pub lessons: Vec<AcceptedLesson>,
    /// The lessons that were made from the replaced verdicts. They are withdrawn for these tasks.
    pub withdrawn: Vec<SignalId>,
}

impl From<Rating> for RunVerdict {
    fn from(rating: Rating) -> Self {
        Self {
            score_milli: rating.score_milli(),
            harm: rating == Rating::Harmful,
            ..Self::default()
        }
    }
}

/// Returns the lesson text for a verdict's comment and answer. The text omits the task, so the same
/// correction always yields the same lesson.
pub fn lesson_text(comment: Option<&str>, answer: Option<&str>) -> Result<Option<String>, UserError> {
    let mut bytes = 0;
    for (name, text) in [("comment", comment), ("answer", answer)] {
        if let Some(text) = text {
            check_text(name, text, CORRECTION_BYTES_MAX)?;
            bytes += text.len();
        }
    }
    if bytes > CORRECTION_BYTES_MAX {
        let expected = format!("at most {CORRECTION_BYTES_MAX} bytes together with `answer`");
        return Err(invalid_field("comment", &expected));
    }
    let answer = answer.map(|answer| format!("{ANSWER_PREFIX}{}", answer.trim()));
    Ok(match (answer, comment.map(str::trim)) {
        (Some(answer), Some(comment)) => Some(format!("{answer} ({comment})")),
        (answer, comment) => answer.or_else(|| comment.map(str::to_owned)),
    })
}
