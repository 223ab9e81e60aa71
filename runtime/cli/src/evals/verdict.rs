//! Checks a job's outcome against its eval's expectations.

use anthill_api::eval::result_value;
use anthill_contracts::ports::store::{JobRow, JobStatus};
use serde_json::Value;

use super::Expect;
use crate::display;
use crate::view::score::Score;

/// The maximum length at which a value or a reason is shown.
const SHOWN_CHARS_MAX: usize = 160;

/// The parts of a job's outcome that an eval checks.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct EvalOutcome {
    pub(super) status: JobStatus,
    /// The reason code and detail, or empty if there are none.
    pub(super) reason: String,
    /// The mean score, from 0 to 1.
    pub(super) score: Option<f64>,
    /// The job's output, or null if it has none.
    pub(super) result: Value,
}

impl EvalOutcome {
    /// Builds the outcome from a job's row and the bytes of its output.
    pub(super) fn new(job: &JobRow, body: Option<&[u8]>) -> Self {
        let reason = job.reason.map(|reason| format!("({reason})"));
        let parts = reason.into_iter().chain(job.detail.clone());
        Self {
            status: job.status,
            reason: parts.collect::<Vec<_>>().join(" "),
            score: job.score.as_ref().map(|sums| Score::of(sums).all.score.mean),
            result: body.map_or(Value::Null, result_value),
        }
    }
}

/// Returns a message for each unmet expectation. An empty list means that the job passed.
pub(super) fn unmet_expectations(expect: &Expect, end: &EvalOutcome) -> Vec<String> {
    if end.status != expect.status {
        // Report only the wrong status, because any other mismatch would be a consequence of it.
        let why = display::shorten(&end.reason, SHOWN_CHARS_MAX);
        let found = [end.status.as_str(), &why].join(" ");
        return vec![format!("expected {}, found {}", expect.status, found.trim_end())];
    }
    let score = expect.score_min.and_then(|least| match end.score {
        None => Some(format!(
            "expected a score of at least {}, found none",
            least.share()
        )),
        Some(score) if score < least.share() => Some(format!(
            "expected a score of at least {}, found {score:.3}",
            least.share()
        )),
        Some(_) => None,
    });
    let conditions = expect
        .result
        .iter()
        .filter(|condition| !condition.holds(&end.result));
    let unmet = conditions.map(|condition| {
        let found = end.result.pointer(condition.at.as_deref().unwrap_or_default());
        let found = found.map_or_else(|| "nothing".to_owned(), Value::to_string);
        format!(
            "expected that {}, found {}",
            display::shorten(&condition.to_string(), SHOWN_CHARS_MAX),
            display::shorten(&found, SHOWN_CHARS_MAX)
        )
    });
    score.into_iter().chain(unmet).collect()
}

#[cfg(test)]
mod tests;
